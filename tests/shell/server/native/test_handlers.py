"""edgek's own verbs: apply of many objects in one step, status, why, describe; text tables."""

from copy import deepcopy

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply, PutEvent
from tests.fakes.store import MemoryStore
from tests.support.server.serverkit import serving

APPLY = "/apis/edgek.dev/v1/apply"
CONFLICTS = "/apis/edgek.dev/v1/conflicts"
WEB = ObjectKey("Deployment", "default", "web")


def config_map(name, **fields):
    meta = {"name": name, **fields.pop("metadata", {})}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": {"a": "1"}} | fields


def deployment(**spec):
    return {
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {
            "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [{"name": "c", "image": "x:1"}]},
            },
            **spec,
        },
    }  # fmt: skip


def names(answer):
    return [(i["kind"], i["name"], i["outcome"]) for i in answer.json()["items"]]


async def test_apply_says_what_became_of_each():
    async with serving() as world:
        client = await world.client()
        first = await client.ask("POST", APPLY, {"items": [config_map("a"), config_map("b")]})
        assert names(first) == [("ConfigMap", "a", "created"), ("ConfigMap", "b", "created")]
        again = {"items": [config_map("a"), config_map("b", data={"a": "2"})]}
        second = await client.ask("POST", APPLY, again)
        assert names(second) == [("ConfigMap", "a", "unchanged"), ("ConfigMap", "b", "configured")]


async def test_apply_checks_everything_and_then_stores_all_or_nothing():
    async with serving() as world:
        client = await world.client()
        before = world.store.revision()
        bad = [
            config_map("fine"),
            config_map("Bad_"),
            config_map("x", dta={}),
            config_map("fine"),
            {"kind": "Nope", "apiVersion": "v1"},
            "not an object",
            config_map("y", metadata={"namespace": "nowhere"}),
            config_map("z", metadata={"namespace": "nowhere"}),
            config_map("a", metadata={"namespace": "nowhere"}, dta={}),
        ]
        answer = await client.ask("POST", APPLY, {"items": bad})
        assert answer.status == 422
        fields = {c["field"] for c in answer.json()["details"]["causes"]}
        assert fields == {
            "items[1].metadata.name", "items[2].dta", "items[3].metadata.name", "items[4].kind",
            "items[5]", "items[6].metadata.namespace",
            "items[8].dta",  # that the namespace is missing was said before
        }  # fmt: skip
        assert world.store.revision() == before


async def test_apply_takes_a_namespace_and_what_is_in_it_in_any_order():
    async with serving() as world:
        client = await world.client()
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
        items = [config_map("a", metadata={"namespace": "new"}), space]
        answer = await client.ask("POST", APPLY, {"items": items})
        assert names(answer) == [("ConfigMap", "a", "created"), ("Namespace", "new", "created")]


async def test_nothing_is_applied_to_what_is_being_deleted():
    async with serving() as world:
        client = await world.client()
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
        items = [space, config_map("a", metadata={"namespace": "new"})]
        await client.ask("POST", APPLY, {"items": [space]})
        await client.ask("DELETE", "/api/v1/namespaces/new")
        answer = await client.ask("POST", APPLY, {"items": items})
        assert answer.status == 422
        assert "Namespace new is being deleted" in answer.json()["message"]


async def test_a_dry_run_shows_before_and_after_and_stores_nothing():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", APPLY, {"items": [deployment(replicas=3)]})
        before = world.store.revision()
        items = [deployment(minReadySeconds=5), config_map("new")]
        answer = await client.ask("POST", APPLY, {"items": items, "dryRun": True})
        changed, made = answer.json()["items"]
        assert (changed["outcome"], made["outcome"]) == ("configured", "created")
        assert changed["before"]["spec"].get("minReadySeconds") is None
        assert changed["after"]["spec"]["minReadySeconds"] == 5
        assert changed["after"]["spec"]["replicas"] == 3
        assert made["before"] is None
        same = await client.ask("POST", APPLY, {"items": [deployment()], "dryRun": True})
        assert same.json()["items"][0]["outcome"] == "unchanged"
        assert world.store.revision() == before


