"""Defines the dataplane's chains and rules as data; `program()` returns all of them. Pure.

A new connection to a Service takes three lookups, however many Services there are:

    services   (address . protocol . port) -> 0 . k
    counts     k -> goto n<k>                                     (see `balancing`)
    endpoints  (address . protocol . port . slot) -> address . port, then DNAT

`services` holds plain data instead of verdicts, because the kernel walks every verdict map after
each added verdict. With 30,000 Services, adding one takes 0.03 ms this way and 10.6 ms with
verdicts.

A NodePort is a Service at 0.0.0.0, and matches every local address except loopback. The packet mark
is not used. A packet that still has a Service address after NAT is rejected. With IPv6, each base
chain sends IPv6 packets to a parallel chain that uses the same maps.
"""

from __future__ import annotations

import sys
from ipaddress import IPv4Network

from attrs import evolve

from edgek.network.nftables import loopback
from edgek.network.nftables import policy_chains as isolation
from edgek.network.nftables.balancing import to_endpoint
from edgek.network.nftables.expressions import (
    DST_NAT,
    ESTABLISHED,
    ICMP,
    ICMP6,
    LOCAL,
    NEW,
    NODE_PORT_ADDRESS,
    RELATED,
    RELAY_ADDRESS,
    TCP,
    UDP,
    WIRE,
    Accept,
    AddressType,
    Chain,
    Compare,
    Drop,
    Goto,
    Jump,
    Load,
    Lookup,
    Mask,
    Masquerade,
    Meta,
    Payload,
    Program,
    Reject,
    Return,
    ReversePath,
    Rule,
    SourceDevice,
    Step,
)
from edgek.network.nftables.headers import Family, families, has_bit, prefix_of
from edgek.network.route_plan import TUNNEL_PORT

FORMAT = 15  # raised when a rule or what an element means changes: the table is replaced whole
ANNOUNCED = b"eklb"  # how devices begin that carry an external address; pods' are "ek" and hex


def program(
    pod_cidr: str, service_cidr: str, *, encrypted: bool = False, ipv6_prefix: str = ""
) -> Program:
    """The ruleset for a cluster's two blocks (both as wide as the cluster, not the node).
    `encrypted`: what claims to come from a pod elsewhere must come through the encrypted link.
    `ipv6_prefix`: the cluster's; "" where there is no IPv6, and then the table is IPv4's alone."""
    pods, services = IPv4Network(pod_cidr), IPv4Network(service_cidr)
    prefix = prefix_of(ipv6_prefix)
    ipv4, *ipv6 = families(prefix)
    chains = _chains(ipv4, pods, services, encrypted)
    for f in ipv6:  # without hooks of its own: IPv4's chains send its packets here
        chains6 = (Chain(f.chain(c.name), c.rules) for c in _chains(f, pods, services, encrypted))
        chains = (*(_with_ipv6_branch(c, f) for c in chains), *chains6)
    marker = f"edgek dataplane {FORMAT} pods {pods} services {services}"
    if prefix:
        marker += f" ipv6 {ipv6_prefix}"
    if encrypted:
        marker += " encrypted"
    return Program(marker, chains, prefix, pods)


def _chains(
    f: Family, pods: IPv4Network, services: IPv4Network, encrypted: bool
) -> tuple[Chain, ...]:
    plain = _in_the_clear(f, pods) if encrypted else ()
    forward = (*plain, _established(), _still_vip(f, pods, services))
    # Each frame of the tunnel is looked at: who sent the first may be no member any more.
    received = (*plain, *(() if f.ipv6 else (_refused_tunnel(f),)), _established())
    sent = (*loopback.sent(f), _still_vip(f, pods, services), isolation.sent(f, pods))
    begun = (_refused_node_port(f), _refused_external(f), isolation.received(f))
    return (
        Chain("elsewhere", _elsewhere(f)),
        # Before conntrack, which so never hears of what is forged.
        Chain("senders", _senders(f, pods), "filter", "prerouting", -300),
        Chain("dispatch", (*_to_address(f, services), *_to_relay(f), _to_node_port(f))),
        Chain(
            "prerouting", (loopback.received(f), _jump(f, "dispatch")), "nat", "prerouting", -100
        ),
        Chain("output", (_jump(f, "dispatch"),), "nat", "output", -100),
        Chain("postrouting", _source_rules(f, pods, services), "nat", "postrouting", 100),
        Chain("refuse", _refusals(f)),
        *isolation.chains(f),
        *loopback.chains(f),
        Chain("filter-forward", (*forward, *isolation.forwarded(f)), "filter", "forward", 0),
        Chain("filter-output", sent, "filter", "output", 0),
        Chain("filter-input", (*received, *begun), "filter", "input", 0),
    )


def _with_ipv6_branch(chain: Chain, ipv6: Family) -> Chain:
    if not chain.hook:
        return chain
    to_ipv6 = Rule("IPv6", (*ipv6.only, Goto(ipv6.chain(chain.name))))
    return evolve(chain, rules=(to_ipv6, *chain.rules))


