"""Computes what an apply adds to the histories of its Compose projects. The functions are pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import (
    BEFORE_RESTORE,
    ImageVersion,
    ProjectHistory,
    RestorePoint,
)
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests, project_record, update_record
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Apply, Write
from edgek.config import Config
from edgek.projects.membership import compose_project
from edgek.projects.project import Project
from edgek.projects.updates import history, probation
from edgek.projects.updates.points import new_points
from edgek.projects.updates.records import empty_points, saved_files, versions
from edgek.util.classes import evolve


def writes(
    applied: Sequence[Write],
    snapshot: Snapshot,
    config: Config,
    *,
    by_hand: bool,
    first_images: Collection[str] = (),
) -> list[Write]:
    """Return the writes to commit together with an apply's own.

    A person's apply creates a project's history. A source does so only for a new project, and only
    once another project has one, since a source also applies after a mere upgrade.

    A project without data needs no point for the images of its applied services, nor for
    `first_images`, which are those of the services that `compose run` does not apply yet. Nor does
    one that comes from Docker, where the same images have run on the data, which is still there."""
    if hosts.awaits_members(snapshot, config):
        return []
    services = list(_services(applied))
    added = list[Write]()
    projects = {service.key.namespace for service in services}
    if first_images:
        applies = (write for write in applied if isinstance(write, Apply))
        claims = (write for write in applies if write.key.kind == PersistentVolumeClaim.KIND)
        projects |= {claim.key.namespace for claim in claims if compose_project(claim.doc)}
    for project in sorted(projects):
        has_data = snapshot.has(PersistentVolumeClaim, project)
        is_new = not (has_data or Project(project, snapshot).workloads())
        may_begin = by_hand or (is_new and snapshot.has(ProjectHistory))
        if not (may_begin or history.of(project, snapshot)):
            continue
        own = (service.template() for service in services if service.key.namespace == project)
        first = {name for template in own for name in digests.names_in(template)}
        first.update(first_images)
        needs_point = has_data and not _is_adoption(project, applied)
        added += versions.create_history(project, snapshot, () if needs_point else sorted(first))
        if any(write.key == project_record.key_of(project) for write in applied):
            added += saved_files.save_before_apply(project, snapshot)
    return added


def _is_adoption(project: str, applied: Sequence[Write]) -> bool:
    """Return whether an apply is the one with which `edgek adopt` starts a project."""
    return any(
        project_record.ADOPTION in (write.doc["metadata"].get("annotations") or ())
        for write in applied
        if isinstance(write, Apply) and write.key == ObjectKey("Namespace", "", project)
    )


def warnings(
    applied: Sequence[Write], snapshot: Snapshot, updated: Collection[ObjectKey] = ()
) -> Iterator[str]:
    """Yield a warning for each undone or earlier version that the applied services name, and for
    settings that stay undone. The services in `updated` get a new image with this apply."""
    for service in _services(applied):
        own = history.of(service.key.namespace, snapshot)
        entry = versions.present(service.key.namespace, snapshot).get(service.key)
        if own is None or entry is None:
            continue
        running = {c.name: c.image for c in entry.template.spec.every_container}
        passed = history.entry_of(service.key, snapshot) or entry
        good = {c.name: c.image for c in passed.template.spec.every_container}
        unstarted = {image.image for image in entry.images if not history.has_run(own, image)}
        names = digests.names_in(service.template())
        is_updated = service.key in updated
        keeps_images = names == digests.names_in(entry.template) and not is_updated
        # The service's verdict has the next step, and the retry among its choices.
        choices = f"`edgek why {service.key.namespace}` has the other choices."
        if keeps_images and stays_undone(service, snapshot):
            yield (
                f"{service.key.name}: what this file asks for was undone, so the earlier image and "
                f"settings keep running. {choices}"
            )
        for container in service.template().spec.every_container:
            name = container.image or ""
            runs = running.get(container.name)
            if runs in (None, name):
                continue
            if not is_updated and history.is_undone(own, ImageVersion(image=name)):
                yield (
                    f"{container.name}: the file names {name}, which was undone, so {runs} runs, "
                    f"and further edits apply to it. {choices}"
                )
                continue
            if runs in unstarted:  # The data is still that of the good version.
                runs = good.get(container.name, name)
            if runs != name and (point := _last_point_with(name, service, snapshot)):
                caveat = empty_points.restore_warning(point.key.namespace, point.key.name, snapshot)
                yield (
                    f"{container.name}: {name} is an earlier version, and may not understand the "
                    f"data of {runs}; to take the data back too, run "
                    f"`edgek project restore {point.key.namespace} {point.key.name}`{caveat}"
                )


def stays_undone(service: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service asks for the very template that a restore or rollback undid."""
    update = rolled_back(service, snapshot)
    metadata = evolve(service.metadata, annotations=_records(service, snapshot))
    return update is not None and probation.is_current(update, evolve(service, metadata=metadata))


def rolled_back(service: Workload, snapshot: Snapshot) -> update_record.Update | None:
    """Return the service's last update, if a restore or a rollback undid it."""
    update = update_record.merged(_records(service, snapshot))
    return update if update and update.state == update_record.ROLLED_BACK else None


def _records(service: Workload, snapshot: Snapshot) -> Mapping[str, str]:
    """Return the annotations with the service's records, which its history has after `down`."""
    if stored := snapshot.find(service.key):
        return stored.metadata.annotations
    entry = history.entry_of(service.key, snapshot)
    return entry.records if entry else {}


def _services(applied: Iterable[Write]) -> Iterator[Workload]:
    """Yield the Compose services among an apply's writes."""
    for write in applied:
        if isinstance(write, Apply) and write.key.kind in WORKLOADS and compose_project(write.doc):
            service = structure_lenient(write.doc)
            if isinstance(service, Workload):
                yield service


def _last_point_with(image: str, service: Workload, snapshot: Snapshot) -> RestorePoint | None:
    """Return the newest point at which the service ran the image, except those before a restore."""
    namespace = service.key.namespace
    points = [
        point
        for point in snapshot.list(RestorePoint, namespace)
        if point.spec.reason != BEFORE_RESTORE
        for version in point.spec.workloads
        if version.key_in(namespace) == service.key and image in digests.names_in(version.template)
    ]
    return max(points, key=new_points.taken_at, default=None)
