"""pods/ephemeralcontainers: what may be added to a pod that runs."""

from __future__ import annotations

from edgek.api.meta import ObjectKey
from tests.support.server.serverkit import serving

POD = "/api/v1/namespaces/default/pods/web"
STRATEGIC = {"content-type": "application/strategic-merge-patch+json"}
DEBUGGER = {"name": "d", "image": "x:1", "targetContainerName": "c", "stdin": True}


async def add(client, *containers):
    body = {"spec": {"ephemeralContainers": list(containers)}}
    return await client.ask("PATCH", f"{POD}/ephemeralcontainers", body, headers=STRATEGIC)


async def test_containers_are_added_and_stay():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"})
        first = await add(client, DEBUGGER)
        assert first.status == 200, first.json()
        second = await add(client, {"name": "e", "image": "x:2"})
        found = second.json()["spec"]["ephemeralContainers"]
        assert sorted(c["name"] for c in found) == ["d", "e"]
        assert found[0]["imagePullPolicy"] == "IfNotPresent"
        changed = await add(client, {**DEBUGGER, "image": "y:1"})
        assert (changed.status, "cannot be changed" in changed.json()["message"]) == (422, True)
        doc = world.store.get(ObjectKey("Pod", "default", "web"))
        assert doc["status"]["phase"] == "Running"
        page = await client.ask("GET", "/apis/edgek.dev/v1/describe/pods/default/web")
        assert "Ephemeral Containers:\n  d:\n" in page.body.decode()


async def test_a_server_side_apply_adds_a_container():
    async with serving() as world:
        client, headers = await world.client(), {"content-type": "application/apply-patch+yaml"}
        await world.put_pod(status={"phase": "Running"})
        await add(client, DEBUGGER)
        body = {"spec": {"ephemeralContainers": [{"name": "e", "image": "x:2"}]}}
        answer = await client.ask(
            "PATCH", f"{POD}/ephemeralcontainers?fieldManager=m", body, headers=headers
        )
        assert [c["name"] for c in answer.json()["spec"]["ephemeralContainers"]] == ["d", "e"]


async def test_a_write_without_containers_changes_nothing():
    async with serving() as world:
        client, path = await world.client(), f"{POD}/ephemeralcontainers"
        await world.put_pod(status={"phase": "Running"})
        read = (await client.ask("GET", path)).json()
        assert (await client.ask("PUT", path, read)).json() == read
        for body in ({"spec": 3}, {"metadata": 3}):
            assert (await client.ask("PATCH", path, body, headers=STRATEGIC)).status == 400


async def test_what_cannot_be_added():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"})
        for container, words in (
            ({**DEBUGGER, "targetContainerName": "none"}, "no container named"),
            ({**DEBUGGER, "name": "c"}, "used twice"),
            ({**DEBUGGER, "ports": [{"containerPort": 1}]}, "cannot be set for an ephemeral"),
            ({**DEBUGGER, "imagee": "x"}, "unknown field"),
        ):
            answer = await add(client, container)
            assert (answer.status, words in answer.json()["message"]) == (422, True), answer.json()


async def test_an_ordinary_write_neither_adds_nor_takes_away():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"})
        body = {"spec": {"ephemeralContainers": [DEBUGGER]}}
        assert (await client.ask("PATCH", POD, body, headers=STRATEGIC)).status == 422
        await add(client, DEBUGGER)
        doc = (await client.ask("GET", POD)).json()
        doc["metadata"]["labels"] = {"a": "b"}
        assert (await client.ask("PUT", POD, doc)).status == 200
        assert (await client.ask("GET", POD)).json()["spec"]["ephemeralContainers"]
