"""Announces LoadBalancer addresses on the local network, with one macvlan device for each.

A device is named `eklb` plus the address in hex (for IPv6, its `headers.surrogate`). The kernel
answers ARP and neighbour discovery for it, and notifies the neighbours when it comes up
(`arp_notify`, `ndisc_notify`). This needs no raw socket, which the agent could not open. The
notification is repeated after a partition heals or a cable is reconnected.

If another host could take over an address, it has a lifetime that the agent renews, so a host whose
agent is stopped for good stops answering. On a single host, addresses do not expire.
Wi-Fi does not allow a second MAC address, so a Service whose address is there gets a warning.
"""

from __future__ import annotations

import math
from collections.abc import Set
from ipaddress import ip_address, ip_interface
from typing import Any

from edgek.errors import NetworkUnavailable
from edgek.network.addresses.blocks import Spans, clip
from edgek.network.addresses.external import Unannounced
from edgek.network.links.host import IFF_UP, Links
from edgek.network.nftables.headers import surrogate
from edgek.network.route_plan import Interface

PREFIX = "eklb"
LOOSE = "2"  # rp_filter: answers leave by the uplink, so what comes in by ours looks misrouted
IFF_LOWER_UP = 0x10000
MACVLAN_BRIDGE = 4  # several on one uplink hear each other
RENEWALS = 4  # in one lifetime
LIFETIME_S_MIN = 4  # the kernel counts whole seconds


def lifetime_s(restart_believed_s: float) -> int:
    """Long enough that an address outlasts every restart that the other hosts wait for."""
    return max(LIFETIME_S_MIN, math.ceil(2 * restart_believed_s))


class Announcer:
    def __init__(self, links: Links) -> None:
        self._links = links
        self._due: set[str] = set()  # devices whose notification must still be repeated

    def apply(
        self,
        addresses: Set[str],
        uplinks: tuple[Interface, ...],
        pool: Spans,
        *,
        again: bool,
        lifetime_s: int = 0,
    ) -> tuple[Unannounced, ...]:
        """Announce exactly these addresses, and return the problems of those that failed. Addresses
        outside this host's `pool` are refused, so that a Service cannot take the router's address.
        `again` repeats the notifications. The addresses expire after `lifetime_s`, unless it is 0.
        """
        allowed = {a for a in addresses if clip(pool, int(ip_address(a)), int(ip_address(a)) + 1)}
        wanted = {device_of(a): a for a in allowed}
        standing = self._devices()
        for name, link in standing.items():
            if name not in wanted:
                self._links.do("delete", name, "link", "del", index=link["index"])
        problems = [
            Unannounced(
                a, "it is not in this host's lb_pool or in an IPAddressPool", is_outside_pools=True
            )
            for a in sorted(addresses - allowed)
        ]
        # A reconnected host gets its IPv6 network only some time after its link. The notification
        # stays due until it could be sent.
        due = set(wanted) if again else self._due & wanted.keys()
        for name, address in sorted(wanted.items()):
            on = uplink(address, uplinks)
            if on is None:
                problems.append(Unannounced(address, "it is not in any of this host's networks"))
                continue
            if _is_broadcast(address, uplinks):
                problems.append(Unannounced(address, "it is its network's broadcast address"))
                continue
            try:
                self._carry(name, address, on, standing.get(name), name in due, lifetime_s)
                due.discard(name)
            except NetworkUnavailable as e:
                problems.append(Unannounced(address, str(e)))
        cut = {name for name, link in standing.items() if not link["flags"] & IFF_LOWER_UP}
        self._due = due | cut
        return tuple(problems)

    def standing(self) -> dict[str, bool]:
        """The addresses that the kernel answers for, and whether each one's link is up."""
        return {
            address: bool(link["flags"] & IFF_LOWER_UP)
            for name, link in self._devices().items()
            for found in self._links.read("get_addr", index=link["index"])
            if device_of(address := found.get_attr("IFA_ADDRESS")) == name
        }

    def remove(self) -> int:
        """All of them. Returns how many there were."""
        found = self._devices()
        for name, link in found.items():
            self._links.do("delete", name, "link", "del", index=link["index"])
        return len(found)

    def _devices(self) -> dict[str, Any]:
        links = self._links.read("get_links")
        return {name: m for m in links if is_ours(name := m.get_attr("IFLA_IFNAME") or "")}

    def _carry(
        self, name: str, address: str, on: int, link: object, again: bool, lifetime_s: int
    ) -> None:
        links = self._links
        found = links.link(name) if link is not None else None
        if found is not None and found.get_attr("IFLA_LINK") != on:
            links.do("delete", name, "link", "del", index=found["index"])
            found = None
        if found is None:
            how = {"kind": "macvlan", "link": on, "macvlan_mode": MACVLAN_BRIDGE}
            found = links.add_device(name, **how)
        index, ipv6 = int(found["index"]), ":" in address
        links.carry_ipv6(name, on=ipv6)
        if ipv6:
            links.sysctl(f"ipv6/conf/{name}/ndisc_notify", "1")
        else:
            links.sysctl(f"ipv4/conf/{name}/rp_filter", LOOSE)
            links.sysctl(f"ipv4/conf/{name}/arp_notify", "1")
        links.only_addresses(name, index, address, speaks=False, lifetime_s=lifetime_s)
        if not found["flags"] & IFF_UP:  # last: it is the coming up that tells the neighbours
            links.do("raise", name, "link", "set", index=index, state="up")
        elif again:  # so does a link address that is set, also to what it was
            same = found.get_attr("IFLA_ADDRESS")
            links.do("announce", name, "link", "set", index=index, address=same)


def device_of(address: str) -> str:
    """ "192.0.2.200" -> "eklbc00002c8"."""
    packed = ip_address(address).packed
    return PREFIX + (packed if len(packed) == 4 else surrogate(packed)).hex()


def is_ours(name: str) -> bool:
    return name.startswith(PREFIX) and len(name) == len(PREFIX) + 8


def _is_broadcast(address: str, uplinks: tuple[Interface, ...]) -> bool:
    networks = (ip_interface(each.network).network for each in uplinks)
    with_broadcast = (net for net in networks if net.version == 4 and net.num_addresses > 2)
    return any(address == str(net.broadcast_address) for net in with_broadcast)


def uplink(address: str, uplinks: tuple[Interface, ...]) -> int | None:
    """The device on whose segment the address lies; the narrowest network decides."""
    there = ip_address(address)
    near = [(u.index, ip_interface(u.network).network) for u in uplinks]
    fitting = [(net.prefixlen, -index) for index, net in near if there in net]
    return -max(fitting)[1] if fitting else None
