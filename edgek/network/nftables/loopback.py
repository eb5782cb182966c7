"""Defines the rules that lead from a loopback address of the host to a pod. Pure.

Such a port is an ordinary element of `services`. But the kernel routes no packet with a loopback
address to or from another device. `route_localnet` would allow it for IPv4, and would let others
reach the host's own loopback services. So the client's address is replaced while the kernel routes
a packet, and is then put back from conntrack:

    request  source 0.0.0.0 -> DNAT and routing -> source restored -> SNAT to the gateway
    reply    NAT undone -> destination is the gateway -> routing -> destination restored
"""

from __future__ import annotations

from edgek.network.nftables.expressions import (
    Accept,
    Chain,
    Compare,
    Ct,
    CtAddress,
    Load,
    Lookup,
    Meta,
    Payload,
    Rewrite,
    Rule,
    Step,
)
from edgek.network.nftables.headers import Family

LOOPBACK_IPV6 = bytes(15) + b"\1"
_NOBODY = bytes(4)
_REQUEST = (Ct("direction", 0), Compare(0, b"\0"))
_POD_REPLIES = (Meta("iifname", 0), Compare(0, b"ek"), Ct("direction", 0), Compare(0, b"\1"))


def chains(f: Family) -> tuple[Chain, ...]:
    """They run just before or after NAT, whose priorities are -100 and 100."""
    port = (*f.key(f.target, 0), Meta("l4proto", 1), Payload("transport", 2, 2, 2))
    published = (*_is_loopback(f, f.source), *_REQUEST, *port, Lookup("services", 0, into=3))
    hide = Rule("hide a loopback client", (*published, Load(0, _NOBODY), _set(f, f.source)))
    gateway = (CtAddress(0, f.ipv6, translated=True), _set(f, f.target))
    route = Rule("reply to loopback", (*_is_loopback(f, f.target), *_POD_REPLIES, *gateway))
    deliver = Rule("reply to a loopback client", (*_POD_REPLIES, *_restore(f, f.target)))
    return (
        Chain("loopback-output", () if f.ipv6 else (hide,), "filter", "output", -110),
        Chain("loopback-prerouting", (route,), "filter", "prerouting", -90),
        Chain("loopback-input", (deliver,), "filter", "input", 110),
    )


def sent(f: Family) -> tuple[Rule, ...]:
    """For the output hook, after NAT. IPv6 routes a loopback source, so it was not hidden."""
    hidden = (*f.key(f.source, 0), Compare(0, _NOBODY))
    return () if f.ipv6 else (Rule("show a loopback client", (*hidden, *_restore(f, f.source))),)


def leaving(f: Family) -> Rule:
    pod = (*f.known(f.target, 0), *f.key(f.target, 1), Lookup("hairpins", 0, into=3))
    return Rule("loopback client to a pod", (*_is_loopback(f, f.source), *pod, *f.snat(3)))


def received(f: Family) -> Rule:
    """A neighbour can send such a packet. If it is not translated, the kernel drops it."""
    return Rule("to loopback from elsewhere", (*_is_loopback(f, f.target), Accept()))


def _is_loopback(f: Family, at: int) -> tuple[Step, ...]:
    if f.ipv6:
        return Payload("network", at - 12, 16, 0), Compare(0, LOOPBACK_IPV6)
    return Payload("network", at, 1, 0), Compare(0, b"\x7f")


def _restore(f: Family, at: int) -> tuple[Step, ...]:
    client = CtAddress(0, f.ipv6)
    return client, Compare(0, LOOPBACK_IPV6 if f.ipv6 else b"\x7f"), client, _set(f, at)


def _set(f: Family, at: int) -> Rewrite:
    return Rewrite(at - 12 if f.ipv6 else at, 0, f.ipv6)
