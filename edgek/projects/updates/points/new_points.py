"""Makes the restore point of an attempt whose snapshots exist. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolume import SKIPPED
from edgek.api.kinds.restorepoint import ClaimSnapshot, ImageVersion, RestorePoint, RestorePointSpec
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.stored.group_record import PASSED, SNAPSHOT
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import create
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import coverage, groups, project_attempts
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.records import overtaken, versions
from edgek.util.classes import evolve

REUSE_S = 3600.0  # A rollback to an older point would rewind more than its owner expects.


def create_point(
    attempt: Attempt,
    reason: str,
    snapshot: Snapshot,
    now: float,
    next_images: Iterable[ImageVersion] = (),
) -> tuple[Write, ...]:
    """Return the writes that create a RestorePoint with its saved configuration and files."""
    namespace = attempt.namespace
    name = attempt.group.snapshot
    claims = []
    moments = []
    removed = removed_folders(attempt, snapshot)
    for claim, volume in attempt.volumes(snapshot).items():
        if claim in removed:
            continue
        taken = groups.snapshot_record(volume, attempt.group)
        assert taken is not None
        moments.append(taken.at)
        noted, _, skipped = volume.metadata.annotations.get(SKIPPED, "").partition(" ")
        claims.append(
            ClaimSnapshot(
                name=claim,
                uid=volume.claim_uid(),
                node=volume.node(),
                size_bytes=taken.size_bytes,
                written_bytes=taken.written_bytes,
                left_out=tuple(taken.left_out or ()),
                skipped=skipped if noted == taken.name else None,
            )
        )
    captured = versions.capture(namespace, name, snapshot)
    lacks = coverage.of(namespace, snapshot).omitted_names([claim.name for claim in claims])
    spec = RestorePointSpec(
        taken_at=times.from_epoch(min(moments, default=now)),
        reason=reason,
        claims=tuple(claims),
        workloads=captured.workloads,
        next_images=tuple(next_images),
        lacks=tuple(sorted({*lacks, *removed})),
    )
    own = history.of(namespace, snapshot)
    annotations = (
        {mark.key: mark.text() for mark in overtaken.pending(own, snapshot)} if own else {}
    )
    if gaps := project_attempts.gaps(namespace, snapshot):
        annotations[history.GAPS] = "\n".join(gaps)
    meta = ObjectMeta(name=name, namespace=namespace, annotations=annotations)
    return create(RestorePoint(metadata=meta, spec=spec)), *captured.writes


def removed_folders(attempt: Attempt, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the claims of which a restore has saved nothing, because their folders are gone."""
    volumes = attempt.volumes(snapshot)
    marks = {
        claim: groups.snapshot_record(volume, attempt.group) for claim, volume in volumes.items()
    }
    return tuple(claim for claim, taken in marks.items() if taken and taken.is_removed)


def new_images(attempt: Attempt) -> list[ImageVersion]:
    """Return the images that an update gives to members which do not run them yet."""
    images = list[ImageVersion]()
    for part in attempt.changed():
        before = versions.images_of(part.workload, part.good)
        for image in versions.images_of(part.workload, part.new):
            if not history.is_among(image, (*before, *images)):
                images.append(image)
    return images


def reusable_point(attempt: Attempt, snapshot: Snapshot, now: float) -> RestorePoint | None:
    """Return the recent point that was taken before a new image started ahead of the update.

    That image may have migrated the data since, so the update must go back to that point. It never
    goes back past another update, so the same versions must have run ever since."""
    last = project_attempts.last(attempt.namespace, snapshot)
    if last is None or (last.group.purpose, last.group.phase) != (SNAPSHOT, PASSED):
        return None
    point = _point_before_first_run(attempt, snapshot)
    if point is None:
        point = snapshot.get(RestorePoint, attempt.namespace, last.group.snapshot)
        awaited = point.spec.next_images if point else ()
        if not any(history.is_among(image, awaited) for image in new_images(attempt)):
            return None
    if point is None:
        return None
    ended = last.since if point.key.name == last.group.snapshot else taken_at(point)
    if abs(now - ended) > REUSE_S:
        return None
    points = snapshot.list(RestorePoint, attempt.namespace)
    since = (other for other in points if taken_at(other) >= taken_at(point))
    if not all(_has_good_templates(other, attempt) for other in since):
        return None
    volumes = attempt.volumes(snapshot).values()
    group = evolve(last.group, snapshot=point.key.name)
    return point if all(groups.is_saved(volume, group) for volume in volumes) else None


def _has_good_templates(point: RestorePoint, attempt: Attempt) -> bool:
    """Return whether the members in the point have the templates that the attempt starts from."""
    ran = {version.key_in(attempt.namespace): version.template for version in point.spec.workloads}
    return all(probation.is_same(p.good, ran.get(p.workload.key, p.good)) for p in attempt.parts)


def _point_before_first_run(attempt: Attempt, snapshot: Snapshot) -> RestorePoint | None:
    """Return the point from before any of the update's new images first ran on the data."""
    own = history.of(attempt.namespace, snapshot)
    marks = overtaken.pending(own, snapshot) if own else ()
    changed = {
        name for part in attempt.changed() for name in groups.container_names(part.good.spec)
    }
    names = (mark.point for mark in marks if mark.service in changed)
    points = (snapshot.get(RestorePoint, attempt.namespace, name) for name in names)
    return min(filter(None, points), key=taken_at, default=None)


def taken_at(point: RestorePoint) -> float:
    """Return when the restore point was taken, in seconds since the epoch."""
    return times.to_epoch(point.spec.taken_at) if point.spec.taken_at else 0.0
