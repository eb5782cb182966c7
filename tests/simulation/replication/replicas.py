"""Many stores under virtual time: the pure exchange over a seeded network that misbehaves.

Streams are ordered and lossless while they live, as TCP is; they are slow, they break, pairs and
halves are cut off, hosts crash with and without their disk, clocks jump. Every step checks the
limits; `heal` ends the faults, and then all stores must become equal.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Callable, Iterable
from typing import Any

from attrs import define, field

from edgek.cluster.replication.exchange import Exchange
from edgek.cluster.replication.foreign import ForeignWrite, Progress
from edgek.cluster.replication.session import BATCH_BYTES, CONTROL_MAX, IN_FLIGHT_BYTES
from edgek.cluster.replication.topology import neighbours
from edgek.cluster.store.api import Adopted
from edgek.cluster.store.core import StoreLimits
from edgek.errors import Diverged, EdgekError, PeerError
from tests.fakes.store import MemoryStore, MemoryTxn

NOW = 1_790_000_000.0
SPINS_MAX = 2000  # events of one instant
LIMITS = StoreLimits(log_revisions_kept=100_000)


@define(eq=False)
class StoreHost:
    """One node. `clock_s`: how far its wall clock is off."""

    world: ReplicationWorld
    name: str
    store: MemoryStore = field(init=False)
    exchange: Exchange = field(init=False)
    up: bool = True
    clock_s: float = 0.0
    epoch: int = 0
    conflicts: set[Any] = field(factory=set)

    def start(self, disk: MemoryTxn | None = None) -> None:
        self.epoch += 1
        self.store = MemoryStore(
            cluster_id="c", node_key=self.name, clock=self._wall_s, limits=LIMITS,
            epoch=self.epoch * 1000, disk=disk,
        )  # fmt: skip
        rng = random.Random(self.world.rng.random())
        self.exchange = Exchange(self.store.replica, "c", rng)
        self.store.replica.listen(self._progress)
        self.up = True

    def _wall_s(self) -> float:
        return NOW + self.world.now + self.clock_s

    def _progress(self, progress: Progress) -> None:
        self.exchange.progress(progress, self.world.now)

    @property
    def id(self) -> str:
        return self.store.replica.node

    def commit(self, *writes: Any) -> list[Any]:
        """A client's. Raises what the store raises."""
        try:
            return self.store.commit_now(writes)
        finally:
            self.world.drain(self)

    def take(self, peer: str, writes: Iterable[ForeignWrite]) -> None:
        for write in writes:
            try:
                (written,) = self.store.commit_now([write])
            except Diverged:
                if not self.exchange.diverged(peer, write, self.world.now):
                    raise
                continue
            outcome = written if isinstance(written, Adopted) else None
            if outcome is not None:
                self.conflicts.update(outcome.conflicts)
            self.take(peer, self.exchange.committed(peer, write, outcome, self.world.now))


@define(eq=False)
class Stream:
    ends: tuple[str, str]
    clear_s: dict[str, float] = field(factory=dict)  # by receiver: when its last bytes arrive
    held: dict[str, list[tuple[str, bytes]]] = field(factory=dict)  # by receiver: while cut


