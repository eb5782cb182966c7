"""The blocking client for `edgek discover`. It uses only the standard library.

The query is broadcast on every network of this host, twice because Wi-Fi loses broadcasts.
IPv6-only hosts are not found.
"""

from __future__ import annotations

import os
import select
import socket
import time
from collections.abc import Sequence

from edgek.cluster.discovery import wire
from edgek.util.classes import frozen

FOUND_MAX = 256  # distinct responses per query; the rest are ignored
REPEAT_S = 0.3  # until the query is sent again


@frozen(order=True)
class Nearby:
    name: str
    address: str  # where its answer came from
    peer_port: int
    cluster: str


def ask(addresses: Sequence[str], port: int, timeout_s: float) -> list[Nearby]:
    """The hosts that responded within `timeout_s`, sorted by name. Networks where the broadcast
    fails are skipped. Raises OSError if it fails on all of them."""
    nonce, found = os.urandom(wire.NONCE_BYTES), set[Nearby]()
    begun = time.monotonic()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        sock.setblocking(False)
        _send(sock, nonce, addresses, port)
        _listen(sock, nonce, found, begun + min(REPEAT_S, timeout_s))
        if timeout_s > REPEAT_S:
            _send(sock, nonce, addresses, port)
            _listen(sock, nonce, found, begun + timeout_s)
    return sorted(found)


def _send(sock: socket.socket, nonce: bytes, addresses: Sequence[str], port: int) -> None:
    failures = []
    for address in addresses:
        try:
            sock.sendto(wire.question(nonce), (address, port))
        except OSError as error:  # an interface that just went down, a firewall
            failures.append(error)
    if failures and len(failures) == len(addresses):
        raise failures[0]


def _listen(sock: socket.socket, nonce: bytes, found: set[Nearby], until: float) -> None:
    while len(found) < FOUND_MAX and (left := until - time.monotonic()) > 0:
        if not select.select([sock], [], [], left)[0]:
            return
        try:
            data, sender = sock.recvfrom(wire.DATAGRAM_BYTES_MAX)
        except OSError:  # an ICMP error caused by the query
            continue
        response = wire.read_answer(data, nonce)
        if response is not None:
            found.add(Nearby(response.name, sender[0], response.peer_port, response.cluster))
