"""Manages the host's side of the pod network: `edgek0`, routes, sysctls and veth host ends.

Every `ensure_*` method changes only what differs, so it can be called again at any time. Devices
and routes of other programs are never changed. Packets are routed, not bridged:

    pod eth0 A/32 --veth-- ekXXXXXXXXXXX   route A/32 dev ekX; in the pod: default via 169.254.1.1
    host -> Service address                route <service_cidr> dev edgek0 src <gateway>, then DNAT
    host -> unused pod address             unreachable, so it never leaves the host

IPv6 uses the same layout with the paired addresses (`api/machinery/dualstack.py`) and the gateway
fe80::1. `edgek0` is a bridge without ports, so no `dummy` module is needed.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from hashlib import blake2b
from ipaddress import IPv4Interface, IPv4Network
from pathlib import Path
from typing import Any

from edgek.api.machinery.dualstack import ipv6_block_of, ipv6_of
from edgek.errors import NetworkUnavailable
from edgek.network.addresses.ipam import gateway
from edgek.network.lan import Lan, Overlap, covers
from edgek.network.links import ipv6
from edgek.util.classes import evolve, frozen

NODE_DEVICE = "edgek0"
# What every pod routes through, by family; answered by a permanent neighbour.
POD_GATEWAYS = ("169.254.1.1", "fe80::1")
MTU_DEFAULT = 1500  # without a default route there is no uplink to copy it from
ALIAS = "edgek"  # first word of a finished host end's alias: "edgek <uid> <address>…"
RTPROT_EDGEK = 0x6B  # marks our routes as ours in `ip route` (above 4..99: unassigned in iproute2)
RTPROT_PEER = 0x6C  # routes to peers, so that they can be cleaned up separately
RTPROT_KERNEL = 2
RT_TABLE_MAIN = 254
_OWN_DEVICES = ("ek", "edgek")  # how their names begin
RTN_UNREACHABLE = 7
SCOPE_LINK = 253
NUD_PERMANENT = 0x80
IFA_F_NODAD = 2  # nobody else can have it: it is used at once
FOREVER = 0xFFFFFFFF  # as the lifetime of an address
FRESH = 0.9  # of its lifetime left, it is not renewed: each renewal is an event that makes us look
IFF_UP, IFF_LOOPBACK = 1, 8
DUMP_TRIES = 5
DUMP_INTERRUPTED = -1  # the code of pyroute2's NetlinkDumpInterrupted
# What the kernel answers where nothing leads: no route, an unreachable, a prohibiting or a
# swallowing one.
NO_ROUTE = frozenset({errno.ENETUNREACH, errno.EHOSTUNREACH, errno.EACCES, errno.EINVAL})


class Interrupted(NetworkUnavailable):
    """Changes have interrupted every attempt at a listing. It passes when they pause."""


@frozen
class HostEnd:
    """A veth host end as the kernel has it. `uid` is "" and `addresses` are none while it is
    unfinished; else they are the pod's, the IPv4 one first."""

    name: str
    index: int
    uid: str
    addresses: tuple[str, ...]
    netns_id: int | None  # of the peer; None: the peer never left this namespace
    up: bool


def host_end(uid: str) -> str:
    """The device name of a pod: "ek" and 11 hex digits of its uid's hash (15 characters fit)."""
    return "ek" + blake2b(uid.encode(), digest_size=8).hexdigest()[:11]


def mac(uid: str, side: int) -> str:
    """A locally administered address that survives an agent restart. side: 0 host, 1 pod."""
    raw = blake2b(uid.encode(), digest_size=4).digest()
    return ":".join(f"{b:02x}" for b in (0x02, 0xE0 + side, *raw))


