"""The real HAProxy, kept by the real task: nobody's request is lost to a change.

Services are programs of the test on loopback addresses; the dataplane has tests of its own.
"""

import base64
import os
import shutil
import signal
import ssl
import stat
from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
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
from edgek.network.host_ports import HostPorts
from edgek.network.ingress import proxy, task
from edgek.network.ingress.default_certificate import COMMON_NAME
from edgek.network.ingress.haproxy import Files
from tests.support.isolation import free_port
from tests.unit.controllers.networking.test_ingress import key_pair

pytestmark = pytest.mark.skipif(shutil.which("haproxy", path="/usr/sbin") is None,
                                reason="haproxy is not installed")  # fmt: skip
DEADLINE_S = 90.0  # of a whole test, on a loaded machine
GATEWAY = "127.81.0.1"
RELOADS = 20


class World:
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
def world(tmp_path: Path) -> Iterator[World]:
    made = World(tmp_path)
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
    return Ingress(metadata=meta("site"), spec=IngressSpec(rules=(rule,), tls=(tls,)))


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

    def __init__(self, world: World, *, tls: bool, pause_s: float = 0.0) -> None:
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


async def certificate(world: World, host: str = "web.test") -> bytes:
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


async def answers(world: World, path: str, wanted: tuple[int, str]) -> None:
    async def now() -> bool:
        client = Client(world, tls=False)
        try:
            return await client.get(path) == wanted
        except OSError:  # not there yet
            return False
        finally:
            await client.close()

    await until(now)


async def test_no_request_is_lost_to_any_change(world: World):
    world.put(service("web", "127.81.1.1"))
    world.put(service("other", "127.81.1.2"))
    world.put(secret(key_pair()))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.1", "one")
            await nursery.start(serve, "127.81.1.2", "two")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                pauses = (0.0, 0.01, 0.1, 0.3)
                clients = [Client(world, tls=t, pause_s=p) for t in (False, True) for p in pauses]
                for client in clients:
                    nursery.start_soon(client.keep_asking)
                master = await world.proxy.pid()
                assert master is not None

                before = await certificate(world)
                world.put(secret(key_pair()))

                async def changed() -> bool:
                    return await certificate(world) != before

                await until(changed)
                world.put(ingress(root="web", shop="other"))
                await answers(world, "/shop/x", (200, "two"))
                world.put(service("web", "127.81.1.2"))
                await answers(world, "/", (200, "two"))
                world.put(ingress(root="web", shop="nobody"))
                await answers(world, "/", (200, "two"))

            # The agent is away. Its proxy is not; the next one takes it over as it is.
            counts = [client.answered for client in clients]

            async def went_on() -> bool:
                return all(c.answered > n for c, n in zip(clients, counts, strict=True))

            await until(went_on)
            async with world.agent():
                world.put(ingress(root="web", late="other"))
                await answers(world, "/late", (200, "two"))
            assert await world.proxy.pid() == master
            nursery.cancel_scope.cancel()


