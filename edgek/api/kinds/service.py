"""Service (v1): a stable address and DNS name for a set of pods.

Checks that need the cluster (does it have IPv6, is the address free) are in
`admission/steps/service_addresses.py`.

Source: k8s.io/kubernetes/pkg/apis/core/validation and pkg/registry/core/service/strategy.go.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Mapping
from typing import Any

from edgek.api.kind import Kind, fill
from edgek.api.machinery.dualstack import FAMILIES, POLICIES, family, ipv4_of, parse_address
from edgek.api.machinery.indexes import selector_pair
from edgek.api.machinery.rules import (
    IMMUTABLE,
    Findings,
    label_1035_problem,
    label_problem,
    labels,
    port_name_problem,
    qualified_problem,
    show,
    subdomain_problem,
)
from edgek.api.meta import Condition, IntOrString, Object, StrMap, merged, wire
from edgek.api.podspec.options import DNS_NAME, listed
from edgek.api.podspec.validation import PROTOCOLS_REFUSED
from edgek.util.classes import evolve, field, frozen

HEADLESS = "None"
AFFINITY_S = 10_800  # a client that is idle for longer may get another endpoint
AFFINITY_S_MAX = 86_400  # of a client, as Kubernetes
DISTRIBUTIONS = ("PreferSameZone", "PreferSameNode", "PreferClose")
TYPES = ("ClusterIP", "NodePort", "LoadBalancer", "ExternalName")
_OF_TYPES = {  # field of the spec -> the types that have it
    "externalName": ("ExternalName",),
    "clusterIP": ("ClusterIP", "NodePort", "LoadBalancer"),
    "clusterIPs": ("ClusterIP", "NodePort", "LoadBalancer"),
    "ipFamilies": ("ClusterIP", "NodePort", "LoadBalancer"),
    "externalTrafficPolicy": ("NodePort", "LoadBalancer"),
    "loadBalancerIP": ("LoadBalancer",),
    "loadBalancerSourceRanges": ("LoadBalancer",),
}
AFFINITY, CONFIG = "sessionAffinity", "sessionAffinityConfig"
_WITH_NODE_PORTS = ("NodePort", "LoadBalancer")
# An annotation with the node ports that a person chose. The store keeps them like allocated ones.
STATED_NODE_PORTS = "edgek.dev/stated-node-ports"
SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"
# An annotation that lets a Service give up its address for the one that it asks for.
MOVE_ADDRESS = "edgek.dev/move-address"
# With "true", a LoadBalancer's loadBalancerIP needs no pool, and it gets no node ports.
OWN_ADDRESS = "edgek.dev/own-address"
ALIASES = "edgek.dev/aliases"  # An annotation with more names in the Service's namespace.
NETWORKS = "edgek.dev/networks"  # Namespaces resolve each other's Services that share one.
NETWORK_LABEL = "network.edgek.dev/"  # With a Compose network's name, a label of the pods in it.
SHARING_KEYS = ("metallb.io/allow-shared-ip", "metallb.universe.tf/allow-shared-ip")
POOL_KEYS = ("metallb.io/address-pool", "metallb.universe.tf/address-pool")
_ADDRESSES = re.compile(r"(metallb\.(io|universe\.tf)|kube-vip\.io)/loadbalancerips", re.IGNORECASE)
# Annotations by which a cloud's load balancer keeps some clients out.
_RESTRICTS = re.compile(
    r"[^/]*(kubernetes\.io|oraclecloud\.com)/.*(allowed-(ip-ranges|service-tags)|(allow|deny)-rules"
    r"|security-groups|prefix-lists|firewall-(acl|id)|acl-id)",
    re.IGNORECASE,
)
_IGNORED = {  # annotations of other load balancers and of kube-proxy -> what to do instead
    r"lbipam\.cilium\.io/ips": "set spec.loadBalancerIP",
    r"lbipam\.cilium\.io/sharing-key": f"set {SHARING_KEYS[0]}",
    r"service\.kubernetes\.io/topology-(mode|aware-hints)": "set spec.trafficDistribution",
    r"service\.alpha\.kubernetes\.io/tolerate-unready-endpoints": (
        "set spec.publishNotReadyAddresses"
    ),
}


@frozen(kw_only=True)
class ServicePort:
    port: int
    name: str | None = None
    protocol: str | None = None  # TCP, UDP
    target_port: IntOrString | None = None
    node_port: int | None = None
    app_protocol: str | None = None  # It does not change how traffic is forwarded.


@frozen(kw_only=True)
class ClientIPConfig:
    # It counts from the client's last new connection, and is 1 to 86400.
    timeout_seconds: int | None = None


@frozen(kw_only=True)
class SessionAffinityConfig:
    client_ip: ClientIPConfig | None = field(default=None, metadata={"wire": "clientIP"})


@frozen(kw_only=True)
class ServiceSpec:
    type: str | None = None  # ClusterIP, NodePort, LoadBalancer, ExternalName
    external_name: str | None = None
    selector: StrMap = field(factory=dict)
    ports: tuple[ServicePort, ...] = merged("port")
    cluster_ip: str | None = wire("clusterIP")
    cluster_ips: tuple[str, ...] = wire("clusterIPs", ())
    ip_families: tuple[str, ...] = ()  # The default is IPv4. The first is the family of clusterIP.
    ip_family_policy: str | None = None  # The default is SingleStack.
    publish_not_ready_addresses: bool | None = None
    internal_traffic_policy: str | None = None
    external_traffic_policy: str | None = None
    traffic_distribution: str | None = None  # PreferSameZone (or PreferClose), PreferSameNode
    session_affinity: str | None = None  # None, ClientIP
    session_affinity_config: SessionAffinityConfig | None = None
    load_balancer_source_ranges: tuple[str, ...] = ()  # They guard node ports and externalIPs too.
    # You must route these addresses to a node yourself.
    external_ips: tuple[str, ...] = wire("externalIPs", ())
    load_balancer_ip: str | None = wire("loadBalancerIP")  # It must be an address of a pool.

    UNSUPPORTED = {
        "allocateLoadBalancerNodePorts": "a LoadBalancer always has node ports",
        "healthCheckNodePort": "edgek is its own load balancer, so nothing listens on this port",
        "loadBalancerClass": "there is one kind of load balancer",
    }
    IGNORED = {"allocateLoadBalancerNodePorts": (True,), "healthCheckNodePort": (int,)}


@frozen(kw_only=True)
class LoadBalancerIngress:
    ip: str | None = None

    UNSUPPORTED = {"hostname ipMode ports": "a load balancer has only an IP address"}


@frozen(kw_only=True)
class LoadBalancerStatus:
    ingress: tuple[LoadBalancerIngress, ...] = ()


@frozen(kw_only=True)
class ServiceStatus:
    conditions: tuple[Condition, ...] = ()
    load_balancer: LoadBalancerStatus = field(factory=LoadBalancerStatus)


@frozen(kw_only=True)
class Service(Object):
    KIND = "Service"
    spec: ServiceSpec = field(factory=ServiceSpec)
    status: ServiceStatus = field(factory=ServiceStatus)


def ip_families(spec: ServiceSpec) -> tuple[str, ...]:
    """Returns the Service's IP families, primary first. If unset, they follow from clusterIP."""
    return spec.ip_families or (family(spec.cluster_ip or ""),)


