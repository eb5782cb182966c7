"""A simulated lab of five hosts, of which three can be switched off."""

from types import SimpleNamespace

import pytest
import trio

from edgek.controllers.settled import SETTLED
from edgek.server.context import Context
from edgek.server.native import insight
from edgek.status.behaviours import registry as behaviours
from tests.simulation.cluster import released
from tests.simulation.cluster.part_time import record_levels
from tests.simulation.cluster.world import ClusterWorld, small_limits

BENCHES = ("n3", "n4", "n5")


@pytest.fixture
def world(request):
    with small_limits():
        world = ClusterWorld(0, 5, stateful=True)
        world.stormy = world.net.weather = world.fair
        for name in BENCHES:
            world.machines[name].release = getattr(request, "param", "")
        record_levels(world.agents[0])
        with released.rules(world):
            yield world


def switch_off(world, names=BENCHES):
    for name in names:
        world.stop(world.machines[name], power=True)


def switch_on(world, names=BENCHES):
    for name in names:
        world.start(world.machines[name])


def summary(world):
    return behaviours.summary(world.agents[0].snapshot, world.agents[0].wall())


def assert_settled(world):
    assert world._within(20, lambda: summary(world).state == SETTLED), summary(world).objects


def runs_in(world, minutes):
    before = len(world.ledger.scheduled)
    world.net.run(60 * minutes)
    return len(world.ledger.scheduled) - before


def status_of(agent, rights=None):
    config, cache = SimpleNamespace(node_name="n1"), SimpleNamespace(snapshot=agent.snapshot)
    context = Context(
        config=config,
        store=agent.store,
        cache=cache,
        pod_io=None,
        status_source=dict,
        now=agent.wall,
        rights=rights,
    )
    return trio.run(insight.status, context)
