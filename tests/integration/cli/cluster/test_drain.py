"""cordon, uncordon and drain as processes, against a real socket and real controllers."""

import json
import re
import time

import pytest
import trio
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Create, PutStatus, Replace
from tests.integration.cli.cluster.draining import OWNER, PDB, budgeted, edgek, with_volume
from tests.support.server.kubectl import KUBECTL, Kubectl

__all__ = ["edgek"]

EVICTION = "/api/v1/namespaces/default/pods/{}/eviction"


def unschedulable(edgek, name="n1"):
    return edgek.world.store.get(ObjectKey("Node", "", name)).get("spec", {}).get("unschedulable")


async def test_cordon_and_uncordon(edgek):
    assert await edgek("cordon", "n1") == "node/n1 cordoned\n"
    assert unschedulable(edgek) is True
    assert await edgek("cordon", "node/n1", "n2") == (
        "node/n1 already cordoned\nnode/n2 cordoned\n"
    )
    assert "SchedulingDisabled" in await edgek("get", "nodes")
    assert await edgek("uncordon", "n1") == "node/n1 uncordoned\n"
    assert unschedulable(edgek) is None
    assert "not found" in await edgek("cordon", "n9", code=1)


async def test_drain_takes_every_pod_of_the_node_and_waits_until_they_are_gone(edgek):
    for name, where in (("a", "n1"), ("b", "n1"), ("c", "n2")):
        await edgek.pod(name, where=where)
    edgek.world.nursery.start_soon(edgek.end)
    out = await edgek("drain", "n1")
    assert out == "node/n1 cordoned\npod/a evicted\npod/b evicted\nnode/n1 drained\n"
    assert edgek.names() == {"c"}
    assert unschedulable(edgek) is True


async def test_drain_takes_the_flags_people_know_from_kubectl(edgek):
    for name, where in (("a", "n1"), ("b", "n2")):
        await edgek.pod(name, where=where)
    await edgek.pod("daemon")
    key = ObjectKey("Pod", "default", "daemon")
    doc = edgek.world.store.get(key)
    owner = {**OWNER, "kind": "DaemonSet"}
    meta = {**doc["metadata"], "ownerReferences": [owner]}
    await edgek.world.store.commit([Replace(key, {**doc, "metadata": meta})])
    assert "--ignore-daemonsets" in await edgek("drain", "n1", code=1)
    await edgek("uncordon", "n1")
    known = ("--ignore-daemonsets", "--delete-emptydir-data", "--grace-period=-1")
    revision = edgek.world.store.revision()
    assert await edgek("drain", "-l", "kubernetes.io/hostname", *known, "--dry-run=client") == (
        "node/n1 cordoned (dry run)\nnode/n2 cordoned (dry run)\n"
        "pod/a evicted (dry run)\npod/b evicted (dry run)\n"
    )
    assert edgek.world.store.revision() == revision
    assert "drained" in await edgek("drain", "n2", "--pod-selector", "app=other")
    edgek.world.nursery.start_soon(edgek.end)
    assert "node/n2 drained" in await edgek("drain", "n1", "n2", *known)
    assert edgek.names() == {"daemon"}
    assert "specify which nodes" in await edgek("drain", code=1)
    assert "no nodes have the labels" in await edgek("cordon", "-l", "x=y", code=1)


async def test_pods_without_a_set_are_named_and_go_only_by_force(edgek):
    await edgek.pod("a")
    await edgek.pod("lonely", bare=True)
    edgek.world.nursery.start_soon(edgek.end)
    out = await edgek("drain", "n1", code=1)
    assert "pods that no controller would recreate: default/lonely" in out
    assert "--force" in out
    assert edgek.names() == {"a", "lonely"}
    assert "node/n1 drained" in await edgek("drain", "n1", "--force")
    assert edgek.names() == set()


async def test_a_budget_that_refuses_is_named_and_then_given_up(edgek):
    await budgeted(edgek)
    await edgek.pod("a")
    edgek.world.nursery.start_soon(edgek.end)
    out = await edgek("drain", "n1", "--timeout", "1s", code=1)
    assert "pod default/a: Cannot evict pod" in out
    assert "The disruption budget web needs 1 healthy pods and has 1 currently" in out
    assert "still blocked after 1s" in out
    assert "edgek uncordon n1" in out
    assert edgek.names() == {"a"}


