"""Finds what the host's firewall would do to an adopted project, before anything stops.

Sample packets are taken through the kernel's rules, as `edgek doctor` does it: those that all pods
need, and for each published port a visitor's packet to Docker's container and to a pod.

By IPv6, the grant opens only the ports that ufw already lets everybody reach. Each project has its
own grant, which --undo revokes. The rules go with the last one, unless other pods run on the host.
A project that is refused later loses its new ufw grant, and keeps those of its folders.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from ipaddress import IPv4Address, IPv4Network, ip_network
from typing import NamedTuple

from edgek.api.grant import DOCKER, UFW, host_command
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.config import Config
from edgek.errors import NetworkUnavailable
from edgek.host.install.grants import ledger, ufw
from edgek.host.install.system import InstallError, run
from edgek.network.firewalls import firewall
from edgek.network.firewalls.firewall import Block, Flow
from edgek.network.firewalls.foreign import filter_chains
from edgek.network.nftables.expressions import IPV6
from edgek.network.nftables.nfnl import Netfilter
from edgek.network.nftables.verdicts import TCP, UDP, Packet
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.adopt.traefik import replacement
from edgek.procedures.docker.docker import Container
from edgek.procedures.hosts import grants_lock, network_grants
from edgek.procedures.manifests.compose import local_node

_PROTOCOLS = {"tcp": TCP, "udp": UDP}
_WORLD_IPV6, _HOST_IPV6 = "2001:db8:1::1", "2001:db8::1"


class _Port(NamedTuple):
    """A port that a container publishes to other machines."""

    container: Container | None  # None if the project does not run
    protocol: str
    outside: int
    inside: int
    ipv6: bool

    def __str__(self) -> str:
        return f"{self.outside}/{self.protocol}"

    def visit(self, enters: str, leaves: str, source: str, target: str) -> Flow:
        """Return a visitor's flow to the port: translated and forwarded, or else to the host."""
        number = self.inside if leaves else self.outside
        packet = Packet(enters, leaves, source, target, _PROTOCOLS[self.protocol], number)
        return Flow(f"the published port {self}", packet._replace(translated=bool(leaves)))


def add_to(plan: ProjectPlan) -> None:
    """Add the grant that ufw needs, with its rules, and what the project will notice of the
    firewall. Raises Failure if the firewall blocks traffic that no grant lets through."""
    try:
        with closing(Netfilter()) as netfilter:
            _examine(plan, _Rules(netfilter), network_grants.read_settings())
    except (OSError, NetworkUnavailable) as error:
        plan.doubts.append(f"The firewall's rules could not be read: {error}")


class _Rules:
    """The filter rules that are in the kernel, and the routes that say where a packet passes."""

    def __init__(self, netfilter: Netfilter) -> None:
        self._netfilter = netfilter
        self.chains = filter_chains(netfilter)
        self.routes = firewall.read_routes()

    def blocks(self, *flows: Flow) -> list[Block]:
        return firewall.read_blocks(self._netfilter, self.chains, flows)


def _examine(plan: ProjectPlan, rules: _Rules, config: Config) -> None:
    moving = {*replacement.services(plan.found), *(c.service for c in plan.source.containers)}
    containers = [each for each in plan.found if each.is_running and each.service in moving]
    ports = list(_published(containers) if plan.record.running else _in_files(plan))
    has_ipv6 = "," in network_grants.both_families(config, config.pod_cidr)
    needed = [flow for flow in firewall.flows(config, rules.routes, ipv6=has_ipv6) if flow.needed]
    blocks = rules.blocks(*needed)
    for port in (port for port in ports if not port.ipv6):
        blocks += _compare_visits(plan, rules, config, port)
    if any(map(firewall.is_dockers, blocks)) and host_command(DOCKER) not in plan.grants:
        plan.grants.append(host_command(DOCKER))
    rest = [block for block in blocks if not _is_granted_away(block)]
    # A project needs no IPv6 between its services.
    plan.host_notes += map(str, firewall.check(config, [b for b in rest if b.flow.packet.ipv6]))
    findings = firewall.check(config, [block for block in rest if not block.flow.packet.ipv6])
    if findings:
        fix = " && ".join(command for finding in findings for command in finding.fix)
        message = " ".join(finding.message for finding in findings)
        raise Failure(message, f"run this first: {fix}")
    if ufw.is_enabled():
        _add_ufw_grant(plan, config, _open_by_ipv6(rules, ports) if has_ipv6 else [])
        plan.notes += _rules_for_docker(config, rules, containers)


