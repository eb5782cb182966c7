"""Captures the versions that belong to a project's data, and puts them back. Pure.

A version is a workload's template, the digests of its images, and the values of its ConfigMaps and
Secrets. `saved_config.py` keeps the values, and `saved_files.py` the project's own files.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import (
    HISTORY,
    ImageVersion,
    ProjectHistory,
    ProjectHistorySpec,
    RestorePoint,
    WorkloadVersion,
)
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored import digests, update_record
from edgek.api.stored.digests import Digests
from edgek.api.stored.update_record import OFF, update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission.chain import Room
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.projects.project import Project, compose_name, updatable
from edgek.projects.updates import history, probation
from edgek.projects.updates.records import saved_config, saved_files
from edgek.util.classes import evolve, frozen


@frozen
class Captured:
    """The versions of a new restore point."""

    workloads: tuple[WorkloadVersion, ...]
    writes: tuple[Write, ...]  # They give the point its own copies of values and files.


@frozen
class PutBack:
    """The versions of a restore point, for those of its workloads that exist."""

    workloads: Mapping[ObjectKey, Workload]  # as the writes leave them
    templates: Mapping[ObjectKey, PodTemplateSpec]  # what each runs from now on
    other_values: frozenset[ObjectKey]  # those whose stored values differ from the point's
    writes: tuple[Write, ...]


def create_history(
    namespace: str, snapshot: Snapshot, first: Iterable[str] = ()
) -> tuple[Write, ...]:
    """Return the writes that create the project's history from what has run, unless it has one.
    `first` names the images that may start without a restore point."""
    if history.of(namespace, snapshot):
        return ()
    entries = []
    copies = list[Write]()
    room = Room(snapshot)
    for workload in filter(compose_name, updatable(snapshot, namespace)):
        if good := good_template(workload, snapshot):
            entries.append(version_of(workload, good))
            values = saved_config.values_of(workload.key, good, snapshot)
            copies += saved_config.save_values(values, workload.key, good, snapshot, room)
    new = ProjectHistory(
        metadata=ObjectMeta(name=HISTORY, namespace=namespace),
        spec=ProjectHistorySpec(workloads=tuple(entries)),
    )
    return create(history.with_started(new, (ImageVersion(image=name) for name in first))), *copies


def good_template(workload: Workload, snapshot: Snapshot) -> PodTemplateSpec | None:
    """Return the template to which an update of the workload would go back, if any has run."""
    update = update_of(workload)
    if update and update.good and update.state != OFF:
        return update.good
    ran = []
    for template, pods in probation.revisions(workload, snapshot):
        statuses = (status for pod in pods for status in podstate.container_statuses(pod))
        if any(c.state.running or c.state.terminated or c.restart_count for c in statuses):
            ran.append(template)
    if any(probation.is_same(template, wanted(workload)) for template in ran):
        return wanted(workload)
    if ran:
        return ran[0]
    return wanted(workload) if digests.every(workload) else None


def images_of(workload: Workload, template: PodTemplateSpec) -> tuple[ImageVersion, ...]:
    """Return the digests and ids of the images in one of the workload's templates."""
    return history.images_in(template, digests.record_of(workload))


def version_of(workload: Workload, template: PodTemplateSpec) -> WorkloadVersion:
    """Return the version that the workload has with this template."""
    return WorkloadVersion(
        kind=workload.KIND,
        name=workload.key.name,
        uid=workload.metadata.uid,
        template=template,
        images=images_of(workload, template),
    )


def present(namespace: str, snapshot: Snapshot) -> dict[ObjectKey, WorkloadVersion]:
    """Return the versions that last ran on the project's data, also of services that are down."""
    own = history.of(namespace, snapshot)
    entries = own.spec.workloads if own else ()
    versions = {entry.key_in(namespace): last_run(entry) for entry in entries}
    for workload in updatable(snapshot, namespace):
        if not history.inherited_entry(workload, snapshot):
            versions[workload.key] = version_of(workload, history.running(workload, snapshot))
    return {key: _with_started_images(version, own) for key, version in sorted(versions.items())}


