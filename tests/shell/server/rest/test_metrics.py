"""What pods and nodes use, over the API: this node's own, and the other members'."""

from __future__ import annotations

from tests.shell.server.rest.measured_nodes import two
from tests.support.server.serverkit import serving

ROOT = "/apis/metrics.k8s.io/v1beta1"


async def ask(world, path):
    answer = await (await world.client()).ask("GET", ROOT + path)
    return answer.status, answer.json()


async def test_pods_of_every_node():
    async with two() as (near, _):
        status, said = await ask(near, "/namespaces/default/pods")
        assert (status, said["kind"]) == (200, "PodMetricsList")
        here, there = said["items"]
        assert here["metadata"]["name"] == "on-n1"
        assert here["containers"] == [
            {"name": "c", "usage": {"cpu": "250000000n", "memory": "1024Ki"}}
        ]
        assert "annotations" not in here["metadata"]
        assert there["metadata"]["annotations"] == {"edgek.dev/memory": "summed-from-processes"}
        assert "silent" not in said
        assert (await ask(near, "/pods?labelSelector=at%3Dn2"))[1]["items"] == [there]
        assert (await ask(near, "/namespaces/other/pods"))[1]["items"] == []
        assert await ask(near, "/namespaces/default/pods/on-n2") == (200, there)
        assert (await ask(near, "/namespaces/default/pods/none"))[0] == 404


async def test_nodes_and_one_that_is_away():
    async with two() as (near, way):
        _, said = await ask(near, "/nodes")
        uses = {item["metadata"]["name"]: item["usage"]["cpu"] for item in said["items"]}
        assert uses == {"n1": "250000000n", "n2": "1500000000n"}
        way.away = True
        _, said = await ask(near, "/nodes")
        assert [item["metadata"]["name"] for item in said["items"]] == ["n1"]
        assert [node["node"] for node in said["silent"]] == ["n2"]


async def test_clients_find_the_group():
    async with serving() as world:
        client = await world.client()
        groups = (await client.ask("GET", "/apis")).json()["groups"]
        assert "metrics.k8s.io" in {group["name"] for group in groups}
        listed = (await client.ask("GET", ROOT)).json()
        assert [r["kind"] for r in listed["resources"]] == ["NodeMetrics", "PodMetrics"]
        assert (await client.ask("GET", f"{ROOT}/services")).status == 404
        assert (await client.ask("DELETE", f"{ROOT}/nodes/n1")).status == 405


async def test_prometheus_reads_a_page():
    async with serving() as world:
        answer = await (await world.client()).ask("GET", "/metrics")
        assert answer.headers["content-type"] == "text/plain; version=0.0.4; charset=utf-8"
        assert b'edgek_info{node="n1"' in answer.body
        assert b"\nedgek_api_requests_total " in answer.body
        assert (await (await world.client()).ask("POST", "/metrics")).status == 405
