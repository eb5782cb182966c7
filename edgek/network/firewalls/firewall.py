"""Finds which of edgek's traffic another program's firewall blocks, and the commands that allow it.

Each kind of traffic is one sample packet, which `nftables.verdicts` takes through the rules that
are in the kernel. So a finding goes away with any rule that lets the packet pass.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import NamedTuple

from edgek.api.grant import DOCKER, UFW, host_command
from edgek.api.machinery.dualstack import ipv6_block_of, ipv6_of
from edgek.config import Config, Encryption
from edgek.host.facts.address import vpn_towards
from edgek.host.facts.findings import ERROR, WARNING, Finding
from edgek.network.encryption import is_public
from edgek.network.firewalls import legacy
from edgek.network.firewalls.foreign import (
    FORWARD,
    INPUT,
    OUTPUT,
    BaseChain,
    ForeignTable,
    has_legacy_docker,
)
from edgek.network.nftables.expressions import INET, IPV4, IPV6
from edgek.network.nftables.nfnl import Netfilter
from edgek.network.nftables.verdicts import ACCEPT, DROP, TCP, UDP, Packet, Walk
from edgek.network.route_plan import TUNNEL_PORT

POD, _OTHER_POD = "ek00000000001", "ek00000000002"
WORLD = "198.51.100.1"
_USER = "DOCKER-USER"
_UFW_CHAIN = r"ufw6?-(user|after)-(input|output|forward)"
_PROTOCOLS = {TCP: "tcp", UDP: "udp"}


class HostRoute(NamedTuple):
    network: IPv4Network
    device: str
    gateway: str


class Flow(NamedTuple):
    """`needed`: pods of this host do not work without it. `by_port`: the remedy is to open its
    port, rather than to allow the pod range. `of_member`: it comes from another host of the
    cluster, or from one that may join."""

    description: str
    packet: Packet
    needed: bool = True
    by_port: bool = False
    of_member: bool = False

    @property
    def hook(self) -> int:
        return OUTPUT if not self.packet.enters else FORWARD if self.packet.leaves else INPUT


class Block(NamedTuple):
    """A flow that a base chain blocks, and the chains that it passed."""

    flow: Flow
    chain: BaseChain
    passed: tuple[str, ...]
    by_policy: bool = False  # No rule drops it.


def read_routes(peers: Sequence[str] = ()) -> list[HostRoute]:
    """Return the host's own IPv4 routes, the most specific first. A VPN may keep its routes to the
    `peers` in a table of its own."""
    found = [HostRoute(IPv4Network(p), vpn, "") for p in peers if p and (vpn := vpn_towards(p))]
    for line in Path("/proc/thread-self/net/route").read_text().splitlines()[1:]:
        device, target, gateway, *_, mask = line.split()[:8]
        if not device.startswith(("ek", "edgek", "*")):
            network = IPv4Network((_address(target), _address(mask)), strict=False)
            found.append(HostRoute(network, device, _address(gateway) if int(gateway, 16) else ""))
    return sorted(found, key=lambda route: -route.network.prefixlen)


def _address(hexadecimal: str) -> str:
    return str(IPv4Address(int(hexadecimal, 16).to_bytes(4, sys.byteorder)))


def uplink(routes: Sequence[HostRoute]) -> tuple[str, str]:
    """Return the device of the host's widest route, and the address of a neighbour there."""
    route = routes[-1] if routes else HostRoute(IPv4Network("192.0.2.0/24"), "eth0", "")
    return route.device, route.gateway or str(route.network[-1] - 1)


