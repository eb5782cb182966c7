"""EndpointSlice (discovery.k8s.io/v1): the addresses and ports behind a Service."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kind import Kind, fill
from edgek.api.kinds.service import Service
from edgek.api.machinery.dualstack import IPV4, IPV6, parse_address
from edgek.api.machinery.indexes import label_pair
from edgek.api.machinery.rules import Findings, label_problem, show
from edgek.api.meta import Object, ObjectReference, always
from edgek.api.podspec.validation import PROTOCOLS_REFUSED
from edgek.util.classes import evolve, field, frozen

SERVICE_NAME_LABEL = "kubernetes.io/service-name"
ENDPOINTS_MAX = 1000  # of one EndpointSlice, as Kubernetes


@frozen(kw_only=True)
class EndpointConditions:
    ready: bool | None = None
    serving: bool | None = None
    terminating: bool | None = None


@frozen(kw_only=True)
class Endpoint:
    addresses: tuple[str, ...] = ()
    conditions: EndpointConditions = field(factory=EndpointConditions)
    hostname: str | None = None
    target_ref: ObjectReference | None = None
    node_name: str | None = None

    UNSUPPORTED = {"deprecatedTopology hints zone": "endpoints carry no topology information"}
    IGNORED = {"deprecatedTopology": (dict,), "hints": (dict,), "zone": (str,)}


@frozen(kw_only=True)
class EndpointPort:
    name: str | None = None
    protocol: str | None = None
    port: int | None = None
    app_protocol: str | None = None  # It is copied from the Service.


@frozen(kw_only=True)
class EndpointSlice(Object):
    API_VERSION = "discovery.k8s.io/v1"
    KIND = "EndpointSlice"
    address_type: str = always("IPv4")
    endpoints: tuple[Endpoint, ...] = ()
    ports: tuple[EndpointPort, ...] = ()


def _default(s: EndpointSlice) -> EndpointSlice:
    return evolve(s, ports=tuple(fill(p, name="", protocol="TCP") for p in s.ports))


def _validate(found: Findings, s: EndpointSlice) -> None:
    six, owner = s.address_type == IPV6, s.metadata.controller_ref()
    if not six or owner is None or owner.kind != Service.KIND:  # edgek creates IPv6 slices
        why = "list the IPv4 endpoints; they also serve the Service's IPv6 address"
        refused = {IPV6: why, "FQDN": "endpoints must be IP addresses"}
        found.one_of("addressType", s.address_type, (IPV4,), refused)
    if len(s.endpoints) > ENDPOINTS_MAX:
        found.bad("endpoints", f"expected at most {ENDPOINTS_MAX}, got {len(s.endpoints)}")
    for n, endpoint in enumerate(s.endpoints):
        if not endpoint.addresses:
            found.missing(f"endpoints[{n}].addresses")
        found.valid(f"endpoints[{n}].hostname", endpoint.hostname, label_problem)
        for m, address in enumerate(endpoint.addresses):
            if not _is_address(address, 6 if six else 4):
                at = f"endpoints[{n}].addresses[{m}]"
                found.bad(at, f"expected an {s.address_type} address, got {show(address)}")
    found.unique(((f"ports[{n}].name", p.name) for n, p in enumerate(s.ports)), "port name")
    for n, port in enumerate(s.ports):
        found.one_of(f"ports[{n}].protocol", port.protocol, ("TCP", "UDP"), PROTOCOLS_REFUSED)
        found.port(f"ports[{n}].port", port.port)


def _is_address(text: str, version: int) -> bool:
    address = parse_address(text)
    return address is not None and address.version == version and "%" not in text


def _validate_update(found: Findings, old: EndpointSlice, new: EndpointSlice) -> None:
    found.unchanged("addressType", old.address_type, new.address_type)


def _service_name(s: EndpointSlice) -> Iterator[str]:
    name = s.metadata.labels.get(SERVICE_NAME_LABEL)
    if name is not None:
        yield label_pair(s.metadata.namespace or "", SERVICE_NAME_LABEL, name)


KIND = Kind(
    EndpointSlice,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    indexes={"label": _service_name},
)
