"""Nodes with real LMDB stores that replicate over loopback."""

from __future__ import annotations

from functools import partial
from typing import Any

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Listener, Peer, View
from edgek.cluster.replication import task
from edgek.cluster.store.disk.lmdb import LmdbStore
from edgek.cluster.store.layout import node_id

WEB = ObjectKey("Deployment", "default", "web")


class Views:
    """A membership whose view the test sets."""

    def __init__(self, me: str) -> None:
        self.view = View(me=me)
        self._listeners: list[Listener] = []

    def listen(self, listener: Listener) -> None:
        self._listeners.append(listener)

    def show(self, *nodes: Node, incarnation: int = 0) -> None:
        peers = {
            n.name: Peer(name=n.name, node_id=n.id, peer_port=n.port, incarnation=incarnation)
            for n in nodes
        }
        self.view = View(me=self.view.me, peers=peers)
        for listener in self._listeners:
            listener(self.view)


class Node:
    """One node: its store, its replication, and a listener that trusts what dialers claim."""

    def __init__(self, name: str, store: LmdbStore, cluster: str) -> None:
        self.name = name
        self.id = node_id(name)
        self.store = store
        self.cluster = cluster
        self.views = Views(name)
        self.port = 0
        self.replication: Any = None
        self.blocked: set[str] = set()  # names whose dials and streams are refused
        self.stalls: list[bool] = []
        self.streams: list[trio.SocketStream] = []

    async def run(self, *, task_status: Any) -> None:
        async with trio.open_nursery() as nursery:
            (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
            self.port = listener.socket.getsockname()[1]
            start = partial(
                task.run, self.store, self.views, self.dial,
                cluster_id=self.cluster, on_stall=self.stalls.append,
            )  # fmt: skip
            self.replication = await nursery.start(start)
            nursery.start_soon(trio.serve_listeners, self.accept, [listener])
            task_status.started()

    async def dial(self, peer: Peer, protocol: str) -> trio.abc.Stream:
        assert protocol == task.PROTOCOL
        if peer.name in self.blocked:
            raise OSError("the cable is cut")
        stream = await trio.open_tcp_stream("127.0.0.1", peer.peer_port)
        self.streams.append(stream)
        await stream.send_all(self.id.encode())
        return stream

    async def accept(self, stream: trio.SocketStream) -> None:
        self.streams.append(stream)
        claimed = b""
        while len(claimed) < 16:
            claimed += await stream.receive_some(16 - len(claimed))
        if claimed.decode() in {node_id(n) for n in self.blocked}:
            await stream.aclose()
            return
        await self.replication.serve(stream, claimed.decode())

    def scale(self) -> int:
        doc = self.store.get(WEB)
        return -1 if doc is None else int(doc["spec"].get("replicas", -1))
