"""Keeps the routes to peers and the announced addresses in line with the objects.

It asks `route_plan` and `external` what should exist, and passes the result to `peers`, `announce`
and the dataplane. `task` decides when it runs. Starting or stopping a pod causes no work here.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from ipaddress import IPv4Network, ip_interface

from edgek.api.cluster import Member, WireGuard
from edgek.api.core import Node
from edgek.api.kinds.node import WIRELESS
from edgek.api.machinery.dualstack import FAMILIES, IPV4, family
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import View
from edgek.cluster.security.trust import chosen_network
from edgek.cluster.security.wirekey import verified_offer
from edgek.config import Config, Encryption
from edgek.errors import EdgekError
from edgek.host.facts.address import DEVICES, is_held, is_wireless, node_address
from edgek.network import encryption, route_plan
from edgek.network.addresses.blocks import address_spans
from edgek.network.addresses.external import (
    Claims,
    Unannounced,
    announced,
    announcers,
    claim,
    devices_near,
    heeds_claims,
    read_claims,
)
from edgek.network.addresses.ipam import gateway
from edgek.network.addresses.pools import allowed_nodes, announceable
from edgek.network.links.announce import Announcer, lifetime_s
from edgek.network.links.host import Links
from edgek.network.links.peers import PeerLinks
from edgek.network.links.wireguard import WG_DEVICE, WireGuardConfig, WireGuardLink, read_handshakes
from edgek.network.nftables.dataplane import Dataplane
from edgek.network.nftables.render import packed, raw
from edgek.network.route_plan import EncryptionNeed, How, Interface, Neighbour, Offer
from edgek.util.classes import evolve

# Their networks lead to no other machine, but may have the addresses of another host's LAN.
_PRIVATE_BRIDGE = re.compile(r"docker0|br-[0-9a-f]{12}|(virbr|podman)\d+")


class RouteReconciler:
    """`wireguard` is None if encryption is off. `ipv6_prefix` is the cluster's prefix, or "" if
    this host has no IPv6."""

    def __init__(
        self,
        config: Config,
        cache: Cache,
        links: Links,
        plane: Dataplane,
        wireguard: WireGuardConfig | None = None,
        ipv6_prefix: str = "",
    ) -> None:
        self._prefix = ipv6_prefix
        self._config = config
        self._cache = cache
        self._plane = plane
        self._wg_config = wireguard
        self._links = links
        self._offer: WireGuard | None = None  # of the key that the WireGuard link has
        self._peers = PeerLinks(links, None, ipv6_prefix)
        me, snapshot = config.node_name, cache.snapshot
        before = encryption.report_of(snapshot.get(Node, "", me))
        self.report = encryption.at_start(me, config.encryption, before, snapshot.list(Member))
        self._reports: dict[str, encryption.EncryptionReport] = {}  # of the peers in `_around`
        self.awaited_keys: frozenset[str] = frozenset()  # A handshake with one changes its route.
        self._announcer = Announcer(links)
        self._around: tuple[Neighbour, ...] | None = None  # None: to be read again
        # LoadBalancer -> its external addresses, and who may announce them; None: any host
        self._externals: dict[ObjectKey, tuple[tuple[str, ...], frozenset[str] | None]] = {}
        self._carried: frozenset[str] = frozenset()
        self._able: frozenset[str] = frozenset()  # who could announce, when last looked
        self.lans: tuple[IPv4Network, ...] = ()  # the host's networks inside the ranges
        self._rivals: Claims = {}  # the other nodes' claims, when last looked
        self.claims: dict[str, int] = {}  # the addresses that stand here, with their epochs
        self.behind = False  # The store may be stale, so no address is taken or given up.
        self.dirty = True  # something that leads to peers or bars the way may have changed
        self.missing = ""  # the message while no device has this host's address
        self._had_address = False  # A device has had it since the agent started.
        self.lifetime_s = 0  # of the addresses that it carries, unless renewed; 0: none ends
        self.unannounced: tuple[Unannounced, ...] = ()
        self.seeks_ipv6 = False  # a LoadBalancer has an IPv6 address
        self._uplinks: tuple[Interface, ...] = ()  # of both families, kept current while `wanted`
        self.networks: dict[str, str] = {}  # the same, as the facts of the Node's condition

    @property
    def wanted(self) -> bool:
        """Whether anything depends on this host's uplinks. Not on a lone host."""
        return bool(self._around or self._externals or self._carried)

    @property
    def uses_wireguard(self) -> bool:
        return self._peers.wg_link is not None

    def handshakes(self) -> frozenset[str]:
        """The keys of the peers with which a WireGuard handshake has succeeded."""
        if self._wg_config is None or self._links.link(WG_DEVICE) is None:
            return frozenset()
        return read_handshakes(self._wg_config.kernel)

    def close(self) -> None:
        """Leaves all of it standing."""
        if self._wg_config is not None:
            self._wg_config.kernel.close()

    def forget(self) -> None:
        """Members, Nodes or the view changed."""
        self._around = None
        self.dirty = True

    def note(
        self, key: ObjectKey, addresses: Iterable[str], nodes: frozenset[str] | None = None
    ) -> bool:
        """A Service's external addresses, and the `nodes` that may announce them (None: any).
        Returns whether that changed anything."""
        known = tuple(a for a in addresses if raw(a) is not None)
        now = (known, nodes) if known else None
        if now == self._externals.get(key):
            return False
        if now is not None:
            self._externals[key] = now
        else:
            del self._externals[key]
        found = (raw(a) for addresses, _ in self._externals.values() for a in addresses)
        self._plane.desired.set_externals(a for a in found if a is not None)
        self.dirty = True
        return True

    def keep(self, block: str, view: View | None, *, first: bool) -> None:
        """Makes it so, if dirty. `block`: this node's pods; `first`: a previous agent
        may have left something. Raises NetworkUnavailable, and stays dirty."""
        if not self.dirty:
            return
        problems = self._keep_peers(block, view, first)
        self.unannounced = self._keep_announcements(view, first)
        self._plane.health.peers = (*problems, *(each.message for each in self.unannounced))
        self.dirty = False

    # --- below ---------------------------------------------------------------------------------

    def _read_uplinks(self) -> None:
        self._uplinks = self._peers.interfaces() + self._peers.ipv6_networks()
        shared = (u for u in self._uplinks if not _PRIVATE_BRIDGE.fullmatch(u.device))
        ordered = sorted(shared, key=lambda u: -u.index)  # The first device announces.
        found = {str(ip_interface(u.network).network): u.device for u in ordered}
        wireless = {device for device in found.values() if is_wireless(DEVICES / device)}
        self.networks = {**dict(sorted(found.items())), WIRELESS: " ".join(sorted(wireless))}

    def _keep_peers(self, block: str, view: View | None, first: bool) -> tuple[str, ...]:
        if self._around is None:
            self._around = self._read_peers(view)
        if self.wanted or first:
            self._read_uplinks()
        own, self.missing = self._own_address(view)
        uplinks = tuple(u for u in self._uplinks if ":" not in u.network)
        report, around = encryption.decide(
            self._config.node_name,
            self.report,
            self._around,
            self._reports,
            own_address=own,
            interfaces=uplinks,
            handshakes=self.handshakes(),
        )
        key, failure = self._encrypt(block, around)
        if self.uses_wireguard or failure:
            report = evolve(report, port=str(self._config.wireguard_port))
        self.report = encryption.with_problems(report, around, self._reports, failure)
        waiting = (
            peer for peer in around if peer.live and peer.need is EncryptionNeed.AFTER_HANDSHAKE
        )
        self.awaited_keys = frozenset(peer.offer.key for peer in waiting if peer.offer and key)
        want = route_plan.plan(
            around,
            encryption=self._config.encryption,
            own_key=key,
            own_block=block,
            own_address=own,
            interfaces=uplinks,
            pod_cidr=self._config.pod_cidr,
            ipv6=bool(self._prefix),
            lans=self.lans,
        )
        ends = (packed(a) for a in want.ends)
        self._plane.desired.set_tunnel_ends(e for e in ends if e is not None)
        self._plane.desired.set_encrypted_only(map(IPv4Network, want.encrypted_only))
        health = self._plane.health
        health.encrypted = 0  # until it stands
        problems = (*want.problems, *self._peers.apply(want, source=gateway(block)))
        self._plane.routed = around, want.routes
        health.encrypted = sum(r.how is How.ENCRYPTED for r in want.routes)
        health.plain = want.plain
        if failure and self._config.encryption is Encryption.REQUIRE:
            return f"pods of other hosts are unreachable: {failure}", *problems
        if failure and self.report.cut_off:
            names = ", ".join(sorted(self.report.cut_off))
            return f"pods of {names} are unreachable: {failure}", *problems
        if failure:
            health.plain = (f"pods of other hosts are reached without encryption: {failure}",)
        return problems

    def _own_address(self, view: View | None) -> tuple[str, str]:
        """The source of the tunnel's packets, and a message if no device has it. A `node_ip` that
        this host never had is a router's, and the tunnel then starts from the way to the peers."""
        chosen, vpn = chosen_network(self._config.state_dir)
        own = node_address(self._config.node_ip, chosen, vpn) if self._around or vpn else ""
        if not own or is_held(own):
            self._had_address |= bool(own)
            return own, ""
        so = "so other hosts cannot reach it. Bring"
        if self._config.node_ip and not self._had_address:
            if view is not None and (heard := view.others()):
                return node_address(chosen=heard[0].address), ""
            so = "and it hears no other host. Unless a router forwards that address to it, bring"
        device = vpn if own == chosen and vpn else "the device that has it"
        return own, (
            f"This host's address {own} is missing, {so} up {device}, or set node_ip in "
            "agent.toml to an address that this host has and restart the agent."
        )

    def _encrypt(self, block: str, around: Iterable[Neighbour]) -> tuple[str, str]:
        """Bring up the WireGuard link if it is needed, and offer its key to the others. Return
        that key and "", or "" and the failure. Both are "" if no link is needed."""
        wireguard, peers = self._wg_config, self._peers
        if wireguard is None:
            return "", ""
        if not encryption.needs_device(self._config.encryption, around):
            peers.wg_link = None
            wireguard.offered.publish(None)
            return "", ""
        try:
            if peers.wg_link is None or self._offer is None:
                key, self._offer = wireguard.credentials()
                port, kernel = self._offer.port, wireguard.kernel
                peers.wg_link = WireGuardLink(self._links, key, port, kernel, self._prefix)
            peers.wg_link.bring_up(route_plan.inner(block))
        except EdgekError as e:  # The kernel refuses, or the key can be neither read nor stored.
            wireguard.offered.publish(None)
            return "", str(e)
        wireguard.offered.publish(self._offer)
        return self._offer.public_key, ""

    def _read_peers(self, view: View | None) -> tuple[Neighbour, ...]:
        snapshot, config = self._cache.snapshot, self._config
        nodes = {n.metadata.name: n for n in snapshot.list(Node)}
        members = snapshot.list(Member)
        self._reports = {name: encryption.report_of(node) for name, node in nodes.items()}
        # Without encryption no offer is looked at: checking one loads `cryptography`.
        offered = _offered if self._wg_config is not None else lambda _: None
        pods = config.pod_cidr
        return tuple(route_plan.neighbours(config.node_name, members, nodes, view, pods, offered))

    def _keep_announcements(self, view: View | None, first: bool) -> tuple[Unannounced, ...]:
        """A host without LoadBalancers, which never had one, asks the kernel nothing."""
        me, nodes = self._config.node_name, self._cache.snapshot.list(Node)
        claims = {n.metadata.name: read_claims(n) for n in nodes if self._externals or first}
        if first:
            self.claims = claim(self._announcer.standing(), me, claims)
        rivals = {name: found for name, found in claims.items() if found and name != me}
        claims = {**rivals, me: self.claims}
        able = {f: announcers(self._cache.snapshot, view, f) for f in FAMILIES}
        every = dict.fromkeys(a for found, _ in self._externals.values() for a in found)
        mine = frozenset(self.claims) if self.behind else self._choose(able, view, claims)
        problems = [
            Unannounced(a, f"no eligible host has an {family(a)} address")
            for a in every
            if not able[family(a)] and not (view is not None and view.removed_by)
        ]
        shared = mine and len(nodes) > 1
        self.lifetime_s = lifetime_s(self._config.restart_believed_s) if shared else 0
        self.seeks_ipv6 = any(":" in a for a in every)
        if mine or self._carried or first:
            # Clients may have learned the link address of a host that has just given way.
            again = not self.behind and (bool(able[IPV4] - self._able) or rivals != self._rivals)
            pool = announceable(mine, self._cache.snapshot, address_spans(self._config.lb_pool))
            problems += self._announcer.apply(
                mine, self._uplinks, pool, again=again, lifetime_s=self.lifetime_s
            )
            self.claims = claim(self._announcer.standing(), me, claims)
        self._carried = mine
        if not self.behind:
            self._able, self._rivals = able[IPV4], rivals
        self._plane.health.announced = tuple(sorted(mine & self.claims.keys()))
        return tuple(problems)

    def _choose(
        self, able: dict[str, frozenset[str]], view: View | None, claims: Claims
    ) -> frozenset[str]:
        """Return this host's addresses. Of the nodes on an address's network, those with endpoints
        are preferred, but without any, one must still reject clients. If no node is on the network,
        another one is chosen, and reports that."""
        chosen: dict[str, frozenset[str]] = {}
        for _, (addresses, among) in sorted(self._externals.items()):
            for address in addresses:
                allowed = allowed_nodes(address, able[family(address)], self._cache.snapshot)
                devices = devices_near(address, self._cache.snapshot)
                near = frozenset(name for name in allowed if devices.get(name) != "")
                nodes = chosen.get(address, near or allowed)
                chosen[address] = nodes & (among or nodes) or nodes
        me, heeded = self._config.node_name, claims if heeds_claims(view, able[IPV4]) else None
        return frozenset(a for a, nodes in chosen.items() if announced((a,), me, nodes, heeded))


def _offered(member: Member) -> Offer | None:
    found = verified_offer(member)
    return None if found is None else Offer(found.public_key, found.port)
