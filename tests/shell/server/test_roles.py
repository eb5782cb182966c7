"""Roles as a client meets them. The socket's client acts as each user, as with kubectl's --as."""

import copy
import inspect
import logging
import re

import orjson
import pytest
import trio
from attrs import evolve

from edgek.api.codec import structure
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.stored.update_record import PREFIX, PROBATION, ROLLED_BACK, Update
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply, Delete, PutStatus
from edgek.controllers.access.principal import PRINCIPAL_HEADER, Principal
from edgek.errors import Unauthorized
from edgek.server import app, audit, guard, permissions, routes
from edgek.server.http.messages import Peer, Query, Request
from edgek.server.rest.selection import continue_token
from tests.fakes.store import MemoryStore
from tests.support.cluster.replicas import hand_over
from tests.support.server.rolekit import (
    HOST_PATH,
    NATIVE,
    RBAC,
    SIZE,
    binding,
    cluster,
    doc,
    path,
    pod,
    rule,
    static_volume,
    workload,
)
from tests.support.server.serverkit import websocket_headers
from tests.support.storage.offsitekit import writer

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


# --- Routes ------------------------------------------------------------------------------------


def test_every_route_has_a_rule():
    source = "".join(
        map(inspect.getsource, (app._occasional, app._of_dashboard, app._of_container))
    )
    occasional = re.findall(r'case "(\w+)"', source)
    assert "exec" in occasional
    verbs = {*app._COMMON, *occasional, *routes.NATIVE_VERBS, *routes.CLUSTER_VERBS, "page"}
    verbs.remove("native")
    assert verbs - set(permissions.RULES) == set()


ADMINISTRATION = [
    *(("GET", f"{NATIVE}/{verb}") for verb in sorted(routes.CLUSTER_VERBS)),
    *(("POST", f"{NATIVE}/{rest}") for rest in (
        "tokens", "join", "keys/rotate", "removals/n1", "voters", "conflicts", "notify/shop/x",
        "volumes/restore?namespace=shop&claim=x", "volumes/move?namespace=shop&claim=x")),
    *(("GET", f"{NATIVE}/{rest}") for rest in (
        "images", "volumes/trash", "volumes/ls?volume=x", "volumes/chown?namespace=shop&pod=x",
        "volumes/ls?namespace=shop&claim=x&volume=y", "autoscaling/measurements/x", "members")),
    ("DELETE", f"{NATIVE}/images?name=x"),
    ("POST", f"{NATIVE}/rebalance?namespace=shop"),
    ("POST", f"{NATIVE}/failovers/n2?dryRun=All"),
    ("GET", f"{NATIVE}/failovers/n2"),
    ("GET", "/metrics"),
    ("GET", f"{NATIVE}/devices"),
]  # fmt: skip


async def test_administration_is_refused_even_with_admin_in_every_namespace():
    async with cluster() as it:
        await it.put(binding("all", "admin", ""))
        for method, target in ADMINISTRATION:
            assert await it.code("all", method, target) == 403, target


async def test_an_editor_lists_only_the_images_of_the_namespace():
    class Store:
        async def list_for(self, namespace):
            return [{"name": f"{namespace}:1", "nodes": ["n1"], "unreachable": []}]

    async def images():
        return Store()

    async with cluster(images=images) as it:
        own = f"{NATIVE}/images?namespace=shop"
        for more in ("", "&volumes=x", "&has=x"):
            answer = await it.ask("ed", "GET", own + more)
            assert answer.json() == {"items": [{"name": "shop:1"}]}
        assert (await it.ask("", "GET", own)).json()["items"][0]["nodes"] == ["n1"]
        assert await it.code("vera", "GET", own) == 403
        assert await it.code("ed", "GET", f"{NATIVE}/images?namespace=bank") == 403
        assert await it.code("ed", "GET", f"{NATIVE}/images?namespace=") == 403
        assert await it.code("ed", "DELETE", f"{own}&name=x") == 403


async def test_a_replacement_needs_the_right_to_evict_that_pod():
    async with cluster() as it:
        await it.put(pod(), pod("powerful", **HOST_PATH))
        for user, namespace, name in (
            ("vera", "shop", "x"), ("ed", "shop", "x"), ("ed", "bank", "x"),
            ("ed", "shop", "powerful"),
        ):  # fmt: skip
            eviction = f"/api/v1/namespaces/{namespace}/pods/{name}/eviction?dryRun=All"
            may_evict = await it.code(user, "POST", eviction, {}) == 201
            code = await it.code(user, "POST", f"{NATIVE}/replacements/{namespace}/{name}")
            assert code == (200 if may_evict else 403)
        assert await it.code("vera", "POST", f"{NATIVE}/replacements/shop/x") == 403


async def test_an_upload_of_inputs_needs_the_right_to_create_jobs_in_that_namespace():
    async with cluster() as it:
        await it.put(binding("eve", "edit", "shop"))
        own, other = (f"{NATIVE}/inputs/{name}" for name in ("shop", "bank"))
        assert await it.code("eve", "GET", own) == 400, "only the upgrade is missing"
        assert await it.code("eve", "GET", other) == 403
        assert await it.code("vera", "GET", own) == 403


async def test_a_role_sees_only_the_data_of_its_namespaces():
    async with cluster() as it:
        await it.put(*(writer(f"/srv/{name}", namespace=name) for name in ("shop", "bank")))
        for user, names in (("", ["bank", "shop"]), ("vera", ["shop"]), ("nobody", [])):
            answer = await it.ask(user, "GET", f"{NATIVE}/data")
            assert [item["namespace"] for item in answer.json()["items"]] == names
            assert (b"bank" in answer.body) == ("bank" in names)
            status = (await it.ask(user, "GET", f"{NATIVE}/status")).json()
            assert status.get("data", {}).get("places", 0) == len(names)
        assert await it.code("vera", "GET", f"{NATIVE}/data?namespace=shop") == 200
        assert await it.code("ada", "GET", f"{NATIVE}/data?namespace=bank") == 403


async def test_a_route_without_a_rule_is_for_administrators(monkeypatch):
    monkeypatch.delitem(permissions.RULES, "list")
    async with cluster() as it:
        await it.put(binding("root", "cluster-admin", ""))
        assert await it.code("ada", "GET", "/api/v1/namespaces/shop/pods") == 403
        assert await it.code("root", "GET", "/api/v1/namespaces/shop/pods") == 200


async def test_a_user_without_a_binding_gets_only_discovery():
    async with cluster() as it:
        for target in ("/api", "/apis/apps/v1", "/version", "/openapi/v3"):
            assert await it.code("nobody", "GET", target) == 200
        for kind in KINDS.kinds:
            one = doc(kind.name)
            calls = [(method, path(one, named=False)) for method in ("GET", "POST", "DELETE")]
            calls += [(method, path(one)) for method in ("GET", "PUT", "PATCH", "DELETE")]
            calls += [("GET", f"{NATIVE}/{v}/{kind.plural}/shop/x") for v in ("why", "describe")]
            for method, target in calls:
                assert await it.code("nobody", method, target) == 403, (method, target)