async def test_a_master_that_reloads_is_never_taken_for_gone(world: World):
    """Who took it for gone would start a second one, or leave this one behind."""
    world.put(service("web", "127.81.1.9"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with world.agent():
            await until(world.is_serving)
        master = await world.proxy.pid()
        assert master is not None
        config = (world.proxy.directory / proxy.CONFIG).read_text()

        async def keep_looking() -> None:
            while True:  # as the next agent, who remembers nothing
                assert await proxy.Proxy(world.proxy.directory, spawn=True).pid() == master
                await trio.lowlevel.checkpoint()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(keep_looking)
            others = {p.name: "" for p in world.proxy.directory.iterdir()}  # stay as they are
            for n in range(RELOADS):
                await world.proxy.apply(Files(f"{config}# {n}\n", others))
            nursery.cancel_scope.cancel()

        (world.proxy.directory / proxy.PID).unlink()  # as for some microseconds of each reload
        assert await world.proxy.pid() == master


async def test_secrets_are_private_and_go_with_the_last_ingress(world: World):
    data = key_pair()
    world.put(service("web", "127.81.1.3"))
    world.put(secret(data))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.3", "one")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                folder, pid = world.proxy.directory, await world.proxy.pid()
                assert pid is not None
                assert stat.S_IMODE(folder.stat().st_mode) == 0o700
                secrets = [
                    p for p in folder.iterdir() if p.is_file() and b"PRIVATE" in p.read_bytes()
                ]
                assert len(secrets) >= 2
                assert {stat.S_IMODE(p.stat().st_mode) for p in secrets} == {0o600}
                key = base64.b64decode(data["tls.key"]).strip()
                (ours,) = (p for p in secrets if key in p.read_bytes())
                world.put(secret(key_pair()))

                async def replaced() -> bool:
                    return not ours.exists()

                await until(replaced)
                assert COMMON_NAME.encode() in await certificate(world, "nobody.test")

                world.delete(ingress(root="web"))
                process = os.pidfd_open(pid)
                await trio.lowlevel.wait_readable(process)
                os.close(process)
                await until_gone(folder)
                assert world.host_ports.gateway == ""
            nursery.cancel_scope.cancel()


async def test_an_open_tunnel_does_not_keep_it_from_ending(world: World, monkeypatch):
    monkeypatch.setattr(proxy, "STOP_S", 0.2)

    async def tunnel(*, task_status: trio.TaskStatus[None]) -> None:
        async def handle(stream: trio.SocketStream) -> None:
            await read_head(stream)
            head = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: t\r\nConnection: Upgrade\r\n\r\n"
            await stream.send_all(head)
            await stream.receive_some(1)  # until the proxy hangs up

        listeners = await trio.open_tcp_listeners(8080, host="127.81.1.8")
        task_status.started()
        await trio.serve_listeners(handle, listeners)

    world.put(service("web", "127.81.1.8"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(tunnel)
            async with world.agent():
                await until(world.is_serving)
                async with await trio.open_tcp_stream(GATEWAY, world.config.http_port) as stream:
                    upgrade = b"Upgrade: t\r\nConnection: Upgrade\r\n\r\n"
                    await stream.send_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n" + upgrade)
                    assert b" 101 " in await read_head(stream)
                    world.delete(ingress(root="web"))
                    assert await read_head(stream) == b""
            nursery.cancel_scope.cancel()


async def test_only_a_lack_of_memory_lets_a_change_cut_a_connection(world: World, monkeypatch):
    tunnel = b"Upgrade: t\r\nConnection: Upgrade\r\n"
    more = trio.Event()

    async def handle(stream: trio.SocketStream) -> None:
        async with stream:
            if b"upgrade" in (await read_head(stream)).lower():
                await stream.send_all(b"HTTP/1.1 101 Switching Protocols\r\n" + tunnel + b"\r\n")
            else:
                await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n")
                await more.wait()
                await stream.send_all(b"rest")
            with suppress(trio.BrokenResourceError):
                async for data in stream:
                    await stream.send_all(data)

    async def begin(headers: bytes) -> trio.SocketStream:
        stream = await trio.open_tcp_stream(GATEWAY, world.config.http_port)
        await streams.enter_async_context(stream)
        await stream.send_all(b"GET / HTTP/1.1\r\nHost: web.test\r\n" + headers + b"\r\n")
        assert (await read_head(stream))[9:12] == (b"101" if headers else b"200")
        return stream

    async def change(n: int) -> None:
        world.put(service(f"s{n}", f"127.81.2.{n + 1}"))  # A new backend takes a new worker.
        world.put(ingress(root="web", other=f"s{n}"))

        async def loaded() -> bool:
            return (world.proxy.directory / proxy.RUNNING).read_text() != before

        before = (world.proxy.directory / proxy.RUNNING).read_text()
        await until(loaded)

    async def echoes(stream: trio.SocketStream) -> bool:
        await stream.send_all(b"x")
        return await stream.receive_some(1) == b"x"

    world.put(service("web", "127.81.1.10"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery, AsyncExitStack() as streams:
            listeners = await trio.open_tcp_listeners(8080, host="127.81.1.10")
            await nursery.start(trio.serve_listeners, handle, listeners)
            async with world.agent():
                await until(world.is_serving)
                download, busy = await begin(b""), [await begin(tunnel) for _ in range(2)]
                lone = []  # each keeps a worker of its own
                for n in range(10):
                    await change(n)
                    lone.append(await begin(tunnel))
                more.set()
                assert await download.receive_some(4) == b"rest"
                assert all([await echoes(stream) for stream in (*busy, *lone)])

                monkeypatch.setattr(proxy, "OLD_WORKERS_BYTES_MAX", 10 << 20)
                await change(10)
                assert await read_head(lone[0]) == b""
                assert all([await echoes(stream) for stream in (*busy, lone[-1])])
            await streams.aclose()
            nursery.cancel_scope.cancel()


async def test_systemd_starts_it_when_there_is_a_configuration(world: World):
    """The test plays the path unit, with the command of the service unit."""
    unit = (Path(__file__).parents[4] / "systemd" / "edgek-ingress.service").read_text()
    command = unit.partition("ExecStart=")[2].partition("\n\n")[0].partition("\nUser=")[0]
    world.config = attrs.evolve(world.config, podman_spawn=False)
    folder = world.proxy.directory
    argv = command.replace("\\\n", " ").replace("/run/edgek/ingress", str(folder)).split()
    world.put(service("web", "127.81.1.6"))
    world.put(ingress(root="web"))

    async def path_unit() -> None:
        async def there() -> bool:
            return (folder / proxy.CONFIG).exists()

        await until(there)
        done = await trio.run_process(argv, check=False, capture_stderr=True)
        assert done.returncode == 0, done.stderr.decode()

    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.6", "one")
            async with world.agent():
                async with trio.open_nursery() as systemd:
                    systemd.start_soon(path_unit)
                    await answers(world, "/", (200, "one"))
                    world.put(ingress(root="web", more="web"))
                    await answers(world, "/more", (200, "one"))
                    world.delete(ingress(root="web"))  # it ends, and well
                await until_gone(folder)
            nursery.cancel_scope.cancel()


async def test_a_proxy_that_dies_is_started_again(world: World):
    world.put(service("web", "127.81.1.4"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.4", "one")
            async with world.agent():
                await answers(world, "/", (200, "one"))
                master = await world.proxy.pid()
                assert master is not None
                os.kill(master, signal.SIGKILL)

                async def another() -> bool:
                    return await world.proxy.pid() not in (None, master)

                await until(another)
                await answers(world, "/", (200, "one"))
            nursery.cancel_scope.cancel()


async def test_no_room_for_its_files_is_said_and_tried_again(world: World, monkeypatch):
    def full(path: Path, text: str) -> None:
        raise OSError(28, "No space left on device")

    world.put(service("web", "127.81.1.7"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.7", "one")
            with monkeypatch.context() as patch:
                patch.setattr(proxy, "write_private", full)
                async with world.agent():

                    async def said() -> bool:
                        return world.part() == (False, "ProxyRefuses")

                    await until(said)
                    patch.undo()
                    await answers(world, "/", (200, "one"))
            nursery.cancel_scope.cancel()


async def test_without_haproxy_it_says_what_to_install_and_notices_when_it_is(
    world: World, tmp_path: Path, monkeypatch
):
    programs = tmp_path / "sbin"
    programs.mkdir()
    for module in (proxy, task):
        monkeypatch.setattr(module, "PROGRAMS", (str(programs),))
    world.put(service("web", "127.81.1.5"))
    world.put(ingress(root="web"))
    with trio.fail_after(DEADLINE_S):
        async with trio.open_nursery() as nursery:
            await nursery.start(serve, "127.81.1.5", "one")
            async with world.agent():

                async def said() -> bool:
                    return world.part() == (False, "ProxyMissing")

                await until(said)
                assert "apt-get install haproxy" in world.board.parts[task.PART].message
                assert not world.board.parts[task.PART].blocking
                assert world.host_ports.gateway == ""  # the ports stay whose they were
                (programs / "haproxy").symlink_to("/usr/sbin/haproxy")
                await answers(world, "/", (200, "one"))

                async def well() -> bool:
                    return world.part() == (True, "")

                await until(well)
            nursery.cancel_scope.cancel()
