"""LoadBalancer addresses through power cuts, restarts and partitions.

The allocator and the choice of the announcing host are the real ones. Only the devices are not.
"""

import json
from functools import partial
from itertools import combinations
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from edgek.api.core import Service
from edgek.api.decoding.decode import admit
from edgek.api.kinds.addresspool import address_span
from edgek.api.kinds.node import ON_NETWORKS
from edgek.api.kinds.service import SHARING_KEYS, held_addresses, requested_addresses
from edgek.api.levels import ANNOTATION, LEVEL
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import START_GRACE_S
from edgek.cluster.gossip.extension import level_field
from edgek.cluster.gossip.messages import Alive
from edgek.cluster.store.api import Apply, Replace
from edgek.controllers.networking.endpoints import owned_slices
from edgek.controllers.runtime.sharding import CATCH_UP_S
from edgek.network.addresses.external import announced
from edgek.network.addresses.pools import Pool
from edgek.network.links import route_reconciler
from edgek.network.links.announce import uplink
from edgek.network.links.route_reconciler import RouteReconciler
from edgek.network.nftables.render import follows_pods, ready_nodes
from edgek.network.route_plan import Interface
from tests.simulation.cluster import agent as cluster_agent
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.objects import compose

STEP_S = 0.25
POOL = "192.0.2.200/29"
LAN, ELSEWHERE = Interface(2, "192.0.2.1/24", "eth0"), Interface(2, "198.51.100.1/24", "eth0")


class Devices:
    """A machine's announced addresses, in place of an Announcer. They outlive its agent."""

    def __init__(self, is_older):
        self.addresses = frozenset()
        self.uplinks = (LAN,)
        self.is_older = is_older  # Its agent neither reports networks nor reads them.

    def apply(self, addresses, uplinks, pool, **_):
        self.addresses = frozenset(a for a in addresses if a in Pool(pool) and uplink(a, uplinks))
        return ()

    def standing(self):
        return dict.fromkeys(self.addresses, True)


class Announcing:
    """One agent's part of `network.task`, and of `agent.clustering.catch_up`."""

    def __init__(self, agent, devices):
        self.agent, self.first, self.started, self.current = agent, True, agent.now, None
        desired = SimpleNamespace(set_externals=lambda _: None)
        plane = SimpleNamespace(desired=desired, health=SimpleNamespace())
        self.routes = RouteReconciler(agent.config, agent.cache, None, plane)
        self.devices = self.routes._announcer = devices
        self.routes._peers = SimpleNamespace(
            interfaces=lambda: devices.uplinks, ipv6_networks=tuple
        )
        self.routes.behind, self.reported = True, None

    def keep(self):
        agent, routes = self.agent, self.routes
        if self.current is None and agent.exchange.current and not agent.cache.presence.unknown:
            self.current = agent.now
        limit_s = CATCH_UP_S if agent.view.others() else START_GRACE_S
        end = self.current + agent.config.settle_s if self.current else self.started + limit_s
        routes.behind &= agent.now < end
        for service in agent.snapshot.list(Service):
            slices = owned_slices(service, agent.snapshot)
            nodes = ready_nodes(slices, agent.view.is_live) if follows_pods(service) else None
            routes.note(service.key, held_addresses(service), nodes)
        routes._read_uplinks()
        if self.devices.is_older:
            with patch.object(route_reconciler, "devices_near", lambda *_: {}):
                routes._keep_announcements(agent.view, self.first)
        else:
            routes._keep_announcements(agent.view, self.first)
            if self.reported != routes.networks:
                self.reported = routes.networks
                agent.board.report(ON_NETWORKS, ok=True, facts=routes.networks)
                agent.wake()
        self.first = False
        if agent.board.announced != routes.claims:
            agent.board.report_announced(routes.claims)
            agent.wake()


def record_level(agent, level):
    member = agent.store.get(key := ObjectKey("Member", "", agent.name))
    meta = {**member["metadata"], "annotations": {ANNOTATION: str(level)}}
    agent.commit(Replace(key, {**member, "metadata": meta}, base=member), who="agent")


