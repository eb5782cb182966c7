"""Sends one probe along the pods' route to another host.

A working path costs one full-size datagram to that host's name server. If its firewall keeps that
out or its agent is busy, its kernel still refuses one for an unused pod address or a closed port.
"""

from __future__ import annotations

import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.cluster.membership import Peer
from edgek.network.addresses import ipam
from edgek.network.path_probe import LOSES_LARGE, NAT, NO_PATH, OK, Path

Target = tuple[str, int]  # an address and a port
ANSWER_S = 1.5
_IP_RECVERR, _IP_MTU = 11, 14  # socket options that Python has no names for
_HEADER_BYTES = 28  # of IP and UDP
_CLOSED_PORT = 1
_OFFENDER = slice(20, 24)  # the address in the sockaddr_in that follows a sock_extended_err
_DNS_STATUS = b"\0\0\x10"  # The name server answers this request with a bare header.
_MTU_BY_SIZE = {1280: "1340", 64: "1280"}  # The first leaves room for a tunnel's headers.


async def try_path(path: Path, pods: Sequence[str], peer: Peer, dns_port: int) -> Path:
    is_answered = partial(_is_answered, path.block, ANSWER_S + 2 * (peer.rtt_s or 0.0))
    pod = next((address for address in pods if ipam.contains(path.block, address)), "")
    dns = [(ipam.gateway(path.block), dns_port)]
    closed = [(address, _CLOSED_PORT) for address in (ipam.relay(path.block), pod) if address]
    if await is_answered(dns) or await is_answered(closed):
        return path._replace(state=OK)
    for size, mtu in _MTU_BY_SIZE.items():
        if await is_answered(dns + closed, size):
            if await is_answered(dns + closed):  # The first ones were lost by chance.
                return path._replace(state=OK)
            return path._replace(state=LOSES_LARGE, pod=pod, mtu=mtu)
    if await is_answered([(ipam.gateway(path.block), peer.peer_port)], tcp=True):
        return path._replace(state=OK)  # A firewall drops only the datagrams or their refusals.
    is_reached = await is_answered([(path.there, peer.peer_port)], tcp=True)
    return path._replace(state=NO_PATH if is_reached else NAT, pod=pod)


async def _is_answered(
    block: str, wait_s: float, targets: Sequence[Target], size: int = 0, *, tcp: bool = False
) -> bool:
    """Return whether a target takes a connection, or else answers or refuses a datagram."""

    async def send(target: Target) -> None:
        kind = socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM
        with suppress(OSError), trio.socket.socket(type=kind) as sock:
            await sock.connect(target)
            if not tcp:
                sock.setsockopt(socket.IPPROTO_IP, _IP_RECVERR, 1)
                length = size or sock.getsockopt(socket.IPPROTO_IP, _IP_MTU)
                await sock.send(_DNS_STATUS.ljust(length - _HEADER_BYTES, b"\0"))
                try:
                    await sock.recv(1)
                except OSError:  # An ICMP error counts only if it comes from that host.
                    _, errors, _, _ = await sock.recvmsg(0, 64, socket.MSG_ERRQUEUE)
                    _level, _type, error = errors[0]
                    if not ipam.contains(block, socket.inet_ntoa(error[_OFFENDER])):
                        return
            answered.cancel()

    with trio.move_on_after(wait_s), trio.CancelScope() as answered:
        async with trio.open_nursery() as nursery:
            for target in targets:
                nursery.start_soon(send, target)
    return answered.cancel_called
