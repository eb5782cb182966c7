"""Finds the address at which pods and peers reach this host, without sending a packet.

It prefers the network that a join chose, then the source address of the default route, then the
first device that is neither loopback nor edgek's own. Temporary IPv6 addresses are skipped.
A host that joined through a VPN keeps that address while the VPN's device is missing.
"""

from __future__ import annotations

import fcntl
import socket
import struct
from collections.abc import Iterator
from ipaddress import IPv6Address
from pathlib import Path

_SIOCGIFFLAGS, _SIOCGIFADDR, _IFF_POINTOPOINT = 0x8913, 0x8915, 0x10  # netdevice(7)
_SIOCGIFMTU = 0x8921
_ANYWHERE = "192.0.2.1"  # TEST-NET-1 (RFC 5737): routed as any other, owned by nobody
_ANYWHERE_IPV6 = "2001:db8:ffff:ffff::1"  # RFC 3849, likewise
DEVICES = Path("/sys/class/net")
_ADDRESSES_IPV6 = Path("/proc/thread-self/net/if_inet6")
_UNFIT = 0x01 | 0x08 | 0x20 | 0x40  # IFA_F_TEMPORARY, _DADFAILED, _DEPRECATED, _TENTATIVE
_GLOBAL = "00"  # the scope, of unique local addresses, too
_OWN_PREFIXES = {"ek": 13, "eklb": 12}  # pods' host ends, announcements: length of their names
_OWN_DEVICES = ("edgek0", "edgek-vx", "edgek-wg")


def node_address(configured: str = "", chosen: str = "", vpn: str = "") -> str:
    """An IPv4 address, or "" while the host has none (a board that boots before its network).
    `chosen` is the address that a join chose. The route to it gives that address while the host has
    it, and the host's new address in that network after another DHCP lease. `vpn` is the device
    that had it, if that is a VPN's."""
    if vpn and not configured:
        return chosen if is_held(chosen) else _devices().get(vpn, chosen)
    return (
        configured
        or (chosen and _of_route(chosen))
        or _of_route(_ANYWHERE)
        or next(iter(device_addresses()), "")
    )


def is_held(address: str) -> bool:
    """Whether a device of this host has that IPv4 address."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


def vpn_towards(address: str) -> str:
    """The point-to-point device, such as WireGuard's or Tailscale's, from whose address this host
    sends to that one, or "". Every routing table counts."""
    source = _of_route(address)
    name = next((name for name, own in _devices().items() if own == source), "")
    flags = struct.unpack_from("H", _ask(name, _SIOCGIFFLAGS) or bytes(2))[0]
    return name if flags & _IFF_POINTOPOINT else ""


def mtu(device: str) -> int:
    """Return 0 if the device is gone."""
    return int(struct.unpack_from("i", _ask(device, _SIOCGIFMTU) or bytes(4))[0])


def is_wireless(device: Path) -> bool:
    """A bridge, bond or VLAN counts if it has only Wi-Fi below it."""
    below = [is_wireless(lower) for lower in device.glob("lower_*")]
    return all(below) if below else any((device / n).exists() for n in ("wireless", "phy80211"))


def node_address_ipv6() -> str:
    """An IPv6 address that others can reach this host by, "" without one."""
    by_route = _source(socket.AF_INET6, _ANYWHERE_IPV6)
    fit, way_out = [], ""
    for address, device, flags in _addresses_ipv6():
        if str(address) == by_route:
            way_out = device
        if not flags & _UNFIT:
            fit.append((device, address))
    # the way out first; then what the world knows before what only this site does (fc00::/7)
    best = sorted(fit, key=lambda found: (found[0] != way_out, found[1].packed[0] & 0xFE == 0xFC))
    return str(best[0][1]) if best else ""


def _addresses_ipv6() -> Iterator[tuple[IPv6Address, str, int]]:
    """(address, device, flags) of those with a meaning beyond their link, edgek's own left out."""
    try:
        lines = _ADDRESSES_IPV6.read_text().splitlines()
    except OSError:  # a kernel without IPv6
        return
    for line in lines:
        raw, _, _, scope, flags, device = line.split(maxsplit=5)
        if scope == _GLOBAL and device not in _OWN_DEVICES and not _is_own(device):
            yield IPv6Address(bytes.fromhex(raw)), device, int(flags, 16)


def _of_route(to: str) -> str:
    address = _source(socket.AF_INET, to)
    return "" if address.startswith(("127.", "0.")) else address


def _source(family: int, to: str) -> str:
    """What this host would send from; "" when nothing leads there."""
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((to, 9))
            return str(probe.getsockname()[0])
    except OSError:
        return ""


def device_addresses() -> tuple[str, ...]:
    """The first IPv4 address of each device that is neither loopback nor edgek's own. Docker's
    bridges come last, because a token has room for only a few addresses."""
    found = _devices()
    return tuple(found[n] for n in sorted(found, key=lambda n: n.startswith(("docker", "br-"))))


def _devices() -> dict[str, str]:
    names = (n for _, n in socket.if_nameindex() if n not in ("lo", *_OWN_DEVICES))
    answers = {name: _ask(name, _SIOCGIFADDR) for name in names if not _is_own(name)}
    return {name: socket.inet_ntoa(answer[4:8]) for name, answer in answers.items() if answer}


def _ask(device: str, request: int) -> bytes:
    """Empty if the device is gone, or has no such value."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            return fcntl.ioctl(probe, request, struct.pack("256s", device.encode()[:15]))[16:]
        except OSError:
            return b""


def _is_own(name: str) -> bool:
    return any(name.startswith(p) and len(name) == n for p, n in _OWN_PREFIXES.items())
