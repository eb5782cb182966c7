"""What the real HAProxy gets no answer from is reported, and Services without a cluster IP work."""

import base64
import itertools
import re
import socket
import ssl
from functools import partial
from unittest.mock import Mock

import pytest
import trio
from attrs import evolve

from edgek.api.core import ServicePort, ServiceSpec
from edgek.host.facts.health import BACKENDS
from edgek.network.ingress import aliases, failures, logins, task
from edgek.network.routes.model import Backend, BackendTls, ForwardLogin, Match, Route, Routes
from tests.integration.network.ingress.failing_backends import (
    ONE,
    THREE,
    TWO,
    annotated,
    endpoints,
    listen,
    running,
)
from tests.support.network.haproxy import (
    Client,
    answers,
    get,
    ingress,
    pytestmark,
    read_head,
    serve,
    service,
    until,
    world,
)
from tests.support.objects.ingresses import key_pair

__all__ = ["pytestmark", "world"]


@pytest.fixture(autouse=True)
def _hurried(monkeypatch):
    monkeypatch.setattr(failures, "FAILING_S", 0.2)
    monkeypatch.setattr(failures, "PROBE_S_MIN", 0.1)
    monkeypatch.setattr(aliases, "AGAIN_S", 0.2)
    monkeypatch.setattr("edgek.network.ingress.haproxy.RETRIES", 0)


def said(world):
    return world.board.parts[BACKENDS].message


async def reported(world, path="/"):
    while not said(world):
        assert (await get(world, path))[0] == 503
        await trio.sleep(0.05)
    return said(world)


async def is_quiet(world):
    return not said(world)


async def plain(stream):
    await stream.receive_some()
    await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@pytest.mark.parametrize("address", [ONE, "None"])
async def test_a_login_server_that_is_down_is_reported_until_it_is_back(world, address):
    for obj in (
        service("web", TWO),
        service("login", address),
        annotated(auth_url="http://login:8080/"),
    ):
        world.put(obj)
    async with running(world) as nursery:
        await nursery.start(serve, TWO, "web")
        assert (await reported(world)).startswith(
            "Ingress default/site: the login server (Service login) takes no connection; start it"
        )
        await nursery.start(serve, ONE, "")
        world.put(endpoints("login", ONE))
        await until(partial(is_quiet, world))  # without another request
        await answers(world, "/", (200, "web"))


async def test_a_login_server_that_always_errs_is_reported_until_it_is_mended(world):
    async def login(stream):
        head = (await read_head(stream)).lower()
        is_understood = b"x-forwarded-host: web.test" in head and b"/crash" not in head
        status = b"401" if is_understood and is_mended else b"500"
        await stream.send_all(b"HTTP/1.1 %s X\r\nContent-Length: 0\r\n\r\n" % status)

    is_mended = False
    for obj in (
        service("web", TWO),
        service("login", ONE),
        annotated(auth_url="http://login:8080/"),
    ):
        world.put(obj)
    async with running(world) as nursery:
        await listen(nursery, ONE, login)
        while not said(world):
            assert (await get(world, "/"))[0] == 500
            await trio.sleep(0.05)
        assert "the login server (Service login) answers with a server error" in said(world)
        is_mended = True
        await until(partial(is_quiet, world))  # without another request
        changes = []
        world.board.listen(lambda: changes.append(said(world)))
        for _ in range(12):  # A client that can cause errors raises no alarm.
            assert (await get(world, "/crash"))[0] == 500
            await trio.sleep(0.05)
        assert changes == []


async def test_https_to_a_plain_backend_is_reported_until_the_route_is_corrected(world):
    for obj in (service("web", ONE), endpoints("web", ONE), annotated(backend_protocol="HTTPS")):
        world.put(obj)
    async with running(world) as nursery:
        await listen(nursery, ONE, plain)
        assert "TLS handshake with Service web fails; if it speaks plain" in await reported(world)
        world.put(annotated())
        await until(partial(is_quiet, world))


@pytest.mark.parametrize(
    ("name", "trusted", "fault"),
    [("other.test", True, "is for another name"), ("web.test", False, "its CA is not trusted")],
)
async def test_a_certificate_that_does_not_fit(world, monkeypatch, tmp_path, name, trusted, fault):
    def pem(pair, *keys):
        return "".join(base64.b64decode(pair[key]).decode() for key in keys)

    def present(pair):
        (tmp_path / "pem").write_text(pem(pair, "tls.crt", "tls.key"))
        context.load_cert_chain(tmp_path / "pem")

    context, wrong = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), key_pair(name, names=(name,))
    right = key_pair(names=("web.test",))
    authority = pem(right, "tls.crt") + (pem(wrong, "tls.crt") if trusted else "")
    backend = Backend("default", "web", 8080, ONE, tls=BackendTls("web.test", authority))
    served = Routes((Route(ingress().key, "web.test", Match(), backends=(backend,)),))
    monkeypatch.setattr(task, "_wanted", lambda _: served)
    world.put(endpoints("web", ONE))
    present(wrong)
    async with running(world) as nursery:
        await listen(nursery, ONE, plain, context)
        assert fault in await reported(world)
        present(right)
        await until(partial(is_quiet, world))
        assert await get(world, "/") == (200, "")