class Links:
    """One long-lived rtnetlink socket and what is asked of it. Opened on first use."""

    def __init__(self, proc: Path = Path("/proc/sys/net")) -> None:
        self._proc = proc
        self._socket: Any = None

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    @property
    def ip(self) -> Any:
        """The socket itself. Do not keep it, because `read` may replace it."""
        if self._socket is None:
            from pyroute2.iproute import IPRoute  # 6 MB: only where links are really touched

            self._socket = IPRoute()
        return self._socket

    # --- the node ------------------------------------------------------------------------------

    def lans(self) -> tuple[Lan, ...]:
        """The host's own networks. By addresses, because a route of ours may hide theirs."""
        found = []
        for m in self.read("get_addr", family=socket.AF_INET):
            device = m.get_attr("IFA_LABEL").partition(":")[0]
            link = None if device.startswith(_OWN_DEVICES) else self.link(device)
            if link is not None and link["flags"] & (IFF_UP | IFF_LOOPBACK) == IFF_UP:
                address = IPv4Interface((m.get_attr("IFA_LOCAL"), m["prefixlen"]))
                found.append(Lan(device, int(m["index"]), address))
        return tuple(found)

    def yield_to(self, overlap: Overlap) -> None:
        """Removes our routes and addresses from a LAN. If a route of ours has replaced the LAN's
        own, that one is put back."""
        lan, shared = overlap.lan, (overlap.shared,)
        routes = [
            (destination(m), m)
            for m in self.read("get_routes", family=socket.AF_INET, table=RT_TABLE_MAIN)
        ]
        ours = [(dst, m) for dst, m in routes if m["proto"] in (RTPROT_EDGEK, RTPROT_PEER)]
        theirs = {dst for dst, m in routes if m["proto"] not in (RTPROT_EDGEK, RTPROT_PEER)}
        for dst, m in ours:
            if dst == str(lan.address.network) and dst not in theirs:
                how = {"oif": lan.device_index, "prefsrc": str(lan.address.ip), "scope": SCOPE_LINK}
                self.do("restore", dst, "route", "replace", dst=dst, proto=RTPROT_KERNEL, **how)
            elif covers(shared, dst):
                how = {name: m[name] for name in ("proto", "type", "scope")}
                self.do("withdraw", dst, "route", "del", dst=dst, **how)
        for m in self.read("get_addr", family=socket.AF_INET):
            address = m.get_attr("IFA_LOCAL")
            if m.get_attr("IFA_LABEL").startswith("edgek") and covers(shared, address):
                how = {"index": m["index"], "address": address, "prefixlen": m["prefixlen"]}
                self.do("withdraw", address, "addr", "del", **how)

    def ensure_node(
        self,
        pod_cidr: str,
        service_cidr: str,
        ipv6_prefix: str = "",
        lans: Sequence[IPv4Network] = (),
    ) -> None:
        """`edgek0` up with the gateway of `pod_cidr` (this node's block) as its only address, the
        routes for `service_cidr` and for the block, and forwarding on; with `ipv6_prefix` for both
        families. Services get no route if one of `lans` covers them. Raises NetworkUnavailable;
        what was done before stays, and the next call goes on from there."""
        self.sysctl("ipv4/ip_forward", "1")
        families = [(gateway(pod_cidr), pod_cidr, service_cidr)]
        if ipv6_prefix:
            ipv6.forward(self.sysctl, self._proc)
            pods, services = (ipv6_block_of(ipv6_prefix, b) for b in (pod_cidr, service_cidr))
            families.append((ipv6_of(ipv6_prefix, gateway(pod_cidr)), pods, services))
        index = self._node_device(dual=bool(ipv6_prefix))
        self.only_addresses(NODE_DEVICE, index, *(address for address, _, _ in families))
        for address, pods, services in families:
            if not covers(lans, services):
                self._route(services, oif=index, prefsrc=address, scope=SCOPE_LINK)
            self._route(pods, type=RTN_UNREACHABLE)
        self._forget_blocks({pods for _, pods, _ in families})

    def _forget_blocks(self, but: Set[str]) -> None:
        """A block that was ours before may be a peer's by now."""
        for route in self.read("get_routes", proto=RTPROT_EDGEK, type=RTN_UNREACHABLE):
            block = f"{route.get_attr('RTA_DST')}/{route['dst_len']}"
            if block not in but:
                how = {"dst": block, "proto": RTPROT_EDGEK, "type": RTN_UNREACHABLE}
                self.do("forget", block, "route", "del", **how)

    def carry_ipv6(self, device: str, *, on: bool) -> None:
        """Whether a device of ours has IPv6. Before it is raised. One that was made too small for
        it (before there was IPv6) grows."""
        if on and not (self._proc / "ipv6" / "conf" / device).exists():
            link = self.link(device)
            if link is not None and int(link.get_attr("IFLA_MTU")) < ipv6.MTU_MIN:
                self.do("widen", device, "link", "set", index=link["index"], mtu=ipv6.MTU_MIN)
        ipv6.carry(self.sysctl, device, on=on)

    def _node_device(self, *, dual: bool) -> int:
        link = self.link(NODE_DEVICE)
        if link is None:
            link = self.add_device(NODE_DEVICE, kind="bridge")
        self.carry_ipv6(NODE_DEVICE, on=dual)
        for family in ("ipv4", "ipv6") if dual else ("ipv4",):
            switch = f"{family}/conf/{NODE_DEVICE}/ignore_routes_with_linkdown"
            self.sysctl(switch, "0", optional=True)
        index = int(link["index"])
        if not link["flags"] & IFF_UP:
            self.do("raise", NODE_DEVICE, "link", "set", index=index, state="up")
        return index

    def only_addresses(
        self, device: str, index: int, *addresses: str, speaks: bool = True, lifetime_s: int = 0
    ) -> None:
        """Give the device exactly these /32 or /128 addresses. Without `speaks`, IPv6 addresses are
        deprecated, so the host avoids them as sources. With `lifetime_s`, they expire."""
        left_s = {
            (m.get_attr("IFA_LOCAL") or m.get_attr("IFA_ADDRESS"), int(m["prefixlen"])): int(
                m.get_attr("IFA_CACHEINFO")["ifa_valid"]
            )
            for m in self.read("get_addr", index=index)
        }
        wanted, valid_s = {(address, bits(address)) for address in addresses}, lifetime_s or FOREVER
        for address, length in sorted(wanted):
            if FRESH * valid_s <= left_s.get((address, length), 0) <= valid_s:
                continue
            how = {"flags": IFA_F_NODAD} if ":" in address else {}
            deprecated = ":" in address and not speaks  # in the words of RFC 4862
            how |= {"preferred": 0 if deprecated else valid_s, "valid": valid_s}
            what = {"index": index, "address": address, "prefixlen": length}
            self.do("address", device, "addr", "replace", **what, **how)
        for old, length in left_s.keys() - wanted:
            self.do("address", device, "addr", "del", index=index, address=old, prefixlen=length)

    def _route(self, dst: str, **how: Any) -> None:
        self.do("route", dst, "route", "replace", dst=dst, proto=RTPROT_EDGEK, **how)

    def uplink_mtu(self) -> int:
        """The MTU of the device that the default route leaves through; 1500 without one."""
        ranks = [
            (int(route.get_attr("RTA_PRIORITY") or 0), int(oif))
            for route in self.read("get_default_routes", family=socket.AF_INET)
            if (oif := route.get_attr("RTA_OIF")) is not None
        ]
        links = self.read("get_links", min(ranks)[1]) if ranks else ()
        return int(links[0].get_attr("IFLA_MTU") or MTU_DEFAULT) if links else MTU_DEFAULT

    def path_mtu(self, addresses: Iterable[str]) -> int:
        """The smallest MTU of the devices that lead to these; the uplink's if there is none.
        Raises NetworkUnavailable."""
        devices = set()
        for address in addresses:
            try:
                (route,) = self.ip.route("get", dst=address)
            except Exception as e:
                if _errno(e) in NO_ROUTE:
                    continue  # now: it does not count
                raise refused("look up", f"route to {address}", e) from e
            devices.add(route.get_attr("RTA_OIF"))
        links = [m for d in devices if d for m in self.read("get_links", d)]
        sizes = [int(m.get_attr("IFLA_MTU") or 0) for m in links if not m["flags"] & IFF_LOOPBACK]
        return min(sizes, default=self.uplink_mtu())

    # --- host ends of pods -----------------------------------------------------------------------

    def netns_id(self, namespace_fd: int) -> int | None:
        """How this namespace numbers another; None when it has no number (no veth of ours leads
        there). Raises NetworkUnavailable."""
        try:
            answer = self.ip.get_netnsid(fd=namespace_fd)
        except Exception as e:
            raise refused("look up", "the pod's network namespace", e) from e
        number = int(answer["nsid"])
        return number if number >= 0 else None

    def host_ends(self) -> tuple[HostEnd, ...]:
        """Every veth of ours, finished or not, by name."""
        found = (_host_end(m) for m in self.read("get_links", kind="veth"))
        return tuple(sorted((e for e in found if e is not None), key=lambda e: e.name))

    def find(self, uid: str) -> HostEnd | None:
        link = self.link(host_end(uid))
        return None if link is None else _host_end(link)

    def create(self, uid: str, namespace_fd: int, mtu: int) -> HostEnd:
        """A veth pair whose peer is eth0 in the pod. The host end is down and has no alias."""
        name = host_end(uid)
        peer = {
            "ifname": "eth0",
            "net_ns_fd": namespace_fd,
            "address": mac(uid, 1),
            "mtu": mtu,
        }
        pair = {"kind": "veth", "mtu": mtu, "address": mac(uid, 0), "peer": peer}
        self.do("create", name, "link", "add", ifname=name, **pair)
        end = self.find(uid)
        if end is None:
            raise NetworkUnavailable(f"create {name}: another program deleted it")
        return end

    def route_pod(self, end: HostEnd, uid: str, addresses: tuple[str, ...]) -> None:
        """Raises the host end and routes the addresses through it, with their neighbour known: the
        first packet waits for no ARP. Adopts what is there."""
        conf = f"ipv4/conf/{end.name}"
        self.carry_ipv6(end.name, on=len(addresses) > 1)
        self.sysctl(f"{conf}/forwarding", "1")
        # strict: a pod may send only from its own address, and replies always leave by the veth
        # (IPv6 has no such switch: `rules` sees to it)
        self.sysctl(f"{conf}/rp_filter", "1")
        if not end.up:
            self.do("raise", end.name, "link", "set", index=end.index, state="up")
        for address in addresses:
            self._route(f"{address}/{bits(address)}", oif=end.index, scope=SCOPE_LINK)
            neighbour = {"dst": address, "lladdr": mac(uid, 1), "ifindex": end.index}
            self.do("neighbour", address, "neigh", "replace", state=NUD_PERMANENT, **neighbour)

    def heal_pods(self, *, ipv6: bool = False) -> int:
        """Restores what others took from finished host ends (systemd-networkd removes routes it
        does not know when it restarts). Without `ipv6` theirs is shut: no policy holds for it.
        Returns how many needed it."""
        routed = {m.get_attr("RTA_DST") for m in self.read("get_routes", proto=RTPROT_EDGEK)}
        ends = [e for e in self.host_ends() if e.uid]
        if not ipv6:
            for end in (e for e in ends if len(e.addresses) > 1):
                self.carry_ipv6(end.name, on=False)
            ends = [evolve(e, addresses=e.addresses[:1]) for e in ends]
        broken = [e for e in ends if not (e.up and routed.issuperset(e.addresses))]
        for end in broken:
            try:
                self.route_pod(end, end.uid, end.addresses)
            except NetworkUnavailable:
                if self.find(end.uid) is not None:  # else its pod has gone meanwhile
                    raise
        return len(broken)

    def sweep(self, known: Set[str], tombstoned: Callable[[str], bool]) -> tuple[HostEnd, ...]:
        """Removes pairs that belong to no pod of `known` (uids) and certainly serve nobody: their
        pod has a tombstone, or their other end never left this namespace or lies in one that is
        gone. Returns those that stay although unknown (to be shown, never guessed about)."""
        names = {host_end(uid) for uid in known}
        kept: list[HostEnd] = []
        for end in self.host_ends():
            if end.name in names:
                continue
            if (end.uid and tombstoned(end.uid)) or end.netns_id is None or end.netns_id < 0:
                self.remove(end)
            else:
                kept.append(end)
        return tuple(kept)

    def finish(self, end: HostEnd, uid: str, addresses: tuple[str, ...]) -> None:
        """Writes the alias: the pair is whole, inside too. A crash before it means do it again."""
        alias = " ".join((ALIAS, uid, *addresses))
        self.do("name", end.name, "link", "set", index=end.index, ifalias=alias)

    def remove(self, end: HostEnd) -> None:
        """Deletes the pair; routes and neighbours go with it. Gone already is fine."""
        try:
            self.ip.link("del", index=end.index)
        except Exception as e:
            if getattr(e, "code", None) not in (errno.ENODEV, errno.ENOENT):
                raise refused("delete", end.name, e) from e

    def remove_node(self) -> bool:
        """Deletes the node device with its addresses and routes. False when there is none."""
        self._forget_blocks(frozenset())
        return self.remove_device(NODE_DEVICE)

    # --- below ---------------------------------------------------------------------------------

    def link(self, name: str) -> Any:
        """The device's message, None when there is none of that name."""
        settings = self._proc / "ipv4" / "conf"
        if not (settings / name).exists() and settings.exists():
            return None  # Asking takes twenty times as long, and each pod asks six times in vain.
        try:
            found = self.ip.link("get", ifname=name)
        except Exception as e:
            if getattr(e, "code", None) == errno.ENODEV:
                return None
            raise refused("look up", name, e) from e
        return found[0] if found else None

    def add_device(self, name: str, **how: Any) -> Any:
        """Create a device, and return its message."""
        self.do("create", name, "link", "add", ifname=name, **how)
        link = self.link(name)
        if link is None:
            raise NetworkUnavailable(f"create {name}: another program deleted it")
        return link

    def remove_device(self, name: str) -> bool:
        """Return False if there is none of that name."""
        link = self.link(name)
        if link is None:
            return False
        self.do("delete", name, "link", "del", index=link["index"])
        return True

    def read(self, call: str, *args: Any, **kw: Any) -> tuple[Any, ...]:
        """List links, addresses, routes or neighbours. It starts again if the kernel says that they
        changed meanwhile, as when a pod starts. Raises NetworkUnavailable."""
        for _ in range(DUMP_TRIES):
            try:
                return tuple(getattr(self.ip, call)(*args, **kw))
            except Exception as e:
                self.close()  # The rest of the answer may still be in the socket.
                if _errno(e) != DUMP_INTERRUPTED:
                    raise refused("list", "network devices and routes", e) from e
        raise Interrupted("list network devices and routes: they keep changing")

    def do(self, verb: str, what: str, call: str, *args: Any, **kw: Any) -> None:
        """One request; a refusal is "verb what: cause"."""
        try:
            getattr(self.ip, call)(*args, **kw)
        except Exception as e:
            raise refused(verb, what, e) from e

    def sysctl(self, name: str, value: str, *, optional: bool = False) -> None:
        """Writes a switch under /proc/sys/net only where it differs. `optional`: it may not exist
        (a kernel without IPv6)."""
        path = self._proc / name
        try:
            if path.read_text().strip() == value:
                return
            path.write_text(value)
        except FileNotFoundError:
            if not optional:
                raise NetworkUnavailable(f"set {path}: the kernel has no such setting") from None
        except OSError as e:
            hint = "is /proc/sys read-only (ProtectKernelTunables, an unprivileged container)?"
            raise NetworkUnavailable(f"set {path} to {value}: {e.strerror}", hint=hint) from e