async def test_a_rollback_gives_an_editor_no_powers():
    spec = {"targets": {"selector": {}}, "rollback": {"probation": "1m"}}
    policy, web = doc("WorkloadPolicy", spec=spec), workload("Deployment", "web")
    powerful = workload("Deployment", "web", **HOST_PATH)
    record = Update(number=1, state=PROBATION, since=0, good=structure(powerful).template())

    def marked(update):
        marks = {f"{PREFIX}n1": update.text()}
        return web | {"metadata": web["metadata"] | {"annotations": marks}}

    async with cluster() as it:
        junk = {"name": "junk", "annotations": {f"{PREFIX}n1": "{"}}
        made = await it.create("ed", web | {"metadata": web["metadata"] | junk})
        assert (made.status, made.json()["metadata"].get("annotations")) == (201, None)
        made = await it.create("ed", marked(evolve(record, state=ROLLED_BACK)))
        assert (made.status, made.json()["metadata"].get("annotations")) == (201, None)
        await it.put(powerful)
        await it.refuses("ed", policy, "hostPath")
        await it.put(web)
        assert (await it.create("ed", policy)).status == 201
        await it.world.store.commit([Apply(structure(web).key, marked(record))])
        answer = await it.ask("ed", "PUT", path(web), web)
        assert answer.status == 403
        assert "its last good template has volumes[0].hostPath" in answer.json()["message"]


@pytest.mark.parametrize(
    ("kind", "field"),
    [
        ("ReplicaSet", "rebalance"),
        *(("Deployment", f) for f in ("rebalance", "restartOnChange", "together")),
        ("Deployment", "restorePoints"),
    ],
)
async def test_an_editor_cannot_have_a_protected_workload_moved_or_restarted(kind, field):
    value = {"leaveOut": ["data"]} if field == "restorePoints" else True
    policy = doc("WorkloadPolicy", spec={"targets": {"selector": {}}, field: value})
    async with cluster() as it:
        await it.put(workload(kind, "web", hostNetwork=True))
        await it.refuses("ed", policy, "hostNetwork")
        await it.put(workload(kind, "web"))
        assert (await it.create("ed", policy)).status == 201


async def test_a_policy_restores_data_only_for_those_who_may_write_files():
    def policy(data):
        rollback = {"probation": "1m", "data": data}
        return doc(
            "WorkloadPolicy", data.lower(), spec={"targets": {"selector": {}}, "rollback": rollback}
        )

    async with cluster() as it:
        role = doc(
            "Role", "policies", rules=[rule("get create patch", "workloadpolicies", "edgek.dev")]
        )
        await it.put(role, binding("pat", "policies", of="Role"))
        await it.refuses("pat", policy("Restore"), "persistentvolumeclaims/files")
        assert (await it.create("pat", policy("Keep"))).status == 201
        follows = {"targets": {"selector": {}}, "images": {"follow": "Apply"}}
        await it.refuses("pat", doc("WorkloadPolicy", spec=follows), "persistentvolumeclaims/files")
        await it.put(workload("Deployment", "web"))
        pins = doc("WorkloadPolicy", spec=follows | {"images": {"follow": "Pin"}})
        await it.refuses("pat", pins, "you may not patch")
        assert (await it.create("ed", pins)).status == 201
        assert (await it.create("ed", policy("Restore"))).status == 201


async def test_only_the_agent_writes_saved_values():
    name, merge = "edgek-saved-x", {"content-type": "application/merge-patch+json"}
    copy = doc("Secret", name, data={"data.a": "MQ=="}, type="Opaque")
    async with cluster() as it:
        await it.refuses("ed", copy, "only the agent writes")
        assert (await it.create("", copy)).status == 403
        await it.world.store.commit([Apply(ObjectKey("Secret", "shop", name), copy)])
        assert await it.code("vera", "GET", path(copy)) == 403
        for user, change in (
            ("", {"data": {"data.a": "Mg=="}}),
            ("ed", {"data": {"data.a": "Mg=="}}),
            ("ed", {"metadata": {"annotations": {"cert-manager.io/certificate-name": "mine"}}}),
        ):
            assert await it.code(user, "PATCH", path(copy), change, **merge) == 403
        assert await it.code("ed", "DELETE", path(copy)) == 403
        await it.ask("ed", "DELETE", path(copy, named=False))
        assert (await it.ask("", "GET", path(copy))).json()["data"] == copy["data"]
        assert await it.code("", "DELETE", path(copy)) == 200


async def test_view_reads_its_namespace_but_no_secret_and_enters_nothing():
    async with cluster() as it:
        await it.put(pod(), doc("PersistentVolumeClaim", spec=SIZE))
        for target in (path(pod()), "/api/v1/namespaces/shop", f"{NATIVE}/describe/pod/shop/x",
                       f"{NATIVE}/why/pod/shop/x", f"{NATIVE}/loops/shop"):  # fmt: skip
            assert await it.code("vera", "GET", target) == 200, target
        for target in (
            "/api/v1/namespaces/shop/secrets?watch=true", f"{NATIVE}/describe/secret/shop/key",
            f"{NATIVE}/why/secret/shop/key", "/api/v1/pods", "/api/v1/namespaces/bank",
            f"{NATIVE}/loops", "/apis/metrics.k8s.io/v1beta1/pods",
            *(f"{path(pod())}/{sub}?command=id" for sub in ("exec", "attach", "portforward")),
            *(f"{NATIVE}/volumes/{v}?namespace=shop&claim=x" for v in ("ls", "download", "status")),
        ):  # fmt: skip
            assert await it.code("vera", "GET", target) == 403, target
        diff = {"items": [doc("Secret", "key")], "dryRun": True}
        assert await it.code("vera", "POST", f"{NATIVE}/apply", diff) == 403
        refusal = (await it.ask("vera", "GET", path(doc("Secret", "key")))).json()
        assert refusal["message"] == (
            'secrets "key" is forbidden: User "vera" cannot get resource "secrets" in API group "" '
            'in the namespace "shop"'
        )


async def test_edit_sees_and_writes_nothing_of_another_namespace():
    async with cluster(status=lambda: {"version": "1", "health": {}}) as it:
        await it.put(workload("Deployment", "ledger", "bank"), binding("ed", "view", "default"))
        mixed = {"items": [workload("Deployment"), doc("ConfigMap", "x", "bank")]}
        assert await it.code("ed", "POST", f"{NATIVE}/apply", mixed) == 403
        assert await it.code("", "GET", path(workload("Deployment"))) == 404
        own = {"items": [workload("Deployment")]}
        assert await it.code("ed", "POST", f"{NATIVE}/apply", own | {"dryRun": True}) == 200
        assert await it.code("ed", "POST", f"{NATIVE}/apply", own) == 200
        status = await it.ask("ed", "GET", f"{NATIVE}/status")
        assert [(u["namespace"], u["name"]) for u in status.json()["unsettled"]] == [("shop", "x")]
        assert b"ledger" not in status.body
        assert "health" not in status.json()
        for before in ("", "a", "bank"):
            token = continue_token(1, ObjectKey("Secret", before, ""))
            page = await it.ask("ed", "GET", f"/api/v1/namespaces/shop/secrets?continue={token}")
            assert b"vault" not in page.body


