"""The whole network shell in namespaces, for tests that send real packets."""

from __future__ import annotations

import socket
from collections.abc import Iterable
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import attrs
import trio

from edgek.api.apps import Endpoint, EndpointConditions, EndpointPort, EndpointSlice
from edgek.api.codec import structure
from edgek.api.core import Node, NodeSpec, Service, ServicePort, ServiceSpec
from edgek.api.decoding.decode import admit
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import Object, ObjectKey, ObjectMeta
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.api.registry import KINDS
from edgek.cluster.membership import Peer, View
from edgek.config import Config
from edgek.host.facts.health import NETWORK
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.network.ipv6_support import detect_ipv6
from edgek.network.links.pods import PodNetwork
from edgek.network.task import run_dataplane
from tests.support.network.netns import Echo, ask, skip_unless_possible, topology
from tests.support.network.netns import Pod as PodSpace

BLOCK = "10.42.0.0/24"
CONFIG = Config(node_name="n1", dns_port=5533)
SLICE_LABEL = "kubernetes.io/service-name"
READY = EndpointConditions(ready=True, serving=True, terminating=False)
DRAINING = EndpointConditions(ready=False, serving=True, terminating=True)


class PlainCache:
    """A cache without a store: what the dataplane's shell needs of one."""

    def __init__(self) -> None:
        self._objects: dict[ObjectKey, Object] = {}
        self._dirty: set[ObjectKey] = set()
        self._event = trio.Event()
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
        return uid == "dead"

    def put(self, *objects: Object) -> None:
        for obj in objects:
            self._objects[obj.key] = obj
            self._dirty.add(obj.key)
        self._event.set()

    def remove(self, obj: Object) -> None:
        del self._objects[obj.key]
        self._dirty.add(obj.key)
        self._event.set()

    @contextmanager
    def changes(self, kinds: Iterable[type[Object]], ignores=None):
        yield self

    async def wait(self) -> set[ObjectKey]:
        await self._event.wait()
        self._event = trio.Event()
        keys, self._dirty = self._dirty, set()
        return keys


class Board:
    def __init__(self) -> None:
        self.lines: dict[str, tuple[bool, str, str]] = {}
        self.history: list[str] = []

    def report(self, part, *, ok, reason="", message="", blocking=True, facts=None):
        self.lines[part] = (ok, reason, message)
        if part == NETWORK:
            self.history.append(reason)

    def report_announced(self, announced):
        self.announced = announced


def service(name, vip, *, protocol="TCP", port=80, node_port=None) -> Service:
    return Service(
        metadata=ObjectMeta(name=name, namespace="d"),
        spec=ServiceSpec(
            type="NodePort" if node_port else "ClusterIP",
            cluster_ip=vip,
            ports=(ServicePort(port=port, protocol=protocol, node_port=node_port),),
        ),
    )


def slice_(name, endpoints: dict[str, EndpointConditions], *, protocol="TCP", port=8080):
    return EndpointSlice(
        metadata=ObjectMeta(name=f"{name}-1", namespace="d", labels={SLICE_LABEL: name}),
        endpoints=tuple(Endpoint(addresses=(a,), conditions=c) for a, c in endpoints.items()),
        ports=(EndpointPort(protocol=protocol, port=port),),
    )


def pod_object(name, address) -> Pod:
    return Pod(
        metadata=ObjectMeta(name=name, namespace="d", uid=name),
        spec=PodSpec(node_name="n1"),
        status=PodStatus(pod_ip=address),
    )


@attrs.define
class Stage:
    """Two pods that answer on 8080 (tcp and udp), a client pod, the host, a neighbour outside."""

    host: object
    outside: object
    world: PlainCache
    network: PodNetwork
    plane: object = None
    config: Config = CONFIG
    board: Board = attrs.field(factory=Board)
    pods: dict[str, PodSpace] = attrs.field(factory=dict)
    echoes: list[Echo] = attrs.field(factory=list)

    async def pod(self, name: str, address: str) -> PodSpace:
        self.pods[name] = PodSpace(self.host)
        await self.network.attach(name, self.pods[name].pid, address)
        self.world.put(pod_object(name, address))
        self.echo(self.pods[name], address, 8080, name)
        return self.pods[name]

    def echo(self, where, address, port, name) -> Echo:
        self.echoes.append(Echo(where, address, port, name))
        return self.echoes[-1]

    async def settled(self) -> None:
        """Until the shell has taken in everything put so far."""
        with trio.fail_after(10):
            while self.world._event.is_set() or self.plane.health.pending:  # noqa: ASYNC110
                await trio.sleep(0.002)

    async def ask(self, where, kind, address, port, timeout_s=3.0) -> tuple[str, str]:
        return await trio.to_thread.run_sync(ask, where, kind, address, port, timeout_s)

    async def tally(self, where, kind, address, port, times=40) -> set[tuple[str, str]]:
        return {await self.ask(where, kind, address, port) for _ in range(times)}


class Members:
    """A membership whose view the test sets."""

    def __init__(self, *peers: Peer) -> None:
        self.listeners = []
        self.show(*peers)

    def listen(self, listener) -> None:
        self.listeners.append(listener)

    def show(self, *peers: Peer) -> None:
        self.view = View(me="n1", peers={p.name: p for p in peers})
        for listener in self.listeners:
            listener(self.view)


@asynccontextmanager
async def staged(*, run=True, members=None):
    skip_unless_possible()
    async with open_zygote() as zygote, stage_with(zygote, run, members) as stage:
        yield stage


@asynccontextmanager
async def stage_with(zygote, run, members):
    with topology() as (host, outside), host.entered(), TemporaryDirectory() as state_dir:
        stage = Stage(host, outside, PlainCache(), PodNetwork(detect_ipv6(CONFIG).prefix, zygote))
        stage.config = attrs.evolve(CONFIG, state_dir=Path(state_dir))
        stage.world.put(Node(metadata=ObjectMeta(name="n1"), spec=NodeSpec(pod_cidr=BLOCK)))
        try:
            async with trio.open_nursery() as nursery:
                if run:
                    stage.plane = await nursery.start(
                        run_dataplane, stage.config, stage.world, stage.board, members
                    )
                for n, name in enumerate(("client", "a", "b"), 2):
                    await stage.pod(name, f"10.42.0.{n}")
                yield stage
                nursery.cancel_scope.cancel()
        finally:
            for echo in stage.echoes:
                echo.close()
            for pod in stage.pods.values():
                pod.close()
            stage.network.close()


A, B = "10.42.0.3", "10.42.0.4"
BOTH = {A: READY, B: READY}


def udp_talk(sock: socket.socket) -> str:
    sock.send(b"?")
    return sock.recv(100).split()[0].decode()


async def eventually(check, timeout_s=5.0) -> None:
    with trio.fail_after(timeout_s):
        while not check():  # noqa: ASYNC110 (a packet's fate sends no event)
            await trio.sleep(0.01)


def six(address: str) -> str:
    return ipv6_of(CONFIG.ipv6_prefix, address)


REFUSED = ("refused", "")


def document(name="p", selector=None, **spec):
    said = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": name, "namespace": "d"},
        "spec": {"podSelector": selector or {}, **spec},
    }
    return admit(said, create=True)


def policy(*args, **spec):
    return structure(document(*args, **spec))


def ip(cidr):
    return {"ipBlock": {"cidr": cidr}}