def _host_end(link: Any) -> HostEnd | None:
    name: str = link.get_attr("IFLA_IFNAME") or ""
    if not (name.startswith("ek") and len(name) == 13):
        return None
    text: list[str] = (link.get_attr("IFLA_IFALIAS") or "").split()
    whole = len(text) in (3, 4) and text[0] == ALIAS
    number: int | None = link.get_attr("IFLA_LINK_NETNSID")
    return HostEnd(
        name=name,
        index=int(link["index"]),
        uid=text[1] if whole else "",
        addresses=tuple(text[2:]) if whole else (),
        netns_id=number,
        up=bool(link["flags"] & IFF_UP),
    )


def destination(route: Any) -> str:
    return f"{route.get_attr('RTA_DST') or '0.0.0.0'}/{route['dst_len']}"


def is_of_kind(link: Any, kind: str) -> bool:
    info = link.get_attr("IFLA_LINKINFO")
    return info is not None and info.get_attr("IFLA_INFO_KIND") == kind


def bits(address: str) -> int:
    """The length of a prefix that is this address alone."""
    return 128 if ":" in address else 32


HINTS: Mapping[int, str] = {
    errno.EPERM: "the agent needs CAP_NET_ADMIN, and must own the pod's user namespace",
    errno.EOPNOTSUPP: "the kernel lacks this kind of device",
    errno.EEXIST: "another program already uses this name",
    errno.ESRCH: "the process is gone",
}


def refused(verb: str, what: str, e: Exception) -> Exception:
    """The kernel's refusal as ours, to be raised from it. Anything that carries no errno is a bug
    and passes as it is."""
    code = _errno(e)
    if not code:
        return e
    text = errno.errorcode.get(code, str(code))
    return NetworkUnavailable(f"{verb} {what}: {text}", hint=HINTS.get(code, ""))


def cause(refusal: NetworkUnavailable) -> int:
    """The errno behind a refusal; 0 when there is none."""
    return _errno(refusal.__cause__)


def _errno(e: BaseException | None) -> int:
    code = getattr(e, "code", None) or getattr(e, "errno", None)
    return code if isinstance(code, int) else 0
