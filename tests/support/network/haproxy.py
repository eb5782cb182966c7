"""The real HAProxy under the real task, with backends and clients for it."""

from __future__ import annotations

import os
import shutil
import signal
import ssl
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path

import attrs
import pytest
import trio

from edgek.api import codec
from edgek.api.core import Node, NodeSpec, Secret, Service, ServicePort, ServiceSpec
from edgek.api.ingress import (
    HTTPIngressPath,
    HTTPIngressRuleValue,
    Ingress,
    IngressBackend,
    IngressRule,
    IngressServiceBackend,
    IngressSpec,
    IngressTLS,
    ServiceBackendPort,
)
from edgek.api.meta import Object, ObjectMeta
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Event, EventType, Revision
from edgek.config import Config
from edgek.host.facts.health import HealthRegistry
from edgek.network.ingress import proxy, task
from edgek.network.ports.host_ports import HostPorts
from tests.support.isolation import free_port

pytestmark = pytest.mark.skipif(shutil.which("haproxy", path="/usr/sbin") is None,
                                reason="haproxy is not installed")  # fmt: skip
DEADLINE_S = 90.0  # of a whole test, on a loaded machine
GATEWAY = "127.81.0.1"


class ProxiedObjects:
    """Objects, as a cache has them."""

    def __init__(self, directory: Path) -> None:
        self.cache = Cache()
        self.board = HealthRegistry()
        self.config = Config(
            node_name="n", run_dir=directory, podman_spawn=True,
            http_port=free_port(), https_port=free_port(), ipv6_prefix="",
        )  # fmt: skip
        self.revision = 0
        self.put(Node(metadata=ObjectMeta(name="n"), spec=NodeSpec(pod_cidr="127.81.0.0/24")))
        self.host_ports = HostPorts()
        self.proxy = proxy.Proxy(task.directory(self.config), spawn=True)

    def put(self, obj: Object) -> None:
        self._tell(EventType.ADDED, obj)

    def delete(self, obj: Object) -> None:
        self._tell(EventType.DELETED, obj)

    def _tell(self, type_: EventType, obj: Object) -> None:
        self.revision += 1
        meta = attrs.evolve(obj.metadata, resource_version=str(self.revision))
        doc = codec.unstructure(attrs.evolve(obj, metadata=meta))
        self.cache.apply([Event(Revision(self.revision), type_, obj.key, doc, None)])

    @asynccontextmanager
    async def agent(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            await nursery.start(task.run, self.config, self.cache, self.board, self.host_ports)
            yield
            nursery.cancel_scope.cancel()

    async def is_serving(self) -> bool:
        return self.host_ports.gateway == GATEWAY

    def part(self) -> tuple[bool, str]:
        health = self.board.parts.get(task.PART)
        return (health.ok, health.reason) if health else (True, "")


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ProxiedObjects]:
    made = ProxiedObjects(tmp_path)
    yield made
    pid = trio.run(made.proxy.pid)
    if pid is not None:
        os.kill(pid, signal.SIGTERM)


def meta(name: str) -> ObjectMeta:
    return ObjectMeta(name=name, namespace="default")


def service(name: str, address: str) -> Service:
    ports = (ServicePort(port=8080, protocol="TCP"),)
    return Service(metadata=meta(name), spec=ServiceSpec(cluster_ip=address, ports=ports))


def ingress(**paths: str) -> Ingress:
    """path (without its slash) -> Service; TLS for web.test from Secret cert."""
    made = tuple(
        HTTPIngressPath(
            path=f"/{path}".replace("root", ""),
            path_type="Prefix",
            backend=IngressBackend(
                service=IngressServiceBackend(name=name, port=ServiceBackendPort(number=8080))
            ),
        )
        for path, name in paths.items()
    )
    rule = IngressRule(host="web.test", http=HTTPIngressRuleValue(paths=made))
    tls = IngressTLS(hosts=("web.test",), secret_name="cert")
    on_both_ports = {"nginx.ingress.kubernetes.io/ssl-redirect": "false"}
    metadata = attrs.evolve(meta("site"), annotations=on_both_ports)
    return Ingress(metadata=metadata, spec=IngressSpec(rules=(rule,), tls=(tls,)))


