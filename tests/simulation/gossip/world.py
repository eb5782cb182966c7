"""Clusters of real `Swim` cores on a `SimNetwork`: hosts boot, die, restart, move and pause.

Invariants, checked after some of the deliveries to a host:
    counts       the live members counted are the live members listed, and itself
    limits       no queue of a core is over its limit, no datagram over its size
At the end tests ask for agreement: every live host sees exactly the live hosts.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from attrs import define, field

from edgek.cluster.gossip.broadcast import QUEUE_MAX
from edgek.cluster.gossip.events import Changed, Clone, Event, NameClash
from edgek.cluster.gossip.extension import with_moved
from edgek.cluster.gossip.messages import SEAL_BYTES, Alive
from edgek.cluster.gossip.outbox import EVERYBODY, Call, Datagram
from edgek.cluster.gossip.probe import PROBES_MAX
from edgek.cluster.gossip.settings import LAN, Settings
from edgek.cluster.gossip.swim import Swim
from edgek.cluster.membership import State
from tests.simulation.net import SimNetwork, Weather

PORT = 7946
CHECK_EVERY = 13  # deliveries; a check costs as much as ten of them


@define
class GossipHost:
    """One machine. `where` is its place on the network; a restart or a move keeps its name."""

    name: str
    node_id: str
    where: str
    core: Swim
    life: int = 0  # a timer of an earlier process finds another number and does nothing
    due: float | None = None
    events: list[Event] = field(factory=list)
    deaths: list[tuple[float, str]] = field(factory=list)  # when it took whom for dead
    bytes_sent: int = 0
    packets_sent: int = 0
    busy_until: float = 0.0  # Its agent stands still, and its kernel accepts connections.


class GossipWorld:
    def __init__(self, seed: int, weather: Weather | None = None, settings: Settings = LAN) -> None:
        self.rng = Random(seed)
        self.net = SimNetwork(Random(self.rng.random()), weather)
        self.settings = settings
        self.hosts: dict[str, GossipHost] = {}  # by place on the network
        self._steps = 0

    # --- hosts -----------------------------------------------------------------------------------

    def boot(
        self,
        name: str,
        seeds: tuple[str, ...] = (),
        *,
        node_id: str = "",
        where: str = "",
        born_ms: int = 0,
        moved: bool = False,
    ) -> GossipHost:
        """A process starts; `seeds` are places. The same place again is a restart."""
        number = len(self.hosts) + 1
        place = where or f"10.0.{number // 250}.{number % 250 + 1}"
        alive = Alive(
            node_id=node_id or f"{number:016x}",
            instance=self.rng.getrandbits(64),
            born_ms=born_ms,
            gossip_port=PORT,
            name=name,
            address=place,
        )
        alive = with_moved(alive, moved)
        targets = [(s, PORT) for s in seeds]
        core = Swim(alive, self.settings, Random(self.rng.random()), self.net.now, targets)
        before = self.hosts.get(place)
        host = GossipHost(name, alive.node_id, place, core, before.life + 1 if before else 0)
        self.hosts[place] = host
        self.net.down.discard(place)
        self._after(host)
        return host

    def cluster(self, size: int, settle_s: float = 10.0) -> list[GossipHost]:
        """`size` hosts that all know each other."""
        first = self.boot("n0")
        rest = []
        for number in range(1, size):
            self.net.run(0.02)
            rest.append(self.boot(f"n{number}", (first.where,)))
        assert self.net.run(settle_s, self.agreed), "no agreement after booting"
        return [first, *rest]

    def kill(self, host: GossipHost) -> None:
        self.net.down.add(host.where)
        host.due = None

    def hold_up(self, host: GossipHost, seconds: float) -> None:
        """Only its agent stands still, as when it waits for a disk."""
        self.net.pause(host.where, seconds)
        host.busy_until = self.net.now + seconds

    def end(self, host: GossipHost, seconds: float) -> None:
        """Its agent is stopped in good order, and says that it will be back in that time."""
        self.act(host, lambda core, now: core.pause(seconds, now))
        self.net.run(self.settings.leave_timeout_s, lambda: host.core.told)
        self.kill(host)

    def restart(self, host: GossipHost, seeds: tuple[str, ...] = ()) -> GossipHost:
        return self.boot(host.name, seeds, node_id=host.node_id, where=host.where)

    def move(self, host: GossipHost, where: str, *, tell: bool) -> None:
        """Its address changes under the running process, which notices or does not."""
        del self.hosts[host.where]
        self.net.down.add(host.where)
        host.where, host.life, host.due = where, host.life + 1, None
        self.hosts[where] = host
        if tell:
            me = host.core.roster.me
            told = Alive(node_id=me.node_id, gossip_port=PORT, name=me.name, address=where)
            host.core.restate(told, self.net.now)
        self._after(host)

    @property
    def live(self) -> list[GossipHost]:
        return [h for h in self.hosts.values() if h.where not in self.net.down]

    # --- what is asked of it ---------------------------------------------------------------------

    def agreed(self) -> bool:
        """Every live host sees exactly the live hosts as live."""
        names = frozenset(h.name for h in self.live)
        count = len(names)
        if any(h.core.roster.live_count != count for h in self.live):  # cheap, mostly enough
            return False
        return all(h.core.view().live == names for h in self.live)

    def quiet(self) -> bool:
        """Agreed, and nobody doubts anybody."""
        return self.agreed() and all(
            m.state is not State.SUSPECT for h in self.live for m in h.core.roster.members.values()
        )

    def false_deaths(self) -> list[tuple[float, str]]:
        """Deaths that somebody believed of a host that lives."""
        living = {h.name for h in self.live}
        return [d for h in self.hosts.values() for d in h.deaths if d[1] in living]

    def events(self, host: GossipHost, kind: type[NameClash] | type[Clone]) -> list[Event]:
        return [e for e in host.events if isinstance(e, kind)]

    # --- driving ---------------------------------------------------------------------------------

    def act(self, host: GossipHost, call: Callable[[Swim, float], None]) -> None:
        """Something is done to its core, now."""
        call(host.core, self.net.now)
        self._after(host)

    def _after(self, host: GossipHost) -> None:
        """The shell's part: send, take events, re-arm."""
        for item in host.core.to_send():
            if isinstance(item, Datagram):
                self._send(host, item)
            else:
                self._call(host, item)
        while (event := host.core.next_event()) is not None:
            if isinstance(event, Changed):
                self._note_deaths(host, event)
            host.events.append(event)
        self._steps += 1
        if self._steps % CHECK_EVERY == 0:
            _check(host)
        due = host.core.get_timer()
        if due is not None and (host.due is None or due < host.due):
            host.due = due
            life = host.life
            wait = max(0.0, due - self.net.now)
            self.net.after(wait, lambda: self._timer(host, life, due), host.where)

    def _timer(self, host: GossipHost, life: int, set_for: float) -> None:
        if host.life != life or host.due != set_for or self.hosts.get(host.where) is not host:
            return  # of an earlier process, or an earlier one was set since
        host.due = None
        due = host.core.get_timer()
        if due is not None and due <= self.net.now:
            host.core.handle_timer(self.net.now)
        self._after(host)

    def _send(self, host: GossipHost, item: Datagram) -> None:
        host.packets_sent += 1
        host.bytes_sent += len(item.data) + SEAL_BYTES + 28
        assert len(item.data) + SEAL_BYTES <= self.settings.packet_bytes_max
        source = host.where, PORT
        if item.address[0] == EVERYBODY:
            for target in [t for t in self.hosts if _lan(t) == _lan(host.where)]:
                self._deliver(item, source, target)
        else:
            self._deliver(item, source, item.address[0])

    def _deliver(self, item: Datagram, source: tuple[str, int], target: str) -> None:
        def deliver() -> None:
            there = self.hosts.get(target)
            if there is not None:
                there.core.receive(item.data, source, self.net.now)
                self._after(there)

        self.net.send(source[0], target, deliver)

    def _call(self, host: GossipHost, call: Call) -> None:
        place, life, source = call.address[0], host.life, (host.where, PORT)
        host.bytes_sent += len(call.data) + SEAL_BYTES + 7 * 40  # the packets of a connection

        def mine() -> bool:
            return host.life == life and self.hosts.get(host.where) is host

        def serve() -> None:
            there = self.hosts.get(place)
            answer = there.core.serve(call.data, source, self.net.now) if there else None
            if there is None or answer is None:
                self.net.after(0.001, failed, host.where)
                return
            there.bytes_sent += len(answer) + SEAL_BYTES + 7 * 40
            self._after(there)
            self.net.stream(place, host.where, lambda: answered(answer), failed)

        def connected() -> None:
            if mine():
                host.core.connected(call.address, self.net.now)
                self._after(host)

        def answered(answer: bytes) -> None:
            connected()
            if mine():
                host.core.answered(call.number, answer, call.address, self.net.now)
                self._after(host)

        def failed() -> None:
            if mine():
                host.core.failed(call.number, "not reached", self.net.now)
                self._after(host)

        if place in self.hosts:
            if self.net.now < self.hosts[place].busy_until and self.net.reaches(host.where, place):
                self.net.after(0.001, connected, host.where)
            self.net.stream(host.where, place, serve, failed)
        else:
            self.net.after(1.0, failed, host.where)

    def _note_deaths(self, host: GossipHost, event: Changed) -> None:
        if event.live:
            for member in host.core.roster.members.values():
                if member.state is State.DEAD and member.since_s == self.net.now:
                    host.deaths.append((self.net.now, member.alive.name))


def _lan(place: str) -> str:
    """The network that a place is in, which hears a broadcast."""
    return ".".join(place.split(".")[:2])


def _check(host: GossipHost) -> None:
    roster = host.core.roster
    assert len(host.core._news) <= QUEUE_MAX
    assert len(host.core._prober._probes) <= PROBES_MAX
    assert roster.live_count == 1 + sum(m.live for m in roster.members.values())
    assert roster.dead == {i for i, m in roster.members.items() if m.state is State.DEAD}
