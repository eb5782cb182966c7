"""Nodes whose host is away, as the API tells them: get, list, tables, watches, describe."""

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from tests.support.objects.memberkit import node
from tests.support.server.serverkit import serving

NODES = "/api/v1/nodes"
TABLE = {"accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}
AWAY = NodeLiveness(away={"n2": Away(1_800_000_000.0)})


def ready(doc):
    return next(c["status"] for c in doc["status"]["conditions"] if c["type"] == "Ready")


async def test_every_way_to_read_a_node_says_that_its_host_is_away():
    async with serving() as world:
        await world.store.commit([node("n1"), node("n2")])
        world.cache.present(AWAY)
        client = await world.client()
        assert ready((await client.ask("GET", f"{NODES}/n2")).json()) == "Unknown"
        listed = (await client.ask("GET", NODES)).json()["items"]
        assert [ready(doc) for doc in listed] == ["True", "Unknown"]
        paged = (await client.ask("GET", f"{NODES}?limit=5")).json()["items"]
        assert [ready(doc) for doc in paged] == ["True", "Unknown"]
        rows = (await client.ask("GET", NODES, headers=TABLE)).json()["rows"]
        assert [row["cells"][1] for row in rows] == ["Ready", "Unknown"]
        said = await client.ask("GET", "/apis/edgek.dev/v1/describe/nodes/-/n2")
        assert b"NodeStatusUnknown" in said.body
        why = (await client.ask("GET", "/apis/edgek.dev/v1/why/nodes/-/n2")).json()
        assert why["settled"]["reason"] == "node n2 is away since 2027-01-15T08:00:00Z"
        assert "no contact since" in "\n".join(why["lines"])
        stored = world.store.get(ObjectKey("Node", "", "n2"))
        assert ready(stored) == "True"


async def test_a_watch_of_nodes_tells_when_a_host_goes_and_comes_back():
    async with serving() as world:
        await world.store.commit([node("n1"), node("n2")])
        client = await world.client()
        since = world.store.revision()
        await client.begin("GET", f"{NODES}?watch=true&resourceVersion={since}")
        for presence, status in ((AWAY, "Unknown"), (NodeLiveness(), "True")):
            await trio.testing.wait_all_tasks_blocked(0.01)
            world.cache.present(presence)
            with trio.fail_after(5):
                event = await client.line()
            assert event["type"] == "MODIFIED"
            assert (event["object"]["metadata"]["name"], ready(event["object"])) == ("n2", status)


async def test_a_watch_that_begins_with_what_exists_begins_with_the_truth():
    async with serving() as world:
        await world.store.commit([node("n2")])
        world.cache.present(AWAY)
        client = await world.client()
        await client.begin("GET", f"{NODES}?watch=true")
        with trio.fail_after(5):
            assert ready((await client.line())["object"]) == "Unknown"
            patch = {"metadata": {"labels": {"a": "b"}}}
            other = await world.client()
            await other.ask("PATCH", f"{NODES}/n2", patch)
            event = await client.line()
        assert (event["object"]["metadata"]["labels"]["a"], ready(event["object"])) == (
            "b",
            "Unknown",
        )
        stored = world.store.get(ObjectKey("Node", "", "n2"))
        assert ready(stored) == "True", "a write is never based on what is shown"


async def test_a_watch_of_other_kinds_hears_nothing_of_it():
    async with serving() as world:
        client = await world.client()
        await client.begin(
            "GET", f"/api/v1/namespaces?watch=true&resourceVersion={world.store.revision()}"
        )
        world.cache.present(AWAY)
        other = await world.client()
        await other.ask("POST", "/api/v1/namespaces", {"metadata": {"name": "new"}})
        with trio.fail_after(5):
            assert (await client.line())["object"]["metadata"]["name"] == "new"


PODS = "/api/v1/namespaces/default/pods"
RUNNING = {
    "phase": "Running", "conditions": [{"type": "Ready", "status": "True"}],
    "containerStatuses": [{"name": "c", "ready": True, "state": {"running": {}}}],
}  # fmt: skip


async def test_nobody_knows_of_the_pods_of_a_host_that_is_away():
    async with serving() as world:
        await world.put_pod("here", node="n1", status=RUNNING)
        await world.put_pod("there", node="n2", status=RUNNING)
        client, watching = await world.client(), await world.client()
        await watching.begin("GET", f"{PODS}?watch=true&resourceVersion={world.store.revision()}")
        await trio.testing.wait_all_tasks_blocked(0.01)
        world.cache.present(AWAY)
        listed = (await client.ask("GET", PODS)).json()["items"]
        assert [ready(doc) for doc in listed] == ["True", "Unknown"]
        rows = (await client.ask("GET", PODS, headers=TABLE)).json()["rows"]
        assert [row["cells"][2] for row in rows] == ["Running", "Unknown"]
        for presence, status in ((None, "Unknown"), (NodeLiveness(), "True")):
            if presence is not None:
                world.cache.present(presence)
            with trio.fail_after(5):
                event = await watching.line()
            assert event["object"]["metadata"]["name"] == "there"
            assert ready(event["object"]) == status
