"""Runs replication under trio: the streams to chosen peers, their tasks, and status reporting.

`exchange.py` implements the protocol, and `dialing.py` decides when to dial. The dialer and the
listener supply mutual TLS streams on which the peer's node id is already authenticated.

Each pair of nodes has one stream. If both ends dial, both keep the stream that the lower node id
dialed. A stream is also redialed after a protocol violation, and the next Hello says where to
resume. Bytes are produced only when they can be sent, and read only after the previous ones are
committed, so a slow disk or peer slows only its own stream. While the local disk rejects writes,
log replication pauses and statuses continue (`Exchange.hold`).

    view -> choose peers -> dial -> [reader: bytes -> writes -> store.commit]
    store.replica's progress -> exchange -> [writer: next_bytes -> send]

An agent without peers has no stream, no timer and no traffic.
"""

from __future__ import annotations

import logging
import random
import secrets
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import trio

from edgek.api.meta import Object, ObjectKey
from edgek.cluster.membership import Membership, Peer, View
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.replication.copies import Copies, copies
from edgek.cluster.replication.dialing import Dialers
from edgek.cluster.replication.exchange import Exchange, PeerStatistics
from edgek.cluster.replication.foreign import (
    AdoptOutcome,
    ForeignWrite,
    Progress,
    Reopen,
    ReplicationSource,
)
from edgek.cluster.replication.registers import Conflict, ObjectRecord
from edgek.cluster.replication.stall import StallDetector
from edgek.cluster.replication.topology import dials, wanted
from edgek.cluster.replication.wire import Awaited
from edgek.errors import Diverged, EdgekError, PeerError, first_of
from edgek.util.classes import define, field, frozen

log = logging.getLogger(__name__)

PROTOCOL = "edgek-sync/1"  # ALPN
RECEIVE_BYTES = 64 << 10  # read and committed at once: about 45 entries, some 10 ms of the writer
SEND_S_MAX = 30.0  # a peer that reads nothing for this long is disconnected
DIAL_S_MAX = 10.0
LINGER_S = 20.0  # a former neighbour keeps its stream this long, because the view may flap
BYE_S_MAX = 1.0
STREAMS_MAX = 64  # at once; a graph needs 8, a flapping view or a clone may bring more


class Replica(ReplicationSource, Protocol):
    """`store.replica`."""

    def listen(self, listener: Callable[[Progress], None] | None) -> None: ...
    def note_acknowledged(self, everywhere: Mapping[str, int] | None) -> None: ...
    def conflicts(self, key: ObjectKey) -> tuple[Conflict, ...]: ...
    def record_of(self, obj: Object) -> ObjectRecord | None: ...
    def parked(self) -> list[ObjectKey]: ...


class Store(Protocol):
    """`store.disk.lmdb.LmdbStore`."""

    @property
    def replica(self) -> Replica: ...
    def commit(self, writes: Sequence[Any]) -> Awaitable[Sequence[Any]]: ...
    def listen(self, listener: Callable[[str], None]) -> None:
        """Call `listener` now and on every change with the disk's error ("" if writable)."""
        ...


class Follower(Protocol):
    """Acts on whether the store is catching up. See `agent.catching_up.CatchingUp`."""

    behind: Behind | None
    awaited: Awaited

    def show(self, behind: Behind | None) -> None: ...
    def show_peers(self, replaying: frozenset[str], awaited: frozenset[str]) -> None: ...
    async def before_commit(self, awaited: Awaited) -> None: ...


Dial = Callable[[Peer, str], Awaitable[trio.abc.Stream]]  # peer, protocol; authenticates the peer
Dialable = Callable[[Iterable[Peer]], list[Peer]]  # those of the peers that `Dial` would accept
OnConflict = Callable[[ObjectKey, tuple[Conflict, ...]], Awaitable[None]]
OnDifference = Callable[[Mapping[str, frozenset[bytes]]], None]  # peer's name -> encoded keys


