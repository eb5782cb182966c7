"""Only an administrator lets two namespaces share a host name."""

import pytest

from tests.support.server.rolekit import binding, cluster, doc, path

BACKEND = {"service": {"name": "web", "port": {"number": 80}}}
HIDDEN = "another namespace's Ingress"


def ingress(*hosts, tls=None, name="x", namespace="shop", at="/", **spec):
    http = {"paths": [{"path": at, "pathType": "Exact", "backend": BACKEND}]}
    spec["rules"] = [{"http": http} | ({"host": host} if host else {}) for host in hosts]
    if tls is not None:
        spec["tls"] = [{"hosts": tls, "secretName": "cert"}]
    return doc("Ingress", name, namespace, spec=spec)


def ledger(*hosts, **more):
    return ingress(*hosts, name="ledger", namespace="bank", **more)


@pytest.mark.parametrize(
    ("theirs", "mine"),
    [
        (ledger("pay.a.test"), ingress("own.test", "pay.a.test")),
        (ledger("pay.a.test"), ingress("*.a.test")),
        (ledger("*.a.test"), ingress("shop.a.test")),
        (ledger("*.a.test"), ingress("*.a.test")),
        (ledger("pay.a.test"), ingress("own.test", tls=["pay.a.test"])),
        (ledger("pay.a.test"), ingress("own.test", tls=["*.a.test"])),
        (ledger("pay.a.test", tls=["*.a.test"]), ingress("shop.a.test")),
        (ledger("pay.a.test"), ingress("pay.a.test", ingressClassName="later")),
        (ledger("pay.a.test"), ingress("")),
        (ledger("pay.a.test"), ingress(defaultBackend=BACKEND)),
        (ledger("pay.a.test", tls=[]), ingress("own.test", tls=[])),
    ],
)
async def test_only_an_administrator_adds_a_name_of_another_namespace(theirs, mine):
    async with cluster() as it:
        await it.put(theirs)
        await it.refuses("ed", mine, HIDDEN)
        said = (await it.create("ada", mine)).json()["message"]
        assert HIDDEN in said
        assert "ledger" not in said
        assert "bank" not in said
        assert ("pay" in said) == ("pay" in str(mine))
        assert (await it.create("", mine)).status == 201


async def test_names_that_do_not_overlap_are_free():
    async with cluster() as it:
        await it.put(ledger("pay.a.test", "*.b.test", ""))
        mine = ingress("shop.a.test", "a.test", "b.test", "x.y.b.test", "*.pay.a.test", tls=[])
        assert (await it.create("ed", mine)).status == 201


async def test_a_namespace_keeps_the_names_that_it_has_and_gains_none():
    async with cluster() as it:
        await it.put(
            ledger("a.test", "b.test", "c.test", "d.test"), ingress("a.test", tls=["b.test"])
        )
        await it.put(ingress("d.test", name="unserved", ingressClassName="other"))
        for changed, code in (
            (ingress("a.test", "b.test"), 403),
            (ingress("a.test", "c.test"), 403),
            (ingress("d.test", name="unserved"), 403),
            (ingress("a.test", "own.test", tls=["a.test", "b.test"], at="/new"), 200),
        ):
            assert await it.code("ed", "PUT", path(changed), changed) == code
        assert (await it.create("ed", ingress("a.test", name="second"))).status == 201
        await it.put(binding("ed", "view", "bank"))
        await it.refuses("ed", ingress("c.test", name="third"), "Ingress bank/ledger")


def edge(host, namespace="bank", allowed="Same", tls=False):
    listener = {"name": "a", "port": 80, "protocol": "HTTP", "hostname": host or None}
    listener["allowedRoutes"] = {"namespaces": {"from": allowed}}
    if tls:
        listener |= {"port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "c"}]}}
    spec = {"gatewayClassName": "edgek", "listeners": [listener]}
    return doc("Gateway", "edge", namespace, spec=spec)


def route(*hosts, namespace="shop", parents=("bank",), name="x"):
    refs = [{"name": "edge", "namespace": parent} for parent in parents]
    return doc("HTTPRoute", name, namespace, spec={"hostnames": hosts, "parentRefs": refs})


SHARED = edge("*.a.test", allowed="All")
THEIRS = route("pay.x.a.test", namespace="bank")


async def test_names_are_kept_apart_across_ingresses_gateways_and_routes():
    async with cluster() as it:
        for stored, mine in (
            ([ledger("pay.x.a.test")], route("*.a.test")),
            ([ledger("pay.a.test")], edge("pay.a.test", "shop")),
            ([ledger("pay.a.test", tls=[])], edge("", "shop", tls=True)),
            ([THEIRS], ingress("pay.x.a.test")),
            ([THEIRS], ingress("")),
            ([route("*.test", namespace="bank")], ingress("shop.a.test")),
            ([edge("*.a.test")], route("shop.a.test")),
            ([SHARED], ingress("shop.a.test")),
            ([SHARED], route("shop.a.test", parents=("bank", "shop"))),
            ([SHARED, THEIRS], route("pay.x.a.test")),
            ([SHARED, THEIRS], route()),
            ([SHARED, route(namespace="bank")], route("shop.a.test")),
            ([THEIRS, edge("", "shop")], route(parents=["shop"])),
            ([THEIRS, route(parents=["shop"])], edge("", "shop")),
        ):
            await it.put(*stored)
            await it.refuses("ed", mine, "may share host names")
            for each in stored:
                assert await it.code("", "DELETE", path(each)) == 200


async def test_an_editor_uses_the_names_that_a_gateway_offers():
    async with cluster() as it:
        await it.put(SHARED, THEIRS)
        own = edge("own.test", "shop"), route(parents=["shop"], name="own")
        for mine in (route("shop.a.test"), *own):
            assert (await it.create("vera", mine)).status == 403
            assert (await it.create("ed", mine)).status == 201
            assert await it.code("vera", "GET", path(mine)) == 200
            assert await it.code("ed", "PUT", f"{path(mine)}/status", mine) == 403
        for changed in (edge("", "shop"), route("shop.a.test", parents=["shop"])):
            assert await it.code("ed", "PUT", path(changed), changed) == 403
        class_ = doc("GatewayClass", spec={"controllerName": "edgek.dev/gateway"})
        assert (await it.create("ada", class_)).status == 403


async def test_a_route_holds_no_name_of_a_listener_that_does_not_allow_it():
    async with cluster() as it:
        await it.put(route(name="early"), edge("pay.a.test"))
        await it.refuses("ed", route("pay.a.test"), "may share host names")
