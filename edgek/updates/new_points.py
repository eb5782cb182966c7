"""Makes the restore point of an attempt whose snapshots exist. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api import records
from edgek.api.groups import PASSED, SNAPSHOT
from edgek.api.kinds.restorepoint import ClaimSnapshot, ImageVersion, RestorePoint, RestorePointSpec
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.cache.snapshot import Snapshot
from edgek.classes import evolve
from edgek.controllers.runtime.writes import create
from edgek.store.api import Write
from edgek.updates import coverage, groups, history, probation, project_attempts, versions
from edgek.updates.groups import Attempt

GAPS = f"{records.PREFIX}gaps"  # on a point: the `Group.gaps` of its data, one in each line
REUSE_S = 3600.0  # A rollback to an older point would rewind more than its owner expects.


def write(
    attempt: Attempt,
    reason: str,
    snapshot: Snapshot,
    now: float,
    next_images: Iterable[ImageVersion] = (),
) -> tuple[Write, ...]:
    """Return the writes that create the attempt's point, with its copies of values and files."""
    namespace = attempt.namespace
    name = attempt.group.snapshot
    claims = []
    moments = []
    for claim, volume in attempt.volumes(snapshot).items():
        taken = groups.taken_of(volume, attempt.group)
        assert taken is not None
        moments.append(taken.at)
        claims.append(
            ClaimSnapshot(
                name=claim,
                uid=volume.claim_uid(),
                node=volume.node(),
                size_bytes=taken.size_bytes,
                written_bytes=taken.written_bytes,
                left_out=tuple(taken.left_out or ()),
            )
        )
    captured = versions.capture(namespace, name, snapshot)
    spec = RestorePointSpec(
        taken_at=times.from_epoch(min(moments, default=now)),
        reason=reason,
        claims=tuple(claims),
        workloads=captured.workloads,
        next_images=tuple(next_images),
        lacks=coverage.of(namespace, snapshot).lack_names([claim.name for claim in claims]),
    )
    meta = ObjectMeta(name=name, namespace=namespace)
    last = project_attempts.last(namespace, snapshot)
    if last and last.group.gaps:
        meta = evolve(meta, annotations={GAPS: "\n".join(last.group.gaps)})
    return create(RestorePoint(metadata=meta, spec=spec)), *captured.writes


def new_images(attempt: Attempt) -> list[ImageVersion]:
    """Return the images that an update gives to members which do not run them yet."""
    images = list[ImageVersion]()
    for part in attempt.changed():
        before = versions.images_of(part.workload, part.good)
        for image in versions.images_of(part.workload, part.new):
            if not history.is_among(image, (*before, *images)):
                images.append(image)
    return images


def taken_for(attempt: Attempt, snapshot: Snapshot, now: float) -> RestorePoint | None:
    """Return the point that a node has just asked for to start one of the update's images.

    That image may have migrated the data since, so the update must go back to that point."""
    last = project_attempts.last(attempt.namespace, snapshot)
    if last is None or (last.group.purpose, last.group.phase) != (SNAPSHOT, PASSED):
        return None
    point = snapshot.get(RestorePoint, attempt.namespace, last.group.snapshot)
    if point is None or abs(now - last.since) > REUSE_S:
        return None
    if not any(history.is_among(image, point.spec.next_images) for image in new_images(attempt)):
        return None
    ran = {version.key_in(attempt.namespace): version.template for version in point.spec.workloads}
    if not all(probation.is_same(p.good, ran.get(p.workload.key, p.good)) for p in attempt.parts):
        return None
    volumes = attempt.volumes(snapshot).values()
    return point if all(groups.is_saved(volume, last.group) for volume in volumes) else None


def taken_at(point: RestorePoint) -> float:
    """Return the point's instant in seconds since the epoch."""
    return times.to_epoch(point.spec.taken_at) if point.spec.taken_at else 0.0