def has_other_images(point: RestorePoint, snapshot: Snapshot) -> bool:
    """Return whether one of the point's workloads has since run an image that it lacked then."""
    namespace = point.key.namespace
    earlier = {version.key_in(namespace): version.images for version in point.spec.workloads}
    return not all(
        history.is_among(image, earlier.get(version.key_in(namespace), version.images))
        for version in (*present(namespace, snapshot).values(), *_job_versions(namespace, snapshot))
        for image in version.images
    )


def capture(namespace: str, point: str, snapshot: Snapshot) -> Captured:
    """Return the versions for the new restore point of this name."""
    versions = present(namespace, snapshot)
    writes = list(saved_files.capture(namespace, point, snapshot))
    room = Room(snapshot)
    for key, version in versions.items():
        values = saved_config.values_of(key, version.template, snapshot)
        writes += saved_config.save_values(values, key, version.template, snapshot, room, point)
    return Captured((*versions.values(), *_job_versions(namespace, snapshot)), tuple(writes))


def put_back(point: RestorePoint, snapshot: Snapshot, me: str) -> PutBack:
    """Return the workloads and writes that revert the project to the versions of a restore point.

    Every image that this replaces is marked as undone, and the point's own images are unmarked."""
    namespace = point.key.namespace
    before = present(namespace, snapshot)
    existing = {workload.key: workload for workload in updatable(snapshot, namespace)}
    workloads = dict[ObjectKey, Workload]()
    restored = dict[ObjectKey, WorkloadVersion]()
    other_values = set[ObjectKey]()
    writes = list(saved_files.record_restore(namespace, point.key.name, snapshot))
    room = Room(snapshot)
    for version in point.spec.workloads:
        key = version.key_in(namespace)
        if key not in before:
            continue
        values = saved_config.of_point(key, point.key.name, snapshot)
        template = version.template
        if workload := existing.get(key):
            template = with_restart_of(workload, template)
            record = _restored_digests(workload, template, version.images, snapshot)
            workloads[key] = digests.with_record(workload, record, me)
            writes += edit(workload, workloads[key])
            if saved_config.any_changed(values, snapshot):
                other_values.add(key)
        restored[key] = evolve(version, template=template, uid=before[key].uid)
        writes += saved_config.save_values(values, key, template, snapshot, room)
    if old := history.of(namespace, snapshot):
        displaced = [image for key in restored for image in before[key].images]
        writes += edit(old, _history_after_restore(old, point, restored, displaced))
    templates = {key: restored[key].template for key in workloads}
    return PutBack(workloads, templates, frozenset(other_values), tuple(writes))


def mark_undone(
    namespace: str,
    members: Iterable[tuple[Workload, PodTemplateSpec, PodTemplateSpec]],
    snapshot: Snapshot,
) -> tuple[Write, ...]:
    """Return the write that marks a failed update's images as undone. Each of `members` is a
    workload with its good and its new template."""
    old = history.of(namespace, snapshot)
    if old is None:
        return ()
    staying = list[ImageVersion]()
    tried = list[ImageVersion]()
    for workload, good, new in members:
        staying += images_of(workload, good)
        tried += images_of(workload, new)
    failed = (image for image in tried if not history.is_among(image, staying))
    return edit(old, history.with_undone(old, failed))


def with_restart_of(workload: Workload, template: PodTemplateSpec) -> PodTemplateSpec:
    """Return the template with the time of the workload's last `rollout restart`. No file has that
    time, so no apply could otherwise make the two templates equal."""
    moment = workload.template().metadata.annotations.get(digests.RESTARTED)
    restarted: PodTemplateSpec = with_annotations(template, {digests.RESTARTED: moment})
    return restarted


def pinned(record: Digests, template: PodTemplateSpec, images: Iterable[ImageVersion]) -> Digests:
    """Return the record of digests that pins the template's tags to these images."""
    keys = digests.keys_of(template)
    stamp = digests.stamp_of(template)
    first = dict(record.first)
    taken = dict(record.taken)
    ids = dict(record.ids)
    labels = dict(record.versions)
    for image in images:
        if not image.digests or image.image not in keys:
            continue
        key = keys[image.image]
        digest = image.digests[0]
        if image.image in stamp:
            taken[key] = stamp[image.image]
        else:
            first[key] = list(image.digests)
            taken.pop(key, None)
        for architecture, image_id in zip(image.architectures, image.ids, strict=False):
            ids[f"{architecture} {digest}"] = image_id
        if image.version:
            labels[digest] = image.version
    return evolve(
        record, count=record.count + 1, first=first, taken=taken, ids=ids, versions=labels
    )


