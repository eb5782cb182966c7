"""Requests and applies a snapshot when this node is further behind than any peer's log reaches.

A snapshot contains all records, in batches, and the log positions they correspond to. A node takes
one snapshot at a time and requests no logs meanwhile. `session.py` builds outgoing snapshots.

A node that has also missed expired tombstones must reseed. After the snapshot, it drops objects
that came entirely from other nodes and that the peer no longer has (they were deleted), and parks
what only it has. If each node is behind the other, the one that knows fewer logs reseeds.

Local writes that the snapshot should contain but lacks are logged again (`orphaned_writes.py`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from attrs import define, field

from edgek.cluster.replication.foreign import START, Absorb, Cursor, ForeignWrite, Purge, Repeat
from edgek.cluster.replication.registers import uid_of
from edgek.cluster.replication.session import BATCH_BYTES, SNAPSHOT_ITEMS, Outgoing, Session
from edgek.cluster.replication.streams import Streams
from edgek.cluster.replication.wire import At, Snapshot, SnapshotAck, WantSnapshot

SNAPSHOT_STALLED_S = 30.0
PURGE_KEYS = 500  # of one write, when reseeding
REPEAT_KEYS = 100  # of one write: each is a whole object in our log


@define
class Incoming:
    """A snapshot being received from `peer`. `seen`: the peer's visible keys, when reseeding."""

    peer: str
    at_s: float
    seen: set[bytes] | None = None
    owed: bool = False  # the snapshot must come from this peer
    their_uids: set[bytes] = field(factory=set)  # uids in the snapshot so far
    ours: dict[bytes, bytes] = field(factory=dict)  # uid -> key, of what is here ...
    cursor: Cursor | None = START  # ... as far as it has been read


