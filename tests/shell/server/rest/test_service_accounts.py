"""The objects that exist without being stored, and requests for tokens."""

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.security import nodekey
from edgek.cluster.store.api import Create
from tests.support.server.serverkit import serving

ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
SERVICES = "/api/v1/namespaces/default/services"
REVIEWS = "/apis/authentication.k8s.io/v1/tokenreviews"
PULL = {"imagePullSecrets": [{"name": "registry"}]}


async def test_the_default_account_is_stored_only_when_it_is_changed():
    async with serving() as world:
        client = await world.client()
        shown = (await client.ask("GET", f"{ACCOUNTS}/default")).json()
        for path in (ACCOUNTS, "/api/v1/serviceaccounts?limit=500"):
            assert (await client.ask("GET", path)).json()["items"] == [shown]
        assert (await client.ask("GET", f"{ACCOUNTS}?labelSelector=a")).json()["items"] == []
        assert (
            await client.ask("GET", "/api/v1/namespaces/x/serviceaccounts/default")
        ).status == 404
        assert (await client.ask("PATCH", f"{ACCOUNTS}/default?dryRun=All", PULL)).status == 200
        assert (await client.ask("PATCH", f"{ACCOUNTS}/default", {"typo": 1})).status == 422
        assert (await client.ask("DELETE", f"{ACCOUNTS}/default")).status == 403
        for method, body in (("PUT", shown), ("PATCH", {"metadata": {"labels": {"a": None}}})):
            same = (await client.ask(method, f"{ACCOUNTS}/default", body)).json()
            assert same["metadata"]["uid"] == shown["metadata"]["uid"]
        assert not world.store.list("ServiceAccount").docs
        assert (await client.ask("PUT", f"{ACCOUNTS}/default", shown | PULL)).status == 200
        (listed,) = (await client.ask("GET", ACCOUNTS)).json()["items"]
        assert listed["imagePullSecrets"] == PULL["imagePullSecrets"]


async def test_the_kubernetes_service_exists_without_an_account_and_cannot_be_changed():
    async with serving() as world:
        client = await world.client()
        spec = (await client.ask("GET", f"{SERVICES}/kubernetes")).json()["spec"]
        assert (spec["clusterIP"], spec["ports"][0]["port"]) == ("10.43.0.10", 443)
        assert (await client.ask("DELETE", f"{SERVICES}/kubernetes")).status == 403
        assert (await client.ask("PATCH", f"{SERVICES}/kubernetes", {})).status == 403
        assert (await client.ask("GET", SERVICES)).json()["items"] == []


@pytest.mark.parametrize("method", ["PUT", "PATCH", "DELETE"])
async def test_a_write_to_a_built_in_role_says_why_it_fails(method):
    async with serving() as world:
        client, roles = await world.client(), "/apis/rbac.authorization.k8s.io/v1/clusterroles"
        role = (await client.ask("GET", f"{roles}/view")).json()
        answer = await client.ask(method, f"{roles}/view", role)
        assert (answer.status, "it is built in" in answer.json()["message"]) == (403, True)
        assert (await client.ask(method, f"{roles}/missing", role)).status == 404


async def test_a_requested_token_passes_a_review_for_its_audience_only(tmp_path):
    async with serving(state_dir=tmp_path) as world:
        member = {"apiVersion": "edgek.dev/v1", "kind": "Member", "metadata": {"name": "n1"}}
        member["spec"] = {"publicKey": nodekey.ensure(tmp_path).public}
        await world.store.commit([Create(ObjectKey("Member", "", "n1"), member)])
        await world.put_pod()
        client = await world.client()
        spec = {"audiences": ["vault"], "boundObjectRef": {"kind": "Pod", "name": "web"}}
        made = await client.ask("POST", f"{ACCOUNTS}/default/token", {"spec": spec})
        token = made.json()["status"]["token"]

        async def review(**spec):
            answer = await client.ask("POST", REVIEWS, {"spec": {"token": token, **spec}})
            return answer.json()["status"]

        user = (await review(audiences=["vault"]))["user"]
        assert user["username"] == "system:serviceaccount:default:default"
        assert "another audience" in (await review())["error"]
        await client.ask("DELETE", "/api/v1/namespaces/default/pods/web?gracePeriodSeconds=0")
        assert "was deleted" in (await review(audiences=["vault"]))["error"]


@pytest.mark.parametrize(
    ("name", "spec", "status"),
    [
        ("nobody", {}, 404),
        ("default", {"expirationSeconds": 599}, 422),
        ("default", {"expirationSeconds": "1h"}, 422),
        ("default", {"audiences": "vault"}, 400),
        ("default", {"audience": ["vault"]}, 400),
        ("default", {"boundObjectRef": {"kind": [], "name": "web"}}, 400),
        ("default", {"boundObjectRef": {"kind": "Pod", "name": "gone"}}, 404),
        ("default", {"boundObjectRef": {"kind": "Pod", "name": "web", "uid": "old"}}, 409),
        ("robot", {"boundObjectRef": {"kind": "Pod", "name": "web"}}, 400),
    ],
)
async def test_a_wrong_token_request_is_refused(name, spec, status):
    async with serving() as world:
        await world.put_pod()
        client = await world.client()
        await client.ask("POST", ACCOUNTS, {"metadata": {"name": "robot"}})
        answer = await client.ask("POST", f"{ACCOUNTS}/{name}/token", {"spec": spec})
        assert answer.status == status
