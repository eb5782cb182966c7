"""pods/log answers for a pod that is gone, from any host."""

from contextlib import asynccontextmanager

import pytest
import trio.testing

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Create, Delete
from tests.shell.server.streams.ended_logs import DEFAULT, keep
from tests.support.objects.memberkit import node
from tests.support.server.serverkit import serving
from tests.support.server.two_nodes import POD, Way


@asynccontextmanager
async def hosts(folder):
    way = Way()
    async with (
        serving(node="n1", remote=way, state_dir=folder / "1") as near,
        serving(node="n2", remote=way, state_dir=folder / "2", store=near.store) as far,
        trio.open_nursery() as nursery,
    ):
        way.far, way.nursery = far, nursery
        await near.store.commit([node("n1"), node("n2")])
        await trio.testing.wait_all_tasks_blocked()
        yield near, far, way
        nursery.cancel_scope.cancel()


async def get(server, query=""):
    return await (await server.client()).ask("GET", f"{POD}/log?{query}")


async def test_the_last_pod_of_that_name_answers_and_says_that_it_is_gone(tmp_path):
    async with hosts(tmp_path) as (near, far, _):
        keep(near, "older")
        keep(far, "newer", removed_at=2.0)
        answer = await get(near, "follow=true")
        assert (answer.status, answer.body) == (200, b"last\nnewer\n")
        assert "pod web is gone" in answer.headers["warning"]
        assert "container c, which n2 has kept" in answer.headers["warning"]
        assert (await get(near, "previous=true")).body == b"previous\nnewer\n"
        assert (await get(near, "container=d&tailLines=1")).body == b"newer\n"
        assert (await get(near, "container=d&previous=true")).status == 400
        assert (await get(near, "container=../c")).status == 404
        assert (await get(near, "kept=never")).status == 404


async def test_an_earlier_pod_of_that_name_is_found_by_its_uid(tmp_path):
    async with hosts(tmp_path) as (near, far, _):
        keep(far, "older", uid="1-2")
        keep(near, "newer", removed_at=2.0)
        answer = await (await near.client()).ask("GET", f"{POD.replace('web', '1-2')}/log")
        assert (answer.status, answer.body) == (200, b"last\nolder\n")


@pytest.mark.parametrize("is_known", [False, True])
async def test_a_host_that_is_away_is_named(tmp_path, is_known):
    async with hosts(tmp_path) as (near, _, way):
        assert "no host keeps the log" in (await get(near)).json()["message"]
        way.away, way.asked = True, []
        if is_known:
            near.cache.present(NodeLiveness(away={"n2": Away(1_800_000_000.0)}))
        answer = await get(near)
        assert answer.status == 404
        assert "a host that is away: n2" in answer.json()["message"]
        assert way.asked == ([] if is_known else ["n2"])


async def test_a_later_namespace_of_that_name_reads_nothing(tmp_path):
    async with hosts(tmp_path) as (near, far, _):
        keep(far, "secret")
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
        await near.store.commit([Delete(DEFAULT)])
        await near.store.commit([Create(DEFAULT, namespace)])
        await trio.testing.wait_all_tasks_blocked()
        assert [(await get(server)).status for server in (near, far)] == [404, 404]