async def test_everybody_gets_the_state_but_only_the_causes_that_the_role_covers():
    async with cluster() as it:
        await it.put(binding("wanda", "view", ""), workload("Deployment", "ledger", "bank"))
        await it.put(doc("Node", "attic"), workload("Deployment"))
        ready = {"type": "Ready", "status": "False", "reason": "PodmanGone"}
        attic = ObjectKey("Node", "", "attic")
        await it.world.store.commit([PutStatus(attic, {"conditions": [ready]})])
        for user, names in (
            ("", ["attic", "ledger", "x"]), ("wanda", ["", "ledger", "x"]), ("vera", ["", "x", ""]),
        ):  # fmt: skip
            answer = await it.ask(user, "GET", f"{NATIVE}/status")
            said = answer.json()
            assert said["settled"]["state"] == said["causes"][0]["state"] == "Unsettled"
            assert [cause["name"] for cause in said["causes"]] == names
            assert said["unsettledCount"] == len(list(filter(None, names)))
            for word, name in (("attic", "attic"), ("PodmanGone", "attic"), ("bank", "ledger")):
                assert (word in answer.body.decode()) == (name in names)


async def test_a_hidden_cause_points_to_the_objects_of_the_user_that_it_affects():
    async with cluster() as it:
        await it.put(doc("Node", "attic"))
        ready = {"type": "Ready", "status": "False", "reason": "PodmanGone"}
        attic = ObjectKey("Node", "", "attic")
        await it.world.store.commit([PutStatus(attic, {"conditions": [ready]})])
        (cause,) = (await it.ask("vera", "GET", f"{NATIVE}/status")).json()["causes"]
        assert "--all" not in cause["remedy"]
        await it.put(doc("Pod", "x", spec=workload("Deployment")["spec"]["template"]["spec"]))
        refused = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
        pod = ObjectKey("Pod", "shop", "x")
        await it.world.store.commit([PutStatus(pod, {"phase": "Pending", "conditions": [refused]})])
        (cause,) = (await it.ask("vera", "GET", f"{NATIVE}/status")).json()["causes"]
        assert (cause["name"], cause["affects"]) == ("", [pod._asdict()])
        assert "edgek status --all" in cause["remedy"]


async def test_conflicts_show_only_the_values_that_the_user_may_get():
    async with cluster() as it:
        other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: 1_790_000_005.0)
        for store, value in ((it.world.store, "b25l"), (other, "dHdv")):
            secrets = [doc("Secret", "both", at, data={"k": value}) for at in ("shop", "bank")]
            keys = [ObjectKey("Secret", at, "both") for at in ("shop", "bank")]
            await store.commit(list(map(Apply, keys, secrets, strict=True)))
        rows = other.replica.entries(other.replica.origin, 0, count_max=9, bytes_max=1 << 20)
        await it.world.store.commit([Adopt(other.replica.origin, tuple(rows))])
        for user, seen in (("", {"shop", "bank"}), ("ed", {"shop"}), ("vera", set())):
            items = (await it.ask(user, "GET", f"{NATIVE}/conflicts")).json()["items"]
            assert {item["namespace"] for item in items} == seen


async def test_an_edit_of_a_deleted_secret_is_told_only_to_who_may_get_it():
    async with cluster() as it:
        store, key = it.world.store, ObjectKey("Secret", "shop", "s")
        other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: 1_790_000_005.0)
        await other.commit([Apply(key, doc("Secret", "s", "shop"))])
        hand_over(other, store)
        await it.ask("ed", "PATCH", "/api/v1/namespaces/shop/secrets/s", {"data": {"k": "dHdv"}})
        await other.commit([Delete(key)])
        hand_over(other, store)
        for user, count in (("ed", 1), ("vera", 0)):
            rows = (await it.ask(user, "GET", f"{NATIVE}/conflicts")).json()["deleted"]
            assert [row["lost"][0]["value"] for row in rows] == [None] * count
            causes = (await it.ask(user, "GET", f"{NATIVE}/status")).json()["causes"]
            assert sum("its deletion" in cause["reason"] for cause in causes) == count
        for user, must_ask in (("ed", True), ("", False)):
            causes = (await it.ask(user, "GET", f"{NATIVE}/status")).json()["causes"]
            (remedy,) = (cause["remedy"] for cause in causes if "its deletion" in cause["reason"])
            assert ("ask a cluster administrator" in remedy) == must_ask


@pytest.mark.parametrize(
    ("document", "field"),
    [
        (doc("Role", rules=[{"verbs": ["get"], "resources": ["pods"]}]), "rules[0].apiGroups"),
        (doc("Role", rules=[rule("", "pods")]), "rules[0].verbs"),
        (doc("Role", rules=[{"verbs": ["get"], "nonResourceURLs": ["/"]}]), "nonResourceURLs"),
        (doc("ClusterRole", aggregationRule={}), "clusterRoleSelectors"),
        (doc("Role", "a%b"), "metadata.name"),
        (doc("RoleBinding"), "roleRef.name"),
        (binding("a", "b", "", of="Role"), "roleRef.kind"),
        (binding("a", "b", subject="Robot"), "subjects[0].kind"),
    ],
)
async def test_invalid_roles_and_bindings_are_refused(document, field):
    async with cluster() as it:
        answer = await it.create("", document)
        assert (answer.status, field in answer.json()["message"]) == (422, True)


async def test_a_description_shows_only_what_the_user_may_list():
    async with cluster() as it:
        nodes = doc("ClusterRole", "nodes", rules=[rule("get", "nodes")])
        await it.put(nodes, binding("vera", "nodes", ""), doc("Node", "n1"))
        await it.put(pod("mine", nodeName="n1"), pod("theirs", "bank", nodeName="n1"))
        text = (await it.ask("vera", "GET", f"{NATIVE}/describe/node/-/n1")).body
        assert b"mine" in text
        assert b"theirs" not in text


async def test_resource_names_limit_gets_and_lists():
    async with cluster() as it:
        role = doc("Role", "one", rules=[rule("get list", "secrets", resourceNames=["key"])])
        await it.put(role, binding("una", "one", of="Role"))
        base = "/api/v1/namespaces/shop/secrets"
        tails = ("/key", "?fieldSelector=metadata.name=key", "/other", "")
        assert [await it.code("una", "GET", base + t) for t in tails] == [200, 200, 403, 403]


async def test_an_apply_needs_create_for_a_new_object():
    async with cluster() as it:
        await it.put(
            doc("Role", rules=[rule("patch", "configmaps")]), binding("pat", "x", of="Role")
        )
        await it.refuses("pat", doc("ConfigMap"), "cannot create")


