"""Who may ask for a LAN address, and for which workloads."""

import pytest

from tests.support.server.rolekit import NATIVE, cluster, doc, path, pod, workload

FIXED = {"address": "192.0.2.53/24", "gateway": "192.0.2.1"}


def policy(lan=FIXED, labels=None):
    targets = {"selector": {"matchLabels": labels or {"app": "x"}}}
    return doc("WorkloadPolicy", spec={"targets": targets, "lan": lan})


def single(kind="Deployment", **spec):
    made = workload(kind)
    made["spec"] |= {"strategy": {"type": "Recreate"}} if kind == "Deployment" else {}
    made["spec"] |= spec
    return made


async def refusal(it, *items):
    answer = await it.ask("", "POST", f"{NATIVE}/apply", {"items": items})
    assert answer.status in (403, 422), answer.body
    return answer.json()["message"]


async def test_an_editor_gets_no_pod_onto_the_lan():
    async with cluster() as it:
        await it.refuses("ed", policy(), "spec.lan")
        script = {"envFrom": [{"configMapRef": {"name": "script"}}]}
        owners = pod("owners", container=script, meta={"labels": {"app": "x"}})
        await it.put(policy(), owners, pod("plain"))
        await it.world.cache.wait_revision(it.world.store.revision())
        await it.refuses("ed", pod(meta={"labels": {"app": "x"}}), "on the LAN")
        await it.refuses("ed", workload("CronJob"), "on the LAN")
        await it.refuses("ed", doc("ConfigMap", "script"), "on the LAN")
        label = {"metadata": {"labels": {"app": "x"}}}
        assert await it.code("ed", "PATCH", path(pod("plain")), label) == 403
        assert (
            await it.code("ed", "PATCH", path(policy()), {"spec": {"lan": None, "lostAfter": "5s"}})
            == 403
        )
        assert await it.code("ed", "POST", f"{path(owners)}/exec?command=id&stdout=1") == 403
        assert (await it.create("ed", workload("Deployment", "other"))).status == 201


@pytest.mark.parametrize(
    ("several", "words"),
    [
        (single(replicas=2), "runs 2 pods"),
        (single("Job", parallelism=3), "runs 3 pods"),
        (single("DaemonSet"), "a pod on each node"),
        (workload("Deployment"), "beside the old one"),
        (workload("StatefulSet", hostNetwork=True), "the host's network"),
    ],
)
async def test_several_pods_for_one_address_are_refused_in_any_order(several, words):
    async with cluster() as it:
        assert words in await refusal(it, policy(), several)
        assert words in await refusal(it, several, policy())
        await it.put(several)
        assert words in await refusal(it, policy())


async def test_a_workload_can_be_mended_with_its_policy_and_not_scaled_up_afterwards():
    async with cluster() as it:
        await it.put(workload("Deployment"))
        await it.put(
            single(strategy={"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}), policy()
        )
        for replicas, code in ((2, 403), (0, 200)):
            scale = {"spec": {"replicas": replicas}}
            assert await it.code("", "PATCH", f"{path(single())}/scale", scale) == code


async def test_addresses_and_selectors_are_validated():
    async with cluster() as it:
        for address in ("", "DHCP", "192.0.2.53", "192.0.2.255/24", "224.0.0.1/24", "fd00::1/64"):
            assert "spec.lan.address" in await refusal(it, policy({"address": address}))
        for more in ({"gateway": "198.51.100.1"}, {"gateway": "x"}, {"address": "dhcp"}):
            assert "spec.lan.gateway" in await refusal(it, policy(FIXED | more))
        assert "another label" in await refusal(it, policy(labels={"job-name": "x"}))
