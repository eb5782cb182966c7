"""Finds the Compose projects that a cause is about."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from edgek.api.core import Namespace, Node
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause, Explanation
from edgek.projects.wording import has_compose, is_of_compose

May = Callable[[str, ObjectKey], bool]  # whether the reader has a permission

_KEPT_BY_EDGEK = ("ProjectHistory", "RestorePoint", "VolumeReplica")
# A message can tell of these kinds, so it needs the right to list them all.
_READ_KINDS = ("Deployment", "Job", "Pod", "Service", "PersistentVolumeClaim", *_KEPT_BY_EDGEK)


def projects_of(cause: Cause, snapshot: Snapshot, may: May) -> list[str]:
    """Return the Compose projects that the cause is about."""
    names = sorted(_namespaces(cause, snapshot, may))
    return [name for name in names if name and has_compose(snapshot, name)]


def may_read(project: str, may: May) -> bool:
    return all(may("list", ObjectKey(kind, project, "")) for kind in _READ_KINDS)


def _namespaces(cause: Cause, snapshot: Snapshot, may: May) -> set[str]:
    """Return those that the cause is about. A plain manifest beside a project is no part of it."""

    def is_part(key: ObjectKey) -> bool:
        obj = snapshot.find(key)
        return key.kind in _KEPT_BY_EDGEK or bool(obj and is_of_compose(obj))

    if cause.source.namespace:
        return {key.namespace for key in (cause.key, cause.source) if is_part(key)}
    affected = {key.namespace for key in cause.affects if is_part(key)}
    told, away = cause.told or Explanation(""), snapshot.presence.away
    affected.update(told.projects)
    match source_of(cause, snapshot):
        case Node() if told.is_host_wide or (cause.recurring and cause.source.name in away):
            affected.update(_on_host(cause.source.name, snapshot, may))
        case BackupSchedule() as schedule:
            every = (namespace.key.name for namespace in snapshot.list(Namespace))
            affected.update(schedule.spec.namespaces or every)
    return affected


def _on_host(node: str, snapshot: Snapshot, may: May) -> Iterator[str]:
    """Yield the namespaces with pods or data on a node, even if their objects are Settled."""
    yield from (pod.key.namespace for pod in snapshot.on_node(node))
    for volume in snapshot.indexed(PersistentVolume, "node", node):
        if (claim := volume.claim_key()) and may("get", volume.key):
            yield claim.namespace


def source_of(cause: Cause, snapshot: Snapshot) -> Object | None:
    """A cause that is hidden from the reader has none."""
    return snapshot.find(cause.source) if cause.source.kind else None
