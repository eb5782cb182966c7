"""Decides which pairs of hosts must encrypt their pods' packets. Pure.

A pair must if its hosts are not on one segment and either address is public. Behind NAT, or with
different netmasks, the two can see that differently. So each host reports its own finding in the
facts of its Node's condition, and a pair encrypts if either host has found that it must.

A pair that has used VXLAN keeps it until a WireGuard handshake shows that the port is open. The
same facts record that across restarts. Both hosts must have the record, so a new host has no such
pair, and one host's handshake ends it for both.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence, Set
from ipaddress import IPv4Address, IPv4Interface

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import get_condition
from edgek.config import Config, Encryption
from edgek.network.route_plan import TUNNEL_PORT, EncryptionNeed, Interface, Neighbour, on_segment
from edgek.util.classes import evolve, frozen

_NONE: frozenset[str] = frozenset()


@frozen
class EncryptionReport:
    """What a host tells the others. The sets have the names of its peers."""

    mode: str = Encryption.AUTO.value  # "" from 2026.12.6, which reports none
    public: frozenset[str] = _NONE  # It finds that a public network leads to these.
    kept: frozenset[str] = _NONE  # It has used VXLAN with these, and has had no handshake since.
    # The rest is for its verdict.
    in_clear: frozenset[str] = _NONE  # Their packets still cross a public network unencrypted.
    cut_off: frozenset[str] = _NONE  # They have no tunnel, because WireGuard is not possible.
    port: str = ""  # of its WireGuard
    failure: str = ""  # why it has no WireGuard device

    @property
    def follows_rule(self) -> bool:
        return self.mode not in ("", Encryption.OFF.value)

    def facts(self) -> dict[str, str]:
        every = {
            "encryption": self.mode,
            "publicPeers": " ".join(sorted(self.public)),
            "vxlanPeers": " ".join(sorted(self.kept)),
            "clearPeers": " ".join(sorted(self.in_clear)),
            "cutOffPeers": " ".join(sorted(self.cut_off)),
            "wireguardPort": self.port,
            "wireguardFailure": self.failure,
        }
        return {name: value for name, value in every.items() if value}


def report_of(node: Node | None) -> EncryptionReport:
    """A host that has reported nothing yet is new, and counts as one with the default setting."""
    condition = get_condition(node.status.conditions, "NetworkUnavailable") if node else None
    if condition is None:
        return EncryptionReport()
    facts = condition.facts
    return EncryptionReport(
        mode=facts.get("encryption", ""),
        public=frozenset(facts.get("publicPeers", "").split()),
        kept=frozenset(facts.get("vxlanPeers", "").split()),
        in_clear=frozenset(facts.get("clearPeers", "").split()),
        cut_off=frozenset(facts.get("cutOffPeers", "").split()),
        port=facts.get("wireguardPort", ""),
        failure=facts.get("wireguardFailure", ""),
    )


def is_public(address: str) -> bool:
    """Return whether the internet routes this IPv4 address. It does not route 100.64.0.0/10, or
    the ranges for documentation and benchmarks."""
    try:
        return IPv4Address(address).is_global
    except ValueError:
        return False


def tunnel_port(config: Config, one: str, other: str) -> int:
    """Return the UDP port that pods' packets use between these addresses on different segments."""
    mode, has_public = config.encryption, is_public(one) or is_public(other)
    if mode.is_always_on or (mode is Encryption.AUTO and has_public):
        return config.wireguard_port
    return TUNNEL_PORT


def at_start(
    me: str, mode: Encryption, before: EncryptionReport, members: Iterable[Member]
) -> EncryptionReport:
    """Return an agent's first report. `before` is the last one of the agent before it."""
    if mode in (Encryption.OFF, Encryption.REQUIRE):
        return EncryptionReport(mode.value, _NONE if mode is Encryption.OFF else before.public)
    if before.follows_rule:
        return EncryptionReport(mode.value, before.public, before.kept)
    has_offer = {member.key.name: member.spec.wireguard is not None for member in members}
    peers = has_offer.keys() - {me}
    if mode is Encryption.WIREGUARD and has_offer.get(me):  # It has encrypted to those with a key.
        peers = {name for name in peers if not has_offer[name]}
    return EncryptionReport(mode.value, kept=frozenset(peers))


def decide(
    me: str,
    before: EncryptionReport,
    around: Sequence[Neighbour],
    reports: Mapping[str, EncryptionReport],
    *,
    own_address: str,
    interfaces: Iterable[Interface],
    handshakes: Set[str],
) -> tuple[EncryptionReport, tuple[Neighbour, ...]]:
    """Return this host's next report, and the peers with their needs. `handshakes` has the
    WireGuard keys with which a handshake has succeeded."""
    if not before.follows_rule:
        return before, tuple(around)
    links = [(each.index, IPv4Interface(each.network)) for each in interfaces]
    public, kept, decided = set(), set(), []
    for peer in around:
        theirs = reports[peer.name]
        is_near = bool(peer.address and on_segment(peer.address, links))
        has_public = is_public(peer.address) or is_public(own_address)
        is_public_way = has_public and not is_near
        if not peer.live and peer.name not in before.kept:
            # Its address, or this host's own, may be unknown while it is away.
            is_public_way = peer.name in before.public
        if is_public_way:
            public.add(peer.name)
        must_encrypt = is_public_way or me in theirs.public

        has_switched = theirs.follows_rule and me not in theirs.kept
        has_handshake = peer.offer is not None and peer.offer.key in handshakes
        # A peer that reports no finding may still find a public network once it is upgraded. Even
        # one on this segment may, if it reaches this host by a router's address.
        is_off = theirs.mode == Encryption.OFF.value
        is_agreed = theirs.follows_rule or (is_off and is_near and not has_public)
        is_private = peer.live and not must_encrypt and is_agreed
        if peer.name in before.kept and not (has_switched or has_handshake or is_private):
            kept.add(peer.name)

        if not must_encrypt:
            are_both_auto = before.mode == theirs.mode == Encryption.AUTO.value
            need = EncryptionNeed.NONE if are_both_auto else EncryptionNeed.PREFERRED
        elif peer.name in kept:
            need = EncryptionNeed.AFTER_HANDSHAKE
        elif has_handshake and peer.live and me in theirs.kept:
            need = EncryptionNeed.SWITCHING
        else:
            need = EncryptionNeed.REQUIRED
        decided.append(evolve(peer, need=need))
    return EncryptionReport(before.mode, frozenset(public), frozenset(kept)), tuple(decided)


def needs_device(mode: Encryption, around: Iterable[Neighbour]) -> bool:
    """With auto, a host on private networks has no WireGuard device, key or port."""
    return mode.is_always_on or any(peer.need.is_public for peer in around)


def with_problems(
    report: EncryptionReport,
    around: Sequence[Neighbour],
    reports: Mapping[str, EncryptionReport],
    failure: str,
) -> EncryptionReport:
    """Add the live peers that should be encrypted and are not. A peer that follows the rule and
    offers no key is about to offer one, or reports its own failure."""
    live = [peer for peer in around if peer.live]
    in_clear = {peer.name for peer in live if peer.need is EncryptionNeed.AFTER_HANDSHAKE}
    cut_off = {
        peer.name
        for peer in live
        if peer.need is EncryptionNeed.REQUIRED
        and (failure or (peer.offer is None and not reports[peer.name].follows_rule))
    }
    if not in_clear and not cut_off:
        return report
    return evolve(report, in_clear=frozenset(in_clear), cut_off=frozenset(cut_off), failure=failure)
