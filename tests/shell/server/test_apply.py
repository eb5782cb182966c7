"""Server-side apply beside edgek's other writers, with bad input, and across a partition."""

import base64
import json
import random
import sys
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.meta import ObjectKey
from edgek.api.patch import fieldsets, managers
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.replication.registers import encode
from edgek.cluster.store import plan
from edgek.cluster.store.api import Replace, Scale
from tests.fakes.store import MemoryStore
from tests.support import release
from tests.support.server.apply_sequences import (
    HEADS,
    TCP,
    UDP,
    container,
    data,
    env,
    meta,
    ports,
    web,
)
from tests.support.server.serverkit import serving

MAP, WEB = ObjectKey("ConfigMap", "default", "x"), ObjectKey("Deployment", "default", "x")
KINDS = HEADS | {"secrets": ("/api/v1", {"apiVersion": "v1", "kind": "Secret"})}


class Node:
    """A server, with requests about the objects named x."""

    def __init__(self, world, client):
        self.store, self.ask = world.store, client.ask

    async def apply(self, manager, body, plural="configmaps", *, status=(200, 201), path=""):
        target = f"{path_of(plural)}{path}?fieldManager={manager}"
        headers = {"content-type": "application/apply-patch+yaml"}
        answer = await self.ask("PATCH", target, whole(body, plural), headers=headers)
        assert answer.status in status, answer.body
        return answer

    async def patch(self, manager, body, plural="configmaps"):
        return await self.ask("PATCH", f"{path_of(plural)}?fieldManager={manager}", body)

    async def manifest(self, doc):
        answer = await self.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [doc]})
        assert answer.status == 200, answer.body
        return answer.json()["items"][0]["outcome"]

    def owners(self, key=MAP):
        """The managers of each field that has a value, by the field's last step."""
        doc, found = self.store.get(key), {}
        values = fieldsets.values(doc)
        for manager, owned in managers.of(doc).items():
            for path in owned.fields:
                if values.get(path) not in (None, fieldsets.PARENT):
                    found.setdefault(path[-1][2:], set()).add(manager.name)
        return found


def path_of(plural):
    return f"{KINDS[plural][0]}/namespaces/default/{plural}/x"


def whole(body, plural):
    metadata = {"name": "x", "namespace": "default", **body.get("metadata", {})}
    return KINDS[plural][1] | body | {"metadata": metadata}


@asynccontextmanager
async def nodes(count):
    async with AsyncExitStack() as stack:
        made = []
        for n in range(count):
            store = MemoryStore(node_key=f"n{n}")
            world = await stack.enter_async_context(serving(store=store, node=f"n{n}"))
            made.append(Node(world, await world.client()))
        yield made


@pytest.fixture
async def node():
    async with nodes(1) as (one,):
        yield one


async def send(source, target):
    """Deliver the log of the source's own writes."""
    log, origin = source.store.replica, source.store.replica.origin
    after = target.store.replica.position(origin).seq
    if entries := log.entries(origin, after, count_max=1000, bytes_max=1 << 30):
        await target.store.commit([Adopt(origin, tuple(entries))])


async def heal(*all_nodes):
    for source in all_nodes:
        for target in all_nodes:
            if source is not target:
                await send(source, target)


def containers(doc):
    return doc["spec"]["template"]["spec"]["containers"]


async def test_an_object_without_a_server_side_apply_stores_no_owners(node):
    await node.ask("POST", path_of("configmaps")[:-2], whole(data(a="1"), "configmaps"))
    await node.patch("u", data(b="1"))
    await node.apply("a", {})
    assert "applied" not in node.store.replica.record(MAP).registers
    refused = await node.apply("a", data(a="2"), status=[409])
    assert 'conflict with "before-first-apply"' in refused.json()["message"]
    await node.apply("a", data(a="1", c="1"))
    first = "before-first-apply"
    assert node.owners() == {"a": {"a", first}, "b": {first}, "c": {"a"}}


async def test_helm_keeps_upgrading_what_it_installed_before_there_were_managers(node):
    label = meta(labels={"app.kubernetes.io/managed-by": "Helm"})
    await node.manifest(whole(label | data(a="1", same="1", other="1"), "configmaps"))
    await node.apply("helm", label | data(a="2", same="1"))
    await node.apply("helm", label | data(same="2"))
    assert node.store.get(MAP)["data"] == {"same": "2", "other": "1"}


