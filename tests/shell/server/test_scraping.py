"""What Prometheus discovers and scrapes, and with which permissions."""

import json
import os
from contextlib import asynccontextmanager

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Bind, Create, PutStatus
from edgek.server.context import caught_up
from tests.reference import exchanges
from tests.support.server.prometheus import check
from tests.support.server.rolekit import SIZE, binding, cluster, doc, path, pod, rule
from tests.support.server.scraping import RECORDING, THREE, api_path
from tests.support.server.two_nodes import Way

PROXY = "/api/v1/nodes/{}/proxy/metrics"


async def store(it, document, status):
    meta = document["metadata"]
    key = ObjectKey(document["kind"], meta.get("namespace", ""), meta["name"])
    (written,) = await it.world.store.commit([Create(key, document)])
    if key.kind == "Pod":
        await it.world.store.commit([Bind(key, "n1")])
    await it.world.store.commit([PutStatus(key, status)])
    await caught_up(it.context())
    return written.doc["metadata"]["uid"]


async def add_node(it, number, **status):
    addresses = [{"type": "InternalIP", "address": f"192.0.2.{number}"}]
    await store(it, doc("Node", f"n{number}"), {"addresses": addresses, **status})


async def grant(it, user, *rules):
    await it.put(doc("ClusterRole", user, rules=rules), binding(user, user, ""))


@asynccontextmanager
async def discovered(**options):
    """The node n1, a ServiceAccount, and the user prom, who may only read."""
    async with cluster(**options) as it:
        await add_node(it, 1)
        await it.put(doc("ServiceAccount"))
        slices = rule("get list watch", "endpointslices", "discovery.k8s.io")
        await grant(it, "prom", rule("get list watch", "services endpoints"), slices)
        yield it


async def names(it, user, target):
    return [
        item["metadata"]["name"] for item in (await it.ask(user, "GET", target)).json()["items"]
    ]


async def watch(it, target):
    client = await it.world.client()
    assert (await client.begin("GET", target, headers={"impersonate-user": "prom"})).status == 200
    return client.line


def addresses(document):
    flat = exchanges.flatten(document).values()
    return [value for value in flat if str(value).startswith("192.0.2.")]


# --- Discovery -----------------------------------------------------------------------------------


async def test_a_host_shows_its_port_and_writing_it_back_stores_nothing():
    async with discovered(api_port=7443) as it:
        (node,) = (await it.ask("", "GET", "/api/v1/nodes")).json()["items"]
        assert node["status"]["daemonEndpoints"] == {"kubeletEndpoint": {"Port": 7443}}
        before = it.world.store.get(ObjectKey("Node", "", "n1"))
        for target in ("/api/v1/nodes/n1", "/api/v1/nodes/n1/status"):
            assert await it.code("", "PUT", target, node) == 200
        assert it.world.store.get(ObjectKey("Node", "", "n1")) == before


async def test_the_api_has_the_objects_that_kubernetes_had():
    async with discovered() as it:
        for kind, recorded in json.loads(RECORDING.read_text()).items():
            (listed,) = (await it.ask("prom", "GET", api_path(kind, False))).json()["items"]
            assert exchanges.flatten(listed) == recorded
            assert (await it.ask("", "GET", api_path(kind))).json() == listed


@pytest.mark.parametrize("kind", THREE)
async def test_a_client_that_could_delete_it_does_not_find_it_in_a_list(kind):
    async with discovered() as it:
        await it.put(binding("root", "cluster-admin", ""))
        assert await names(it, "root", api_path(kind, False)) == []
        assert await names(it, "", api_path(kind, False)) == []
        assert await it.code("root", "DELETE", api_path(kind)) == 403
        assert await it.code("vera", "GET", api_path(kind)) == 403
        assert await names(it, "vera", path(doc(kind), False)) == []


@pytest.mark.parametrize("limit", [1, 2, 3, 4])
@pytest.mark.parametrize("others", ["", "a b", "y z", "a b y z"])
async def test_it_is_on_one_page_of_a_list(limit, others):
    async with discovered() as it:
        for name in others.split():
            await it.put(doc("Service", name, "default", spec={"clusterIP": "None"}))
        found, token = [], ""
        while token is not None:
            target = f"/api/v1/services?limit={limit}&continue={token}"
            page = (await it.ask("prom", "GET", target)).json()
            assert len(page["items"]) <= limit
            found += [item["metadata"]["name"] for item in page["items"]]
            token = page["metadata"].get("continue")
        assert found == sorted(["kubernetes", *others.split()])


@pytest.mark.parametrize("kind", ["Endpoints", "EndpointSlice"])
async def test_a_watch_follows_the_nodes(kind):
    async with discovered() as it:
        target = f"{api_path(kind, False)}?watch=1"
        receive = await watch(it, target)
        first = await receive()
        assert (first["type"], addresses(first["object"])) == ("ADDED", ["192.0.2.1"])
        await it.put(doc("ServiceAccount", "changes-nothing"))
        await add_node(it, 2)
        since = first["object"]["metadata"]["resourceVersion"]
        for each in (receive, await watch(it, f"{target}&resourceVersion={since}")):
            event = await each()
            assert event["type"] == "MODIFIED"
            assert addresses(event["object"]) == ["192.0.2.1", "192.0.2.2"]
        await it.put(doc("Service", "kubernetes", "default", spec={"clusterIP": "None"}))
        assert (await receive())["type"] == "DELETED"
        assert await names(it, "prom", api_path(kind, False)) == []


