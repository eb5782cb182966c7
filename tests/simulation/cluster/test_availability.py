"""Boots, restarts, drains and rollouts in fair weather, under the check of `availability.py`."""

import pytest

from edgek.api.apps import EndpointSlice
from edgek.controllers.runtime.writes import delete
from tests.simulation.cluster import trials
from tests.simulation.cluster.days import Days, cordon
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.benches.controllerkit import deployment_yaml, service_yaml

APPS = tuple("abcdef")  # So many that each host owns one.


@pytest.fixture
def world(seed):
    with small_limits():
        yield trials._fair(seed)


def ready_on(machine):
    return {box.key.name for box in machine.containers.values() if box.ready}


@pytest.mark.parametrize("seed", seeds(10))
def test_a_host_that_boots_while_another_is_off_deletes_no_healthy_pod(world):
    server, bench, dead = world.machines.values()
    for name in (server.name, bench.name):
        cordon(server.agent, name, True)
    for app in APPS:
        trials._apply(server.agent, deployment_yaml(app, replicas=1))
    world.calm()
    cordon(server.agent, server.name, False)
    world.stop(dead, power=True)
    world.net.run(20.0)
    serving = ready_on(server)
    assert len(serving) == len(APPS)

    world.stop(bench, power=True)
    world.net.run(6.0)
    world.start(bench)
    world.net.run(30.0)

    assert ready_on(server) == serving


@pytest.mark.parametrize("seed", seeds(40))
def test_ordinary_days_cost_no_request(seed):
    with small_limits():
        days = Days(seed)
        days.live()
    assert days.requests > 1000


@pytest.mark.parametrize("seed", seeds(40))
def test_a_host_that_returns_from_a_cut_cannot_declare_the_others_dead(world):
    """Its link to one host returns first, so it still holds the other to be dead."""
    first, second, apart = world.machines.values()
    world.net.cut({apart.place}, {first.place, second.place})
    assert world.net.run(30.0, until=lambda: second.name not in apart.agent.view.live)
    world.net.heal()
    world.net.cut({apart.place}, {second.place})
    world.net.after(world.rng.uniform(0.1, 3.0), world.heal_links)

    assert not world.net.run(20.0, until=lambda: second.name not in first.agent.view.live)


@pytest.mark.parametrize("seed", seeds(10))
def test_a_rollout_waits_for_the_endpoints_of_a_host_that_is_suspect_for_long(world):
    """After a stall of its link, a silent host keeps its Services for 15 seconds."""
    server, silent, _ = world.machines.values()
    cordon(server.agent, silent.name, True)
    for app in APPS:
        trials._apply(server.agent, deployment_yaml(app, replicas=1))
        trials._apply(server.agent, service_yaml(app))
    world.calm()
    world.steady = False
    world.net.pause(silent.place, 4.0)
    world.net.run(20.0)
    world.stop(silent, power=True)
    world.net.run(1.5)
    for app in APPS:
        trials._apply(server.agent, deployment_yaml(app, replicas=1, image="img:2"))
    world.net.run(10.0)

    snapshot = server.agent.snapshot
    assert silent.name in snapshot.presence.suspect
    listed = [it for slice_ in snapshot.list(EndpointSlice) for it in slice_.endpoints]
    used = {it.target_ref.uid for it in listed if it.conditions.ready}
    assert used.isdisjoint(world.availability.deleted_at)


@pytest.mark.parametrize("seed", seeds(1))
def test_a_pod_counts_again_if_its_deletion_was_lost_with_a_store(world):
    first, second, wiped = world.machines.values()
    trials._apply(first.agent, deployment_yaml("a", replicas=3))
    world.calm()
    world.steady = False
    (box,) = wiped.containers.values()
    world.net.cut({wiped.place}, {first.place, second.place})
    world.net.run(20.0)
    wiped.agent.commit(delete(box.pod), who="trial")
    world.stop(wiped, power=True)
    world.people._replace_disk(wiped, None)
    world.calm()
    assert ready_on(wiped) == {box.key.name}
    judged = world.availability.judged

    trials._apply(first.agent, deployment_yaml("a", replicas=3, image="img:2"))
    world.calm()

    assert world.availability.judged == judged + 3
