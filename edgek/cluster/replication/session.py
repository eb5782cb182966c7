"""The state of one stream to one peer, with its send order and flow control.

This module is pure, and times are monotonic seconds. `feeds.py` decides which logs are exchanged.

Messages are sent in this order of priority: control messages, this node's log positions (which also
serve as acknowledgements), in-memory statuses, entries of the logs fed to the peer, and a requested
snapshot. All but control messages are built from current state when they can be sent, so a slow
peer causes no queue here and only receives larger batches later.

    entries    at most IN_FLIGHT_BYTES unacknowledged; sending pauses until the peer acknowledges
    snapshot   at most SNAPSHOT_WINDOW unacknowledged batches
    control    at most CONTROL_MAX queued; more means the peer is not reading, and ends the stream
"""

from __future__ import annotations

from collections import deque

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import (
    START,
    Absorb,
    Adopt,
    Cursor,
    ForeignStatus,
    ForeignWrite,
    ReplicationSource,
)
from edgek.cluster.replication.staging import Staged
from edgek.cluster.replication.wire import (
    HASH_BYTES,
    At,
    Awaited,
    Bye,
    Decoder,
    Entries,
    Have,
    Hello,
    Message,
    Ping,
    Snapshot,
    SnapshotAck,
    Status,
    encode,
)
from edgek.errors import PeerError
from edgek.util.classes import define, field, frozen

BATCH_ENTRIES = 64  # of one message: a few milliseconds for the peer's store
BATCH_BYTES = 128 << 10
IN_FLIGHT_BYTES = 1 << 20  # the limit on unacknowledged entries: 50 ms of a 20 MB/s disk
SNAPSHOT_ITEMS = 100
SNAPSHOT_WINDOW = 4
STATUSES_MAX = 64  # of one message; waiting ones are coalesced by object
CONTROL_MAX = 256
PING_S = 5.0  # a ping of 20 bytes is sent after this long without sending
SILENT_S_MAX = 20.0  # a stream that is silent for this long is closed, even if TCP has not failed
ACKNOWLEDGE_S_MAX = 60.0  # a peer that acknowledges no entry for this long is dropped
PART_S = 4.0  # the time for two TLS records at 64 kbit/s
LAZY_S = 0.5  # announcements that only serve as a fallback are batched for this long


@frozen
class Sent:
    """A run of entries that was sent and is not acknowledged yet."""

    origin: str
    seq: int
    size: int
    at_s: float


@define
class Outgoing:
    """A snapshot being sent. `positions` are the log positions before its first batch."""

    positions: dict[str, tuple[int, bytes]]
    cursor: Cursor | None = START
    under_way: int = 0


@define
class Counters:
    """Traffic counters since the stream began."""

    bytes_in: int = 0
    bytes_out: int = 0
    entries_in: int = 0
    entries_new: int = 0  # received entries that this node did not have
    entries_out: int = 0
    statuses_in: int = 0
    statuses_new: int = 0


