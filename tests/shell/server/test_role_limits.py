"""Indirect ways past a role: through controllers, other namespaces' names and odd paths."""

from types import SimpleNamespace

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from edgek.controllers.partition import lease_slots
from edgek.server import app
from edgek.server.http.messages import Request
from edgek.server.native import planning
from edgek.server.streams import proxy
from tests.shell.server.streams.scripted import Pod as ScriptedPod
from tests.shell.server.streams.scripted import put_pod
from tests.support.server.rolekit import (
    HOST_PATH,
    NATIVE,
    RBAC,
    SIZE,
    autoscaler,
    binding,
    cluster,
    doc,
    path,
    pod,
    rule,
    static_volume,
    workload,
)

APPLY = {"content-type": "application/apply-patch+yaml"}


def mounting(claim):
    return pod("mine", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": claim}}])


async def test_edit_cannot_make_the_file_drop_prune():
    async with cluster() as it:
        kept = doc("ConfigMap", "filedrop-n1-a", "kube-system")
        await it.put(binding("ed", "edit", ""), kept)
        await it.refuses("ed", doc("ConfigMap", "filedrop-n1-b", "kube-system"), "may prune")
        assert await it.code("ed", "PATCH", path(kept), {"data": {"objects": "[]"}}) == 403
        assert await it.code("ed", "DELETE", path(kept, named=False)) == 403
        assert (await it.create("ed", doc("ConfigMap", "filedrop-n1-b"))).status == 201


async def test_edit_cannot_say_what_a_replacing_host_is_given():
    async with cluster() as it:
        await it.put(binding("ed", "edit", ""))
        await it.refuses("ed", doc("ConfigMap", "edgek-replace-n2", "kube-system"), "a new host")


async def test_the_claims_from_a_powerful_objects_templates_are_out_of_reach():
    async with cluster() as it:
        database = workload("StatefulSet", "db", **HOST_PATH)
        database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": SIZE}]
        scratch = [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": SIZE}}}]
        claim = doc("PersistentVolumeClaim", "agent-tmp", spec=SIZE)
        await it.put(database, pod("agent", hostNetwork=True, volumes=scratch), claim)
        await it.refuses("ed", doc("PersistentVolumeClaim", "data-db-1", spec=SIZE), "shop/db")
        await it.refuses("ed", mounting("agent-tmp"), "Pod shop/agent uses it")
        upload = f"{NATIVE}/volumes/upload?namespace=shop&claim=agent-tmp"
        assert await it.code("ed", "GET", upload) == 403
        other = doc("PersistentVolumeClaim", "data-db-backup", spec=SIZE)
        assert (await it.create("ed", other)).status == 201


async def test_the_other_claims_of_a_pod_with_a_static_volume_are_out_of_reach():
    async with cluster() as it:
        names = ("host", "scripts")
        volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
        await it.put(*(doc("PersistentVolumeClaim", name, spec=SIZE) for name in names))
        await it.put(static_volume("disk", claimRef={"namespace": "shop", "name": "host"}))
        await it.put(pod("agent", volumes=volumes))
        await it.refuses("ed", mounting("scripts"), "Pod shop/agent uses it")


def sending_to(claim, kind="Job"):
    results = {"volume": "out", "claimName": claim}
    return workload(kind, volumes=[{"name": "out", "emptyDir": {}}], results=results)


async def test_results_need_the_rights_of_a_mount():
    async with cluster() as it:
        await it.put(doc("PersistentVolumeClaim", "scripts", spec=SIZE))
        await it.put(pod("agent", hostNetwork=True, volumes=mounting("scripts")["spec"]["volumes"]))
        await it.refuses("ed", sending_to("scripts"), "Pod shop/agent uses it")
        assert (await it.create("ed", sending_to("new"))).status == 201


async def test_results_make_a_claim_only_for_a_client_who_may():
    async with cluster() as it:
        jobs = doc("Role", "jobs", rules=[rule("create patch", "jobs", "batch")])
        await it.put(jobs, binding("jo", "jobs", of="Role"))
        await it.refuses("jo", sending_to("results"), "it creates the claim results")
        await it.put(doc("PersistentVolumeClaim", "results", spec=SIZE))
        assert (await it.create("jo", sending_to("results"))).status == 201


@pytest.mark.parametrize("kind", ["Job", "CronJob"])
async def test_not_even_an_administrator_sends_results_to_a_hosts_folder(kind):
    async with cluster() as it:
        marks = {"edgek.dev/folder": "/srv/data", "edgek.dev/folder-node": "n1"}
        await it.put(doc("PersistentVolumeClaim", "data", meta={"annotations": marks}, spec=SIZE))
        await it.refuses("", sending_to("data", kind), "is a folder of a host")


async def test_a_claim_that_is_being_deleted_refuses_the_results_of_new_jobs():
    async with cluster() as it:
        held = {"finalizers": ["kubernetes.io/pvc-protection"]}
        claim, old = doc("PersistentVolumeClaim", "data", meta=held, spec=SIZE), sending_to("data")
        old["metadata"]["name"] = "old"
        await it.put(claim, old)
        await it.ask("", "DELETE", path(claim))
        await it.refuses("", sending_to("data"), "the results would go with it")
        old["spec"]["suspend"] = True
        await it.put(old)


async def test_only_a_deletion_by_force_discards_results_and_says_so():
    async with cluster() as it:
        job = (await it.create("", sending_to("results"))).json()
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "x", "controller": True}
        owner["uid"] = job["metadata"]["uid"]
        spec = job["spec"]["template"]["spec"]
        spec["results"]["folder"] = "x/0"
        spec |= {"nodeName": "n1", "terminationGracePeriodSeconds": 0}
        sender = doc("Pod", "x-0", meta={"ownerReferences": [owner]}, spec=spec)
        await it.put(sender)
        by_force = f"{path(sender)}?dryRun=All&gracePeriodSeconds=0"
        killed = await it.ask("", "DELETE", by_force)
        assert killed.json()["metadata"]["deletionGracePeriodSeconds"] == 1
        copying = {"conditions": [{"type": "edgek.dev/ResultsCopied", "status": "False"}]}
        await it.world.store.commit([PutStatus(ObjectKey("Pod", "shop", "x-0"), copying)])
        for method, at in (
            ("POST", f"{path(sender)}/eviction"),
            ("DELETE", path(sender)),
            ("DELETE", path(job)),
        ):
            answer = await it.ask("", method, f"{at}?dryRun=All")
            assert "warning" not in answer.headers
        answer = await it.ask("", "DELETE", by_force)
        assert "deleting pod x-0 by force discards its results" in answer.headers["warning"]
        assert answer.json()["metadata"]["deletionGracePeriodSeconds"] == 0


async def test_a_statefulset_cannot_adopt_a_powerful_revision():
    async with cluster() as it:
        for name, spec in (("db", HOST_PATH), ("plain", {})):
            data = {"spec": {"template": workload("StatefulSet", name, **spec)["spec"]["template"]}}
            meta = {"labels": {"app": name}}
            await it.put(doc("ControllerRevision", name, meta=meta, revision=1, data=data))
        await it.refuses("ed", workload("StatefulSet", "db"), "ControllerRevision shop/db")
        assert (await it.create("ed", workload("StatefulSet", "plain"))).status == 201


async def test_an_autoscaler_cannot_scale_a_powerful_workload():
    async with cluster() as it:
        await it.put(workload("Deployment", **HOST_PATH), workload("Deployment", "plain"))
        await it.refuses("ed", autoscaler(), "it scales Deployment shop/x")
        old = autoscaler() | {"apiVersion": "autoscaling/v1"}
        assert await it.code("ed", "POST", path(old, False).replace("/v2/", "/v1/"), old) == 403
        assert (await it.create("ed", autoscaler("plain"))).status == 201


@pytest.mark.parametrize(
    ("namespace", "leased"), [("shop", "Job/shop/a/0"), ("bank", "Pod/shop/x")]
)
def test_a_pod_cannot_take_the_lease_of_another_namespace(namespace, leased):
    owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "a", "uid": "u", "controller": True}
    meta = {"annotations": {lease_slots.SLOT: f"Job/{namespace}/a/0"}, "ownerReferences": [owner]}
    assert lease_slots.identity(structure_lenient(pod(meta=meta))) == leased