def requested_address(spec: ServiceSpec) -> str:
    """Returns loadBalancerIP in the pool's notation, since IPv6 has several spellings."""
    stated = spec.load_balancer_ip or ""
    return str(parse_address(stated) or stated)


def own_address(service: Service) -> str:
    """Returns the address that an administrator has given a LoadBalancer without a pool, or ""."""
    is_own = service.metadata.annotations.get(OWN_ADDRESS) == "true"
    return requested_address(service.spec) if is_own else ""


def has_node_ports(service: Service) -> bool:
    return service.spec.type in _WITH_NODE_PORTS and not own_address(service)


def address_annotations(service: Service) -> list[str]:
    return sorted(filter(_ADDRESSES.fullmatch, service.metadata.annotations))


def requested_addresses(service: Service) -> tuple[str, ...]:
    """Returns what a LoadBalancer asks for, at most one address of each family.

    loadBalancerIP overrides an annotation. A malformed one is returned quoted, so no pool has it.
    """
    if service.spec.type != "LoadBalancer":
        return ()
    texts = (service.metadata.annotations[key].strip() for key in address_annotations(service))
    text = next(filter(None, texts), "")
    parts = [part.strip() for part in text.split(",", 2)] if text else []
    found = {family(part): str(ipaddress.ip_address(part)) for part in parts if is_outside(part)}
    if stated := requested_address(service.spec):
        found[family(stated)] = stated
    elif len(found) < len(parts):
        return (show(text),)
    return tuple(found.values())


