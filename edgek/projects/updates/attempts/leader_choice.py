"""Chooses the node that leads a group's update. The functions are pure."""

from __future__ import annotations

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.updates.attempts import coverage, project_attempts, sole_host
from edgek.projects.updates.attempts.groups import Attempt, skipped_hosts


def leading_node(attempt: Attempt, snapshot: Snapshot, me: str) -> str:
    """Return the name of the node that leads the attempt.

    That is the first that still exists of the recorded leader, the nodes with the group's data,
    those with its pods, and all others. A new host with a removed leader's name comes last,
    and so does a host that is off, unless it has the data."""
    recorded = attempt.group.leader
    hosts = attempt.hosts(snapshot)
    if attempt.group.purpose:
        hosts = [*_project_leaders(attempt.namespace, snapshot), *hosts]
    hosts = [*sole_host.candidates(attempt.namespace, snapshot), *hosts]
    names = [recorded, *hosts, *(node.key.name for node in snapshot.list(Node))]
    skipped = skipped_hosts(attempt, snapshot) - {recorded}
    names.sort(key=lambda name: name in skipped)
    if _joined_after(recorded, attempt.since, snapshot):
        names.sort(key=lambda name: name == recorded)
    names.sort(key=lambda name: attempt.can_skip_node(name, snapshot))
    return next((name for name in names if snapshot.get(Node, "", name)), me)


def _project_leaders(namespace: str, snapshot: Snapshot) -> list[str]:
    """Return the leaders of the project's open attempts, and then the nodes with its data.

    So one node leads all that takes or restores the project's points, one step at a time."""
    own = project_attempts.under_way(namespace, snapshot)
    attempts = filter(None, (own, *project_attempts.open_updates(namespace, snapshot)))
    data = sorted(claim.volume.node() for claim in coverage.of(namespace, snapshot).claims)
    return [*(attempt.group.leader for attempt in attempts), *data]


def _joined_after(name: str, moment: float, snapshot: Snapshot) -> bool:
    """Return whether the named member joined the cluster after `moment`.

    Both times are stored, so all nodes with the same objects agree."""
    member = snapshot.get(Member, "", name)
    if member is None or not member.spec.admitted_by:
        return False
    joined = member.metadata.creation_timestamp
    return joined is not None and times.to_epoch(joined) > moment
