"""Decides from when a member's failures count against its own version. The functions are pure.

An application exits while its database is down, and that says nothing about either's new version.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.stored.update_record import group_of
from edgek.api.workload import Workload
from edgek.cluster.cache.node_liveness import away_since, is_unsure
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import groups, rewind_limits
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember

SERVES_S = 5.0  # A server may be ready for this long before it answers.


class Since(NamedTuple):
    """The times from which the failures of a member's pods count against it."""

    deadline: float = 0.0  # Its deadline counts from here.
    crashes: float = 0.0  # A run that began earlier may crash and be restarted.
    anything: float = 0.0  # What began earlier belongs to the time before the update.


def failures_count_since(workload: Workload, snapshot: Snapshot, *, patient: bool) -> Since | None:
    """Return from when the member's failures count, or None while a dependency is down.

    Members could wait for each other for ever, so one that is down counts only if `patient`."""
    group = group_of(workload)
    attempt = groups.recorded(workload.key.namespace, group.policy, snapshot) if group else None
    parts = attempt.parts if attempt else ()
    part = next((p for p in parts if p.workload.key == workload.key), None)
    if attempt is None or part is None:
        return Since()
    has_history = rewind_limits.attempt_of(workload, snapshot) is not None
    awaited = attempt.dependencies(part, "healthy") if has_history else []
    deadline = crashes = 0.0
    for other in _depends_on(attempt, part):
        pods = other.pods(snapshot)
        if any(away_since(p, snapshot.presence) or is_unsure(p, snapshot.presence) for p in pods):
            return None
        if has_history and part in _depends_on(attempt, other) and any(map(_is_backing_off, pods)):
            continue  # If both crash, neither excuses the other.
        if patient and not _is_serving(other, snapshot):
            return None
        up_since = _up_since(other, snapshot)
        deadline = max(deadline, up_since)
        crashes = max(crashes, up_since if other in awaited else up_since + SERVES_S)
    runs_on = has_history and not part.changes
    return Since(deadline, crashes, int(attempt.since) if runs_on else 0.0)


def _depends_on(attempt: Attempt, part: AttemptMember) -> list[AttemptMember]:
    """Return the judged members that this one depends on. Without a `depends_on`, it is assumed to
    need each member that has a claim and no `depends_on`."""
    needed = attempt.dependencies(part) or [
        other
        for other in attempt.parts
        if other is not part and probation.has_claims(other.workload)
        if not attempt.dependencies(other) and not other.awaits("completed")
    ]
    return [other for other in needed if other.uid in attempt.group.judged]


def _is_serving(part: AttemptMember, snapshot: Snapshot) -> bool:
    """Return whether the member is up and, if it has a new version, listens like the old one."""
    pods = part.pods(snapshot) if part.changes else []
    compared = (pod for pod in pods if port_check.needs_port_check(part.workload, pod, snapshot))
    return part.is_up(snapshot) and all(map(port_check.listens_since, compared))


def _up_since(part: AttemptMember, snapshot: Snapshot) -> float:
    """Return when the last of the member's ready pods became ready or began to listen, or 0."""
    moments = [0.0]
    for pod in filter(podstate.is_ready, part.pods(snapshot)):
        ready = podstate.ready_condition(pod)
        if ready and ready.last_transition_time:
            moments.append(times.to_epoch(ready.last_transition_time))
        if part.changes:
            moments.append(port_check.listens_since(pod))
    return max(moments)


def _is_backing_off(pod: Pod) -> bool:
    """Return whether a container of the pod has exited again after a restart."""
    statuses = podstate.container_statuses(pod)
    return any(c.restart_count and podstate.has_exited(c) for c in statuses)
