"""Defines the table in a pod's network namespace that keeps programs inside a VPN's tunnel. Pure.

It judges by a packet's socket and device, and not by routes. So it holds however the client ends,
and whether or not the agent runs.

Outside the tunnel, it passes the client's own packets, replies, and packets to private addresses.
DNS questions pass only to the private servers that /etc/resolv.conf named, and that the routes left
out, when it came on. It also passes whatever looks like WireGuard, IPsec, GRE or IP in IP, because
the kernel counts a tunnel's packets as those of the program whose data they carry.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from ipaddress import ip_address, ip_network

from edgek.network.nftables.expressions import (
    IPV4,
    IPV6,
    TCP,
    UDP,
    Accept,
    Cgroup,
    Chain,
    Compare,
    Ct,
    Drop,
    Goto,
    Mask,
    Meta,
    Payload,
    Program,
    Rule,
    Step,
)

DEVICES = ("eth0", "net1")  # the pod's ordinary ones: its veth, and that of a LAN address
_LEVELS_MAX = 16  # Kernels differ in where a cgroup's level counts from, so each level is tried.
_LOOPBACK = ("127.0.0.0/8", "::1/128")
_PRIVATE = ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")
_ON_LINK = ("169.254.0.0/16", "224.0.0.0/3", "fe80::/10", "ff00::/8")
_TUNNEL_PROTOCOLS = {"IPIP": 4, "SIT": 41, "GRE": 47, "ESP": 50}
_IPSEC_PORTS = struct.pack(">HH", 4500, 4500)
_WIREGUARD_DATA = b"\4\0\0\0"


def program(client_cgroup: int, addresses: Sequence[str], resolvers: Sequence[str]) -> Program:
    """`client_cgroup` is the id of the VPN container's cgroup, and `addresses` are the pod's.
    `resolvers` are the private name servers that the others may ask outside the tunnel."""
    ordinary = tuple(
        Rule(name, (Meta("oifname", 0), Compare(0, name.encode() + b"\0"), Goto("leaving")))
        for name in DEVICES
    )
    client = Compare(0, struct.pack("=Q", client_cgroup))
    reply = (Ct("direction", 0), Compare(0, b"\1"))
    leaving = (
        *(Rule("client", (Cgroup(n, 0), client, Accept())) for n in range(1, _LEVELS_MAX + 1)),
        *_encapsulated(),
        # A reply from another address belongs to a connection that came through the tunnel.
        *(Rule("reply", (*_within(own, source=True), *reply, Accept())) for own in addresses),
        *(Rule("redirected", (*_within(network), Accept())) for network in _LOOPBACK),
        Rule("has a socket", (Cgroup(0, 0), Goto("others"))),
    )
    port_53 = (Payload("transport", 2, 2, 0), Compare(0, struct.pack(">H", 53)))
    others = (
        *(Rule("resolver", (*_within(server), Accept())) for server in resolvers),
        *(Rule("DNS", (*_is(protocol), *port_53, Drop())) for protocol in (UDP, TCP)),
        *(Rule("local", (*_within(network), Accept())) for network in _PRIVATE + _ON_LINK),
        Rule("past the tunnel", (Drop(),)),
    )
    output = Chain("output", ordinary, "filter", "output")
    chains = (output, Chain("leaving", leaving), Chain("others", others))
    return Program("kill switch", chains, maps=())


def is_private(address: str) -> bool:
    """Return whether the others may send to this address outside the tunnel, apart from DNS."""
    return any(ip_address(address) in ip_network(network) for network in _PRIVATE + _ON_LINK)


def _encapsulated() -> tuple[Rule, ...]:
    """The packets of a tunnel in the kernel keep the socket of the packet that they carry."""
    wireguard = (Payload("transport", 8, 4, 0), Compare(0, _WIREGUARD_DATA))
    ipsec = (Payload("transport", 0, 4, 0), Compare(0, _IPSEC_PORTS))
    return (
        Rule("WireGuard", (*_is(UDP), *wireguard, Accept())),
        Rule("ESP in UDP", (*_is(UDP), *ipsec, Accept())),
        *(Rule(name, (*_is(number), Accept())) for name, number in _TUNNEL_PROTOCOLS.items()),
    )


def _is(protocol: int) -> tuple[Step, ...]:
    return Meta("l4proto", 0), Compare(0, bytes([protocol]))


def _within(text: str, *, source: bool = False) -> tuple[Step, ...]:
    """Match the destination, or the source, against a network or an address."""
    network = ip_network(text)
    family, source_at, length = (IPV4, 12, 4) if network.version == 4 else (IPV6, 8, 16)
    return (
        Meta("nfproto", 0),
        Compare(0, bytes([family])),
        Payload("network", source_at if source else source_at + length, length, 0),
        Mask(0, network.netmask.packed),
        Compare(0, network.network_address.packed),
    )