def held_addresses(service: Service) -> tuple[str, ...]:
    return tuple(i.ip for i in service.status.load_balancer.ingress if i.ip)


def sharing_key(service: Service) -> str:
    return next(filter(None, map(service.metadata.annotations.get, SHARING_KEYS)), "")


def pool_name(service: Service) -> str:
    return next(filter(None, map(service.metadata.annotations.get, POOL_KEYS)), "")


def ignored_annotations(annotations: StrMap) -> Iterator[str]:
    for key in annotations:
        for pattern, instead in _IGNORED.items():
            if re.fullmatch(pattern, key.lower()):
                yield f"edgek ignores annotation {key}: {instead}"


def source_ranges(service: Service) -> tuple[str, ...]:
    """Returns the clients that are served at its external addresses and node ports, or () for all.
    The field wins over the annotation, whose entries may be invalid."""
    return service.spec.load_balancer_source_ranges or _annotated(service.metadata.annotations)


def is_reached_from_outside(service: Service) -> bool:
    return service.spec.type in _WITH_NODE_PORTS or bool(service.spec.external_ips)


def unenforced_restriction(service: Service) -> str:
    """Returns an annotation that closes a LoadBalancer until it has source ranges, or ""."""
    if service.spec.type != "LoadBalancer" or source_ranges(service):
        return ""
    annotations = service.metadata.annotations
    return next((key for key in annotations if _RESTRICTS.fullmatch(key) and annotations[key]), "")


def source_ranges_problem(ranges: tuple[str, ...]) -> str:
    """Says why these ranges admit nobody, or returns "" if all are valid."""
    if (bad := next((block for block in ranges if not _is_block(block)), None)) is None:
        return ""
    text = f"annotation {SOURCE_RANGES} has {bad[:64]!a}, which is not an address block"
    return f"its external address refuses every client: {text}"


def _annotated(annotations: StrMap) -> tuple[str, ...]:
    spelled = (value for key, value in annotations.items() if key.lower() == SOURCE_RANGES)
    text = (annotations.get(SOURCE_RANGES) or next(spelled, "") or "").strip()
    return tuple(text.split(",")) if text else ()


def _is_block(text: str) -> bool:
    try:
        ipaddress.ip_network(text.strip(), strict=False)
    except ValueError:
        return False
    return True


def _warnings(doc: Mapping[str, Any]) -> Iterator[str]:
    spec, annotations = doc.get("spec") or {}, doc.get("metadata", {}).get("annotations") or {}
    found = [*ignored_annotations(annotations)]
    if not spec.get("loadBalancerSourceRanges"):
        found += filter(None, [source_ranges_problem(_annotated(annotations))])
    return (f"Service {doc['metadata']['name']}: {message}" for message in found)


# --- defaults ---------------------------------------------------------------------------------


def _default(s: Service) -> Service:
    ports = tuple(_default_port(p) for p in s.spec.ports)
    spec = evolve(
        _default_affinity(fill(s.spec, type="ClusterIP")),
        ports=ports,
        session_affinity=s.spec.session_affinity or None,
        external_traffic_policy=s.spec.external_traffic_policy or None,
        ip_family_policy=s.spec.ip_family_policy or None,
    )
    if spec.cluster_ip and not spec.cluster_ips:
        spec = evolve(spec, cluster_ips=(spec.cluster_ip,))
    elif spec.cluster_ips and not spec.cluster_ip:
        spec = evolve(spec, cluster_ip=spec.cluster_ips[0])
    return evolve(s, spec=spec)