async def test_a_dry_run_shows_the_labels_and_annotations_that_an_apply_removes():
    async with serving() as world:
        client = await world.client()
        full, bare, key = config_map("a"), config_map("a"), ObjectKey("ConfigMap", "default", "a")
        full["metadata"] |= {"labels": {"tier": "web"}, "annotations": {"login": "staff"}}
        await client.ask("POST", APPLY, {"items": [full]})
        by_hand = deepcopy(world.store.get(key))
        by_hand["metadata"]["labels"]["owner"] = "ops"
        await client.ask("PUT", "/api/v1/namespaces/default/configmaps/a", by_hand)
        answer = await client.ask("POST", APPLY, {"items": [bare], "dryRun": True})
        (shown,) = answer.json()["items"]
        await client.ask("POST", APPLY, {"items": [bare]})
        assert shown["outcome"] == "configured"
        for meta in (shown["after"]["metadata"], world.store.get(key)["metadata"]):
            assert (meta["labels"], meta.get("annotations")) == ({"owner": "ops"}, None)


async def test_apply_without_replicas_leaves_the_scale_alone():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", APPLY, {"items": [deployment(replicas=3)]})
        await client.ask("POST", APPLY, {"items": [deployment(minReadySeconds=1)]})
        doc = world.store.get(ObjectKey("Deployment", "default", "web"))
        assert doc["spec"]["replicas"] == 3


async def test_a_new_object_without_replicas_has_one():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", APPLY, {"items": [deployment(minReadySeconds=1)]})
        doc = world.store.get(ObjectKey("Deployment", "default", "web"))
        assert doc["spec"]["replicas"] == 1


async def test_a_long_apply_is_one_commit_and_lets_others_run(monkeypatch):
    monkeypatch.setattr("edgek.util.tasks.timeslice.TURN_S", 0)
    async with serving() as world:
        client, other = await world.client(), await world.client()
        commits, commit, turns = [], world.store.commit, 0

        async def counting(writes):
            if isinstance(writes[0], Apply):
                commits.append(len(writes))
            return await commit(writes)

        world.store.commit = counting

        async def meanwhile():
            nonlocal turns
            while not commits:
                await other.ask("GET", "/version")
                turns += 1

        async with trio.open_nursery() as nursery:
            nursery.start_soon(meanwhile)
            items = [config_map(f"m{n}") for n in range(500)]
            answer = await client.ask("POST", APPLY, {"items": items})
        assert len(answer.json()["items"]) == 500
        assert commits == [500]
        assert turns > 5


async def test_apply_refuses_bodies_of_another_shape():
    async with serving() as world:
        client = await world.client()
        for body in ({}, {"items": {}}, [], "x"):
            assert (await client.ask("POST", APPLY, body)).status == 400
        assert (await client.ask("POST", APPLY, {"items": []})).json() == {"items": []}
        assert (await client.ask("GET", APPLY)).status == 405


async def test_a_body_over_the_limit_is_413_and_the_agent_lives():
    async with serving(body_bytes_max=10_000) as world:
        client = await world.client()
        items = [config_map("big", data={"a": "x" * 20_000})]
        answer = await client.ask("POST", APPLY, {"items": items})
        assert (answer.status, answer.json()["reason"]) == (413, "RequestEntityTooLarge")
        assert (await (await world.client()).ask("GET", "/healthz")).body == b"ok"


async def test_status_tells_what_has_not_settled_and_the_agents_own_part():
    async with serving(status=lambda: {"store": {"objects": 7}}) as world:
        client = await world.client()
        await client.ask("POST", APPLY, {"items": [deployment()]})
        said = (await client.ask("GET", "/apis/edgek.dev/v1/status")).json()
        assert said["node"] == "n1"
        assert said["featureLevel"] >= 4
        assert said["store"] == {"objects": 7}
        assert said["settled"]["state"] == "Settling"
        assert [(u["kind"], u["name"]) for u in said["unsettled"]] == [("Deployment", "web")]
        assert said["unsettledCount"] == 1


async def test_status_can_be_watched():
    async with serving() as world:
        client, other = await world.client(), await world.client()
        await client.begin("GET", "/apis/edgek.dev/v1/status?watch=true")
        with trio.fail_after(10):
            assert (await client.line())["settled"]["state"] == "Settled"
            await other.ask("POST", APPLY, {"items": [deployment()]})
            assert (await client.line())["settled"]["state"] == "Settling"