class Lan:
    def __init__(self, seed, *, is_older=False):
        self.world = _fair(seed)
        self.devices = {name: Devices(is_older) for name in self.world.machines}
        self.tasks = {}
        for agent in self.world.agents:  # As `peers.levels` does.
            record_level(agent, LEVEL)
        doc = {
            "apiVersion": "metallb.io/v1beta1", "kind": "IPAddressPool",
            "metadata": {"name": "lan"}, "spec": {"addresses": [POOL]},
        }  # fmt: skip
        key = ObjectKey("IPAddressPool", "", "lan")
        self.world.agents[0].commit(Apply(key, admit(doc, create=True)), who="person")
        self.run(2)

    def run(self, seconds, *, unchanged=False):
        before = self.carriers()
        for _ in range(int(seconds / STEP_S)):
            self.world.net.run(STEP_S)
            for agent in self.world.agents:
                if agent not in self.tasks:
                    self.tasks[agent] = Announcing(agent, self.devices[agent.name])
                self.tasks[agent].keep()
            assert not unchanged or self.carriers() == before, list(self.world.log)

    def carriers(self):
        found = {}
        for name, devices in self.devices.items():
            for address in devices.addresses:
                found.setdefault(address, []).append(name)
        return found

    def cut_power(self, name):
        self.world.stop(self.world.machines[name], power=True)
        self.devices[name].addresses = frozenset()

    def services(self):
        """Check that each held address has one host, and return the Services."""
        found = self.world.agents[0].snapshot.list(Service)
        held = {address for service in found for address in held_addresses(service)}
        assert {a: len(names) for a, names in self.carriers().items()} == dict.fromkeys(held, 1)
        return found


def balancer(agent, name, port, key="", address=""):
    spec = {"type": "LoadBalancer", "ports": [{"port": port}], "loadBalancerIP": address}
    meta = {"name": name, "annotations": {SHARING_KEYS[0]: key}}
    _apply(
        agent, json.dumps({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec})
    )


@pytest.fixture
def lan(request, seed, monkeypatch):
    monkeypatch.setattr(cluster_agent, "Alive", partial(Alive, extension=level_field(LEVEL)))
    with small_limits():
        yield Lan(seed, **getattr(request, "param", {}))


@pytest.mark.parametrize("seed", seeds(3))
def test_a_host_that_returns_or_restarts_moves_no_address(lan):
    world = lan.world
    for n in range(6):
        balancer(world.agents[0], f"s{n}", 80 + n, key="ab"[n] if n < 2 else "a" * (n == 2))
    lan.run(10)
    assert len({held_addresses(service) for service in lan.services()}) == 5
    for _ in range(3):
        name = world.rng.choice(sorted({names[0] for names in lan.carriers().values()}))
        machine = world.machines[name]
        if world.rng.random() < 0.7:
            machine.agent.store.close()  # Its claims reach the disk, and will be stale.
        lan.cut_power(name)
        lan.run(world.rng.uniform(20, 40))
        assert all(map(held_addresses, lan.services()))
        world.start(machine)
        lan.run(20, unchanged=True)
        world.upgrade(world.rng.choice(world.staying), world.rng.uniform(1, 15))
        lan.run(30, unchanged=True)


@pytest.mark.parametrize("seed", seeds(3))
def test_agents_that_restart_together_move_no_address(lan):
    """The two that return first have not heard that the third is only restarting."""
    world = lan.world
    for n in range(8):
        balancer(world.agents[0], f"s{n}", 80)
    lan.run(10)
    last = world.rng.choice(sorted({names[0] for names in lan.carriers().values()}))
    for name, machine in world.machines.items():
        world.upgrade(machine, START_GRACE_S if name == last else world.rng.uniform(1, 3))
    lan.run(40, unchanged=True)
    assert len(lan.services()) == len(lan.carriers()) == 8


@pytest.mark.parametrize("seed", seeds(3))
def test_addresses_given_on_both_sides_of_a_partition_end_without_a_conflict(lan):
    world, rng = lan.world, lan.world.rng
    world.steady = False
    alone, *rest = rng.sample(world.agents, 3)
    world.net.cut([alone.place], [agent.place for agent in rest])
    lan.run(20)
    for n in range(8):
        address = rng.choice(("", "", "192.0.2.200", "192.0.2.201"))
        port, key = rng.choice((53, 80, 443)), rng.choice(("", "a", "a", "b"))
        balancer((alone, *rest)[n % 3], f"s{n}", port, key, address)
        lan.run(rng.choice((0, 2)))
    lan.run(10)
    assert any(len(names) > 1 for names in lan.carriers().values())
    world.heal_links()
    world.agree()
    lan.run(60)
    lan.run(40, unchanged=True)
    services = lan.services()
    assert all(
        list(map(held_addresses, a.snapshot.list(Service))) == list(map(held_addresses, services))
        for a in world.agents
    )
    for service in services:
        asked, held = requested_addresses(service), held_addresses(service)
        assert held in (asked, ()) if asked else held
    for a, b in combinations(services, 2):
        if set(held_addresses(a)) & set(held_addresses(b)):
            assert a.spec.ports[0].port != b.spec.ports[0].port
            assert len({s.metadata.annotations[SHARING_KEYS[0]] for s in (a, b)} - {""}) < 2