def flows(
    config: Config,
    routes: Sequence[HostRoute],
    *,
    ipv6: bool,
    peers: Sequence[str] = (),
    node_ports: bool = False,
    ingress: bool = False,
    users: bool = False,
    wireguard: bool = False,
) -> list[Flow]:
    """Return the traffic that edgek has on this host. `peers` are the other members' addresses;
    the last four arguments say whether these features are known to be in use."""
    device, neighbour = uplink(routes)
    gateway, pod, other = (str(IPv4Network(config.pod_cidr)[n]) for n in (1, 2, 3))
    host = config.node_ip or gateway
    found = []
    if config.network and not config.witness:
        between = Packet(POD, _OTHER_POD, pod, other, TCP, 8080)
        answer = Packet(device, POD, WORLD, pod, TCP, 443, reply=True)
        query = Packet(POD, "", pod, gateway, UDP, config.dns_port, translated=True)
        visit = Packet(device, POD, neighbour, pod, TCP, 8080, translated=True)
        found += [
            Flow("traffic between pods", between),
            Flow("traffic from pods to the outside", Packet(POD, device, pod, WORLD, TCP, 443)),
            Flow("traffic from pods to the outside", answer),
            Flow("pods' DNS queries", query),
            Flow("traffic from this host to pods", Packet("", POD, gateway, pod, TCP, 8080)),
            Flow("NodePorts, hostPorts and LoadBalancers", visit, node_ports),
        ]
        if ipv6:
            source, target = (ipv6_of(config.ipv6_prefix, a) for a in (pod, other))
            packet = between._replace(source=source, target=target)
            found.append(Flow("IPv6 traffic between pods", packet))
        for port in (config.http_port, config.https_port):
            packet = Packet(device, "", neighbour, gateway, TCP, port, translated=True)
            found.append(Flow("Ingress traffic", packet, ingress, by_port=True))
    if not config.witness:
        packet = Packet(device, "", neighbour, host, TCP, config.api_port)
        found.append(Flow("remote users of the API", packet, users, by_port=True))
    members = [address for address in peers if address and ":" not in address]
    # If no member has a public address, WireGuard is in use because this host has one.
    encrypted = ([a for a in members if is_public(a)] or members) if wireguard else []
    for address in members or [neighbour]:
        interface = next((r.device for r in routes if IPv4Address(address) in r.network), device)
        for protocol, port in _member_ports(config, is_encrypted=address in encrypted):
            packet = Packet(interface, "", address, host, protocol, port)
            found.append(Flow("traffic from other edgek hosts", packet, bool(members), True, True))
        if members and config.network and not config.witness:
            # That host has translated it, and has replaced a visitor's address with its own.
            packet = Packet(interface, POD, address, pod, TCP, 8080)
            found.append(Flow("traffic from other edgek hosts to pods", packet, of_member=True))
    return found


def _member_ports(config: Config, *, is_encrypted: bool) -> Iterator[tuple[int, int]]:
    yield from ((TCP, config.peer_port), (TCP, config.gossip_port), (UDP, config.gossip_port))
    if config.discovery:
        yield UDP, config.gossip_port + 1
    if config.network and not config.witness:
        if config.encryption is not Encryption.REQUIRE:
            yield UDP, TUNNEL_PORT
        if is_encrypted or config.encryption.is_always_on:
            yield UDP, config.wireguard_port


def read_blocks(
    netfilter: Netfilter, chains: Sequence[BaseChain], wanted: Sequence[Flow]
) -> list[Block]:
    """Return the flows that the chains block. Raises NetworkUnavailable."""
    tables = {(c.family, c.table): ForeignTable(netfilter, c.family, c.table) for c in chains}
    found = []
    for chain in chains:
        for flow in wanted:
            applies = chain.family == INET or (chain.family == IPV6) == flow.packet.ipv6
            if applies and chain.hook == flow.hook:
                walk = Walk(tables[chain.family, chain.table], flow.packet)
                if walk.is_blocked(chain.name, chain.policy):
                    by_policy = not walk.is_blocked(chain.name, ACCEPT)
                    found.append(Block(flow, chain, tuple(walk.chains), by_policy))
    # The remedies for other firewalls allow whatever goes to the pod range.
    return [block for block in found if not _is_relayed(block.flow) or _owner(block) == "ufw"]


def _is_relayed(flow: Flow) -> bool:
    """Return whether another member sends it to a pod of this host."""
    return flow.of_member and flow.hook == FORWARD


def legacy_blocks(netfilter: Netfilter, config: Config, wanted: Sequence[Flow]) -> list[Block]:
    """Return the flows that Docker blocks with iptables-legacy. Raises NetworkUnavailable."""
    forwarded = [f for f in wanted if f.hook == FORWARD and not f.of_member]
    if not has_legacy_docker(netfilter):
        return []
    ranges = {_pods(config, flow.packet) for flow in forwarded}
    dropped = set(filter(legacy.docker_drops, ranges))
    chain = BaseChain(IPV4, "filter", "FORWARD", FORWARD, DROP)
    return [
        Block(flow, chain._replace(family=IPV6) if flow.packet.ipv6 else chain, (_USER,), True)
        for flow in forwarded
        if _pods(config, flow.packet) in dropped
    ]


def _pods(config: Config, packet: Packet) -> str:
    return ipv6_block_of(config.ipv6_prefix, config.pod_cidr) if packet.ipv6 else config.pod_cidr