async def test_why_explains_and_names_what_is_missing():
    async with serving() as world:
        client = await world.client()
        await world.put_pod()
        said = (await client.ask("GET", "/apis/edgek.dev/v1/why/po/default/web")).json()
        assert said["settled"]["state"] == "Settling"
        assert said["lines"]
        missing = await client.ask("GET", "/apis/edgek.dev/v1/why/deploy/default/nope")
        assert missing.status == 404
        unknown = await client.ask("GET", "/apis/edgek.dev/v1/why/widget/default/nope")
        assert unknown.status == 404


async def test_describe_answers_text_with_events():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"})
        event = {
            "apiVersion": "v1", "kind": "Event", "reason": "Pulled", "message": "got it",
            "metadata": {"name": "e", "namespace": "default"}, "type": "Normal",
            "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
        }  # fmt: skip
        await world.store.commit([PutEvent(ObjectKey("Event", "default", "e"), event)])
        answer = await client.ask("GET", "/apis/edgek.dev/v1/describe/pods/default/web")
        assert answer.headers["content-type"].startswith("text/plain")
        text = answer.body.decode()
        assert "Name:                    web" in text
        assert "Pulled" in text
        node = await client.ask("GET", "/apis/edgek.dev/v1/describe/nodes/-/n9")
        assert node.status == 404


async def test_describe_shows_the_fields_of_a_kind_without_lines_of_its_own():
    rule = {"from": [{"ipBlock": {"cidr": "192.0.2.0/24"}}]}
    policy = {
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "lan"},
        "spec": {"podSelector": {"matchLabels": {"app": "web"}}, "ingress": [rule]},
    }  # fmt: skip
    priority = {
        "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "low"},
        "value": 0,
    }  # fmt: skip
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", APPLY, {"items": [policy, priority]})
        path = "/apis/edgek.dev/v1/describe"
        text = (await client.ask("GET", f"{path}/networkpolicies/default/lan")).body.decode()
        assert "Spec:\n" in text
        assert "  podSelector:\n    matchLabels:\n      app: web\n" in text
        assert "cidr: 192.0.2.0/24\n" in text
        text = (await client.ask("GET", f"{path}/priorityclasses/-/low")).body.decode()
        assert "Value:                   0\n" in text


async def test_a_table_comes_as_text_for_the_command_line():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"}, labels={"app": "web"})
        text = {"accept": "text/plain;as=Table"}
        path = "/api/v1/namespaces/default/pods"
        plain = (await client.ask("GET", path, headers=text)).body.decode().splitlines()
        assert plain[0].split() == ["NAME", "READY", "STATUS", "RESTARTS", "AGE"]
        assert plain[1].split()[:4] == ["web", "0/1", "Running", "0"]
        query = "?wide=true&namespaces=true&labels=true&prefix=true&headers=false"
        (wide,) = (await client.ask("GET", path + query, headers=text)).body.decode().splitlines()
        assert wide.split()[:2] == ["default", "pod/web"]
        assert wide.endswith("app=web")
        assert (await client.ask("GET", "/api/v1/nodes", headers=text)).body == b""


async def test_tables_of_events_tell_them_in_their_order():
    async with serving() as world:
        client = await world.client()
        for name, second in (("a", 5), ("b", 1), ("c", 3)):
            event = {
                "apiVersion": "v1", "kind": "Event", "reason": name, "message": "x",
                "metadata": {"name": name, "namespace": "default"}, "type": "Normal",
                "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
                "lastTimestamp": f"2026-01-01T00:00:0{second}Z",
            }  # fmt: skip
            await world.store.commit([PutEvent(ObjectKey("Event", "default", name), event)])
        path = "/api/v1/namespaces/default/events?headers=false"
        text = (await client.ask("GET", path, headers={"accept": "text/plain;as=Table"})).body
        assert [line.split()[2] for line in text.decode().splitlines()] == ["b", "c", "a"]


