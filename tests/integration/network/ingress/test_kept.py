"""The real HAProxy keeps its connections to endpoints, and loses nothing by that.

A server of its own answers at the cluster IP, so each answer shows which way its request took.
"""

import os
import signal
import socket
import ssl
import struct
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count

import h2.config
import h2.connection
import h2.events
import pytest
import trio
import yaml
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.core import Node, NodeSpec
from edgek.api.meta import ObjectMeta
from edgek.network.ingress import endpoints as keeper
from edgek.network.ingress import proxy, task
from edgek.network.ingress.default_certificate import default_certificate
from edgek.network.nftables.balancing import Hold
from edgek.network.nftables.render import NodeLocation, ports_of
from edgek.network.routes.model import Backend, BackendTls, Match, Route, Routes
from tests.integration.network.ingress.failing_backends import endpoints, running
from tests.support.network.haproxy import (  # noqa: F401
    Client,
    answers,
    ingress,
    pytestmark,
    read_head,
    service,
    until,
    world,
)

# ruff: noqa: F811
VIP, ONE, TWO, NOBODY = (f"127.81.7.{n}" for n in range(1, 5))
WEB = service("web", VIP)


class KeptBackends:
    """The dataplane's ports and the servers. `seen` has (address, connection, request line)."""

    def __init__(self, world):
        self.world, self.seen, self.open = world, [], set()
        self.numbers, self.release = count(), trio.Event()
        self.client = Client(world, tls=False)

    def lead(self, *ready, slice_=None, to=WEB, **how):
        ports = ports_of(to, [slice_ or endpoints("web", *ready)], **how)
        self.world.host_ports.port = {port.key: port for port in ports}.get
        self.world.host_ports.table_changed()

    async def handle(self, address, stream):
        number, used = next(self.numbers), False
        self.open.add(number)
        with suppress(trio.BrokenResourceError):
            while head := await read_head(stream):
                line = head.partition(b" HTTP/")[0].decode()
                self.seen.append((address, number, line))
                if used and line.endswith("/reset"):
                    stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                if line.endswith("/crash") or (used and line.endswith(("/close", "/reset"))):
                    break
                if line.endswith("/slow"):
                    await self.release.wait()
                answer, used = f"200 OK\r\nContent-Length: {len(address)}\r\n\r\n{address}", True
                await stream.send_all(f"HTTP/1.1 {answer}".encode())
        self.open.remove(number)

    async def handle_http2(self, address, stream):
        number = next(self.numbers)
        peer = h2.connection.H2Connection(h2.config.H2Configuration(client_side=False))
        peer.initiate_connection()
        with suppress(trio.BrokenResourceError):
            async for data in stream:
                for event in peer.receive_data(data):
                    if isinstance(event, h2.events.StreamEnded):
                        self.seen.append((address, number, ""))
                        head = {":status": "200", "content-length": str(len(address))}
                        peer.send_headers(event.stream_id, list(head.items()))
                        peer.send_data(event.stream_id, address.encode(), end_stream=True)
                await stream.send_all(peer.data_to_send())

    async def ask(self, line, *headers, body=""):
        """Return who answers, on the connection that the client already has."""
        request = (f"{line} HTTP/1.1", "Host: web.test", *headers, "", body)
        await self.client.stream.send_all("\r\n".join(request).encode())
        answer = await read_head(self.client.stream)
        assert b"connection: close" not in answer or b" 200 " not in answer
        if answer.endswith(b"\r\n\r\n"):
            answer += await self.client.stream.receive_some()
        return answer.partition(b"\r\n\r\n")[2].decode()

    async def reaches(self, *addresses):
        async def only_these():
            got = {await self.client.get() for _ in range(30)}
            assert {status for status, _ in got} == {200}
            return {body for _, body in got} == set(addresses)

        await until(only_these)


