"""Services on several hosts start and stop in order but never wait for ever, and a one-off pod
never runs twice."""

import pytest
import yaml

from edgek.api.apps import Deployment
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, ONE_OFF
from edgek.cluster.store.api import Delete
from edgek.pods import dependency_waits
from edgek.pods.dependency_waits import RESUME_WAIT_S
from edgek.pods.options import gate, stop_order
from edgek.pods.state import PodState
from edgek.pods.termination import STOP_MARGIN_S
from tests.simulation.cluster.trials import _apply
from tests.simulation.cluster.waits import WaitsWorld
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml

CHAIN = {"db": "", "app": "db", "web": "app"}
GRACE_S = 10
SETTLE_S = 60
STOP_S = len(CHAIN) * (GRACE_S + STOP_MARGIN_S) + SETTLE_S
ACCIDENTS = ("partition", "crash", "power cut")


def strike(world, machine, accident):
    """Let a host meet an accident, which lasts until `mend`."""
    world.steady = False
    if accident == "partition":
        world.net.cut({machine.place}, {m.place for m in world.staying} - {machine.place})
    else:
        world.stop(machine, power=accident == "power cut")


def mend(world):
    world.hanging.clear()
    world.heal_links()
    for machine in world.staying:
        if machine.agent is None:
            world.start(machine)
        machine.agent.wake()


def up(world, goals=("started", "healthy")):
    """Start each service on a host of its own, through an accident. Return the hosts."""
    rng = world.rng
    hosts = dict(zip(CHAIN, rng.sample(world.staying, len(CHAIN)), strict=True))
    agent = rng.choice(world.agents)
    for name, needed in CHAIN.items():
        doc = yaml.safe_load(deployment_yaml(name, replicas=1))
        template = doc["spec"]["template"]
        template["spec"] |= {"nodeName": hosts[name].name, "terminationGracePeriodSeconds": GRACE_S}
        template["spec"]["containers"][0]["name"] = name
        if needed:
            goal = rng.choice(goals)
            template["metadata"]["annotations"] = {DEPENDS_ON: f"{name}:{needed}={goal}"}
        _apply(agent, yaml.safe_dump(doc))
    world.net.run(rng.uniform(0, 6))
    strike(world, rng.choice(world.staying), rng.choice(ACCIDENTS))
    world.net.run(rng.choice((1, 20)))
    mend(world)
    world.calm()
    assert list(dict.fromkeys(world.starts)) == list(CHAIN), "order of starts"
    world.stops.clear()
    return hosts


def down(agent):
    for name in reversed(CHAIN):
        agent.commit(Delete(agent.snapshot.get(Deployment, "default", name).key), who="trial")


def stop_in_order(world):
    up(world)
    down(world.rng.choice(world.agents))
    world.net.run(STOP_S)
    assert world.stops == list(reversed(CHAIN)), "order of stops"


def stop_without_a_dependent(world):
    hosts = up(world)
    lost = world.rng.choice(("app", "web"))
    world.hanging.add(lost)
    down(hosts["db"].agent)
    world.net.run(world.rng.uniform(0, 3))
    if world.rng.random() < 0.5:
        strike(world, hosts[lost], world.rng.choice(ACCIDENTS))
    world.net.run(STOP_S)
    assert world.running() <= {lost}, "endless stop"
    mend(world)
    world.calm()
    assert not world.running()


def resume_without_a_dependency(world):
    hosts = up(world)
    world.hanging.add("db")
    for machine in hosts.values():
        strike(world, machine, "power cut")
    for machine in hosts.values():
        world.start(machine)
        world.net.run(world.rng.uniform(0, 20))
    if world.rng.random() < 0.5:
        strike(world, hosts["db"], world.rng.choice(ACCIDENTS))
    world.net.run(RESUME_WAIT_S + SETTLE_S)
    assert world.running() == {"app", "web"}, "endless start"
    mend(world)
    world.calm()


def replace_without_a_dependency(world):
    hosts = up(world, goals=("healthy",))
    world.starts.clear()
    strike(world, hosts["db"], "power cut")
    world.net.run(SETTLE_S)
    agent = hosts["app"].agent
    (pod,) = agent.snapshot.on_node(hosts["app"].name)
    agent.commit(Delete(pod.key, grace_s=GRACE_S), who="trial")
    world.net.run(STOP_S)
    mend(world)
    world.calm()
    assert world.starts == ["db", "app"], "start on a stale status"


def run_once(world):
    rng = world.rng
    client = rng.choice(world.agents)
    meta = {"name": "migrate", "annotations": {ONE_OFF: rng.choice(("keep", "remove"))}}
    spec = {"restartPolicy": "Never", "containers": [{"name": "migrate", "image": "img:1"}]}
    doc = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
    _apply(client, yaml.safe_dump(doc))
    world.net.run(rng.choice((0, 0.002, 0.01)))  # Both sides may be about to bind it.
    strike(world, rng.choice(world.staying), "partition")
    world.net.run(rng.choice((1, 20)))
    mend(world)
    world.net.run(SETTLE_S)
    pod = client.snapshot.get(Pod, "default", "migrate")
    host = world.machines[pod.spec.node_name]
    host.agent.pods.attach(pod)
    world.net.run(5)
    for accident in rng.sample(ACCIDENTS, len(ACCIDENTS)):
        strike(world, host, accident)
        if accident == "power cut" and rng.random() < 0.5:  # Podman forgets the container.
            host.ran.clear()
            host.exited.clear()
        world.net.run(rng.choice((1, 20, 400)))
        mend(world)
        world.net.run(SETTLE_S)
    assert world.starts == ["migrate"], "number of runs"


@pytest.mark.parametrize("seed", seeds(5))
@pytest.mark.parametrize(
    "trial",
    [
        stop_in_order,
        stop_without_a_dependent,
        pytest.param(resume_without_a_dependency, marks=pytest.mark.long),
        replace_without_a_dependency,
        run_once,
    ],
)
def test_the_rules_hold_through_accidents(trial, seed):
    trial(WaitsWorld(seed))


def run_seeds(trial):
    for seed in range(10):
        trial(WaitsWorld(seed))


@pytest.mark.long
@pytest.mark.parametrize(
    ("trial", "bug", "finding"),
    [
        (up, (gate, "unmet", lambda *_: {}), "order of starts"),
        (stop_in_order, (stop_order, "longest_waits_s", lambda *_: {}), "order of stops"),
        (stop_without_a_dependent, (stop_order, "STOP_MARGIN_S", 1e9), "endless stop"),
        (resume_without_a_dependency, (dependency_waits, "RESUME_WAIT_S", 1e9), "endless start"),
        (replace_without_a_dependency, (gate, "_is_current", lambda *_: True), "stale status"),
        (run_once, (PodState, "awaits_client", lambda _: False), "number of runs"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, trial, bug, finding):
    monkeypatch.setattr(*bug)
    with pytest.raises(AssertionError, match=finding):
        run_seeds(trial)
