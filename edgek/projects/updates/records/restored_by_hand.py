"""Recognises a manual rollback by `edgek volume recover` and `edgek rollout undo`. It is pure.

The history records the point to which a claim was restored. A stopped service that then asks for
that point's images gets them without an update, during which the newer ones would run.
"""

from __future__ import annotations

from edgek.api import records
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.pod import PodTemplateSpec
from edgek.api.stored.update_record import wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.project import updatable
from edgek.projects.updates import history, probation
from edgek.projects.updates.records import good_template, overtaken, versions

MARK = f"{records.PREFIX}restored-by-hand"  # on a history: the name of the restore point


def record_restore(point: ObjectKey, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that records a claim's restore to this snapshot, if the snapshot is part of
    a restore point."""
    own = history.of(point.namespace, snapshot)
    if own is None:
        return ()
    restored = snapshot.get(RestorePoint, point.namespace, point.name)
    noted = edit(own, with_annotations(own, {MARK: point.name if restored else None}))
    return noted + overtaken.restore_marks(own, restored) if restored else noted


def wants_restored(workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the workload asks for the restored point's images, but last ran others."""
    was_other = _differs(workload, history.running(workload, snapshot), snapshot)
    return was_other and not _differs(workload, wanted(workload), snapshot)


def accept_rollback(
    workload: Workload, snapshot: Snapshot, now: float, me: str
) -> tuple[Write, ...]:
    """Return the writes that make the wanted template good, and undo the images that last ran."""
    back = wanted(workload)
    change = (workload, back, history.running(workload, snapshot))
    marks = versions.mark_undone(workload.key.namespace, [change], snapshot)
    return *marks, *good_template.record_good(workload, back, now, me)


def forget_if_outdated(own: ProjectHistory, snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that forgets the restored point once an image that it lacks is running."""
    if MARK not in own.metadata.annotations:
        return ()
    for workload in updatable(snapshot, own.key.namespace):
        for template, pods in probation.revisions(workload, snapshot):
            active = filter(podstate.is_active, pods)
            runs = any(pod.status.phase == podstate.RUNNING for pod in active)
            if runs and _differs(workload, template, snapshot):
                return edit(own, with_annotations(own, {MARK: None}))
    return ()


def _differs(workload: Workload, template: PodTemplateSpec, snapshot: Snapshot) -> bool:
    """Return whether a restored point is recorded at which the workload had other images."""
    namespace = workload.key.namespace
    own = history.of(namespace, snapshot)
    name = own.metadata.annotations.get(MARK, "") if own else ""
    point = snapshot.get(RestorePoint, namespace, name)
    for version in point.spec.workloads if point else ():
        if version.key_in(namespace) == workload.key:
            images = versions.images_of(workload, template)
            return not all(history.is_among(image, version.images) for image in images)
    return False
