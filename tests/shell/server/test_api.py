"""The API over a real unix socket and a store in memory: verbs, watches, errors, limits."""

import orjson
import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete, PutStatus, Replace
from edgek.controllers.runtime.disruptions import DISRUPTED, EVICTED, TRACKING
from tests.shell.server.documents import MAPS, config_map, deployment
from tests.support.server.serverkit import serving

PODS = "/api/v1/namespaces/default/pods"
APPLIES = {"content-type": "application/apply-patch+yaml"}


async def test_an_object_lives_from_create_to_delete():
    async with serving() as world:
        client = await world.client()
        made = await client.ask("POST", MAPS, config_map("one"))
        assert made.status == 201
        assert made.json()["metadata"]["uid"]
        read = await client.ask("GET", f"{MAPS}/one")
        assert read.json() == made.json()
        doc = read.json() | {"data": {"a": "2"}}
        put = await client.ask("PUT", f"{MAPS}/one", doc)
        assert put.json()["data"] == {"a": "2"}
        stale = await client.ask("PUT", f"{MAPS}/one", doc | {"data": {"a": "3"}})
        assert (stale.status, stale.json()["reason"]) == (409, "Conflict")
        gone = await client.ask("DELETE", f"{MAPS}/one")
        assert (gone.status, gone.json()["status"]) == (200, "Success")
        missing = await client.ask("GET", f"{MAPS}/one")
        assert (missing.status, missing.json()["reason"]) == (404, "NotFound")
        assert missing.json()["message"] == 'configmaps "one" not found'
        assert missing.json()["details"] == {"name": "one", "kind": "configmaps"}


async def test_create_refuses_what_is_wrong_with_a_status_that_says_so():
    async with serving() as world:
        client = await world.client()

        async def refused(path, doc, status, reason, words):
            answer = await client.ask("POST", path, doc)
            said = answer.json()
            assert (answer.status, said["reason"], said["kind"]) == (status, reason, "Status")
            assert words in answer.body.decode()
            return said

        await client.ask("POST", MAPS, config_map("one"))
        await refused(MAPS, config_map("one"), 409, "AlreadyExists", "already exists")
        await refused(MAPS, config_map("Bad_Name"), 422, "Invalid", "metadata.name")
        said = await refused(MAPS, config_map("x") | {"dta": {}}, 422, "Invalid", "unknown field")
        assert said["details"]["causes"][0]["field"] == "dta"
        await refused(MAPS, deployment(), 400, "BadRequest", "the path is for v1 ConfigMap")
        await refused(MAPS, [], 400, "BadRequest", "expected one object")
        doc = config_map("x")
        for odd in ("other", {"a": None}, 5):
            doc["metadata"]["namespace"] = odd
            await refused(MAPS, doc, 400, "BadRequest", "does not match the namespace")
        other = "/api/v1/namespaces/nowhere/configmaps"
        await refused(other, config_map("x"), 404, "NotFound", 'namespaces \\"nowhere\\"')
        text = await client.ask(
            "POST", MAPS, body=b"{nope", headers={"content-type": "application/json"}
        )
        assert (text.status, text.json()["reason"]) == (400, "BadRequest")
        form = {"content-type": "text/plain"}
        assert (await client.ask("POST", MAPS, body=b"{}", headers=form)).status == 415


async def test_generate_name_and_dry_run():
    async with serving() as world:
        client = await world.client()
        doc = config_map("")
        doc["metadata"] = {"generateName": "job-"}
        names = {(await client.ask("POST", MAPS, doc)).json()["metadata"]["name"] for _ in range(3)}
        assert len(names) == 3
        assert all(n.startswith("job-") and len(n) == 9 for n in names)
        dry = await client.ask("POST", f"{MAPS}?dryRun=All", config_map("never"))
        assert dry.status == 201
        assert world.store.get(ObjectKey("ConfigMap", "default", "never")) is None
        odd = await client.ask("POST", f"{MAPS}?dryRun=Some", config_map("never"))
        assert odd.status == 400


