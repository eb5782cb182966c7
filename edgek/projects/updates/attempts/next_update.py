"""Decides whether an image that is asked for during a probation gets an update of its own. Pure.

If so, the open update passes first, and a failure of the next one keeps what was written under it.
Otherwise the image joins the open attempt, whose point is the last one known to be good.
"""

from __future__ import annotations

import math

from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.stored.update_record import update_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import groups, rewind_limits
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.util.classes import evolve


def begins_in_s(tried: Attempt, asked: Attempt, snapshot: Snapshot, now: float) -> float:
    """Return the seconds until `tried` passes to make way for `asked`, or infinity if it stays."""
    pairs = zip(asked.parts, tried.parts, strict=True)
    if evolve(asked, parts=[evolve(new, good=old.new) for new, old in pairs]).keeps_images():
        return math.inf
    if rewind_limits.why_forbidden(tried, snapshot, now):
        return 0.0
    if not tried.group.claims:  # Data that has just become a claim needs its first snapshot.
        plan = groups.planned(tried.namespace, tried.group.policy, snapshot)
        return 0.0 if tried.keeps_images() and plan and plan.group.claims else math.inf
    if any(_has_exited(part, tried.since, snapshot) for part in tried.judged()):
        return math.inf
    left_s = tried.passes_in_s(snapshot, now, at_most_s=probation.READY_S)
    # More than a difference of clocks is left only if some pods are not ready or not running.
    return left_s if left_s <= probation.READY_S + times.SKEW_S else math.inf


def is_undecided(attempt: Attempt) -> bool:
    """Return whether a member asks for a template on which the leader has yet to act."""
    records = ((update_of(part.workload), part.workload) for part in attempt.parts)
    return not all(update and probation.is_current(update, member) for update, member in records)


def _has_exited(part: AttemptMember, since: float, snapshot: Snapshot) -> bool:
    """Return whether a container of the member has exited after `since`, and was restarted."""
    statuses = (c for pod in part.pods(snapshot) for c in podstate.container_statuses(pod))
    ends = filter(None, (status.last_state.terminated for status in statuses))
    return any(end.finished_at and times.to_epoch(end.finished_at) >= int(since) for end in ends)
