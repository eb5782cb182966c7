"""Changes that reach the real HAProxy without a reload, and parts that it refuses."""

import base64
import os
import signal
import ssl
from contextlib import asynccontextmanager

import pytest
import trio
import yaml

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.network.ingress import proxy
from edgek.network.ingress.default_certificate import COMMON_NAME, default_certificate
from edgek.network.ingress.haproxy import Files, ListenConfig, render
from edgek.network.ingress.refusals import Refusals
from edgek.network.routes import certificates
from edgek.network.routes.model import CLOSED, Backend, Certificate, Match, Route, Routes
from tests.support.network.haproxy import (  # noqa: F401
    DEADLINE_S,
    GATEWAY,
    Client,
    answers,
    certificate,
    ingress,
    pytestmark,
    secret,
    serve,
    service,
    until,
    until_gone,
    world,
)
from tests.support.objects import gatewaykit
from tests.support.objects.ingresses import key_pair

# ruff: noqa: F811
ONE, TWO = "127.81.3.1", "127.81.3.2"


def route(path, address=ONE, kind="Prefix", name="site", **more):
    key = ObjectKey("Ingress", "default", name)
    backends = (Backend("default", "web", 8080, address),)
    return Route(key, "web.test", Match(kind, path), backends=backends, **more)


def pem():
    data = key_pair()
    return (base64.b64decode(data["tls.crt"]) + base64.b64decode(data["tls.key"])).decode()


def der(text):
    end = "-----END CERTIFICATE-----"
    return ssl.PEM_cert_to_DER_cert(text.partition(end)[0].replace("\r", "") + end)


def rendered(world, routes):
    folder, config = world.proxy.directory, world.config
    place = ListenConfig(str(folder), GATEWAY, config.http_port, config.https_port)
    return render(routes, place, default_certificate(folder))


async def apply(world, *routes, certificates=()):
    """Each time as a new agent, which remembers nothing. Returns the worker's number."""
    fresh = proxy.Proxy(world.proxy.directory, spawn=True)
    await fresh.apply(rendered(world, Routes(routes, certificates)))
    return await fresh._worker()


async def get(world, path):
    client = Client(world, tls=False)
    try:
        return await client.get(path)
    finally:
        await client.close()


@asynccontextmanager
async def backends():
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, ONE, "one")
            await nursery.start(serve, TWO, "two")
            yield nursery
            nursery.cancel_scope.cancel()


async def test_maps_and_certificates_change_without_a_reload_or_a_lost_request(world):
    base = (route("/"), route("/two", TWO))
    served = [pem()]

    async def keep_connecting():
        while True:
            client = Client(world, tls=True)
            try:
                assert await client.get("/two/x") == (200, "two")
            finally:
                if client.stream is not None:
                    await trio.aclose_forcefully(client.stream)
            assert client.certificate in map(der, served)

    async with backends() as nursery:
        worker = await apply(world, *base, certificates=(Certificate(served[0], ("web.test",)),))
        assert worker
        nursery.start_soon(keep_connecting)
        for n in range(4):
            served.append(pem().replace("\n", "\r\n") if n == 1 else pem() + "\n\n")
            many = [route(f"/r{n}/{i}", TWO) for i in range(500)]
            given = (Certificate(served[-1], ("web.test", "*.web.test")),)
            assert await apply(world, *base, *many, certificates=given) == worker
            assert await get(world, f"/r{n}/499/x") == (200, "two")
            assert await get(world, f"/r{n - 1}/499/x") == (200, "one")
            assert await certificate(world) == der(served[-1])
            assert await certificate(world, "a.web.test") == der(served[-1])
        assert COMMON_NAME.encode() in await certificate(world, "other.test")


async def test_a_proxy_that_restarts_has_the_changes_and_takes_more(world):
    base = (route("/"), route("/two", TWO))
    given = (Certificate(pem(), ("web.test",)),)
    async with backends():
        worker = await apply(world, *base)
        assert await apply(world, *base, route("/a", TWO), certificates=given) == worker
        os.kill(await world.proxy.pid(), signal.SIGTERM)
        await world.proxy.wait_ended()
        await world.proxy._start(proxy.program())  # as systemd does, with no agent
        await answers(world, "/a", (200, "two"))
        assert await certificate(world) == der(given[0].pem)
        await apply(world, *base, route("/b", TWO))
        await answers(world, "/b", (200, "two"))
        await answers(world, "/a", (200, "one"))


async def test_an_interrupted_change_is_undone_if_it_is_no_longer_wanted(world, monkeypatch):
    def dies(path, text):
        if path.name == proxy.RUNNING:
            raise OSError("The agent ends here.")
        write(path, text)

    base, write = (route("/"), route("/two", TWO)), proxy.write_private
    async with backends():
        await apply(world, *base)
        with monkeypatch.context() as patch:
            patch.setattr(proxy, "write_private", dies)
            with pytest.raises(OSError, match="ends here"):
                await apply(world, *base, route("/a", TWO))
        assert await get(world, "/a") == (200, "two")
        await apply(world, *base)
        await answers(world, "/a", (200, "one"))


