"""Pushes in-memory statuses to all peers, and relays them to peers not connected to their writer.

The store holds the statuses and reports changes. A new stream begins with all held statuses,
including the peer's own: the peer may have lost them in a restart. It takes them back with their
stamps, except those of Pods and Nodes, whose current values it publishes (`store/adopt.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import ForeignStatus, ForeignWrite, ShowStatus
from edgek.cluster.replication.session import Session
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.wire import Status

EARLY_MAX = 1024  # statuses kept for objects whose creation is still on its way


class Statuses:
    """Sends, receives and relays in-memory statuses."""

    def __init__(self, streams: Streams) -> None:
        self._streams = streams
        self._from: dict[ObjectKey, str] = {}  # the sending peer, until the store shows the status
        # The newest status of each object that is not here yet, by its key and uid.
        self._early: dict[tuple[ObjectKey, str], ForeignStatus] = {}

    def take(self, session: Session, status: Status, now: float) -> Iterable[ForeignWrite]:
        source = self._streams.source
        for key, item in status.items:
            session.counters.statuses_in += 1
            held = source.status(key), self._early.get((key, item.uid))
            if any(it is not None and it.stamp >= item.stamp for it in held):
                continue
            session.counters.statuses_new += 1
            self._from[key] = session.peer
            if source.uid(key) == item.uid:
                yield ShowStatus(key, item)
            else:
                self._keep_early(key, item)

    def _keep_early(self, key: ObjectKey, item: ForeignStatus) -> None:
        """Keep a status until its object arrives. The oldest are dropped, as most never will."""
        self._early.pop((key, item.uid), None)
        self._early[key, item.uid] = item
        if len(self._early) > EARLY_MAX:
            oldest = next(iter(self._early))
            del self._early[oldest]
            self._from.pop(oldest[0], None)

    def shown(self, key: ObjectKey) -> None:
        """Record that the store has accepted that status, or had a newer one."""
        self._from.pop(key, None)

    def arrived(self) -> list[ShowStatus]:
        """Take the early statuses whose objects have now arrived."""
        uid_of = self._streams.source.uid
        here = [(key, uid) for key, uid in self._early if uid_of(key) == uid]
        return [ShowStatus(key, self._early.pop((key, uid))) for key, uid in here]

    def relink(self, writer: Session, links: frozenset[str]) -> None:
        """Record the peer's current links. Statuses that it sent on a link that has since closed
        may have been lost, and were not relayed while the link existed, so they are relayed now."""
        lost, writer.links = writer.links - links, links
        unlinked = [s for s in self._streams.sessions.values() if s.ready and s.peer in lost]
        if not unlinked:
            return
        own = {
            k: s for k, s in self._streams.source.statuses().items() if s.stamp[2] == writer.peer
        }
        for session in unlinked:
            session.statuses.update(own)
            self._streams.woken.add(session.peer)

    def push(self, key: ObjectKey, status: ForeignStatus) -> None:
        """Send a status that has changed here."""
        sender = self._from.pop(key, "")
        writer = status.stamp[2]
        mine = writer == self._streams.source.origin.partition(".")[0]
        at_writer = self._streams.sessions.get(writer)
        linked = frozenset() if at_writer is None else at_writer.links
        for session in self._streams.sessions.values():
            if not session.ready or session.peer == writer:
                continue
            if session.peer == sender and not mine:  # a republished status must reach the sender
                continue
            if mine or session.peer not in linked:
                session.statuses[key] = status