def _is_granted_away(block: Block) -> bool:
    return firewall.is_dockers(block) or (firewall.is_ufws(block) and ufw.is_enabled())


def _published(containers: Sequence[Container]) -> Iterator[_Port]:
    for container in containers:
        for inside, bindings in (container.doc["NetworkSettings"].get("Ports") or {}).items():
            number, _, protocol = inside.partition("/")
            for binding in bindings or ():
                address = binding["HostIp"]
                if protocol in _PROTOCOLS and address != "::1" and not address.startswith("127."):
                    outside = int(binding["HostPort"])
                    yield _Port(container, protocol, outside, int(number), ":" in address)


def _in_files(plan: ProjectPlan) -> Iterator[_Port]:
    """Yield the ports that Docker would publish to other hosts by IPv4."""
    for service in plan.source.project.doc["services"].values():
        for port in service.get("ports", ()):
            is_local = port.get("host_ip", "").startswith(("127.", "::1"))
            outside = str(port.get("published", ""))
            if port["protocol"] in _PROTOCOLS and outside.isdigit() and not is_local:
                yield _Port(None, port["protocol"], int(outside), int(port["target"]), False)


def _addresses(container: Container | None, key: str = "IPAddress") -> list[str]:
    if container is None:
        return []
    networks = container.doc["NetworkSettings"]["Networks"].values()
    return [network[key] for network in networks if network.get(key)]


def _compare_visits(plan: ProjectPlan, rules: _Rules, config: Config, port: _Port) -> list[Block]:
    """Return what would block a visitor who reaches this port in Docker. Add a doubt to the plan if
    the firewall keeps a visitor out now, and would not then."""
    device, neighbour = firewall.uplink(rules.routes)
    gateway, pod = (str(IPv4Network(config.pod_cidr)[n]) for n in (1, 2))
    addresses = _addresses(port.container)
    if port.container is None:  # An address on Docker's default bridge meets the same rules.
        addresses = [str(route.network[2]) for route in rules.routes if route.device == "docker0"]
    blocks = []
    for visitor, who in ((firewall.WORLD, "the internet"), (neighbour, "the LAN")):
        ways = (port.visit(device, _device(rules, a), visitor, a) for a in addresses)
        before = [any(map(_is_owners, rules.blocks(way))) for way in ways]
        flow = port.visit(device, firewall.POD, visitor, pod)
        # edgek's proxy is a program of the host.
        if port.container and replacement.services([port.container]):
            number = config.https_port if port.inside == 443 else config.http_port
            packet = Packet(device, "", visitor, gateway, TCP, number, translated=True)
            flow = flow._replace(packet=packet, by_port=True)
        after = rules.blocks(flow)
        if not before or not all(before):
            blocks += after
        elif all(map(_is_granted_away, after)):
            plan.doubts.append(
                f"The firewall closes the port {port} to {who} with a rule that will not apply in "
                "edgek, so the port will be open. `edgek help firewalls` says how to close it."
            )
            break
    return blocks


def _is_owners(block: Block) -> bool:
    """Return whether a visitor's packet is dropped before Docker's own rule for the port could
    accept it. That rule is missing at times while a container restarts."""
    return "DOCKER" not in block.passed


def _device(rules: _Rules, address: str) -> str:
    """Return the device through which the host reaches a container's address."""
    return next((r.device for r in rules.routes if IPv4Address(address) in r.network), "docker0")


