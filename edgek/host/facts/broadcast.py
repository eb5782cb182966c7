"""Finds each interface's broadcast address, since 255.255.255.255 uses only the default route.

The CLI uses this too, so it needs only the standard library. Source: netdevice(7).
"""

from __future__ import annotations

import fcntl
import socket
import struct
from ipaddress import IPv4Network

_SIOCGIFFLAGS, _SIOCGIFADDR, _SIOCGIFNETMASK = 0x8913, 0x8915, 0x891B
_IFF_UP, _IFF_BROADCAST = 0x1, 0x2


def networks() -> tuple[str, ...]:
    """The broadcast addresses of the interfaces that are up."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        found = (_broadcast(probe, name) for _, name in socket.if_nameindex())
        return tuple(sorted({address for address in found if address}))


def _broadcast(probe: socket.socket, interface: str) -> str:
    """ "" for one that has none. Worked out, since an address may be set without saying it; the
    kernel has a route for it either way."""
    asked = struct.pack("16s24x", interface.encode())
    try:
        flags = struct.unpack_from("H", fcntl.ioctl(probe, _SIOCGIFFLAGS, asked), 16)[0]
        if not (flags & _IFF_UP and flags & _IFF_BROADCAST):
            return ""
        address, mask = (
            socket.inet_ntoa(fcntl.ioctl(probe, number, asked)[20:24])
            for number in (_SIOCGIFADDR, _SIOCGIFNETMASK)
        )
    except OSError:  # gone since, or without an IPv4 address
        return ""
    network = IPv4Network(f"{address}/{mask}", strict=False)
    return str(network.broadcast_address) if network.prefixlen < 31 else ""
