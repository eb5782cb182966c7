"""What kubectl relies on beyond the plain verbs."""

from __future__ import annotations

import trio
import trio.testing

from edgek.api.core import Service
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Allocate, Delete
from edgek.errors import NotFound
from edgek.server.rest import allocation_wait
from edgek.server.rest.write import DELETE_ATTEMPTS_MAX
from tests.shell.server.documents import MAPS, config_map, deployment
from tests.support.objects.memberkit import member
from tests.support.server.serverkit import serving

SERVICES = "/api/v1/namespaces/default/services"
APPLY = {"content-type": "application/apply-patch+yaml"}


def service(*ports, **spec):
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
            "spec": {"type": "NodePort", "ports": list(ports), **spec}}  # fmt: skip


async def test_node_ports_go_with_their_ports_whoever_writes():
    web, metrics = {"name": "web", "port": 80, "nodePort": 30080}, {"name": "metrics", "port": 9100}
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", SERVICES, service(web))
        more = service({**metrics, "nodePort": 30910}, {"name": "web", "port": 80})
        items = {"items": [more]}
        dry = await client.ask("POST", "/apis/edgek.dev/v1/apply", items | {"dryRun": True})
        await client.ask("POST", "/apis/edgek.dev/v1/apply", items)
        found = (await client.ask("GET", f"{SERVICES}/web")).json()["spec"]["ports"]
        assert [p["nodePort"] for p in found] == [30910, 30080]
        assert dry.json()["items"][0]["after"]["spec"]["ports"] == found
        swapped = {
            "spec": {"ports": [{**found[0], "nodePort": 30080}, {**found[1], "nodePort": 30910}]}
        }
        answer = await client.ask("PATCH", f"{SERVICES}/web", swapped)
        assert [p["nodePort"] for p in answer.json()["spec"]["ports"]] == [30080, 30910]


async def test_a_namespace_that_always_exists_is_not_emptied_by_deleting_it():
    async with serving() as world:
        client = await world.client()
        for path in ("/api/v1/namespaces/default", "/api/v1/namespaces"):
            answer = await client.ask("DELETE", path)
            assert answer.status == 403
            assert "this namespace may not be deleted" in answer.json()["message"]


async def test_a_collection_is_deleted_though_one_of_it_goes_by_itself(monkeypatch):
    async with serving() as world:
        client = await world.client()
        for name in ("a", "b", "c"):
            await client.ask("POST", MAPS, config_map(name))
        commit, once = world.store.commit, [ObjectKey("ConfigMap", "default", "b")]

        async def late(writes):
            while once:
                await commit([Delete(once.pop())])
            return await commit(writes)

        monkeypatch.setattr(world.store, "commit", late)
        answer = await client.ask("DELETE", MAPS)
        assert [d["metadata"]["name"] for d in answer.json()["items"]] == ["a", "c"]
        assert (await client.ask("GET", MAPS)).json()["items"] == []


async def test_a_server_side_dry_run_shows_what_an_apply_would_leave():
    async with serving() as world:
        client = await world.client()
        stated = service({"port": 80})
        path = f"{SERVICES}/web?fieldManager=me"
        await client.ask("PATCH", path, stated, headers=APPLY)
        await client.ask("PATCH", f"{SERVICES}/web", {"metadata": {"annotations": {"by": "other"}}})
        now = (await client.ask("GET", f"{SERVICES}/web")).json()
        dry = await client.ask("PATCH", f"{path}&dryRun=All", stated, headers=APPLY)
        assert dry.json() == now


async def test_a_patch_that_cannot_be_done_says_which_operation_and_why():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", "/apis/apps/v1/namespaces/default/deployments", deployment())
        answer = await client.ask(
            "PATCH", "/apis/apps/v1/namespaces/default/deployments/web",
            [{"op": "remove", "path": "/spec/nothing"}],
            headers={"content-type": "application/json-patch+json"},
        )  # fmt: skip
        (cause,) = answer.json()["details"]["causes"]
        assert cause["field"] == "operation 0 on /spec/nothing"


async def test_a_kind_without_a_schema_is_no_failure_of_the_command():
    """kubectl asks version 2 for a List, and gives up at a 404."""
    async with serving() as world:
        answer = await (await world.client()).ask("GET", "/openapi/v2")
        assert (answer.status, answer.body) == (200, b"\x0a\x032.0")
        strategies = (await (await world.client()).ask("GET", "/openapi/v3/apis/apps/v1")).json()
        spec = strategies["components"]["schemas"]["io.k8s.api.apps.v1.DeploymentSpec"]
        assert spec["properties"]["strategy"]["x-kubernetes-patch-strategy"] == "retainKeys"


async def test_whoever_makes_a_service_is_told_its_address():
    async with serving() as world:
        client = await world.client()

        async def give():
            with world.cache.changes((Service,)) as changes:
                key = ObjectKey("Service", "default", "web")
                while world.store.get(key) is None:
                    await changes.wait()
                fields = {"spec.clusterIP": "10.43.0.9", "spec.ports.0.nodePort": 30080}
                await world.store.commit([Allocate(key, fields)])

        for n, (method, path, body) in enumerate([
            ("POST", SERVICES, service({"port": 80})),
            ("POST", "/apis/edgek.dev/v1/apply", {"items": [service({"port": 80})]}),
        ]):  # fmt: skip
            async with trio.open_nursery() as nursery:
                nursery.start_soon(give)
                await trio.testing.wait_all_tasks_blocked()
                answer = await client.ask(method, path, body)
            assert answer.status == (201, 200)[n]
            made = (await client.ask("GET", f"{SERVICES}/web")).json()
            assert made["spec"]["clusterIP"] == "10.43.0.9"
            assert n or answer.json() == made
            await client.ask("DELETE", f"{SERVICES}/web")


async def test_an_answer_does_not_wait_for_ever_for_an_address(monkeypatch):
    monkeypatch.setattr(allocation_wait, "ALLOCATION_WAIT_S", 0.01)
    async with serving() as world:
        answer = await (await world.client()).ask("POST", SERVICES, service({"port": 80}))
        assert (answer.status, answer.json()["spec"].get("clusterIP")) == (201, None)


async def test_a_node_whose_host_is_there_cannot_be_deleted():
    """Its host would make it again, without its cordon and its labels."""
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
    async with serving() as world:
        client = await world.client()
        assert (await client.ask("POST", "/api/v1/nodes", node)).status == 201
        await world.store.commit([member("n1")])
        assert (await client.ask("DELETE", "/api/v1/nodes")).status == 403
        answer = await client.ask("DELETE", "/api/v1/nodes/n1")
        assert (answer.status, "edgek node remove n1" in answer.json()["message"]) == (403, True)
        world.cache.present(NodeLiveness(away={"n1": Away(0.0)}))
        assert (await client.ask("DELETE", "/api/v1/nodes/n1")).status == 200


async def test_a_collection_that_never_holds_still_is_given_up(monkeypatch):
    async with serving() as world:
        client, tried = await world.client(), []
        await client.ask("POST", MAPS, config_map("a"))

        async def gone(writes):
            tried.append(writes)
            raise NotFound("delete ConfigMap default/b: not found")

        monkeypatch.setattr(world.store, "commit", gone)
        assert (await client.ask("DELETE", MAPS)).status == 404
        assert len(tried) == DELETE_ATTEMPTS_MAX