async def test_lists_select_and_page():
    async with serving() as world:
        client = await world.client()
        for n in range(7):
            await client.ask("POST", MAPS, config_map(f"m{n}", labels={"odd": str(n % 2)}))
        whole = (await client.ask("GET", MAPS)).json()
        assert whole["kind"] == "ConfigMapList"
        assert [d["metadata"]["name"] for d in whole["items"]] == [f"m{n}" for n in range(7)]
        odd = (await client.ask("GET", f"{MAPS}?labelSelector=odd%3D1")).json()
        assert [d["metadata"]["name"] for d in odd["items"]] == ["m1", "m3", "m5"]
        one = (await client.ask("GET", f"{MAPS}?fieldSelector=metadata.name%3Dm3")).json()
        assert [d["metadata"]["name"] for d in one["items"]] == ["m3"]
        everywhere = (
            await client.ask("GET", "/api/v1/configmaps?fieldSelector=metadata.name=m3")
        ).json()
        assert len(everywhere["items"]) == 1


@pytest.mark.parametrize("selector", ["", "&labelSelector=odd%3D1"])
async def test_pages_join_to_the_whole_and_keep_the_first_revision(selector):
    async with serving() as world:
        client = await world.client()
        for n in range(7):
            await client.ask("POST", MAPS, config_map(f"m{n}", labels={"odd": str(n % 2)}))
        names, token, revisions = [], "", set()
        while True:
            page = (await client.ask("GET", f"{MAPS}?limit=2&continue={token}{selector}")).json()
            names += [d["metadata"]["name"] for d in page["items"]]
            revisions.add(page["metadata"]["resourceVersion"])
            await client.ask("POST", MAPS, config_map(f"z{len(names)}"))  # somebody else writes
            token = page["metadata"].get("continue")
            if not token or len(names) > 20:
                break
        want = [f"m{n}" for n in range(7) if not selector or n % 2]
        assert [n for n in names if n.startswith("m")] == want
        assert len(revisions) == 1
        bad = await client.ask("GET", f"{MAPS}?limit=2&continue=rubbish")
        assert bad.status == 400


async def test_a_table_has_the_columns_of_the_kind():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running", "podIP": "10.42.0.2"})
        accept = {"accept": "application/json;as=Table;v=v1;g=meta.k8s.io,application/json"}
        table = (await client.ask("GET", PODS, headers=accept)).json()
        assert table["kind"] == "Table"
        assert [c["name"] for c in table["columnDefinitions"]][:5] == [
            "Name", "Ready", "Status", "Restarts", "Age",
        ]  # fmt: skip
        assert table["rows"][0]["cells"][:3] == ["web", "0/1", "Running"]
        assert table["rows"][0]["object"]["metadata"]["name"] == "web"
        one = (await client.ask("GET", f"{PODS}/web?includeObject=None", headers=accept)).json()
        assert "object" not in one["rows"][0]


async def test_a_watch_tells_changes_in_order_and_from_a_revision():
    async with serving() as world:
        client, other = await world.client(), await world.client()
        first = (await other.ask("POST", MAPS, config_map("one"))).json()
        since = first["metadata"]["resourceVersion"]
        await other.ask("PATCH", f"{MAPS}/one", {"data": {"b": "2"}})
        head = await client.begin("GET", f"{MAPS}?watch=true&resourceVersion={since}")
        assert head.status == 200
        with trio.fail_after(5):
            event = await client.line()
            assert (event["type"], event["object"]["data"]) == ("MODIFIED", {"a": "1", "b": "2"})
            await other.ask("POST", MAPS, config_map("two"))
            event = await client.line()
            assert (event["type"], event["object"]["metadata"]["name"]) == ("ADDED", "two")
            await other.ask("DELETE", f"{MAPS}/one")
            event = await client.line()
            assert (event["type"], event["object"]["metadata"]["name"]) == ("DELETED", "one")