def _restored_digests(
    workload: Workload,
    template: PodTemplateSpec,
    images: tuple[ImageVersion, ...],
    snapshot: Snapshot,
) -> Digests:
    """Return the workload's record of digests after a restore to this template.

    The workload goes on asking for a moved tag's newer digest, as after any rollback, unless the
    restore brings back an image that was undone."""
    old = digests.record_of(workload)
    new = evolve(pinned(old, template, images), stand_ins={})
    own = history.of(workload.key.namespace, snapshot)
    if own and any(history.is_undone(own, image) for image in images):
        return evolve(new, failed={})
    named = digests.keys_of(workload.template()).values()
    asked = {key: digest for key, digest in old.taken.items() if key in named}
    new = evolve(new, taken=new.taken | asked)
    return evolve(new, failed=new.failed | _overwritten_digests(workload, new))


def _overwritten_digests(workload: Workload, restored: Digests) -> dict[str, list[str]]:
    """Return the digests that a pod pulled by itself, as after a restart, and that the restored
    record has overwritten. Nothing else would tell a retry which image to bring back."""
    after = digests.run_by(wanted(workload), restored)
    before = digests.every(workload).items()
    return {image: own for image, own in before if set(own).isdisjoint(after.get(image, own))}


def _history_after_restore(
    old: ProjectHistory,
    point: RestorePoint,
    restored: Mapping[ObjectKey, WorkloadVersion],
    displaced: Iterable[ImageVersion],
) -> ProjectHistory:
    """Return the history as it must be once the data has been restored to the point."""
    images = [image for version in point.spec.workloads for image in version.images]
    images += (mark.new for mark in history.overtaken(point))
    later = [image for image in history.started(old) if not history.is_among(image, images)]
    new = history.without_images(old, history.STARTED, later)
    new = history.with_started(new, (image for image in images if image.ids))
    names = {image.image for image in images if image.ids}
    displaced = [*displaced, *(image for image in later if image.image in names)]
    new = history.with_undone(new, (i for i in displaced if not history.is_among(i, images)))
    new = history.without_images(new, history.UNDONE, images)
    namespace = old.key.namespace
    entries = (restored.get(entry.key_in(namespace), entry) for entry in old.spec.workloads)
    return evolve(new, spec=evolve(new.spec, workloads=tuple(entries)))


def last_run(entry: WorkloadVersion) -> WorkloadVersion:
    """Return the version that an entry's workload ran last, which may have been on probation."""
    update = update_record.merged(entry.records)
    version = evolve(entry, records={})
    if not (update and update.new and update.group and update.group.runs_new):
        return version
    images = history.images_in(update.new, digests.merged(entry.records))
    return evolve(version, template=update.new, images=images)


def _with_started_images(version: WorkloadVersion, own: ProjectHistory | None) -> WorkloadVersion:
    """Return the version with each image that has no digest replaced by the one that started."""
    started = {image.image: image for image in history.started(own)} if own else {}
    images = (i if i.digests else started.get(i.image, i) for i in version.images)
    return evolve(version, images=tuple(images))


def _job_versions(namespace: str, snapshot: Snapshot) -> Iterator[WorkloadVersion]:
    """Yield the project's Jobs and CronJobs, with those of their images that have started."""
    own = history.of(namespace, snapshot)
    started = [i for i in history.started(own) if i.digests or i.ids] if own else []
    for job in Project(namespace, snapshot).workloads():
        if isinstance(job, Workload) and job.REVISIONED:
            continue
        template = (
            job.template() if isinstance(job, Workload) else job.spec.job_template.spec.template
        )
        images = tuple(image for image in started if image.image in digests.names_in(template))
        if images:
            yield WorkloadVersion(
                kind=job.KIND, name=job.key.name, template=template, images=images
            )