@define(eq=False)
class Session:
    """One stream's state. `peer` is the node id that the stream's certificate authenticated."""

    source: ReplicationSource
    peer: str
    now: float
    hello: Hello | None = None
    theirs: dict[str, At] = field(factory=dict)  # by origin
    offered: dict[str, int] = field(factory=dict)  # the positions in this node's first Hello
    lacked: dict[str, int] = field(factory=dict)  # those of the peer's Hello not yet reached
    awaited: Awaited | None = None  # what the peer last said that it awaits (`backlog.py`)
    links: frozenset[str] = frozenset()  # nodes that the peer has a stream with
    feeds: dict[str, int] = field(factory=dict)  # origin -> the last seq sent to the peer
    statuses: dict[ObjectKey, ForeignStatus] = field(factory=dict)  # waiting
    haves: set[str] = field(factory=set)  # origins to announce at once
    owed: set[str] = field(factory=set)  # origins with received entries that are being committed
    lazy: set[str] = field(factory=set)  # origins to announce at `lazy_at_s`
    lazy_at_s: float = 0.0
    forks: set[str] = field(factory=set)  # logs that differ on the peer; snapshot requested
    unsent_links: tuple[str, ...] | None = None
    unsent_floor: int = 0
    outgoing: Outgoing | None = None
    staged: Staged = field(factory=Staged)
    counters: Counters = field(factory=Counters)
    decoder: Decoder = field(factory=Decoder)
    heard_at_s: float = field(init=False)
    said_at_s: float = field(init=False)
    part_at_s: float | None = None  # when only a part of a message last arrived
    overrun: bool = False
    _control: deque[bytes] = field(factory=deque)
    _under_way: deque[Sent] = field(factory=deque)
    _receipts: dict[str, At] = field(factory=dict)  # staged positions to acknowledge
    _in_flight: int = 0
    _batches_staged: int = 0  # snapshot batches that were acknowledged before their commit
    _acknowledged_at_s: float = 0.0

    def __attrs_post_init__(self) -> None:
        self.heard_at_s = self.said_at_s = self.now

    @property
    def ready(self) -> bool:
        """Whether both sides have sent their Hello."""
        return self.hello is not None

    @property
    def origin(self) -> str:
        """The peer's origin, or "" before its Hello."""
        return "" if self.hello is None else self.hello.origin

    def say(self, message: Message) -> None:
        """Queue a control message. At the limit the session is `overrun`: `tick` raises then."""
        if len(self._control) >= CONTROL_MAX:
            self.overrun = True
            return
        self._control.append(encode(message))

    def end(self, reason: str) -> None:
        """Send the reason for closing as the last message."""
        self._control.clear()
        self._control.append(encode(Bye(reason[:1000])))

    # --- from the peer -------------------------------------------------------------------

    def is_receiving(self, now: float) -> bool:
        """Whether messages are arriving in parts, as large ones do on a slow link."""
        return self.part_at_s is not None and now < self.part_at_s + PART_S

    def received(self, origin: str) -> int:
        """Return the last seq of that log that is stored, or staged on this stream."""
        return max(self.source.position(origin).seq, self.staged.seqs.get(origin, 0))

    def stage(self, write: ForeignWrite) -> None:
        """Keep a write for a later commit, and let the peer send more."""
        self.staged.add(write)
        if isinstance(write, Adopt):
            self.open_window(write.origin)
        elif isinstance(write, Absorb):
            self._batches_staged += 1
            self.say(SnapshotAck(1))

    def unstage(self) -> list[ForeignWrite]:
        """Remove the staged writes, and return them."""
        writes = self.staged.writes
        self.staged = Staged()
        return writes

    def open_window(self, origin: str) -> None:
        """Acknowledge that log's staged entries for flow control only.

        The stored position follows in the same send, so that the peer does not count them as
        stored. Every release takes the later of the two as this node's position.
        """
        if origin in self.staged.seqs:
            self._receipts[origin] = At(self.staged.seqs[origin])

    def acknowledge_absorbed(self) -> None:
        """Acknowledge a stored batch of a snapshot, unless that was done when it was staged."""
        if self._batches_staged:
            self._batches_staged -= 1
        else:
            self.say(SnapshotAck(1))

    def note_theirs(self, positions: dict[str, At], now: float) -> None:
        """Record the peer's positions, which acknowledge the entries sent to it."""
        self.theirs.update(positions)
        kept: deque[Sent] = deque()
        for sent in self._under_way:
            at = self.theirs.get(sent.origin)
            if at is not None and at.seq >= sent.seq:
                self._in_flight -= sent.size
                self._acknowledged_at_s = now
            else:
                kept.append(sent)
        self._under_way = kept

    def note_lacked(self) -> None:
        """Record the logs in which the peer knows this node to be behind. Call it after each Hello.

        A new epoch shortens this node's former log, which it then has to receive like any other.
        """
        position = self.source.position
        self.offered = {o: min(seq, position(o).seq) for o, seq in self.offered.items()}
        had = {} if self.hello is None else self.hello.positions
        self.lacked = {o: at.seq for o, at in had.items() if at.seq > self.offered.get(o, 0)}

    def feed(self, origin: str, after: int) -> None:
        """Send that log to the peer from that position on, including future entries."""
        self.feeds[origin] = after
        self._count_out(origin, after)  # the peer requests these entries again

    def end_feed(self, origin: str) -> None:
        """Stop sending that log. The peer may or may not accept the entries in flight."""
        self.feeds.pop(origin, None)
        self._count_out(origin, -1)

    def _count_out(self, origin: str, after: int) -> None:
        """Stop expecting acknowledgements for sent entries beyond `after`."""
        for sent in [s for s in self._under_way if s.origin == origin and s.seq > after]:
            self._under_way.remove(sent)
            self._in_flight -= sent.size

    def lacks(self, origin: str) -> bool:
        """Whether the peer may lack entries of that log that this node has."""
        at = self.theirs.get(origin)
        return at is None or at.seq < self.source.position(origin).seq

    def acknowledge_batches(self, batches: int) -> None:
        if self.outgoing is not None:
            self.outgoing.under_way = max(0, self.outgoing.under_way - batches)
            if self.outgoing.cursor is None and not self.outgoing.under_way:
                self.outgoing = None

    # --- to the peer ---------------------------------------------------------------------

    def next_bytes(self, now: float) -> bytes:
        """The bytes to send now, or b"". The state changes as if they were sent."""
        data = self._next(now)
        if data:
            self.said_at_s = now
            self.counters.bytes_out += len(data)
        return data

    def _next(self, now: float) -> bytes:
        if self._control:
            data = b"".join(self._control)
            self._control.clear()
            return data
        if not self.ready:
            return b""
        if self._receipts:
            receipts, self._receipts = self._receipts, {}
            stored = {origin: self._stored(origin) for origin in receipts}
            return encode(Have(receipts)) + encode(Have(stored))
        if self.haves or self.lazy or self.unsent_links is not None or self.unsent_floor:
            have = self._have(now)
            if have is not None:
                return encode(have)
        # Entries first: a status is of no use before its object.
        return self._entries(now) or self._statuses() or self._snapshot()

    def _stored(self, origin: str) -> At:
        at = self.source.position(origin)
        return At(at.seq, at.head[:HASH_BYTES], at.base_seq) if at.seq else At(0)

    def _have(self, now: float) -> Have | None:
        self._announce_lazy(now)
        if not self.haves and self.unsent_links is None and not self.unsent_floor:
            return None
        positions = {}
        for origin in sorted(self.haves):
            at = self._stored(origin)
            if at.seq:
                positions[origin] = at
        self.haves.clear()
        links, self.unsent_links = self.unsent_links, None
        floor, self.unsent_floor = self.unsent_floor, 0
        if positions or links is not None or floor:
            return Have(positions, links, floor)
        return None

    def _announce_lazy(self, now: float) -> None:
        if self.lazy and now >= self.lazy_at_s:
            self.haves |= {o for o in self.lazy if self.lacks(o)}
            self.lazy.clear()

    def _statuses(self) -> bytes:
        if not self.statuses:
            return b""
        keys = list(self.statuses)[:STATUSES_MAX]
        return encode(Status(tuple((k, self.statuses.pop(k)) for k in keys)))

    def _entries(self, now: float) -> bytes:
        room = IN_FLIGHT_BYTES - self._in_flight
        if room <= 0:
            return b""
        for origin, after in self.feeds.items():
            at = self.source.position(origin)
            if at.seq <= after:
                continue
            if after < at.base_seq:  # compacted, so the peer must request a snapshot
                del self.feeds[origin]
                self.haves.add(origin)
                have = self._have(now)
                return b"" if have is None else encode(have)
            rows = self.source.entries(
                origin, after, count_max=BATCH_ENTRIES, bytes_max=min(room, BATCH_BYTES)
            )
            size = sum(len(data) for _, data in rows)
            if not self._under_way:
                self._acknowledged_at_s = now
            self._under_way.append(Sent(origin, rows[-1][0], size, now))
            self._in_flight += size
            del self.feeds[origin]  # to the end: every log gets its turn
            self.feeds[origin] = rows[-1][0]
            self.counters.entries_out += len(rows)
            return encode(Entries(origin, tuple(rows)))
        return b""

    def _snapshot(self) -> bytes:
        out = self.outgoing
        if out is None or out.cursor is None or out.under_way >= SNAPSHOT_WINDOW:
            return b""
        items, out.cursor = self.source.snapshot(
            out.cursor, count_max=SNAPSHOT_ITEMS, bytes_max=BATCH_BYTES
        )
        out.under_way += 1
        return encode(Snapshot(tuple(items), out.positions if out.cursor is None else None))

    def check_overrun(self) -> None:
        """Raises PeerError if the peer sends requests without reading the responses."""
        if self.overrun:
            raise PeerError(f"sync with {self.peer}: the peer has not read {CONTROL_MAX} replies")

    # --- time ----------------------------------------------------------------------------

    def deadline(self) -> float:
        """When `tick` has something to do at the latest."""
        due = self.heard_at_s + SILENT_S_MAX
        if not self._control:
            due = min(due, self.said_at_s + PING_S)
        if self._under_way:
            due = min(due, self._acknowledged_at_s + ACKNOWLEDGE_S_MAX)
        if self.lazy:
            due = min(due, self.lazy_at_s)
        return due

    def is_due(self, now: float) -> bool:
        return self.overrun or now >= self.deadline()

    def tick(self, now: float) -> None:
        """Raises PeerError if the peer is silent, does not acknowledge, or does not read."""
        self.check_overrun()
        if now >= self.heard_at_s + SILENT_S_MAX:
            raise PeerError(f"sync with {self.peer}: nothing received for {SILENT_S_MAX:.0f} s")
        if self._under_way and now >= self._acknowledged_at_s + ACKNOWLEDGE_S_MAX:
            raise PeerError(
                f"sync with {self.peer}: the peer has not acknowledged any log entry for "
                f"{ACKNOWLEDGE_S_MAX:.0f} s",
                hint="that node's disk may be full or its store stuck; run `edgek status` on it",
            )
        self._announce_lazy(now)
        if now >= self.said_at_s + PING_S and not self._control:
            self.say(Ping(int(now * 1000)))