async def test_a_budget_that_refuses_is_waited_for(edgek):
    await budgeted(edgek)
    await edgek.pod("a")
    edgek.world.nursery.start_soon(edgek.end)

    async def another():
        await edgek.until(lambda: unschedulable(edgek) is not None)
        await trio.sleep(0.5)  # long enough to be refused once
        await edgek.pod("b", where="n2")

    edgek.world.nursery.start_soon(another)
    out = await edgek("drain", "n1", "--timeout", "40s")
    assert out.endswith("pod/a evicted\nnode/n1 drained\n")
    assert edgek.names() == {"b"}


async def test_a_node_that_is_already_gone(edgek):
    await edgek.pod("a")
    edgek.world.cache.present(NodeLiveness(away={"n1": Away(time.time())}))
    out = await edgek("drain", "n1")
    assert "node/n1 is unreachable: 1 pod marked for deletion" in out
    assert "edgek node remove n1" in out
    assert edgek.names(leaving=True) == {"a"}


async def test_a_pod_with_its_volume_on_the_node_is_named_and_a_finished_one_ignored(edgek):
    await with_volume(edgek, "db-0")
    await edgek.world.put_pod("done", node="n1", status={"phase": "Succeeded"})
    edgek.world.nursery.start_soon(edgek.end)
    note = "pod/db-0 has its volume on n1 and cannot move; it will wait for the node to return"
    assert note in await edgek("drain", "n1", "--dry-run")
    out = await edgek("drain", "n1")
    assert note in out
    assert out.endswith("pod/db-0 evicted\nnode/n1 drained\n")
    assert edgek.names() == {"done"}


async def test_a_budget_that_needs_a_pod_that_cannot_move_is_not_waited_for(edgek):
    await budgeted(edgek)
    for name in ("db-0", "db-1"):
        await with_volume(edgek, name)
    out = await edgek("drain", "n1", "--timeout=0", code=1)
    assert "default/db-0 cannot start while its volume's node is cordoned" in out
    assert edgek.names() == {"db-1"}


# --- the same drain, run by the agent for the dashboard ----------------------------------------


async def page_drain(edgek, query=""):
    client = await edgek.world.client()
    answer = await client.begin("POST", f"/apis/edgek.dev/v1/drain/nodes/-/n1{query}")
    return answer.status, client


async def test_the_page_waits_for_a_budget_and_then_for_the_pods(edgek):
    await budgeted(edgek)
    await edgek.pod("a")
    _, client = await page_drain(edgek)
    assert [pod["name"] for pod in (await client.line())["pods"]] == ["a"]
    assert (await client.line())["state"] == "Blocked"
    assert unschedulable(edgek) is True
    await edgek.pod("b", where="n2")
    assert (await client.line())["text"] == "pod/a evicted"
    edgek.world.nursery.start_soon(edgek.end)
    assert (await client.line())["state"] == "Drained"
    assert (edgek.names(), edgek.names(leaving=True)) == ({"b"}, set())


async def test_the_page_does_not_wait_for_a_pod_that_cannot_move(edgek):
    await budgeted(edgek)
    for name in ("db-0", "db-1"):
        await with_volume(edgek, name)
    _, client = await page_drain(edgek)
    assert [pod["pinned"] for pod in (await client.line())["pods"]] == [True, True]
    while (last := await client.line())["state"] != "Stopped":
        pass
    assert "default/db-0 cannot start while its volume's node is cordoned" in last["text"]
    assert edgek.names() == {"db-1"}


async def test_the_pages_drain_needs_force_and_ends_with_its_connection(edgek):
    await budgeted(edgek)
    await edgek.pod("lonely", bare=True)
    assert (await page_drain(edgek))[0] == 400
    _, client = await page_drain(edgek, "?force=true")
    await client.line()
    assert (await client.line())["state"] == "Blocked"
    await client.stream.send_eof()
    assert await client.stream.receive_some() == b""
    await edgek.pod("b", where="n2")
    await edgek("get", "pods")
    assert edgek.names() == {"lonely", "b"}


# --- the eviction subresource, as kubectl drain uses it ----------------------------------------