async def test_the_service_needs_no_account():
    async with discovered() as it:
        assert await it.code("", "DELETE", path(doc("ServiceAccount"))) == 200
        receive = await watch(it, "/api/v1/services?watch=1")
        event = await receive()
        assert (event["type"], event["object"]["metadata"]["name"]) == ("ADDED", "kubernetes")


# --- Scraping ------------------------------------------------------------------------------------


async def test_each_permission_opens_only_its_paths():
    async with discovered() as it:
        await grant(it, "url", {"verbs": ["get"], "nonResourceURLs": ["/metrics"]})
        await grant(it, "here", rule("get", "nodes/metrics", resourceNames=["n1"]))
        await grant(it, "there", rule("get", "nodes/metrics nodes/proxy", resourceNames=["n2"]))
        await grant(it, "proxy", rule("get", "nodes/proxy"))
        await it.put(binding("all", "admin", ""))
        targets = ("/metrics", "/metrics/cadvisor", PROXY.format("n1:6443"))
        for user, codes in {
            "url": [200, 403, 403],
            "here": [200, 200, 403],
            "proxy": [403, 403, 200],
            "there": [403, 403, 403],
            "all": [403, 403, 403],
            "nobody": [403, 403, 403],
        }.items():
            assert [await it.code(user, "GET", target) for target in targets] == codes, user


async def test_the_proxy_reaches_the_metrics_of_another_node_and_nothing_else():
    way = Way()
    async with discovered(remote=way) as it, cluster(node="n2") as far:
        way.far, way.nursery = far.world, it.world.nursery
        await add_node(it, 2)
        await grant(it, "proxy", rule("*", "nodes/proxy"))
        answer = await it.ask("proxy", "GET", PROXY.format("n2"))
        assert answer.headers["content-type"].startswith("text/plain; version=0.0.4")
        assert b'kubelet_node_name{node="n2"} 1' in answer.body
        cadvisor = PROXY.format("https:n2:10250") + "/cadvisor"
        assert b'{id="/"}' in (await it.ask("proxy", "GET", cadvisor)).body
        others = ("n2/proxy", "n2/proxy/api/v1/secrets", "n2/proxy/metrics/../api/v1/secrets")
        for rest in (*others, "n2:9100/proxy/metrics", "n3/proxy/metrics"):
            assert await it.code("proxy", "GET", f"/api/v1/nodes/{rest}") == 404, rest
        assert await it.code("proxy", "POST", PROXY.format("n2")) == 405
        assert way.asked == ["n2", "n2"]

        way.away = True
        assert await it.code("proxy", "GET", PROXY.format("n2")) == 503


@pytest.mark.parametrize("host_network", [False, True])
async def test_cadvisor_has_the_labels_that_dashboards_select(monkeypatch, host_network):
    traffic = [("container_network_receive_bytes_total", {"interface": "eth0"}, 5)]
    monkeypatch.setattr("edgek.host.facts.counters.of_network", lambda _pid: traffic)
    async with cluster() as it:
        await add_node(it, 1, capacity={"cpu": "4", "memory": "1Gi"})
        limited = {"resources": {"limits": {"memory": "1Mi"}}}
        state = {"running": {"startedAt": "1970-01-01T00:01:00Z"}}
        status = {
            "containerStatuses": [{"name": "c", "containerID": "podman://f0", "state": state}]
        }
        uid = await store(it, pod(container=limited, hostNetwork=host_network), status)
        await store(it, pod("waits"), {})
        it.world.pod_io.pids[uid] = {"c": os.getpid()}
        text = (await it.ask("", "GET", "/metrics/cadvisor")).body.decode()
    check(text)
    of_pod = f'namespace="shop",pod="x",id="/kubepods/pod{uid}'
    labels = f'{of_pod}/f0",name="f0",container="c",image="app:1"'
    assert f'container_cpu_usage_seconds_total{{{labels},cpu="total"}} ' in text
    assert f"container_spec_memory_limit_bytes{{{labels}}} 1048576\n" in text
    assert f"container_start_time_seconds{{{labels}}} 60.0\n" in text
    assert (f'receive_bytes_total{{{of_pod}",interface="eth0"}} 5\n' in text) != host_network
    assert "\nmachine_cpu_cores 4.0\n" in text
    assert "\nmachine_memory_bytes 1073741824.0\n" in text
    assert "waits" not in text


async def test_a_claim_that_two_pods_use_is_reported_once():
    async with cluster() as it:
        await add_node(it, 1, volumes=[{"name": "v", "usedBytes": 1024}])
        claim = doc("PersistentVolumeClaim", spec={**SIZE, "volumeName": "v"})
        reference = {"namespace": "shop", "name": "x", "uid": await store(it, claim, {})}
        spec = {"capacity": {"storage": "1Mi"}, "claimRef": reference, "hostPath": {"path": "/v"}}
        await store(it, doc("PersistentVolume", "v", spec=spec), {})
        mounts = [{"name": n, "persistentVolumeClaim": {"claimName": n}} for n in ("x", "absent")]
        for name in ("a", "b"):
            await store(it, pod(name, volumes=mounts), {})
        lines = (await it.ask("", "GET", "/metrics")).body.decode().splitlines()
    assert [line for line in lines if line.startswith("kubelet_volume")] == [
        f'kubelet_volume_stats_{name}_bytes{{namespace="shop",persistentvolumeclaim="x"}} {value}'
        for name, value in (("capacity", 1 << 20), ("used", 1024), ("available", 1023 << 10))
    ]