async def test_no_write_sets_a_pods_address_or_uid():
    """The agent connects to the address, and keeps the pod's files under the uid."""
    async with cluster() as it:
        forged = {"status": {"phase": "Running", "podIP": "192.0.2.1"}}
        uid = "00000000-0000-4000-8000-000000000000"
        await it.create("ed", pod("chosen", meta={"uid": uid}))
        await it.ask("ed", "POST", f"{NATIVE}/apply", {"items": [pod("b", meta={"uid": uid})]})
        for name in ("x", "x", "y"):  # Each of them creates a pod, or changes it.
            new = pod(name) | forged
            if name == "x":
                await it.ask("ed", "PATCH", f"{path(new)}?fieldManager=m", new, **APPLY)
            assert await it.code("ed", "POST", f"{NATIVE}/apply", {"items": [new]}) == 200
        current = (await it.ask("ed", "GET", path(pod()))).json()
        assert await it.code("ed", "PUT", path(pod()), current | forged) == 200
        assert await it.code("ed", "PATCH", path(pod()), forged) == 200
        stored = str(it.world.store.list("Pod").docs)
        assert "192.0.2.1" not in stored
        assert uid not in stored


async def test_the_proxy_routes_need_their_subresource(monkeypatch):
    scripted = ScriptedPod()
    monkeypatch.setattr(proxy, "connect", scripted.connect)
    async with cluster() as it:
        await put_pod(it.world, "web", "Running", "10.42.0.2")
        reader = doc("Role", "r", "default", rules=[rule("get", "pods/proxy")])
        await it.put(
            reader, binding("rea", "r", "default", of="Role"), binding("vera", "view", "default")
        )
        await it.put(pod("host", hostNetwork=True))
        base, own = "/api/v1/namespaces/default", "/api/v1/namespaces/shop"
        for user, method, target in (
            ("vera", "GET", f"{base}/pods/web/proxy/"),
            ("vera", "GET", f"{base}/services/web/proxy/"),
            ("ed", "GET", f"{base}/pods/web/proxy/"),
            ("rea", "POST", f"{base}/pods/web/proxy/"),
            *(("ed", "GET", f"{own}/pods/{n}/proxy/") for n in ("host", "host:1", "https:host:1")),
        ):
            assert await it.code(user, method, target) == 403, (user, target)
        assert scripted.targets == []
        assert (await it.ask("rea", "GET", f"{base}/pods/web:80/proxy/")).body == b"ok"


