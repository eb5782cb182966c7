"""Plans how this host reaches the pods of other hosts. Pure.

A peer is reached through WireGuard if its `EncryptionNeed` says so and both sides support it,
otherwise directly if it is on one of this host's networks, otherwise through VXLAN. It is
unreachable while it is down, has no address, or cannot encrypt although that is required. A Node's
pod block is routed only if its Member owns that block.

VXLAN needs no learning, ARP or multicast. A peer's next hop is the first address of its pod block
and its MAC address is derived from that, so each side computes the other's entries. IPv6 uses the
tunnel even to direct neighbours, which may have no IPv6 between them. Two hosts may choose
differently, so a host has the device while any peer may send in the clear. The dataplane accepts
VXLAN frames only from those peers' addresses, which does not stop an attacker who forges them.

WireGuard uses one device for all peers. A peer's key comes from its signed Member, and the peer may
send only from its pod block: the host itself uses its gateway address, and other sources are
masqueraded. A peer that is down keeps its entry, so it can return from a new address.

Sources: RFC 7348; flannel's host-gw and vxlan backends; WireGuard (Donenfeld, NDSS 2017) §2.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from enum import Enum
from ipaddress import AddressValueError, IPv4Address, IPv4Interface, IPv4Network

from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Node
from edgek.api.machinery import dualstack
from edgek.cluster.membership import View
from edgek.config import Encryption
from edgek.errors import Invalid
from edgek.network.addresses.blocks import contains
from edgek.network.lan import covers
from edgek.util.classes import define, field, frozen

TUNNEL_PORT = 4789  # IANA's for VXLAN
TUNNEL_BYTES = 50  # outer IPv4, UDP, VXLAN and inner Ethernet headers
WG_BYTES = 60  # outer IPv4, UDP, WireGuard's header and tag
# Keepalives cause the first handshake. They go on, since a stateful firewall may have let that
# handshake pass only because both hosts were sending.
KEEPALIVE_S = 25
PEERS_MAX = 4096  # routes to peers; more Members than that are a mistake or an attack


class How(Enum):
    DIRECT = "direct"
    TUNNEL = "tunnel"
    ENCRYPTED = "encrypted"
    UNREACHABLE = "unreachable"


class EncryptionNeed(Enum):
    """Whether the packets to and from a peer are encrypted. `encryption.decide` finds it."""

    NONE = "none"
    PREFERRED = "preferred"  # if both hosts have a WireGuard device
    AFTER_HANDSHAKE = "after-handshake"  # VXLAN stays until WireGuard is known to work.
    SWITCHING = "switching"  # This host encrypts, and the peer may not have noticed yet.
    REQUIRED = "required"

    @property
    def is_public(self) -> bool:
        return self not in (EncryptionNeed.NONE, EncryptionNeed.PREFERRED)


@frozen
class Offer:
    """A peer's end of the encrypted link: its public key (base64) and UDP port."""

    key: str
    port: int


@frozen
class Neighbour:
    """A peer as the objects have it. `address`: "" while nobody knows it. `offer`: None when it
    does not encrypt. `own`: the address that it sends its tunnel's frames from, by its own word."""

    name: str
    block: str
    address: str
    live: bool
    offer: Offer | None = None
    own: str = ""
    need: EncryptionNeed = EncryptionNeed.PREFERRED


@frozen
class WireGuardPeer:
    """What the encrypted link knows of a peer. `address`: "" until it speaks first."""

    key: str
    block: str
    address: str
    port: int
    keepalive_s: int = 0


@frozen
class Interface:
    """One IPv4 address of a device of this host that is up and not edgek's; or a network of IPv6
    that such a device is on."""

    index: int
    network: str  # "192.0.2.1/24", "2001:db8::/64"
    device: str = ""  # its name


@frozen
class KernelRoute:
    """`via`: the next hop, "" without one; `index`: the device's, 0 for one of our own."""

    block: str
    how: How
    via: str = ""
    index: int = 0


@frozen
class ForwardingEntry:
    """Frames for `mac`, which is where `inner` is, go to the node address `outer`."""

    inner: str
    mac: str
    outer: str


@frozen
class RoutePlan:
    """`device` is our end of the tunnel; it is None if no peer may send in the clear.
    `ends` are the addresses that VXLAN frames may come from. `wg_peers` are for WireGuard, and
    `own_key` is "" without that device. `plain` lists the peers that could not be encrypted to.
    Packets from the pod blocks in `encrypted_only` are accepted only through WireGuard."""

    routes: frozenset[KernelRoute] = frozenset()
    entries: frozenset[ForwardingEntry] = frozenset()
    device: ForwardingEntry | None = None
    ends: frozenset[str] = frozenset()
    wg_peers: frozenset[WireGuardPeer] = frozenset()
    own_key: str = ""
    problems: tuple[str, ...] = ()
    plain: tuple[str, ...] = ()
    encrypted_only: frozenset[str] = frozenset()