@pytest.mark.parametrize("seed", seeds(3))
def test_a_projects_own_address_needs_no_pool_and_is_on_the_host_of_its_pod(lan):
    world, address = lan.world, "192.0.2.50"
    project = compose.web(compose.PORTS, f"x-edgek: {{address: {address}}}")
    _apply(world.agents[0], compose.service(compose.PORTS))
    _apply(world.agents[0], json.dumps(project.docs["Service/web-address"]))
    lan.run(20)
    assert lan.carriers() == {address: ["n1"]}
    assert [port.node_port for service in lan.services() for port in service.spec.ports] == [None]
    world.steady = False
    lan.cut_power("n1")
    lan.run(world.rng.uniform(40, 60))
    (survivor,) = (machine.name for machine in world.machines.values() if machine.containers)
    assert lan.carriers() == {address: [survivor]}
    world.start(world.machines["n1"])
    lan.run(60)
    assert lan.carriers() == {address: ["n1"]}


@pytest.mark.parametrize("seed", seeds(3))
def test_addresses_stay_with_the_hosts_on_their_network(lan):
    world = lan.world
    far, first, second = world.rng.sample(sorted(lan.devices), 3)
    lan.devices[far].uplinks = (ELSEWHERE,)
    for n in range(8):
        balancer(world.agents[0], f"s{n}", 80)
    lan.run(10)
    assert all(map(held_addresses, lan.services()))
    lan.cut_power(first)
    lan.run(world.rng.uniform(20, 40))
    assert list(lan.carriers().values()) == [[second]] * 8
    world.start(world.machines[first])
    lan.run(20, unchanged=True)
    lan.devices[far].uplinks, lan.devices[second].uplinks = (LAN,), (ELSEWHERE,)
    lan.run(10)
    assert len(lan.services()) == len(lan.carriers()) == 8


@pytest.mark.parametrize("seed", seeds(1))
def test_a_bridge_of_docker_with_the_lans_addresses_draws_none_and_changes_no_node(lan):
    far = lan.world.rng.choice(sorted(lan.devices))
    lan.devices[far].uplinks = (ELSEWHERE,)
    lan.run(5)
    task = lan.tasks[lan.world.machines[far].agent]
    before = task.reported
    lan.devices[far].uplinks += (Interface(9, LAN.network, "br-0123456789ab"),)
    for n in range(8):
        balancer(lan.world.agents[0], f"s{n}", 80)
    lan.run(10)
    assert len(lan.services()) == 8
    assert not lan.devices[far].addresses
    assert task.reported == before


@pytest.mark.parametrize("lan", [{"is_older": True}], indirect=True, ids=["older"])
@pytest.mark.parametrize("seed", seeds(3))
def test_an_upgrade_from_before_networks_finds_a_host_for_dead_addresses_and_moves_no_other(lan):
    """Such a release does not run beside this one, so all hosts are upgraded together."""
    world = lan.world
    far = world.rng.choice(sorted(lan.devices))
    lan.devices[far].uplinks = (ELSEWHERE,)
    lan.run(5)
    pool = Pool((address_span(POOL),)).addresses("IPv4")
    dead = announced(pool, far, frozenset(lan.devices))
    for n in range(8):
        balancer(world.agents[0], f"s{n}", 80)
    lan.run(10)
    working = lan.carriers()
    assert dead
    assert [len(names) for names in working.values()] == [1] * (8 - len(dead))
    for name, machine in world.machines.items():
        world.upgrade(machine, world.rng.uniform(1, 10))
        lan.devices[name].is_older = False
    for _ in range(int(60 / STEP_S)):
        lan.run(STEP_S)
        assert {address: lan.carriers().get(address) for address in working} == working
    assert len(lan.services()) == len(lan.carriers()) == 8
