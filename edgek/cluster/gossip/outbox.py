"""Collects outgoing datagrams and TCP calls (one request frame, one response frame). Pure.

Queued updates are piggybacked on every datagram up to its size limit (SWIM §4.1), so probes spread
them without extra packets.
"""

from __future__ import annotations

from collections import deque

from edgek.cluster.gossip.broadcast import Broadcasts
from edgek.cluster.gossip.messages import SEAL_BYTES, Address, Message, encode, encode_header
from edgek.cluster.gossip.settings import PACKET_BYTES_MIN, Settings
from edgek.util.classes import frozen

EVERYBODY = "255.255.255.255"  # a datagram to here goes to all networks of this host
OUTBOX_MAX = 4096  # the shell empties it after every call; beyond, the oldest is lost like a packet


@frozen
class Datagram:
    address: Address
    data: bytes


@frozen
class Call:
    """Dial, send one frame, read one frame. The outcome goes to `Swim.answered` or `failed`."""

    number: int
    address: Address
    data: bytes
    timeout_s: float


class Outbox:
    def __init__(self, node_id: str, instance: int, settings: Settings, news: Broadcasts) -> None:
        self._header = encode_header(node_id, instance)
        self._settings = settings
        self._news = news
        self._calls = 0
        self._packet_bytes_max = settings.packet_bytes_max - SEAL_BYTES
        self.retransmits = 1  # by cluster size; whoever knows it keeps it
        self.waiting: deque[Datagram | Call] = deque(maxlen=OUTBOX_MAX)

    def send(self, to: Address | None, *messages: Message) -> None:
        """Queues a datagram with these messages and piggybacked updates, unless `to` is None."""
        if to is not None:
            data = self._header + b"".join(map(encode, messages))
            self.waiting.append(Datagram(to, data + self._filling(len(data))))

    def call_out(self, port: int, message: Message) -> None:
        """Queues a broadcast to all hosts of this cluster on the local networks."""
        self.waiting.append(Datagram((EVERYBODY, port), self._header + encode(message)))

    def send_news(self, to: Address | None) -> None:
        news = self._filling(len(self._header))
        if to is not None and news:
            self.waiting.append(Datagram(to, self._header + news))

    def call(self, to: Address, *messages: Message) -> int:
        """Queues a TCP call and returns its number."""
        self._calls += 1
        data = self.frame(*messages)
        self.waiting.append(Call(self._calls, to, data, self._settings.stream_timeout_s))
        return self._calls

    def frame(self, *messages: Message) -> bytes:
        return self._header + b"".join(map(encode, messages))

    def shrink(self) -> None:
        """Halves the datagram size limit, down to PACKET_BYTES_MIN, which every IP link carries."""
        half = (self._packet_bytes_max + SEAL_BYTES) // 2
        self._packet_bytes_max = max(PACKET_BYTES_MIN, half) - SEAL_BYTES

    def _filling(self, used: int) -> bytes:
        return b"".join(self._news.take(self._packet_bytes_max - used, self.retransmits))
