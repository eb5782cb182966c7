"""The real prober of ports under virtual time, beside hosts that are off, hang or are walled in."""

from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from edgek.agent import port_probes
from edgek.agent.peers import dialer
from edgek.api.cluster import Member, MemberSpec
from edgek.api.kinds.node import AGENT_REACHES_PEERS, Node, NodeStatus
from edgek.api.meta import Condition, ObjectMeta
from edgek.cluster.cache import port_reports
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.port_probe import Finding
from edgek.cluster.security.joining import Seed
from edgek.errors import PeerRefused
from edgek.host.facts.health import PORTS, HealthRegistry
from edgek.util.classes import evolve
from tests.simulation.seeds import seeds

PEER, GOSSIP = 7373, 7946
SYN_TIMES_S = (0, 1, 3)


class Site:
    """Host n0 and its peers, whose addresses are their names. The faults are those of n1."""

    def __init__(self, rng, loss):
        self.rng, self.loss, self.dials = rng, loss, 0
        self.closed, self.hangs, self.is_stranger = set(), False, False
        self.health, self._listener, self._on_failure = HealthRegistry(), None, None
        names = [f"n{n}" for n in range(1, rng.randint(2, 5))]
        ports = {"gossip_port": GOSSIP, "peer_port": PEER}
        self.peers = {n: Peer(name=n, node_id=n, address=n, **ports) for n in names}
        self.seeds = [Seed(n, n, n, GOSSIP, PEER) for n in names]
        self.members = [
            Member(metadata=ObjectMeta(name=n), spec=MemberSpec(node_id=n)) for n in names
        ]

    @property
    def view(self):
        return View(me="n0", peers=self.peers)

    def listen(self, listener):
        self._listener = listener

    def listen_failures(self, listener):
        self._on_failure = listener

    def change(self, **fields):
        self.peers["n1"] = evolve(self.peers["n1"], **fields)
        self._listener(self.view)

    async def come_and_go(self):
        """As gossip sees a host that only its own table exchanges bring back."""
        while GOSSIP in self.closed:
            self.change(state=State.SUSPECT)
            await trio.sleep(self.rng.uniform(1, 4))
            self.change(state=State.DEAD)
            await trio.sleep(self.rng.uniform(18, 33))
            self.change(state=State.ALIVE)
            await trio.sleep(self.rng.uniform(0.2, 2))

    async def connect(self, _who, address, port):
        began = trio.current_time()
        for at_s in SYN_TIMES_S:
            await trio.sleep_until(began + at_s)
            is_blackout = self.loss and trio.current_time() % 60 < 8
            is_closed = address == "n1" and port in self.closed
            if not (is_closed or is_blackout) and self.rng.random() < (1 - self.loss) ** 2:
                return trio.testing.memory_stream_pair()[0]
        await trio.sleep_until(began + dialer.CONNECT_TIMEOUT_S)
        raise dialer.NoConnection("no answer")

    async def dial(self, peer, _protocol):
        self.dials += 1
        try:
            stream = await self.connect("", peer.address, peer.peer_port)
        except dialer.NoConnection:
            self._on_failure(peer.name)
            raise
        if self.hangs and peer.name == "n1":
            await trio.sleep(dialer.DIAL_TIMEOUT_S)
            raise dialer.NoAnswer("no answer")
        if self.is_stranger and peer.name == "n1":
            raise PeerRefused("another host answers there")
        return stream, None

    def snapshot(self):
        facts = self.health.parts[PORTS].facts if PORTS in self.health.parts else {}
        failed = Condition(type=AGENT_REACHES_PEERS, status="False", facts=facts)
        node = Node(metadata=ObjectMeta(name="n0"), status=NodeStatus(conditions=(failed,)))
        return SimpleNamespace(get=lambda *_: node, list=lambda _cls: self.members)

    def reported(self):
        return port_reports.made_by("n0", self.snapshot())

    def confirmed(self):
        return {name: it.fault for name, it in self.reported().items() if it.is_confirmed}

    async def until(self, condition, seconds):
        with trio.fail_after(seconds):
            while not condition():  # noqa: ASYNC110
                await trio.sleep(0.25)

    async def keeps(self, condition, seconds):
        """Every change of the report must satisfy the condition."""
        assert condition()
        self.health.listen(lambda: condition() or pytest.fail(f"it reports {self.reported()}"))
        await trio.sleep(seconds)
        self.health.listen(lambda: None)

    @asynccontextmanager
    async def probing(self):
        """Start the agent. Its Node has what the agent before it reported."""
        cluster = SimpleNamespace(
            config=SimpleNamespace(node_name="n0"),
            membership=self,
            health=self.health,
            trust=SimpleNamespace(seeds=lambda: self.seeds),
            peers=SimpleNamespace(dialer=self),
            cache=SimpleNamespace(snapshot=self.snapshot(), observe=lambda _: None),
        )
        async with trio.open_nursery() as nursery:
            self.prober = port_probes.PortProber(cluster)
            nursery.start_soon(self.prober.run)
            await trio.sleep(0.1)
            yield nursery
            nursery.cancel_scope.cancel()


@pytest.fixture(params=seeds(20))
def simulate(request, monkeypatch):
    def run(story, loss=0.0):
        site = Site(Random(request.param), loss)
        monkeypatch.setattr(dialer, "connect", site.connect)
        monkeypatch.setattr(port_probes, "random", site.rng)
        trio.run(story, site, clock=MockClock(autojump_threshold=0))

    return run