def _to_address(f: Family, services: IPv4Network) -> tuple[Rule, ...]:
    """Of a Service: in the cluster, or an external one."""
    if not f.ipv6:
        return (Rule("to a service address", (*f.key(f.target, 1), *_count_of_service())),)
    own = (*f.within(f.target, services), *f.key(f.target, 1))
    return (
        Rule("to a service address", (*own, *_count_of_service())),
        Rule("to an external address", (*f.external(1), *_count_of_service())),
    )


def _to_relay(f: Family) -> tuple[Rule, ...]:
    """IPv6 clients of a host port whose program listens only on IPv4 go to `ipv6_relay`."""
    if not f.ipv6:
        return ()
    own = (*_host_but_loopback(f), *f.is_balanced(negate=True))
    return (Rule("to the relay", (*own, Load(1, RELAY_ADDRESS), *to_endpoint(f, 1))),)


def _to_node_port(f: Family) -> Rule:
    """Not at an address that belongs to Services: what none of them offers there is refused. By
    IPv6, where the Internet often reaches a host, only if the Service has that family."""
    own = f.is_balanced(negate=True)
    if f.ipv6:
        port = (Meta("l4proto", 1), Payload("transport", 2, 2, 2))
        own += (Load(0, NODE_PORT_ADDRESS), *port, Lookup("ipv4-ports", 0, negate=True))
    steps = (*_host_but_loopback(f), *own, Load(1, NODE_PORT_ADDRESS), *_count_of_service())
    return Rule("to a node port", steps)


def _count_of_service() -> tuple[Step, ...]:
    """From the address in register 1 to its chain. The data of `services` is (0, k) and lands in
    registers 0 and 1, so that k overwrites the address: nft 1.0.6 aborts on listing a lookup whose
    key is itself the result of a lookup, but it does not follow the second word. It then shows
    the last step as "ip daddr vmap @counts"."""
    return (
        Meta("l4proto", 2),
        Payload("transport", 2, 2, 3),
        Lookup("services", 1, into=0),
        Lookup("counts", 1),
    )


def _host_but_loopback(f: Family) -> tuple[Step, ...]:
    """A link-local address is left alone as well: no pod could answer who asks from one."""
    local = (AddressType(0), Compare(0, LOCAL.to_bytes(4, sys.byteorder)))
    if not f.ipv6:
        return (*local, Payload("network", f.target, 1, 0), Compare(0, b"\x7f", negate=True))
    begin = f.target - 12
    other = (Payload("network", begin, 16, 0), Compare(0, loopback.LOOPBACK_IPV6, negate=True))
    ten_bits = (Payload("network", begin, 2, 0), Mask(0, b"\xff\xc0"))
    return (*local, *other, *ten_bits, Compare(0, b"\xfe\x80", negate=True))


def _source_rules(f: Family, pods: IPv4Network, services: IPv4Network) -> tuple[Rule, ...]:
    translated = (*has_bit("status", DST_NAT), *f.within(f.source, pods, negate=True))
    away = (
        Meta("oifname", 0),
        Compare(0, b"ek", negate=True),
        Meta("oifname", 0),
        Compare(0, b"lo\0", negate=True),
        Masquerade(),
    )
    outsider = (*translated, *f.key(f.target, 0), Lookup("outsiders", 0), *away)
    addresses = (*f.known(f.source, 0), *f.known(f.target, 1))
    return (
        loopback.leaving(f),
        # A pod that reached itself through a VIP would drop a packet with its own source.
        Rule("hairpin", (*addresses, Lookup("hairpins", 0, into=3), *f.snat(3))),
        Rule(
            "pod to the world outside",
            (
                *f.within(f.source, pods),
                *f.within(f.target, pods, negate=True),
                *f.within(f.target, services, negate=True),
                Masquerade(),
            ),
        ),
        # The pod's host cannot see this client, so it was checked here (`policy.chains`).
        Rule(
            "stranger that a policy admits",
            (*translated, *f.known(f.target, 0), Lookup("relayed", 0, into=3), *f.snat(3)),
        ),
        # A pod of another node would answer a stranger by its own uplink, past our nat. Pods of
        # this node answer through us, so they see the stranger's real address.
        Rule(
            "stranger to a pod of another node",
            (*translated, *f.within(f.target, pods), *away),
        ),
        # So would a machine that is an endpoint itself: one in the host's network, or that a person
        # named. Only these: others' translations are none of our business.
        *(() if f.ipv6 else (Rule("stranger to an endpoint that is no pod", outsider),)),
        # The other end takes only what comes from our pod block, which the link's address is of.
        Rule(
            "stranger into the encrypted link",
            (
                *f.within(f.source, pods, negate=True),
                Meta("oifname", 0),
                Compare(0, WIRE),
                Masquerade(),
            ),
        ),
    )