def neighbours(
    me: str,
    members: Iterable[Member],
    nodes: Mapping[str, Node],
    view: View | None,
    pod_cidr: str,
    offered: Callable[[Member], Offer | None] = lambda member: None,
) -> Iterator[Neighbour]:
    """Every other member that has a pod block it may have. `pod_cidr` is the cluster's; `view`
    None: everybody counts as live. Gossip's address of a live peer is newer than its Node's.
    `offered`: a member's end of the encrypted link, if it is to be believed."""
    for member in members:
        name = member.metadata.name
        node = nodes.get(name)
        if name == me or node is None or member.metadata.deletion_timestamp is not None:
            continue
        block = node.spec.pod_cidr or ""
        if not _may_have(block, member.spec.blocks, pod_cidr):
            continue
        peer = view.peers.get(name) if view is not None else None
        live = view is None or (peer is not None and peer.live)  # also if adrift: packets get there
        address = _usable(peer.address if peer is not None else "") or _usable(_internal(node))
        yield Neighbour(name, block, address, live, offered(member), _usable(_internal(node)))


def plan(
    around: Iterable[Neighbour],
    *,
    own_block: str,
    own_address: str,
    interfaces: Iterable[Interface],
    pod_cidr: str,
    encryption: Encryption = Encryption.OFF,
    own_key: str = "",
    ipv6: bool = False,
    lans: Sequence[IPv4Network] = (),
) -> RoutePlan:
    """What should stand. Empty without peers: a lone node's kernel is left as it was. `own_key`:
    of our end of the encrypted link, "" while there is none. `ipv6`: the tunnel leads to every
    peer in the clear, for what goes by IPv6. No route leads into `lans`."""
    known = sorted(around, key=lambda n: (n.name, n.block))
    if not known:
        return RoutePlan(own_key=own_key)
    chosen = _Chosen(
        own_address,
        [(i.index, IPv4Interface(i.network)) for i in interfaces],
        encryption,
        own_key,
        ipv6,
        taken={own_block: "this node"},
        routes={KernelRoute(str(IPv4Network(pod_cidr)), How.UNREACHABLE)},
    )
    if len(known) > PEERS_MAX:
        text = f"{len(known)} members, more than {PEERS_MAX}: the last have no routes"
        chosen.problems.append(text)
    for peer in known[:PEERS_MAX]:
        chosen.take(peer)
    may_be_clear = [peer for peer in known if not chosen.requires_encryption(peer)]
    tunnels = own_address and own_block and may_be_clear
    device = ForwardingEntry(inner(own_block), mac(own_block), own_address) if tunnels else None
    if device is None and any(r.how is How.TUNNEL for r in chosen.routes):
        chosen.problems.append("this node has no address, so it cannot tunnel to other networks")
    theirs = (a for n in may_be_clear for a in (n.address, n.own))
    ends = {own_address, *theirs} - {""} if device else set()
    return RoutePlan(
        routes=frozenset(r for r in chosen.routes if not covers(lans, r.block)),
        entries=frozenset(chosen.entries),
        device=device,
        ends=frozenset(ends),
        wg_peers=frozenset(chosen.wg_peers.values()),
        own_key=own_key,
        problems=tuple(chosen.problems),
        plain=tuple(chosen.plain),
        encrypted_only=frozenset(chosen.encrypted_only),
    )


def on_segment(
    address: str, links: Iterable[tuple[int, IPv4Interface]]
) -> list[tuple[int, IPv4Interface]]:
    """Return those of this host's links, each with its device's index, that have this neighbour."""
    there = IPv4Address(address)
    return [(index, link) for index, link in links if there in link.network and there != link.ip]


def ipv6_routes(routes: Iterable[KernelRoute], prefix: str) -> frozenset[KernelRoute]:
    """The IPv6 routes that correspond to these IPv4 routes."""
    found = set()
    for route in routes:
        block, how = dualstack.ipv6_block_of(prefix, route.block), route.how
        if how in (How.DIRECT, How.TUNNEL):
            found.add(KernelRoute(block, How.TUNNEL, hop(inner(route.block))))
        else:
            found.add(KernelRoute(block, how))
    return frozenset(found)


def mac(block: str) -> str:
    """The link address of a block's end of the tunnel: locally administered, derived."""
    raw = (0x02, 0xEE, *IPv4Network(block).network_address.packed)
    return ":".join(f"{b:02x}" for b in raw)


def hop(inner: str) -> str:
    """The next hop for IPv6 at the other end of the tunnel: a link-local address."""
    return dualstack.ipv6_of("fe80::/96", inner)


def inner(block: str) -> str:
    """The address of a block's end of the tunnel: its first, which no pod ever has."""
    return str(IPv4Network(block).network_address)


