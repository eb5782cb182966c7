"""A whole API server on a unix socket over any Store, with fake pods, and a client for it."""

from __future__ import annotations

import base64
import os
import subprocess
import tempfile
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import h11
import orjson
import trio
import trio.testing
from attrs import define, field

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Bind, Create, PutStatus
from edgek.config import Config
from edgek.errors import BadRequest, NotFound
from edgek.host.facts.usage import Measured, Sample, Use
from edgek.server import task
from edgek.server.context import Context
from edgek.server.listener import Server
from tests.fakes.store import MemoryStore


@define
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes
    reason: str = ""

    def json(self):
        return orjson.loads(self.body)


class Client:
    """One keep-alive connection. After `begin`, `line` reads a watch."""

    def __init__(self, stream: trio.abc.Stream) -> None:
        self.stream = stream
        self._http = h11.Connection(h11.CLIENT)
        self._rest = b""

    async def ask(self, method, target, document=None, *, body=b"", headers=None) -> Answer:
        """`document` is sent as JSON (merge patch for PATCH, unless `headers` say otherwise)."""
        answer = await self.begin(method, target, document, body=body, headers=headers)
        while isinstance(event := await self._event(), h11.Data):
            answer.body += event.data
        return answer

    async def begin(self, method, target, document=None, *, body=b"", headers=None) -> Answer:
        if self._http.our_state is not h11.IDLE:
            self._http.start_next_cycle()
        fields = {"host": "edgek", "accept": "application/json"}
        if document is not None:
            body = orjson.dumps(document)
            kind = "merge-patch+json" if method == "PATCH" else "json"
            fields["content-type"] = f"application/{kind}"
        fields |= headers or {}
        if body:
            fields["content-length"] = str(len(body))
        out = self._http.send(
            h11.Request(method=method, target=target, headers=list(fields.items()))
        )
        out += self._http.send(h11.Data(data=body)) + self._http.send(h11.EndOfMessage())
        await self.stream.send_all(out)
        head = await self._event()
        assert isinstance(head, h11.Response | h11.InformationalResponse), head
        names = {k.decode(): v.decode() for k, v in head.headers}
        return Answer(head.status_code, names, b"", head.reason.decode())

    async def line(self) -> dict | None:
        """The next line of a stream of JSON, None at its end."""
        line = await self.line_bytes()
        return None if line is None else orjson.loads(line)

    async def line_bytes(self) -> bytes | None:
        while b"\n" not in self._rest:
            event = await self._event()
            if not isinstance(event, h11.Data):
                return None
            self._rest += event.data
        line, _, self._rest = self._rest.partition(b"\n")
        return line

    def trailing(self) -> bytes:
        return self._http.trailing_data[0]

    async def _event(self):
        while (event := self._http.next_event()) is h11.NEED_DATA:
            self._http.receive_data(await self.stream.receive_some(65536))
        return event


@define(slots=False)
class FakeSession:
    """A process that knows: cat (stdin to stdout), exit N, echo WORDS, size (of its terminal)."""

    argv: tuple[str, ...]
    tty: bool
    sizes: list[tuple[int, int]] = field(factory=list)
    killed: bool = False

    def __attrs_post_init__(self) -> None:
        self._send, self._receive = trio.open_memory_channel(100)
        self._size = trio.Event()
        self._done = trio.Event()
        match self.argv:
            case ("echo", *words):
                self._send.send_nowait((1, " ".join(words).encode() + b"\n"))
                self._finish()
            case ("exit", _):
                self._send.send_nowait((2, b"going\n"))
                self._finish()

    def _finish(self) -> None:
        self._send.close()
        self._done.set()

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self.killed = not self._done.is_set()
        self._send.close()

    async def send_stdin(self, data: bytes) -> None:
        if self.argv[0] == "cat":
            await self._send.send((1, data))

    async def close_stdin(self) -> None:
        self._finish()

    async def resize(self, width: int, height: int) -> None:
        self.sizes.append((width, height))
        if self.argv[0] == "size" and not self._done.is_set():
            self._send.send_nowait((1, f"{width}x{height}\n".encode()))
            self._finish()

    async def receive(self):
        try:
            return await self._receive.receive()
        except trio.EndOfChannel:
            return None

    async def wait(self) -> int:
        await self._done.wait()
        return int(self.argv[1]) if self.argv[0] == "exit" else 0