async def test_a_manifest_keeps_what_a_server_side_apply_owns(node):
    manifest = whole(web(env=env("A", "B")), "deployments")
    await node.manifest(manifest)
    await node.apply("other", container(env=env("C")), "deployments")
    assert await node.manifest(manifest) == "unchanged"
    await node.manifest(whole(web(env=env("A"), image="web:2"), "deployments"))
    assert containers(node.store.get(WEB))[0]["env"] == env("A", "C")
    assert (node.owners(WEB)["image"], node.owners(WEB)["value"]) == (
        {"edgek"},
        {"other", "before-first-apply"},
    )
    await node.manifest(whole(web(env=env("C", value="2")), "deployments"))
    assert node.owners(WEB)["value"] == {"edgek"}


async def test_an_export_with_managed_fields_applies(node):
    exported = (await node.apply("a", web(replicas=2), "deployments")).json()
    await node.manifest(exported)
    assert node.store.get(WEB)["metadata"]["generation"] == 1
    await node.apply("b", exported, "deployments")
    assert node.owners(WEB)["image"] == {"a", "b"}


async def test_a_controller_keeps_the_owners_and_owns_what_it_changes(node):
    await node.apply("a", web(replicas=2), "deployments")
    base = unstructure(structure_lenient(node.store.get(WEB)))
    assert "managedFields" not in base["metadata"]
    doc = base | {"metadata": base["metadata"] | {"labels": {"mine": "1"}}}
    await node.store.commit([Replace(WEB, doc, base=base), Scale(WEB, 5)])
    owners = node.owners(WEB)
    assert owners["image"] == {"a"}
    assert owners["mine"] == owners["replicas"] == {"edgek-controller"}


async def test_omitted_and_autoscaled_replicas_keep_the_scale(node):
    await node.apply("a", web(replicas=3), "deployments")
    assert (await node.apply("a", web(), "deployments")).json()["spec"]["replicas"] == 3
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "x"}
    scaler = {"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler"}
    await node.manifest(
        scaler | meta(name="x", namespace="default")
        | {"spec": {"scaleTargetRef": target, "minReplicas": 2, "maxReplicas": 9}}
    )  # fmt: skip
    await node.store.commit([Scale(WEB, 5)])
    await node.ask("GET", "/apis/edgek.dev/v1/status")  # It waits for the cache.
    answer = await node.apply("a", web(replicas=3), "deployments")
    assert answer.json()["spec"]["replicas"] == 5
    assert "spec.replicas is ignored" in answer.headers["warning"]
    for replicas in (2, 3):
        doc = web(replicas=replicas) | meta(name="x", namespace="default")
        doc |= {"apiVersion": "apps/v1", "kind": "Deployment"}
        answer = await node.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [doc]})
        assert ("is ignored" in f"{answer.headers}{answer.json()}") == (replicas == 3)
        assert node.store.get(WEB)["spec"]["replicas"] == 5


async def test_defaults_that_no_longer_fit_give_way(node):
    await node.apply("a", web(), "deployments")
    recreate = {"spec": web()["spec"] | {"strategy": {"type": "Recreate"}}}
    answer = await node.apply("a", recreate, "deployments")
    assert answer.json()["spec"]["strategy"] == {"type": "Recreate"}
    await node.apply("a", ports({"port": 80, "nodePort": 30080}, type="NodePort"), "services")
    answer = await node.apply("a", ports({"port": 80}), "services")
    assert answer.json()["spec"]["type"] == "ClusterIP"


async def test_repeated_keys_and_other_spellings_apply_without_a_write(node):
    body = web(env=env("A") + env("A", value="2"), resources={"limits": {"cpu": 1}})
    first = (await node.apply("a", body, "deployments")).json()
    assert containers(first)[0]["env"] == containers(body)[0]["env"]
    assert (await node.apply("a", body, "deployments")).json() == first
    await node.apply("b", container(resources={"limits": {"cpu": "1"}}), "deployments")


async def test_string_data_is_owned_as_data_and_no_value_is_shown(node):
    await node.apply("a", {"stringData": {"k": "hunter2", "old": "1"}}, "secrets")
    refused = await node.apply("b", {"stringData": {"k": "swordfish"}}, "secrets", status=[409])
    doc = (await node.apply("a", {"stringData": {"k": "hunter2"}}, "secrets")).json()
    stored = base64.b64encode(b"hunter2").decode()
    assert doc["data"] == {"k": stored}
    shown = json.dumps(doc["metadata"]) + refused.body.decode()
    assert not any(text in shown for text in (stored, "hunter2", "swordfish", "checksums"))


async def test_the_status_of_an_applied_object_can_be_written(node):
    await node.apply("a", web(), "deployments")
    answer = await node.apply("b", {"status": {"replicas": 2}}, "deployments", path="/status")
    assert answer.json()["status"]["replicas"] == 2


