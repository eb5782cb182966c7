"""`edgek rebalance`, with the real server and controllers."""

import time
from collections import Counter

import pytest

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.runtime import task as runtime
from edgek.controllers.scheduler import controller as scheduler
from edgek.controllers.workloads import deployment, moves, rebalancing, replicaset
from tests.integration.cli.helpers import run_pods
from tests.support.benches.spreading import SCRATCH, app, policy
from tests.support.objects.memberkit import node
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving


@pytest.fixture
async def world(monkeypatch):
    monkeypatch.setattr(moves, "STABLE_S", 0.0)
    async with serving() as world:
        await world.store.commit([node("n1")])
        controllers = [deployment.CONTROLLER, replicaset.make("n1"), scheduler.make("n1")]
        await world.nursery.start(runtime.run, controllers, world.cache, world.store, time.time)
        world.nursery.start_soon(run_pods, world.store)
        yield world


def places(world):
    pods = (d for d in world.store.list("Pod").docs if not d["metadata"].get("deletionTimestamp"))
    return Counter((d["metadata"]["labels"]["app"], d["spec"].get("nodeName")) for d in pods)


async def test_it_lists_the_moves_and_makes_them_once(world, tmp_path):
    edgek = Edgek(world, tmp_path)
    exempt = policy(selector={"matchLabels": {"app": "fixed"}}, rebalance=False)
    apps = (app("web", 4), app("cache", 2, volumes=SCRATCH), app("fixed", 2), exempt)
    await edgek("apply", "-f", "-", stdin="\n---\n".join(apps).encode())
    for name in ("web", "cache", "fixed"):
        await edgek("rollout", "status", f"deploy/{name}")
    await world.store.commit([node("n2")])
    before = places(world)

    plan = await edgek("rebalance", "--dry-run")
    assert plan.count("would move ") == plan.count("from n1 to n2") == 2
    assert "it has data on its node" in plan
    assert 'no namespace "other"' in await edgek("rebalance", "-n", "other", code=1)
    await edgek("create", "namespace", "other")
    assert await edgek("rebalance", "-n", "other") == "no pod was moved\n"
    assert places(world) == before

    assert (await edgek("rebalance")).count("from n1 to n2") == 2
    assert places(world) == {**before, ("web", "n1"): 2, ("web", "n2"): 2}
    assert (await edgek("events")).count("Moving pod web-") == 2

    world.cache.present(NodeLiveness(away={"n2": Away(time.time())}))
    assert "no pod moves while members are unreachable: n2" in await edgek("rebalance", code=1)


async def test_it_does_not_deny_a_move_that_it_has_waited_for(world, tmp_path, monkeypatch):
    waits = iter([("a pod is moving to n2", 300.0)])
    monkeypatch.setattr(rebalancing, "waiting", lambda *_: next(waits, ("", 0.0)))
    told = await Edgek(world, tmp_path)("rebalance")
    assert told == "waiting: a pod is moving to n2\nno pod is left to move\n"
