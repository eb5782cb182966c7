"""The real prober under virtual time, on links that lose packets, drop out and break."""

from contextlib import asynccontextmanager
from random import Random
from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from edgek.agent.path_probes import PathProber
from edgek.api.kinds.node import PODS_REACH_PEERS, Node, NodeStatus
from edgek.api.meta import Condition, ObjectMeta
from edgek.cluster.membership import Peer, State, View
from edgek.host.facts.health import PATHS, HealthRegistry
from edgek.network import path_trial
from edgek.network.path_probe import LOSES_LARGE, NAT, NO_PATH
from edgek.network.route_plan import How, KernelRoute, Neighbour
from edgek.status.explain.hosts.paths import faults_of
from tests.simulation.seeds import seeds


def snapshot_with(facts):
    """A cluster whose only object is the Node n0, which reports these facts."""
    failed = Condition(type=PODS_REACH_PEERS, status="False", facts=facts)
    node = Node(metadata=ObjectMeta(name="n0"), status=NodeStatus(conditions=(failed,)))
    return SimpleNamespace(
        get=lambda _cls, _namespace, name: node if name == "n0" else None,
        on_node=lambda _name: (),
        list=lambda _cls: (),
    )


class Site:
    """Host n0 and its peers. Host nN has the address 10.0.N.5 and the pods 10.42.N.0/24."""

    def __init__(self, rng, peers, loss):
        self.rng, self.loss, self.faults, self.sent = rng, loss, {}, 0
        self.health, self._listeners = HealthRegistry(), []
        self.peers = {f"n{n}": Peer(name=f"n{n}", node_id=str(n)) for n in range(1, peers + 1)}
        around = [Neighbour(n, f"10.42.{n[1]}.0/24", f"10.0.{n[1]}.5", True) for n in self.peers]
        self.routed = around, {KernelRoute(each.block, How.TUNNEL) for each in around}

    @property
    def view(self):
        return View(me="n0", peers=self.peers)

    def listen(self, listener):
        self._listeners.append(listener)

    def change(self, name, **fields):
        self.peers[name] = Peer(name=name, node_id=name[1], **fields)
        self._listeners[-1](self.view)

    def move(self, name, address, block):
        """Give a peer another route, as the dataplane does."""
        around = [each for each in self.routed[0] if each.name != name]
        around.append(Neighbour(name, block, address, True))
        self.routed = around, {KernelRoute(each.block, How.TUNNEL) for each in around}
        self._listeners[-2]()

    async def is_answered(self, block, wait_s, targets, size=0, *, tcp=False):
        self.sent += len(targets)
        is_blackout = self.loss and trio.current_time() % 60 < 8
        for address, _ in targets:
            fault = self.faults.get(f"n{address.split('.')[2]}")
            passes = {None: True, LOSES_LARGE: size or tcp, NO_PATH: address.startswith("10.0.")}
            if passes.get(fault) and not is_blackout and self.rng.random() < (1 - self.loss) ** 2:
                await trio.sleep(0.01)
                return True
        await trio.sleep(wait_s)
        return False

    def told(self):
        facts = self.health.parts[PATHS].facts
        return {name: path.state for name, path in faults_of("n0", snapshot_with(facts)).items()}

    async def until_told(self, faults, seconds):
        with trio.fail_after(seconds):
            while self.told() != faults:  # noqa: ASYNC110
                await trio.sleep(1)

    @asynccontextmanager
    async def probing(self):
        """Start the agent. Its Node has what the agent before it reported."""
        earlier = self.health.parts.get(PATHS)
        snapshot = snapshot_with(earlier.facts if earlier else {})
        cluster = SimpleNamespace(
            config=SimpleNamespace(node_name="n0", dns_port=5533),
            address=SimpleNamespace(address="10.0.0.5"),
            membership=self,
            health=self.health,
            cache=SimpleNamespace(snapshot=snapshot),
        )
        async with trio.open_nursery() as nursery:
            prober = PathProber(cluster)
            nursery.start_soon(prober.run, self)
            await trio.sleep(0.1)
            yield prober
            nursery.cancel_scope.cancel()


@pytest.fixture
def simulate(monkeypatch):
    def run(story, seed, loss=0.0):
        rng = Random(seed)
        site = Site(rng, rng.randint(1, 4), loss)
        monkeypatch.setattr(path_trial, "_is_answered", site.is_answered)
        trio.run(story, site, clock=MockClock(autojump_threshold=0))

    return run