class Snapshots:
    """Requests, receives and serves snapshots, and tracks the one being received."""

    def __init__(self, streams: Streams) -> None:
        self.incoming: Incoming | None = None
        self.reseeds = 0
        self._must_reseed = False  # stays set until any snapshot completes
        self._owing: set[str] = set()  # peers to request a snapshot from, one at a time
        self._streams = streams

    @property
    def reseeding(self) -> str:
        """The peer that this node is reseeding from, if any."""
        incoming = self.incoming
        return "" if incoming is None or incoming.seen is None else incoming.peer

    def is_from(self, peer: str) -> bool:
        """Whether that peer is sending the current snapshot."""
        return self.incoming is not None and self.incoming.peer == peer

    def due(self) -> float | None:
        """When the current snapshot counts as stalled."""
        return None if self.incoming is None else self.incoming.at_s + SNAPSHOT_STALLED_S

    def end(self, *, whole: bool) -> None:
        """Finish the current snapshot, which has completed or failed."""
        self.incoming = None
        self._must_reseed = self._must_reseed and not whole

    def lose(self) -> None:
        """Handle the loss of the snapshot's stream. An owed snapshot is requested again."""
        if self.incoming is not None and self.incoming.owed:
            self._owing.add(self.incoming.peer)

    # --- asking --------------------------------------------------------------------------

    def ask(self, having: list[Session], now: float, *, reseed: bool = False) -> None:
        """Request a snapshot from one of those peers, unless one is in progress."""
        streams = self._streams
        if self.incoming is not None or streams.held:
            return
        chosen = streams.rng.choice(having)
        reseed = self._must_reseed = reseed or self._must_reseed
        self.incoming = Incoming(chosen.peer, now, set() if reseed else None)
        self.incoming.owed = chosen.peer in self._owing
        self._owing.discard(chosen.peer)  # no retry if it stalls, because all logs wait for it
        self.reseeds += reseed
        streams.say(chosen, WantSnapshot())

    def want_of(self, peers: Iterable[str], now: float) -> None:
        """Queue a snapshot from each peer, for when it is connected and none is in progress."""
        self._owing.update(peers)
        self.resume(now)

    def resume(self, now: float) -> None:
        """Request the next queued snapshot."""
        sessions = self._streams.sessions.values()
        if owing := [s for s in sessions if s.ready and s.peer in self._owing]:
            self.ask(owing, now)

    def check_retention(self, session: Session, now: float) -> None:
        """Check whether either side has missed tombstones that the other has dropped."""
        hello, source = session.hello, self._streams.source
        assert hello is not None
        mine = source.positions()
        foreign = {o for o in mine if o != source.origin}
        behind = any(
            seq > source.position(o).seq
            and hello.positions.get(o, At(0)).base > source.position(o).seq
            for o, seq in hello.collected.items()
        )
        if not behind or not foreign or self.incoming is not None:
            return
        they_too = any(
            seq > hello.positions.get(o, At(0)).seq for o, seq in source.collected().items()
        )
        fewer = (len(mine), source.origin) < (len(hello.positions), hello.origin)
        if not they_too or fewer:
            self.ask([session], now, reseed=True)

    # --- taking --------------------------------------------------------------------------

    def take(self, session: Session, snapshot: Snapshot, now: float) -> Iterable[ForeignWrite]:
        incoming = self.incoming
        if incoming is None or incoming.peer != session.peer:
            return  # one that we no longer wait for
        incoming.at_s = now
        if incoming.seen is not None:
            incoming.seen.update(i.key for i in snapshot.items if not i.parked)
        incoming.their_uids.update(uid_of(i.body) for i in snapshot.items)
        self._read_ours(incoming)
        if snapshot.positions is not None:
            covered = {o: seq for o, (seq, _) in snapshot.positions.items()}
            yield from self._repeats(incoming, covered)
            if incoming.seen is not None:
                yield from self._purges(incoming.seen, covered)
        reach = {o: at.seq for o, at in session.theirs.items()}
        yield Absorb(snapshot.items, snapshot.positions or {}, self._doubtful(session), reach)

    def _doubtful(self, session: Session) -> frozenset[str]:
        """Logs that differ on the peer, including this node's own if the peer has more of it."""
        streams, own = self._streams, self._streams.source.origin
        found = {o for o in session.theirs if o in session.forks or streams.differs(session, o)}
        if session.theirs.get(own, At(0)).seq > streams.source.position(own).seq:
            found.add(own)
        return frozenset(found)

    def _read_ours(self, incoming: Incoming) -> None:
        """Read one local batch for each received batch, so that no single step reads everything."""
        if incoming.cursor is not None:
            items, incoming.cursor = self._streams.source.snapshot(
                incoming.cursor, count_max=SNAPSHOT_ITEMS, bytes_max=BATCH_BYTES
            )
            incoming.ours.update((uid_of(i.body), i.key) for i in items)

    def _repeats(self, incoming: Incoming, covered: Mapping[str, int]) -> Iterable[Repeat]:
        while incoming.cursor is not None:
            self._read_ours(incoming)
        uids = sorted(incoming.ours.keys() - incoming.their_uids)
        unknown = [(incoming.ours[uid], uid.decode()) for uid in uids]
        for start in range(0, len(unknown), REPEAT_KEYS):
            yield Repeat(tuple(unknown[start : start + REPEAT_KEYS]), covered)

    def _purges(self, seen: set[bytes], covered: Mapping[str, int]) -> Iterable[Purge]:
        gone = [key for key in self._streams.source.replicated() if key not in seen]
        for start in range(0, len(gone), PURGE_KEYS):
            yield Purge(tuple(gone[start : start + PURGE_KEYS]), covered)

    # --- giving --------------------------------------------------------------------------

    def give(self, session: Session, message: WantSnapshot, now: float) -> Iterable[ForeignWrite]:
        positions = {o: (at.seq, at.head) for o, at in self._streams.source.positions().items()}
        session.outgoing = Outgoing(positions)
        session.haves.update(positions)  # sent first, so the peer can find orphaned writes
        self._streams.woken.add(session.peer)
        return ()

    def acknowledged(
        self, session: Session, ack: SnapshotAck, now: float
    ) -> Iterable[ForeignWrite]:
        session.acknowledge_batches(ack.batches)
        self._streams.woken.add(session.peer)
        return ()