class ReplicationWorld:
    """The hosts, the network, the heap of what happens next."""

    def __init__(
        self, seed: int, names: Iterable[str], *, delay_s: float = 0.02, mesh: bool = False
    ) -> None:
        self.rng = random.Random(seed)
        self.now = 0.0
        self.delay_s = delay_s
        self.hosts: dict[str, StoreHost] = {}
        self.streams: dict[frozenset[str], Stream] = {}
        self.cut: set[frozenset[str]] = set()
        self.broken = 0
        self._heap: list[tuple[float, int, Callable[[], None]]] = []
        self._order = 0
        self._timers: dict[str, float] = {}
        self._mesh = mesh
        for name in names:
            host = self.hosts[name] = StoreHost(self, name)
            host.start()
        self._of = {h.id: h for h in self.hosts.values()}
        self._keep_streams()

    # --- time ----------------------------------------------------------------------------

    def at(self, delay_s: float, what: Callable[[], None]) -> None:
        self._order += 1
        heapq.heappush(self._heap, (self.now + delay_s, self._order, what))

    def next_s(self) -> float:
        """When the next thing happens."""
        return self._heap[0][0]

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> None:
        end = self.now + seconds
        spins = 0
        while self._heap and self._heap[0][0] <= end:
            at, _, what = heapq.heappop(self._heap)
            spins = spins + 1 if at <= self.now else 0
            assert spins < SPINS_MAX, "a timer that is due again and again: a busy loop"
            self.now = max(at, self.now)
            what()
            self.check_limits()
            if until is not None and until():
                return
        self.now = end

    # --- streams -------------------------------------------------------------------------

    def _keep_streams(self) -> None:
        """What the shell does: dial again what is missing."""
        ids = [h.id for h in self.hosts.values()]
        for host in self.hosts.values():
            wanted = set(ids) - {host.id} if self._mesh else neighbours(host.id, ids)
            for peer in sorted(wanted):
                pair = frozenset((host.id, peer))
                other = self._of[peer]
                missing = pair not in self.streams and pair not in self.cut
                if host.id < peer and missing and host.up and other.up:
                    self._connect(host, other)
        self.at(0.2 + 0.1 * self.rng.random(), self._keep_streams)

    def _connect(self, a: StoreHost, b: StoreHost) -> None:
        self.streams[frozenset((a.id, b.id))] = Stream((a.id, b.id))
        a.exchange.connect(b.id, self.now)
        b.exchange.connect(a.id, self.now)
        self.drain(a)
        self.drain(b)

    def disconnect(self, pair: frozenset[str]) -> None:
        stream = self.streams.pop(pair, None)
        if stream is None:
            return
        for me, peer in (stream.ends, stream.ends[::-1]):
            host = self._of[me]
            if host.up:
                host.exchange.disconnect(peer, self.now)
                self.drain(host)

    def drain(self, host: StoreHost) -> None:
        """What the shell's writers do."""
        while host.exchange.woken:
            peer = min(host.exchange.woken)
            host.exchange.woken.discard(peer)
            stream = self.streams.get(frozenset((host.id, peer)))
            while data := host.exchange.next_bytes(peer, self.now):
                if stream is not None:
                    self._send(stream, host.id, peer, data)
        for peer in list(host.exchange.failed):
            self.broken += 1
            self.disconnect(frozenset((host.id, peer)))
        self._arm(host)

    def _send(self, stream: Stream, sender: str, to: str, data: bytes) -> None:
        cuts = sorted(self.rng.sample(range(len(data)), min(2, len(data))))  # TCP knows no messages
        for part in (data[: cuts[0]], data[cuts[0] :]):
            delay = self.rng.expovariate(1 / self.delay_s)
            arrives = max(self.now + delay, stream.clear_s.get(to, 0.0))
            stream.clear_s[to] = arrives
            if part:
                self.at(
                    arrives - self.now, lambda part=part: self._arrive(stream, sender, to, part)
                )

    def _arrive(self, stream: Stream, sender: str, to: str, data: bytes) -> None:
        pair = frozenset(stream.ends)
        host = self._of[to]
        if self.streams.get(pair) is not stream or not host.up:
            return
        if pair in self.cut:  # as TCP does: it is sent again, and nothing overtakes it
            stream.held.setdefault(to, []).append((sender, data))
            return
        for part in (*stream.held.pop(to, []), (sender, data)):
            self._hear(stream, host, *part)

    def _hear(self, stream: Stream, host: StoreHost, sender: str, data: bytes) -> None:
        pair = frozenset(stream.ends)
        if self.streams.get(pair) is not stream:
            return
        try:
            host.take(sender, host.exchange.receive(sender, data, self.now))
        except PeerError, EdgekError:
            self.broken += 1
            self.drain(host)
            self.disconnect(pair)
            return
        self.drain(host)

    def _arm(self, host: StoreHost) -> None:
        due = host.exchange.next_timer()
        if due is None or self._timers.get(host.name, float("inf")) <= due:
            return
        self._timers[host.name] = due
        self.at(max(0.0, due - self.now), lambda: self._timer(host, due))

    def _timer(self, host: StoreHost, due: float) -> None:
        if self._timers.get(host.name) == due:
            del self._timers[host.name]
            if host.up:
                host.exchange.handle_timer(self.now)
                self.drain(host)
                self._arm(host)

    # --- faults --------------------------------------------------------------------------

    def partition(self, side: Iterable[StoreHost]) -> None:
        inside = {h.id for h in side}
        self.cut = {frozenset((a, b)) for a in inside for b in self._of if b not in inside}

    def heal(self) -> None:
        self.cut.clear()
        for host in self.hosts.values():
            host.clock_s = 0.0
            if not host.up:
                self.restart(host, disk=host.store.disk)

    def crash(self, host: StoreHost) -> None:
        host.up = False
        for pair in [p for p in self.streams if host.id in p]:
            self.disconnect(pair)

    def restart(self, host: StoreHost, disk: MemoryTxn | None) -> None:
        host.start(disk)
        self._timers.pop(host.name, None)

    # --- checking ------------------------------------------------------------------------

    def check_limits(self) -> None:
        for host in self.hosts.values():
            for session in host.exchange.sessions.values() if host.up else ():
                assert len(session._control) <= CONTROL_MAX
                assert session._in_flight <= IN_FLIGHT_BYTES + BATCH_BYTES

    def ratio(self) -> float:
        """Entries received for one that was needed."""
        sessions = [s for h in self.hosts.values() for s in h.exchange.sessions.values()]
        new = sum(s.counters.entries_new for s in sessions)
        return sum(s.counters.entries_in for s in sessions) / max(1, new)