@asynccontextmanager
async def serving(world, *ready, to=WEB, tls=None, http2=False):
    site = KeptBackends(world)
    handle = site.handle_http2 if http2 else site.handle
    for obj in (to, endpoints("web", *ready), ingress(root="web")):
        world.put(obj)
    site.lead(*ready, to=to)
    async with running(world) as site.nursery:
        for address in (VIP, ONE, TWO):
            listeners = await trio.open_tcp_listeners(8080, host=address)
            if tls:
                listeners = [trio.SSLListener(x, tls, https_compatible=True) for x in listeners]
            await site.nursery.start(trio.serve_listeners, partial(handle, address), listeners)
        try:
            await site.reaches(*ready)
            yield site
        finally:
            await site.client.close()


def put(world, text):
    world.put(obj := structure_lenient(yaml.safe_load(text)))
    world.host_ports.table_changed()  # The dataplane follows policies and pods.
    return obj


@pytest.mark.parametrize("kind", ["cluster IP", "headless", "TLS"])
async def test_connections_are_kept_and_closed_before_a_backend_would(world, kind, monkeypatch):
    tls = None
    if kind == "TLS":
        default_certificate(world.proxy.directory)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(world.proxy.directory / proxy.DEFAULT_PEM)
        backend = Backend("default", "web", 8080, VIP, tls=BackendTls("web.test"))
        served = Routes((Route(ingress().key, "web.test", Match(), backends=(backend,)),))
        monkeypatch.setattr(task, "_wanted", lambda _: served)
    to = service("web", "None") if kind == "headless" else WEB
    async with serving(world, ONE, TWO, to=to, tls=tls) as site:
        site.seen.clear()
        for _ in range(200):
            await site.client.get()
        assert len({number for _, number, _ in site.seen}) < 100
        site.seen.clear()
        for _ in range(5):
            assert await site.ask("POST /", "Content-Length: 0")
            await site.client.get()
        used = [number for _, number, _ in site.seen]
        assert all(used.count(number) == 1 for number in used[::2])

        async def closed():
            return not site.open

        if not tls:
            await until(closed)  # These servers never close a connection themselves.


async def test_posts_share_an_http2_connection_until_its_endpoint_leaves(world, monkeypatch):
    backend = Backend("default", "web", 8080, VIP, http2=True)
    served = Routes((Route(ingress().key, "web.test", Match(), backends=(backend,)),))
    monkeypatch.setattr(task, "_wanted", lambda _: served)
    async with serving(world, ONE, http2=True) as site:
        site.seen.clear()
        assert {await site.ask("POST /", "Content-Length: 0") for _ in range(100)} == {ONE}
        assert len({number for _, number, _ in site.seen}) < 50
        site.lead(TWO)
        await site.reaches(TWO)


async def test_an_endpoint_that_leaves_finishes_its_request_and_gets_no_other(world):
    async def slow():
        other = Client(world, tls=False)
        assert await other.get("/slow") == (200, ONE)
        await other.close()

    async def arrived():
        return any(line == "GET /slow" for _, _, line in site.seen)

    async with serving(world, ONE) as site, trio.open_nursery() as nursery:
        worker = await world.proxy._worker()
        nursery.start_soon(slow)
        await until(arrived)
        site.lead(slice_=endpoints("web", TWO, unready=(ONE,)))
        await site.reaches(TWO)
        site.release.set()
        assert await world.proxy._worker() == worker


async def test_the_dataplane_decides_which_endpoints_count(world):
    both = endpoints("web", ONE, TWO)
    placed = (evolve(e, node_name=n) for e, n in zip(both.endpoints, "nm", strict=True))
    both = evolve(both, endpoints=tuple(placed))
    local = evolve(WEB, spec=evolve(WEB.spec, internal_traffic_policy="Local"))
    sticky = evolve(WEB, spec=evolve(WEB.spec, session_affinity="ClientIP"))
    async with serving(world, ONE, TWO) as site:
        for how, reached in (
            ({"live": lambda node: node == "m"}, TWO),
            ({"to": sticky}, VIP),
            ({"to": local, "here": NodeLocation("n")}, ONE),
            ({"hold": Hold.ASLEEP}, VIP),
        ):
            site.lead(slice_=both, **how)
            await site.reaches(reached)


