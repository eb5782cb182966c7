"""What tests/reference cannot record of lists, fieldValidation and finalize: edgek's own limits."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate, Create, PutStatus
from edgek.controllers.admission.chain import controller_writes
from tests.reference.exchanges import collection, sample
from tests.support.server.serverkit import serving

MAPS, PODS = collection("ConfigMap"), collection("Pod")
APPLY = {"content-type": "application/apply-patch+yaml"}


async def test_pages_survive_a_change_of_status_but_an_exact_list_expires():
    async with serving() as world:
        client = await world.client()
        for name in "ab":
            await client.ask("POST", PODS, sample("Pod", name))
        first = (await client.ask("GET", f"{PODS}?limit=1")).json()["metadata"]
        exact = f"{PODS}?resourceVersionMatch=Exact&resourceVersion="
        await client.ask("POST", PODS, sample("Pod", "c"))
        assert len((await client.ask("GET", exact + first["resourceVersion"])).json()["items"]) == 2
        for name in "bc":
            key = ObjectKey("Pod", "default", name)
            await world.store.commit([PutStatus(key, {"phase": "Running"})])
        rest = (await client.ask("GET", f"{PODS}?continue={first['continue']}")).json()
        assert [pod["metadata"]["name"] for pod in rest["items"]] == ["b"]
        for revision in (first["resourceVersion"], "1"):
            assert (await client.ask("GET", exact + revision)).status == 410


async def test_a_later_page_shows_nothing_of_another_namespace():
    async with serving() as world:
        client, other = (
            await world.client(),
            collection("ConfigMap").replace("default", "kube-system"),
        )
        for path, name in ((MAPS, "a"), (MAPS, "b"), (other, "c")):
            await client.ask("POST", path, sample("ConfigMap", name))
        token = (await client.ask("GET", f"{MAPS}?limit=1")).json()["metadata"]["continue"]
        assert (await client.ask("DELETE", f"{other}/c")).status == 200
        rest = (await client.ask("GET", f"{MAPS}?continue={token}")).json()
        assert [doc["metadata"]["name"] for doc in rest["items"]] == ["b"]


async def test_only_what_nobody_knows_is_dropped_and_only_on_request():
    async with serving() as world:
        client, pod = await world.client(), sample("Pod")
        assert (await client.ask("POST", PODS, {**pod, "colour": "blue"})).status == 422
        pod["spec"]["resourceClaims"] = [{"name": "gpu"}]
        refused = await client.ask("POST", f"{PODS}?fieldValidation=Ignore", pod)
        assert "does not implement" in refused.json()["message"]
        newer = {**sample("ConfigMap"), "newer": 1}
        await world.store.commit([Create(ObjectKey("ConfigMap", "default", "sample"), newer)])
        patched = await client.ask("PATCH", f"{MAPS}/sample?fieldValidation=Warn", {"colour": 1})
        assert (patched.json()["newer"], "colour" in patched.json()) == (1, False)


async def test_finalize_leaves_the_finalizers_that_it_did_not_set():
    async with serving() as world:
        client, doc = await world.client(), sample("Namespace")
        doc["metadata"]["finalizers"] = held = ["example.org/mine", "kubernetes"]
        await client.ask("POST", "/api/v1/namespaces", doc)
        path = "/api/v1/namespaces/sample"
        for left in (held, held[:1]):
            answer = await client.ask("PUT", f"{path}/finalize", {"spec": {"finalizers": []}})
            assert answer.json()["metadata"]["finalizers"] == left
            await client.ask("DELETE", path)


async def test_a_mistake_in_a_scale_does_not_scale_to_zero():
    async with serving() as world:
        client, path = await world.client(), f"{collection('Deployment')}/web/scale"
        await client.ask("POST", collection("Deployment"), sample("Deployment", "web"))
        extra = {"spec": {"replicas": 2, "typo": 1}}
        assert "spec.typo" in (await client.ask("PUT", path, extra)).headers["warning"]
        assert (await client.ask("PUT", f"{path}?fieldValidation=Strict", extra)).status == 422
        assert (await client.ask("PUT", path, {"spec": {"replica": 3}})).status == 422
        assert (await client.ask("PUT", path, {"kind": "ConfigMap"})).status == 400
        applied = f"{path}?fieldManager=m&force=true"
        assert (
            "spec.typo"
            in (await client.ask("PATCH", applied, extra, headers=APPLY)).headers["warning"]
        )
        assert (
            await client.ask("PATCH", applied, {"spec": {"replica": 3}}, headers=APPLY)
        ).status == 422
        whole, strict = sample("Deployment", "web"), f"{applied}&fieldValidation=Strict"
        whole["spec"]["replicas"] = 2
        assert (await client.ask("PATCH", strict, whole, headers=APPLY)).status == 200
        assert (await client.ask("GET", path)).json()["spec"] == {"replicas": 2}
        zero = await client.ask("PUT", path, {"kind": "Scale", "spec": {}})
        assert zero.json()["spec"] == {"replicas": 0}


@pytest.mark.parametrize("kind", ["Node", "PersistentVolume", "EndpointSlice"])
async def test_what_a_controller_stored_is_not_changed_by_writing_it_back(kind):
    doc, path = sample(kind), f"{collection(kind)}/sample"
    key = ObjectKey(kind, "default" if kind == "EndpointSlice" else "", "sample")
    async with serving() as world:
        if kind == "Node":
            del doc["spec"]
            await world.store.commit(
                [Create(key, doc), Allocate(key, {"spec.podCIDR": "10.42.9.0/24"})]
            )
        else:  # Admission would give a port a name, and a hostPath a type.
            doc |= {"ports": [{"port": 80}]} if kind == "EndpointSlice" else {}
            await world.store.commit([*controller_writes([Create(key, doc)], world.cache.snapshot)])
        client = await world.client()
        read = (await client.ask("GET", path)).json()
        assert (await client.ask("PUT", path, read)).json() == read
        labelled = (await client.ask("PATCH", path, {"metadata": {"labels": {"a": "b"}}})).json()
        assert labelled["metadata"]["labels"]["a"] == "b"
        assert labelled["metadata"]["generation"] == read["metadata"]["generation"]


async def test_the_answer_to_deleting_a_namespace_says_terminating():
    async with serving() as world:
        client, key = await world.client(), ObjectKey("Namespace", "", "sample")
        await world.store.commit(
            [Create(key, sample("Namespace")), PutStatus(key, {"phase": "Active"})]
        )
        answer = await client.ask("DELETE", "/api/v1/namespaces/sample")
        assert answer.json()["status"] == {"phase": "Terminating"}
