"""Many hosts with nothing but gossip and replication, for measuring how both grow.

Every host has a real `Swim`, a real store and a real `Exchange`, as in `cluster/world.py`, but no
cache and no controllers. Its tables begin filled, since it is not booting that is measured. It
counts, and checks nothing: tests do that, with fewer hosts.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from attrs import define, field

from edgek.agent.peers.directory import Directory
from edgek.cluster.gossip.events import Changed
from edgek.cluster.gossip.messages import SEAL_BYTES, Alive
from edgek.cluster.gossip.outbox import Datagram
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.gossip.swim import Swim
from edgek.cluster.membership import State, View
from edgek.cluster.replication.exchange import Exchange
from edgek.cluster.replication.foreign import Progress
from edgek.cluster.store.api import Apply
from edgek.cluster.store.layout import node_id
from tests.fakes.store import MemoryStore
from tests.simulation.cluster.agent import LIMITS, PORT, START, Alarm, Machine
from tests.simulation.cluster.disk import Disk
from tests.simulation.cluster.links import Links
from tests.simulation.net import SimNetwork, Weather

HEADERS = 28  # IPv4 and UDP


@define(eq=False)
class Spread:
    """A write on its way. `last_s`: when the last of all had it."""

    origin: str
    seq: int
    began_s: float
    missing: int
    last_s: float | None = None


class Member:
    """An agent, as `Links` and `Alarm` know one."""

    def __init__(self, crowd: Crowd, alive: Alive) -> None:
        self.world = crowd
        self.name, self.place, self.node_id = alive.name, alive.address, alive.node_id
        self.machine = Machine(self.name, self.place)
        self.gone = False
        self.shunned: frozenset[str] = frozenset()
        self._view: View | None = None
        self.store = MemoryStore(
            cluster_id="sim", node_key=self.name, clock=lambda: START + crowd.net.now, limits=LIMITS
        )
        self.directory = Directory(self.store)
        self.exchange = Exchange(self.store.replica, "sim", Random(crowd.rng.random()))
        self.store.replica.listen(self._progress)
        self.core = Swim(alive, LAN, Random(crowd.rng.random()), 0.0)
        self.disk = Disk(self)  # type: ignore[arg-type]
        self._gossips = Alarm(self, self._gossip_timer)  # type: ignore[arg-type]
        self._syncs = Alarm(self, self._sync_timer)  # type: ignore[arg-type]

    def begin(self, everybody: list[Alive]) -> None:
        for alive in everybody:
            if alive.node_id != self.node_id:
                self.core.roster._add(alive, State.ALIVE, 0.0)
        self.core._settle(0.0)
        self.core.roster.events.clear()
        self.links = Links(self)  # type: ignore[arg-type]
        self.gossip()

    @property
    def view(self) -> View:
        if self._view is None:
            self._view = self.core.view()
        return self._view

    def notice(self) -> None:
        """It has no controllers."""

    wake = notice

    def hold(self, *, commits: bool = False) -> None:
        """It has no work to pause while it catches up."""

    def gossip(self) -> None:
        for item in self.core.to_send():
            if isinstance(item, Datagram):
                self.world.datagram(self, item)
            else:
                self.world.call(self, item)
        while (event := self.core.next_event()) is not None:
            if isinstance(event, Changed):
                self._view = None
                self.world.seen(self)
        self._gossips.set(self.core.get_timer())

    def _gossip_timer(self) -> None:
        due = self.core.get_timer()
        if due is not None and due <= self.world.net.now:
            self.core.handle_timer(self.world.net.now)
        self.gossip()

    def _progress(self, progress: Progress) -> None:
        self.exchange.progress(progress, self.world.net.now)
        for origin in progress.origins:
            self.world.holds(self, origin)

    def drain(self) -> None:
        self.links.drain()
        self._syncs.set(self.exchange.next_timer())

    def _sync_timer(self) -> None:
        self.exchange.handle_timer(self.world.net.now)
        self.drain()


@define(eq=False)
class Death:
    node_id: str
    at_s: float
    heard_s: dict[str, float] = field(factory=dict)  # by survivor


class Crowd:
    def __init__(self, seed: int, size: int, *, loss: float) -> None:
        self.rng = Random(f"crowd {seed}")
        self.net = SimNetwork(Random(self.rng.random()), Weather(loss=loss))
        self.conflicts: set[object] = set()
        self.spreads: list[Spread] = []
        self.deaths: list[Death] = []
        self.bytes_gossip = self.packets = 0
        words = [self._word(n) for n in range(size)]
        self.members = {w.address: Member(self, w) for w in words}
        for member in self.members.values():
            member.begin(words)

    def _word(self, number: int) -> Alive:
        name = f"n{number}"
        return Alive(
            node_id=node_id(name), instance=self.rng.getrandbits(64), gossip_port=PORT, name=name,
            address=f"10.{number // 62500}.{number // 250 % 250}.{number % 250 + 1}",
        )  # fmt: skip

    @property
    def living(self) -> list[Member]:
        return [m for m in self.members.values() if not m.gone]

    def agent_at(self, place: str) -> Member | None:
        found = self.members.get(place)
        return None if found is None or found.gone else found

    def note(self, line: str) -> None:
        """Nobody reads along."""

    # --- what is measured ------------------------------------------------------------------------

    def write(self, number: int) -> None:
        from edgek.api.meta import ObjectKey

        member = self.rng.choice(self.living)
        name = f"map{number}"
        doc = {
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"n": str(number)},
            "metadata": {"name": name, "namespace": "default"},
        }  # fmt: skip
        replica = member.store.replica
        seq = replica.position(replica.origin).seq + 1
        missing = len(self.living)
        self.spreads.append(Spread(replica.origin, seq, self.net.now, missing))
        member.store.commit_now([Apply(ObjectKey("ConfigMap", "default", name), doc)])
        member.drain()

    def holds(self, member: Member, origin: str) -> None:
        seq = member.store.replica.position(origin).seq
        for spread in self.spreads:
            if spread.origin == origin and spread.last_s is None and seq >= spread.seq:
                spread.missing -= 1
                if spread.missing == 0:
                    spread.last_s = self.net.now - spread.began_s

    def kill(self) -> None:
        member = self.rng.choice(self.living)
        member.gone = True
        self.net.down.add(member.place)
        self.deaths.append(Death(member.node_id, self.net.now))

    def seen(self, member: Member) -> None:
        for death in self.deaths:
            known = member.core.roster.members.get(death.node_id)
            if member.name not in death.heard_s and (known is None or not known.live):
                death.heard_s[member.name] = self.net.now - death.at_s

    # --- packets ---------------------------------------------------------------------------------

    def datagram(self, member: Member, item: Datagram) -> None:
        source, target = (member.place, PORT), item.address[0]
        self.bytes_gossip += len(item.data) + SEAL_BYTES + HEADERS
        self.packets += 1

        def deliver() -> None:
            there = self.agent_at(target)
            if there is not None:
                there.core.receive(item.data, source, self.net.now)
                there.gossip()

        self.net.send(member.place, target, deliver)

    def call(self, member: Member, call) -> None:
        place, source = call.address[0], (member.place, PORT)
        self.bytes_gossip += len(call.data)

        def end(then: Callable[[], None]) -> Callable[[], None]:
            def ends() -> None:
                if not member.gone:
                    then()
                    member.gossip()

            return ends

        def failed() -> None:
            member.core.failed(call.number, "not reached", self.net.now)

        def serve() -> None:
            there = self.agent_at(place)
            answer = there.core.serve(call.data, source, self.net.now) if there else None
            if there is None or answer is None:
                self.net.after(0.001, end(failed), member.place)
                return
            self.bytes_gossip += len(answer)
            there.gossip()

            def answered() -> None:
                member.core.answered(call.number, answer, call.address, self.net.now)

            self.net.stream(place, member.place, end(answered), end(failed))

        self.net.stream(member.place, place, serve, end(failed))