def check(config: Config, blocks: Sequence[Block]) -> list[Finding]:
    """Return one finding for each firewall and severity. Pure."""
    groups: dict[tuple[bool, str], list[Block]] = {}
    for block in blocks:
        groups.setdefault((not block.flow.needed, _owner(block)), []).append(block)
    findings = []
    for (optional, owner), group in sorted(groups.items()):
        chains = ", ".join(dict.fromkeys(str(block.chain) for block in group))
        description = "; ".join(dict.fromkeys(block.flow.description for block in group))
        fix = [*dict.fromkeys(c for block in group for c in _commands(config, owner, block))]
        message = f"The firewall ({owner}: {chains}) blocks {description}."
        if optional:
            message += " This matters only if you use them."
        if owner == "firewalld":
            fix.append("sudo firewall-cmd --reload")
        elif owner != "ufw" and fix != [host_command(DOCKER)]:
            message += " The fix lasts until the next boot, unless you save the rules."
        findings.append(Finding("firewall", WARNING if optional else ERROR, message, tuple(fix)))
    return findings


def is_dockers(block: Block) -> bool:
    """Return whether the grant `docker` lifts it."""
    return block.by_policy and _owner(block) == "Docker"


def is_ufws(block: Block) -> bool:
    """Return whether the grant `ufw` lifts it: no rule of the owner's comes before the grant's."""
    flow = block.flow
    is_covered = flow.packet.translated or not (flow.by_port or flow.of_member)
    return is_covered and _passes_ufw_rules(block)


def _passes_ufw_rules(block: Block) -> bool:
    """Return whether ufw is active, and only its default policy blocks the flow."""
    stages = {name.split("-")[1] for name in block.passed if re.fullmatch(_UFW_CHAIN, name)}
    return stages == {"user", "after"}


def _owner(block: Block) -> str:
    chain = block.chain
    if chain.table == "firewalld" or f"{chain.name}_direct" in block.passed:
        return "firewalld"
    if any(name.startswith("ufw") for name in block.passed):
        return "ufw"
    if _USER in block.passed:
        return "Docker"
    of_iptables = chain.family != INET and chain.table == "filter" and chain.name.isupper()
    return "iptables" if of_iptables else "nftables"


def _ufw_commands(block: Block, pods: str) -> list[str]:
    """Return the rules that allow only this flow, before a rule of the owner's that blocks it."""
    flow = block.flow
    packet = flow.packet
    protocol = _PROTOCOLS[packet.protocol]
    allow = "allow" if _passes_ufw_rules(block) else "prepend allow"
    if flow.by_port:
        return [f"sudo ufw {allow} {packet.port}/{protocol}"]
    if flow.hook == INPUT:
        return [f"sudo ufw {allow} from {pods} to {pods}"]
    if flow.hook == OUTPUT:
        return [f"sudo ufw {allow} out to {pods}"]
    if flow.of_member:
        return [f"sudo ufw route {allow} from {packet.source} to {pods}"]
    return [f"sudo ufw route {allow} {'to' if packet.translated else 'from'} {pods}"]


def _commands(config: Config, owner: str, block: Block) -> list[str]:
    flow, chain, packet = block.flow, block.chain, block.flow.packet
    if is_dockers(block):
        return [host_command(DOCKER)]
    if is_ufws(block):
        return [host_command(UFW)]
    pods = _pods(config, packet)
    protocol, port = _PROTOCOLS[packet.protocol], packet.port
    sides = {FORWARD: ("from", "to"), INPUT: ("from",), OUTPUT: ("to",)}[flow.hook]
    if owner == "firewalld":
        zones = (re.fullmatch(r"(?:filter_)?IN_(?!policy_)([\w-]+)", c) for c in block.passed)
        zone = next((f" --zone={match[1]}" for match in zones if match), "")
        rule = f"{zone} --add-port={port}/{protocol}"
        if not flow.by_port:
            rule = f" --zone=trusted --add-source={pods}"
        return [f"sudo firewall-cmd --permanent{rule}"]
    if owner == "ufw":
        return _ufw_commands(block, pods)
    if owner == "nftables":
        header = "ip6" if packet.ipv6 else "ip"
        matches = [f"{header} {'saddr' if side == 'from' else 'daddr'} {pods}" for side in sides]
        if flow.by_port:
            matches = [f"{protocol} dport {port}"]
        return [f"sudo nft insert rule {chain} {match} accept" for match in matches]
    matches = [f"{'-s' if side == 'from' else '-d'} {pods}" for side in sides]
    if flow.by_port:
        matches = [f"-p {protocol} --dport {port}"]
    program = "ip6tables" if packet.ipv6 else "iptables"
    name = _USER if owner == "Docker" else chain.name
    return [f"sudo {program} -I {name} {match} -j ACCEPT" for match in matches]
