"""Answers `edgek discover` queries from the LAN, if this host's Config enables it.

The responder listens on UDP port gossip_port + 1. It sends no queries and does not record clients.

Responses have TTL 1, so they never leave the LAN. To prevent amplification, they are shorter than
the query and limited to ANSWERS_PER_S, with bursts of ANSWERS_BURST. Queries from pods are ignored,
because pods should not learn about the hosts.
"""

from __future__ import annotations

import logging
import socket
from ipaddress import IPv4Address, IPv4Network

import trio
from attrs import define, field

from edgek.cluster.discovery import wire
from edgek.config import Config
from edgek.errors import Unavailable

log = logging.getLogger(__name__)

ANSWERS_BURST = 20  # about ten clients at once, as each query is sent twice
ANSWERS_PER_S = 2.0
# The pause after a receive error, which prevents a busy loop.
PAUSE_S = 0.1


@define
class DiscoveryResponder:
    """Decides which queries to answer and builds the responses. Pure; `now` is monotonic."""

    me: wire.Found
    pods: IPv4Network
    _tokens: float = field(default=float(ANSWERS_BURST), init=False)
    _at: float = field(default=0.0, init=False)

    def answer(self, data: bytes, sender: str, now: float) -> bytes | None:
        nonce = wire.read_question(data)
        if nonce is None or IPv4Address(sender) in self.pods:
            return None
        self._tokens = min(ANSWERS_BURST, self._tokens + (now - self._at) * ANSWERS_PER_S)
        self._at = now
        if self._tokens < 1:
            return None
        self._tokens -= 1
        return wire.answer(nonce, self.me)


async def run(
    config: Config,
    cluster_id: str,
    *,
    task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Runs until cancelled and reports its port on start. Raises Unavailable if it is in use."""
    with _open(config.gossip_port + 1) as sock:
        me = wire.Found(config.node_name, wire.cluster_hash(cluster_id), config.peer_port)
        responder = DiscoveryResponder(me, IPv4Network(config.pod_cidr))
        task_status.started(sock.getsockname()[1])
        while True:
            await _serve_one(sock, responder)


async def _serve_one(sock: trio.socket.SocketType, responder: DiscoveryResponder) -> None:
    try:
        data, sender = await sock.recvfrom(wire.DATAGRAM_BYTES_MAX)
    except OSError as error:
        log.debug("discovery.receive_failed cause=%s", error)
        await trio.sleep(PAUSE_S)
        return
    response = responder.answer(data, sender[0], trio.current_time())
    if response is None:
        return
    try:
        await sock.sendto(response, sender)
    except OSError as error:  # The client is gone; it can ask again.
        log.debug("discovery.unsent to=%s cause=%s", sender[0], error)


def _open(port: int) -> trio.socket.SocketType:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        sock.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 1)
        sock.bind(("0.0.0.0", port))  # receives broadcasts on all interfaces, also new ones
    except OSError as error:
        sock.close()
        raise Unavailable(
            f"answer discovery on UDP {port}: {error.strerror}",
            hint="another program may be using the port; see `ss -lunp`, or set discovery = false",
        ) from error
    return trio.socket.from_stdlib_socket(sock)