@pytest.mark.parametrize(
    "entries",
    [
        "text",
        [1],
        [{"operation": "Apply", "fieldsV1": {"data": {}}}],
        [{"operation": "Apply", "fieldsV1": {"k:{": {}}}],
        [{"operation": "Apply", "fieldsV1": {"f:data": 1}}],
        [{"operation": "Apply", "time": "noon"}],
    ],
)
async def test_malformed_managed_fields_are_refused(node, entries):
    before = (await node.apply("a", data(a="1"))).json()
    assert (await node.patch("u", meta(managedFields=entries) | data(a="2"))).status == 400
    assert node.store.get(MAP) == before


async def test_a_wrong_type_anywhere_is_refused_and_writes_nothing(node):
    good = whole(web(env=env("A"), ports=[{"containerPort": 80}]), "deployments")
    await node.apply("a", good, "deployments")
    before = node.store.get(WEB)

    def spoiled(value):
        yield from ([[1]], {"?": {"?": []}}, 1.5)
        for key in value if isinstance(value, dict) else ():
            yield from (value | {key: bad} for bad in spoiled(value[key]))
        if isinstance(value, list):
            yield from ([bad] for bad in spoiled(value[0]))

    for spec in spoiled(good["spec"]):
        await node.apply("a", {"spec": spec}, "deployments", status=[422])
        await node.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [good | {"spec": spec}]})
    assert node.store.get(WEB) == before


async def test_after_a_partition_labels_merge_and_the_lost_data_is_a_conflict():
    async with nodes(2) as (left, right):
        await left.apply("base", data(k="1"))
        await heal(left, right)
        await left.apply("a", data(a="1") | meta(labels={"la": "1"}))
        await right.apply("b", data(b="1") | meta(labels={"lb": "1"}))
        await heal(left, right)
        (conflict,) = (await left.ask("GET", "/apis/edgek.dev/v1/conflicts")).json()["items"]
        assert "manage" not in json.dumps(conflict)
        (kept,) = left.store.get(MAP)["data"].keys() - {"k"}
        lost = "a" if kept == "b" else "b"
        assert conflict["lost"][0]["value"] == data(k="1", **{lost: "1"})
        expected = {"k": {"base"}, "la": {"a"}, "lb": {"b"}, kept: {kept}}
        assert left.owners() == right.owners() == expected
        await left.apply(lost, data(**{lost: "1"}) | meta(labels={f"l{lost}": "1"}))
        await heal(left, right)
        assert right.owners() == expected | {lost: {lost}}
        assert not right.store.replica.conflicts(MAP)


async def test_a_field_given_up_during_a_partition_stays_given_up():
    async with nodes(2) as (left, right):
        await left.apply("a", data(k="1"))
        await left.apply("b", data(k="1"))
        await heal(left, right)
        await left.apply("a", {})
        await right.patch("u", meta(labels={"l": "1"}))
        await heal(left, right)
        assert left.owners() == right.owners() == {"k": {"b"}, "l": {"u"}}


async def test_a_change_by_a_member_without_managers_has_an_unknown_owner(node, monkeypatch):
    await node.apply("a", data(k="1", same="1"))
    with monkeypatch.context() as released:
        released.setattr(plan, "_track_owners", lambda *_: None)
        await node.patch("u", data(k="2", new="1"))
    assert node.owners() == {"k": {"unknown"}, "new": {"unknown"}, "same": {"a"}}
    await node.apply("a", data(k="1"), status=[409])
    await node.apply("a", {})
    assert node.store.get(MAP)["data"] == {"k": "2", "new": "1"}


@pytest.mark.skipif(not release.is_available(), reason="needs the release's commit in git")
async def test_the_release_shows_the_object_without_its_managers(node, tmp_path):
    doc = (await node.apply("a", web(replicas=2), "deployments")).json()
    release.export(release.LEVEL_1, tmp_path)
    program = (
        "import json, os, sys; from edgek.store import documents as d\n"
        "from edgek.replication.registers import decode\n"
        "assert d.__file__.startswith(os.getcwd())\n"
        f"record = decode(sys.stdin.buffer.read()); key = d.{WEB!r}\n"
        f"print(json.dumps(d.materialise(key, record, {doc['metadata']['resourceVersion']})))"
    )
    record = encode(node.store.replica.record(WEB))
    command = [sys.executable, "-c", program]
    shown = (
        await trio.run_process(command, stdin=record, cwd=tmp_path, capture_stdout=True)
    ).stdout
    stored = node.store.get(WEB)
    metadata = {k: v for k, v in stored["metadata"].items() if k != "managedFields"}
    assert json.loads(shown) == stored | {"metadata": metadata}
    assert node.store.level == 1


def random_fields(rng):
    return {
        key: rng.choice("12")
        for key in rng.sample(["d1", "d2", "d3", "l1", "l2"], rng.randrange(4))
    }