async def test_a_watch_without_revision_begins_with_what_exists():
    async with serving() as world:
        client, other = await world.client(), await world.client()
        await other.ask("POST", MAPS, config_map("one"))
        await client.begin(
            "GET", f"{MAPS}?watch=1&sendInitialEvents=true&allowWatchBookmarks=true"
            "&resourceVersionMatch=NotOlderThan",
        )  # fmt: skip
        with trio.fail_after(5):
            assert (await client.line())["type"] == "ADDED"
            mark = await client.line()
            assert mark["type"] == "BOOKMARK"
            assert mark["object"]["metadata"]["annotations"] == {
                "k8s.io/initial-events-end": "true"
            }


async def test_objects_enter_and_leave_the_selection_of_a_watch():
    async with serving() as world:
        client, other = await world.client(), await world.client()
        await other.ask("POST", MAPS, config_map("one", labels={"in": "no"}))
        since = world.store.revision()
        path = f"{MAPS}?watch=true&labelSelector=in%3Dyes&resourceVersion={since}"
        await client.begin("GET", path)
        for value in ("yes", "yes2", "yes", "no"):
            patch = {"metadata": {"labels": {"in": value.rstrip("2"), "n": value}}}
            await other.ask("PATCH", f"{MAPS}/one", patch)
        with trio.fail_after(5):
            told = [(await client.line())["type"] for _ in range(4)]
        assert told == ["ADDED", "MODIFIED", "MODIFIED", "DELETED"]


async def test_a_watch_ends_after_timeout_seconds_and_the_connection_lives_on():
    async with serving() as world:
        client = await world.client()
        with trio.fail_after(10):
            ended = await client.ask("GET", f"{MAPS}?watch=true&resourceVersion=&timeoutSeconds=1")
            assert ended.body == b""
            assert (await client.ask("GET", MAPS)).status == 200


async def test_a_watch_of_no_seconds_has_no_end():
    async with serving() as world:
        client = await world.client()
        world.store.commit_now([Create(ObjectKey("ConfigMap", "default", "a"), {})])
        await client.begin("GET", f"{MAPS}?watch=true&timeoutSeconds=0")
        with trio.fail_after(10):
            assert (await client.line())["type"] == "ADDED"


async def test_a_page_of_another_site_reaches_nothing():
    async with serving() as world:
        client = await world.client()
        strange = await client.ask("POST", MAPS, {}, headers={"origin": "https://evil.example"})
        assert strange.status == 403
        assert "evil.example" in strange.json()["message"]
        for own in ("http://edgek", "http://127.0.0.1:8001", "http://localhost"):
            assert (await client.ask("GET", MAPS, headers={"origin": own})).status == 200
        near = {"origin": "http://localhost.evil.example"}
        assert (await client.ask("GET", MAPS, headers=near)).status == 403


async def test_a_watch_of_a_revision_that_is_not_ours_is_410():
    async with serving() as world:
        client = await world.client()
        for revision in ("1", str((5 << 39) + 7)):
            answer = await client.ask("GET", f"{MAPS}?watch=true&resourceVersion={revision}")
            assert (answer.status, answer.json()["reason"]) == (410, "Expired")
        odd = await client.ask("GET", f"{MAPS}?watch=true&resourceVersion=abc")
        assert odd.status == 400


async def test_a_watcher_that_never_reads_is_cut_and_told_why():
    async with serving(watch_buffer_events_max=8) as world:
        client, other = await world.client(), await world.client()
        await client.begin("GET", f"{MAPS}?watch=true&resourceVersion={world.store.revision()}")
        big = "x" * 100_000
        key = ObjectKey("ConfigMap", "default", "big")
        await world.store.commit([Create(key, config_map("big", {"a": big}))])
        for n in range(60):
            doc = dict(world.store.get(key)) | {"data": {"a": big, "n": str(n)}}
            await world.store.commit([Replace(key, doc)])
        assert (await other.ask("GET", f"{MAPS}/big")).status == 200
        with trio.fail_after(10):
            while line := await client.line():
                last = line
        assert last["type"] == "ERROR"
        assert last["object"]["code"] == 410