NOTHING_RUNS = Measured(at=0.0, window_s=1.0, node=Use(0.5, 1 << 30))


@define
class FakePodIO:
    """Logs are the lines told per container; `asked` records what was asked."""

    lines: dict[str, list[bytes]] = field(factory=dict)
    asked: list[dict] = field(factory=list)
    sessions: list[FakeSession] = field(factory=list)
    measured: Measured = NOTHING_RUNS
    held: dict[str, dict[str, Sample]] = field(factory=dict)
    pids: dict[str, dict[str, int]] = field(factory=dict)

    def processes(self):
        return self.pids

    async def readings(self):
        return self.held

    async def usage(self):
        return self.measured

    async def logs(self, pod, container, **options):
        self.asked.append({"pod": pod.metadata.name, "container": container, **options})
        if container not in self.lines:
            raise NotFound(f"read log: container {container} has no log yet")
        lines = self.lines[container]
        for line in lines[-options["tail"] :] if options.get("tail") else lines:
            yield line
        if options.get("follow"):
            await trio.sleep_forever()

    async def exec(self, pod, container, argv, **options):
        self.asked.append({"pod": pod.metadata.name, "container": container, **options})
        if argv[0] == "missing":
            raise NotFound("exec in pod: no such program: missing")
        session = FakeSession(tuple(argv), options["tty"])
        self.sessions.append(session)
        return session

    async def attach(self, pod, container, *, stdin=False):
        self.asked.append({"pod": pod.metadata.name, "container": container, "stdin": stdin})
        self.sessions.append(FakeSession(("cat",), False))
        return self.sessions[-1]

    replay = attach

    async def dial(self, pod, port):
        """Port 7 echoes; on any other nothing listens."""
        self.asked.append({"pod": pod.metadata.name, "port": port})
        if port != 7:
            raise BadRequest(f"connect to port {port} in pod: nothing listens there")
        ours, theirs = trio.testing.memory_stream_pair()
        trio.lowlevel.spawn_system_task(self._echo, theirs)
        return ours

    async def _echo(self, stream):
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while data := await stream.receive_some():
                await stream.send_all(data)
            await stream.send_eof()


class LocalSession:
    """A program of this machine, as an ExecSession without a terminal."""

    def __init__(self, process):
        self._process = process
        self._send, self._receive = trio.open_memory_channel(0)

    async def __aenter__(self):
        self._scope = trio.open_nursery()
        nursery = await self._scope.__aenter__()
        streams = {1: self._process.stdout, 2: self._process.stderr}
        for channel, stream in streams.items():
            nursery.start_soon(self._read, channel, stream, self._send.clone())
        self._send.close()
        self._nursery = nursery
        return self

    async def __aexit__(self, *exc):
        self._nursery.cancel_scope.cancel()
        self._process.kill()
        return await self._scope.__aexit__(*exc)

    async def _read(self, channel, stream, sink):
        async with sink:
            while data := await stream.receive_some(32768):
                await sink.send((channel, data))

    async def send_stdin(self, data):
        await self._process.stdin.send_all(data)

    async def close_stdin(self):
        await self._process.stdin.aclose()

    async def receive(self):
        try:
            return await self._receive.receive()
        except trio.EndOfChannel:
            return None

    async def wait(self):
        return await self._process.wait()


async def start_here(argv):
    """Stands in for `NodePodIO.start_as_root`, without its namespaces."""

    @asynccontextmanager
    async def running():
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = await trio.lowlevel.open_process(argv, **pipes)
        try:
            async with LocalSession(process) as session:
                yield session
        finally:
            with trio.CancelScope(shield=True):
                await process.wait()
                for pipe in (process.stdin, process.stdout, process.stderr):
                    await pipe.aclose()

    return running()


