"""NetworkPolicy (networking.k8s.io/v1): which connections the selected pods may have.

Source: k8s.io/kubernetes/pkg/apis/networking/validation.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Any

from edgek.api.kind import Kind, fill
from edgek.api.machinery.rules import Findings, port_name_problem, selector, show
from edgek.api.meta import IntOrString, LabelSelector, Object, wire
from edgek.util.classes import evolve, field, frozen

POLICY_TYPES = ("Ingress", "Egress")
PROTOCOLS = ("TCP", "UDP", "SCTP")


@frozen(kw_only=True)
class NetworkPolicyPort:
    protocol: str | None = None  # TCP, UDP, SCTP
    port: IntOrString | None = None  # A name refers to a port of the destination pod.
    end_port: int | None = None


@frozen(kw_only=True)
class IPBlock:
    cidr: str
    except_: tuple[str, ...] = wire("except", ())  # These parts of cidr are excluded.


@frozen(kw_only=True)
class NetworkPolicyPeer:
    """Pods by their labels, by their namespace's labels or by both; or addresses."""

    pod_selector: LabelSelector | None = None
    namespace_selector: LabelSelector | None = None  # If unset, the policy's own namespace applies.
    ip_block: IPBlock | None = None


@frozen(kw_only=True)
class NetworkPolicyIngressRule:
    from_: tuple[NetworkPolicyPeer, ...] = wire("from", ())  # If empty, every source is allowed.
    ports: tuple[NetworkPolicyPort, ...] = ()  # If empty, every port is allowed.


@frozen(kw_only=True)
class NetworkPolicyEgressRule:
    to: tuple[NetworkPolicyPeer, ...] = ()
    ports: tuple[NetworkPolicyPort, ...] = ()


@frozen(kw_only=True)
class NetworkPolicySpec:
    pod_selector: LabelSelector = field(factory=LabelSelector, metadata={"always": True})
    policy_types: tuple[str, ...] = ()  # Ingress, Egress
    ingress: tuple[NetworkPolicyIngressRule, ...] = ()
    egress: tuple[NetworkPolicyEgressRule, ...] = ()


@frozen(kw_only=True)
class NetworkPolicy(Object):
    API_VERSION = "networking.k8s.io/v1"
    KIND = "NetworkPolicy"
    spec: NetworkPolicySpec = field(factory=NetworkPolicySpec)


def _default(p: NetworkPolicy) -> NetworkPolicy:
    """policyTypes defaults to Ingress, plus Egress if there is an egress rule."""
    spec = p.spec
    types = spec.policy_types or (("Ingress", "Egress") if spec.egress else ("Ingress",))
    ingress = tuple(evolve(r, ports=_policy_ports(r.ports)) for r in spec.ingress)
    egress = tuple(evolve(r, ports=_policy_ports(r.ports)) for r in spec.egress)
    return evolve(p, spec=evolve(spec, policy_types=types, ingress=ingress, egress=egress))


def _policy_ports(ports: tuple[NetworkPolicyPort, ...]) -> tuple[NetworkPolicyPort, ...]:
    return tuple(fill(p, protocol="TCP") for p in ports)


def _validate(found: Findings, policy: NetworkPolicy) -> None:
    spec = policy.spec
    selector(found, "spec.podSelector", spec.pod_selector)
    for n, type_ in enumerate(spec.policy_types):
        found.one_of(f"spec.policyTypes[{n}]", type_, POLICY_TYPES)
    found.unique(
        ((f"spec.policyTypes[{n}]", t) for n, t in enumerate(spec.policy_types)), "policy type"
    )
    for n, inward in enumerate(spec.ingress):
        _rule(found, f"spec.ingress[{n}]", "from", inward.from_, inward.ports)
    for n, outward in enumerate(spec.egress):
        _rule(found, f"spec.egress[{n}]", "to", outward.to, outward.ports)


def _rule(
    found: Findings,
    at: str,
    side: str,
    peers: tuple[NetworkPolicyPeer, ...],
    ports: tuple[NetworkPolicyPort, ...],
) -> None:
    for n, peer in enumerate(peers):
        _peer(found, f"{at}.{side}[{n}]", peer)
    for n, port in enumerate(ports):
        _port(found, f"{at}.ports[{n}]", port)


def _port(found: Findings, at: str, port: NetworkPolicyPort) -> None:
    found.one_of(f"{at}.protocol", port.protocol, PROTOCOLS)
    if isinstance(port.port, str):
        found.valid(f"{at}.port", port.port, port_name_problem)
    else:
        found.port(f"{at}.port", port.port)
    if port.end_port is None:
        return
    if not isinstance(port.port, int):
        found.forbidden(f"{at}.endPort", "is allowed only with `port` as a number")
    else:
        found.at_least(f"{at}.endPort", port.end_port, port.port, 65535)


def _peer(found: Findings, at: str, peer: NetworkPolicyPeer) -> None:
    selects = peer.pod_selector is not None or peer.namespace_selector is not None
    if peer.ip_block is None and not selects:
        found.missing(at, "expected podSelector, namespaceSelector or ipBlock")
    if peer.ip_block is not None and selects:
        found.forbidden(f"{at}.ipBlock", "cannot be combined with a selector; use two peers")
    selector(found, f"{at}.podSelector", peer.pod_selector)
    selector(found, f"{at}.namespaceSelector", peer.namespace_selector)
    if peer.ip_block is not None:
        _ip_block(found, f"{at}.ipBlock", peer.ip_block)


def _ip_block(found: Findings, at: str, block: IPBlock) -> None:
    whole = _network(found, f"{at}.cidr", block.cidr)
    for n, text in enumerate(block.except_):
        part = _network(found, f"{at}.except[{n}]", text)
        if whole is None or part is None:
            continue
        if part.version != whole.version or not part.subnet_of(whole) or part == whole:  # type: ignore[arg-type]
            found.bad(f"{at}.except[{n}]", f"expected a part of {block.cidr}, got {show(text)}")


def _network(found: Findings, at: str, text: str) -> IPv4Network | IPv6Network | None:
    """Parses a CIDR block of either family, or reports it and returns None."""
    try:
        if "/" in text:
            return ip_network(text, strict=False)
    except ValueError:
        pass
    found.bad(at, f"expected a block such as 10.0.0.0/8, got {show(text)}")
    return None


def unused_rules(types: tuple[str, ...], ingress: object, egress: object) -> Iterator[str]:
    for type_, rules in zip(POLICY_TYPES, (ingress, egress), strict=True):
        if rules and types and type_ not in types:
            yield f"its {type_.lower()} rules have no effect: add {type_} to spec.policyTypes"


def _warnings(doc: Mapping[str, Any]) -> Iterator[str]:
    spec = doc.get("spec") or {}
    found = unused_rules(spec.get("policyTypes", ()), spec.get("ingress"), spec.get("egress"))
    return (f"NetworkPolicy {doc['metadata']['name']}: {message}" for message in found)


KIND = Kind(
    NetworkPolicy,
    plural="networkpolicies",
    short=("netpol",),
    default=_default,
    validate=_validate,
    warnings=_warnings,
)