async def test_text_in_a_certificate_is_never_a_command(world):
    async with backends():
        await apply(world, route("/"))
        for text in ("disable frontend ingress", "x; disable frontend ingress", "x" * 20_000):
            given = Certificate(f"{pem()}\n\r\n \n{text}\n", ("web.test",))
            await apply(world, route("/"), certificates=(given,))

            async def served(given=given):
                return await certificate(world) == der(given.pem)

            await until(served)


async def test_a_refused_route_is_closed_and_the_others_change(world):
    """Whatever HAProxy's reason is, here it is an unknown keyword."""

    def faulty(routes):
        files = rendered(world, routes)
        bad = any(r.timeout_s == 13 or "bad" in r.match.path for r in routes.routes)
        return Files(files.config + "nonsense\n" * bad, files.others)

    refused = (
        route("/slow", name="slow", timeout_s=13),
        route("/private", name="private", timeout_s=13, filters=(CLOSED,)),
        route("/shop/bad", kind="Exact", name="shop"),
    )
    refusals = Refusals()
    async with backends():
        wanted = Routes((route("/"), *refused, route("/a", TWO)))
        said = await refusals.serve(wanted, faulty, world.proxy)
        names = "Ingress default/private, Ingress default/shop, Ingress default/slow: "
        assert said.startswith(f"HAProxy refuses a part of {names}")
        assert "unknown keyword 'nonsense'" in said
        statuses = [(await get(world, p))[0] for p in ("/slow", "/private", "/shop/bad", "/a", "/")]
        assert statuses == [503, 403, 503, 200, 200]
        assert (await get(world, "//private"))[0] == 400

        assert await refusals.serve(Routes((route("/slow", TWO),)), faulty, world.proxy) == ""
        await answers(world, "/slow", (200, "two"))

        with pytest.raises(
            proxy.ConfigRefused
        ):  # No route is at fault, so the proxy stays as it is.
            await refusals.serve(wanted, lambda _: Files("nonsense\n", {}), world.proxy)
        assert await get(world, "/slow") == (200, "two")


async def test_a_key_that_only_haproxy_refuses_costs_only_its_certificate(world, monkeypatch):
    monkeypatch.setattr(certificates, "RSA_BITS_MIN", 0)  # as with a more lenient OpenSSL
    monkeypatch.setattr(certificates, "_refused", lambda pem: "")
    command = "openssl req -x509 -newkey rsa:512 -nodes -subj /CN=web.test -keyout -"
    made = await trio.run_process(command.split(), capture_stdout=True, capture_stderr=True)
    key, mark, chain = made.stdout.partition(b"-----BEGIN CERTIFICATE")
    data = {"tls.crt": mark + chain, "tls.key": key}
    world.put(secret({name: base64.b64encode(text).decode() for name, text in data.items()}))
    world.put(service("web", ONE))
    world.put(ingress(root="web"))

    async def reports(part):
        return world.part() == part

    async with backends(), world.agent():
        await until(lambda: reports((False, "RouteRefused")))
        assert "Ingress default/site: " in world.board.parts["ingress"].message
        assert await get(world, "/") == (200, "one")
        assert COMMON_NAME.encode() in await certificate(world)
        world.put(secret(key_pair()))
        await until(lambda: reports((True, "")))
        assert COMMON_NAME.encode() not in await certificate(world)


async def test_a_gateway_alone_runs_the_proxy_and_each_kind_wakes_it(world):
    def put(text):
        doc = yaml.safe_load(text)
        if doc["kind"] != "Namespace":
            doc["metadata"].setdefault("namespace", "default")
        world.put(obj := structure_lenient(doc))
        return obj

    selector = "allowedRoutes: {namespaces: {from: Selector, selector: {matchLabels: {a: b}}}}"
    ref = "{type: ExtensionRef, extensionRef: {group: traefik.io, kind: Middleware, name: lan}}"
    to = "backendRefs: [{name: web, port: 8080}]"
    world.put(service("web", ONE))
    gateway = put(gatewaykit.gateway(f"{gatewaykit.HTTP}, {selector}"))
    put(gatewaykit.namespace("default", "a: b"))
    put(gatewaykit.route(to))

    async def closed():
        return (await get(world, "/"))[0] == 403

    async with backends(), world.agent():
        await answers(world, "/", (200, "one"))
        put(gatewaykit.route(f"{to}, filters: [{ref}]"))
        await until(closed)
        head = "apiVersion: traefik.io/v1alpha1, kind: Middleware, metadata: {name: lan}"
        put(f"{{{head}, spec: {{ipAllowList: {{sourceRange: [127.0.0.0/8]}}}}}}")
        await answers(world, "/", (200, "one"))
        put(gatewaykit.namespace("default"))
        await until(closed)
        put(gatewaykit.namespace("default", "a: b"))
        await answers(world, "/", (200, "one"))
        world.delete(gateway)
        await until_gone(world.proxy.directory)