@pytest.mark.parametrize(
    ("closed", "fault", "seconds"),
    [({GOSSIP}, Finding.GOSSIP_PORT, 45), ({GOSSIP, PEER}, Finding.BOTH_PORTS, 135)],
)
def test_a_host_that_comes_and_goes_has_one_lasting_fault(simulate, closed, fault, seconds):
    async def story(site):
        async with site.probing() as nursery:
            await trio.sleep(site.rng.uniform(5, 1000))
            site.closed = set(closed)
            nursery.start_soon(site.come_and_go)
            await site.until(lambda: site.confirmed() == {"n1": fault}, seconds)
            await site.keeps(lambda: site.confirmed() == {"n1": fault}, 3600)
            site.closed.clear()
            await site.until(lambda: not site.reported(), 60)

    simulate(story)


def test_a_dead_host_that_answers_is_on_at_once_and_off_when_it_stops(simulate):
    async def story(site):
        async with site.probing():
            await trio.sleep(site.rng.uniform(5, 1000))
            site.closed = {GOSSIP}
            site.change(state=State.DEAD)
            await site.until(site.reported, 1)
            await site.until(site.confirmed, 35)
            site.closed.add(PEER)
            await site.until(lambda: not site.reported(), 15)

    simulate(story)


def test_a_member_that_gossip_has_never_met_is_probed_at_its_saved_address(simulate):
    async def story(site):
        del site.peers["n1"]
        site.closed = {GOSSIP, PEER}
        async with site.probing():
            await site.keeps(lambda: not site.reported(), site.rng.uniform(5, 10_000))
            site.closed = {GOSSIP}  # It boots.
            await site.until(lambda: site.confirmed() == {"n1": Finding.GOSSIP_PORT}, 70)

    simulate(story)


@pytest.mark.parametrize("trigger", ["nothing", "a failed dial", "a question"])
def test_a_closed_peer_port_is_found(simulate, trigger):
    async def story(site):
        async with site.probing():
            await trio.sleep(site.rng.uniform(5, 1000))
            site.closed = {PEER}
            if trigger == "a failed dial":
                with pytest.raises(dialer.NoConnection):
                    await site.dial(site.peers["n1"], "logs")
            elif trigger == "a question":
                site.prober.probe_soon()
            seconds = 40 + (540 * len(site.peers) if trigger == "nothing" else 0)
            await site.until(lambda: site.confirmed() == {"n1": Finding.PEER_PORT}, seconds)
            await trio.sleep(site.rng.uniform(0, 3600))
            site.closed.clear()
            await site.until(lambda: not site.reported(), 55)

    simulate(story)


def test_a_hung_agent_is_known_before_gossip_gives_it_up(simulate):
    async def story(site):
        async with site.probing():
            await trio.sleep(site.rng.uniform(5, 1000))
            site.hangs = True
            site.change(state=State.SUSPECT, busy=True)
            await trio.sleep(29)
            site.change(state=State.DEAD, busy=False)
            await site.keeps(lambda: site.confirmed() == {"n1": Finding.HUNG}, 90)
            site.hangs = False
            site.change(state=State.ALIVE)
            await site.until(lambda: not site.reported(), 15)

    simulate(story)


def test_a_host_that_exchanges_no_objects_is_on(simulate):
    async def story(site):
        async with site.probing():
            await trio.sleep(10)
            site.change(adrift=True)
            await site.until(lambda: site.confirmed() == {"n1": Finding.ADRIFT}, 40)

    simulate(story)


@pytest.mark.parametrize(
    "how", [{"state": State.DEAD}, {"state": State.LEFT}, {"restarting": True}, {"indirect": True}]
)
def test_a_host_that_cannot_answer_is_no_fault(simulate, how):
    async def story(site):
        async with site.probing():
            await trio.sleep(10)
            site.closed = {PEER, GOSSIP}
            site.prober.probe_soon()
            await site.keeps(lambda: not site.reported(), site.rng.uniform(0, 4))
            site.change(**how)
            await site.keeps(lambda: not site.reported(), 3600)

    simulate(story)


def test_another_machine_at_the_address_of_a_host_that_is_off_is_no_fault(simulate):
    async def story(site):
        async with site.probing():
            site.is_stranger = True
            site.change(state=State.DEAD)
            await site.keeps(lambda: not site.reported(), 3600)

    simulate(story)


def test_a_fault_outlasts_a_restart_until_a_probe_succeeds(simulate):
    async def story(site):
        site.closed = {PEER}
        async with site.probing():
            await site.until(site.confirmed, 45)
        async with site.probing():
            await site.keeps(lambda: site.confirmed() == {"n1": Finding.PEER_PORT}, 100)
        site.closed.clear()
        async with site.probing():
            await site.until(lambda: not site.reported(), 3)

    simulate(story)


def test_bad_wifi_raises_no_alarm_in_a_day(simulate):
    async def story(site):
        async with site.probing():
            await site.keeps(lambda: not site.reported(), 86_400)

    simulate(story, loss=0.2)


def test_suspicions_and_false_deaths_on_bad_wifi_confirm_no_fault(simulate):
    async def follow_blackouts(site):
        for minute in range(1, 240):
            await trio.sleep_until(60 * minute + 1)
            site.change(state=site.rng.choice((State.SUSPECT, State.DEAD)))
            await trio.sleep_until(60 * minute + 8)
            site.change(busy=site.peers["n1"].live)
            await trio.sleep(site.rng.uniform(0, 6))
            site.change(state=State.ALIVE, busy=False)

    async def story(site):
        async with site.probing() as nursery:
            nursery.start_soon(follow_blackouts, site)
            await site.keeps(lambda: not site.confirmed(), 4 * 3600)

    simulate(story, loss=0.2)


def test_at_rest_a_host_dials_once_in_nine_minutes_and_reports_nothing(simulate):
    async def story(site):
        async with site.probing():
            site.health.listen(lambda: pytest.fail("the Node would be written"))
            await trio.sleep(86_400)
        assert 150 < site.dials <= 160 + len(site.peers)

    simulate(story)
