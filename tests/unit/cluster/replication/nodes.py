"""Stores that exchange the protocol's messages one by one."""

from __future__ import annotations

import random
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.exchange import Exchange
from edgek.cluster.replication.wire import Decoder, Entries, Hello, Message, encode
from edgek.cluster.store.api import Adopted
from edgek.cluster.store.layout import node_id
from edgek.errors import Diverged
from tests.fakes.store import MemoryStore

PEER = node_id("peer")
THIRD = node_id("third")


def deployment(name: str = "web") -> ObjectKey:
    return ObjectKey("Deployment", "default", name)


class Node:
    """One exchange over a real store, and a peer that the test plays."""

    def __init__(self, name: str = "me") -> None:
        self.now = 0.0
        self.store = MemoryStore(
            cluster_id="c", node_key=name, clock=lambda: 1_790_000_000.0 + self.now
        )
        self.exchange = Exchange(self.store.replica, "c", random.Random(1), version="7")
        self.store.replica.listen(lambda p: self.exchange.progress(p, self.now))
        self._decoders: dict[str, Decoder] = {}

    def connect(self, peer: str = PEER, **hello: Any) -> list[Message]:
        self.exchange.connect(peer, self.now)
        self._decoders[peer] = Decoder()
        said = self.said(peer)
        fields = {"cluster": "c", "node": peer, "origin": f"{peer}.1", **hello}
        self.hear(Hello(**fields), peer=peer)
        return said

    def hear(self, *messages: Message, peer: str = PEER) -> None:
        data = b"".join(map(encode, messages))
        writes = self.exchange.receive(peer, data, self.now)
        while writes:
            more = []
            for write in writes:
                try:
                    (written,) = self.store.commit_now([write])
                except Diverged:
                    if not self.exchange.diverged(peer, write, self.now):
                        raise
                    continue
                outcome = written if isinstance(written, Adopted) else None
                more += self.exchange.committed(peer, write, outcome, self.now)
            writes = more

    def said(self, peer: str = PEER) -> list[Message]:
        """Everything it has to say to that peer now."""
        out: list[Message] = []
        while data := self.exchange.next_bytes(peer, self.now):
            out += self._decoders[peer].receive(data)
        return out

    def later(self, seconds: float) -> None:
        """Time passes; every timer that is due goes off."""
        end = self.now + seconds
        while (due := self.exchange.next_timer()) is not None and due <= end:
            self.now = max(due, self.now)
            self.exchange.handle_timer(self.now)
            for peer in self.exchange.sessions:
                if peer not in self.exchange.failed:
                    self.kept = [*getattr(self, "kept", []), *self.said(peer)]
            if self.exchange.failed:
                return
        self.now = end


def entries_of(store: MemoryStore, after: int = 0) -> Entries:
    origin = store.replica.origin
    rows = store.replica.entries(origin, after, count_max=1000, bytes_max=1 << 30)
    return Entries(origin, tuple(rows))


def of(kind: type, said: list[Message]) -> list[Any]:
    return [m for m in said if isinstance(m, kind)]
