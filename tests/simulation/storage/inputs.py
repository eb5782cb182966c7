"""Hosts with the agent's real code for inputs, each with its own view of the cluster.

Only the worker processes are replaced: a tree is one small file, and a transfer is one message.
"""

import os
import shutil
import time
from types import SimpleNamespace

import trio
import trio.testing

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.replication.backlog import Behind
from edgek.config import Config
from edgek.host.facts import disk
from edgek.storage import programs
from edgek.storage.copies import relay
from edgek.storage.inputs import on_disk
from edgek.storage.inputs.node import NodeInputs
from edgek.storage.worker import wire
from edgek.util import atomic
from tests.support.storage.input_hosts import World

FULL_TIME = {"server": "16Gi", "gateway": "1Gi"}
BENCHES = {"bench1": "64Gi", "bench2": "8Gi"}
CONTENT = "content"  # the one file of a tree


def stamp(path):
    os.utime(path, (time.time(), time.time()))


class Laptop:
    def __init__(self, content):
        self._content = content

    async def receive(self):
        return self._content

    async def send(self, message):
        pass


class Host(NodeInputs):
    def __init__(self, name, site):
        self.name = name
        self.view = World()
        self.unheard = []  # the changes of objects that have not arrived yet
        self.is_short = False
        self.transfers = 0
        config = Config(node_name=name, state_dir=site.top / name)
        config.state_dir.mkdir()
        pods = SimpleNamespace(adopted=trio.Event(), active_in=lambda _: [])
        pods.adopted.set()
        context = SimpleNamespace(
            config=config, cache=self.view.cache, snapshot=self.view.snapshot, pods=pods
        )
        context.connect = lambda node: site.connect(name, node)
        super().__init__(context, start=None)

    def contents(self):
        return {path.read_text() for path in self.store.top.glob(f"*/*/{on_disk.FILES}/{CONTENT}")}

    def catch_up(self):
        while self.unheard:
            self.unheard.pop(0)(self.view)
        self.view.cache.set_behind(None)

    async def _receive(self, what, tree, sender, pacer, quota):
        await sender.send(wire.message("fetch"))
        content = await sender.receive()
        (tree / on_disk.FILES).mkdir(parents=True, exist_ok=True)
        (tree / on_disk.FILES / CONTENT).write_bytes(content)
        stamp(tree)
        self.transfers += 1

    async def _send(self, tree, receiver):
        await receiver.send(wire.message("has", size=1))
        await receiver.receive()
        await receiver.send((tree / on_disk.FILES / CONTENT).read_bytes())
        await receiver.receive()


class Site:
    def __init__(self, top, nursery, monkeypatch):
        self.top, self._nursery = top, nursery
        self.now = 1_800_000_000.0
        self.away = {}
        self.hosts = {name: Host(name, self) for name in FULL_TIME | BENCHES}
        for host in self.hosts.values():
            for name, memory in (FULL_TIME | BENCHES).items():
                host.view.host(name, memory=memory, part_time=name in BENCHES)
        monkeypatch.setattr(time, "time", lambda: self.now)
        monkeypatch.setattr(disk, "read_room", self._room)
        monkeypatch.setattr(programs, "run", _remove)
        monkeypatch.setattr(atomic, "write", _write)
        monkeypatch.setattr(atomic, "sync_directory", lambda _: None)

    def running(self):
        return [host for host in self.hosts.values() if host.name not in self.away]

    def informed(self):
        return [host for host in self.running() if not host.view.snapshot.presence.behind]

    def change(self, apply):
        """Change the objects. A host that is off or behind hears of it when it catches up."""
        for host in self.hosts.values():
            host.unheard.append(apply)
        for host in self.informed():
            host.catch_up()

    def switch(self, name, *, on):
        if not on:
            self.away.setdefault(name, Away(self.now))
        elif self.away.pop(name, None):
            self.hosts[name].view.cache.set_behind(Behind.JOINING)
        for host in self.running():
            host.view.cache.present(NodeLiveness(away=dict(self.away)))

    async def connect(self, asker, node):
        assert node not in self.away, f"{asker} calls {node}, which is off"
        ours, theirs = trio.testing.lockstep_stream_pair()

        async def serve():
            async with theirs:
                connection = relay.Connection(theirs)
                offer = await relay.Frames(connection, "serve").message()
                await self.hosts[node].serve(offer, asker, connection)

        self._nursery.start_soon(serve)
        return ours

    def _room(self, state_dir):
        size = 1 << 40
        return disk.Room(size=size, free=1 << 20 if self.hosts[state_dir.name].is_short else size)


async def _remove(_start, argv):
    for path in argv[argv.index("--") + 1 :]:
        shutil.rmtree(path)
    return programs.Result(0, b"", "")


def _write(path, data):
    path.write_bytes(data)
    stamp(path)