@frozen
class PeerReport:
    """One peer for `edgek status`. `error`: why the last stream ended or no dial succeeded."""

    name: str
    connected: bool
    statistics: PeerStatistics | None
    error: str


@frozen
class ReplicationStatistics:
    """`lagging` counts entries that the slowest connected peer lacks, and `behind` those that this
    node lacks. `reseeding_from` is a node name while reseeding. `aside` counts parked objects,
    and `differing` those that differ on a peer with equal logs."""

    peers: tuple[PeerReport, ...]
    lagging: int
    behind: int
    reseeding_from: str
    reseeds: int
    epochs_opened: int
    aside: int
    differing: int


@define(eq=False)
class _Live:
    """One stream. `lower`: whether the lower id dialed it."""

    scope: trio.CancelScope
    lower: bool
    wake: trio.Event = field(factory=trio.Event)
    ended: trio.Event = field(factory=trio.Event)
    failure: PeerError | None = None


async def run(
    store: Store,
    membership: Membership,
    dial: Dial,
    *,
    cluster_id: str,
    version: str = "",
    members: Callable[[], Collection[str]] | None = None,
    on_conflict: OnConflict | None = None,
    on_stall: Callable[[bool], None] | None = None,
    on_difference: OnDifference | None = None,
    follower: Follower | None = None,
    dialable: Dialable = list,
    task_status: trio.TaskStatus[Replication] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Replicate with the view's peers until cancelled. Startup completes at once and yields the
    Replication, which serves accepted streams and reports statistics. `members` gives the node ids
    of all Members, including unreachable ones, which delay tombstone collection. If it is None, the
    view's are used. `on_stall` is called when replication stalls or recovers (`stall.py`), and
    `on_difference` when the objects that differ on peers change (`comparisons.py`)."""
    async with trio.open_nursery() as nursery:
        replication = Replication(
            store, membership, dial, nursery, cluster_id, version, members, on_conflict, follower
        )
        replication.on_difference = on_difference
        replication.dialable = dialable
        store.replica.listen(replication.note_progress)
        try:
            store.listen(replication.note_refusal)
            nursery.start_soon(replication.keep_time)
            if on_stall is not None:
                nursery.start_soon(replication.watch_stall, on_stall)
            membership.listen(replication.follow)
            replication.follow(membership.view)
            task_status.started(replication)
            await trio.sleep_forever()
        finally:
            replication.close()


class Replication:
    """The streams of one node and their tasks. `run` creates it."""

    def __init__(
        self,
        store: Store,
        membership: Membership,
        dial: Dial,
        nursery: trio.Nursery,
        cluster_id: str,
        version: str,
        members: Callable[[], Collection[str]] | None,
        on_conflict: OnConflict | None,
        follower: Follower | None,
    ) -> None:
        self._store = store
        self._membership = membership
        self._dial = dial
        self._nursery = nursery
        self._members = members
        self._on_conflict = on_conflict
        rng = random.Random(secrets.randbits(64))
        self._follower = follower
        behind, awaited = (None, None) if follower is None else (follower.behind, follower.awaited)
        self._exchange = Exchange(
            store.replica, cluster_id, rng, version=version, behind=behind, awaited=awaited
        )
        self._streams: dict[str, _Live] = {}  # by node id
        self._dialers = Dialers(nursery, rng, self._stream_end, self._connect)
        self._wanted: frozenset[str] = frozenset()
        self._errors: dict[str, str] = {}
        self._timer_moved = trio.Event()
        self._linked = False
        self._links_moved = trio.Event()  # set when `_linked` or the view changes
        self._closed = False
        self._differences: Mapping[str, frozenset[bytes]] = {}  # as last reported
        self.on_difference: OnDifference | None = None
        self.dialable: Dialable = list  # Call `follow` when its answer changes.
        self.current = trio.Event()  # set once this store has caught up with a peer

    def close(self) -> None:
        """Stop following the store and the membership view."""
        self._closed = True
        self._store.replica.listen(None)

    @property
    def _me(self) -> str:
        return self._store.replica.origin.partition(".")[0]

    def is_recovering(self) -> bool:
        """See `Exchange.is_recovering`."""
        return self._exchange.is_recovering()

    def copies(self, obj: Object) -> Copies:
        """See `Snapshot.copies`."""
        return copies(self._store.replica.record_of(obj), self._exchange, self._membership.view)

    def repair(self) -> None:
        """Merge the objects that were reported to differ."""
        self._exchange.comparisons.repair(trio.current_time())
        self._wake_up()

    def drop(self, node_id: str) -> None:
        """Close the stream of a removed member at once, even if the view still has that node."""
        live = self._streams.get(node_id)
        if live is not None:
            live.scope.cancel()

    # --- the view ------------------------------------------------------------------------

    def follow(self, view: View) -> None:
        """Handle a membership change: dial new neighbours and disconnect former ones."""
        if self._closed:
            return
        me = self._me
        peers = {p.node_id: p for p in view.others() if p.node_id != me}
        self._wanted = wanted(me, self.dialable(peers.values()))
        for node_id in self._dialers.want(me, self._wanted, peers):
            live = self._streams.get(node_id)
            if live is None:
                continue
            if node_id in peers:
                self._nursery.start_soon(self._let_go, node_id, live)
            else:  # the node is dead, and its stale stream would block a new one
                live.scope.cancel()
        self._errors = {p: e for p, e in self._errors.items() if p in self._wanted}
        self._links_moved.set()
        self.note_members()

    def note_members(self) -> None:
        """Stop waiting for the writes of members that were removed."""
        self._exchange.backlog.set_members(self._member_ids(), trio.current_time())
        self._wake_up()

    async def _let_go(self, peer: str, live: _Live) -> None:
        await trio.sleep(LINGER_S)
        if peer not in self._wanted:
            live.scope.cancel()

    def _peer(self, node_id: str) -> Peer | None:
        return next((p for p in self._membership.view.others() if p.node_id == node_id), None)

    # --- dialing -------------------------------------------------------------------------

    def _stream_end(self, node_id: str) -> trio.Event | None:
        live = self._streams.get(node_id)
        return None if live is None else live.ended

    async def _connect(self, node_id: str) -> bool:
        """Dial a node, and return whether a stream is now open. Its tasks run in the nursery."""
        peer = self._peer(node_id)
        if peer is None:
            return False
        try:
            with trio.fail_after(DIAL_S_MAX):
                stream = await self._dial(peer, PROTOCOL)
        except (OSError, trio.BrokenResourceError, trio.TooSlowError, EdgekError) as error:
            self._note_error(node_id, f"dial {peer.name}: {str(error) or type(error).__name__}")
            return False
        await self._nursery.start(partial(self._talk, stream, node_id, dialed=True))
        return node_id in self._streams

    async def serve(self, stream: trio.abc.Stream, node_id: str) -> None:
        """Serve a stream that an authenticated node opened, until it ends."""
        await self._talk(stream, node_id, dialed=False)

    # --- one stream ----------------------------------------------------------------------

    async def _talk(
        self,
        stream: trio.abc.Stream,
        node_id: str,
        *,
        dialed: bool,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        lower = dials(self._me, node_id) == dialed
        try:
            if await self._replace_stream(node_id, lower):
                live = self._streams[node_id] = _Live(trio.CancelScope(), lower)
                task_status.started()
                await self._live(stream, node_id, live)
            else:
                task_status.started()
        finally:
            with trio.CancelScope(shield=True):
                await trio.aclose_forcefully(stream)

    async def _live(self, stream: trio.abc.Stream, node_id: str, live: _Live) -> None:
        self._exchange.connect(node_id, trio.current_time())
        self._wake_up()
        try:
            with live.scope:
                await self._converse(stream, node_id, live)
        finally:
            del self._streams[node_id]
            self._exchange.disconnect(node_id, trio.current_time())
            live.ended.set()
            self._wake_up()

    async def _replace_stream(self, node_id: str, lower: bool) -> bool:
        """Whether to use a new stream with that node. If so, any older stream has been closed."""
        old = self._streams.get(node_id)
        if old is None:
            return node_id != self._me and len(self._streams) < STREAMS_MAX
        if old.lower and not lower:
            return False
        old.scope.cancel()
        await old.ended.wait()
        return node_id not in self._streams

    async def _converse(self, stream: trio.abc.Stream, node_id: str, live: _Live) -> None:
        cause = "closed by the peer"
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._write, stream, node_id, live)
                await self._read(stream, node_id)
                nursery.cancel_scope.cancel()
        except* (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as group:
            cause = str(first_of(group)) or "the connection broke"
        except* trio.TooSlowError:
            cause = f"nothing could be sent for {SEND_S_MAX:.0f} s"
        except* EdgekError as group:
            cause = str(first_of(group))
            await self._send_bye(stream, node_id)
        self._note_error(node_id, cause)

    async def _read(self, stream: trio.abc.Stream, node_id: str) -> None:
        """Read until the peer closes the stream. Raises PeerError and the store's errors. The next
        stream resumes after the last commit."""
        while data := await stream.receive_some(RECEIVE_BYTES):
            writes = self._exchange.receive(node_id, bytes(data), trio.current_time())
            self._wake_up()
            if writes:
                await self._mark_if_partial()
            while writes:
                writes = await self._commit(node_id, writes)

    async def _mark_if_partial(self) -> None:
        """Record on disk that the next commit may store only a part of a backlog, if it may."""
        if self._follower is not None and self._exchange.backlog.must_finish:
            await self._follower.before_commit(self._exchange.backlog.awaited)

    async def _commit(self, node_id: str, writes: list[ForeignWrite]) -> list[ForeignWrite]:
        """Commit those writes, and return the further writes that they cause."""
        more: list[ForeignWrite] = []
        for batch in _batches(writes):
            try:
                written = await self._store.commit(batch)
            except Diverged:
                if len(batch) > 1:  # retry one by one to find the write that diverged
                    self._exchange.backlog.diverged()
                    await self._mark_if_partial()
                    for write in batch:
                        more += await self._commit(node_id, [write])
                elif not self._exchange.diverged(node_id, batch[0], trio.current_time()):
                    raise
                continue
            for write, done in zip(batch, written, strict=True):
                outcome: AdoptOutcome | None = done if hasattr(done, "skewed") else None
                if outcome is not None and outcome.conflicts:
                    await self._report_conflicts(outcome.conflicts)
                now = trio.current_time()
                more += self._exchange.committed(node_id, write, outcome, now)
        self._wake_up()
        return more

    async def _report_conflicts(self, keys: tuple[ObjectKey, ...]) -> None:
        for key in keys:
            lost = self._store.replica.conflicts(key)
            if not lost:
                continue
            log.warning("replication.conflict key=%s", key)
            if self._on_conflict is not None:
                await self._on_conflict(key, lost)

    async def _write(self, stream: trio.abc.Stream, node_id: str, live: _Live) -> None:
        while True:
            data = self._exchange.next_bytes(node_id, trio.current_time())
            if data:
                with trio.fail_after(SEND_S_MAX):
                    await stream.send_all(data)
            elif live.failure is not None:
                raise live.failure
            else:
                await live.wake.wait()
                live.wake = trio.Event()

    async def _send_bye(self, stream: trio.abc.Stream, node_id: str) -> None:
        data = self._exchange.next_bytes(node_id, trio.current_time())
        broken = (OSError, trio.BrokenResourceError, trio.BusyResourceError)
        with trio.move_on_after(BYE_S_MAX), suppress(*broken, trio.ClosedResourceError):
            await stream.send_all(data)

    # --- progress and time ---------------------------------------------------------------

    def note_progress(self, progress: Progress) -> None:
        """The store's listener."""
        if self._streams:
            self._exchange.progress(progress, trio.current_time())
            self._wake_up()

    def note_refusal(self, refusal: str) -> None:
        """Handle a change of the store's disk error, which is "" while the disk is writable."""
        held = bool(refusal)
        if held == self._exchange.held or self._closed:
            return
        self._exchange.hold(held)
        if not held:
            for live in self._streams.values():
                live.scope.cancel()
        self._wake_up()

    def _wake_up(self) -> None:
        """Wake the stream writers and the timer. Call it after every call to the exchange."""
        if self._follower is not None:
            backlog = self._exchange.backlog
            self._follower.show(backlog.behind)
            self._follower.show_peers(backlog.replaying_peers(), backlog.awaited_members())
        if self._exchange.current:
            self.current.set()
        for peer in self._exchange.woken:
            live = self._streams.get(peer)
            if live is not None:
                live.wake.set()
        self._exchange.woken.clear()
        for peer, error in self._exchange.failed.items():
            live = self._streams.get(peer)
            if live is not None:
                live.failure = error
        self._timer_moved.set()
        differences = self._exchange.comparisons.differences
        before, self._differences = self._differences, differences
        if differences is not before and differences != before and self.on_difference is not None:
            self.on_difference({self._name(peer): keys for peer, keys in differences.items()})
        if self._exchange.linked != self._linked:
            self._linked = not self._linked
            self._links_moved.set()

    async def watch_stall(self, notify: Callable[[bool], None]) -> None:
        detector = StallDetector()
        while True:
            self._links_moved = trio.Event()
            expected = any(not p.restarting for p in self._membership.view.others())
            before, now = detector.stalled, trio.current_time()
            alone = self._membership.view.alone
            if (
                detector.look(linked=self._linked, expected=expected, now=now, alone=alone)
                != before
            ):
                notify(detector.stalled)
            due = detector.due()
            with trio.move_on_at(float("inf") if due is None else due):
                await self._links_moved.wait()

    async def keep_time(self) -> None:
        while True:
            self._timer_moved = trio.Event()
            due = self._exchange.next_timer()
            with trio.move_on_at(float("inf") if due is None else due):
                await self._timer_moved.wait()
                continue
            self._exchange.handle_timer(trio.current_time())
            self._store.replica.note_acknowledged(self._acknowledged())
            self._wake_up()

    def _acknowledged(self) -> dict[str, int] | None:
        return self._exchange.acknowledged(self._member_ids() - {self._me})

    def _member_ids(self) -> set[str]:
        if self._members is None:
            return {p.node_id for p in self._membership.view.peers.values()}
        return set(self._members())

    # --- people --------------------------------------------------------------------------

    def _note_error(self, node_id: str, cause: str) -> None:
        if self._errors.get(node_id) != cause:
            log.info("replication.ended node=%s cause=%r", self._name(node_id), cause)
        self._errors[node_id] = cause

    def _name(self, node_id: str) -> str:
        names = {p.node_id: p.name for p in self._membership.view.peers.values()}
        return names.get(node_id, node_id)

    def statistics(self) -> ReplicationStatistics:
        by_node = {s.node: s for s in self._exchange.statistics(trio.current_time())}
        peers = tuple(
            PeerReport(
                self._name(node),
                node in by_node and by_node[node].ready,
                by_node.get(node),
                "" if node in by_node and by_node[node].ready else self._errors.get(node, ""),
            )
            for node in sorted({*self._wanted, *by_node})
        )
        exchange = self._exchange
        return ReplicationStatistics(
            peers,
            max((s.lag for s in by_node.values()), default=0),
            max((s.behind for s in by_node.values()), default=0),
            self._name(exchange.reseeding) if exchange.reseeding else "",
            exchange.reseeds,
            exchange.reopens,
            len(self._store.replica.parked()),
            len(set().union(*self._differences.values())),
        )


def _batches(writes: list[ForeignWrite]) -> list[list[ForeignWrite]]:
    """Split writes into commits, so that each Reopen is committed alone."""
    out: list[list[ForeignWrite]] = [[]]
    for write in writes:
        if isinstance(write, Reopen):
            out += [[write], []]
        else:
            out[-1].append(write)
    return [batch for batch in out if batch]
