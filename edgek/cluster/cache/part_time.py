"""Which hosts are switched off on purpose at times, by their Nodes' label. The functions are pure.

The label changes no count of a majority, because two sides of a partition may disagree about it.
"""

from __future__ import annotations

from collections.abc import Iterable, Set

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.stored.home import oldest
from edgek.cluster.cache.hosts import names_of
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.cache.snapshot import Snapshot


def among(nodes: Iterable[Node]) -> frozenset[str]:
    return frozenset(node.metadata.name for node in nodes if node.is_part_time())


def hosts(snapshot: Snapshot) -> frozenset[str]:
    return among(snapshot.list(Node))


def absent(snapshot: Snapshot) -> frozenset[str]:
    """Return the part-time hosts that are unreachable."""
    return among(filter(None, (snapshot.get(Node, "", name) for name in snapshot.presence.away)))


def pinning(members: Iterable[Member], part_time: Set[str], presence: NodeLiveness) -> Set[str]:
    """Return the full-time members if they are no majority, so that their homes are pinned."""
    names = names_of(members)
    full_time = names.difference(part_time, presence.off)
    return full_time if len(full_time) <= len(names.intersection(part_time)) else frozenset()


def preferred_home(members: Iterable[Member], unfit: Set[str], presence: NodeLiveness) -> str:
    """Return the oldest reachable member that runs controllers and is not `unfit`, or ""."""
    excluded = {*unfit, *presence.away}
    return oldest(m for m in members if not (m.spec.witness or m.metadata.name in excluded))
