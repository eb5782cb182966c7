"""Detects that a third node's log differs between this node and a peer, so both can converge.

A log forks when a node starts from an old copy of its disk and writes before it contacts a peer.
Nodes then hold different branches. On detection, this node requests a snapshot, once per stream.
All nodes keep the longer branch, or the one with the higher hash (`store/adopt.py`), and end with
the writes of both. The log's writer continues under a new epoch (`ownlog.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.cluster.replication.feeds import Feeds
from edgek.cluster.replication.foreign import Adopt, ForeignWrite
from edgek.cluster.replication.session import Session
from edgek.cluster.replication.snapshots import Snapshots
from edgek.cluster.replication.streams import Streams


class Forks:
    """Compares third nodes' logs with peers, and requests a snapshot if they differ."""

    def __init__(self, streams: Streams, snapshots: Snapshots, feeds: Feeds) -> None:
        self._streams = streams
        self._snapshots = snapshots
        self._feeds = feeds

    def look(self, session: Session, origins: Iterable[str], now: float) -> None:
        """Check the positions that a peer has reported for those logs."""
        for origin in origins:
            if origin in (self._streams.source.origin, session.origin) or origin in session.forks:
                continue  # a writer that finds a fork in its own log starts a new epoch
            if self._streams.differs(session, origin):
                self._ask(session, origin, now)

    def grew(self, origin: str, now: float) -> None:
        """Check a log that grew here. If it now ends where a peer's copy does, no later message
        would reveal a fork."""
        seq = self._streams.source.position(origin).seq
        for session in self._streams.sessions.values():
            theirs = session.theirs.get(origin)
            if theirs is not None and theirs.seq == seq:
                self.look(session, (origin,), now)

    def diverged(self, session: Session, write: ForeignWrite, now: float) -> bool:
        """Handle a peer's write that the store rejected because it does not continue the local log.
        Returns whether the stream can continue: False if the peer was already asked about this log,
        or the write belongs to no log."""
        if not isinstance(write, Adopt):
            return False
        if write.origin in (*session.forks, self._streams.source.origin, session.origin):
            return False
        session.owed.discard(write.origin)
        self._ask(session, write.origin, now)
        return True

    def _ask(self, session: Session, origin: str, now: float) -> None:
        session.forks.add(origin)
        session.haves.add(origin)  # the peer may be the one that must drop its branch
        self._streams.woken.add(session.peer)
        self._feeds.end(origin, by=session.peer)
        self._snapshots.want_of([session.peer], now)
