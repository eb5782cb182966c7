"""Computes the port and address ranges that NetworkPolicy rules allow. Pure.

A term is the text form of a policy peer: a pod selector or an ipBlock. A class is a set of peers
that match the same terms.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from itertools import pairwise

from edgek.api.networkpolicy import IPBlock, NetworkPolicyPort
from edgek.api.pod import Pod
from edgek.network.nftables.expressions import TCP, UDP
from edgek.network.nftables.render import DNS_PORT
from edgek.util.classes import frozen

PROTOCOLS = {"TCP": TCP, "UDP": UDP, "SCTP": 132}
PORT_MAX, PROTOCOL_MAX = 65535, 255

Terms = frozenset[str]
Ports = tuple[tuple[int, int | str, int], ...]  # protocol, first (or a name), last; (): every port
Span = tuple[int, int, int, int]  # protocols from and to, ports from and to
EVERY_PORT: tuple[Span, ...] = ((0, PROTOCOL_MAX, 0, PORT_MAX),)


@frozen
class Rule:
    """One entry of a policy's `ingress` or `egress`."""

    terms: Terms | None  # None: everybody
    ports: Ports


Profile = frozenset[Rule]


@frozen
class Class:
    """`names`: the ports with a name that a rule may mean, as (name, protocol, number)."""

    terms: Terms = frozenset()
    names: tuple[tuple[str, int, int], ...] = ()


# --- ports ---------------------------------------------------------------------------------------


def port_span(port: NetworkPolicyPort) -> tuple[int, int | str, int]:
    protocol = PROTOCOLS[port.protocol or "TCP"]
    if port.port is None:
        return protocol, 0, PORT_MAX
    if isinstance(port.port, str):
        return protocol, port.port, 0
    return protocol, port.port, port.end_port or port.port


def named_ports(pod: Pod) -> dict[tuple[str, int], int]:
    """(name, protocol) -> number"""
    sidecars = (c for c in pod.spec.init_containers if c.is_sidecar)
    return {
        (p.name, PROTOCOLS[p.protocol or "TCP"]): p.container_port
        for container in (*pod.spec.containers, *sidecars)
        for p in container.ports
        if p.name
    }


def resolved(ports: Ports, names: Mapping[tuple[str, int], int]) -> Ports:
    """Without names. A rule whose ports all have names that the pod has not allows port 0: none."""
    found: list[tuple[int, int | str, int]] = []
    for protocol, first, last in ports:
        if isinstance(first, str):
            number = names.get((first, protocol), 0)
            found.append((protocol, number, number))
        else:
            found.append((protocol, first, last))
    return tuple(found)


def opened(profile: Profile, class_: Class) -> tuple[Span, ...]:
    """The ports that the profile's rules open for the class, no two spans sharing one."""
    names = {(name, protocol): number for name, protocol, number in class_.names}
    spans: set[tuple[int, int, int]] = set()
    for rule in profile:
        if rule.terms is not None and not rule.terms & class_.terms:
            continue
        if not rule.ports:
            return EVERY_PORT
        ports = resolved(rule.ports, names)
        spans |= {(protocol, int(first), last) for protocol, first, last in ports if last}
    return _merged(spans)


def _merged(spans: Iterable[tuple[int, int, int]]) -> tuple[Span, ...]:
    merged: list[Span] = []
    for protocol, first, last in sorted(spans):
        if merged and merged[-1][0] == protocol and first <= merged[-1][3] + 1:
            _, _, first, before = merged.pop()
            last = max(before, last)
        merged.append((protocol, protocol, first, last))
    return tuple(merged)


def with_dns_rules(allowed: Iterable[Span], dns_port: int) -> tuple[Span, ...]:
    """What a pod may say to its host: everything, but to the DNS server's port only what `allowed`
    says of port 53."""
    spans: list[Span] = []
    before = 0
    for protocol in (TCP, UDP):
        if any(a <= protocol <= b and c <= DNS_PORT <= d for a, b, c, d in allowed):
            continue
        spans.append((before, protocol - 1, 0, PORT_MAX))
        spans.append((protocol, protocol, 0, dns_port - 1))
        spans.append((protocol, protocol, dns_port + 1, PORT_MAX))
        before = protocol + 1
    return (*spans, (before, PROTOCOL_MAX, 0, PORT_MAX))


# --- addresses -----------------------------------------------------------------------------------


def _spans(block: IPBlock, version: int) -> Iterator[tuple[int, int]]:
    """What the block holds, without its exceptions: first and last addresses. Nothing, if it is
    of the other family (`version`: 4 or 6)."""
    whole = ip_network(block.cidr, strict=False)
    if whole.version != version:
        return
    at = int(whole.network_address)
    holes = [ip_network(text, strict=False) for text in block.except_]
    for hole in sorted(holes, key=lambda h: int(h.network_address)):
        if at < int(hole.network_address):
            yield at, int(hole.network_address) - 1
        at = max(at, int(hole.broadcast_address) + 1)
    if at <= int(whole.broadcast_address):
        yield at, int(whole.broadcast_address)


def holds(block: IPBlock, address: str) -> bool:
    found = ip_address(address)
    return any(first <= int(found) <= last for first, last in _spans(block, found.version))


def partition(blocks: Mapping[str, IPBlock], version: int = 4) -> Iterator[tuple[int, int, Terms]]:
    """Every address of that family that a block holds, in pieces of one class each."""
    begins: defaultdict[int, set[str]] = defaultdict(set)
    ends: defaultdict[int, set[str]] = defaultdict(set)
    for text, block in blocks.items():
        for first, last in _spans(block, version):
            begins[first].add(text)
            ends[last + 1].add(text)
    held: Terms = frozenset()
    for first, after in pairwise(sorted({*begins, *ends})):
        held = held - ends[first] | begins[first]
        if held:
            yield first, after - 1, held
