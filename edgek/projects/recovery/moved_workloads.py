"""Moves a project's workloads and their update records to a new node and folder. It is pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.podspec.options import COMPOSE_UNGRANTED
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.stored import update_record
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission.chain import Room
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import places
from edgek.projects.project import Project
from edgek.projects.recovery.new_home import Change, moved_spec, stranded_paths, template_of
from edgek.projects.updates import history
from edgek.projects.updates.records import saved_config
from edgek.util.classes import evolve


def follow(
    project: str, change: Change, leaving: Collection[str], snapshot: Snapshot
) -> Iterator[Write]:
    """Yield the writes that point the workloads at the new node and folder. One that leaves files
    behind waits until they are there too. This is no update, so nothing rolls it back."""
    room = Room(snapshot)
    for workload in Project(project, snapshot).workloads():
        new = _with_template(workload, _moved(template_of(workload), change))
        if isinstance(workload, Workload):
            new = _with_moved_records(workload, new, change)
            yield from _saved_values(workload, change, snapshot, room)
        lacking = [p for p in stranded_paths(workload, change, leaving) if not places.is_system(p)]
        if lacking:
            earlier = workload.metadata.annotations.get(RESTORED_WITHOUT, "").splitlines()
            lines = dict.fromkeys(map(change.relocated, (*earlier, *lacking)))
            new = with_annotations(new, {RESTORED_WITHOUT: "\n".join(lines)})
        if new != workload:
            yield from edit(workload, with_annotations(new, {COMPOSE_UNGRANTED: None}))
    if past := history.of(project, snapshot):
        entries = tuple(
            evolve(it, template=_moved(it.template, change), records=_records(it.records, change))
            for it in past.spec.workloads
        )
        yield from edit(past, evolve(past, spec=evolve(past.spec, workloads=entries)))


def move_point(point: RestorePoint, change: Change) -> tuple[Write, ...]:
    """Return the write after which a restore mounts the host paths in the new folder."""
    versions = tuple(
        evolve(it, template=_moved(it.template, change)) for it in point.spec.workloads
    )
    return edit(point, evolve(point, spec=evolve(point.spec, workloads=versions)))


def _moved(template: PodTemplateSpec, change: Change) -> PodTemplateSpec:
    return evolve(template, spec=moved_spec(template.spec, change))


def _with_template(workload: Any, template: PodTemplateSpec) -> Any:
    if not isinstance(workload, CronJob):
        return evolve(workload, spec=evolve(workload.spec, template=template))
    job = workload.spec.job_template
    job = evolve(job, spec=evolve(job.spec, template=template))
    return evolve(workload, spec=evolve(workload.spec, job_template=job))


def _with_moved_records(old: Workload, new: Workload, change: Change) -> Any:
    """Return `new` with its update records adjusted to the moved templates."""
    hashes = {template_hash(update_record.wanted(old)): template_hash(update_record.wanted(new))}
    return with_annotations(new, {**_records(old.metadata.annotations, change, hashes)})


def _records(
    annotations: Mapping[str, str], change: Change, hashes: Mapping[str, str] = {}
) -> dict[str, str]:
    """Return the annotations with the templates in their update records moved."""
    marks = dict(annotations)
    for key, text in annotations.items():
        if update := update_record.merged({key: text}):
            new = evolve(
                update,
                revision=hashes.get(update.revision, update.revision),
                good=update.good and _moved(update.good, change),
                new=update.new and _moved(update.new, change),
            )
            marks[key] = text if new == update else new.text()
    return marks


def _saved_values(
    workload: Workload, change: Change, snapshot: Snapshot, room: Room
) -> Iterator[Write]:
    """Yield copies of the ConfigMaps and Secrets on which a rolled-back workload runs."""
    running = update_record.as_run(workload).template()
    moved = _moved(running, change)
    if running not in (moved, update_record.wanted(workload)):
        values = saved_config.values_of(workload.key, running, snapshot)
        yield from saved_config.save_values(values, workload.key, moved, snapshot, room)