async def test_deleting_a_namespace_waits_for_its_content():
    async with serving() as world:
        client = await world.client()
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "new"}}
        await client.ask("POST", "/api/v1/namespaces", space)
        gone = (await client.ask("DELETE", "/api/v1/namespaces/new")).json()
        assert gone["metadata"]["finalizers"] == ["kubernetes"]


def node_port(name, number=30080):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": number}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


async def test_a_node_port_that_is_taken_is_refused_by_every_way_in():
    path = "/api/v1/namespaces/default/services"
    async with serving() as world:
        client = await world.client()
        first = await client.ask("POST", APPLY, {"items": [node_port("a"), config_map("m")]})
        assert first.status == 200
        for items in ([node_port("b")], [node_port("b", 30081), node_port("c", 30081)]):
            answer = await client.ask("POST", APPLY, {"items": [config_map("other"), *items]})
            (cause,) = answer.json()["details"]["causes"]
            assert answer.status == 422
            assert cause["field"] == f"items[{len(items)}].spec.ports[0].nodePort"
        answer = await client.ask("POST", path, node_port("b"))
        assert answer.status == 422
        assert "nodePort TCP/30080 belongs to Service default/a" in answer.json()["message"]
        assert (await client.ask("POST", path, node_port("b", 30082))).status == 201
        change = {"spec": node_port("b")["spec"]}
        assert (await client.ask("PATCH", f"{path}/b", change)).status == 422
        assert (await client.ask("PUT", f"{path}/b", node_port("b"))).status == 422
        assert (await client.ask("PUT", f"{path}/a", node_port("a"))).status == 200
        assert world.store.get(ObjectKey("ConfigMap", "default", "other")) is None


async def test_what_came_into_a_namespace_that_another_side_deleted_is_listed():
    async with serving() as world:
        client = await world.client()
        other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: 1_790_000_005.0)
        for name, owner in (("kept", None), ("made", "kept")):
            doc = config_map(name)
            doc["metadata"]["namespace"] = "shop"
            if owner:
                doc["metadata"]["ownerReferences"] = [
                    {"apiVersion": "v1", "kind": "ConfigMap", "name": owner, "uid": "u",
                     "controller": True}
                ]  # fmt: skip
            await other.commit([Apply(ObjectKey("ConfigMap", "shop", name), doc)])
        rows = other.replica.entries(other.replica.origin, 0, count_max=9, bytes_max=1 << 20)
        await world.store.commit([Adopt(other.replica.origin, tuple(rows))])
        with trio.fail_after(10):
            while not (found := (await client.ask("GET", CONFLICTS)).json()["homeless"]):
                await trio.lowlevel.checkpoint()  # until the cache has it
        assert found == [{"kind": "ConfigMap", "namespace": "shop", "name": "kept"}]


async def test_conflicts_are_listed_and_a_lost_value_is_written_again():
    async with serving() as world:
        client = await world.client()
        assert (await client.ask("GET", CONFLICTS)).json() == {
            "items": [], "deleted": [], "dropped": [], "aside": [], "homeless": [], "more": False,
        }  # fmt: skip
        other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: 1_790_000_005.0)
        for store in (world.store, other):
            await store.commit([Apply(WEB, deployment(replicas=1 if store is other else 2))])
        rows = other.replica.entries(other.replica.origin, 0, count_max=9, bytes_max=1 << 20)
        await world.store.commit([Adopt(other.replica.origin, tuple(rows))])
        found = (await client.ask("GET", CONFLICTS)).json()["items"]
        (scale,) = [row for row in found if row["register"] == "scale"]
        values = {scale["kept"]["value"], *(lost["value"] for lost in scale["lost"])}
        assert values == {1, 2}
        wanted = {k: scale[k] for k in ("kind", "namespace", "name", "register")}
        wanted["id"] = scale["lost"][0]["id"]
        answer = await client.ask("POST", CONFLICTS, wanted)
        assert answer.json()["spec"]["replicas"] == scale["lost"][0]["value"]
        again = await client.ask("POST", CONFLICTS, wanted)
        assert again.status == 404
        for bad in ({**wanted, "id": "x"}, {**wanted, "register": 3}, []):
            assert (await client.ask("POST", CONFLICTS, bad)).status == 400