async def test_built_in_roles_are_shown_and_aggregate_but_are_not_stored():
    async with cluster() as it:
        assert it.world.store.list("ClusterRole").docs == ()
        table = await it.ask("", "GET", f"/apis/{RBAC}/v1/clusterroles", accept=TABLE)
        assert b"cluster-admin" in table.body
        assert (await it.create("", doc("ClusterRole", "view"))).status == 422
        labels = {"labels": {f"{RBAC}/aggregate-to-view": "true"}}
        more = rule("list", "roles", RBAC)
        assert await it.code("ed", "GET", path(doc("Role"), named=False)) == 403
        await it.put(doc("ClusterRole", "more", meta=labels, rules=[more]))
        assert await it.code("ed", "GET", path(doc("Role"), named=False)) == 200
        assert more in (await it.ask("", "GET", path(doc("ClusterRole", "admin")))).json()["rules"]


async def test_reviews_tell_the_truth():
    async with cluster() as it:
        base = "/apis/authorization.k8s.io/v1"

        async def status(user, target, /, **spec):
            return (await it.ask(user, "POST", target, {"spec": spec})).json()["status"]

        asked = {"resourceAttributes": {"verb": "get", "resource": "secrets", "namespace": "shop"}}
        for user, allowed in (("ed", True), ("vera", False), ("", True)):
            own = await status(user, f"{base}/selfsubjectaccessreviews", **asked)
            assert own == {"allowed": allowed}
        local = f"{base}/namespaces/shop/localsubjectaccessreviews"
        assert await status("ada", local, user="vera", **asked) == {"allowed": False}
        assert await status("", f"{base}/subjectaccessreviews", user="ed", **asked) == {
            "allowed": True
        }
        assert await it.code("ada", "POST", f"{base}/subjectaccessreviews", {}) == 403
        rules = await status("vera", f"{base}/selfsubjectrulesreviews", namespace="shop")
        resources = {name for each in rules["resourceRules"] for name in each["resources"]}
        assert "pods" in resources
        assert "secrets" not in resources
        me = await status("ed", "/apis/authentication.k8s.io/v1/selfsubjectreviews")
        assert me == {"userInfo": {"username": "ed", "groups": ["system:authenticated"]}}


# --- No way to become an administrator ---------------------------------------------------------


def secured(**context):
    return {"container": {"securityContext": context}}


POD_POWERS = {
    "hostPath": HOST_PATH,
    "nfs": {"volumes": [{"name": "v", "nfs": {"server": "nas", "path": "/"}}]},
    "hostNetwork": {"hostNetwork": True},
    "privileged": secured(privileged=True),
    "capabilities": secured(capabilities={"add": ["sys_admin"]}),
    "seccompProfile": {"securityContext": {"seccompProfile": {"type": "Unconfined"}}},
    "hostPort": {"container": {"ports": [{"containerPort": 80, "hostPort": 6443}]}},
    "device": {"container": {"resources": {"limits": {"example.com/serial": 1}}}},
    "httpGet.host": {"container": {"livenessProbe": {"httpGet": {"host": "192.0.2.1", "port": 1}}}},
    "preStop": {
        "container": {"lifecycle": {"preStop": {"httpGet": {"host": "a.test", "port": 1}}}}
    },
    "priorityClassName": {"priorityClassName": "system-node-critical"},
    "runtimeClassName": {"runtimeClassName": "gpu"},
    "initContainers": {
        "initContainers": [{"name": "i", "image": "a:1", "securityContext": {"privileged": True}}]
    },
}


@pytest.mark.parametrize("word", POD_POWERS)
async def test_only_an_administrator_gives_a_pod_power_over_the_host(word):
    async with cluster() as it:
        await it.put(binding("root", "cluster-admin", ""), binding("ed", "cluster-admin"))
        await it.refuses("ed", pod(**POD_POWERS[word]), word)
        assert (await it.create("root", pod(**POD_POWERS[word]))).status == 201


async def test_an_editor_may_ask_for_dockers_capabilities_and_no_more():
    def adding(*names):
        return pod(container={"securityContext": {"capabilities": {"add": list(names)}}})

    async with cluster() as it:
        await it.refuses("ed", adding("NET_RAW", "NET_ADMIN"), "NET_ADMIN weakens")
        assert (await it.create("ed", adding("NET_RAW"))).status == 201


@pytest.mark.parametrize("kind", [kind.name for kind in KINDS.kinds if kind.template])
async def test_the_template_of_every_workload_is_checked(kind):
    async with cluster() as it:
        await it.refuses("ed", workload(kind, **HOST_PATH), "hostPath")
        assert (await it.create("ed", workload(kind))).status == 201


async def test_changing_the_hook_commands_of_a_pod_takes_the_right_to_exec():
    hooked = pod(container={"lifecycle": {"preStop": {"exec": {"command": ["a"]}}}})
    rules = [{"apiGroups": [""], "resources": ["pods"], "verbs": ["patch"]}]

    async def code(user, text):
        patch = {"metadata": {"annotations": {"edgek.dev/hooks": text}}}
        return await it.code(user, "PATCH", path(hooked), patch)

    async with cluster() as it:
        await it.put(hooked, doc("ClusterRole", "patcher", rules=rules), binding("pat", "patcher"))
        assert (
            await it.code("pat", "PATCH", path(hooked), {"metadata": {"labels": {"a": "b"}}}) == 200
        )
        as_root = '{"c/preStop": [{"command": ["id"], "user": "root"}]}'
        assert await code("pat", as_root) == 403
        assert await code("ed", as_root) == 200
        for wrong in ("[", "[]", '{"c/postStart": []}', '{"c/preStop": [{"command": "id"}]}'):
            assert await code("ed", wrong) == 422


async def test_patches_and_debug_containers_are_checked():
    async with cluster() as it:
        await it.put(workload("Deployment"), pod())
        patch = {"spec": {"template": {"spec": HOST_PATH}}}
        assert await it.code("ed", "PATCH", path(workload("Deployment")), patch) == 403
        for context, code in (({"privileged": True}, 403), ({}, 200)):
            debug = {"name": "d", "image": "a:1", "securityContext": context}
            patch = {"spec": {"ephemeralContainers": [debug]}}
            assert await it.code("ed", "PATCH", f"{path(pod())}/ephemeralcontainers", patch) == code


async def test_an_administrators_powerful_pod_cannot_be_entered_or_changed():
    async with cluster() as it:
        script = {"envFrom": [{"configMapRef": {"name": "script"}}]}
        agent = workload("DaemonSet", "agent", container=script, **HOST_PATH)
        await it.put(pod(**HOST_PATH), agent)
        for sub in ("exec", "attach", "portforward", "signal", "grace"):
            answer = await it.ask("ed", "POST", f"{path(pod())}/{sub}?command=id&stdout=1")
            assert (answer.status, b"hostPath" in answer.body) == (403, True)
        debug = {"spec": {"ephemeralContainers": [{"name": "d", "image": "a:1"}]}}
        assert await it.code("ed", "PATCH", f"{path(pod())}/ephemeralcontainers", debug) == 403
        image = {"spec": {"containers": [{"name": "c", "image": "evil:1"}]}}
        strategic = {"content-type": "application/strategic-merge-patch+json"}
        assert await it.code("ed", "PATCH", path(pod()), image, **strategic) == 403
        assert await it.code("ed", "PUT", path(agent), workload("DaemonSet", "agent")) == 403
        await it.refuses("ed", doc("ConfigMap", "script"), "DaemonSet shop/agent uses it")
        assert (await it.create("ed", doc("ConfigMap", "other"))).status == 201
        assert await it.code("ed", "GET", path(pod())) == 200