async def test_neither_clients_nor_answers_nor_a_stray_failure_are_reported(world):
    async def moody(stream):
        path = (await read_head(stream))[4:8]
        if path == b"/503":
            await stream.send_all(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n")
        elif path == b"/bad":
            await stream.send_all(b"nonsense\r\n\r\n")
        elif path != b"/end":
            await stream.send_all(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")

    world.put(ingress(root="web", stray="stray", stopped="stopped"))
    for obj in (service("web", ONE), service("stray", TWO), service("stopped", THREE)):
        world.put(obj)
    world.put(endpoints("web", ONE))
    world.put(endpoints("stray", TWO))
    async with running(world) as nursery:
        await listen(nursery, ONE, moody)
        changes = []
        world.board.listen(lambda: changes.append(said(world)))
        assert (await get(world, "/stray"))[0] == 503
        for _ in range(6):
            got = [(await get(world, path))[0] for path in ("/503", "/bad", "/end", "/stopped")]
            assert got == [503, 502, 502, 503]
            for sent in (b"nonsense\r\n\r\n", b"GET / HTTP/1.1\r\nHost: web.test\r\n\r\n"):
                async with await trio.open_tcp_stream("127.81.0.1", world.config.http_port) as rude:
                    await rude.send_all(sent)
            await trio.sleep(0.1)
        assert changes == []


async def test_a_server_that_gives_no_answer_is_told_from_one_that_does(
    world, monkeypatch, tmp_path
):
    async def hang(stream):
        if not mended:
            await trio.sleep_forever()
        await plain(stream)

    async def slow(stream):
        await trio.sleep(0.7)  # too long for one of its routes, and for the default
        await plain(stream)

    async def websocket(stream):
        if b"Upgrade: websocket" in await read_head(stream):
            await stream.send_all(b"HTTP/1.1 101 Switching Protocols\r\n\r\n")

    async def grpc(stream):
        if (await stream.receive_some()).startswith(b"PRI"):
            await stream.send_all(b"\0\0\0\4\0\0\0\0\0")
            await trio.sleep_forever()

    def route(name, backend, login=None, timeout_s=0.1):
        source, filters = ingress().key._replace(name=name), ()
        if login:
            filters = (ForwardLogin(login, "login", "/auth"),)
        match = Match(path=f"/{name}")
        return Route(source, "web.test", match, filters, (backend,), timeout_s=timeout_s)

    def lines():
        return dict(re.findall(r"default/(\S+): ([^|]+\))", said(world)))

    handlers = {"tls": plain, "hang": hang, "login": hang, "slow": slow, "ws": websocket}
    handlers |= {"grpc": grpc, "both": plain}
    at = {
        name: Backend("default", name, 8080, f"127.81.4.{number}", http2=name == "grpc")
        for number, name in enumerate(handlers, 1)
    }
    served = [route(name, at[name]) for name in ("tls", "hang", "slow", "ws", "grpc")]
    served += [route("no-h2", evolve(at["grpc"], http2=False))]
    served += [route("login", at["slow"], at["login"]), route("tls-login", at["slow"], at["both"])]
    asked, mended = [each.match.path for each in served], False
    served += [route(f"long-{name}", at[name], timeout_s=9) for name in ("slow", "ws", "grpc")]
    monkeypatch.setattr(task, "_wanted", lambda _: Routes(tuple(served)))
    monkeypatch.setattr(failures, "CONNECT_S", 0.5)
    monkeypatch.setattr(failures, "IDLE_S", 0.2)
    monkeypatch.setattr(failures, "ANSWER_S", 0.2)
    monkeypatch.setattr(logins, "ANSWER_S", "200m")  # The unit becomes ms.
    monkeypatch.setattr(failures, "time", Mock(time=itertools.count().__next__))
    context, pair = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), key_pair()
    (tmp_path / "pem").write_bytes(b"".join(map(base64.b64decode, pair.values())))
    context.load_cert_chain(tmp_path / "pem")
    for name, backend in at.items():
        world.put(endpoints(name, backend.address))
    async with running(world) as nursery:
        for name, handle in handlers.items():
            await listen(nursery, at[name].address, handle, name in ("tls", "both") and context)

        async def fails(path):
            assert (await get(world, path))[0] in (502, 504), path

        seen = set()
        world.board.listen(lambda: seen.update(lines().items()))
        end = trio.current_time() + 1
        while len(lines()) < 5 or trio.current_time() < end:
            async with trio.open_nursery() as clients:
                for path in asked:
                    clients.start_soon(fails, path)
        silent = "takes connections but gives no HTTP answer"
        assert {(name, line.partition(";")[0]) for name, line in seen} == {
            ("tls", "Service tls speaks TLS on that port"),
            ("tls-login", "the login server (Service both) speaks TLS on that port"),
            ("hang", f"Service hang {silent}"),
            ("login", f"the login server (Service login) {silent}"),
            ("no-h2", f"Service grpc {silent}"),
        }
        assert len({line.partition("(since")[2] for _, line in seen}) == len(seen) == 5
        mended = True
        while len(lines()) > 3:  # noqa: ASYNC110
            await trio.sleep(0.05)
        assert set(lines()) == {"tls", "tls-login", "no-h2"}
        secure = {name: evolve(at[name], tls=BackendTls()) for name in ("tls", "both")}
        served[:] = [route("tls", secure["tls"], secure["both"], timeout_s=9)]
        world.put(ingress(root="tls"))
        await answers(world, "/tls", (200, ""))
        assert not said(world)


async def test_a_headless_service_follows_its_ready_endpoints_without_a_reload(world):
    for obj in (
        service("web", "None"),
        endpoints("web", ONE, TWO, unready=(THREE,)),
        ingress(root="web"),
    ):
        world.put(obj)
    async with running(world) as nursery:
        for address in (ONE, TWO, THREE):
            await nursery.start(serve, address, address)
        client, loaded = Client(world, tls=False), trio.Path(world.proxy.directory / "loaded")
        assert {(await client.get())[1] for _ in range(40)} == {ONE, TWO}
        worker = await loaded.read_text()
        world.put(endpoints("web", THREE))
        while (answer := await client.get()) != (200, THREE):
            assert answer[0] == 200
        await until(loaded.exists)
        assert {(await client.get())[1] for _ in range(20)} == {THREE}
        assert await loaded.read_text() == worker
        await client.close()


async def test_a_route_shares_its_requests_among_services_of_every_kind(world, monkeypatch):
    direct = [Backend("default", ip, 80, endpoints=((ip, 8080),)) for ip in (ONE, TWO)]
    backends = (*direct, Backend("default", "web", 8080, THREE), Backend("default", "none", 80))
    login = ForwardLogin(direct[0], "login", "/")
    served = Routes((Route(ingress().key, "web.test", Match(), (login,), backends),))
    monkeypatch.setattr(task, "_wanted", lambda _: served)
    async with running(world) as nursery:
        for address in (ONE, TWO, THREE):
            await nursery.start(serve, address, address)
        got = [await get(world, "/") for _ in range(200)]
        shares = [got.count((200, ip)) for ip in (ONE, TWO, THREE)]
        assert all(20 < share < 85 for share in (*shares, 200 - sum(shares))), shares


@pytest.fixture
def names(monkeypatch):
    async def getaddrinfo(name, port, *more, **options):
        if name[0].isdigit():
            return await real(name, port, *more, **options)
        if name not in known:
            raise socket.gaierror
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (known[name], port))]

    known, real = {}, trio.socket.getaddrinfo
    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)
    return known


async def test_an_external_name_is_followed_but_not_into_the_host(world, names, monkeypatch):
    inside = aliases.Aliases._is_inside  # ONE stands for a server on the LAN.
    monkeypatch.setattr(aliases.Aliases, "_is_inside", lambda s, ip: ip != ONE and inside(s, ip))
    spec = ServiceSpec(
        type="ExternalName", external_name="nas.test.", ports=(ServicePort(port=8080),)
    )
    world.put(evolve(service("web", ""), spec=spec))
    world.put(ingress(root="web"))
    async with running(world) as nursery:
        await nursery.start(serve, ONE, "nas")
        await nursery.start(serve, TWO, "private")
        assert "DNS has no IPv4 address for nas.test" in said(world)
        names["nas.test"] = ONE
        await answers(world, "/", (200, "nas"))
        while said(world):  # noqa: ASYNC110 (The agent's own next attempt ends the report.)
            await trio.sleep(0.05)
        names["nas.test"] = TWO
        while (answer := await get(world, "/"))[0] != 503:
            assert answer == (200, "nas")
        assert "nas.test has an address of a host or of the cluster" in said(world)