async def test_scale_and_status_write_their_registers_only():
    async with serving() as world:
        client = await world.client()
        path = "/apis/apps/v1/namespaces/default/deployments"
        made = (await client.ask("POST", path, deployment())).json()
        scaled = await client.ask("PATCH", f"{path}/web/scale", {"spec": {"replicas": 5}})
        assert scaled.json()["spec"]["replicas"] == 5
        assert scaled.json()["status"]["selector"] == "app=web"
        assert (await client.ask("GET", f"{path}/web")).json()["spec"]["replicas"] == 5
        wrong = await client.ask("PATCH", f"{path}/web/scale", {"spec": {"replicas": -1}})
        assert wrong.status == 422
        status = {"status": {"replicas": 3}}
        put = await client.ask("PATCH", f"{path}/web/status", status)
        assert put.json()["status"]["replicas"] == 3
        stale = {"metadata": {"resourceVersion": made["metadata"]["resourceVersion"]}, **status}
        assert (await client.ask("PUT", f"{path}/web/status", stale)).status == 409
        doc = (await client.ask("GET", f"{path}/web")).json()
        doc["status"] = {"replicas": 99}
        assert (await client.ask("PUT", f"{path}/web", doc)).json()["status"]["replicas"] == 3


async def test_a_patch_is_made_again_when_somebody_writes_in_between():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", MAPS, config_map("one"))
        key = ObjectKey("ConfigMap", "default", "one")
        commit, raced = world.store.commit, []

        async def racing(writes):
            if isinstance(writes[0], Replace) and len(raced) < 3:
                raced.append(1)
                doc = dict(world.store.get(key))
                await commit(
                    [
                        Replace(
                            key, doc | {"data": {**doc["data"], f"r{len(raced)}": str(len(raced))}}
                        )
                    ]
                )
            return await commit(writes)

        world.store.commit = racing
        patched = await client.ask("PATCH", f"{MAPS}/one", {"data": {"mine": "y"}})
        assert patched.status == 200
        assert patched.json()["data"] == {"a": "1", "r1": "1", "r2": "2", "r3": "3", "mine": "y"}
        raced.clear()
        await client.ask("PUT", f"{MAPS}/one", config_map("one"))
        old = world.store.get(key)["metadata"]["resourceVersion"]
        stated = {"metadata": {"resourceVersion": old}, "data": {"mine": "z"}}
        assert (await client.ask("PATCH", f"{MAPS}/one", stated)).status == 409


async def test_deleting_a_pod_waits_for_its_node_unless_it_never_ran():
    async with serving() as world:
        client = await world.client()
        await world.put_pod("bound", status={"phase": "Running"})
        await world.put_pod("ended", status={"phase": "Succeeded"})
        await world.put_pod("unbound", node="")
        answer = (await client.ask("DELETE", f"{PODS}/bound")).json()
        assert answer["metadata"]["deletionGracePeriodSeconds"] == 30
        assert world.store.get(ObjectKey("Pod", "default", "bound")) is not None
        for name in ("ended", "unbound"):
            await client.ask("DELETE", f"{PODS}/{name}")
            assert world.store.get(ObjectKey("Pod", "default", name)) is None
        shorter = await client.ask("DELETE", f"{PODS}/bound", {"gracePeriodSeconds": 0})
        assert shorter.status == 200
        assert world.store.get(ObjectKey("Pod", "default", "bound")) is None


async def test_delete_honours_preconditions_and_propagation():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", MAPS, config_map("one"))
        wrong = {"preconditions": {"uid": "somebody-else"}}
        assert (await client.ask("DELETE", f"{MAPS}/one", wrong)).status == 409
        odd = {"propagationPolicy": "Sideways"}
        assert (await client.ask("DELETE", f"{MAPS}/one", odd)).status == 400
        held = await client.ask("DELETE", f"{MAPS}/one", {"propagationPolicy": "Foreground"})
        assert "foregroundDeletion" in held.json()["metadata"]["finalizers"]


async def test_delete_collection_takes_the_selected():
    async with serving() as world:
        client = await world.client()
        for n in range(4):
            await client.ask("POST", MAPS, config_map(f"m{n}", labels={"odd": str(n % 2)}))
        gone = await client.ask("DELETE", f"{MAPS}?labelSelector=odd%3D1")
        assert len(gone.json()["items"]) == 2
        left = (await client.ask("GET", MAPS)).json()["items"]
        assert [d["metadata"]["name"] for d in left] == ["m0", "m2"]


