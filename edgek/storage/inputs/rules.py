"""Decides where a namespace's inputs are, and how much of them it may have. It is pure."""

from __future__ import annotations

from typing import NamedTuple

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Namespace, Node
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.cluster import ownership
from edgek.cluster.cache import hosts, part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.request import NamespaceNotFound
from edgek.controllers.admission.reserved import ENSURED
from edgek.controllers.admission.steps import quota
from edgek.errors import PeerUnavailable
from edgek.storage.inputs import on_disk

LEVEL = levels.POD_FIELDS["volumes.*.inputs"]
RESOURCE = "requests.storage"


class Allowance(NamedTuple):
    size_bytes: int  # for all of a namespace's trees
    quota: str


def owner(namespace: str, snapshot: Snapshot) -> str:
    """Return the name of the directory with a namespace's trees. Raises NamespaceNotFound."""
    if namespace in ENSURED:  # It is never deleted, and a join may change its uid.
        return on_disk.owner_name(namespace, "")
    found = snapshot.get(Namespace, "", namespace)
    if found is None:
        raise NamespaceNotFound(namespace)
    return on_disk.owner_name(namespace, found.metadata.uid or "")


def holders(namespace: str, snapshot: Snapshot, me: str) -> list[str]:
    """Return the hosts that may have a namespace's trees, the likeliest first.

    Full-time hosts come first, and of those the one with the most memory, which is a server and
    not a gateway. Nothing in the order changes with use, so an upload finds the previous tree."""
    members = snapshot.list(Member)
    names = hosts.names_of(members).union([me]).difference(levels.lacking(LEVEL, members, me))
    names -= {member.key.name for member in members if member.spec.witness}
    is_part_time = part_time.hosts(snapshot).__contains__

    def rank(name: str) -> tuple[bool, int, int]:
        node = snapshot.get(Node, "", name)
        size = int(node.status.capacity.get("memory", 0)) if node else 0
        return is_part_time(name), -size, ownership.weight(namespace, name)

    return sorted(names, key=rank)


def keeper(namespace: str, snapshot: Snapshot, me: str) -> str:
    """Return the host that takes an upload. It is part-time only in a cluster that has no other."""
    every = holders(namespace, snapshot, me)
    part_timers = part_time.hosts(snapshot)
    fit = [name for name in every if name not in part_timers] or every
    for name in fit:
        if hosts.is_reachable(name, snapshot):
            return name
    raise PeerUnavailable(
        f"send the inputs: no host that could keep them is reachable ({', '.join(sorted(fit))})",
        hint="try again when `edgek members` shows that a full-time host is back",
    )


def allowance(namespace: str, snapshot: Snapshot) -> Allowance | None:
    """Return the least that a quota leaves beside the namespace's claims, if it has one."""
    left = (
        Allowance(
            int(it.spec.hard[RESOURCE]) - int(quota.used(it, snapshot)[RESOURCE]), it.key.name
        )
        for it in snapshot.list(ResourceQuota, namespace)
        if RESOURCE in it.spec.hard
    )
    return min(left, default=None)
