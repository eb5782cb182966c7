"""Finds the restore point before a project's last change of version. The functions are pure."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.kinds.restorepoint import BEFORE_UPDATE, RestorePoint
from edgek.api.registry import KINDS
from edgek.api.stored import digests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import history
from edgek.projects.updates.records import versions


def point_before(points: Sequence[RestorePoint], snapshot: Snapshot) -> RestorePoint | None:
    """Return the point before the last change of version, among points sorted by age.

    A restore is no such change. A point before an added service or a one-off container counts only
    if no workload has ever changed its image. A change begins when its first new image runs."""
    names = {point.key.name for point in points}
    taken = [
        point
        for point in points
        if point.spec.reason == BEFORE_UPDATE
        and not any(mark.point in names for mark in history.overtaken(point))
    ]
    before_images = [point for point in taken if point.spec.next_images]
    for point in reversed(before_images):
        if _precedes_replacement(point, points, snapshot):
            return point
    return next(reversed(before_images or taken), None)


def _precedes_replacement(
    point: RestorePoint, points: Sequence[RestorePoint], snapshot: Snapshot
) -> bool:
    """Return whether one of the point's next images replaced that of a workload in the point."""
    namespace = point.key.namespace
    own = history.of(namespace, snapshot)
    if own and any(history.is_undone(own, image) for image in point.spec.next_images):
        return True
    holders = (*points, own) if own else points
    if any(mark.point == point.key.name for it in holders for mark in history.overtaken(it)):
        return True
    keys = {version.key_in(namespace) for version in point.spec.workloads}
    known = [version for other in points for version in other.spec.workloads]
    known += versions.present(namespace, snapshot).values()
    templates = [version.template for version in known if version.key_in(namespace) in keys]
    workloads = filter(None, map(snapshot.find, keys))
    templates += filter(None, (KINDS.of(type(w)).pod_template(w) for w in workloads))
    names = {name for template in templates for name in digests.names_in(template)}
    return any(image.image in names for image in point.spec.next_images)
