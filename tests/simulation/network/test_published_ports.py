"""A Compose service's published ports return to a host that takes its time to start pods."""

import json

import pytest

from edgek.controllers.storage import switch
from edgek.procedures.failover import report
from edgek.projects.recovery import displaced, move_plan, moved_pods
from edgek.status.reports import failover_reports
from tests.simulation.cluster import pods
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.cluster.world import small_limits
from tests.simulation.seeds import seeds
from tests.support.objects.compose import PORTS, service, web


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


@pytest.mark.parametrize("seed", seeds(3))
def test_after_a_failover_a_move_brings_a_service_without_data_home(seed):
    world = _fair(seed, 2)
    spare = world.machines["n2"].agent
    _apply(spare, service(PORTS))
    _apply(
        spare, json.dumps(web("x-edgek: {host: a.test, port: 80, tls: false}").docs["Ingress/web"])
    )
    world.net.run(30)
    world.steady = False
    world.stop(world.machines["n1"], power=True)
    world.net.run(world.rng.uniform(20, 60))
    spare.commit(*switch.replace(spare.snapshot.on_node("n1")), who="person")  # as a failover does
    world.net.run(2)
    said = " ".join(report.result_lines(failover_reports.document("n1", (), spare.snapshot)))
    for words in ("default/web (port 8080) has changed", "routes' host names", "move --back n1"):
        assert words in said

    world.start(world.machines["n1"])
    world.net.run(40)
    assert serving(world) == ["n2"]
    agent = world.rng.choice(world.agents)
    assert displaced.projects("n1", agent.snapshot) == ["default"]
    plan = move_plan.of("default", "n1", "", agent.snapshot)
    writes = moved_pods.replace_strays(plan, agent.snapshot, agent.wall(), agent.name)
    agent.commit(*writes, who="person")
    world.net.run(40)
    assert serving(world) == ["n1"]
    assert not displaced.projects("n1", agent.snapshot)
