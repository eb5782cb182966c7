"""ResourceQuotas and LimitRanges through the API."""

import shutil

import pytest
import trio

from edgek.api.meta import ObjectKey
from tests.support.objects import quotakit
from tests.support.objects.quotakit import claim, limits, path, pod, quota
from tests.support.server.kubectl import Kubectl
from tests.support.server.serverkit import serving

APPLY = "/apis/edgek.dev/v1/apply"


async def create(client, *documents):
    for doc in documents:
        answer = await client.ask("POST", path(doc), doc)
        assert answer.status == 201, answer.body


@pytest.mark.parametrize("case", quotakit.CASES)
async def test_a_refusal_has_the_message_of_kubernetes(case):
    *admitted, refused = quotakit.CASES[case][0]
    async with serving() as world:
        client = await world.client()
        await create(client, *admitted)
        answer = await client.ask("POST", path(refused), refused)
        assert answer.status == 403
        assert answer.json()["message"].startswith(quotakit.message(case))


async def test_invalid_quotas_and_ranges_are_refused():
    async with serving() as world:
        client = await world.client()
        for doc in (*quotakit.INVALID, quota({"pods": "1"}, scopes=["VolumeAttributesClass"])):
            assert (await client.ask("POST", path(doc), doc)).status == 422, doc


async def test_the_objects_of_one_apply_count_together():
    async with serving() as world:
        client = await world.client()
        items = [pod("a"), quota({"pods": "2"}), pod("b"), pod("c")]
        answer = await client.ask("POST", APPLY, {"items": items})
        (cause,) = answer.json()["details"]["causes"]
        assert cause["field"].startswith("items[3]")
        assert "used: pods=2" in cause["message"]
        assert not world.store.list("Pod").docs
        assert (await client.ask("POST", APPLY, {"items": items[:3]})).status == 200
        raised = [quota({"pods": "3"}), pod("a"), pod("b"), pod("c")]
        assert (await client.ask("POST", APPLY, {"items": raised})).status == 200


@pytest.mark.parametrize("how", ["create", "apply", "server-side"])
async def test_concurrent_requests_count_together(how):
    async def ask(client, doc):
        if how == "server-side":
            target = f"{path(doc)}/{doc['metadata']['name']}?fieldManager=m"
            media = {"content-type": "application/apply-patch+yaml"}
            await client.ask("PATCH", target, doc, headers=media)
        else:
            await client.ask(
                "POST", *((APPLY, {"items": [doc]}) if how == "apply" else (path(doc), doc))
            )

    async def slow_commit(writes):
        await trio.sleep(0.02)
        return await commit(writes)

    async with serving() as world:
        clients = [await world.client() for _ in range(8)]
        await create(clients[0], quota({"pods": "3"}))
        commit, world.store.commit = world.store.commit, slow_commit
        async with trio.open_nursery() as nursery:
            for n, client in enumerate(clients):
                nursery.start_soon(ask, client, pod(f"p{n}"))
        assert len(world.store.list("Pod").docs) == 3


async def test_over_the_quota_only_growth_is_refused():
    async with serving() as world:
        client = await world.client()
        await create(client, claim("a", "5Gi"), quota({"requests.storage": "1Gi"}))
        for size, status in ("5Gi", 200), ("6Gi", 422), ("4Gi", 200):
            assert (await client.ask("POST", APPLY, {"items": [claim("a", size)]})).status == status


async def test_a_pod_that_got_defaults_can_be_applied_again():
    async with serving() as world:
        client = await world.client()
        await create(client, limits(default={"cpu": "1", "memory": "1Gi"}))
        for _ in range(3):
            answer = await client.ask("POST", APPLY, {"items": [pod("a", limits={"cpu": "2"})]})
            assert answer.status == 200, answer.body
        stored = world.store.get(ObjectKey("Pod", "default", "a"))
        both = {"cpu": "2", "memory": "1Gi"}
        assert stored["spec"]["containers"][0]["resources"] == {"limits": both, "requests": both}
        answer = await client.ask("POST", path(pod("b")), pod("b", requests={"cpu": "2"}))
        assert "default limit of 1" in answer.json()["message"]


@pytest.mark.skipif(not shutil.which("kubectl"), reason="kubectl is not installed")
async def test_kubectl_creates_and_describes_a_quota(tmp_path):
    async with serving() as world:
        kubectl = Kubectl(world, await world.tcp_proxy(), tmp_path)
        await kubectl("create", "quota", "q", "--hard=pods=2,cpu=500m", "--scopes=NotBestEffort")
        spec = world.store.get(ObjectKey("ResourceQuota", "default", "q"))["spec"]
        assert spec == {"hard": {"cpu": "500m", "pods": "2"}, "scopes": ["NotBestEffort"]}
        assert "NotBestEffort" in await kubectl("describe", "quota", "q")
