"""Pods leave a short host only for one that has room, and are always replaced somewhere."""

import pytest
import yaml

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.cluster.store.api import Delete
from edgek.controllers.nodes.disk_pressure import can_move
from edgek.host.facts.health import DISK
from tests.simulation.cluster.rest import at_rest
from tests.simulation.cluster.shortages import PARTS, report
from tests.simulation.cluster.world import ClusterWorld
from tests.support.benches.controllerkit import deployment_yaml

pytestmark = pytest.mark.long

TIED = [f"tied{n}" for n in range(4)]  # Several, so that each host owns some.


def running(agent):
    return sorted(b.key.name.split("-")[0] for b in agent.machine.containers.values() if b.ready)


def pods(agent):
    return [pod for pod in agent.snapshot.list(Pod) if podstate.is_active(pod)]


def two_hosts(seed):
    """Return a cluster, the host to which the workloads TIED are tied, and the other host."""
    world = ClusterWorld(seed, 2)
    world.net.weather = world.fair
    home, other = world.rng.sample(world.agents, 2)
    for name in TIED:
        document = yaml.safe_load(deployment_yaml(name, replicas=1))
        selector = {"kubernetes.io/hostname": home.name}
        document["spec"]["template"]["spec"]["nodeSelector"] = selector
        world.people._apply(home, yaml.safe_dump(document))
    world.people._apply(home, deployment_yaml("free", replicas=2))
    assert world._within(600, lambda: not at_rest(world)), at_rest(world)
    return world, home, other


def replace_all(world, agent):
    old = {pod.metadata.uid for pod in pods(agent)}
    agent.commit(*(Delete(pod.key) for pod in pods(agent)), who="person")

    def are_new():
        ready = {pod.metadata.uid for pod in pods(agent) if podstate.is_ready(pod)}
        return len(ready - old) == len(old)

    assert world._within(120, are_new), list(world.log)


@pytest.mark.parametrize("seed", range(3))
def test_only_pods_that_the_other_host_can_take_leave(seed):
    world, home, other = two_hosts(seed)
    tied = {pod.metadata.uid for pod in pods(home) if pod.key.name.startswith("tied")}
    report(home, PARTS[seed], short=True)
    world.net.run(5)
    here = [pod for pod in pods(home) if pod.spec.node_name == home.name]
    assert {pod.metadata.uid for pod in here if not can_move(pod, home.snapshot)} == tied
    world.net.run(120)
    assert tied <= home.machine.containers.keys()
    assert (running(home) == TIED) is (PARTS[seed] == DISK)
    replace_all(world, other)
    world.net.run(60)
    assert (running(home), running(other)) == (TIED, ["free", "free"])


@pytest.mark.parametrize("seed", range(3))
def test_two_short_hosts_do_not_pass_pods_back_and_forth(seed):
    world, home, other = two_hosts(seed)
    before = {pod.metadata.uid for pod in pods(home)}
    report(home, DISK, short=True)
    report(other, PARTS[seed], short=True)
    world.net.run(300)
    assert {pod.metadata.uid for pod in pods(home)} == before
    replace_all(world, home)
