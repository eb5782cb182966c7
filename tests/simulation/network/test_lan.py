"""A pod with a LAN address through power cuts and partitions.

Placement and the choice of the surplus pod are the real ones. A probe finds a holder if no cut lies
between the two machines.
"""

import json

import attrs
import pytest

from edgek.api.grant import Grant
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.controllers.workloads import surplus
from tests.simulation.cluster import agent as cluster_agent
from tests.simulation.cluster import pods as cluster_pods
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects.storagekit import manifest

GRANTED = ("n1", "n2")
STEP_S = 0.25


class Lan:
    def __init__(self, seed, monkeypatch):
        self.cut = False
        host, pods = cluster_agent.Host, cluster_pods.Pods
        start, publish = pods._start, pods._publish

        def granted(config, *arguments, **options):
            grants = (Grant(type="lan"),) * (config.node_name in GRANTED)
            return host(config, *arguments, **options | {"grants": lambda: grants})

        def probe(node, pod, mounts):
            if self.holders() and not self.cut:
                node._publish(pod, ready=False)
                node._later(pod.metadata.uid, (1.0, 15.0), node._prepare)
            else:
                start(node, pod, mounts)

        def tell(node, pod, *, ready):
            has = Condition(type=LAN_ADDRESS, status=str(pod.metadata.uid in node.held))
            told = set_condition(pod.status.conditions, has, times.from_epoch(node.agent.wall()))
            pod = attrs.evolve(pod, status=attrs.evolve(pod.status, conditions=told))
            publish(node, pod, ready=ready)

        monkeypatch.setattr(cluster_agent, "Host", granted)
        monkeypatch.setattr(pods, "_start", probe)
        monkeypatch.setattr(pods, "_publish", tell)
        self.world = _fair(seed)
        spec = {"targets": {"selector": {}}, "lan": {"address": "dhcp"}}
        agent = self.world.agents[0]
        _apply(agent, manifest("WorkloadPolicy", "web", "edgek.dev/v1", spec=spec))
        _apply(agent, deployment_yaml(replicas=1, extra="  strategy: {type: Recreate}\n"))
        self.world.net.run(15)

    def holders(self):
        return [(m.name, uid) for m in self.world.machines.values() for uid in m.containers]

    def ends_with(self, holder):
        """The holder keeps the address all the time, and is the only pod in the end."""
        for _ in range(int(45 / STEP_S)):
            self.world.net.run(STEP_S)
            assert holder in self.holders(), json.dumps(list(self.world.log), indent=0)
        assert self.holders() == [holder]
        for agent in self.world.agents:
            assert [pod["metadata"]["uid"] for pod in agent.store.list("Pod").docs] == [holder[1]]


@pytest.fixture
def lan(seed, monkeypatch):
    with small_limits():
        yield Lan(seed, monkeypatch)


def partition(lan):
    world, (first,) = lan.world, lan.holders()
    world.steady, lan.cut = False, True
    others = [agent.place for agent in world.agents if agent.name != first[0]]
    world.net.cut([world.machines[first[0]].place], others)
    world.net.run(world.rng.uniform(25, 40))
    (second,) = set(lan.holders()) - {first}
    world.heal_links()
    lan.cut = False
    lan.ends_with(second)


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("ready_s", [1.0, 600.0], ids=["ready", "never ready"])
def test_a_host_that_boots_again_does_not_take_the_address_back(lan, ready_s, monkeypatch):
    monkeypatch.setattr(cluster_pods, "READY_S", (ready_s, ready_s))
    world, ((name, _),) = lan.world, lan.holders()
    if world.rng.random() < 0.7:
        world.machines[name].agent.store.close()  # Its status reaches the disk, and will be stale.
    world.stop(world.machines[name], power=True)
    world.net.run(world.rng.uniform(20, 40))
    (holder,) = lan.holders()
    assert {name, holder[0]} == set(GRANTED)
    world.start(world.machines[name])
    lan.ends_with(holder)


@pytest.mark.parametrize("seed", seeds(3))
def test_after_a_partition_the_replacement_keeps_the_address(lan):
    partition(lan)


@pytest.mark.parametrize("seed", [0])
def test_the_trial_notices_when_the_address_does_not_count(lan, monkeypatch):
    monkeypatch.setattr(surplus, "_has_lan_address", lambda pod: False)
    with pytest.raises(AssertionError, match=" ends "):
        partition(lan)
