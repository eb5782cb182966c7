"""TCP helpers: listening on all addresses, connecting, and detecting dead hosts."""

from __future__ import annotations

import errno
import logging
import socket

import trio

log = logging.getLogger(__name__)

BACKLOG = 128  # connections the kernel holds while the loop is busy
# A dead host is detected after about 40 s, whether or not data is being sent.
KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S, KEEPALIVE_PROBES = 15, 5, 5
UNACKNOWLEDGED_MS_MAX = 40_000


def bind(port: int) -> list[trio.socket.SocketType]:
    """Listening sockets of one port for IPv4 and, where there is any, IPv6. Raises OSError."""
    sockets = [_listen(socket.AF_INET, "0.0.0.0", port)]
    try:
        sockets.append(_listen(socket.AF_INET6, "::", sockets[0].getsockname()[1]))
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            sockets[0].close()
            raise
        log.debug("listen.no_ipv6 error=%s", error)
    return [trio.socket.from_stdlib_socket(sock) for sock in sockets]


def _listen(family: socket.AddressFamily, address: str, port: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    try:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        sock.bind((address, port))
        sock.listen(BACKLOG)
    except OSError:
        sock.close()
        raise
    return sock


async def connect(host: str, port: int) -> trio.SocketStream:
    """As `trio.open_tcp_stream`, but an IPv4 address needs no task to race others."""
    try:
        socket.inet_pton(socket.AF_INET, host)
    except OSError:
        return await trio.open_tcp_stream(host, port)
    sock = trio.socket.socket()
    try:
        await sock.connect((host, port))
        return trio.SocketStream(sock)
    except BaseException:
        sock.close()
        raise


def plain_address(text: str) -> str:
    """Removes an IPv6 scope and the IPv4-mapped prefix from an address."""
    return text.partition("%")[0].removeprefix("::ffff:")


def allow_slow_reader(sock: trio.socket.SocketType) -> None:
    """Disables TCP_USER_TIMEOUT for a peer that may stop reading, such as a pager (tcp(7))."""
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 0)


def enable_keepalive(sock: trio.socket.SocketType) -> None:
    """Makes the kernel close the connection when the remote host is dead. Source: tcp(7)."""
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in (
        (socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S),
        (socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S),
        (socket.TCP_KEEPCNT, KEEPALIVE_PROBES),
        (socket.TCP_USER_TIMEOUT, UNACKNOWLEDGED_MS_MAX),
    ):
        sock.setsockopt(socket.IPPROTO_TCP, option, value)