def _open_by_ipv6(rules: _Rules, ports: Sequence[_Port]) -> list[str]:
    """Return the published ports that any IPv6 client reaches now: at Docker's proxy on the host,
    or in a network that has IPv6."""
    if all(chain.family != IPV6 for chain in rules.chains):
        return []  # They are rules of iptables-legacy, which cannot be read.
    device, _ = firewall.uplink(rules.routes)
    found = set()
    for port in (port for port in ports if port.ipv6):
        bridges = [_device(rules, address) for address in _addresses(port.container)]
        ways = [port.visit(device, "", _WORLD_IPV6, _HOST_IPV6)]
        for address in _addresses(port.container, "GlobalIPv6Address"):
            ways += (port.visit(device, bridge, _WORLD_IPV6, address) for bridge in bridges)
        if not all(map(rules.blocks, ways)):
            found.add(str(port))
    return sorted(found)


def _add_ufw_grant(plan: ProjectPlan, config: Config, ipv6_ports: Sequence[str]) -> None:
    """Add the project's grant to the plan, and list the rules that are not in ufw's files yet."""
    project = plan.record.project
    words = [word for port in ipv6_ports for word in ("--ipv6-port", port)]
    plan.grants.append(host_command(UFW, f"--for={project}", *words))
    plan.opens_ufw = project not in _granted()
    grant = network_grants.for_ufw(config, project, ipv6_ports)
    for version, name in ufw.FILE_NAMES.items():
        written = ufw.written_rules(version)
        new = "".join(
            f"\n    {rule}" for rule in ufw.rules([grant], version) if rule not in written
        )
        if new:
            plan.host_notes.append(f"ufw is on, so the grant adds to {ufw.FOLDER / name}:{new}")


def _rules_for_docker(
    config: Config, rules: _Rules, containers: Sequence[Container]
) -> Iterator[str]:
    """Yield a note for each of the owner's ufw rules that names these containers and no pod."""
    addresses = [IPv4Address(address) for each in containers for address in _addresses(each)]
    devices = {_device(rules, str(address)) for address in addresses}
    pods = IPv4Network(config.pod_cidr)

    def for_pods(word: str) -> str:
        """Return a word of a rule as it has to be for pods."""
        with suppress(ValueError):
            network = ip_network(word, strict=False)
            if any(address in network for address in addresses) and pods[2] not in network:
                return config.pod_cidr
        return "ek+" if word in devices else word

    for line in run("/usr/sbin/ufw", "show", "added", check=False).stdout.splitlines():
        words = line.partition(" comment ")[0].split()
        changed = [for_pods(word) for word in words]
        if words[:1] == ["ufw"] and changed != words:
            yield (
                f"Your rule `{' '.join(words)}` does not apply to pods. If the project needs it, "
                f"run: sudo {shlex.join(changed)}"
            )


def _granted() -> list[str]:
    """Return the names of the host's ufw grants."""
    return [entry.grant.name for entry in ledger.recorded() if entry.grant.type == UFW]


def take_back(project: str, console: Console, namespace: str = "") -> None:
    """Revoke the ufw grant of a project that Docker runs. If it has run in a `namespace`, the rules
    stay for other pods of this host. A failure is only reported: Docker runs it all the same."""
    say = partial(messages.say, console, project)
    try:
        if project in _granted():
            with grants_lock.held(console):
                _revoke(project, say, namespace)
    except (InstallError, Failure, OSError) as error:
        revoke = host_command("revoke", UFW, project)
        say(f"its rules are still in ufw ({error}), so run: {revoke}")


def _revoke(project: str, say: messages.Say, namespace: str) -> None:
    names = _granted()
    if project not in names:  # It was revoked during the wait for the lock.
        return
    if names == [project] and namespace and ufw.is_enabled() and _has_other_pods(namespace):
        ledger.give(network_grants.for_ufw(network_grants.read_settings(), "", ()))
        revoke = host_command("revoke", UFW)
        say(f"other pods need edgek's rules in ufw. To remove them anyway, run: {revoke}")
    elif names == [project]:
        say("removing edgek's rules from ufw")
    ledger.take_back(UFW, project)


def _has_other_pods(namespace: str) -> bool:
    """Return whether this host runs a pod of another namespace."""
    pods = cluster.get("/api/v1/pods")["items"]
    return any(
        pod["spec"].get("nodeName") == local_node()
        and pod["metadata"]["namespace"] != namespace
        and not pod["metadata"].get("deletionTimestamp")
        for pod in pods
    )
