"""A Compose service's published ports return to a host that takes its time to start pods."""

import pytest

from tests.simulation.cluster import pods
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.objects.compose import PORTS, service

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def limits():
    with small_limits():
        yield


def serving(world):
    hosts = world.machines.values()
    return [host.name for host in hosts for box in host.containers.values() if box.ready]


@pytest.mark.parametrize("seed", seeds(5))
def test_the_service_returns_without_a_second_outage(seed, monkeypatch):
    world = _fair(seed, 2)
    _apply(world.agents[0], service(PORTS))
    world.net.run(30)
    assert serving(world) == ["n1"]

    world.steady = False
    world.stop(world.machines["n1"], power=True)
    world.net.run(world.rng.uniform(20, 90))
    assert serving(world) == ["n2"]

    monkeypatch.setattr(pods, "START_S", (10.0, 60.0))
    world.start(world.machines["n1"])
    for _ in range(120):
        world.net.run(1)
        assert serving(world)
    assert serving(world) == ["n1"]
