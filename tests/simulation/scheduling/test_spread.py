"""After a power cut of three hosts, in any order of return, three replicas are on three hosts."""

from itertools import permutations

import pytest

from edgek.cluster.store.api import Delete
from edgek.controllers.workloads import surplus
from tests.simulation.cluster import pods
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml, spread_yaml

HOSTS = ("n1", "n2", "n3")
SPREAD_S = 60.0  # after the last host has returned
STEP_S = 0.1
GAPS_S = (0.0, 3.0, 11.0, 14.0, 20.0, 45.0)  # Replacements are created after about 11 s.


@pytest.fixture(autouse=True)
def slow_probes(monkeypatch):
    """Pods become ready only after their host has ceased to count as just returned."""
    monkeypatch.setattr(pods, "READY_S", (5.0, 9.0))
    with small_limits():
        yield


def ready(world):
    """Count each host's containers that are ready and not about to be stopped."""

    def stays(machine, box):
        pod = machine.agent.snapshot.find(box.key)
        return box.ready and pod is not None and pod.metadata.deletion_timestamp is None

    return [sum(stays(m, box) for box in m.containers.values()) for m in world.machines.values()]


def watch(world, seconds, most=0):
    """Run, and fail if pods that were ready are missing. Returns how many must stay ready."""
    for _ in range(int(seconds / STEP_S)):
        world.net.run(STEP_S)
        count = sum(ready(world))
        assert count >= most, list(world.log)
        most = min(count, len(HOSTS))
    return most


def power_cut(seed, order, text, *, delete_originals=False):
    world = _fair(seed)
    names = dict(zip(HOSTS, world.machines, strict=True))  # A refused join uses up a name.
    order = [names[host] for host in order]
    _apply(world.agents[0], text)
    world.net.run(15)
    assert ready(world) == [1, 1, 1]
    for machine in world.machines.values():
        machine.agent.store.close()  # The statuses were flushed, and still say that all is ready.
        world.stop(machine, power=True)
    world.net.run(30)
    first, second, last = (world.machines[name] for name in order)
    world.start(first)
    most = watch(world, world.rng.choice(GAPS_S[2:]))
    if delete_originals:
        most = watch(world, 30, most)
        for name in order[1:]:
            (pod,) = first.agent.snapshot.on_node(name)
            first.agent.commit(Delete(pod.key), who="person")
    world.start(second)
    most = watch(world, world.rng.choice(GAPS_S), most)
    world.start(last)
    watch(world, SPREAD_S, most)
    assert [len(m.containers) for m in world.machines.values()] == ready(world) == [1, 1, 1]
    world.calm()


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("order", list(permutations(HOSTS)), ids="-".join)
@pytest.mark.parametrize("case", ["no rule", "a hard rule", "only replacements"])
def test_the_replicas_end_on_three_hosts_and_none_that_is_ready_is_missed(case, order, seed):
    text = deployment_yaml() + ("" if case == "no rule" else spread_yaml())
    power_cut(f"{seed} {order} {case}", order, text, delete_originals=case == "only replacements")


def test_the_trial_notices_when_returned_pods_are_not_waited_for(monkeypatch):
    monkeypatch.setattr(surplus, "awaited", lambda *_: set())
    with pytest.raises(AssertionError, match=r"\[1, 1, 1\]"):
        power_cut(0, HOSTS, deployment_yaml())
