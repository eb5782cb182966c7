"""The WebSocket that carries a page's watches."""

import base64

import pytest

from edgek.server import guard
from edgek.server.dashboard import watches
from tests.shell.server.dashboard.page import PODS, Page

MAPS = "/api/v1/namespaces/{}/configmaps"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/namespaces/{}/rolebindings"


async def create(site, path, name, **fields):
    answer = await site.admin("POST", path, {"metadata": {"name": name}, **fields})
    assert answer.status == 201, answer.body


async def test_it_lists_and_follows_several_collections_and_the_status(site, monkeypatch):
    monkeypatch.setattr(watches, "OBJECTS_PER_MESSAGE", 2)
    for name in "abc":
        await site.world.put_pod(name, labels={"app": name})
    page = await Page.open(await site.world.client())
    assert await page.list(1, PODS) == {"default/a", "default/b", "default/c"}
    assert await page.list(2, "/api/v1/pods?labelSelector=app%3Db") == {"default/b"}
    assert await page.list(3, "/api/v1/events") == set()
    assert await page.list(4, "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods") == set()
    await site.admin("PATCH", f"{PODS}/b", {"metadata": {"labels": {"app": "x"}}})
    await page.until(lambda: not page.objects[2])
    await page.until(lambda: page.objects[1]["default/b"]["metadata"]["labels"] == {"app": "x"})

    await page.send(id=1)
    await page.send(id=5, path="/apis/edgek.dev/v1/status")
    await page.until(lambda: 5 in page.values)
    before = page.values[5]["unsettledCount"]
    await site.world.put_pod("d", node="")
    await page.until(lambda: page.values[5]["unsettledCount"] == before + 1)
    assert "default/d" not in page.objects[1]


async def test_a_secret_has_only_its_keys(site):
    page = await Page.open(await site.world.client())
    await page.list(1, "/api/v1/secrets")
    applied = {"kubectl.kubernetes.io/last-applied-configuration": '{"stringData":{"a":"hunter2"}}'}
    secret = {"metadata": {"name": "s", "annotations": applied}, "stringData": {"a": "hunter2"}}
    await site.admin("POST", "/api/v1/namespaces/default/secrets", secret)
    await page.until(lambda: page.objects[1])
    await page.list(2, "/api/v1/namespaces/default/secrets")
    assert page.objects[1]["default/s"]["data"] == page.objects[2]["default/s"]["data"] == {"a": ""}
    await site.admin("DELETE", "/api/v1/namespaces/default/secrets/s")
    await page.until(lambda: not page.objects[1])
    assert b"hunter2" not in page.received
    assert base64.b64encode(b"hunter2") not in page.received


async def test_a_user_sees_its_namespaces_and_follows_changes_of_its_roles(site):
    for namespace in ("mine", "other"):
        await create(site, "/api/v1/namespaces", namespace)
        await create(site, MAPS.format(namespace), "m")
    page = await Page.open(await site.client(await site.user("ann", role="view", namespace="mine")))
    assert await page.list(1, "/api/v1/configmaps") == {"mine/m"}
    assert await page.list(2, "/api/v1/namespaces") == {"/mine"}
    assert await page.list(3, MAPS.format("other")) == 403
    assert await page.list(4, "/api/v1/secrets") == 403
    assert await page.list(5, "/api/v1/nodes") == 403
    assert await page.list(6, "/apis/metrics.k8s.io/v1beta1/nodes") == 403
    assert (
        await page.list(7, "/api/v1/configmaps?fieldSelector=metadata.namespace%3Dother") == set()
    )
    await create(site, MAPS.format("other"), "n")
    await create(site, MAPS.format("mine"), "n")
    await page.until(lambda: "mine/n" in page.objects[1])
    assert b'"namespace":"other"' not in page.received

    group = {"apiGroup": "rbac.authorization.k8s.io"}
    role, ann = {"kind": "ClusterRole", "name": "view"}, {"kind": "User", "name": "ann"}
    await create(site, BINDINGS.format("other"), "b", roleRef=group | role, subjects=[group | ann])
    await page.until(lambda: len(page.objects[1]) == 4 and 3 in page.listed)
    await site.admin("DELETE", BINDINGS.format("other") + "/b")
    await page.until(lambda: 3 in page.errors and set(page.objects[1]) == {"mine/m", "mine/n"})


async def test_a_revoked_role_ends_its_subscription_before_the_streams_own_check(site, monkeypatch):
    monkeypatch.setattr(guard, "RECHECK_S", 3600)
    await create(site, "/api/v1/namespaces", "mine")
    page = await Page.open(await site.client(await site.user("ann", role="view", namespace="mine")))
    assert await page.list(1, MAPS.format("mine")) == set()
    [binding] = (await site.admin("GET", BINDINGS.format("mine"))).json()["items"]
    await site.admin("DELETE", f"{BINDINGS.format('mine')}/{binding['metadata']['name']}")
    await page.until(lambda: 1 in page.errors)
    assert page.errors[1] == 403


async def test_a_bad_subscription_ends_only_itself(site, monkeypatch):
    monkeypatch.setattr(watches, "SUBSCRIPTIONS_MAX", 4)
    page = await Page.open(await site.world.client())
    assert await page.list(1, f"{PODS}/web/exec") == 400
    assert await page.list(2, "/api/v1/nothing") == 404
    assert await page.list(3, f"{PODS}?labelSelector=%28") == 400
    assert await page.list(4, PODS) == set()
    assert await page.list(5, PODS) == 429
    await page.send(id=1)
    assert await page.list(6, PODS) == set()
    await page.until(lambda: page.received.endswith(b"{}"))


@pytest.mark.parametrize("message", [b"[", b"[]", b'{"id": "1"}', b'{"id": 1, "path": 2}'])
async def test_a_malformed_message_ends_the_connection(site, message):
    page = await Page.open(await site.world.client())
    await page.socket.send(message)
    await page.until(lambda: page.closed)


async def test_an_editor_of_the_whole_cluster_is_not_sent_the_secrets_of_kube_system(site):
    await create(site, "/api/v1/namespaces/kube-system/secrets", "offsite")
    await create(site, "/api/v1/namespaces/default/secrets", "plain")
    page = await Page.open(await site.client(await site.user("ed", role="edit")))
    assert await page.list(1, "/api/v1/secrets") == {"default/plain"}
    assert await page.list(2, "/api/v1/namespaces/kube-system/secrets") == 403