async def test_what_an_administrators_powerful_objects_use_is_out_of_reach():
    async with cluster() as it:
        mount = [{"name": "d", "persistentVolumeClaim": {"claimName": "x"}}]
        notifier = doc("Notifier", spec={"slack": {"url": {"name": "hook", "key": "url"}}})
        await it.put(doc("PersistentVolumeClaim", spec=SIZE), notifier)
        assert (await it.create("ed", pod("before", volumes=mount))).status == 201
        await it.put(workload("DaemonSet", "agent", hostNetwork=True, volumes=mount))
        await it.refuses("ed", pod(volumes=mount), "DaemonSet shop/agent uses it")
        await it.refuses("ed", doc("Secret", "hook"), "Notifier shop/x")
        service = doc("Service", spec={"selector": {"app": "agent"}, "ports": [{"port": 22}]})
        await it.refuses("ed", service, "any port of a host")


async def test_a_service_account_with_more_rights_is_out_of_reach():
    async with cluster() as it:
        strong, weak = doc("ServiceAccount", "strong"), doc("ServiceAccount", "weak")
        await it.put(strong, binding("strong", "view", "bank", subject="ServiceAccount"))
        await it.put(weak, binding("weak", "view", subject="ServiceAccount"))
        await it.refuses("ed", pod(serviceAccountName="strong"), '"bank"')
        await it.refuses("ed", pod(serviceAccount="strong"), '"bank"')
        token = {"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}
        unmounted = {"serviceAccountName": "strong", "automountServiceAccountToken": False}
        await it.refuses("ed", pod(volumes=[token], **unmounted), '"bank"')
        assert await it.code("ed", "POST", f"{path(strong)}/token", {}) == 403
        assert await it.code("vera", "POST", f"{path(weak)}/token", {}) == 403
        assert (await it.create("ed", pod(serviceAccountName="weak"))).status == 201
        await it.put(binding("default", "cluster-admin", "", subject="ServiceAccount"))
        await it.refuses("ed", pod("y", automountServiceAccountToken=True), "default")


async def test_a_claim_cannot_reach_a_static_volume():
    def claim(name="x", **spec):
        return doc("PersistentVolumeClaim", name, spec=SIZE | spec)

    async with cluster() as it:
        await it.refuses("ed", claim(volumeName="disk"), "volumeName")
        await it.refuses("ed", claim(selector={"matchLabels": {"a": "b"}}), "selector")
        await it.refuses("ed", claim(storageClassName=""), "storageClassName")
        template = {"volumeClaimTemplate": {"spec": SIZE | {"storageClassName": "manual"}}}
        await it.refuses("ed", pod(volumes=[{"name": "v", "ephemeral": template}]), "manual")
        await it.put(static_volume("disk", claimRef={"namespace": "shop", "name": "data-db-0"}))
        await it.refuses("ed", claim("data-db-0"), "static volume disk")
        database = workload("StatefulSet", "db")
        database["spec"]["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": SIZE}]
        await it.refuses("ed", database, "static volume disk")
        await it.put(claim("theirs", volumeName="other"))
        mount = {"name": "v", "persistentVolumeClaim": {"claimName": "theirs"}}
        await it.refuses("ed", pod(volumes=[mount]), "claim theirs")
        assert await it.code("ed", "GET", f"{NATIVE}/volumes/ls?namespace=shop&claim=theirs") == 403
        assert (await it.create("ed", claim("plain"))).status == 201
        status = await it.ask("ed", "GET", f"{NATIVE}/volumes/status?namespace=shop")
        assert [item["claim"] for item in status.json()["items"]] == ["plain", "theirs"]
        await it.put(static_volume("free", storageClassName="local"))
        await it.refuses("ed", claim(storageClassName="local"), "volume free")


async def test_a_replicapolicy_and_the_trial_of_a_repository_are_closed_to_an_editor():
    async with cluster() as it:
        rules = [{"apiGroups": ["*"], "resources": ["replicapolicies"], "verbs": ["*"]}]
        await it.put(doc("ClusterRole", "all", rules=rules), binding("ed", "all", namespace=""))
        await it.refuses("ed", doc("ReplicaPolicy", spec={}), "it copies the data")
        assert await it.code("ed", "POST", f"{NATIVE}/backup/probe") == 403


async def test_a_backupschedule_and_its_secret_are_closed_to_an_editor_of_everything():
    async with cluster() as it:
        rules = [{"apiGroups": ["*"], "resources": ["backupschedules", "secrets"], "verbs": ["*"]}]
        await it.put(doc("ClusterRole", "all", rules=rules), binding("ed", "all", namespace=""))
        await it.put(binding("ed", "all", "kube-system"))
        schedule = doc("BackupSchedule", spec={"repository": "/mnt/b", "secretRef": {"name": "b"}})
        await it.refuses("ed", schedule, "it sends every Secret")
        await it.put(schedule)
        await it.refuses("ed", doc("Secret", "b", "kube-system"), "BackupSchedule x")
        assert await it.code("ed", "DELETE", path(schedule)) == 403
        assert await it.code("ed", "POST", f"{NATIVE}/backup/offsite?schedule=x&path=/etc") == 403


async def test_a_gitsource_and_its_secrets_are_closed_to_an_editor_of_everything():
    async with cluster() as it:
        rules = [{"apiGroups": ["*"], "resources": ["gitsources", "secrets"], "verbs": ["*"]}]
        await it.put(doc("ClusterRole", "git", rules=rules), binding("ed", "git", namespace=""))
        await it.put(binding("ed", "git", "kube-system"))
        refs = {"secretRef": {"name": "login"}, "variablesRef": {"name": "values"}}
        source = doc("GitSource", spec={"url": "https://git.invalid/site", **refs})
        await it.refuses("ed", source, "it applies any object")
        await it.put(source)
        assert await it.code("ed", "PATCH", path(source), {"spec": {"suspend": True}}) == 403
        assert await it.code("ed", "DELETE", path(source)) == 403
        for name in ("login", "values"):
            await it.refuses("ed", doc("Secret", name, "kube-system"), "GitSource x")


async def test_no_field_of_a_notifier_and_none_of_its_secrets_is_open_to_an_editor():
    async with cluster() as it:
        names = ("user", "password", "beat", "beat-ca")
        user, password, beat, authority = ({"name": name, "key": "k"} for name in names)
        addresses = {"host": "x.invalid", "from": "a@x.invalid", "to": ["b@x.invalid"]}
        spec = {
            "email": {**addresses, "username": user, "password": password},
            "heartbeat": {"url": beat, "certificateAuthority": authority},
            "namespaces": ["shop"],
            "remindEvery": "1h",
        }
        notifier = doc("Notifier", spec=spec)
        assert (await it.create("ed", notifier)).status == 403
        await it.put(notifier)
        for field in spec:
            assert await it.code("ed", "PATCH", path(notifier), {"spec": {field: None}}) == 403
        for name in names:
            await it.refuses("ed", doc("Secret", name), "Notifier shop/x")


