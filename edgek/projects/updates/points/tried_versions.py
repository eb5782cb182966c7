"""Says whether a version on probation has run, and what withdrawing it does to the data. Pure.

Putting the old tag back never rewinds data. If the new version may have changed the data, it keeps
running until a person accepts the update or undoes it. Otherwise the old version returns at once.
"""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.stored import digests
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage import places
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import groups, rewind_limits
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.points import new_points
from edgek.projects.updates.records import restored_by_hand
from edgek.util.classes import evolve


def may_have_run(part: AttemptMember, attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return False only if the member's new images are known never to have started.

    A node records an image in the history before it creates the first container of it."""
    group = attempt.group
    own = history.of(attempt.namespace, snapshot)
    images = new_points.new_images(evolve(attempt, parts=[part]))
    if not (own and images and group.purpose and group.claims):
        return True
    if part.workload.key.name in group.ran:
        return True
    if any(host in snapshot.presence.away for host in attempt.hosts(snapshot)):
        return True
    if any(history.has_run(own, image) for image in images):
        return True
    pods = probation.pods_of(part.tried(), snapshot).new
    if any(status.restart_count for pod in pods for status in podstate.container_statuses(pod)):
        return True
    return any(map(groups.has_run, pods)) or _has_migrated(attempt, own, snapshot)


def members_that_ran(attempt: Attempt, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the members whose new version may have run since the attempt's point."""
    run = (part for part in attempt.changed() if may_have_run(part, attempt, snapshot))
    return tuple(sorted({*attempt.group.ran, *(part.workload.key.name for part in run)}))


def withdrawn(
    attempt: Attempt, snapshot: Snapshot, applied: Sequence[Workload] = ()
) -> list[AttemptMember]:
    """Return the members on probation that ask for their good version again, or will once the
    `applied` workloads are stored. Without claims, that is a change like any other.

    With a restore point only the tags are compared, whatever else was edited or restarted."""
    if not attempt.group.claims:
        return []
    edited = {workload.key: workload for workload in applied}
    members = [edited.get(part.workload.key, part.workload) for part in attempt.parts]
    requested, _ = groups.requested_parts(members, snapshot)
    found = []
    for tried, asked in zip(attempt.parts, requested, strict=True):
        has_old_tag = attempt.group.purpose and tried.is_tag_reverted(asked.new)
        if has_old_tag or (tried.changes and not asked.changes):
            found.append(tried)
    return found


def needs_choice(part: AttemptMember, attempt: Attempt, snapshot: Snapshot, now: float) -> bool:
    """Return whether a person must choose the data on which a withdrawn member's old version runs.

    While a member was stopped or down, the owner may have put data back by hand. And once no
    failure would rewind the data, the old tag is treated as it is after the probation."""
    group = attempt.group
    if probation.is_accepted(part.workload, snapshot) or not may_have_run(part, attempt, snapshot):
        return False
    if not group.purpose:
        return True
    was_stopped = group.was_down or part.uid not in group.judged
    if was_stopped or restored_by_hand.wants_restored(part.workload, snapshot):
        return False
    if is_stateless(part, snapshot):
        return False
    return part.uid in group.withdrawn or not rewind_limits.why_forbidden(attempt, snapshot, now)


def is_stateless(part: AttemptMember, snapshot: Snapshot) -> bool:
    """Return whether a Compose service has no data, and depends on no service that may have any."""
    workload = part.workload
    if part.awaits("started", "healthy", "completed"):
        return False
    has_data = places.written_by(workload.key.namespace, part.new.spec)
    return not has_data and history.takes_points(workload, snapshot)


def _has_migrated(attempt: Attempt, own: ProjectHistory, snapshot: Snapshot) -> bool:
    """Return whether an awaited Job has started an image that the attempt's point lacks."""
    point = snapshot.get(RestorePoint, attempt.namespace, attempt.group.snapshot)
    before = [image for it in point.spec.workloads for image in it.images] if point else []
    names = {name for job in attempt.jobs(snapshot) for name in digests.names_in(job.template())}
    started = (image for image in history.started(own) if image.image in names)
    return not all(history.is_among(image, before) for image in started)
