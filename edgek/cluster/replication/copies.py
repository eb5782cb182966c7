"""Finds the peers that have acknowledged this node's writes to an object. The module is pure.

A home node uses this to learn that it is not cut off before it acts on a decision
(`controllers/partition/home.py`). It needs no messages beyond replication's own acknowledgements.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from edgek.cluster.replication.registers import ObjectRecord, seen
from edgek.cluster.replication.topology import wanted
from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.cluster.membership import View
    from edgek.cluster.replication.exchange import Exchange


@frozen
class Copies:
    """The live peers that this node replicates with directly, by name."""

    confirmed: frozenset[str] = frozenset()  # They have the writes, and this node has theirs.
    awaited: frozenset[str] = frozenset()  # They are connected and have not confirmed yet.
    unlinked: frozenset[str] = frozenset()  # They have no stream at the moment.
    # The number of all live peers. Just after a start, other members are neither live nor away.
    live: int | None = field(default=None, eq=False)


def copies(record: ObjectRecord | None, exchange: Exchange, view: View) -> Copies:
    """Sort the peers. `record` is None if the caller's copy of the object is out of date."""
    source, others = exchange.source, view.others()
    me = source.origin.partition(".")[0]
    registers = () if record is None else record.registers.items()
    mine = [
        (origin, seq)
        for name, register in registers
        for origin, seq in seen(register).items()
        if name != "status" and origin.partition(".")[0] == me
    ]
    neighbours = wanted(me, others)
    confirmed, awaited, unlinked = set(), set(), set()
    for peer in others:
        session = exchange.sessions.get(peer.node_id)
        if session is None or not session.ready:
            if peer.node_id in neighbours and not peer.indirect:
                unlinked.add(peer.name)
            continue
        theirs = {origin: at.seq for origin, at in session.theirs.items()}
        sent = all(theirs.get(origin, 0) >= seq for origin, seq in mine)
        received = all(source.position(origin).seq >= seq for origin, seq in theirs.items())
        if record is not None and sent and received:
            confirmed.add(peer.name)
        elif not peer.indirect:
            awaited.add(peer.name)
    return Copies(frozenset(confirmed), frozenset(awaited), frozenset(unlinked), len(others))
