"""Chooses which nodes keep a stream to each other: a full mesh, or a sparse graph for many.

The graph is a pure function of the set of live nodes, so nodes that see the same set agree on it.

Up to FULL_MESH_MAX members, every pair has a stream, and a write reaches every node in one hop.
Above that, the nodes are ordered on a ring by hash, and each links to the nodes 1, b and b² places
ahead and behind, where b is about the cube root of the node count. Each node has at most six links,
and any two nodes are a few hops apart. When a node leaves, only a few links change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from hashlib import blake2b

from edgek.cluster.membership import Peer

FULL_MESH_MAX = 8  # 28 streams in all; one more node would add 8


def neighbours(me: str, live: Iterable[str]) -> frozenset[str]:
    """The nodes (names or ids, `me` among them) that `me` keeps a stream with."""
    ring = sorted({*live, me}, key=_place)
    if len(ring) <= FULL_MESH_MAX:
        return frozenset(ring) - {me}
    at, count = ring.index(me), len(ring)
    base = max(2, round(count ** (1 / 3)))
    steps = (1, base, base * base)
    return frozenset(ring[(at + sign * step) % count] for step in steps for sign in (1, -1)) - {me}


def wanted(me: str, others: Collection[Peer]) -> frozenset[str]:
    """The ids of the live nodes that `me` keeps a stream with. These are its neighbours among all
    nodes and, if some are reachable only through a gateway, its neighbours among the directly
    reachable ones. Each side of a gateway thus has a ring that includes the gateway. Only one end
    requests these extra streams."""
    found = neighbours(me, (p.node_id for p in others))
    direct = [p.node_id for p in others if not p.indirect]
    return found if len(direct) == len(others) else found | neighbours(me, direct)


def dials(me: str, peer: str) -> bool:
    """Which of a pair opens the stream: the lower id."""
    return me < peer


def _place(name: str) -> bytes:
    return blake2b(name.encode(), digest_size=8).digest()
