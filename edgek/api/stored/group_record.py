"""The part of an update's record (`updates.py`) that all members of a group have in common.

One node writes it on every member in one commit, so it outlasts the policy and any one member.
`projects/updates/leaders/group_leader.py` explains the phases.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api import parsed_texts, records
from edgek.api.duration import Duration
from edgek.api.kinds import workloadpolicy
from edgek.api.kinds.workloadpolicy import KEEP_SNAPSHOTS, PolicyRollback
from edgek.util.classes import fields_dict, frozen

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
UNDONE = parsed_texts.UNDONE  # the fault of that rollback
REQUESTED, FAILED = "Requested", "Failed"
UPDATE, SNAPSHOT, RESTORE = "Update", "Snapshot", "Restore"  # the purposes of an attempt
# These stand in for a policy's name: in an attempt of the whole project, and on the workloads that
# a restore has put back although they are in no group.
PROJECT, UNGROUPED = "(project)", "(none)"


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
    reason: str = ""  # of `fault`: REQUESTED or FAILED.
    earlier: tuple[str, ...] = ()  # once passed: "UID HASH" of each template that it replaced
    # The remaining fields are only for an attempt that takes a restore point, named `snapshot`.
    # Until that is taken, `claims` has all claims of the point.
    purpose: str = ""
    rewound: tuple[str, ...] = ()  # the claims that the restore or a rollback puts back
    freezes: bool = False  # Unchanged members are only frozen for the point, and keep their pods.
    request: str = ""  # the id of the request that it serves; "" for an update and its rollback
    target: str = ""  # the point that a restore goes back to
    discards: bool = False  # The restore does not save the present.
    gaps: tuple[str, ...] = ()  # "SINCE UNTIL" of the spans that restores have cut out of the data
    without: tuple[str, ...] = ()  # the removed folders, of which a restore has saved nothing
    lacks: tuple[str, ...] = ()  # the places that the owner has left out of this update alone
    ran: tuple[str, ...] = ()  # the names of members whose new version ran before a further edit
    was_down: bool = False  # A member was deleted and created again after the switch.
    # This is for any group with claims: the uids of the members on probation that ask for their
    # good template again, and wait until a person has chosen their data.
    withdrawn: tuple[str, ...] = ()

    @property
    def is_led(self) -> bool:
        """Return whether only the leader may change the record."""
        return self.phase != WAITING and not self.is_over

    @property
    def is_undone_by_hand(self) -> bool:
        """Return whether it is rolled back because a person asked for it."""
        return self.reason == REQUESTED

    @property
    def is_over(self) -> bool:
        return self.phase in (ROLLED_BACK, PASSED)

    @property
    def runs_new(self) -> bool:
        return self.phase in (SWITCHING, PROBATION)

    def point_with(self, claim: str) -> str:
        """Return the point in which a restore has saved the claim's present data, or ""."""
        return "" if self.discards or claim in self.without else self.snapshot

    def rule(self) -> PolicyRollback:
        probation, deadline = (
            Duration.parse(t) if t else None for t in (self.probation, self.deadline)
        )
        return PolicyRollback(probation=probation, deadline=deadline, data=workloadpolicy.RESTORE)


def decode(doc: Mapping[str, Any]) -> Group:
    """Read a stored record. The first releases stored a fault without its reason, and the fields of
    newer versions are ignored."""
    known = ((k, v) for k, v in doc.items() if k in fields_dict(Group))
    values: dict[str, Any] = {k: tuple(v) if isinstance(v, list) else v for k, v in known}
    if not values.get("reason") and parsed_texts.is_undone_by_hand(values.get("fault", "")):
        values["reason"] = REQUESTED
    return Group(**values)