def body_of(fields):
    labels = {k: v for k, v in fields.items() if k[0] == "l"}
    return data(**{k: v for k, v in fields.items() if k[0] == "d"}) | meta(labels=labels)


def fields_of(doc):
    return {**doc.get("data", {}), **doc["metadata"].get("labels", {})}


@pytest.mark.parametrize("seed", range(5))
async def test_random_writes_follow_a_model_of_ownership(node, seed):
    rng = random.Random(seed)
    await node.apply("keeper", data(keep="1"))
    values, owners = {"keep": "1"}, {"keep": {"keeper"}}
    for _ in range(80):
        who, wanted, force = rng.choice("abcu"), random_fields(rng), rng.random() < 0.3
        changed = {key for key in wanted if values.get(key) != wanted[key]}
        if who == "u":
            await node.patch(who, body_of(wanted))
        elif not force and any(owners.get(key, set()) - {who} for key in changed):
            await node.apply(who, body_of(wanted), status=[409])
            continue
        else:
            await node.apply(f"{who}&force={force}", body_of(wanted))
            owners = {k: o | {who} if k in wanted else o - {who} for k, o in owners.items()}
        owners = {k: o for k, o in (owners | {key: {who} for key in changed}).items() if o}
        values = {k: v for k, v in (values | wanted).items() if k in owners}
        assert (fields_of(node.store.get(MAP)), node.owners()) == (values, owners)
        if who != "u":
            revision = node.store.revision()
            await node.apply(who, body_of(wanted))
            assert node.store.revision() == revision


@pytest.mark.parametrize("seed", range(15))
async def test_random_partitions_lose_no_field_in_silence_and_leave_true_owners(seed):
    """Each manager has its own node and keys, and writes values that name it."""
    rng = random.Random(seed)
    async with nodes(3) as three:
        if seed % 2:  # Otherwise they also create the object concurrently.
            await three[0].apply("first", data(first="first0"))
            await heal(*three)
        for turn in range(4):
            applied = {}
            for who, node in rng.sample(list(zip("abc", three, strict=True)), rng.randrange(1, 4)):
                keys = [key + who for key in random_fields(rng)] + rng.choice([[], ["d"], ["l"]])
                applied |= {(who, key): f"{who}{turn}" for key in keys}
                await node.apply(f"{who}&force=true", body_of(dict.fromkeys(keys, f"{who}{turn}")))
            for _ in range(3):
                await send(*rng.sample(three, 2))
            await heal(*three)
            docs = [node.store.get(MAP) for node in three]
            assert len({json.dumps(doc["metadata"].get("managedFields")) for doc in docs}) == 1
            fields, conflicts = fields_of(docs[0]), three[0].store.replica.conflicts(MAP)
            lost = json.dumps([conflict.lost.value for conflict in conflicts])
            for (_, key), value in applied.items():
                assert fields.get(key) == value or f'"{value}"' in lost
            assert three[0].owners() == {key: {value[:-1]} for key, value in fields.items()}


@pytest.mark.parametrize("tcp", [{"protocol": "TCP"}, {}])
async def test_a_strategic_patch_adds_a_port_whose_number_its_order_lists_twice(node, tcp):
    await node.apply("a", ports(UDP), "services")
    patch = ports(TCP | tcp, **{"$setElementOrder/ports": [{"port": 53}, {"port": 53}]})
    headers = {"content-type": "application/strategic-merge-patch+json"}
    answer = await node.ask("PATCH", path_of("services"), patch, headers=headers)
    found = [(port["name"], port["protocol"]) for port in answer.json()["spec"]["ports"]]
    assert found == [("udp", "UDP"), ("tcp", "TCP")]


async def test_an_update_does_not_take_over_what_it_only_echoes(node):
    body = web(
        resources={"limits": {"cpu": "1000m", "memory": "1024Mi"}}, ports=[{"containerPort": 1}]
    )
    shown = (await node.apply("a", body, "deployments")).json()
    assert (await node.ask("PUT", path_of("deployments"), shown)).status == 200
    await node.patch("u", {"spec": {"paused": True}}, "deployments")
    assert [name for name, who in node.owners(WEB).items() if who != {"a"}] == ["paused"]
    await node.apply("a", body, "deployments")


async def test_a_claim_that_was_only_bound_is_reported_as_unchanged(node):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
    await node.manifest(claim | {"spec": spec})
    key = ObjectKey("PersistentVolumeClaim", "default", "data")
    bound = node.store.get(key)
    marks = {**bound["metadata"].get("annotations", {}), "pv.kubernetes.io/bind-completed": "yes"}
    bound = bound | {"metadata": bound["metadata"] | {"annotations": marks}}
    await node.store.commit([Replace(key, bound)])
    assert await node.manifest(claim | {"spec": spec}) == "unchanged"