def secret(data: dict[str, str]) -> Secret:
    return Secret(metadata=meta("cert"), type="kubernetes.io/tls", data=data)


async def serve(address: str, words: str, *, task_status: trio.TaskStatus[None]) -> None:
    """A Service's endpoint: says `words` to every request."""

    async def handle(stream: trio.SocketStream) -> None:
        with trio.move_on_after(DEADLINE_S):
            async with stream:
                while await read_head(stream):
                    head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(words)}\r\n\r\n"
                    await stream.send_all((head + words).encode())

    listeners = await trio.open_tcp_listeners(8080, host=address)
    task_status.started()
    await trio.serve_listeners(handle, listeners)


async def read_head(stream: trio.abc.Stream) -> bytes:
    """Up to the end of a head (and what came with it); b"" when there is none."""
    data = b""
    while b"\r\n\r\n" not in data:
        try:
            chunk = await stream.receive_some(4096)
        except trio.BrokenResourceError:
            return b""
        if not chunk:
            return b""
        data += chunk
    return data


class Client:
    """Keeps its connection as long as it may, and never asks twice."""

    def __init__(self, world: ProxiedObjects, *, tls: bool, pause_s: float = 0.0) -> None:
        self.port = world.config.https_port if tls else world.config.http_port
        self.tls, self.pause_s = tls, pause_s
        self.stream: trio.abc.Stream | None = None
        self.answered = 0
        self.certificate = b""  # of the last connection

    async def get(self, path: str = "/", host: str = "web.test") -> tuple[int, str]:
        if self.stream is None:
            await self._connect(host)
        assert self.stream is not None
        request = f"GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n"
        await self.stream.send_all(request.encode())
        data = await read_head(self.stream)
        assert data, f"no answer to request {self.answered + 1} (tls {self.tls})"
        head, _, body = data.partition(b"\r\n\r\n")
        fields = dict(line.lower().split(b": ", 1) for line in head.split(b"\r\n")[1:])
        while len(body) < int(fields[b"content-length"]):
            body += await self.stream.receive_some(4096)
        if fields.get(b"connection") == b"close":
            await self.close()
        self.answered += 1
        return int(data[9:12]), body.decode()

    async def _connect(self, host: str) -> None:
        """It is `self.stream` from the first moment, to be closed whenever this is cancelled."""
        sock = trio.socket.socket()
        self.stream = stream = trio.SocketStream(sock)
        await sock.connect((GATEWAY, self.port))
        if not self.tls:
            return
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        secure = trio.SSLStream(stream, context, server_hostname=host, https_compatible=True)
        await secure.do_handshake()
        self.certificate = secure.getpeercert(binary_form=True)
        self.stream = secure

    async def close(self) -> None:
        if self.stream is not None:
            await self.stream.aclose()
            self.stream = None

    async def keep_asking(self) -> None:
        try:
            while True:
                status, _ = await self.get()
                assert status == 200
                await trio.sleep(self.pause_s)
        finally:
            if self.stream is not None:
                await trio.aclose_forcefully(self.stream)


async def certificate(world: ProxiedObjects, host: str = "web.test") -> bytes:
    client = Client(world, tls=True)
    await client.get(host=host)
    await client.close()
    return client.certificate


async def until(true) -> None:
    """`true`: an async condition, asked anew: the world outside tells nobody."""
    while not await true():  # noqa: ASYNC110
        await trio.sleep(0.05)


async def until_gone(path: Path) -> None:
    async def gone() -> bool:
        return not await trio.Path(path).exists()

    await until(gone)


async def answers(world: ProxiedObjects, path: str, wanted: tuple[int, str]) -> None:
    async def now() -> bool:
        client = Client(world, tls=False)
        try:
            return await client.get(path) == wanted
        except OSError:  # not there yet
            return False
        finally:
            await client.close()

    await until(now)


async def get(world, path):
    client = Client(world, tls=False)
    try:
        return await client.get(path)
    finally:
        await client.close()
