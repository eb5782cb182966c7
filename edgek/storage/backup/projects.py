"""Makes a project's part of a backup usable as a restore point. The functions are pure.

A run reads the objects first, and the data later. They match only if the same versions ran at both
times. So the leader names the objects' versions in its job, and the node with the data compares
them with its own during the freeze. If they differ, the leader reads the objects again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.document import Document
from edgek.api.kinds import restorepoint
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePointSpec
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.stored.group_record import REVERTING
from edgek.api.stored.update_record import group_of, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.errors import Conflict
from edgek.projects.project import every_project, updatable
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.records import versions
from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Saved

CHANGED = "ProjectChanged"  # the `cause` of an error that newer objects may end
_NOT_NEEDED = ("ConfigMap", "Endpoints", "EndpointSlice", "Pod", "Secret", "Service")


def decode_objects(docs: Iterable[Document]) -> tuple[Snapshot, list[str]]:
    """Decode those of a backup's objects that say which versions run, and return them with
    warnings. An object that cannot be decoded gives a warning, but is still backed up."""
    objects = Index()
    warnings = []
    for doc in (doc for doc in docs if doc["kind"] not in _NOT_NEEDED):
        try:
            objects.put(structure_lenient(doc))
        except Exception:  # As in the cache, which logs it, one bad object stops nothing.
            meta = doc["metadata"]
            key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
            warnings.append(
                f"{key} cannot be read, so it is saved but restores of projects lack it"
            )
    return objects, warnings


def names(objects: Snapshot) -> set[str]:
    """Return the projects that have workloads, or had some and are down."""
    down = (each.key.namespace for each in objects.list(restorepoint.ProjectHistory))
    return {*down, *(project.name for project in every_project(objects))}


def versions_id(project: str, snapshot: Snapshot) -> str:
    """Return a hash of the templates and images that last ran on the project's data. It is "" while
    a restore or a rollback replaces that data, when no version matches it."""
    if is_reverting(project, snapshot):
        return ""
    present = versions.present(project, snapshot)
    templates = [(key, probation.template_id(version.template)) for key, version in present.items()]
    images = [image for version in present.values() for image in version.images]
    if own := history.of(project, snapshot):  # A Job or a `run` may have migrated the data.
        images += history.started(own)
    identities = [(image.image, image.digests[:1] or image.ids[:1]) for image in images]
    return short_hash(templates, identities, length=12)


def check(project: str, expected: str, snapshot: Snapshot) -> None:
    """Raise Conflict unless the project's data belongs to the versions with the `expected` id."""
    present = versions_id(project, snapshot)
    if not present or present != expected:
        how = "has changed during the backup" if present else "is being restored"
        error = Conflict(f"the project {project} {how}", hint="edgek tries again by itself")
        raise error.with_facts(cause=CHANGED)


def is_reverting(project: str, snapshot: Snapshot) -> bool:
    """Return whether the versions have been reverted, and the data may not have been yet."""
    attempt = project_attempts.under_way(project, snapshot)
    workloads = list(updatable(snapshot, project))
    groups = (attempt.group if attempt else None, *map(group_of, workloads))
    if any(group and group.phase == REVERTING for group in groups):
        return True
    return any(_awaits_restore(workload, snapshot) for workload in workloads)


def _awaits_restore(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether a workload outside a group was rolled back, and its data not yet."""
    update = update_of(workload)
    if update is None or update.group:
        return False
    for _, volume in update_marks.volumes_of(workload, workload.template().spec, snapshot.find):
        marks = update_marks.marks_of(volume, workload.metadata.uid or "")
        ordered = update_marks.ordered(workload, update, marks)
        if any(marks.has_left(taken) and taken.epoch == marks.epoch for taken in ordered):
            return True
    return False


def point_spec(
    project: str, parts: Sequence[Saved], lacks: Iterable[str], objects: Snapshot, taken_at: float
) -> Document:
    """Return the project's RestorePointSpec for a point's first line. `taken_at` is the time of the
    objects, which is the instant of a project without data."""
    claims = [
        ClaimSnapshot(
            name=part.get("claim").partition("/")[2],
            uid=part.get("origin").partition(":")[0],
            node=part.host,
        )
        for part in parts
    ]
    spec = RestorePointSpec(
        taken_at=times.from_epoch(int(layout.instant_of(parts) if parts else taken_at)),
        reason=layout.REASON,
        claims=tuple(claims),
        workloads=versions.capture(project, layout.REASON, objects).workloads,
        lacks=tuple(sorted(set(lacks))),
    )
    described: Document = unstructure_part(spec)
    return described