def _default_affinity(spec: ServiceSpec) -> ServiceSpec:
    if spec.session_affinity != "ClientIP":
        return spec
    config = spec.session_affinity_config or SessionAffinityConfig()
    client = fill(config.client_ip or ClientIPConfig(), timeout_seconds=AFFINITY_S)
    return evolve(spec, session_affinity_config=evolve(config, client_ip=client))


def _default_port(port: ServicePort) -> ServicePort:
    port = fill(port, protocol="TCP")
    target, spoken = port.target_port or port.port, port.app_protocol or None
    return evolve(port, target_port=target, app_protocol=spoken)


# --- validation -------------------------------------------------------------------------------


def _validate(found: Findings, s: Service) -> None:
    spec = s.spec
    found.one_of("spec.type", spec.type, TYPES)
    _external_name(found, spec)
    headless = spec.cluster_ip == "None"
    if not spec.ports and not headless and spec.type != "ExternalName":
        found.missing("spec.ports", "at least one port is required")
    if headless and spec.type in ("NodePort", "LoadBalancer"):
        found.bad("spec.clusterIP", f"a {spec.type} Service cannot be headless (None)")
    if spec.load_balancer_ip and spec.type != "LoadBalancer":
        found.forbidden("spec.loadBalancerIP", "is allowed only with type LoadBalancer")
    elif spec.load_balancer_ip and not is_outside(spec.load_balancer_ip):
        wrong = show(spec.load_balancer_ip)
        found.bad("spec.loadBalancerIP", f"expected an IP address, got {wrong}")
    labels(found, "spec.selector", spec.selector)
    _affinity(found, spec)
    _traffic(found, spec)
    _outside(found, spec)
    _addresses(found, spec)
    _unique_ports(found, spec.ports)
    for key in (ALIASES, NETWORKS):
        for name in listed(s.metadata.annotations, key):
            if not re.fullmatch(DNS_NAME, name, re.IGNORECASE | re.ASCII):
                expected = "expected names of letters, digits, '_', '-' and '.'"
                found.bad(f"metadata.annotations[{key}]", f"{expected}, got {show(name)}")
    for n, port in enumerate(spec.ports):
        _service_port(found, f"spec.ports[{n}]", port, spec.type, many=len(spec.ports) > 1)


def _external_name(found: Findings, spec: ServiceSpec) -> None:
    name = (spec.external_name or "").removesuffix(".")
    if spec.type != "ExternalName":
        if name:
            found.forbidden("spec.externalName", "is allowed only with type ExternalName")
    else:
        why = "required with type ExternalName"
        found.required("spec.externalName", name, subdomain_problem, why)


def _affinity(found: Findings, spec: ServiceSpec) -> None:
    found.one_of("spec.sessionAffinity", spec.session_affinity, ("None", "ClientIP"))
    config = spec.session_affinity_config
    if config is None:
        return
    if spec.session_affinity != "ClientIP":
        found.forbidden("spec.sessionAffinityConfig", "is allowed only with ClientIP affinity")
    elif config.client_ip is not None:
        at = "spec.sessionAffinityConfig.clientIP.timeoutSeconds"
        found.at_least(at, config.client_ip.timeout_seconds, 1, AFFINITY_S_MAX)


def _traffic(found: Findings, spec: ServiceSpec) -> None:
    policies = ("Cluster", "Local")
    found.one_of("spec.internalTrafficPolicy", spec.internal_traffic_policy, policies)
    found.one_of("spec.externalTrafficPolicy", spec.external_traffic_policy, policies)
    found.one_of("spec.trafficDistribution", spec.traffic_distribution, DISTRIBUTIONS)
    inside = spec.type == "ClusterIP" and not spec.external_ips
    if spec.external_traffic_policy == "Local" and inside:
        found.forbidden("spec.externalTrafficPolicy", "is not allowed with type ClusterIP")


def _outside(found: Findings, spec: ServiceSpec) -> None:
    for n, ip in enumerate(spec.external_ips):
        if not is_outside(ip):
            why = f"expected a routable unicast IP address, got {show(ip)}"
            found.bad(f"spec.externalIPs[{n}]", why)
    if spec.load_balancer_source_ranges and spec.type != "LoadBalancer":
        reason = "is allowed only with type LoadBalancer"
        found.forbidden("spec.loadBalancerSourceRanges", reason)
    for n, block in enumerate(spec.load_balancer_source_ranges):
        if not _is_block(block):
            at = f"spec.loadBalancerSourceRanges[{n}]"
            found.bad(at, f"expected a block such as 192.0.2.0/24, got {show(block)}")