async def test_the_namespace_of_an_object_that_has_none_is_dropped():
    async with serving() as world:
        client = await world.client()
        doc = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "namespace": "b"}}
        answer = await client.ask("POST", "/api/v1/namespaces", doc)
        assert (answer.status, answer.json()["metadata"].get("namespace")) == (201, None)
        assert (
            await client.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [doc]})
        ).status == 200


async def test_a_terminating_namespace_takes_nothing_new():
    async with serving() as world:
        client = await world.client()
        space = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "old"}}
        await client.ask("POST", "/api/v1/namespaces", space)
        key = ObjectKey("Namespace", "", "old")
        await world.store.commit([Delete(key, add_finalizers=("held",))])
        answer = await client.ask("POST", "/api/v1/namespaces/old/configmaps", config_map("x"))
        assert (answer.status, answer.json()["reason"]) == (403, "Forbidden")


async def test_a_restricted_namespace_takes_no_plain_pod_by_any_door():
    async with serving() as world:
        client = await world.client()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        space = {
            "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "safe", "labels": labels}
        }  # fmt: skip
        pod = {
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "safe"},
            "spec": {"containers": [{"name": "c", "image": "x:1"}]},
        }  # fmt: skip
        both = await client.ask("POST", "/apis/edgek.dev/v1/apply", {"items": [space, pod]})
        assert (both.status, "violates PodSecurity" in both.json()["message"]) == (422, True)
        await client.ask("POST", "/api/v1/namespaces", space)
        answer = await client.ask("POST", "/api/v1/namespaces/safe/pods", pod)
        assert (answer.status, answer.json()["reason"]) == (403, "Forbidden")
        words = 'pods "p" is forbidden: violates PodSecurity "restricted:latest": '
        assert answer.json()["message"].startswith(words)
        answer = await client.ask(
            "PATCH", "/api/v1/namespaces/safe/pods/p?fieldManager=me", pod, headers=APPLIES
        )
        assert (answer.status, answer.json()["message"][: len(words)]) == (403, words)


async def test_eviction_is_a_delete():
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": "Running"})
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "web"}}
        assert (await client.ask("POST", f"{PODS}/web/eviction", body)).status == 201
        doc = world.store.get(ObjectKey("Pod", "default", "web"))
        assert doc["metadata"]["deletionTimestamp"]


@pytest.mark.parametrize(("phase", "mark"), [("Running", EVICTED), ("Failed", None)])
async def test_an_eviction_does_not_excuse_a_pod_that_has_already_failed(phase, mark):
    async with serving() as world:
        client = await world.client()
        await world.put_pod(status={"phase": phase})
        tracked = {"metadata": {"finalizers": [TRACKING]}}
        merges = {"content-type": "application/merge-patch+json"}
        assert (await client.ask("PATCH", f"{PODS}/web", tracked, headers=merges)).status == 200
        assert (await client.ask("POST", f"{PODS}/web/eviction", {})).status == 201
        meta = world.store.get(ObjectKey("Pod", "default", "web"))["metadata"]
        assert meta.get("annotations", {}).get(DISRUPTED) == mark


async def test_a_handler_bug_is_a_500_and_the_server_lives(caplog):
    async with serving() as world:
        client = await world.client()
        world.store.listing = None
        answer = await client.ask("GET", MAPS)
        assert (answer.status, answer.json()["reason"]) == (500, "InternalError")
        assert "request failed" in caplog.text
        assert (await client.ask("GET", "/version")).status == 200


async def test_paths_that_lead_nowhere_and_wrong_verbs():
    async with serving() as world:
        client = await world.client()
        for path in ("/nope", "/api/v2", "/apis/nope/v1", "/api/v1/nopes", f"{PODS}/x/nope", "//"):
            assert (await client.ask("GET", path)).status == 404
        assert (await client.ask("PUT", MAPS, {})).status == 405
        assert (await client.ask("POST", "/api/v1/configmaps", config_map("x"))).status == 405
        events = await client.ask("GET", f"{MAPS}?watch=perhaps")
        assert events.status == 400