def certificate(kind="ClusterIssuer", **spec):
    usual = {"secretName": "tls", "issuerRef": {"name": "x", "kind": kind}}
    return doc("Certificate", spec={**usual, "dnsNames": ["shop.test"], **spec})


def secured(host, namespace="shop", **annotations):
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    rules = [
        {"host": host, "http": {"paths": [{"pathType": "Prefix", "path": "/", "backend": backend}]}}
    ]
    found = doc("Ingress", spec={"rules": rules, "tls": [{"hosts": [host], "secretName": "s"}]})
    found["metadata"] |= {"namespace": namespace, "annotations": annotations}
    return found


async def test_an_editor_gets_from_a_cluster_issuer_only_what_the_namespace_routes():
    async with cluster() as it:
        await it.put(secured("bank.test", "bank"))
        await it.refuses("ed", certificate(), "apply the route first")
        asks = {"cert-manager.io/cluster-issuer": "x"}
        await it.refuses("ed", secured("*.shop.test", **asks), "wildcard")
        listener = {"name": "a", "hostname": "*.shop.test", "port": 443, "protocol": "HTTPS"}
        listener["tls"] = {"certificateRefs": [{"name": "s"}]}
        gateway = doc("Gateway", spec={"gatewayClassName": "edgek", "listeners": [listener]})
        gateway["metadata"]["annotations"] = asks
        await it.refuses("ed", gateway, "wildcard")
        assert (await it.create("ed", secured("shop.test", **asks))).status == 201
        for spec in (
            {"dnsNames": ["bank.test"]},
            {"dnsNames": ["*.shop.test"]},
            {"commonName": "bank.test"},
            {"isCA": True},
            {"usages": ["cert sign"]},
            {"ipAddresses": ["192.0.2.1"]},
            {"subject": {"organizations": ["system:masters"]}},
        ):
            await it.refuses("ed", certificate(**spec), f"spec.{next(iter(spec))}")
        assert (await it.create("ed", certificate())).status == 201


async def test_acme_issuers_and_their_secrets_are_for_administrators():
    async with cluster() as it:
        acme = {"server": "https://ca.invalid", "privateKeySecretRef": {"name": "account"}}
        await it.refuses("ed", doc("Issuer", spec={"acme": acme}), "connect to any address")
        assert (await it.create("ed", doc("Issuer", "own", spec={"selfSigned": {}}))).status == 201
        issuer = doc("Issuer", spec={"acme": acme})
        await it.put(issuer, secured("bank.test", "bank"))
        assert (
            await it.code("ed", "PATCH", path(issuer), {"metadata": {"labels": {"a": "b"}}}) == 403
        )
        await it.refuses("ed", doc("Secret", "account"), "Issuer shop/x")
        await it.refuses("ed", certificate("Issuer", secretName="account"), "Issuer shop/x")
        await it.refuses("ed", certificate("Issuer", dnsNames=["bank.test"]), "another namespace")
        await it.refuses("ed", certificate("Issuer", ipAddresses=["192.0.2.1"]), "whole site")
        assert (await it.create("ed", certificate("Issuer"))).status == 201


async def test_some_kinds_and_fields_are_reserved_whatever_a_role_says():
    async with cluster() as it:
        verbs = "get create update patch delete"
        await it.put(
            doc("ClusterRole", rules=[rule(verbs, "*", "*")]), binding("op", "x", ""), pod()
        )
        ports = [{"port": 80}]
        own_address = doc("Service", spec={"ports": ports})
        own_address["metadata"]["annotations"] = {"edgek.dev/own-address": "true"}
        for document in (
            static_volume("disk"),
            doc("StorageClass", provisioner="edgek.dev/local"),
            doc("IPAddressPool", spec={"addresses": ["192.0.2.1/32"]}),
            doc("L2Advertisement"),
            doc("ClusterIssuer", spec={"selfSigned": {}}),
            doc("Endpoints"),
            doc("EndpointSlice", addressType="IPv4", endpoints=[]),
            doc("ControllerRevision", revision=1, data={}),
            doc("Notifier", spec={"slack": {"url": {"name": "key", "key": "k"}}}),
            doc("Service", spec={"ports": ports, "externalIPs": ["192.0.2.1"]}),
            own_address,
            doc("Node"),
        ):
            await it.refuses("op", document, "only a cluster administrator")
        address = {"status": {"podIP": "192.0.2.1"}}
        assert await it.code("op", "PATCH", f"{path(pod())}/status", address) == 403
        forged = await it.create("ed", pod("y") | address)
        assert "podIP" not in forged.json().get("status", {})
        for label, code in (("pod-security.kubernetes.io/enforce", 403), ("team", 200)):
            patch = {"metadata": {"labels": {label: "privileged"}}}
            assert await it.code("op", "PATCH", "/api/v1/namespaces/shop", patch) == code


async def test_only_an_administrator_joins_a_network_or_sets_an_unsafe_sysctl():
    def named(key):
        return doc("Service", "x", "shop", {"annotations": {key: "a"}}, spec={"clusterIP": "None"})

    forwards = pod()
    forwards["spec"]["securityContext"] = {
        "sysctls": [{"name": "net.ipv4.ip_forward", "value": "1"}]
    }
    async with cluster() as it:
        await it.refuses("ed", named("edgek.dev/networks"), "other namespaces")
        await it.refuses("ed", forwards, "as unsafe")
        assert (await it.create("ed", named("edgek.dev/aliases"))).status == 201


async def test_only_an_administrator_shares_the_address_of_another_namespace():
    def balancer(name, namespace, port, ip):
        spec = {"type": "LoadBalancer", "loadBalancerIP": ip, "ports": [{"port": port}]}
        meta = {"annotations": {"metallb.io/allow-shared-ip": "a"}}
        return doc("Service", name, namespace, meta, spec=spec)

    async with cluster() as it:
        await it.put(balancer("x", "bank", 443, "192.0.2.200"))
        await it.refuses("ed", balancer("x", "shop", 80, "192.0.2.200"), "another namespace")
        await it.put(balancer("x", "shop", 80, "192.0.2.200"))
        for port in (1, 2):
            own = balancer(f"s{port}", "shop", port, "192.0.2.201")
            assert (await it.create("ed", own)).status == 201


async def test_an_owner_must_be_the_users_own():
    async with cluster() as it:
        await it.put(workload("ReplicaSet"), workload("ReplicaSet", namespace="bank"))

        async def owned_by(namespace):
            owner = (await it.ask("", "GET", path(doc("ReplicaSet", "x", namespace)))).json()
            ref = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "x", "controller": True}
            return pod(meta={"ownerReferences": [ref | {"uid": owner["metadata"]["uid"]}]})

        await it.refuses("ed", await owned_by("bank"), "with this uid")
        assert (await it.create("ed", await owned_by("shop"))).status == 201