def is_outside(text: str) -> bool:
    """True for a routable unicast address."""
    if (address := parse_address(text)) is None:
        return False
    odd = address.is_loopback or address.is_unspecified or address.is_link_local
    return not (odd or address.is_multicast) and "%" not in text


def _unique_ports(found: Findings, ports: tuple[ServicePort, ...]) -> None:
    at = [(f"spec.ports[{n}]", p) for n, p in enumerate(ports)]
    found.unique(((f"{here}.name", p.name) for here, p in at if p.name), "port name")
    found.unique(
        ((f"{here}.port", (p.port, p.protocol)) for here, p in at), "port with this protocol"
    )
    found.unique(
        ((f"{here}.nodePort", (p.node_port, p.protocol)) for here, p in at if p.node_port),
        "node port with this protocol",
    )


def _service_port(
    found: Findings, at: str, port: ServicePort, type_: str | None, *, many: bool
) -> None:
    if port.name or many:
        why = "required when a Service has several ports"
        found.required(f"{at}.name", port.name, label_problem, why)
    found.port(f"{at}.port", port.port)
    found.one_of(f"{at}.protocol", port.protocol, ("TCP", "UDP"), PROTOCOLS_REFUSED)
    if isinstance(port.target_port, str):
        found.valid(f"{at}.targetPort", port.target_port, port_name_problem)
    elif port.target_port != port.port:
        found.port(f"{at}.targetPort", port.target_port)
    found.valid(f"{at}.appProtocol", port.app_protocol or None, qualified_problem)
    if port.node_port:
        found.port(f"{at}.nodePort", port.node_port)
        if type_ == "ClusterIP":
            found.forbidden(f"{at}.nodePort", "is not allowed with type ClusterIP")


def _addresses(found: Findings, spec: ServiceSpec) -> None:
    """SingleStack with two addresses is valid: the policy was just changed, and one will go."""
    found.one_of("spec.ipFamilyPolicy", spec.ip_family_policy, POLICIES)
    value = [(f"spec.ipFamilies[{n}]", f) for n, f in enumerate(spec.ip_families)]
    for at, one in value:
        found.one_of(at, one, FAMILIES)
    found.unique(value, "IP family")
    if spec.cluster_ip and _problem(spec.cluster_ip):
        expected = f'expected an address, "None" or "", got {show(spec.cluster_ip)}'
        found.bad("spec.clusterIP", expected)
    elif spec.cluster_ips and spec.cluster_ips[0] != spec.cluster_ip:
        wrong = f"expected the clusterIP ({show(spec.cluster_ip)}), got {show(spec.cluster_ips[0])}"
        found.bad("spec.clusterIPs", wrong)
    else:
        _one_of_each(found, spec)


def _one_of_each(found: Findings, spec: ServiceSpec) -> None:
    for n, ip in enumerate(spec.cluster_ips[1:], 1):
        if ip == HEADLESS or _problem(ip):
            found.bad(f"spec.clusterIPs[{n}]", f"expected an address, got {show(ip)}")
            return
    families = [family(ip) for ip in spec.cluster_ips]
    if HEADLESS in spec.cluster_ips[:1] and len(families) > 1:
        found.bad("spec.clusterIPs[1]", "a headless Service has no address besides None")
    elif len(set(families)) < len(families):
        found.bad("spec.clusterIPs", "expected at most one address of each family")
    elif spec.cluster_ip != HEADLESS:
        for n, (has, wanted) in enumerate(zip(families, spec.ip_families, strict=False)):
            if has != wanted:
                text = f"expected an {wanted} address, as ipFamilies says"
                found.bad(f"spec.clusterIPs[{n}]", f"{text}, got {show(spec.cluster_ips[n])}")


def _problem(ip: str) -> bool:
    """True unless the text is "None" or an address without a zone."""
    return ip != HEADLESS and ("%" in ip or parse_address(ip) is None)


