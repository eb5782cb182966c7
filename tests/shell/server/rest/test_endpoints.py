"""Endpoints: computed for a Service with a selector, and stored for one without."""

import pytest
import trio

from tests.shell.server.documents import CORE, SLICES, service, slice_
from tests.support.server.serverkit import serving

MERGE = {"content-type": "application/merge-patch+json"}


def written(name, ip="192.0.2.7"):
    subset = {"addresses": [{"ip": ip}], "ports": [{"port": 5432}]}
    return {"metadata": {"name": name}, "subsets": [subset]}


async def test_they_are_computed_from_all_slices_and_not_stored():
    async with serving() as world:
        client = await world.client()
        await client.ask("POST", f"{CORE}/services", service("web", tier="front"))
        leaving = {"ready": False, "terminating": True}
        await client.ask("POST", SLICES, slice_("a", ("10.42.0.2", {}), ("10.42.0.3", leaving)))
        await client.ask("POST", SLICES, slice_("b", ("10.42.0.4", {"ready": False})))
        found = (await client.ask("GET", f"{CORE}/endpoints/web")).json()
        assert found["subsets"] == [{
            "addresses": [{"ip": "10.42.0.2"}], "notReadyAddresses": [{"ip": "10.42.0.4"}],
            "ports": [{"port": 8080, "protocol": "TCP"}],
        }]  # fmt: skip
        listed = await client.ask("GET", "/api/v1/endpoints?labelSelector=tier%3Dfront")
        assert listed.json()["items"] == [found]
        described = await client.ask("GET", "/apis/edgek.dev/v1/describe/ep/default/web")
        assert b"10.42.0.2:8080" in described.body
        assert not world.store.list("Endpoints").docs
        for method in ("PUT", "DELETE"):
            refused = await client.ask(method, f"{CORE}/endpoints/web", found)
            assert refused.status == 403
            assert "remove the Service's selector" in refused.json()["message"]


async def test_pages_hold_stored_and_computed_ones_in_order():
    async with serving() as world:
        client = await world.client()
        for doc in (service("a"), service("c"), service("d", selector=False)):
            await client.ask("POST", f"{CORE}/services", doc)
        assert (await client.ask("POST", f"{CORE}/endpoints", written("b"))).status == 201
        first = (await client.ask("GET", f"{CORE}/endpoints?limit=2")).json()
        token = first["metadata"]["continue"]
        second = (await client.ask("GET", f"{CORE}/endpoints?limit=2&continue={token}")).json()
        assert [d["metadata"]["name"] for d in first["items"] + second["items"]] == ["a", "b", "c"]
        assert "continue" not in second["metadata"]


async def test_a_watch_follows_the_service_and_its_slices_and_can_be_resumed():
    async with serving() as world:
        client, watch = await world.client(), await world.client()
        await watch.begin("GET", f"{CORE}/endpoints?watch=1&labelSelector=tier%3Dfront")

        async def after(method, path, doc=None, **options):
            assert (await client.ask(method, path, doc, **options)).status < 300
            with trio.fail_after(30):
                event = await watch.line()
            assert event["object"]["metadata"]["name"] == "web"
            return event["type"], event["object"]

        await client.ask("POST", f"{CORE}/services", service("other"))
        await client.ask("POST", f"{CORE}/services", service("bare", False, tier="front"))
        type_, added = await after("POST", f"{CORE}/services", service("web", tier="front"))
        assert (type_, "subsets" in added) == ("ADDED", False)
        type_, filled = await after("POST", SLICES, slice_("a", ("10.42.0.2", {})))
        assert (type_, len(filled["subsets"])) == ("MODIFIED", 1)
        again, since = await world.client(), added["metadata"]["resourceVersion"]
        await again.begin("GET", f"{CORE}/endpoints?watch=1&resourceVersion={since}")
        assert await again.line() == {"type": "MODIFIED", "object": filled}
        type_, emptied = await after("DELETE", f"{SLICES}/a")
        assert (type_, "subsets" in emptied) == ("MODIFIED", False)
        patch = {"spec": {"selector": None}}
        assert (await after("PATCH", f"{CORE}/services/web", patch, headers=MERGE))[0] == "DELETED"


@pytest.mark.parametrize(
    ("ip", "reason"),
    [("127.0.0.9", "loopback"), ("169.254.7.7", "link-local"), ("0.0.0.0", "unspecified"),
     ("224.0.0.9", "multicast"), ("::ffff:127.0.0.9", "loopback"), ("fd00::9", "an IPv4 address"),
     ("db.example", "an IP address")],
)  # fmt: skip
async def test_special_addresses_are_refused(ip, reason):
    async with serving() as world:
        answer = await (await world.client()).ask("POST", f"{CORE}/endpoints", written("db", ip))
        assert answer.status == 422
        assert "subsets[0].addresses[0].ip" in answer.json()["message"]
        assert reason in answer.json()["message"]
