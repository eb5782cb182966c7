"""Compares this store with each peer's, and repairs differences on request. This module is pure.

Of two nodes, the one that dials asks. It sends the digest of one page of objects at a time
(`digests.py`), and the peer answers with each object's hash if its own page differs. A page counts
only if both had the same logs when they read it, so writes may go on during a comparison. A
comparison writes nothing.

A snapshot that broke off, or a forked log, makes stores differ for a moment. A difference is
therefore reported only if it is still there after RECHECK_S.

In a repair, the two nodes send each other the objects that differ. Each merges them and writes the
result to its log, which takes it to all other nodes.
"""

from __future__ import annotations

from collections.abc import Iterable

from attrs import define, field

from edgek.cluster.replication import digests
from edgek.cluster.replication.foreign import ForeignWrite, Reconcile, SnapshotItem
from edgek.cluster.replication.session import BATCH_BYTES, SNAPSHOT_ITEMS, Session
from edgek.cluster.replication.snapshots import Snapshots
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.topology import dials
from edgek.cluster.replication.wire import Compare, Compared, Repair
from edgek.errors import StoreUnavailable

FIRST_S = 60.0  # from meeting a peer to the first comparison with it
EVERY_S = 6 * 3600.0
RECHECK_S = 30.0  # while objects differ; only their pages are read
RETRY_S = 2.0  # after a page that did not count; it grows with each such page in a row
RETRY_S_MAX = 600.0


@define
class _Peer:
    """The comparisons with one peer. Objects are named by their encoded keys."""

    due: float  # when to send the next page
    start: bytes = b""  # of that page
    misses: int = 0
    repairing: bool = False
    found: set[bytes] = field(factory=set)  # by the comparison in progress
    suspected: set[bytes] = field(factory=set)  # by the last one
    confirmed: frozenset[bytes] = frozenset()  # by the last two


class Comparisons:
    """Asks and answers. `differences` has the objects that differ, for each connected peer."""

    def __init__(self, streams: Streams, snapshots: Snapshots) -> None:
        self.differences: dict[str, frozenset[bytes]] = {}
        self._streams = streams
        self._snapshots = snapshots
        self._peers: dict[str, _Peer] = {}  # kept between streams, which may be short-lived
        self._asked: dict[str, _Peer] = {}  # those that are connected

    def meet(self, session: Session, now: float) -> None:
        """Handle a peer's Hello."""
        me = self._streams.source.origin.partition(".")[0]
        if dials(me, session.peer):
            peer = self._peers.setdefault(session.peer, _Peer(now + FIRST_S))
            peer.due = min(peer.due, now + FIRST_S)  # It may have come back with another store.
            self._asked[session.peer] = peer
            self._publish()

    def lose(self, name: str) -> None:
        self._asked.pop(name, None)
        self._publish()

    def repair(self, now: float) -> None:
        """Compare everything again with the peers that differ, and repair what is found."""
        for name in self.differences:
            self._asked[name] = self._peers[name] = _Peer(
                now, repairing=True, confirmed=self._peers[name].confirmed
            )

    def due(self) -> float | None:
        return min((peer.due for peer in self._asked.values()), default=None)

    def tick(self, now: float) -> None:
        for name, peer in self._asked.items():
            if now >= peer.due:
                self._ask(self._streams.sessions[name], peer, now)

    def _ask(self, session: Session, peer: _Peer, now: float) -> None:
        peer.misses += 1  # until an answer counts
        peer.due = now + min(RETRY_S * peer.misses, RETRY_S_MAX)
        if (page := self._page(peer.start)) is not None:
            digest = digests.of_page(page[0], more=page[1])
            self._streams.say(session, Compare(peer.start, self._logs(), digest))

    def answer(self, session: Session, ask: Compare, now: float) -> Iterable[ForeignWrite]:
        """A page that does not count gets no answer."""
        if ask.logs == self._logs() and (page := self._page(ask.start)) is not None:
            hashes, more = page
            last = max(hashes) if more else None
            listed = None if digests.of_page(hashes, more=more) == ask.digest else hashes
            self._streams.say(session, Compared(ask.start, ask.logs, last, listed))
        return ()

    def take(self, session: Session, reply: Compared, now: float) -> Iterable[ForeignWrite]:
        peer, last = self._asked.get(session.peer), reply.last
        if peer is None or not peer.misses or reply.start != peer.start:
            return ()  # a late answer
        if reply.hashes is not None:
            page = self._page(peer.start) if reply.logs == self._logs() else None
            if page is None:
                return ()
            ours, more = page
            if more and (last is None or max(ours) < last):
                last = max(ours)
            keys = sorted({key for key, _ in ours.items() ^ reply.hashes.items()})
            keys = [key for key in keys if last is None or key <= last]
            peer.found.update(keys)
            if keys and peer.repairing:
                self._streams.say(session, Repair(self._states(keys), reply=False))
        peer.misses = 0
        start = None if last is None else last + b"\0"
        if start is not None and peer.suspected:
            start = min((key for key in peer.suspected if key >= start), default=None)
        if start is None:
            self._finish(peer, now)
        else:
            peer.start = start
            self._ask(session, peer, now)
        return ()

    def _finish(self, peer: _Peer, now: float) -> None:
        if not peer.repairing:  # or else the report stands until the repair is verified
            peer.confirmed = frozenset(peer.found & peer.suspected)
        pause_s = RETRY_S if peer.repairing else RECHECK_S if peer.found else EVERY_S
        peer.due, peer.start, peer.repairing = now + pause_s, min(peer.found, default=b""), False
        peer.suspected, peer.found = peer.found, set()
        self._publish()

    def _publish(self) -> None:
        self.differences = {n: p.confirmed for n, p in self._asked.items() if p.confirmed}

    def merge(self, session: Session, repair: Repair, now: float) -> Iterable[ForeignWrite]:
        """Take a peer's side of a repair, and send this node's side as it was before."""
        if self._streams.held:
            return
        if not repair.reply:
            states = self._states(item.key for item in repair.items)
            self._streams.say(session, Repair(states, reply=True))
        if items := tuple(item for item in repair.items if item.body):
            yield Reconcile(items)

    def _states(self, keys: Iterable[bytes]) -> tuple[SnapshotItem, ...]:
        """Those objects' records. The body is empty for one that is not visible here."""
        records = self._streams.source.records
        return tuple(
            SnapshotItem(key, records(key, count_max=1, bytes_max=1)[0].get(key, b""))
            for key in keys
        )

    def _logs(self) -> str:
        return digests.of_logs(self._streams.source.positions())

    def _page(self, start: bytes) -> tuple[dict[bytes, str], bool] | None:
        """The hashes of the objects from `start` on, and whether more follow. None while this
        store is not what its logs say."""
        if self._streams.held or self._snapshots.incoming is not None:
            return None
        try:
            bodies, more = self._streams.source.records(
                start, count_max=SNAPSHOT_ITEMS, bytes_max=BATCH_BYTES
            )
        except StoreUnavailable:  # The store reports its own damage.
            return None
        return {key: digests.of_record(body) for key, body in bodies.items()}, more