@pytest.mark.parametrize("seed", seeds(100))
def test_a_fault_is_told_in_time_and_clears_soon(simulate, seed):
    async def story(site):
        name = site.rng.choice(sorted(site.peers))
        site.faults[name] = site.rng.choice((NO_PATH, NAT, LOSES_LARGE))
        async with site.probing():
            await trio.sleep(29)
            assert not site.told()
            await site.until_told(site.faults, 16)
            for _ in range(5):
                await trio.sleep(site.rng.uniform(0, 3600))
                site.faults.clear()
                await site.until_told({}, 60)
                await trio.sleep(site.rng.uniform(0, 3600))
                site.faults[name] = site.rng.choice((NO_PATH, NAT, LOSES_LARGE))
                await site.until_told(site.faults, 600 * len(site.peers))

    simulate(story, seed)


@pytest.mark.parametrize("seed", seeds(100))
def test_bad_wifi_raises_no_alarm_in_a_day(simulate, seed):
    async def story(site):
        site.health.listen(lambda: site.told() and pytest.fail(f"it tells {site.told()}"))
        async with site.probing():
            await trio.sleep(86_400)

    simulate(story, seed, loss=0.2)


@pytest.mark.parametrize("seed", seeds(10))
@pytest.mark.parametrize(
    "how",
    [{"state": State.DEAD}, {"state": State.SUSPECT}, {"restarting": True}, {"witness": True}],
)
def test_a_host_that_cannot_answer_is_no_fault(simulate, seed, how):
    async def story(site):
        site.health.listen(lambda: site.told() and pytest.fail(f"it tells {site.told()}"))
        async with site.probing() as prober:
            site.faults["n1"] = NAT
            await prober.ask(site.rng.uniform(1, 15))
            site.change("n1", **how)
            await trio.sleep(3600)

    simulate(story, seed)


def test_a_fault_is_forgotten_when_its_host_leaves_and_asking_probes_at_once(simulate):
    async def story(site):
        async with site.probing() as prober:
            site.faults["n1"] = NO_PATH
            assert (await prober.ask(0))["n1"]["state"] == "ok"
            assert (await prober.ask(45))["n1"]["state"] == NO_PATH
            site.change("n1", state=State.LEFT)
            await site.until_told({}, 2)

    simulate(story, 0)


@pytest.mark.parametrize("seed", seeds(10))
def test_a_fault_outlasts_a_restart_until_a_probe_succeeds(simulate, seed):
    async def story(site):
        site.faults["n1"] = site.rng.choice((NO_PATH, NAT, LOSES_LARGE))
        async with site.probing():
            await site.until_told(site.faults, 60)
        site.health.listen(lambda: site.told() == site.faults or pytest.fail("it is forgotten"))
        routed, site.routed = site.routed, ((), ())
        async with site.probing():
            await trio.sleep(site.rng.uniform(0, 5))
            site.routed = routed
            await trio.sleep(100)
        site.faults.clear()
        async with site.probing():
            assert not site.told()

    simulate(story, seed)


def test_a_fault_clears_when_its_host_gets_an_address_that_works(simulate):
    async def story(site):
        site.faults["n1"] = NO_PATH
        async with site.probing():
            await site.until_told(site.faults, 60)
            site.move("n1", "10.0.9.5", "10.42.9.0/24")
            await site.until_told({}, 2)
            site.faults["n9"] = NO_PATH
            await site.until_told({"n1": NO_PATH}, 600 * len(site.peers))

    simulate(story, 0)


def test_a_short_question_does_not_get_the_last_success_of_a_broken_path(simulate):
    async def story(site):
        async with site.probing() as prober:
            assert (await prober.ask(2))["n1"]["state"] == "ok"
            site.faults["n1"] = NO_PATH
            assert (await prober.ask(2))["n1"]["state"] == "retrying"

    simulate(story, 0)


@pytest.mark.parametrize("seed", seeds(40))
def test_at_rest_a_host_sends_one_datagram_in_nine_minutes(simulate, seed):
    async def story(site):
        async with site.probing():
            await trio.sleep(86_400)
        assert 150 < site.sent <= 160 + len(site.peers)

    simulate(story, seed)
