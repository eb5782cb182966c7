"""The part of an update's record (`updates.py`) that all members of a group have in common.

One node writes it on every member in one commit, so it outlasts the policy and any one member.
`updates/group_leader.py` explains the phases.
"""

from __future__ import annotations

from edgek import released_texts
from edgek.api import records
from edgek.api.duration import Duration
from edgek.api.kinds.workloadpolicy import KEEP_SNAPSHOTS, RESTORE, PolicyRollback
from edgek.classes import frozen

PHASES = (
    "Waiting",
    "Fetching",
    "Stopping",
    "Switching",
    "Probation",
    "Reverting",
    "RolledBack",
    "Passed",
)
WAITING, FETCHING, STOPPING, SWITCHING, PROBATION, REVERTING, ROLLED_BACK, PASSED = PHASES
# On a member: the number of a passed attempt to roll back. The leader may add why it refuses.
UNDO = f"{records.PREFIX}undo"
UNDONE = released_texts.UNDONE  # the fault of that rollback
REQUESTED, FAILED = "Requested", "Failed"


@frozen(kw_only=True)
class Group:
    policy: str  # its name
    phase: str = WAITING
    leader: str = ""  # the node that decides; "" in a record that one member has for itself
    members: tuple[str, ...] = ()  # uids
    judged: tuple[str, ...] = ()  # the uids of the members that must pass
    claims: tuple[str, ...] = ()  # what a rollback restores. If there are none, nothing is stopped.
    snapshot: str = ""  # the name of each claim's snapshot
    jobs: tuple[str, ...] = ()  # the uids of the awaited Jobs that had ended before the snapshot
    migrations: tuple[str, ...] = ()  # the names of the Jobs that a rollback runs again
    replaced: tuple[str, ...] = ()  # the uids of the Jobs that were replaced to run new digests
    probation: str = ""  # This and the next two are for the members that have no rule.
    deadline: str = ""
    keep: int = KEEP_SNAPSHOTS
    cause: str = ""  # the uid of the member that failed last
    fault: str = ""
    reason: str = ""  # of `fault`: REQUESTED or FAILED. An older leader gives none.
    earlier: tuple[str, ...] = ()  # once passed: "UID HASH" of each template that it replaced

    @property
    def is_led(self) -> bool:
        """Return whether only the leader may change the record."""
        return self.phase != WAITING and not self.is_over

    @property
    def is_undone_by_hand(self) -> bool:
        """Return whether it is rolled back because a person asked for it."""
        if self.reason:
            return self.reason == REQUESTED
        return released_texts.is_undone_by_hand(self.fault)

    @property
    def is_over(self) -> bool:
        return self.phase in (ROLLED_BACK, PASSED)

    @property
    def runs_new(self) -> bool:
        return self.phase in (SWITCHING, PROBATION)

    def rule(self) -> PolicyRollback:
        probation, deadline = (
            Duration.parse(t) if t else None for t in (self.probation, self.deadline)
        )
        return PolicyRollback(probation=probation, deadline=deadline, data=RESTORE)
