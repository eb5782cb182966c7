"""Summarises a group's update for verdicts and commands. The functions are pure."""

from __future__ import annotations

from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import UP
from edgek.api.remedies.steps import Step, edgek
from edgek.api.stored.group_record import (
    FETCHING,
    PASSED,
    PROBATION,
    RESTORE,
    REVERTING,
    ROLLED_BACK,
    WAITING,
)
from edgek.api.stored.update_record import group_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates import history
from edgek.projects.updates.attempts import groups, project_attempts
from edgek.projects.updates.attempts.group_waits import NOTHING, Wait, waits, withdrawal
from edgek.util.classes import evolve, frozen

SPLIT_S = 60.0  # The records of one commit have reached every node after this long.
STUCK = Wait(
    "its update is stuck, because the services' records of it disagree",
    Step("in the project's folder, run", edgek("compose", "down"), then=Step("run", UP)),
)


@frozen(kw_only=True)
class GroupState:
    """A summary of a group's update, as it is shown to users."""

    policy: str
    members: tuple[ObjectKey, ...]
    phase: str  # It is Waiting also while something keeps the update from going beyond Fetching.
    wait: Wait
    cause: ObjectKey | None = None  # the member whose fault undid the group
    fault: str = ""
    number: int = 0
    since: float = 0.0

    @property
    def is_over(self) -> bool:
        """Whether the update has ended as Passed or RolledBack."""
        return self.phase in (ROLLED_BACK, PASSED)


def stuck_in_s(workload: Workload, snapshot: Snapshot, now: float) -> float | None:
    """Return the seconds until a service's open update counts as stuck because the members' records
    disagree, or None if they agree, as the leader needs."""
    own = group_of(workload)
    if not (own and own.is_led and history.takes_points(workload, snapshot)):
        return None
    attempt = groups.recorded(workload.key.namespace, own.policy, snapshot)
    if attempt is None or (attempt.is_whole and attempt.group.is_led):
        return None
    return times.left_s(max(attempt.since, snapshot.presence.changed), SPLIT_S, now)


def state_of(workload: Workload, snapshot: Snapshot) -> GroupState | None:
    """Return the state of the open or pending update of the workload's group, or its last."""
    own = group_of(workload)
    namespace = workload.key.namespace
    policy = own.policy if own and own.is_led else groups.policy_of(workload, snapshot)
    if own and not policy:
        policy = own.policy
    attempt = groups.current(namespace, policy, snapshot)
    if attempt is None:
        return None
    group = attempt.group
    wait = withdrawal(attempt, snapshot) or next(waits(attempt, snapshot), NOTHING)
    restore = project_attempts.under_way(namespace, snapshot)
    if restore and restore.group.purpose == RESTORE and group.is_led:
        wait = project_attempts.most_urgent_wait(restore, snapshot) or NOTHING
        if group.phase == PROBATION and restore.group.cause in group.members:
            group = evolve(
                group, phase=REVERTING, cause=restore.group.cause, fault=restore.group.fault
            )
    cause = next((p.workload.key for p in attempt.parts if p.uid == group.cause), None)
    return GroupState(
        policy=group.policy,
        members=tuple(part.workload.key for part in attempt.parts),
        phase=WAITING if wait.steps and group.phase == FETCHING else group.phase,
        wait=wait,
        cause=cause if group.fault else None,
        fault=group.fault,
        number=attempt.number,
        since=attempt.since,
    )
