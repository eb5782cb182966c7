"""Answers have Kubernetes' defaults, and what is stored does not."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.quantity import Quantity
from edgek.cluster.store.api import PutStatus
from tests.reference.exchanges import JSON_PATCH, collection, sample
from tests.support.objects.memberkit import node
from tests.support.server.serverkit import serving

KEY = ObjectKey("Deployment", "default", "sample")
PATH = f"{collection('Deployment')}/sample"
SPELLINGS = """0.5=500m 1.5Gi=1536Mi 1024Mi=1Gi 1000M=1G 1000000=1M 1024=1024 0.0=0 2.0=2 0.5Ki=512
    1e3=1e3 12e4=120e3 1E=1E 1Ei=1Ei -1.5=-1500m 0.1n=1n 1500Ki=1500Ki"""


@pytest.fixture
async def world():
    async with serving() as world:
        yield world


@pytest.mark.parametrize("pair", SPELLINGS.split())
def test_canonical_quantities(pair):
    text, canonical = pair.split("=")
    assert Quantity.parse(text).canonical() == canonical


async def test_an_edit_stores_only_what_was_edited(world):
    client = await world.client()
    read = (await client.ask("POST", collection("Deployment"), sample("Deployment"))).json()
    (before,) = world.store.get(KEY)["spec"]["template"]["spec"]["containers"]
    spec = read["spec"]["template"]["spec"]
    assert spec["containers"][0]["resources"] == {"requests": {"cpu": "100m"}}
    spec["containers"].insert(0, {"name": "new", "image": "x"})
    assert (await client.ask("PUT", PATH, read)).status == 200
    stored = world.store.get(KEY)["spec"]["template"]["spec"]
    assert stored["containers"][1] == before
    assert before["resources"] == {"requests": {"cpu": "0.1"}}
    assert "securityContext" not in stored


async def test_a_patch_can_refer_to_a_default(world):
    client = await world.client()
    await client.ask("POST", collection("Deployment"), sample("Deployment"))
    add = [{"op": "add", "path": "/spec/template/spec/securityContext/runAsUser", "value": 7}]
    answer = await client.ask("PATCH", PATH, add, headers={"content-type": JSON_PATCH})
    assert answer.json()["spec"]["template"]["spec"]["securityContext"] == {"runAsUser": 7}
    await client.ask("POST", collection("Job"), sample("Job"))
    other = (await client.ask("GET", f"{collection('Job')}/sample")).json()
    assert other["spec"]["template"]["spec"]["securityContext"] == {}


async def test_a_node_has_a_lease_and_heartbeats_but_leases_cannot_be_written(world):
    ready = {"type": "Ready", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    await world.store.commit([node("n1")])
    await world.store.commit([PutStatus(ObjectKey("Node", "", "n1"), {"conditions": [ready]})])
    client = await world.client()
    (shown,) = (await client.ask("GET", "/api/v1/nodes/n1")).json()["status"]["conditions"]
    assert shown["lastHeartbeatTime"] == ready["lastTransitionTime"]
    leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
    lease = (await client.ask("GET", f"{leases}/n1")).json()
    assert lease["spec"]["holderIdentity"] == "n1"
    assert (await client.ask("GET", f"{leases}/other")).status == 404
    assert (await client.ask("PUT", f"{leases}/n1", lease)).status == 404
    assert (await client.ask("POST", leases, lease)).status == 404


async def test_both_event_groups_show_the_same_events(world):
    client = await world.client()
    new = collection("Event-events.k8s.io")
    series = {"count": 3, "lastObservedTime": "2026-01-02T00:00:00.500000Z"}
    await client.ask("POST", new, {**sample("Event-events.k8s.io"), "series": series})
    (core,) = (await client.ask("GET", collection("Event"))).json()["items"]
    assert (core["message"], core["count"]) == ("It started.", 3)
    for name, count in (("web", 1), ("other", 0)):
        found = await client.ask("GET", f"{new}?fieldSelector=regarding.name={name}")
        assert len(found.json()["items"]) == count
    assert (await client.ask("GET", "/apis/events.k8s.io/v1/pods")).status == 404
