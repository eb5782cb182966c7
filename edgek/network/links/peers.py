"""Applies a `RoutePlan`: the routes to other hosts' pods and the VXLAN device `edgek-vx`.

Each call changes only what differs. A route is replaced in one step, so no packet is lost when a
peer moves to the tunnel. Its entries there go only after its route has left. Another program's
route for a peer's block is reported and left alone.

The tunnel's MTU is the smallest MTU towards its peers minus 50 bytes, and at least 1280 with IPv6.
Pods created while there is a tunnel or WireGuard link get the smaller MTU; older pods learn it by
path MTU discovery. If only IPv6 uses the tunnel, only the pod's IPv6 route has the smaller MTU.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from edgek.api.machinery import dualstack
from edgek.errors import NetworkUnavailable
from edgek.network import route_plan
from edgek.network.links.host import (
    IFF_LOOPBACK,
    IFF_UP,
    NODE_DEVICE,
    NUD_PERMANENT,
    RT_TABLE_MAIN,
    RTN_UNREACHABLE,
    RTPROT_PEER,
    SCOPE_LINK,
    Links,
    destination,
    is_of_kind,
)
from edgek.network.links.ipv6 import MTU_MIN
from edgek.network.links.wireguard import WG_DEVICE, WireGuardLink
from edgek.network.route_plan import (
    TUNNEL_BYTES,
    TUNNEL_PORT,
    ForwardingEntry,
    How,
    Interface,
    KernelRoute,
    RoutePlan,
)

TUNNEL_DEVICE = "edgek-vx"
VNI = 7373  # any number that is the same on all nodes and nobody else's
RTN_UNICAST = 1
RTNH_F_ONLINK = 4
IPV6_PRIORITY = 1024  # of a route that names none
IFF_POINTOPOINT, IFF_NOARP = 0x10, 0x80
LOOSE = "2"  # rp_filter: a peer may answer by the tunnel though we would go direct

Devices = Mapping[How, int | None]  # our own that lead to peers


class PeerLinks:
    """`wg_link` is the WireGuard link, or None while none is needed or for read-only use.
    `ipv6_prefix` is "" without IPv6."""

    def __init__(
        self, links: Links, wg_link: WireGuardLink | None = None, ipv6_prefix: str = ""
    ) -> None:
        self._links = links
        self.wg_link = wg_link
        self._prefix = ipv6_prefix

    def interfaces(self) -> tuple[Interface, ...]:
        """The addresses of devices that lead to neighbours by link address. Not ours, and not
        point to point: what has no link addresses takes only packets it knows (WireGuard)."""
        usable = self._usable()
        return tuple(
            Interface(index, f"{m.get_attr('IFA_LOCAL')}/{m['prefixlen']}", usable[index])
            for m in self._links.read("get_addr", family=socket.AF_INET)
            if (index := int(m["index"])) in usable and int(m["prefixlen"]) < 32
        )

    def ipv6_networks(self) -> tuple[Interface, ...]:
        """The networks of IPv6 that the same devices are on, link-local ones left out. By routes:
        an address of DHCPv6 does not say its network, the router does."""
        usable = self._usable()
        return tuple(
            Interface(index, destination(m), usable[index])
            for m in self._dump(socket.AF_INET6, table=RT_TABLE_MAIN)
            if m["type"] == RTN_UNICAST
            and (index := m.get_attr("RTA_OIF")) in usable
            and not m.get_attr("RTA_GATEWAY")
            and 0 < m["dst_len"] < 128
            and not m.get_attr("RTA_DST").startswith("fe80:")
        )

    def _usable(self) -> dict[int, str]:
        links = filter(_leads_to_neighbours, self._links.read("get_links"))
        return {int(m["index"]): m.get_attr("IFLA_IFNAME") for m in links}

    def apply(self, plan: RoutePlan, *, source: str) -> tuple[str, ...]:
        """Makes it so. `source`: this node's gateway address, which packets of the host itself
        carry to peers' pods. Returns what could not be, as messages; raises NetworkUnavailable."""
        problems: list[str] = []
        tunnel = self._device(plan, problems)
        sweep_entries = self._add_entries(tunnel, set(plan.entries)) if tunnel else None
        wg_link, refusal = self._apply_wireguard(plan)
        devices = {How.TUNNEL: tunnel, How.ENCRYPTED: wg_link}
        wanted = plan.routes
        if refusal is not None:  # not reached, rather than in the clear by what stood before
            wanted = frozenset(map(_closed, wanted))
        ipv6 = route_plan.ipv6_routes(wanted, self._prefix) if self._prefix else frozenset()
        for family, routes in ((socket.AF_INET, wanted), (socket.AF_INET6, ipv6)):
            standing = [r for r in routes if r.how is not How.TUNNEL or tunnel]
            own = source if family == socket.AF_INET else dualstack.ipv6_of(self._prefix, source)
            problems += self._routes(family, standing, devices, own)
        if sweep_entries is not None:
            sweep_entries()
        if tunnel is None and plan.device is None:
            self._links.remove_device(TUNNEL_DEVICE)
        if refusal is not None:
            raise refusal
        if self.wg_link is None:
            self._links.remove_device(WG_DEVICE)
        elif wg_link:
            self.wg_link.sweep(plan.wg_peers)
        return tuple(problems)

    def pod_mtu(self) -> int:
        """Of a pod made now. The encrypted link counts before it has peers: it was asked for."""
        links = self._links
        tunnel, wg_link = links.link(TUNNEL_DEVICE), links.link(WG_DEVICE)
        found = [wg_link] if wg_link is not None else []
        if tunnel is not None and self._leads_through(tunnel["index"]):
            found.append(tunnel)
        return min((int(m.get_attr("IFLA_MTU")) for m in found), default=links.uplink_mtu())

    def ipv6_mtu(self, pod_mtu: int) -> int:
        """Of IPv6's way out of such a pod: in the clear the tunnel leads to every peer."""
        tunnel = self._links.link(TUNNEL_DEVICE)
        return min(pod_mtu, int(tunnel.get_attr("IFLA_MTU"))) if tunnel is not None else pod_mtu

    def remove(self) -> bool:
        """Everything of ours. False when there was nothing."""
        routes = [r for family in (socket.AF_INET, socket.AF_INET6) for r in self._ours(family)]
        for route in routes:
            self._delete(route)
        devices = [self._links.remove_device(name) for name in (TUNNEL_DEVICE, WG_DEVICE)]
        return any(devices) or bool(routes)

    def _leads_through(self, index: int) -> bool:
        ours = (r for r in self._ours(socket.AF_INET) if r["type"] == RTN_UNICAST)
        return any(r.get_attr("RTA_OIF") == index for r in ours)

    def _apply_wireguard(self, plan: RoutePlan) -> tuple[int | None, NetworkUnavailable | None]:
        """The index of our end of the encrypted link, with its peers; or why there is none."""
        if self.wg_link is None or not plan.own_key:
            return None, None
        try:
            return self.wg_link.put(plan.wg_peers), None
        except NetworkUnavailable as e:
            return None, e

    # --- the tunnel ----------------------------------------------------------------------------

    def _device(self, plan: RoutePlan, problems: list[str]) -> int | None:
        """The index of our end, made or made anew where it differs; None without one."""
        if plan.device is None:
            return None
        mtu = self._links.path_mtu(e.outer for e in plan.entries) - TUNNEL_BYTES
        if self._prefix:
            mtu = max(mtu, MTU_MIN)
        try:
            return self._ensure_device(plan.device, mtu)
        except NetworkUnavailable as e:
            away = sum(r.how is How.TUNNEL for r in plan.routes)
            if away:
                problems.append(f"{away} hosts are unreachable, because the tunnel failed: {e}")
            elif plan.entries:
                problems.append(f"other hosts' pods are unreachable over IPv6: no tunnel: {e}")
            return None

    def _ensure_device(self, end: ForwardingEntry, mtu: int) -> int:
        links = self._links
        link = links.link(TUNNEL_DEVICE)
        if link is not None and not _is_as_wanted(link, end.outer, end.mac):
            links.do("delete", TUNNEL_DEVICE, "link", "del", index=link["index"])
            link = None
        if link is None:
            how = {
                "kind": "vxlan",
                "address": end.mac,
                "vxlan_id": VNI,
                "vxlan_local": end.outer,
                "vxlan_port": TUNNEL_PORT,
                "vxlan_learning": 0,
            }
            link = links.add_device(TUNNEL_DEVICE, **how)
        index = int(link["index"])
        links.carry_ipv6(TUNNEL_DEVICE, on=bool(self._prefix))
        links.sysctl(f"ipv4/conf/{TUNNEL_DEVICE}/rp_filter", LOOSE)
        if link.get_attr("IFLA_MTU") != mtu or not link["flags"] & IFF_UP:
            links.do("raise", TUNNEL_DEVICE, "link", "set", index=index, mtu=mtu, state="up")
        ours = (end.inner, dualstack.ipv6_of(self._prefix, end.inner))  # strangers' masquerade
        links.only_addresses(TUNNEL_DEVICE, index, *filter(None, ours))
        return index

    def _add_entries(self, index: int, wanted: set[ForwardingEntry]) -> Callable[[], None]:
        """Adds what is missing. Returns a function that removes what is too much."""
        links = self._links
        frames = {
            (m.get_attr("NDA_LLADDR"), m.get_attr("NDA_DST"))
            for m in links.read("fdb", "dump", ifindex=index)
            if m.get_attr("NDA_DST")
        }
        known = {
            (m.get_attr("NDA_DST"), m.get_attr("NDA_LLADDR"))
            for family in (socket.AF_INET, socket.AF_INET6)
            for m in links.read("get_neighbours", family=family, ifindex=index)
            if m["state"] & NUD_PERMANENT
        }
        hops = {(e.inner, e.mac) for e in wanted}
        if self._prefix:
            hops |= {(route_plan.hop(e.inner), e.mac) for e in wanted}
        for e in wanted:
            for old in {f for f in frames if f[0] == e.mac and f[1] != e.outer}:
                self._frame("del", index, *old)
                frames.discard(old)
            if (e.mac, e.outer) not in frames:
                self._frame("append", index, e.mac, e.outer)
        for inner, mac in hops - known:
            how = {"dst": inner, "lladdr": mac, "ifindex": index, "state": NUD_PERMANENT}
            links.do("neighbour", inner, "neigh", "replace", **how)

        def sweep() -> None:
            for mac, outer in frames - {(e.mac, e.outer) for e in wanted}:
                self._frame("del", index, mac, outer)
            for inner, mac in known - hops:
                links.do("forget", inner, "neigh", "del", dst=inner, lladdr=mac, ifindex=index)

        return sweep

    def _frame(self, verb: str, index: int, mac: str, outer: str) -> None:
        self._links.do("tunnel to", outer, "fdb", verb, ifindex=index, lladdr=mac, dst=outer)

    # --- routes --------------------------------------------------------------------------------

    def _routes(
        self, family: int, wanted: Iterable[KernelRoute], devices: Devices, source: str
    ) -> list[str]:
        standing: dict[str, list[Any]] = {}
        usual = None if family == socket.AF_INET else IPV6_PRIORITY  # of routes as we make them
        for route in self._dump(family, table=RT_TABLE_MAIN):
            if (route.get_attr("RTA_PRIORITY") or None) == usual:
                standing.setdefault(destination(route), []).append(route)
        problems, blocks = [], set()
        for route in sorted(wanted, key=lambda r: r.block):
            blocks.add(route.block)
            there = standing.get(route.block, [])
            if any(r["proto"] != RTPROT_PEER for r in there):
                problems.append(f"{route.block} already has a route from another program")
            elif not any(_matches(r, route, devices, source) for r in there):
                self._put(route, devices, source)
        for route in self._ours(family):
            if destination(route) not in blocks:
                self._delete(route)
        return problems

    def _put(self, route: KernelRoute, devices: Devices, source: str) -> None:
        how: dict[str, Any] = {"dst": route.block, "proto": RTPROT_PEER}
        if route.how is How.UNREACHABLE:
            how |= {"type": RTN_UNREACHABLE}
        else:
            how |= {"oif": route.index or devices[route.how], "prefsrc": source}
            how |= {"gateway": route.via} if route.via else {"scope": SCOPE_LINK}
        if route.how is How.TUNNEL and ":" not in route.via:
            how |= {"flags": RTNH_F_ONLINK}
        self._links.do("route", route.block, "route", "replace", **how)

    def _ours(self, family: int) -> list[Any]:
        return self._dump(family, proto=RTPROT_PEER)

    def _dump(self, family: int, **which: int) -> list[Any]:
        """A kernel without IPv6 (ipv6.disable=1) answers with the routes of all other families."""
        found = self._links.read("get_routes", family=family, **which)
        return [route for route in found if route["family"] == family]

    def _delete(self, route: Any) -> None:
        how = {"dst": destination(route), "proto": RTPROT_PEER}
        how |= {"type": route["type"], "scope": route["scope"]}
        self._links.do("sweep route", destination(route), "route", "del", **how)