@pytest.mark.parametrize(
    "target",
    [
        "/api/v1/namespaces/shop/../bank/secrets/vault",
        "/api/v1/namespaces/shop/secrets/..%2Fbank%2Fvault",
        "/api/v1/namespaces/shop%2F..%2Fbank/secrets",
        "/api/v1/namespaces//secrets",
        "/api/v1/namespaces/%62ank/secrets",
        "/api/v1/namespaces/shop/secrets?fieldSelector=metadata.namespace=bank",
        "/api/v1/secrets?fieldSelector=metadata.name=vault",
        "/api/../api/v1/secrets",
        "/api/v1/namespaces/shop/pods/x/proxy/../../../../bank/secrets",
        f"{NATIVE}/describe/secret/-/vault",
    ],
)
async def test_an_odd_path_leads_to_no_other_namespace(target):
    async with cluster() as it:
        answer = await it.ask("ed", "GET", target)
        assert answer.status in (403, 404) or answer.json()["items"] == []


async def test_a_taken_node_port_does_not_name_another_namespaces_service():
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 30080}]}
    async with cluster() as it:
        await it.put(doc("Service", "ledger", "bank", spec=spec))
        for user, holder in (("ed", "another Service"), ("", "Service bank/ledger")):
            answer = await it.create(user, doc("Service", spec=spec))
            assert f"belongs to {holder}" in answer.json()["message"]