async def test_nobody_grants_more_than_they_have():
    async with cluster() as it:
        await it.refuses("ed", binding("ed", "admin"), "cannot")
        await it.refuses("ada", binding("ada", "cluster-admin"), "not currently held")
        await it.refuses("ada", binding("ada", "later", of="Role"), "does not exist")
        for wide in (rule("*", "pods"), rule("get", "*"), rule("get", "pods", "*")):
            await it.refuses("ada", doc("Role", rules=[wide]), "not currently held")
        role = doc("Role", rules=[rule("get", "pods")])
        both = {"items": [role, binding("bo", "x", of="Role"), binding("bo", "edit")]}
        assert await it.code("ada", "POST", f"{NATIVE}/apply", both) == 200
        assert await it.code("ada", "PATCH", path(role), {"rules": [rule("*", "*")]}) == 403
        moved = copy.deepcopy(binding("bo", "edit")) | {"roleRef": {"kind": "Role", "name": "x"}}
        assert await it.code("", "PUT", path(moved), moved) == 422
        trust = doc("Role", "trust", rules=[rule("bind escalate", "roles clusterroles", RBAC)])
        await it.put(trust, binding("ada", "trust", of="Role"))
        assert (await it.create("ada", binding("bo", "cluster-admin"))).status == 201
        assert await it.code("ada", "PATCH", path(role), {"rules": [rule("*", "*")]}) == 200


async def test_only_an_administrator_aggregates():
    async with cluster() as it:
        maker = doc("ClusterRole", "maker", rules=[rule("create patch", "clusterroles", RBAC)])
        await it.put(maker, binding("max", "maker", ""))
        every = {"clusterRoleSelectors": [{"matchLabels": {"a": "b"}}]}
        await it.refuses("max", doc("ClusterRole", aggregationRule=every), "aggregationRule")


# --- Remote clients and forwarded requests -----------------------------------------------------

SECRET = "/api/v1/namespaces/shop/secrets/key"
REMOTE = Peer(address="192.0.2.7")


def naming(user):
    return {PRINCIPAL_HEADER: orjson.dumps([user, ["system:masters"] * (user == "root")]).hex()}


async def test_only_a_member_can_name_the_principal_and_impersonation_needs_its_verb(monkeypatch):
    monkeypatch.setattr(guard, "authenticate", lambda *_: Principal("vera"))
    async with cluster() as it:

        async def code(peer, headers):
            request = Request("GET", SECRET, headers=headers, peer=peer)
            return (await app.handle(it.context(), request)).status

        assert await code(Peer(node="n2"), {}) == 200
        assert await code(Peer(node="n2"), naming("ed")) == 200
        assert await code(Peer(node="n2"), naming("vera")) == 403
        assert await code(Peer(node="n2"), {PRINCIPAL_HEADER: "zz"}) == 400
        assert await code(REMOTE, naming("root")) == 403
        as_ed = {"impersonate-user": "ed"}
        assert await code(REMOTE, as_ed) == 403
        role = doc("ClusterRole", rules=[rule("impersonate", "users", resourceNames=["ed"])])
        await it.put(role, binding("vera", "x", ""))
        assert await code(REMOTE, as_ed) == 200
        assert await code(REMOTE, as_ed | {"impersonate-group": "system:masters"}) == 403
        assert await code(Peer(), {"impersonate-group": "a"}) == 400


async def test_a_forwarded_request_names_its_client():
    near, far = trio.testing.memory_stream_pair()

    async def remote(_node):
        await far.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nlog")
        return near

    async with cluster(remote=remote) as it:
        await it.put(pod(nodeName="n2"))
        assert (await it.ask("vera", "GET", f"{path(pod())}/log")).body == b"log"
        name = orjson.dumps(["vera", ["system:authenticated"]]).hex()
        assert f"{PRINCIPAL_HEADER}: {name}\r\n".encode() in await far.receive_some()


async def test_a_watch_ends_when_its_credential_is_revoked(monkeypatch, autojump_clock):
    valid = True
    monkeypatch.setattr(guard, "authenticate", lambda *_: Principal("ed", valid=lambda: valid))
    async with cluster() as it:
        watch = Request("GET", SECRET.removesuffix("/key"), Query.parse("watch=1"), peer=REMOTE)
        answer = await app.handle(it.context(), watch)

        async def send(data):
            nonlocal valid
            valid = valid and not data

        with trio.fail_after(2), pytest.raises(Unauthorized):
            await answer.produce(send)


async def test_listing_processes_needs_the_permission_for_exec():
    async with cluster() as it:
        await it.put(binding("ed", "edit", "default"), binding("vera", "view", "default"))
        await it.world.put_pod(status={"phase": "Running"})
        assert await it.code("ed", "GET", f"{NATIVE}/processes/default/web/c") == 200
        assert await it.code("vera", "GET", f"{NATIVE}/processes/default/web/c") == 403
        files = f"{NATIVE}/files/default/web/download"
        assert await it.code("ed", "GET", files) == 400, "only the WebSocket is missing"
        assert await it.code("vera", "GET", files) == 403


async def test_a_session_ends_when_its_binding_is_deleted():
    async with cluster() as it:
        await it.put(binding("ed", "edit", "default"))
        running = {"name": "c", "state": {"running": {}}, "ready": True, "restartCount": 0}
        await it.world.put_pod(status={"phase": "Running", "containerStatuses": [running]})
        client = await it.world.client()
        headers = websocket_headers("v5.channel.k8s.io") | {"impersonate-user": "ed"}
        target = "/api/v1/namespaces/default/pods/web/exec?command=cat&stdin=1&stdout=1"
        assert (await client.begin("GET", target, headers=headers)).status == 101
        with trio.move_on_after(guard.RECHECK_S * 1.5):
            while True:
                assert await client.stream.receive_some(), "it ended while it was allowed"
        assert await it.code("", "DELETE", path(binding("ed", "edit", "default"))) == 200
        with trio.fail_after(30):
            while await client.stream.receive_some():
                pass


# --- The log -----------------------------------------------------------------------------------


async def test_writes_and_refusals_are_logged_without_their_content(monkeypatch, caplog):
    monkeypatch.setattr(guard, "authenticate", lambda *_: Principal("ed"))
    async with cluster() as it:
        caplog.set_level(logging.INFO, "edgek.audit")
        caplog.clear()
        body = orjson.dumps(doc("Secret", "new", stringData={"k": "hunter2"}))
        headers = {"content-type": "application/json", "authorization": "Bearer hunter2"}
        write = Request("POST", SECRET.removesuffix("/key"), Query(), headers, body, REMOTE)
        await app.handle(it.context(), write)
        await app.handle(it.context(), evolve(write, method="GET"))
        await app.handle(it.context(), evolve(write, method="GET", path="/api/v1/secrets"))
        assert caplog.messages == [
            "write: user='ed' from=192.0.2.7 method=POST path=/api/v1/namespaces/shop/secrets "
            "status=201 objects='new'",
            "refused: user='ed' from=192.0.2.7 method=GET path=/api/v1/secrets status=403",
        ]


