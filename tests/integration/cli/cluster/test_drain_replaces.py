"""`edgek drain` starts replacements first, with the real server and controllers."""

import time

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete, PutStatus
from edgek.controllers.runtime import task as runtime
from edgek.controllers.scheduler import controller as scheduler
from edgek.controllers.workloads import deployment, replicaset
from edgek.server import routes
from tests.integration.cli.cluster.draining import RUNNING, Cluster
from tests.support.benches.spreading import app
from tests.support.objects.memberkit import node
from tests.support.objects.storagekit import on
from tests.support.server.serverkit import serving


class Site(Cluster):
    def pods(self, where):
        docs = self.world.store.list("Pod").docs
        return [doc["metadata"] for doc in docs if doc["spec"].get("nodeName") == where]

    async def start(self, where, count=1):
        """The node's agent: its pods become ready."""
        await self.until(lambda: len(self.pods(where)) == count)
        for meta in self.pods(where):
            key = ObjectKey("Pod", "default", meta["name"])
            await self.world.store.commit([PutStatus(key, RUNNING)])


@pytest.fixture
async def edgek(tmp_path):
    """`web` and `bound` run on n1, and only `web` could run on n2."""
    async with serving() as world:
        await world.store.commit([node("n1")])
        controllers = [deployment.CONTROLLER, replicaset.make("n1"), scheduler.make("n1")]
        await world.nursery.start(runtime.run, controllers, world.cache, world.store, time.time)
        site = Site(world, tmp_path)
        apps = app("web"), app("bound", **on("n1"))
        await site("apply", "-f", "-", stdin="---\n".join(apps).encode())
        await site.start("n1", 2)
        await world.store.commit([node("n2")])
        yield site


async def test_the_replacement_comes_first_and_the_evictions_last(edgek):
    bound, web = sorted(edgek.names())
    plan = await edgek("drain", "n1", "--dry-run")
    assert f"pod/{bound} evicted (dry run)\npod/{web} replaced first (dry run)\n" in plan
    assert not edgek.pods("n2")

    edgek.world.nursery.start_soon(edgek.start, "n2")
    edgek.world.nursery.start_soon(edgek.end)
    out = await edgek("drain", "n1")

    (new,) = edgek.pods("n2")
    assert out.splitlines()[1:] == [
        f"pod/{web} is moving to n2, as {new['name']}",
        f"pod/{web} replaced",
        f"pod/{bound} evicted",
        "node/n1 drained",
        "Warning: no other host can take deployment default/bound, so it is down until you run: "
        "edgek uncordon n1",
    ]


async def test_a_late_replacement_stops_the_drain_and_a_repetition_takes_it_up(edgek):
    before = edgek.names()
    out = await edgek("drain", "n1", "--timeout=1s", code=1)
    (new,) = edgek.pods("n2")
    assert f"its replacement {new['name']} on n2 is not ready" in out
    assert f"edgek why pod/{new['name']} -n default" in out
    assert edgek.names() == {*before, new["name"]}

    edgek.world.nursery.start_soon(edgek.end)
    assert "node/n1 drained" in await edgek("drain", "n1", "--timeout=1s", "--force")
    assert not edgek.pods("n1")
    assert edgek.pods("n2") == [new]


async def test_the_grace_period_also_holds_for_a_replaced_pod(edgek):
    async def end_when_shortened():
        def is_short():
            return all(meta.get("deletionGracePeriodSeconds") == 7 for meta in edgek.pods("n1"))

        await edgek.until(is_short)
        for meta in edgek.pods("n1"):
            await edgek.world.store.commit([Delete(ObjectKey("Pod", "default", meta["name"]))])

    edgek.world.nursery.start_soon(edgek.start, "n2")
    edgek.world.nursery.start_soon(end_when_shortened)
    assert "node/n1 drained" in await edgek("drain", "n1", "--grace-period=7", "--timeout=20s")


async def test_the_page_starts_the_replacement_first_too(edgek):
    client = await edgek.world.client()
    await client.begin("POST", "/apis/edgek.dev/v1/drain/nodes/-/n1")
    await client.line()
    assert (await client.line())["state"] == "Moving"
    assert not edgek.names(leaving=True)
    await edgek.start("n2")
    assert (await client.line())["text"].endswith(" replaced")


async def test_no_replacement_starts_for_a_node_that_is_not_cordoned(edgek):
    client, web = await edgek.world.client(), max(edgek.names())
    answer = await client.ask("POST", f"/apis/edgek.dev/v1/replacements/default/{web}")
    assert (answer.status, edgek.pods("n2")) == (409, [])


async def test_an_agent_of_the_last_release_evicts_and_the_command_says_so(edgek, monkeypatch):
    parse = routes.parse
    monkeypatch.setattr(routes, "parse", lambda m, at: parse(m, at.replace("replacements", "new")))
    edgek.world.nursery.start_soon(edgek.end)
    out = await edgek("drain", "n1")
    assert out.count("too old to start replacements first") == 1
    assert out.count(" evicted\n") == 2
