"""The routes behind the dashboard's object view and its actions."""

import base64

import yaml
from cryptography import x509

from tests.support.server.rolekit import NATIVE, binding, cluster, doc, path, pod, rule, workload
from tests.support.services.webhook import certificate

JSON_PATCH = {"content-type": "application/json-patch+json"}


async def get(it, target, user=""):
    answer = await it.ask(user, "GET", f"{NATIVE}/{target}")
    assert answer.status == 200, answer.body
    return answer.json()


async def owned_by(it, owner):
    meta = (await it.ask("", "GET", path(owner))).json()["metadata"]
    reference = {"apiVersion": owner["apiVersion"], "kind": owner["kind"], "controller": True}
    return {"ownerReferences": [reference | {"name": meta["name"], "uid": meta["uid"]}]}


def names(branch):
    return [branch["name"], *map(names, branch["children"])]


async def test_a_secret_shows_its_values_and_annotations_only_on_request():
    async with cluster() as it:
        meta = {"annotations": {"copy": "hunter2"}}
        await it.put(doc("Secret", "db", meta=meta, stringData={"k": "hunter2"}))
        encoded = base64.b64encode(b"hunter2").decode()
        hidden = await get(it, "inspect/secrets/shop/db", "ed")
        assert "hunter2" not in str(hidden)
        assert encoded not in str(hidden)
        assert list(hidden["object"]["data"]) == ["k"]
        shown = await get(it, "inspect/secrets/shop/db?reveal=true", "ed")
        assert yaml.safe_load(shown["yaml"])["data"] == {"k": encoded}
        assert await it.code("vera", "GET", f"{NATIVE}/inspect/secrets/shop/db") == 403


async def test_a_routes_certificate_is_shown_to_a_role_that_may_read_its_secret(tmp_path):
    _, pem = certificate(tmp_path, "shop.example")
    end = x509.load_pem_x509_certificate(pem.encode()).not_valid_after_utc
    tls = [{"secretName": name} for name in ("good", "good", "key", "none")]
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    async with cluster() as it:
        await it.put(
            doc("Secret", "good", stringData={"tls.crt": pem}),
            doc("Ingress", "web", spec={"tls": tls, "defaultBackend": backend}),
        )
        good, *others = (await get(it, "inspect/ingresses/shop/web", "ed"))["certificates"]
        assert good == {
            "secret": "good",
            "names": ["shop.example"],
            "issuer": "Self-signed",
            "expires": f"{end:%Y-%m-%dT%H:%M:%SZ}",
        }
        assert [other["absent"] for other in others] == [
            "It has no readable certificate.",
            "There is no such Secret.",
        ]
        assert (await get(it, "inspect/secrets/shop/good", "ed"))["certificates"] == [good]
        assert (await get(it, "inspect/ingresses/shop/web", "vera"))["certificates"] == [
            {"secret": name, "absent": "Your role may not read this Secret."}
            for name in ("good", "key", "none")
        ]


async def test_the_tree_has_the_owners_and_children_that_the_role_allows():
    async with cluster() as it:
        top = doc("ConfigMap", "top")
        await it.put(top)
        meta = await owned_by(it, top)
        await it.put(doc("ConfigMap", "child", meta=meta), doc("Secret", "private", meta=meta))
        whole = await get(it, "inspect/configmaps/shop/top")
        assert names(whole["tree"]) == ["top", ["child"], ["private"]]
        assert [entry["text"] for entry in whole["timeline"]] == ["It was created"]
        for name in ("top", "child"):
            found = await get(it, f"inspect/configmaps/shop/{name}", "vera")
            assert names(found["tree"]) == ["top", ["child"]]
        assert (await get(it, "inspect/configmaps/shop/none"))["object"] is None


async def test_the_patch_of_an_undo_restores_the_template():
    async with cluster() as it:
        web, old = workload("Deployment", "web"), workload("ReplicaSet", "web")
        await it.put(web)
        old["spec"]["template"]["spec"]["containers"][0]["image"] = "app:0"
        old["metadata"] |= await owned_by(it, web)
        old["metadata"]["annotations"] = {"deployment.kubernetes.io/revision": "1"}
        await it.put(old)
        (first,) = (await get(it, "plan/deployments/shop/web", "ed"))["revisions"]
        assert (first["revision"], first["images"]) == (1, ["app:0"])
        assert await it.code("ed", "PATCH", path(web), first["patch"], **JSON_PATCH) == 200
        assert (await get(it, "plan/deployments/shop/web"))["revisions"][0]["patch"] is None


async def test_a_drain_refuses_pods_without_a_controller_unless_it_is_forced():
    async with cluster() as it:
        await it.put(doc("Node", "attic"), pod("bare", nodeName="attic"), pod("elsewhere"))
        refused = await get(it, "plan/nodes/-/attic")
        assert "no controller would recreate: shop/bare" in refused["refusal"]["message"]
        forced = await get(it, "plan/nodes/-/attic?force=true")
        assert (forced["refusal"], [p["name"] for p in forced["pods"]]) == (None, ["bare"])
        assert await it.code("ed", "GET", f"{NATIVE}/plan/nodes/-/attic") == 403
        assert await it.code("ed", "POST", f"{NATIVE}/drain/nodes/-/attic?force=true") == 403


async def test_a_drain_evicts_only_what_its_user_may_evict():
    async with cluster() as it:
        rules = [rule("get patch", "nodes"), rule("get list", "pods")]
        await it.put(doc("Node", "attic"), pod("bare", nodeName="attic"))
        await it.put(doc("ClusterRole", "cordon", rules=rules), binding("cora", "cordon", ""))
        answer = await it.ask("cora", "POST", f"{NATIVE}/drain/nodes/-/attic?force=true")
        assert b'"state":"Stopped"' in answer.body
        assert b"pods/eviction" in answer.body
        kept = await it.ask("", "GET", "/api/v1/namespaces/shop/pods/bare")
        assert "deletionTimestamp" not in kept.json()["metadata"]