async def test_a_sensor_of_connections_or_a_policy_brings_the_cluster_ip_back(world):
    head = "metadata: {name: web, namespace: default, labels: {app: web}}"
    selecting = evolve(WEB, spec=evolve(WEB.spec, selector={"app": "web"}))
    world.put(Node(metadata=ObjectMeta(name="m"), spec=NodeSpec(pod_cidr="127.81.7.0/24")))
    containers = "containers: [{name: web, image: web}]"
    put(world, f"{{apiVersion: v1, kind: Pod, {head}, spec: {{nodeName: m, {containers}}}}}")
    sensors = "sensors: [{openConnections: {service: web, perReplica: 9}}]"
    scaler = f"spec: {{target: {{kind: Deployment, name: web}}, maxReplicas: 2, {sensors}}}"
    policy = f"apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, {head}"
    rules = "podSelector: {}, policyTypes: [Ingress], ingress"
    async with serving(world, ONE, to=selecting) as site:
        text = f"{{apiVersion: edgek.dev/v1, kind: Autoscaler, {head}, {scaler}}}"
        world.put(scaler := structure_lenient(yaml.safe_load(text)))
        await site.reaches(VIP)
        world.delete(scaler)
        await site.reaches(ONE)
        put(world, f"{{{policy}, spec: {{{rules}: []}}}}")
        await site.reaches(VIP)
        put(world, f"{{{policy}, spec: {{{rules}: [{{from: [ipBlock: {{cidr: 127.0.0.0/8}}]}}]}}}}")
        await site.reaches(ONE)


async def test_only_a_get_is_repeated_and_no_login_or_tunnel_shares_a_connection(world):
    async with serving(world, ONE) as site:
        for path in ("/close", "/reset"):
            while (answer := await site.ask(f"GET {path}")) != VIP:
                assert answer == ONE  # That connection was new.
        for header in ("Authorization: NTLM abc", "Authorization: negotiate abc", "Upgrade: x"):
            for _ in range(2):
                assert await site.ask("GET /close", header) == VIP
        assert await site.ask("GET /", "Content-Length: 1", body="x") == VIP
        site.lead(NOBODY)
        await answers(world, "/", (200, VIP))
        site.seen.clear()
        with suppress(trio.BrokenResourceError):
            await site.ask("POST /crash", "Content-Length: 0")
        assert [line for _, _, line in site.seen] == ["POST /crash"]


async def test_an_old_worker_does_not_use_its_map(world):
    async with serving(world, ONE) as site:
        worker = await world.proxy._worker()
        world.put(service("other", TWO))
        world.put(ingress(root="web", other="other"))
        await answers(world, "/other", (200, TWO))

        async def stopping():
            said = await proxy._ask(
                world.proxy.directory / proxy.MASTER, f"@!{worker} show info\n".encode()
            )
            return b"Stopping: 1" in said

        await until(stopping)
        site.lead(TWO)
        assert await site.client.get() == (200, VIP)
        await site.reaches(TWO)


async def test_a_failed_command_a_full_disk_and_restarts_leave_no_stale_map(world, monkeypatch):
    async def flaky(path, question):
        asked.append(question)
        return b"" if len(asked) in (2, 5) else await ask(path, question)

    def full(path, text):
        raise OSError("No space left on device")

    ask, asked = proxy._ask, []
    async with serving(world, ONE) as site:
        monkeypatch.setattr(proxy, "_ask", flaky)
        site.lead(TWO)
        await site.reaches(TWO)
        assert len(asked) > 5
        asked.clear()
        world.host_ports.table_changed()
        await trio.sleep(0.2)
        assert not asked
        monkeypatch.undo()
        with monkeypatch.context() as patch:
            patch.setattr(keeper, "write_private", full)
            site.lead(ONE)
            await site.reaches(ONE)
    site.lead(TWO)  # while there is no agent
    worker = await world.proxy._worker()
    async with serving(world, TWO):
        assert await world.proxy._worker() == worker
    os.kill(await world.proxy.pid(), signal.SIGTERM)
    await world.proxy.wait_ended()
    await world.proxy._start(proxy.program())  # as systemd does, with no agent
    listeners = await trio.open_tcp_listeners(8080, host=TWO)
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, partial(site.handle, TWO), listeners)
            await answers(world, "/", (200, TWO))
            nursery.cancel_scope.cancel()