async def test_status_events_reach_a_pod_watch():
    async with serving() as world:
        client = await world.client()
        key = await world.put_pod()
        await client.begin("GET", f"{PODS}?watch=true&resourceVersion={world.store.revision()}")
        await world.store.commit([PutStatus(key, {"phase": "Running"})])
        with trio.fail_after(5):
            event = await client.line()
        assert event["object"]["status"]["phase"] == "Running"


async def test_server_side_apply_creates_changes_and_merges_parts():
    async with serving() as world:
        client = await world.client()
        kind = APPLIES
        path = f"{MAPS}/one?fieldManager=me"
        text = b"apiVersion: v1\nkind: ConfigMap\nmetadata: {name: one}\ndata: {k: v}\n"
        assert (await client.ask("PATCH", path, body=text, headers=kind)).status == 201
        again = await client.ask("PATCH", path, body=text.replace(b"k: v", b"k: w"), headers=kind)
        assert (again.status, again.json()["data"]) == (200, {"k": "w"})
        assert (await client.ask("PATCH", f"{MAPS}/one", body=text, headers=kind)).status == 400
        other = await client.ask("PATCH", f"{MAPS}/A%20B?fieldManager=me", body=text, headers=kind)
        assert (other.status, "does not match" in other.json()["message"]) == (400, True)
        note = b"{apiVersion: v1, kind: ConfigMap, metadata: {name: one, annotations: {n: x}}}"
        noted = await client.ask("PATCH", f"{MAPS}/one?fieldManager=you", body=note, headers=kind)
        assert noted.json()["data"] == {"k": "w"}
        assert noted.json()["metadata"]["annotations"] == {"n": "x"}
        deploy = "/apis/apps/v1/namespaces/default/deployments"
        await client.ask("POST", deploy, deployment())
        part = orjson.dumps({
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "annotations": {"note": "x"}},
        })  # fmt: skip
        merged = await client.ask("PATCH", f"{deploy}/web?fieldManager=me", body=part, headers=kind)
        assert merged.status == 200
        assert merged.json()["metadata"]["annotations"] == {"note": "x"}
        assert merged.json()["spec"]["replicas"] == 2


async def test_a_described_secret_stays_one():
    async with serving() as world:
        client = await world.client()
        last = "kubectl.kubernetes.io/last-applied-configuration"
        meta = {"name": "db", "annotations": {last: '{"stringData":{"p":"hunter2"}}', "note": "x"}}
        secret = {
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": meta,
            "data": {"p": "aHVudGVyMg=="},
        }
        made = await client.ask("POST", "/api/v1/namespaces/default/secrets", secret)
        assert made.status == 201
        page = await client.ask("GET", "/apis/edgek.dev/v1/describe/secrets/default/db")
        assert b"note: x" in page.body
        assert b"hunter2" not in page.body
        assert b"aHVu" not in page.body


async def test_a_watch_of_autoscaling_v1_shows_v1_objects():
    path = "/apis/autoscaling/v1/namespaces/default/horizontalpodautoscalers"
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    spec = {"scaleTargetRef": target, "maxReplicas": 4, "targetCPUUtilizationPercentage": 30}
    hpa = {"kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}, "spec": spec}
    async with serving() as world:
        client, other = await world.client(), await world.client()
        await other.ask("POST", path, hpa)
        await client.begin("GET", f"{path}?watch=true")
        with trio.fail_after(30):
            events = [await client.line()]
            await other.ask(
                "PATCH", f"{path}/web", {"spec": {"targetCPUUtilizationPercentage": 40}}
            )
            events.append(await client.line())
    assert [event["type"] for event in events] == ["ADDED", "MODIFIED"]
    for event, percent in zip(events, (30, 40), strict=True):
        assert event["object"]["apiVersion"] == "autoscaling/v1"
        expected = {**spec, "minReplicas": 1, "targetCPUUtilizationPercentage": percent}
        assert event["object"]["spec"] == expected
