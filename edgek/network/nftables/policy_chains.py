"""Defines the rules that enforce NetworkPolicies. Their number is fixed. Pure.

A pod that a policy selects is isolated for ingress, egress or both. Its new connections are checked
against five maps, which `compiler` fills:

    isolated  (pod . direction)             -> profile: all rules that apply to the pod
    peers     (other pod)                   -> class: the selectors that match it
    blocks    (other address . direction)   -> class: the ipBlocks that contain it
    allowed   (profile . class)             -> port set
    ports     (port set . protocol . port)

The other side is tried as a pod, as an address and as "anybody"; one match is enough. The check
runs after DNAT, so it sees a Service's real endpoint. Established connections pass. So does traffic
between a pod and its own host, so that probes work; the host's DNS server is the exception.

A client from outside that a Service leads to another host's pod loses its address on the way. So a
pod that has an ingress rule with an ipBlock is isolated on every host, and the host that the client
reaches does the check. It then sends the connection from its relay address, the last of its pod
block, which the pod's host takes for a member of every ipBlock.

Map data begins with an unused word, and registers are zeroed before a lookup writes them, so that
nft can list the rules (see `rules._count_of_service`).
"""

from __future__ import annotations

import sys
from ipaddress import IPv4Network

from edgek.network.nftables.expressions import (
    NEW,
    Chain,
    Drop,
    Jump,
    Load,
    Lookup,
    Meta,
    Payload,
    Return,
    Rule,
    Step,
)
from edgek.network.nftables.headers import Family, has_bit

INGRESS, EGRESS = ((n).to_bytes(4, sys.byteorder) for n in (1, 2))  # directions in the maps
_NOTHING = b"\0\0\0\0"
ANYBODY = _NOTHING + _NOTHING  # the class of every address


def chains(f: Family) -> tuple[Chain, ...]:
    """Chains for new connections of isolated pods. A packet that returns from them is allowed."""
    return (
        Chain("deny", _denials(f)),
        Chain("egress", _allow_rules(f, EGRESS, own=f.source, other=f.target)),
        Chain("ingress", _allow_rules(f, INGRESS, own=f.target, other=f.source)),
    )


def forwarded(f: Family) -> tuple[Rule, ...]:
    """Rules for new connections that this host forwards."""
    out = (*_isolated(f, f.source, EGRESS), Jump(f.chain("egress")))
    into = (*_isolated(f, f.target, INGRESS), Jump(f.chain("ingress")))
    return Rule("from an isolated pod", out), Rule("to an isolated pod", into)


def sent(f: Family, pods: IPv4Network) -> Rule:
    """The rule for this host's own connections from an address outside the pod range."""
    stranger = (*has_bit("state", NEW), *f.within(f.source, pods, negate=True))
    relayed = (*f.known(f.target, 0), Lookup("relayed", 0, into=2))
    return Rule("to an isolated pod elsewhere", (*stranger, *relayed, Jump(f.chain("ingress"))))


def received(f: Family) -> Rule:
    """The rule for connections to this host. Of its addresses, only the DNS one is in `peers`."""
    return Rule(
        "isolated pod asks the host's DNS",
        (
            *has_bit("state", NEW),
            *_isolated(f, f.source, EGRESS),
            *f.known(f.target, 0),
            Lookup("peers", 0, into=0),
            Jump(f.chain("egress")),
        ),
    )


def _isolated(f: Family, own: int, direction: bytes) -> tuple[Step, ...]:
    return *f.known(own, 0), Load(1, direction), Lookup("isolated", 0, into=0)


def _allow_rules(f: Family, direction: bytes, *, own: int, other: int) -> tuple[Rule, ...]:
    itself = (*f.known(f.source, 0), *f.known(f.target, 1))
    pod = (*f.known(other, 6), Load(7, _NOTHING), Lookup("peers", 6, into=5))
    anybody = (Load(6, _NOTHING), Load(7, _NOTHING))
    may = _may(f, own, direction)
    return (
        Rule("a pod and itself", (*itself, Lookup("hairpins", 0, into=2), Return())),
        Rule("allowed for this pod", (*pod, *may)),
        Rule("allowed for this address", (*_block(f, other, direction), *may)),
        Rule("allowed for anybody", (*anybody, *may)),
        Rule("not allowed", (Jump(f.chain("deny")),)),
    )


def _block(f: Family, other: int, direction: bytes) -> tuple[Step, ...]:
    """The class of the address itself. Here no family stands for the other: a policy that names a
    block of IPv4 says nothing of IPv6."""
    if not f.ipv6:
        return *f.key(other, 6), Load(7, direction), Lookup("blocks", 6, into=5)
    ready = (Load(6, _NOTHING), Load(7, _NOTHING))
    whole = Payload("network", other - 12, 16, 8)
    return *ready, whole, Load(12, direction), Lookup("blocks-ipv6", 8, into=5)


def _may(f: Family, own: int, direction: bytes) -> tuple[Step, ...]:
    """Return if the class in registers 6 and 7 is allowed, or else go on to the next rule."""
    return (
        *f.key(own, 4),
        Load(5, direction),
        Lookup("isolated", 4, into=3),
        Load(1, _NOTHING),
        Load(2, _NOTHING),
        Lookup("allowed", 4, into=0),
        Meta("l4proto", 3),
        Payload("transport", 2, 2, 4),
        Lookup("ports", 1),
        Return(),
    )


def _denials(f: Family) -> tuple[Rule, ...]:
    """Reject new connections. Drop other packets, because a reset could end a live connection."""
    return (
        Rule("a new connection", (*has_bit("state", NEW), Jump(f.chain("refuse")))),
        Rule("a stray packet", (Drop(),)),
    )
