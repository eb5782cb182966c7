"""Handles a peer whose copy of this node's own log is longer than the local one, or differs.

This means that the local disk is an old copy: a restore, a clone, or a card that lost synced
writes. The peer's hashes locate the fork, and the store starts a new epoch there
(`store/reopen.py`). If the peer no longer keeps entries that old, the fork is placed where this
copy begins, and everything written to the copy since then counts as local only.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.cluster.replication.foreign import ForeignWrite, Reopen
from edgek.cluster.replication.session import Session
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.wire import HASH_BYTES, LIST_MAX, Trace, Traced

EPOCH_MAX = 1 << 31


class OwnLog:
    """Detects a fork of this node's log. `reopening` is set while a Reopen is in progress."""

    def __init__(self, streams: Streams) -> None:
        self.reopening = False
        self._fresh: set[str] = set()  # peers that had none of our log before this run
        self._met = False  # a peer's copy of our log matches up to the start of this run
        self._because_of = ""  # the peer whose answer caused the Reopen
        self._streams = streams

    def lose(self, peer: str) -> None:
        """Forget a peer's report when its stream ends, because it may not have reached the store
        and must be detected again. Opening an epoch that is already open does nothing."""
        if self._because_of == peer:
            self.reopening = False

    def check(self, session: Session, *, first: bool = False) -> None:
        """Check whether the peer has another branch of this node's log. `first`: this is its Hello,
        and it has received nothing from this run."""
        streams, source = self._streams, self._streams.source
        origin = source.origin
        theirs = session.theirs.get(origin)
        if first and theirs is None and source.alone_from():
            self._fresh.add(session.peer)
        if theirs is None or self.reopening:
            return
        known = session.peer not in self._fresh  # a fresh peer got the log from this run
        here = source.hash_at(origin, theirs.seq)
        # The peer has more than we had at the last contact, and no local hash can confirm it.
        unknown = (
            first and known and not self._met and here is None and theirs.seq > source.alone_from()
        )
        if unknown or streams.differs(session, origin) or theirs.seq > source.position(origin).seq:
            streams.say(session, Trace(origin))
        elif known and theirs.hash and here is not None and theirs.seq >= source.alone_from():
            self._met = True
            source.note_met()

    def trace(self, session: Session, trace: Trace, now: float) -> Iterable[ForeignWrite]:
        """Answer a peer's request for the hashes of this node's copy of its log."""
        source = self._streams.source
        at = source.position(trace.origin)
        first = max(at.base_seq, at.seq - LIST_MAX + 1)
        hashes = (source.hash_at(trace.origin, seq) for seq in range(first, at.seq + 1))
        known = tuple(h[:HASH_BYTES] for h in hashes if h is not None)
        self._streams.say(session, Traced(trace.origin, first, known))
        return ()

    def traced(self, session: Session, traced: Traced, now: float) -> Iterable[ForeignWrite]:
        """Locate the fork from the hashes that the peer returned."""
        source = self._streams.source
        if traced.origin != source.origin or self.reopening or self._streams.held:
            return
        alone = source.alone_from()
        common = alone if traced.first > alone else 0
        for seq, hash_ in enumerate(traced.hashes, traced.first):
            here = source.hash_at(traced.origin, seq)
            if here is not None and here[:HASH_BYTES] == hash_:
                common = seq
        self.reopening, self._because_of = True, session.peer
        yield Reopen(self._streams.rng.randrange(1, EPOCH_MAX), common, traced.origin)
