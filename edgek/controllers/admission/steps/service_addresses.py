"""The admission step that checks the addresses, IP families and node ports a Service requests.

The Service controller replaces an unavailable value with a free one and emits a warning. That is
right after a partition, but a user who is waiting for an answer is refused at once instead.
Values that the Service already holds are not checked again, so that it can always be written back.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Network, ip_address, ip_network
from typing import Any

from edgek.api.codec import structure_lenient
from edgek.api.core import Node, Service, ServiceSpec
from edgek.api.decoding.decode import invalid
from edgek.api.kinds.addresspool import IPAddressPool, address_span, overlaps
from edgek.api.kinds.service import (
    MOVE_ADDRESS,
    OWN_ADDRESS,
    STATED_NODE_PORTS,
    held_addresses,
    own_address,
    pool_name,
    requested_addresses,
    sharing_key,
)
from edgek.api.machinery.dualstack import DUAL, IPV6, ipv4_of, ipv6_of, origin
from edgek.config import Config
from edgek.controllers.admission.request import AdmissionRequest
from edgek.errors import FieldError

HEADLESS = "None"
NODE_PORT_TYPES = ("NodePort", "LoadBalancer")
DNS_OFFSET = 10  # By convention, cluster DNS has the tenth address of the Service range.


def service_range(config: Config) -> tuple[int, int, int]:
    """The first and last usable Service address and the DNS address, as integers."""
    network = IPv4Network(config.service_cidr)
    base = int(network.network_address)
    dns = int(IPv4Address(config.dns_ip)) if config.dns_ip else base + DNS_OFFSET
    return base + 1, int(network.broadcast_address) - 1, dns


def requests_addresses(doc: Mapping[str, Any]) -> bool:
    """Whether a valid document needs this step. Most Services leave the choice to edgek."""
    if doc["kind"] != Service.KIND:
        return False
    spec = doc.get("spec") or {}
    ip = spec.get("clusterIP")
    if (ip and ip != HEADLESS) or spec.get("ipFamilyPolicy") or spec.get("ipFamilies"):
        return True
    return any(p.get("nodePort") for p in spec.get("ports", ()))


def check(request: AdmissionRequest) -> AdmissionRequest:
    """Raises Invalid with an error for each value that the Service cannot have."""
    config = request.config
    if config is None or not requests_addresses(request.doc):
        return request
    spec = _spec(request.doc)
    old = _spec(request.old) if request.old is not None else ServiceSpec()
    errors = list(_family_errors(spec, old, config.ipv6_prefix))
    held = {value for _, value in _requested(old)}
    for path, value in _requested(spec):
        field = path.rpartition(".")[2]
        if value not in held and (problem := _problem(field, value, request, config)):
            errors.append(FieldError(path, problem, f"omit {field} to get a free one"))
    if errors:
        raise invalid(request.doc, errors)
    return request


def check_pool(request: AdmissionRequest) -> AdmissionRequest:
    """Refuses an IPAddressPool that overlaps the cluster's own ranges."""
    if request.doc["kind"] != IPAddressPool.KIND or request.config is None or request.delete:
        return request
    for n, text in enumerate(request.doc["spec"]["addresses"]):
        for setting in ("pod_cidr", "service_cidr", "ipv6_prefix"):
            if (block := getattr(request.config, setting)) and overlaps(address_span(text), block):
                message, hint = f"it overlaps {setting} {block}", "list unused LAN addresses"
                raise invalid(request.doc, [FieldError(f"spec.addresses[{n}]", message, hint)])
    return request


def check_own_address(request: AdmissionRequest) -> AdmissionRequest:
    """Refuses a Service's own address if the cluster uses it for something else."""
    is_asked = OWN_ADDRESS in (request.doc["metadata"].get("annotations") or {})
    if not is_asked or request.delete or not isinstance(service := request.typed(), Service):
        return request
    ip = own_address(service)
    is_new = ip and (request.old is None or _spec(request.old).load_balancer_ip != ip)
    if is_new and (use := next(_uses_of(ip, request), "")):
        error = FieldError("spec.loadBalancerIP", f"{ip} {use}", "choose an unused LAN address")
        raise invalid(request.doc, [error])
    return request


def _uses_of(ip: str, request: AdmissionRequest) -> Iterator[str]:
    for node in request.view.list(Node):
        if any(each.address == ip for each in node.status.addresses):
            yield f"is the address of the host {node.key.name}"
    for setting in ("pod_cidr", "service_cidr", "ipv6_prefix"):
        block = getattr(request.config, setting, "")
        if block and ip_address(ip) in ip_network(block, strict=False):
            yield f"is in {setting} {block}"
    for other in request.view.indexed(Service, "external", ip):
        is_visible = request.rights is None or request.rights.may("get", other.key)
        if other.key.namespace != request.key.namespace and is_visible:
            yield f"belongs to the project {other.key.namespace}"


