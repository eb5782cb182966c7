"""Gives the services of `edgek compose up` the images that were pulled or built for them. Pure.

Only their records of digests change, in the apply's own write. So the new images and the file's
edits make one update.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.stored import digests
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import rollback_of
from edgek.controllers.runtime.writes import with_annotations
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, groups
from edgek.projects.updates.records import good_template, imports, pulled
from edgek.projects.updates.triggers import on_apply
from edgek.util.classes import evolve


def with_next_images(
    service: Workload, snapshot: Snapshot, node: str, warn: Callable[[str], None]
) -> Workload:
    """Return the service with its new images requested in its digests, or itself if it has none.

    `service` is as the apply leaves it. `warn` is told of each image that stays undone."""
    entry = history.inherited_entry(service, snapshot)
    known = with_known_digests(service, snapshot, node)
    due = {}
    undone = list(_undone_imports(known, snapshot))
    for image in _pulled_images(known, snapshot):
        if _is_undone(image, known, snapshot):
            undone.append(image.image)
        elif not _is_wanted(image, known, snapshot):
            due[image.image] = image.digests[0]
    if not (service.metadata.uid or entry):
        return _with_first_digests(service, due, node) if due else service
    if not service.REVISIONED:
        return service
    if not on_apply.stays_undone(service, snapshot):  # Every apply warns of that.
        for name in undone:
            warn(_undone_warning(service, name))
    updated = imports.with_newest_imports(known, snapshot, node)
    if due:
        updated = digests.taken(updated, due, node)
    return service if updated is known else updated


def needs_leader(service: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service, as the apply leaves it, needs an update or a restore point."""
    own = history.of(service.key.namespace, snapshot)
    if own and coverage.of(service.key.namespace, snapshot).claims:
        images = (ImageVersion(image=name) for name in digests.names_in(service.template()))
        if not all(history.has_run(own, it) or history.is_undone(own, it) for it in images):
            return True
    has_rule = service.REVISIONED and rollback_of(service, snapshot)
    return bool(has_rule) and groups.part_of(service, snapshot).changes


def with_known_digests(service: Workload, snapshot: Snapshot, node: str) -> Workload:
    """Return the service with the digests that it had before any `down`, and without stand-ins.
    The controller puts back those that are still needed."""
    own = history.of(service.key.namespace, snapshot)
    entry = history.inherited_entry(service, snapshot)
    known = service
    if own and entry and entry.uid != service.metadata.uid:
        known = digests.with_record(service, good_template.digests_from(entry, own, service), node)
    return digests.with_record(known, evolve(digests.record_of(known), stand_ins={}), node)


def _pulled_images(service: Workload, snapshot: Snapshot) -> Iterator[ImageVersion]:
    """Yield the images that were pulled for the service's tags."""
    for name in digests.pullable(service.template()):
        if image := pulled.latest(service.key.namespace, name, snapshot):
            yield image


def _undone_imports(service: Workload, snapshot: Snapshot) -> Iterator[str]:
    """Yield the names of the service's images whose newest import was undone."""
    for name in digests.keys_of(service.template()):
        built = (imports.version_of(name, id) for id in imports.newest(name, snapshot).values())
        if any(_is_undone(image, service, snapshot) for image in built):
            yield name


def _is_undone(image: ImageVersion, service: Workload, snapshot: Snapshot) -> bool:
    """Return whether a rollback, an undo or a restore has displaced the image."""
    own = history.of(service.key.namespace, snapshot)
    if own and history.is_undone(own, image):
        return True
    return image.digests[0] in digests.record_of(service).failed.get(image.image, ())


def _undone_warning(service: Workload, name: str) -> str:
    return (
        f"{service.key.name}: the newest image of {name} was undone, so the earlier one runs; "
        f"to try it again, run `{wording.retry(service)}`"
    )


def _is_wanted(image: ImageVersion, service: Workload, snapshot: Snapshot) -> bool:
    """Return whether the service already asks for the image. Without a record, its pods tell."""
    template = digests.stamped(service).template()
    for recorded in history.images_in(template, digests.record_of(service)):
        if recorded.image == image.image and recorded.digests:
            return history.is_same(recorded, image)
    pods = Project(service.key.namespace, snapshot).pods(service) if service.metadata.uid else ()
    with_tag = (pod for pod in pods if image.image in digests.keys_of(pod))
    statuses = (status for pod in with_tag for status in podstate.container_statuses(pod))
    return any((status.image_id or "").endswith(image.digests[0]) for status in statuses)


def _with_first_digests(service: Workload, first: dict[str, str], node: str) -> Workload:
    """Return a new service that begins with these digests, whatever its host has for the tags."""
    if service.REVISIONED:
        record = digests.Digests(first={image: [digest] for image, digest in first.items()})
        return digests.with_record(service, record, node)
    stamp = " ".join(f"{image}={digest}" for image, digest in first.items())
    job: Workload = with_annotations(service, {digests.FIRST: stamp})  # Its records are results.
    return job
