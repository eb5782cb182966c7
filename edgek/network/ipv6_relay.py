"""Passes IPv6 clients of a published TCP port on to a program that listens only on IPv4.

The kernel cannot translate between the families, so the agent does what docker-proxy does. Each
such port has a listener on the gateway's IPv6 address, to which the dataplane leads only the IPv6
clients. The program sees an address of the host, and the connections end with the agent.

A port that is published only at [::1], or that a NetworkPolicy closes to some clients, is not
relayed. With ufw, the grant must list the port.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Set
from contextlib import suppress

import trio

log = logging.getLogger(__name__)

CONNECTIONS_MAX = 1024  # in all; each takes two file descriptors and up to two chunks
CHUNK_BYTES = 32 << 10
CONNECT_S = 10.0
ACCEPT_AGAIN_S = 0.1
KEEPALIVE_S = 60  # A client that has vanished must not hold its place for ever.
_IP_FREEBIND = 15  # The gateway's address may come later. It holds for IPv6 sockets too.

Target = tuple[str, int]  # a pod's IPv4 address, and the port of its program


class Ipv6Relay:
    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._listeners: dict[tuple[str, Target], trio.socket.SocketType] = {}
        self._connections = 0

    def serve(self, address: str, targets: Set[Target]) -> dict[Target, int]:
        """Listen on `address` for exactly these targets, and return the port of each. One that
        cannot get a socket is left out. Open connections go on."""
        wanted = {(address, target) for target in targets}
        for key in self._listeners.keys() - wanted:
            self._listeners.pop(key).close()
        for key in wanted - self._listeners.keys():
            try:
                self._listeners[key] = listener = _listen(address)
            except OSError as error:
                log.warning("network.relay_not_opened error=%r", str(error))
            else:
                self._nursery.start_soon(self._accept, listener, key[1])
        return {target: sock.getsockname()[1] for (_, target), sock in self._listeners.items()}

    async def _accept(self, listener: trio.socket.SocketType, target: Target) -> None:
        with listener, suppress(trio.ClosedResourceError):
            while listener.fileno() >= 0:
                try:
                    client, _ = await listener.accept()
                except OSError:  # The client is gone already, or no descriptor is free.
                    await trio.sleep(ACCEPT_AGAIN_S)
                    continue
                if self._connections < CONNECTIONS_MAX:
                    self._connections += 1
                    self._nursery.start_soon(self._relay, client, target)
                else:
                    client.close()

    async def _relay(self, client: trio.socket.SocketType, target: Target) -> None:
        try:
            with client, suppress(OSError, trio.TooSlowError), trio.socket.socket() as program:
                for sock in (client, program):
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
                    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, True)
                    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_S)
                with trio.fail_after(CONNECT_S):
                    await program.connect(target)
                async with trio.open_nursery() as both:
                    both.start_soon(_copy, client, program, both.cancel_scope)
                    both.start_soon(_copy, program, client, both.cancel_scope)
        finally:
            self._connections -= 1


def _listen(address: str) -> trio.socket.SocketType:
    """Return a listener on a free port. Raises OSError."""
    with socket.socket(socket.AF_INET6) as sock:
        sock.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, True)
        sock.bind((address, 0))
        sock.listen()
        return trio.socket.from_stdlib_socket(sock.dup())


async def _copy(
    source: trio.socket.SocketType, sink: trio.socket.SocketType, connection: trio.CancelScope
) -> None:
    """Copy one direction until it ends. A source that fails ends the other direction too.

    A sink that fails does not, because it may have sent an answer before it closed."""
    while True:
        try:
            data = memoryview(await source.recv(CHUNK_BYTES))
        except OSError:
            connection.cancel()
            return
        try:
            if not data:
                sink.shutdown(socket.SHUT_WR)
                return
            while data:
                data = data[await sink.send(data) :]
        except OSError:
            return
