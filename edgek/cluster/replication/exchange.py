"""The anti-entropy state machine for all of a node's streams. It is pure except for store reads.

`receive` turns a peer's bytes into store writes. `progress` takes the store's progress, and
`next_bytes` produces the bytes for a peer at the moment they can be sent.

This module tracks the connected peers and their log positions. Other modules handle the rest:

    backlog.py          whether this store is catching up, and so does not show the present
    feeds.py            which log is sent to which peer, so that a write arrives about once
    snapshots.py        snapshots and reseeding, for a node too far behind to use the logs
    forks.py            a third node's log that differs between this node and a peer
    orphaned_writes.py  writes from the abandoned branch of a forked log
    ownlog.py           this node's log is longer or different on a peer: the disk is an old copy
    staging.py          writes that wait in memory for the rest of a backlog
    statuses.py         in-memory statuses, which are sent outside the logs
    comparisons.py      whether stores with equal logs are equal

While the store cannot accept writes (its disk is full), `hold` discards incoming log entries and
snapshots and requests none. Statuses need no disk and still flow in both directions. Peers fill
their window and wait, and `task.py` restarts every stream when the hold ends.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from edgek.cluster.replication.backlog import Backlog, Behind
from edgek.cluster.replication.feeds import Feeds
from edgek.cluster.replication.foreign import (
    Absorb,
    AdoptOutcome,
    Flag,
    ForeignWrite,
    Forget,
    Progress,
    ReplicationSource,
    ShowStatus,
)
from edgek.cluster.replication.repairs.comparisons import Comparisons
from edgek.cluster.replication.repairs.forks import Forks
from edgek.cluster.replication.repairs.ownlog import OwnLog
from edgek.cluster.replication.session import Counters, Session
from edgek.cluster.replication.snapshots import Snapshots
from edgek.cluster.replication.statuses import Statuses
from edgek.cluster.replication.streams import Rng, Streams
from edgek.cluster.replication.wire import (
    HASH_BYTES,
    At,
    Awaited,
    Bye,
    Compare,
    Compared,
    Entries,
    Have,
    Hello,
    Message,
    Ping,
    Pong,
    Repair,
    Snapshot,
    SnapshotAck,
    Status,
    Trace,
    Traced,
    Unwant,
    Want,
    WantSnapshot,
)
from edgek.errors import PeerError
from edgek.util.classes import frozen

Handler = Callable[..., Iterable[ForeignWrite]]  # of a session, a message and now


@frozen
class PeerStatistics:
    """`lag` counts entries that the peer has yet to receive from this node, and `behind` counts the
    peer's entries that this node lacks."""

    node: str
    ready: bool
    lag: int
    behind: int
    heard_s: float  # seconds ago
    counters: Counters
    snapshot: bool  # a snapshot is being sent to the peer


