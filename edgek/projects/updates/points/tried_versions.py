"""Says whether a version on probation has run, and what withdrawing it does to the data. Pure.

Putting the old tag back leaves the data as it is after a `stop` or `down`, once no failure rewinds,
or if the new image has never started.
"""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.stored import digests
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import groups, rewind_limits
from edgek.projects.updates.attempts.groups import Attempt, Part
from edgek.projects.updates.points import new_points
from edgek.util.classes import evolve


def may_have_run(part: Part, attempt: Attempt, snapshot: Snapshot) -> bool:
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


def keeps_data(withdrawn: Part, attempt: Attempt, snapshot: Snapshot, now: float) -> bool:
    """Return whether the member's old version returns on the current data, without a restore.

    While a member was stopped or down, the owner may have put data back by hand."""
    if not (attempt.group.purpose and attempt.group.claims):
        return False
    was_stopped = withdrawn.uid not in attempt.group.judged
    return was_stopped or bool(rewind_limits.why_forbidden(attempt, snapshot, now))


def _has_migrated(attempt: Attempt, own: ProjectHistory, snapshot: Snapshot) -> bool:
    """Return whether an awaited Job has started an image that the attempt's point lacks."""
    point = snapshot.get(RestorePoint, attempt.namespace, attempt.group.snapshot)
    before = [image for it in point.spec.workloads for image in it.images] if point else []
    names = {name for job in attempt.jobs(snapshot) for name in digests.names_in(job.template())}
    started = (image for image in history.started(own) if image.image in names)
    return not all(history.is_among(image, before) for image in started)
