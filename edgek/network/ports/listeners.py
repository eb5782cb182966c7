"""Finds the ports on which programs of a host or of a pod listen, by reading /proc/net.

A NodePort is translated before the kernel looks for a listener, so a host's program on that port is
no longer reachable from outside. That may be intended, so `edgek status` only reports it. Listeners
on loopback addresses are not affected.
"""

from __future__ import annotations

import struct
from collections.abc import Container, Iterator
from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

from edgek.api.kinds.hostports import is_loopback

PROC = Path("/proc/thread-self/net")  # /proc/net is the main thread's, in tests another host's
TCP, UDP = 6, 17
_PAGE_BYTES = 4096  # One read of a table returns as many whole rows as fit into a page.
_STATES = {TCP: "0A", UDP: "07"}  # TCP_LISTEN; an unconnected UDP socket is TCP_CLOSE


class Listener(NamedTuple):
    protocol: str  # TCP, UDP
    address: str
    port: int
    uid: int
    inode: int


def sockets(but: Container[int] = ()) -> Iterator[Listener]:
    """Yield the listeners of this network namespace, without those that have these inodes."""
    for name, protocol in (("tcp", TCP), ("tcp6", TCP), ("udp", UDP), ("udp6", UDP)):
        try:
            text = (PROC / name).read_text()
        except OSError:  # no IPv6 here, for example
            continue
        yield from (it for it in _read(text, protocol) if it.inode not in but)


def listening(but: Container[int] = ()) -> frozenset[tuple[int, int]]:
    """(protocol, port) on which somebody listens for others, in this network namespace."""
    outside = (it for it in sockets(but) if not is_loopback(it.address))
    return frozenset((TCP if it.protocol == "TCP" else UDP, it.port) for it in outside)


def tcp_listeners(net: Path) -> tuple[set[int], set[int]]:
    """Return the TCP ports that are open to others, and those open on loopback addresses, in the
    network namespace of a /proc/PID/net. Raises OSError if the process is gone."""
    tables = _tcp_tables(net)
    return (
        {port for table in tables for port in ports(table, TCP)},
        {port for table in tables for port in ports(table, TCP, loopback=True)},
    )


def tcp_ipv4_only(net: Path) -> set[int]:
    """Return the TCP ports that are open to others by IPv4 and not by IPv6, in the network
    namespace of a /proc/PID/net. Raises OSError if the process is gone."""
    found = (listener for table in _tcp_tables(net) for listener in _read(table, TCP))
    outside = [listener for listener in found if not is_loopback(listener.address)]
    return {it.port for it in outside} - {it.port for it in outside if ":" in it.address}


def tcp_inodes(net: Path) -> dict[int, set[int]]:
    """Return the inodes of the TCP sockets that are open to others in the network namespace of a
    /proc/PID/net, by port. Raises OSError if the process is gone."""
    inodes: dict[int, set[int]] = {}
    for table in _tcp_tables(net):
        for listener in _read(table, TCP):
            if not is_loopback(listener.address):
                inodes.setdefault(listener.port, set()).add(listener.inode)
    return inodes


def _tcp_tables(net: Path) -> list[str]:
    """Read the tables of TCP sockets for both address families."""
    has_ipv6 = (net / "tcp6").exists()
    return [_tcp_table(net, "6") if has_ipv6 else "", _tcp_table(net, "")]


def _tcp_table(net: Path, suffix: str) -> str:
    """Read one of them with as few calls as possible. To find a table's end, the kernel walks the
    whole host's hash table of connections, which takes milliseconds even if that is empty."""
    with suppress(OSError):
        if f"TCP{suffix}: inuse 0" in (net / f"sockstat{suffix}").read_text():
            return ""
    with open(net / f"tcp{suffix}", "rb", buffering=0) as file:
        chunks = [file.read(_PAGE_BYTES)]
        while len(chunks[-1]) > _PAGE_BYTES // 2:  # Only the last chunk can be shorter.
            chunks.append(file.read(_PAGE_BYTES))
    return b"".join(chunks).decode()


def ports(table: str, protocol: int, *, loopback: bool = False) -> Iterator[int]:
    return (it.port for it in _read(table, protocol) if is_loopback(it.address) == loopback)


def _read(table: str, protocol: int) -> Iterator[Listener]:
    """Of one table of /proc/net, whose columns are: sl, local address:port, remote, state, ..."""
    for columns in map(str.split, table.splitlines()[1:]):
        if len(columns) < 10 or columns[3] != _STATES[protocol]:
            continue
        text, _, port = columns[1].partition(":")  # The address is in host-endian words.
        words = (struct.pack("=I", int(text[at : at + 8], 16)) for at in range(0, len(text), 8))
        found = ip_address(b"".join(words))
        address = str(getattr(found, "ipv4_mapped", None) or found)
        name = "TCP" if protocol == TCP else "UDP"
        yield Listener(name, address, int(port, 16), int(columns[7]), int(columns[9]))