def _matches(have: Any, want: KernelRoute, devices: Devices, source: str) -> bool:
    if want.how is How.UNREACHABLE:
        return bool(have["type"] == RTN_UNREACHABLE)
    return (have["type"], have.get_attr("RTA_GATEWAY"), have.get_attr("RTA_OIF")) == (
        RTN_UNICAST,
        want.via or None,
        want.index or devices[want.how],
    ) and have.get_attr("RTA_PREFSRC") == source


def _closed(route: KernelRoute) -> KernelRoute:
    return KernelRoute(route.block, How.UNREACHABLE) if route.how is How.ENCRYPTED else route


def _leads_to_neighbours(link: Any) -> bool:
    name: str = link.get_attr("IFLA_IFNAME") or ""
    # The devices of pods and of announced addresses start with "ek".
    ours = name in (NODE_DEVICE, TUNNEL_DEVICE, WG_DEVICE) or name.startswith("ek")
    no_neighbours = link["flags"] & (IFF_LOOPBACK | IFF_POINTOPOINT | IFF_NOARP)
    return bool(link["flags"] & IFF_UP) and not no_neighbours and not ours


def _is_as_wanted(link: Any, address: str, mac: str) -> bool:
    if not is_of_kind(link, "vxlan"):
        return False
    data = link.get_attr("IFLA_LINKINFO").get_attr("IFLA_INFO_DATA")
    have = (
        data.get_attr("IFLA_VXLAN_ID"),
        data.get_attr("IFLA_VXLAN_LOCAL"),
        data.get_attr("IFLA_VXLAN_PORT"),
        data.get_attr("IFLA_VXLAN_LEARNING"),
        link.get_attr("IFLA_ADDRESS"),
    )
    return have == (VNI, address, TUNNEL_PORT, 0, mac)