async def test_evictions_spend_the_budget_one_after_another(edgek):
    key = await budgeted(edgek)
    for name in ("a", "b", "c"):
        await edgek.pod(name)
    client = await edgek.world.client()
    answers = [await client.ask("POST", EVICTION.format(name), {}) for name in ("a", "b", "c")]
    assert [a.status for a in answers] == [201, 201, 429]
    status = answers[2].json()
    assert status["reason"] == "TooManyRequests"
    assert "violate the pod's disruption budget" in status["message"]
    assert edgek.names() == {"c"}
    with trio.fail_after(5):
        await edgek.until(lambda: edgek.world.store.get(key)["status"]["currentHealthy"] == 1)


async def test_evictions_at_once_never_spend_one_pod_twice(edgek):
    await budgeted(edgek)
    for name in ("a", "b", "c", "d"):
        await edgek.pod(name)
    codes = []

    async def evict(name):
        client = await edgek.world.client()
        codes.append((await client.ask("POST", EVICTION.format(name), {})).status)

    async with trio.open_nursery() as nursery:
        for name in ("a", "b", "c", "d"):
            nursery.start_soon(evict, name)
    assert len(edgek.names()) == 1
    assert sorted(codes) == [201, 201, 201, 429]


async def test_an_eviction_may_be_tried_out_and_has_preconditions(edgek):
    await edgek.pod("a")
    client = await edgek.world.client()
    dry = {"deleteOptions": {"dryRun": ["All"]}}
    assert (await client.ask("POST", EVICTION.format("a"), dry)).status == 201
    assert edgek.names() == {"a"}
    other = {"deleteOptions": {"preconditions": {"uid": "of-another"}}}
    assert (await client.ask("POST", EVICTION.format("a"), other)).status == 409
    assert (await client.ask("POST", EVICTION.format("zzz"), {})).status == 404
    graceful = {"deleteOptions": {"gracePeriodSeconds": 7}}
    assert (await client.ask("POST", EVICTION.format("a"), graceful)).status == 201
    doc = edgek.world.store.get(ObjectKey("Pod", "default", "a"))
    assert doc["metadata"]["deletionGracePeriodSeconds"] == 7


async def test_a_pod_of_two_budgets_is_not_evicted(edgek):
    await budgeted(edgek)
    doc = admit(yaml.safe_load(PDB.replace("name: web", "name: other")), create=True)
    other = ObjectKey("PodDisruptionBudget", "default", "other")
    await edgek.world.store.commit([Create(other, doc)])
    await edgek.pod("a")
    client = await edgek.world.client()
    answer = await client.ask("POST", EVICTION.format("a"), {})
    assert answer.status == 500
    assert "more than one disruption budget (other, web)" in json.loads(answer.body)["message"]


async def test_a_pod_that_is_not_ready_may_go(edgek):
    await budgeted(edgek)
    await edgek.pod("a")
    sick = await edgek.pod("sick")
    await edgek.world.store.commit([PutStatus(sick, {"phase": "Running"})])
    client = await edgek.world.client()
    assert (await client.ask("POST", EVICTION.format("sick"), {})).status == 201


# --- real kubectl ------------------------------------------------------------------------------


@pytest.mark.skipif(KUBECTL is None, reason="kubectl is not installed")
async def test_kubectl_drains_within_the_budget(edgek, tmp_path):
    kubectl = Kubectl(edgek.world, await edgek.world.tcp_proxy(), tmp_path)
    await budgeted(edgek)
    for name in ("a", "b"):
        await edgek.pod(name)
    edgek.world.nursery.start_soon(edgek.end)
    assert "node/n1 cordoned" in await kubectl("cordon", "n1")
    out = await kubectl("drain", "n1", "--timeout=3s", code=1)
    assert "error when evicting pods" in out
    assert "violate the pod's disruption budget" in out
    assert len(edgek.names()) == 1
    await edgek.pod("c", where="n2")
    assert "node/n1 drained" in await kubectl("drain", "n1", "--timeout=30s")
    assert edgek.names() == {"c"}
    assert "node/n1 uncordoned" in await kubectl("uncordon", "n1")
    assert re.search(r"web +1 +N/A +0", await kubectl("get", "pdb"))
    assert "SchedulingDisabled" not in await kubectl("get", "nodes")
    edgek.world.cache.present(NodeLiveness(away={"n2": Away(time.time())}))
    assert re.search(r"n2 +Unknown|n2 +NotReady", await kubectl("get", "nodes"))
