"""One host's network shell as a process: `run_dataplane` over objects told on a socket.

A line in is a JSON command, a line out is its answer: {"put": [documents]}, {"remove": [kind,
namespace, name]}, {"live": {name: address}, "alone": bool} (membership), {"attach": [uid, pid,
address]}, {"settle": true}, {"health": true}. `state_dir` and `fake_wire` (a kernel with WireGuard,
in memory) may be given with the configuration. So may `stored`, the documents that it starts
with, and `behind`, which lasts until {"caught_up": true}. With {"rules_at_notice": true}, the
answer has the kernel's "rules" at each moment when pods were told that they may start.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Iterable
from contextlib import contextmanager
from pathlib import Path
from typing import TextIO

import attrs
import trio
import trio.testing

from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.kinds.node import ON_NETWORKS
from edgek.api.levels import LEVEL
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.security import nodekey, wirekey
from edgek.config import Config, Encryption
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.host.facts.health import MULTICAST
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.network.links.pods import PodNetwork
from edgek.network.links.wireguard import WireGuardConfig
from edgek.network.links.wireguard_netlink import WireGuardKernel, WireGuardNetlink
from edgek.network.task import run_dataplane
from tests.support.network.netns import enter, sh
from tests.support.network.wirefake import FakeWire


class ToldCache:
    """A cache without a store, as far as the shell looks at one."""

    def __init__(self) -> None:
        self._objects: dict[ObjectKey, Object] = {}
        self._dirty: set[ObjectKey] = set()
        self.event = trio.Event()
        self.snapshot = self

    def get(self, cls, namespace, name):
        return self._objects.get(ObjectKey(cls.KIND, namespace, name))

    def list(self, cls, namespace=None, selector=None):
        want = dict(selector.match_labels) if selector else {}
        return tuple(
            o
            for k, o in sorted(self._objects.items())
            if k.kind == cls.KIND
            and namespace in (None, k.namespace)
            and want.items() <= dict(o.metadata.labels).items()
        )

    def indexed(self, cls, index, value):
        return tuple(o for o in self.list(cls) if value in KINDS.of(cls).indexes[index](o))

    def on_node(self, name):
        return tuple(
            o for o in self._objects.values() if isinstance(o, Pod) and o.spec.node_name == name
        )

    def tombstoned(self, uid):
        return False

    def put(self, obj: Object) -> None:
        self._objects[obj.key] = obj
        self._dirty.add(obj.key)
        self.event.set()

    def remove(self, key: ObjectKey) -> None:
        del self._objects[key]
        self._dirty.add(key)
        self.event.set()

    @contextmanager
    def changes(self, kinds: Iterable[type[Object]], ignores=None):
        yield self

    async def wait(self) -> set[ObjectKey]:
        await self.event.wait()
        self.event = trio.Event()
        keys, self._dirty = self._dirty, set()
        return keys


class Told:
    """A Membership that does as it is told."""

    def __init__(self, me: str) -> None:
        self.view = View(me=me)
        self._listeners = []

    def listen(self, listener) -> None:
        self._listeners.append(listener)

    def tell(self, live: dict[str, str], *, alone: bool) -> None:
        known = {**dict.fromkeys(self.view.peers, ""), **live}
        peers = {
            name: Peer(
                name=name,
                node_id=name,
                address=address,
                level=LEVEL,
                state=State.ALIVE if name in live else State.DEAD,
            )
            for name, address in known.items()
        }
        self.view = View(me=self.view.me, peers=peers, alone=alone)
        for listener in self._listeners:
            listener(self.view)


class Board:
    def __init__(self) -> None:
        self.said: dict[str, object] = {}
        self.announced: dict[str, str] = {}
        self.multicast = ""

    def report_announced(self, announced: dict[str, int]) -> None:
        self.announced = {address: str(epoch) for address, epoch in announced.items()}

    def report(self, part, **said) -> None:
        if part == MULTICAST:
            self.multicast = said["message"]
        elif part != ON_NETWORKS:
            self.said = said


def serve(namespace: str, line: socket.socket, name: str, changes: str) -> None:
    """In a process of its own, until the line ends. `changes`: of the configuration, as JSON."""
    enter(namespace)
    with line, line.makefile("r") as commands, line.makefile("w") as answers:
        trio.run(main, commands, answers, name, json.loads(changes))


async def main(commands: TextIO, answers: TextIO, name: str, changes: dict) -> None:
    def answer(doc: dict) -> None:
        print(json.dumps(doc, default=list), file=answers, flush=True)

    fake = changes.pop("fake_wire", False)
    current = trio.Event()
    catch_up = current.wait if changes.pop("behind", False) else None
    state = Path(changes.pop("state_dir", "/nowhere"))
    changes = {k: tuple(v) if isinstance(v, list) else v for k, v in changes.items()}
    stored = changes.pop("stored", ())
    config = Config(node_name=name, state_dir=state, **changes)
    offered = AdvertisedKey()
    wires = make_wires(config, offered, FakeWire() if fake else WireGuardNetlink())
    world, told, board = ToldCache(), Told(name), Board()
    for doc in stored:
        world.put(structure_lenient(doc))
    rules: list[str] = []
    async with open_zygote() as zygote, trio.open_nursery() as nursery:
        plane = await nursery.start(
            run_dataplane, config, world, board, told, wires, None, None, catch_up
        )
        network = PodNetwork(plane.ipv6_prefix, zygote)
        answer(state_of(plane, board, config, offered))
        async for line in trio.wrap_file(commands):
            command = json.loads(line)
            if "rules_at_notice" in command:
                plane.listen(lambda: rules.append(sh("nft list table ip edgek-multicast")))
            for doc in command.get("put", ()):
                world.put(structure_lenient(doc))
            if "remove" in command:
                world.remove(ObjectKey(*command["remove"]))
            if "live" in command:
                told.tell(command["live"], alone=command.get("alone", False))
            if "caught_up" in command:
                current.set()
                await trio.testing.wait_all_tasks_blocked()
            if "attach" in command:
                await network.attach(*command["attach"])
            await settled(world, plane)
            answer(state_of(plane, board, config, offered) | {"rules": rules})
        network.close()
        nursery.cancel_scope.cancel()


def make_wires(
    config: Config, offered: AdvertisedKey, kernel: WireGuardKernel
) -> WireGuardConfig | None:
    if config.encryption is Encryption.OFF:
        return None

    def credentials():
        state, port = config.state_dir, config.wireguard_port
        return wirekey.credentials(state, nodekey.ensure(state), config.node_name, port)

    return WireGuardConfig(credentials, offered, kernel)


def state_of(plane, board: Board, config: Config, offered: AdvertisedKey) -> dict:
    """`member`: what the host's Member says of its identity and its encrypted link."""
    member: dict[str, object] = {"nodeID": config.node_name}
    if config.state_dir.is_dir():
        member["publicKey"] = nodekey.ensure(config.state_dir).public
    if offered.value is not None:
        member["wireguard"] = unstructure_part(offered.value)
    return {
        "health": attrs.asdict(plane.health),
        "said": board.said,
        "announced": board.announced,
        "multicast": board.multicast,
        "member": member,
    }


async def settled(world: ToldCache, plane) -> None:
    with trio.fail_after(60):
        while world.event.is_set() or plane.health.pending:  # noqa: ASYNC110
            await trio.sleep(0.002)