class BusyboxPodIO(FakePodIO):
    """Runs busybox's applets on this machine's files: what a small image has."""

    async def exec(self, pod, container, argv, **options):
        pipe = subprocess.PIPE
        return LocalSession(await trio.lowlevel.open_process(
            ["busybox", *argv], stdin=pipe, stdout=pipe, stderr=pipe
        ))  # fmt: skip


@define
class ApiServer:
    config: Config
    store: MemoryStore
    cache: Cache
    pod_io: FakePodIO
    server: Server
    nursery: trio.Nursery
    streams: list[trio.SocketStream] = field(factory=list)

    async def client(self) -> Client:
        self.streams.append(await trio.open_unix_socket(os.fspath(self.config.socket)))
        return Client(self.streams[-1])

    async def put_pod(self, name="web", *, node="n1", status=None, labels=None, containers=("c",)):
        key = ObjectKey("Pod", "default", name)
        spec = {"containers": [{"name": c, "image": "x"} for c in containers]}
        meta = {"name": name, "namespace": "default", "labels": labels or {}}
        doc = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
        await self.store.commit([Create(key, doc)])
        if node:
            await self.store.commit([Bind(key, node)])
        if status is not None:
            await self.store.commit([PutStatus(key, status)])
        return key

    async def tcp_proxy(self) -> int:
        """A TCP port of 127.0.0.1 that leads to the socket, for real kubectl."""

        async def pump(source, sink):
            try:
                while data := await source.receive_some(65536):
                    await sink.send_all(data)
                await sink.send_eof()
            except trio.BrokenResourceError, trio.ClosedResourceError:
                pass

        async def serve(client):
            server = await trio.open_unix_socket(os.fspath(self.config.socket))
            async with client, server, trio.open_nursery() as nursery:
                nursery.start_soon(pump, client, server)
                await pump(server, client)
                nursery.cancel_scope.cancel()

        listeners = await self.nursery.start(trio.serve_tcp, serve, 0)
        return listeners[0].socket.getsockname()[1]


@asynccontextmanager
async def serving(
    *,
    store=None,
    pod_io=None,
    status=dict,
    cluster=None,
    remote=None,
    volumes=None,
    port=None,
    tags=None,
    pod_paths=None,
    images=None,
    past=None,
    node="n1",
    level=trio.lowlevel.checkpoint,
    now=time.time,
    **config,
):
    """A server with the Namespace default. The socket is in a short temporary directory."""
    with tempfile.TemporaryDirectory(prefix="edgek-s-") as place:
        made = Config(node_name=node, run_dir=Path(place), socket_group="root", **config)
        store = store or MemoryStore(made)
        cache, pod_io = Cache(), pod_io or FakePodIO()
        if store.get(ObjectKey("Namespace", "", "default")) is None:
            await store.commit([Create(ObjectKey("Namespace", "", "default"), {
                "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"},
            })])  # fmt: skip
        async with trio.open_nursery() as nursery:
            await nursery.start(cache.run, store)
            context = Context(
                made, store, cache, pod_io, status, level, now, cluster=cluster, remote=remote,
                volumes=volumes, port=port, tags=tags, pod_paths=pod_paths, images=images,
                past=past,
            )  # fmt: skip
            server = await nursery.start(task.run, context)
            world = ApiServer(made, store, cache, pod_io, server, nursery)
            try:
                yield world
            finally:
                nursery.cancel_scope.cancel()
                for stream in world.streams:
                    stream.socket.close()


def websocket_headers(*protocols: str) -> dict[str, str]:
    return {
        "connection": "Upgrade", "upgrade": "websocket", "sec-websocket-version": "13",
        "sec-websocket-key": base64.b64encode(b"0123456789abcdef").decode(),
        "sec-websocket-protocol": ", ".join(protocols),
    }  # fmt: skip
