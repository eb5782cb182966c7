"""Agents' parts for inputs that share one cache, with real workers and streams in memory."""

import os
import subprocess
from contextlib import ExitStack, suppress
from types import SimpleNamespace

import trio
import trio.testing

from edgek import syscalls
from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import key_in
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.runtime.exec.nsexec import Session
from edgek.network.pacing import Pacer
from edgek.storage.copies import relay
from edgek.storage.inputs import sender
from edgek.storage.inputs.node import NodeInputs
from edgek.storage.worker.wire import Failed, Wire
from tests.support.storage.input_trees import listing_of, opener


def with_inputs(job, digest):
    job["spec"]["template"]["spec"]["volumes"] = [{"name": "in", "inputs": {"digest": digest}}]
    return job


class World:
    """The objects that all hosts see."""

    def __init__(self):
        self.cache = Cache()
        self.snapshot = self.cache.snapshot

    def put(self, *docs):
        for doc in docs:
            doc["metadata"].setdefault("uid", f"{doc['kind']}-{doc['metadata']['name']}")
            self.cache._put(key_in(doc), doc)

    def remove(self, *key):
        self.cache._remove(ObjectKey(*key))

    def host(self, name, *, memory="1Gi", part_time=False, level=levels.LEVEL, witness=False):
        meta = {"name": name, "annotations": {levels.ANNOTATION: str(level)}}
        self.put({"kind": "Member", "metadata": meta, "spec": {"witness": witness}})
        meta = {"name": name, "labels": {"edgek.dev/part-time": "true"} if part_time else {}}
        self.put({"kind": "Node", "metadata": meta, "status": {"capacity": {"memory": memory}}})

    def namespace(self, name, uid):
        self.put({"kind": "Namespace", "metadata": {"name": name, "uid": uid}})

    def quota(self, name, size):
        meta, spec = {"name": name, "namespace": "default"}, {"hard": {"requests.storage": size}}
        self.put({"kind": "ResourceQuota", "metadata": meta, "spec": spec})


class _Child:
    terminal = None

    def __init__(self, process):
        self._process = process
        self._fd = syscalls.pidfd_open(process.pid)
        self.poll = process.poll

    def fileno(self):
        return self._fd

    async def wait(self):
        await trio.lowlevel.wait_readable(self._fd)
        return self._process.wait()

    def close(self):
        self._process.kill()
        self._process.wait()
        os.close(self._fd)


async def _start(argv):
    session = Session()
    with ExitStack() as theirs:
        stdin, stdout, stderr = (session.pipe(channel, theirs) for channel in range(3))
        process = subprocess.Popen(argv, stdin=stdin, stdout=stdout, stderr=stderr)  # noqa: ASYNC220
    session.started(_Child(process))
    return session


class Lab(World):
    def __init__(self, top, nursery):
        super().__init__()
        self._top, self._nursery = top, nursery
        self.nodes = {}
        self.running = []  # the pods that have containers, on every host
        self.asked = []  # the hosts that were connected to
        self.sent = 0  # by those hosts
        self.cut_at = None  # The connection breaks once, when `sent` reaches this.

    def start(self, name, **facts):
        self.host(name, **facts)
        config = Config(node_name=name, state_dir=self._top / name)
        config.state_dir.mkdir()
        pods = SimpleNamespace(adopted=trio.Event(), active_in=lambda _: self.running)
        pods.adopted.set()
        context = SimpleNamespace(
            config=config, cache=self.cache, snapshot=self.snapshot, pods=pods
        )
        context.connect = lambda node: self._connect(name, node)
        self.nodes[name] = NodeInputs(context, _start)
        return self.nodes[name]

    async def _connect(self, asker, node):
        self.asked.append(node)
        ours, theirs = trio.testing.lockstep_stream_pair()
        connection = relay.Connection(theirs)

        async def send(data):
            self.sent += len(data)
            if self.cut_at is not None and self.sent >= self.cut_at:
                self.cut_at = None
                raise trio.BrokenResourceError
            await theirs.send_all(data)

        async def serve():
            async with theirs:
                offer = await relay.Frames(connection, "serve").message()
                try:
                    await self.nodes[node].serve(offer, asker, connection)
                except EdgekError as error:
                    await relay.refuse(connection, error)

        connection.send = send
        self._nursery.start_soon(serve)
        return ours

    async def upload(self, node, folder, namespace="default"):
        """Send a folder as a command does, and return its digest."""
        listing = listing_of(folder)
        ours, theirs = trio.socket.socketpair()

        def send():
            with open(os.dup(theirs.fileno()), "rb") as source, suppress(Failed, OSError):
                os.set_blocking(source.fileno(), True)
                wire = Wire(source, lambda data: os.write(source.fileno(), data))
                sender.send(wire, listing, opener(folder), lambda *_: None)

        self._nursery.start_soon(self._in_thread, send, theirs)
        async with trio.SocketStream(ours) as stream:
            client = relay.Connection(stream)
            await node.upload(namespace, listing.digest, listing.size_bytes, client, Pacer())
        return listing.digest

    @staticmethod
    async def _in_thread(function, socket):
        with socket:
            await trio.to_thread.run_sync(function)