# --- updates ----------------------------------------------------------------------------------


def _validate_update(found: Findings, old: Service, new: Service) -> None:
    had, wanted = old.spec.cluster_ip, new.spec.cluster_ip
    if had and wanted and had != wanted:
        hint = "delete the Service and create it again"
        found.bad("spec.clusterIP", f"{IMMUTABLE} (it is {had})", hint, code="Immutable")
    elif had == HEADLESS and new.spec.type in ("NodePort", "LoadBalancer"):
        why = f"a headless Service (clusterIP: None) cannot become a {new.spec.type}"
        found.bad("spec.type", why, "delete the Service and create it again")
    first = ip_families(old.spec)[0]
    if new.spec.ip_families and new.spec.ip_families[0] != first:
        hint = "ipFamilyPolicy adds or removes the other one"
        found.bad("spec.ipFamilies[0]", f"{IMMUTABLE} (it is {first})", hint, code="Immutable")


def _prepare_update(doc: Any, old: Mapping[str, Any]) -> Any:
    """Drops the fields that only the previous type or session affinity has.

    A client that changes the type sends the other fields back as it read them. So an unchanged
    field is dropped, and a changed one is kept and validated."""
    spec = doc.get("spec")
    before = old.get("spec") or {}
    if not isinstance(spec, Mapping):
        return doc
    if spec.get(AFFINITY) != before.get(AFFINITY) and spec.get(CONFIG) == before.get(CONFIG):
        spec = {field: value for field, value in spec.items() if field != CONFIG}
        doc = {**doc, "spec": spec}
    if _type(spec) == _type(before):
        return doc
    now = _type(spec)
    kept = {
        field: value
        for field, value in spec.items()
        if now in _OF_TYPES.get(field, (now,)) or value != before.get(field)
    }
    ports = spec.get("ports")
    if now not in _WITH_NODE_PORTS and isinstance(ports, list):
        given = [port.get("nodePort") for port in before.get("ports") or ()]
        kept["ports"] = [_without_node_port(port, given) for port in ports]
    return {**doc, "spec": kept}


def _type(spec: Mapping[str, Any]) -> Any:
    return spec.get("type") or "ClusterIP"


def _without_node_port(port: Any, given: list[Any]) -> Any:
    if not isinstance(port, Mapping) or port.get("nodePort") not in given:
        return port
    return {key: value for key, value in port.items() if key != "nodePort"}


def _cluster_address(service: Service) -> Iterator[str]:
    """Yields the IPv4 address only, because the IPv6 address is derived from it."""
    ip = service.spec.cluster_ip
    if ip and ip != HEADLESS:
        yield ipv4_of(ip)


def _node_ports(service: Service) -> Iterator[str]:
    """Yields values such as "TCP/30080", because TCP and UDP ports are numbered separately."""
    return (f"{p.protocol or 'TCP'}/{p.node_port}" for p in service.spec.ports if p.node_port)


def _names(service: Service) -> Iterator[str]:
    """Yields "NAMESPACE/ALIAS", "NETWORK:NAME" and, for a member of a network, its namespace."""
    meta = service.metadata
    aliases = [name.lower() for name in listed(meta.annotations, ALIASES)]
    yield from (f"{meta.namespace}/{name}" for name in aliases)
    if networks := listed(meta.annotations, NETWORKS):
        yield meta.namespace or ""
        yield from (f"{network}:{name}" for network in networks for name in (meta.name, *aliases))


KIND = Kind(
    Service,
    short=("svc",),
    allocation=(
        "spec.clusterIP",
        "spec.clusterIPs",
        "spec.ipFamilies",
        "spec.ports.*.nodePort",
        "status.loadBalancer.ingress",
    ),
    categories=("all",),
    default=_default,
    name_problem=label_1035_problem,
    validate=_validate,
    warnings=_warnings,
    prepare_update=_prepare_update,
    validate_update=_validate_update,
    indexes={
        "selector": selector_pair,
        "address": _cluster_address,
        "name": _names,
        "nodePort": _node_ports,
        "external": held_addresses,
        "requested": requested_addresses,
    },
)