def _senders(f: Family, pods: IPv4Network) -> tuple[Rule, ...]:
    """Drop packets with a forged pod address, since policies rely on it. rp_filter is not enough:
    it covers only IPv4, and `conf/all` can loosen it. A rejection would go to the address's real
    owner."""
    pod = (Meta("iifname", 0), Compare(0, b"ek"), Compare(0, ANNOUNCED, True))
    others = (Meta("iifname", 0), Compare(0, b"edgek-", True), Compare(0, b"lo\0", True))
    in_clear = (*f.within(f.source, pods), Meta("iifname", 0), Compare(0, WIRE, True))
    must_encrypt = (*f.key(f.source, 0), Meta("l4proto", 1), Lookup("encrypted-only", 0))
    return (
        Rule(
            "a pod's own address", (*pod, ReversePath(0), Compare(0, b"\0\0\0\0", True), Accept())
        ),
        Rule("forged source", (*pod, Drop())),
        Rule("pod beyond a public network, not encrypted", (*in_clear, *must_encrypt, Drop())),
        Rule(
            "pod by a device that is not ours",
            (*f.within(f.source, pods), *others, Goto(f.chain("elsewhere"))),
        ),
    )


def _elsewhere(f: Family) -> tuple[Rule, ...]:
    """Check pod traffic that arrives on a device that is not edgek's. An IPv4 neighbour may route
    directly even if we use the tunnel, so any source routed to another host passes. IPv6 passes
    only if the route back uses the same device."""
    known: tuple[Step, ...] = (SourceDevice(0), Compare(0, b"ek", True), Compare(0, b"\0", True))
    if f.ipv6:
        known = (ReversePath(0), Compare(0, b"\0\0\0\0", True))
    return (
        Rule("pod of another host", (*known, Return())),
        Rule("forged source of a pod", (Drop(),)),
    )


def _in_the_clear(f: Family, pods: IPv4Network) -> tuple[Rule, ...]:
    """Silently drop unencrypted traffic from remote pods, whose source may be forged."""
    source = (*f.within(f.source, pods), Meta("iifname", 0))
    elsewhere = (Compare(0, b"ek", True), Compare(0, WIRE, True), Compare(0, b"lo\0", True))
    return (
        Rule("pod elsewhere, not encrypted", (*source, *elsewhere, Drop())),
        Rule("pod elsewhere, by an announced address", (*source, Compare(0, ANNOUNCED), Drop())),
    )


def _established() -> Rule:
    """Nothing below concerns a connection that was let through: most packets end here."""
    return Rule("established connection", (*has_bit("state", ESTABLISHED | RELATED), Accept()))


def _still_vip(f: Family, pods: IPv4Network, services: IPv4Network) -> Rule:
    """Reject packets for a Service without endpoints, and IPv6 packets for an endpoint that is not
    a pod. The client can then try IPv4 at once."""
    nobodys = f.within(f.target, services)
    if f.ipv6:
        nobodys = (*f.known(f.target, 0), *f.within(f.target, pods, negate=True))
    return Rule("no such service", (*nobodys, Jump(f.chain("refuse"))))


def _refused_node_port(f: Family) -> Rule:
    return Rule(
        "node port without endpoints",
        (
            *has_bit("state", NEW),
            *_host_but_loopback(f),
            Load(0, NODE_PORT_ADDRESS),
            Meta("l4proto", 1),
            Payload("transport", 2, 2, 2),
            Lookup("refused", 0),
            Jump(f.chain("refuse")),
        ),
    )


def _refused_external(f: Family) -> Rule:
    """Keep new connections to an announced address away from the host's own programs. Ping works,
    and so do replies to connections that the host makes from that address."""
    return Rule(
        "no such port of an external address",
        (
            *has_bit("state", NEW),
            *f.is_balanced(),
            Meta("l4proto", 0),
            Compare(0, bytes([ICMP6 if f.ipv6 else ICMP]), negate=True),
            Jump(f.chain("refuse")),
        ),
    )


def _refused_tunnel(f: Family) -> Rule:
    """Frames for our end of the tunnel come from members only. Without peers the set is empty,
    and somebody else's VXLAN is none of our business."""
    return Rule(
        "tunnel of no member",
        (
            Meta("l4proto", 0),
            Compare(0, bytes([UDP])),
            Payload("transport", 2, 2, 0),
            Compare(0, TUNNEL_PORT.to_bytes(2, "big")),
            *f.key(f.target, 0),
            Lookup("tunnel-ends", 0),
            *f.key(f.source, 0),
            Lookup("tunnel-ends", 0, negate=True),
            Jump("refuse"),
        ),
    )


def _refusals(f: Family) -> tuple[Rule, ...]:
    tcp = (Meta("l4proto", 0), Compare(0, bytes([TCP])), Reject(tcp=True))
    unreachable = Reject(tcp=False, ipv6=f.ipv6)
    return Rule("tcp reset", tcp), Rule("port unreachable", (unreachable,))


def _jump(f: Family, chain: str) -> Rule:
    return Rule(f"{chain} new connections", (Jump(f.chain(chain)),))