def record_node_ports(request: AdmissionRequest) -> AdmissionRequest:
    """Notes which node ports the writer chose, so that `edgek export` keeps only those.

    An allocated port does not count as chosen when a client sends back what it has read.
    """
    old = request.old or {"metadata": {}}
    recorded = (old["metadata"].get("annotations") or {}).get(STATED_NODE_PORTS, "").split(",")
    allocated = _node_ports(old).difference(recorded)
    if request.subresource or not (stated := _node_ports(request.doc) - allocated):
        return request
    annotations = request.doc["metadata"].get("annotations", {})
    return request.annotated({**annotations, STATED_NODE_PORTS: ",".join(sorted(stated))})


def record_move(request: AdmissionRequest) -> AdmissionRequest:
    """Marks a LoadBalancer whose writer asks for another address or pool than it has.

    Without the mark it would keep its address, like one whose request an older agent ignored.
    """
    if request.doc["kind"] != Service.KIND or request.old is None or request.subresource:
        return request
    old, new = structure_lenient(request.old), structure_lenient(request.doc)
    assert isinstance(old, Service)
    assert isinstance(new, Service)
    held, wanted = held_addresses(old), requested_addresses(new)
    changed = (wanted, sharing_key(new)) != (requested_addresses(old), sharing_key(old))
    other_pool = pool_name(new) not in ("", pool_name(old))
    if not held or not (other_pool or (changed and set(wanted).difference(held))):
        return request
    return request.annotated({**new.metadata.annotations, MOVE_ADDRESS: "true"})


def _node_ports(doc: Mapping[str, Any]) -> set[str]:
    ports = (doc.get("spec") or {}).get("ports", ())
    return {str(port["nodePort"]) for port in ports if port.get("nodePort")}


def _spec(doc: Mapping[str, Any]) -> ServiceSpec:
    service = structure_lenient(doc)
    assert isinstance(service, Service)
    return service.spec


def _requested(spec: ServiceSpec) -> Iterator[tuple[str, str]]:
    """The path and value of each requested address and node port ("TCP/30080")."""
    if spec.cluster_ip and spec.cluster_ip != HEADLESS:
        yield "spec.clusterIP", spec.cluster_ip
    for index, port in enumerate(spec.ports if spec.type in NODE_PORT_TYPES else ()):
        if port.node_port:
            yield f"spec.ports[{index}].nodePort", f"{port.protocol or 'TCP'}/{port.node_port}"


def _problem(field: str, value: str, request: AdmissionRequest, config: Config) -> str | None:
    if field == "clusterIP":
        first, last, dns = service_range(config)
        address = ip_address(origin(config.ipv6_prefix, value) or value)
        if address.version != 4 or not first <= int(address) <= last or int(address) == dns:
            return (
                f"clusterIP {value} is reserved or outside the Service range, set by service_cidr"
            )
        holders = request.view.indexed(Service, "address", ipv4_of(value))
    else:
        number = int(value.partition("/")[2])
        if not config.node_port_min <= number <= config.node_port_max:
            span = f"{config.node_port_min}-{config.node_port_max}"
            return f"nodePort {number} is outside of {span}, set by node_port_min and node_port_max"
        holders = request.view.indexed(Service, "nodePort", value)
    other = next((s.key for s in holders if s.key != request.key), None)
    if other is None:
        return None
    visible = request.rights is None or request.rights.may("get", other)
    return f"{field} {value} belongs to {other if visible else 'another Service'}"


def _family_errors(spec: ServiceSpec, old: ServiceSpec, prefix: str) -> Iterator[FieldError]:
    """Two families need a dual-stack policy, IPv6 needs the cluster's `prefix`, and two addresses
    must be a pair."""
    policy = spec.ip_family_policy
    # Unchanged values are not checked: they remain when the policy is set back to SingleStack.
    families = spec.ip_families if spec.ip_families != old.ip_families else ()
    ips = spec.cluster_ips if spec.cluster_ips != old.cluster_ips else ()
    if policy not in DUAL and max(len(families), len(ips)) > 1:
        message = "expected PreferDualStack or RequireDualStack with two IP families"
        yield FieldError("spec.ipFamilyPolicy", message)
    if not prefix:
        message, hint = "this cluster has IPv4 addresses only", "set ipv6_prefix on every host"
        if policy == "RequireDualStack" != old.ip_family_policy:
            yield FieldError("spec.ipFamilyPolicy", message, f"{hint}, or use PreferDualStack")
        if IPV6 in families:
            yield FieldError(f"spec.ipFamilies[{families.index(IPV6)}]", message, hint)
    elif len(ips) > 1:
        due = ipv6_of(prefix, ips[0]) or origin(prefix, ips[0])
        if due and due != str(ip_address(ips[1])):
            hint = "leave clusterIPs out; clusterIP is enough"
            yield FieldError(
                "spec.clusterIPs[1]", f"expected {due}, the counterpart of {ips[0]}", hint
            )
