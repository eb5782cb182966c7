"""Faults that nobody mends. A storm's checks wait until all is well again; here the cluster has to
do what people ask, and fall quiet, while the fault lasts."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from itertools import combinations

import pytest

from edgek.api.apps import Deployment
from edgek.errors import EdgekError
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.people import JUMPS_S, SYNCS_S
from tests.simulation.cluster.rest import at_rest, positions
from tests.simulation.cluster.world import QUIET_S, ClusterWorld
from tests.simulation.seeds import seeds

Fault = Callable[[ClusterWorld, list[Machine]], None]  # the machines in an order by chance
REST_S = 150.0


def cables_around_a_hub(world: ClusterWorld, machines: list[Machine]) -> None:
    for one, other in combinations(machines[1:], 2):
        if world.rng.random() < 0.7:
            world.net.cut({one.place}, {other.place}, both=world.rng.random() < 0.6)


def wrong_clocks(world: ClusterWorld, machines: list[Machine]) -> None:
    for machine in machines[:2]:
        machine.clock_s = world.rng.choice(JUMPS_S)


def slow_disks(world: ClusterWorld, machines: list[Machine]) -> None:
    for machine in machines[:2]:
        machine.sync_s = max(SYNCS_S)


def a_dead_host(world: ClusterWorld, machines: list[Machine]) -> None:
    world.stop(machines[0], power=True)


def a_partition(world: ClusterWorld, machines: list[Machine]) -> None:
    places, half = [m.place for m in machines], len(machines) // 2
    world.net.cut(places[:half], places[half:], both=world.rng.random() < 0.5)


def quiet_under(fault: Fault, seed: int) -> ClusterWorld:
    """It strikes in the middle of people's work."""
    world = ClusterWorld(seed, 3 + seed % 3)
    world.net.weather = world.fair
    world.people._deploy(world.agents[0], "web")
    work(world, 6)
    fault(world, world.rng.sample(world.staying, len(world.staying)))
    work(world, 12)
    world.net.run(REST_S)
    before = positions(world)
    world.net.run(QUIET_S)
    assert positions(world) == before, list(world.log)[-5:]
    return world


def work(world: ClusterWorld, changes: int) -> None:
    for _ in range(changes):
        with suppress(EdgekError):
            world.people._change(world.rng.choice(world.agents))
        world.net.run(world.rng.expovariate(1))


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("fault", [cables_around_a_hub, wrong_clocks, slow_disks])
def test_all_comes_to_rest(fault, seed):
    assert at_rest(quiet_under(fault, seed)) == ""


@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("fault", [a_dead_host, a_partition])
def test_each_side_runs_what_it_was_asked_for(fault, seed):
    world = quiet_under(fault, seed)
    for agent in world.agents:
        boxes = [b for name in agent.view.live for b in world.machines[name].containers.values()]
        for wanted in agent.snapshot.list(Deployment):
            runs = sum(b.key.name.startswith(f"{wanted.metadata.name}-") for b in boxes)
            assert runs == wanted.spec.replicas, (agent.name, wanted.metadata.name)