async def test_loops_and_their_reports_are_those_that_the_user_may_get():
    class Loops:
        def reports(self):
            kind = "HorizontalPodAutoscaler"
            return [{"kind": kind, "namespace": n, "name": "x"} for n in ("bank", "shop")]

    async def loops():
        return Loops()

    async with cluster() as it:
        everywhere = doc("ClusterRole", rules=[rule("list", "loops", "edgek.dev")])
        await it.put(everywhere, binding("vera", "x", ""))
        await it.put(*(workload("Deployment", "x", at) for at in ("shop", "bank")))
        items = (await it.ask("vera", "GET", f"{NATIVE}/loops")).json()["items"]
        assert [item["namespace"] for item in items] == ["shop"]
        await it.put(autoscaler(), autoscaler("x", "bank"))
        request = Request(
            "GET", f"{NATIVE}/autoscaling/loops", headers={"impersonate-user": "vera"}
        )
        body = (await app.handle(it.context(autoscaling=loops), request)).body
        assert (b"shop" in body, b"bank" in body) == (True, False)


async def test_a_plan_names_only_the_evicted_pods_that_the_user_may_get(monkeypatch):
    evicted = [ObjectKey("Pod", at, "victim") for at in ("bank", "shop")]
    result = SimpleNamespace(
        key=ObjectKey("Pod", "shop", "x"), stay=0, go=0, placed={}, waiting={}, stalls=False,
        evicted=evicted, sample=None,
    )  # fmt: skip
    monkeypatch.setattr(planning, "simulate_scheduling", lambda *_: [result])
    async with cluster() as it:
        body = {"items": [pod()], "dryRun": True, "plan": True}
        for user, seen in (("ed", ["shop/victim"]), ("", ["bank/victim", "shop/victim"])):
            answer = await it.ask(user, "POST", f"{NATIVE}/apply", body)
            assert answer.json()["pods"][0]["evicted"] == seen


async def test_a_list_has_the_built_in_roles_with_their_aggregated_rules():
    async with cluster() as it:
        listed = (await it.ask("", "GET", f"/apis/{RBAC}/v1/clusterroles")).json()["items"]
        roles = {role["metadata"]["name"]: role for role in listed}
        assert set(roles) == {"admin", "cluster-admin", "edit", "view"}
        assert roles["admin"] == (await it.ask("", "GET", path(roles["admin"]))).json()


async def test_an_editor_gets_neither_the_hosts_processes_nor_its_mounts():
    async with cluster() as it:
        await it.refuses("ed", pod("ps", hostPID=True), "spec.hostPID")
        follows = pod("mounts", volumes=[{"name": "v", "emptyDir": {}}])
        mount = {"name": "v", "mountPath": "/v", "mountPropagation": "HostToContainer"}
        main = follows["spec"]["containers"][0]
        follows["spec"]["containers"] = [main | {"volumeMounts": [mount]}]
        await it.refuses("ed", follows, "mountPropagation")


async def test_edit_cannot_write_the_agents_reports_about_data():
    async with cluster() as it:
        volume = static_volume("disk")
        await it.put(volume)
        placed = {"metadata": {"annotations": {"edgek.dev/placed": "nothing differed"}}}
        assert await it.code("ed", "PATCH", path(volume), placed) == 403
        unkept = {"type": "edgek.dev/UnkeptPaths", "status": "True", "message": "/db"}
        status = {"status": {"conditions": [unkept]}}
        assert (await it.create("ed", pod("x") | status)).status == 201
        await it.ask("ed", "PATCH", path(pod("x")), status)
        assert await it.code("ed", "PATCH", f"{path(pod('x'))}/status", status) in (403, 405)
        stored = (await it.ask("ed", "GET", path(pod("x")))).json()
        assert "UnkeptPaths" not in str(stored.get("status"))