# --- below ------------------------------------------------------------------------------------


@define
class _Chosen:
    """A plan in the making: peers are taken one by one, in an order that every call has alike."""

    own_address: str
    links: list[tuple[int, IPv4Interface]]
    encryption: Encryption
    own_key: str
    ipv6: bool
    taken: dict[str, str]  # block -> whose
    routes: set[KernelRoute]
    entries: set[ForwardingEntry] = field(factory=set)
    wg_peers: dict[str, WireGuardPeer] = field(factory=dict)  # by key
    problems: list[str] = field(factory=list)
    plain: list[str] = field(factory=list)
    encrypted_only: set[str] = field(factory=set)

    def requires_encryption(self, peer: Neighbour) -> bool:
        return self.encryption is Encryption.REQUIRE or peer.need is EncryptionNeed.REQUIRED

    def take(self, peer: Neighbour) -> None:
        if peer.block in self.taken:
            text = f"{peer.name} has the pod block of {self.taken[peer.block]}: not routed"
            self.problems.append(text)
            return
        self.taken[peer.block] = peer.name
        # The peer may encrypt before this host does, so it is added whatever its need.
        can_encrypt = self._add_wireguard_peer(peer)
        stays_clear = peer.need in (EncryptionNeed.NONE, EncryptionNeed.AFTER_HANDSHAKE)
        if peer.need is EncryptionNeed.REQUIRED:
            self.encrypted_only.add(peer.block)
        if not peer.live or peer.address == self.own_address != "":
            self.routes.add(KernelRoute(peer.block, How.UNREACHABLE))
        elif not peer.address:
            self.routes.add(KernelRoute(peer.block, How.UNREACHABLE))
            self.problems.append(f"{peer.name} has no address yet: its pods are unreachable")
        elif can_encrypt and not stays_clear:
            self.routes.add(KernelRoute(peer.block, How.ENCRYPTED))
        elif self.encryption is Encryption.REQUIRE:
            self.routes.add(KernelRoute(peer.block, How.UNREACHABLE))
            self._say(self.problems, peer, "unreachable: network_encryption is require")
        elif peer.need in (EncryptionNeed.REQUIRED, EncryptionNeed.SWITCHING):
            self.routes.add(KernelRoute(peer.block, How.UNREACHABLE))
            self._say(self.problems, peer, "unreachable: the network between the hosts is public")
        else:
            self._in_the_clear(peer)
            if self.encryption is Encryption.WIREGUARD and not can_encrypt:
                self._say(self.plain, peer, "reached without encryption")

    def _add_wireguard_peer(self, peer: Neighbour) -> bool:
        """Whether it is a peer of the encrypted link; now it is, if it can."""
        offer = peer.offer
        if not self.own_key or offer is None or self._is_taken(offer):
            return False
        keepalive_s = KEEPALIVE_S if peer.live and peer.need.is_public else 0
        self.wg_peers[offer.key] = WireGuardPeer(
            offer.key, peer.block, peer.address, offer.port, keepalive_s
        )
        return True

    def _is_taken(self, offer: Offer) -> bool:
        return offer.key == self.own_key or offer.key in self.wg_peers

    def _in_the_clear(self, peer: Neighbour) -> None:
        near = on_segment(peer.address, self.links)
        if near:
            index, _ = max(near, key=lambda n: (n[1].network.prefixlen, -n[0]))
            self.routes.add(KernelRoute(peer.block, How.DIRECT, peer.address, index))
        else:
            self.routes.add(KernelRoute(peer.block, How.TUNNEL, inner(peer.block)))
        if self.ipv6 or not near:
            self.entries.add(ForwardingEntry(inner(peer.block), mac(peer.block), peer.address))

    def _say(self, where: list[str], peer: Neighbour, so: str) -> None:
        """Not of every peer when it is this node that cannot: that is said once, elsewhere."""
        if self.own_key:
            copied = peer.offer is not None
            why = "has another node's WireGuard key" if copied else "does not use WireGuard"
            where.append(f"{peer.name} {why}: its pods are {so}")


def _may_have(block: str, owned: AddressBlocks, pod_cidr: str) -> bool:
    try:
        inside = IPv4Network(block).subnet_of(IPv4Network(pod_cidr))
        return inside and contains(owned, AddressBlocks(pods=(block,)))
    except ValueError, Invalid:  # whatever a peer wrote there
        return False


def _internal(node: Node) -> str:
    found = (a.address for a in node.status.addresses if a.type == "InternalIP" and a.address)
    return next(found, "")


def _usable(text: str) -> str:
    """An address that a packet can be sent to, else ""."""
    try:
        address = IPv4Address(text)
    except AddressValueError:
        return ""
    odd = address.is_loopback or address.is_multicast or address.is_unspecified
    return "" if odd or address.is_link_local or int(address) == 0xFFFFFFFF else str(address)