class Exchange:
    """One node's side of all streams. `version` is edgek's, and `rng` picks among equal peers."""

    def __init__(
        self,
        source: ReplicationSource,
        cluster: str,
        rng: Rng,
        *,
        version: str = "",
        behind: Behind | None = None,
        awaited: Awaited | None = None,
    ) -> None:
        self.source = source
        self.cluster = cluster
        self.version = version
        self.failed: dict[str, PeerError] = {}  # peers whose stream must be closed, and why
        self.reopens = 0
        self.current = False  # set once this node has everything that some peer's Hello announced
        self._floor = source.floor()  # as last announced to peers
        self._known: dict[str, dict[str, int]] = {}  # node -> origin -> seq, as last heard
        # The cached argument and result of `acknowledged`, or None if it may be out of date.
        self._answered: tuple[frozenset[str], dict[str, int]] | None = None
        self._streams = streams = Streams(source, rng)
        self._snapshots = Snapshots(streams)
        self._feeds = Feeds(streams, self._snapshots)
        self._forks = Forks(streams, self._snapshots, self._feeds)
        self._own = OwnLog(streams)
        self._statuses = Statuses(streams)
        self.comparisons = Comparisons(streams, self._snapshots)
        self.backlog = Backlog(streams, behind, awaited or {})
        self._handlers: dict[type, Handler] = {
            Have: self._on_have,
            Want: self._feeds.want,
            Unwant: self._feeds.unwant,
            Entries: self._feeds.take,
            Status: self._statuses.take,
            WantSnapshot: self._snapshots.give,
            Snapshot: self._snapshots.take,
            SnapshotAck: self._snapshots.acknowledged,
            Trace: self._own.trace,
            Traced: self._own.traced,
            Compare: self.comparisons.answer,
            Compared: self.comparisons.take,
            Repair: self.comparisons.merge,
            Ping: self._on_ping,
            Pong: self.backlog.pong,
        }

    @property
    def sessions(self) -> dict[str, Session]:
        """The sessions, by node id."""
        return self._streams.sessions

    @property
    def woken(self) -> set[str]:
        """Peers for which `next_bytes` may have data. The caller clears the set."""
        return self._streams.woken

    @property
    def held(self) -> bool:
        return self._streams.held

    @property
    def reseeding(self) -> str:
        """The peer that this node is reseeding from, if any."""
        return self._snapshots.reseeding

    @property
    def reseeds(self) -> int:
        return self._snapshots.reseeds

    # --- streams -------------------------------------------------------------------------

    def connect(self, peer: str, now: float) -> None:
        """Begin a stream with that authenticated node. Each node has at most one."""
        session = self.sessions[peer] = Session(self.source, peer, now)
        hello = self._hello()
        session.offered = {origin: at.seq for origin, at in hello.positions.items()}
        self._streams.say(session, hello)

    def disconnect(self, peer: str, now: float) -> None:
        """Handle the end of that node's stream, for any reason."""
        session = self.sessions.pop(peer, None)
        if session is None:
            return
        self.failed.pop(peer, None)
        if self._snapshots.is_from(peer):
            self._snapshots.lose()
            self._end_snapshot()
        self._statuses.relink(session, frozenset())  # If it has died, its other links closed too.
        self._own.lose(peer)
        self._feeds.lose(peer)
        self.comparisons.lose(peer)
        self.backlog.lose(session, now)
        self._announce_links()
        self._resume(now)

    def receive(self, peer: str, data: bytes, now: float) -> list[ForeignWrite]:
        """Turn a peer's bytes into writes. Commit them in order, and call `committed` for each. On
        PeerError, send the Bye from `next_bytes` and close the stream."""
        session = self.sessions[peer]
        session.heard_at_s = now
        session.counters.bytes_in += len(data)
        writes: list[ForeignWrite] = []
        try:
            for message in session.decoder.receive(data):
                writes += self._understand(session, message, now)
            if session.decoder.is_mid_message:
                session.part_at_s = now
            session.check_overrun()
        except PeerError as error:
            session.end(error.message)
            self.woken.add(peer)
            raise
        return self.backlog.receive(session, writes, now)

    def next_bytes(self, peer: str, now: float) -> bytes:
        session = self.sessions.get(peer)
        return b"" if session is None else session.next_bytes(now)

    # --- the store -----------------------------------------------------------------------

    def progress(self, progress: Progress, now: float) -> None:
        """Handle the log and status changes of a commit that this store has published."""
        if progress.reopened:
            self._own.reopening = False
            self.reopens += 1
            for session in self.sessions.values():
                session.feed(self.source.origin, 0)
                session.say(self._hello())
                session.note_lacked()
            if self.source.position(self.source.origin).seq:
                # Rewritten values lost their old dots, which a third node may have repeated.
                self._snapshots.want_of(self.sessions, now)
        if progress.origins:
            self._answered = None
        for origin in progress.origins:
            self._forks.grew(origin, now)
            self._feeds.grew(origin, now)
        for key, status in progress.statuses.items():
            self._statuses.push(key, status)
        if self.source.floor() > self._floor:
            self._announce_floor(self.source.floor())
        if progress.origins or progress.statuses:
            self.woken.update(self.sessions)
        self.backlog.look(now)
        self._look_current()

    def hold(self, held: bool) -> None:
        """Set whether the store rejects writes. Afterwards the streams must be restarted, because
        what they delivered meanwhile was discarded."""
        self._streams.held = held
        self._own.reopening = False  # a rejected Reopen opened no epoch
        self._feeds.clear()
        for session in self.sessions.values():
            session.unstage()
        self._end_snapshot()

    def committed(
        self, peer: str, write: ForeignWrite, outcome: AdoptOutcome | None, now: float
    ) -> list[ForeignWrite]:
        """Handle a committed write from `receive`. `outcome` is the result of an Adopt or Absorb.
        Returns further writes: clock-skew flags, and statuses that arrived before their objects."""
        session = self.sessions.get(peer)
        if isinstance(write, ShowStatus):
            self._statuses.shown(write.key)
        if isinstance(write, Absorb) and session is not None:
            session.acknowledge_absorbed()
            self.woken.add(peer)
            if write.positions and self._snapshots.is_from(peer):
                self._end_snapshot(whole=True)
                self._resume(now)
        if outcome is None:
            return []
        flags = [flag for flag in outcome.skewed if self._flags(flag)]
        return [*flags, *self._statuses.arrived()]

    def diverged(self, peer: str, write: ForeignWrite, now: float) -> bool:
        """Handle a peer's write that the store rejected because it does not continue the local log.
        Returns whether the stream can continue."""
        session = self.sessions.get(peer)
        self.backlog.diverged()
        return session is not None and self._forks.diverged(session, write, now)

    def _end_snapshot(self, *, whole: bool = False) -> None:
        self._snapshots.end(whole=whole)
        self._look_current()

    def _resume(self, now: float) -> None:
        """Make the requests that waited for a snapshot or for a stream that has now ended."""
        self._snapshots.resume(now)
        self._feeds.consider_all(now)

    def _flags(self, flag: Flag) -> bool:
        """Whether this node should write that flag. One flag is enough, and two do no harm."""
        writer = flag.stamps[0][2]
        nodes = {p for p, s in self.sessions.items() if s.ready} | {self._node}
        return min(nodes - {writer}, default="") == self._node

    # --- time ----------------------------------------------------------------------------

    def next_timer(self) -> float | None:
        """When `handle_timer` is next due, on the clock of `now`."""
        due = [s.deadline() for p, s in self.sessions.items() if p not in self.failed]
        # Everything else waits for a snapshot.
        waits = self._snapshots.due() if self._snapshots.incoming else self._feeds.due()
        due += [at for at in (waits, self.comparisons.due()) if at is not None]
        return min(due, default=None)

    def handle_timer(self, now: float) -> None:
        """Send pings, replace stalled feeds, and add silent peers to `failed`."""
        for peer, session in self.sessions.items():
            if peer in self.failed or not session.is_due(now):
                continue
            try:
                session.tick(now)
            except PeerError as error:
                self.failed[peer] = error
                session.end(error.message)
            self.woken.add(peer)
        stalled = self._snapshots.due()
        if stalled is not None and now >= stalled:
            self._end_snapshot()
            self._resume(now)
        if self._snapshots.incoming is None:
            self._feeds.tick(now)
        self.comparisons.tick(now)

    # --- what peers say ------------------------------------------------------------------

    def _understand(self, session: Session, message: Message, now: float) -> list[ForeignWrite]:
        if isinstance(message, Hello):
            self._meet(session, message, now)
            return self._hear_floor(message.floor)
        if isinstance(message, Bye):
            raise PeerError(f"sync with {session.peer}: closed by the peer: {message.reason}")
        if not session.ready:
            raise PeerError(f"sync with {session.peer}: a message came before its hello")
        return list(self._handlers[type(message)](session, message, now))

    def _meet(self, session: Session, hello: Hello, now: float) -> None:
        if hello.cluster != self.cluster:
            raise PeerError(
                f"sync with {session.peer}: it belongs to another cluster ({hello.cluster}, "
                f"this is {self.cluster})",
                hint="clusters cannot be merged; on one host, run `edgek join --discard TOKEN`",
            )
        if hello.node != session.peer or hello.origin.partition(".")[0] != hello.node:
            raise PeerError(f"sync with {session.peer}: the peer claims to be {hello.node}")
        first, before = not session.ready, session.origin
        session.hello, session.awaited = hello, hello.awaited
        session.note_lacked()
        session.theirs.clear()
        session.note_theirs(dict(hello.positions), now)
        self._known.pop(session.peer, None)
        self._note_known(session)
        if hello.origin != before:  # a new stream or epoch: the peer needs all statuses
            session.statuses.update(self.source.statuses())
        if first:
            self._announce_links()
            self.comparisons.meet(session, now)
        own = hello.positions.get(self.source.origin, At(0))
        session.feed(self.source.origin, min(own.seq, self.source.position(self.source.origin).seq))
        self._own.check(session, first=first)
        self._snapshots.check_retention(session, now)
        self._forks.look(session, hello.positions, now)
        self._snapshots.resume(now)
        for origin in hello.positions:
            self._feeds.consider(origin, now)
        self.backlog.meet(session, now)
        self._look_current()
        self.woken.add(session.peer)

    def _look_current(self) -> None:
        if not self.current and any(self._has_all_of(s) for s in self.sessions.values()):
            self.current = True

    def _has_all_of(self, session: Session) -> bool:
        """Whether this node has everything that the peer announced in its Hello."""
        if session.hello is None or self._snapshots.incoming is not None or self._own.reopening:
            return False
        had = session.hello.positions.items()
        return all(self.source.position(origin).seq >= at.seq for origin, at in had)

    def _on_have(self, session: Session, have: Have, now: float) -> Iterable[ForeignWrite]:
        session.note_theirs(dict(have.positions), now)
        self._note_known(session)
        if have.awaited is not None:
            session.awaited = have.awaited
        self.backlog.look(now)
        if have.links is not None:
            self._statuses.relink(session, frozenset(have.links))
        self._forks.look(session, have.positions, now)
        for origin in have.positions:
            self._feeds.consider(origin, now)
        own = self.source.origin
        if own in have.positions:
            self._own.check(session)
            if own not in session.feeds:  # the peer was too far behind and took a snapshot
                session.feed(own, session.theirs[own].seq)
        self.woken.add(session.peer)
        return self._hear_floor(have.floor)

    def _hear_floor(self, floor: int) -> list[ForeignWrite]:
        """Record a floor and relay it, because other peers may have no stream to its sender."""
        if floor <= self.source.floor() or self.held:
            return []
        self._announce_floor(floor)
        return [Forget(floor)]

    def _announce_floor(self, floor: int) -> None:
        self._floor = max(floor, self._floor)
        for session in self.sessions.values():
            session.unsent_floor = self._floor
        self.woken.update(self.sessions)

    def _note_known(self, session: Session) -> None:
        self._answered = None
        known = self._known.setdefault(session.peer, {})
        known.update((o, at.seq) for o, at in session.theirs.items())

    def _announce_links(self) -> None:
        links = tuple(sorted(p for p, s in self.sessions.items() if s.ready))
        for session in self.sessions.values():
            session.unsent_links = links
        self.woken.update(self.sessions)

    def _on_ping(self, session: Session, ping: Ping, now: float) -> Iterable[ForeignWrite]:
        self._streams.say(session, Pong(ping.nonce))
        return ()

    # --- people --------------------------------------------------------------------------

    def acknowledged(self, members: Collection[str]) -> dict[str, int] | None:
        """The position in each log that all those nodes are known to have reached, or None if there
        are no nodes. A node that has reported nothing holds back every position. So does a node
        whose own writes have not all arrived: they may concern a deleted object, whose tombstone
        must still exist when they do."""
        if not members:
            return None
        asked = frozenset(members)
        if self._answered is None or self._answered[0] != asked:
            known = [self._heard_of(node) for node in asked]
            least = {o: min(at.get(o, 0) for at in known) for o in self.source.positions()}
            self._answered = asked, least
        return self._answered[1]

    def _heard_of(self, node: str) -> dict[str, int]:
        known = self._known.get(node, {})
        own = [o for o in known if o.partition(".")[0] == node]
        return known if all(self.source.position(o).seq >= known[o] for o in own) else {}

    def is_recovering(self) -> bool:
        """Whether a peer has writes by this node that are missing here. If so, the disk was lost or
        is an old copy, and this node does not know all of its earlier commitments."""
        mine = f"{self._node}."
        logs = {o for s in self.sessions.values() for o in s.theirs if o.startswith(mine)}
        return any(map(self._streams.lacking, logs))

    @property
    def linked(self) -> bool:
        """Whether any stream has completed its handshake."""
        return any(s.ready for s in self.sessions.values())

    def statistics(self, now: float) -> tuple[PeerStatistics, ...]:
        return tuple(
            PeerStatistics(
                peer,
                s.ready,
                self._lag(s),
                sum(max(0, t.seq - self.source.position(o).seq) for o, t in s.theirs.items()),
                now - s.heard_at_s,
                s.counters,
                s.outgoing is not None,
            )
            for peer, s in sorted(self.sessions.items())
        )

    def _lag(self, session: Session) -> int:
        """The peer's lag in the logs that this node feeds it. Its position in other logs may be out
        of date here, because it does not have to report those."""
        all_ = session.outgoing is not None  # a snapshot covers every log
        brought = self.source.positions() if all_ else {self.source.origin, *session.feeds}
        had = ((o, session.theirs.get(o, At(0)).seq) for o in brought)
        return sum(max(0, self.source.position(o).seq - seq) for o, seq in had)

    @property
    def _node(self) -> str:
        return self.source.origin.partition(".")[0]

    def _hello(self) -> Hello:
        positions = {
            o: At(at.seq, at.head[:HASH_BYTES], at.base_seq)
            for o, at in self.source.positions().items()
        }
        origin = self.source.origin
        return Hello(
            self.cluster,
            self._node,
            origin,
            positions,
            self.source.collected(),
            self.version,
            self.source.floor(),
            awaited=self.backlog.awaited,
        )