async def test_refusals_of_strangers_cannot_flood_the_log(monkeypatch, caplog):
    monkeypatch.setattr(audit, "_anonymous", audit._Anonymous())
    async with cluster() as it:
        for now in (0.0, audit.PERIOD_S):
            caplog.clear()
            for _ in range(50):
                context = it.context(now=lambda now=now: now)
                assert (
                    await app.handle(context, Request("GET", SECRET, peer=REMOTE))
                ).status == 401
            assert len(caplog.messages) == audit.ANONYMOUS_MAX + 1


async def test_only_a_namespaces_editors_remove_files_of_its_claims():
    async with cluster() as it:
        target = f"{NATIVE}/volumes/rm?claim=x&namespace="
        assert await it.code("vera", "GET", f"{target}shop") == 403
        assert await it.code("ed", "GET", f"{target}bank") == 403
        assert await it.code("ed", "GET", f"{target}shop&volume=y") == 403
        assert await it.code("ed", "GET", f"{target}shop") == 400  # It is no WebSocket.


async def test_only_a_namespaces_editors_resume_its_claims():
    async with cluster() as it:
        target = f"{NATIVE}/volumes/resume?claim=x&namespace="
        assert await it.code("vera", "POST", f"{target}shop") == 403
        assert await it.code("ed", "POST", f"{target}bank") == 403
        assert await it.code("ed", "POST", f"{target}shop&volume=y") == 403
        assert await it.code("ed", "POST", f"{target}shop") == 404


async def test_an_editor_needs_a_grant_for_another_namespaces_login():
    def site(key, value):
        backend = {"service": {"name": "web", "port": {"number": 80}}}
        return doc("Ingress", meta={"annotations": {key: value}}, spec={"defaultBackend": backend})

    def using(name):
        return site("traefik.ingress.kubernetes.io/router.middlewares", f"{name}@kubernetescrd")

    def chain(name, namespace, link):
        links = [{"name": link, "namespace": "bank"}]
        return doc("Middleware", name, namespace, spec={"chain": {"middlewares": links}})

    def logins(url):
        forward = doc("Middleware", spec={"forwardAuth": {"address": url}})
        return site("nginx.ingress.kubernetes.io/auth-url", url), forward

    async def accepts(*documents):
        for document in documents:
            assert (await it.create("ed", document)).status == 201
            assert await it.code("ed", "DELETE", path(document)) == 200

    token = {"headers": {"customRequestHeaders": {"Authorization": "hunter2"}}}
    private = (using("bank-token"), using("bank-all"), chain("x", "shop", "token"))
    private += logins("http://login.bank.svc/")
    async with cluster() as it:
        await it.put(
            doc("Middleware", "https", "bank", spec={"redirectScheme": {"scheme": "https"}}),
            doc("Middleware", "token", "bank", spec=token),
            chain("all", "bank", "token"),
        )
        await accepts(using("bank-https"), using("shop-later"), *logins("http://login/"))
        for document in (*private, using("bank-later")):
            await it.refuses("ed", document, "ReferenceGrant")
        for document in logins("http://192.0.2.1/"):
            await it.refuses("ed", document, "no Service")
        kinds = (("networking.k8s.io", "Ingress"), ("traefik.io", "Middleware"))
        grant = {
            "from": [{"group": group, "kind": kind, "namespace": "shop"} for group, kind in kinds],
            "to": [{"group": "traefik.io", "kind": "Middleware"}, {"group": "", "kind": "Service"}],
        }
        await it.put(doc("ReferenceGrant", "shop", "bank", spec=grant))
        await accepts(*private)


async def test_an_editors_ingressroute_stays_in_its_namespace():
    def site(match="Host(`shop.test`)", namespace="shop", **rule):
        return doc("IngressRoute", namespace=namespace, spec={"routes": [{"match": match, **rule}]})

    service = site(services=[{"name": "web", "namespace": "bank", "port": 80}])
    links = ({"name": "token", "namespace": "bank"}, {"name": "bank-token@kubernetescrd"})
    token = {"headers": {"customRequestHeaders": {"Authorization": "hunter2"}}}
    rules = {"rules": [{"host": "bank.test"}]}
    async with cluster() as it:
        await it.put(
            site("Host(`bank.test`)", "bank"), doc("Middleware", "token", "bank", spec=token)
        )
        for document in (service, *(site(middlewares=[link]) for link in links)):
            await it.refuses("ed", document, "ReferenceGrant")
        for match in ("Host(`shop.test`) || Host(`BANK.test.`)", "PathPrefix(`/x`)"):
            await it.refuses("ed", site(match), "share host names")
        await it.refuses("ed", doc("Ingress", spec=rules), "share host names")
        source = {"group": "traefik.io", "kind": "IngressRoute", "namespace": "shop"}
        grant = {"from": [source], "to": [{"group": "", "kind": "Service"}]}
        await it.put(doc("ReferenceGrant", "shop", "bank", spec=grant))
        service["metadata"]["annotations"] = {"edgek.dev/approved": "true"}
        made = (await it.create("ed", service)).json()
        assert made["metadata"]["annotations"]["edgek.dev/approved"] == "false"


async def test_only_an_administrator_approves_a_routes_references():
    def asking(url, approved=""):
        meta = {"annotations": {"edgek.dev/approved": approved}} if approved else None
        return doc("Middleware", meta=meta, spec={"forwardAuth": {"address": url}})

    async def written(user, document):
        answer = await it.ask(user, "POST", f"{NATIVE}/apply", {"items": [document]})
        assert answer.status == 200, answer.body
        stored = (await it.ask("", "GET", path(document))).json()
        return stored["metadata"].get("annotations", {}).get("edgek.dev/approved")

    spec = {
        "from": [{"group": "traefik.io", "kind": "Middleware", "namespace": "shop"}],
        "to": [{"group": "", "kind": "Service"}],
    }
    grant, own, other = doc("ReferenceGrant", "x", "bank", spec=spec), "http://a/", "http://a.bank/"
    async with cluster() as it:
        await it.put(grant)
        assert await written("", asking(own)) is None
        assert await written("", asking(other)) == "true"
        assert await written("ed", asking(f"{other}2")) == "false"
        assert await written("ed", asking(other, "true")) == "false"
        assert await written("", asking(other, "false")) == "false"
        assert await it.code("", "DELETE", path(grant)) == 200
        assert await written("ed", asking(own, "true")) == "false", "the editor can repair it"
        assert await written("", asking(other)) == "true"
        assert await it.code("ed", "PUT", path(asking(own)), asking(own)) == 403


async def test_a_signal_needs_the_rights_of_exec():
    async with cluster() as it:
        await it.put(pod())
        for target in (f"{path(pod())}/signal?signal=nonsense", f"{path(pod())}/grace?seconds=-1"):
            assert await it.code("vera", "POST", target) == 403
            assert await it.code("ed", "POST", target) == 400
