"""Chooses the node that leads a group's update. The functions are pure."""

from __future__ import annotations

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.cache.snapshot import Snapshot
from edgek.updates.groups import Attempt


def leading_node(attempt: Attempt, snapshot: Snapshot, me: str) -> str:
    """Return the recorded leader or, if it was removed, preferably a node with the group's data.

    A new host with the removed leader's name leads only if there is no other node.
    """
    recorded = attempt.group.leader
    names = [recorded, *attempt.hosts(snapshot), *(node.key.name for node in snapshot.list(Node))]
    if _joined_after(recorded, attempt.since, snapshot):
        names.sort(key=lambda name: name == recorded)
    return next((name for name in names if snapshot.get(Node, "", name)), me)


def _joined_after(name: str, moment: float, snapshot: Snapshot) -> bool:
    """Compare two stored times, so that all nodes with the same objects agree."""
    member = snapshot.get(Member, "", name)
    if member is None or not member.spec.admitted_by:
        return False
    joined = member.metadata.creation_timestamp
    return joined is not None and times.to_epoch(joined) > moment
