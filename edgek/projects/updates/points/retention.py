"""Decides which automatic restore points and snapshots may be removed.

The functions are pure. `storage/volumes/point_room.py` removes them when a disk is nearly full.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import (
    BEFORE_RESTORE,
    BEFORE_UPDATE,
    FROM_BACKUP,
    FROM_OTHER_CLUSTER,
    FROM_REPLICA,
    RestorePoint,
)
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.stored.update_record import update_of
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.cache.update_marks import Taken
from edgek.controllers.settled import named
from edgek.controllers.storage import losses
from edgek.projects.updates.attempts import coverage, groups
from edgek.projects.updates.points import damage, point_requests, timeline
from edgek.projects.updates.points.new_points import taken_at

NEWEST_KEPT = 10  # unless a policy has keepSnapshots
DAYS_KEPT = 14  # before the newest point; the first point of each is kept too
DAY_S = 24 * 3600


def removable(namespace: str, snapshot: Snapshot) -> list[RestorePoint]:
    """Return the restore points that may be removed when disk space is short, oldest first.

    The point before the last change of version stays. If that change was undone, so does the point
    before the last one that was not. A damaged point does not displace the newest whole one."""
    points = sorted(snapshot.list(RestorePoint, namespace), key=taken_at)
    before_updates = [point for point in points if point.spec.next_images]
    newest = (*points[-1:], *before_updates[-1:], *timeline.not_taken_back(namespace, snapshot)[:1])
    before_change = timeline.before_change(namespace, snapshot)
    needed = {point.key.name for point in (*newest, before_change) if point}
    needed |= point_requests.points_in_use(namespace, snapshot)
    needed |= _newest_complete(namespace, points, snapshot)
    undamaged = [point for point in points if not damage.parts(point, snapshot)]
    needed |= _newest_complete(namespace, undamaged, snapshot)
    for claim in snapshot.list(PersistentVolumeClaim, namespace):
        needed |= {loss.point for loss in losses.of(claim)}
    return [point for point in points if _is_automatic(point) and point.key.name not in needed]


def dismissal_advice(node: str, snapshot: Snapshot) -> Iterator[str]:
    """Yield, for each project, the points that take room on the node until a loss is dismissed."""
    claims = snapshot.list(PersistentVolumeClaim)
    held = {(claim.key.namespace, loss.point) for claim in claims for loss in losses.of(claim)}
    by_project = defaultdict[str, list[str]](list)
    for project, name in sorted(held):
        point = snapshot.get(RestorePoint, project, name)
        if point and any(claim.node == node for claim in point.spec.claims):
            by_project[project].append(name)
    for project, names in by_project.items():
        yield (
            f"the rewound writes of {project} take room in {named('restore point', names)}, "
            f"which may give way after `edgek project dismiss {project}`"
        )


def surplus(namespace: str, snapshot: Snapshot) -> list[RestorePoint]:
    """Return the restore points that exceed the number which a project keeps, oldest first."""
    points = sorted(filter(_is_automatic, snapshot.list(RestorePoint, namespace)), key=taken_at)
    rules = (policy.spec.rollback for policy in snapshot.list(WorkloadPolicy, namespace))
    limits = [rule.keep_snapshots for rule in rules if rule and rule.keep_snapshots]
    kept = points[-max(limits) :] if limits else [*points[-NEWEST_KEPT:], *_daily_firsts(points)]
    keys = {point.key for point in kept}
    return [point for point in removable(namespace, snapshot) if point.key not in keys]


def removable_snapshots(
    volume: PersistentVolume, snapshot: Snapshot, *, with_newest: bool = False
) -> Iterator[Taken]:
    """Yield the volume's snapshots from before updates that belong to no point and may be removed.

    The newest one stays until a later update has a snapshot or a point, unless `with_newest`.
    """
    claim = volume.claim_key()
    if claim is None:
        return
    points = snapshot.list(RestorePoint, claim.namespace)
    needed = {point.key.name for point in points}
    needed |= point_requests.points_in_use(claim.namespace, snapshot)
    for workload in groups.workloads(claim.namespace, snapshot):
        if update := update_of(workload):
            marks = update_marks.marks_of(volume, workload.metadata.uid or "")
            ordered = update_marks.ordered(workload, update, marks)
            needed |= {taken.name for taken in ordered if marks.has_left(taken)}
    covering = (p for p in points if any(c.uid == volume.claim_uid() for c in p.spec.claims))
    last_point_at = max((taken_at(p) for p in covering if p.spec.next_images), default=0.0)
    for key in volume.metadata.annotations:
        every = update_marks.marks_of(volume, key.removeprefix(UPDATES_PREFIX)).snapshots
        for taken in every:
            is_newest = taken == every[-1] and taken.at >= last_point_at
            if taken.name not in needed and (with_newest or not is_newest):
                yield taken


def _newest_complete(
    namespace: str, points: Sequence[RestorePoint], snapshot: Snapshot
) -> set[str]:
    """Return the name of the newest point that omits only data which is permanently left out."""
    covered = coverage.of(namespace, snapshot)
    wanted = {claim.name for claim in covered.claims}
    wanted |= {lack.name for lack in covered.lacks if lack.is_once}
    for point in reversed(points):
        parts = (claim for claim in point.spec.claims if claim.name in wanted)
        has_folders = all(set(it.left_out) <= set(covered.left_out(it.name)) for it in parts)
        if has_folders and wanted.isdisjoint(point.spec.lacks):
            return {point.key.name}
    return set()


def _is_automatic(point: RestorePoint) -> bool:
    fetched = (FROM_REPLICA, FROM_BACKUP, FROM_OTHER_CLUSTER)
    return point.spec.reason in (BEFORE_UPDATE, BEFORE_RESTORE, *fetched)


def _daily_firsts(points: Sequence[RestorePoint]) -> list[RestorePoint]:
    """Return the first point of each of the last days. The days count from the newest point, so
    that the mere passing of time removes nothing."""
    first_by_day = {taken_at(point) // DAY_S: point for point in reversed(points)}
    newest_day = max(first_by_day, default=0.0)
    return [point for day, point in first_by_day.items() if day > newest_day - DAYS_KEPT]
