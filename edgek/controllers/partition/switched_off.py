"""Ends a person's word that a host is off (`api/stored/failovers.py`), once that host has caught
up.

Another member ends it, and not the host itself. So a survivor that boots alone skips the wait for
that host only if it has never seen it return.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import failovers
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import edit, with_annotations

RECHECK_S = 0.5  # Nothing signals that a peer has caught up.


def make(me: str) -> Controller:

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        member = snapshot.get(Member, "", key.name)
        presence = snapshot.presence
        if member is None or not failovers.is_off(member) or key.name in (me, *presence.away):
            return DONE
        has_all = key.name in snapshot.copies(member).confirmed
        if not has_all or member.spec.node_id in presence.replaying:
            return Result(requeue_after_s=RECHECK_S)
        ended = edit(member, with_annotations(member, {failovers.SWITCHED_OFF: None}))
        notice = Notice(member, "Normal", "Returned", "It was said to be off, and has caught up")
        return Result((*ended, *withdraw_orders(key.name, snapshot)), (notice,))

    def keys(obj: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
        member = snapshot.get(Member, "", obj.key.name)
        if member is not None and failovers.is_off(member):
            yield member.key

    return Controller("switched-off", reconcile, {Member: keys, Node: keys}, local=True)


def withdraw_orders(lost: str, snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that remove the orders about a node's projects."""
    for member in snapshot.list(Member):
        keys = [order.key for order in failovers.orders_of(member) if order.lost == lost]
        yield from edit(member, with_annotations(member, dict.fromkeys(keys)))
