"""Selects the keys that this node reconciles: those whose root owner hashes to it.

Every node computes the same result from the same live members (`cluster/ownership.py`), so no
leader or lock is needed. Views differ briefly when membership changes. A node therefore releases
keys at once, but takes new ones only after membership has been stable for `settle_s`. A brief
overlap only wastes work: two pods are created and the surplus one is removed.

A newly started agent that knows of other members has a stale store. It owns nothing until it hears
from a member or START_GRACE_S passes. It also waits until it has everything that one peer had when
they connected, for at most CATCH_UP_S (START_GRACE_S without peers). A partial store could show a
ReplicaSet without its pods, which would be recreated under the same names. These limits end only
the wait for a peer to connect: a store that is known to be behind pauses the controllers for as
long as it takes (`Loop.is_paused`).

The functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.cluster.cache.node_liveness import START_GRACE_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.membership import View
from edgek.cluster.ownership import owner_node, shard_of

NOBODY: frozenset[str] = frozenset()
CATCH_UP_S = 60.0  # This exceeds every timeout of opening a stream.


class Ownership:
    def __init__(
        self, me: str, settle_s: float, now: float, *, alone: bool, current: bool = True
    ) -> None:
        """Set the initial state. In all methods, `now` is monotonic time.

        With `alone`, no other member is known and this node owns everything at once. `current`
        means that the store is up to date; otherwise call `catch_up` when it is.
        """
        self._me = me
        self._settle_s = settle_s
        self._members = frozenset((me,))
        self._settled = self._members if alone else NOBODY
        self._due = None if alone else now + START_GRACE_S
        self._released = False  # Keys went to a new member, which may leave before settling.
        self._started = now
        self._behind = not current

    @property
    def members(self) -> frozenset[str]:
        """Return the current eligible owners."""
        return self._members

    def see(self, members: Iterable[str], now: float) -> bool:
        """Set the eligible owners, and return True if they changed."""
        members = frozenset(members)
        if members == self._members:
            return False
        self._members = members
        self._released = self._released or not members <= self._settled
        self._due = now + self._settle_s
        return True

    def catch_up(self, now: float) -> None:
        """Record that the store has caught up with a peer. Repeated calls have no effect.

        The in-memory statuses arrive just afterwards, so this also starts a settling period.
        """
        if self._behind:
            self._behind = False
            self._settled = NOBODY
            self._due = max(self._due or now, now + self._settle_s)

    def due(self) -> float | None:
        """Return when to call `settle`, or None if nothing is pending."""
        dues = [self._due, self._catch_up_deadline() if self._behind else None]
        return min((due for due in dues if due is not None), default=None)

    def _catch_up_deadline(self) -> float:
        """Return the deadline for catching up, which is earlier if no other member is live."""
        nobody = self._members == {self._me}
        return self._started + (START_GRACE_S if nobody else CATCH_UP_S)

    def settle(self, now: float) -> bool:
        """End the settling period if it is due, and return True if this node may own more keys.

        That includes keys that it released during the period, which no node has reconciled.
        """
        if self._behind and now >= self._catch_up_deadline():
            self.catch_up(now)
        if self._due is None or now < self._due:
            return False
        self._due = None
        grown = self._released or self._settled != self._members
        self._settled, self._released = self._members, False
        return grown

    def owns(self, uid: str) -> bool:
        """Return whether this node is the owner under both the current and the settled members."""
        if self._behind:
            return False
        if self._settled == self._members == {self._me}:
            return True
        mine = owner_node(uid, self._members) == self._me
        return mine and owner_node(uid, self._settled) == self._me

    def owns_object(self, obj: Object, snapshot: Snapshot) -> bool:
        """Answer `Snapshot.owns`. A node that is catching up owns nothing."""
        return not snapshot.presence.behind and self.owns(shard_of(obj, snapshot.find))

    def owns_key(self, key: ObjectKey, snapshot: Snapshot) -> bool:
        return self.owns(root_of(key, snapshot))


def eligible_owners(
    view: View, unable: frozenset[str] = NOBODY, replaying: frozenset[str] = NOBODY
) -> frozenset[str]:
    """Return the live members that may own keys, or none if this host was removed.

    Witnesses and restarting agents are excluded. So are members whose store rejects writes
    (`unable`) or is catching up (`replaying`, by node id), unless that applies to all.
    """
    if view.removed_by:
        return NOBODY
    idle = frozenset(p.name for p in view.peers.values() if p.witness or p.restarting)
    active = view.live - idle
    paused = frozenset(p.name for p in view.peers.values() if p.node_id in replaying)
    return active - unable - paused or active - unable or active


def root_of(key: ObjectKey, snapshot: Snapshot) -> str:
    """Return the uid of the root owner, or the key itself if the object does not exist."""
    obj = snapshot.find(key)
    return str(key) if obj is None else shard_of(obj, snapshot.find)


def unable(snapshot: Snapshot) -> frozenset[str]:
    """Return the nodes whose store rejects writes, and which therefore cannot run controllers."""
    return frozenset(
        node.metadata.name
        for node in snapshot.list(Node)
        if (ready := get_condition(node.status.conditions, "StoreReady"))
        and ready.status == "False"
    )
