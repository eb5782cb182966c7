"""Endpoints (v1): the addresses that a user lists for a Service without a selector.

For a Service with a selector nothing is stored. The API server computes the object from the
Service's EndpointSlices.
"""

from __future__ import annotations

from ipaddress import IPv6Address

from edgek.api.kind import Kind, fill
from edgek.api.kinds.endpointslice import ENDPOINTS_MAX, EndpointPort
from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import Findings, label_problem, show
from edgek.api.meta import Object, ObjectReference
from edgek.api.podspec.validation import PROTOCOLS_REFUSED
from edgek.util.classes import evolve, frozen

SUBSETS_MAX = 100  # Each becomes an EndpointSlice.


@frozen(kw_only=True)
class EndpointAddress:
    ip: str = ""
    hostname: str | None = None
    node_name: str | None = None
    target_ref: ObjectReference | None = None


@frozen(kw_only=True)
class EndpointSubset:
    addresses: tuple[EndpointAddress, ...] = ()
    not_ready_addresses: tuple[EndpointAddress, ...] = ()
    ports: tuple[EndpointPort, ...] = ()


@frozen(kw_only=True)
class Endpoints(Object):
    API_VERSION = "v1"
    KIND = "Endpoints"
    subsets: tuple[EndpointSubset, ...] = ()


def address_problem(text: str) -> str | None:
    """Says why traffic must not be sent to this address, if that is so."""
    if (address := parse_address(text)) is None:
        return "expected an IP address"
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    for what in ("unspecified", "loopback", "link-local", "multicast"):
        if getattr(address, f"is_{what.replace('-', '_')}"):
            return f"expected an address that is not {what}"
    return None


def _default(endpoints: Endpoints) -> Endpoints:
    subsets = (
        evolve(s, ports=tuple(fill(p, protocol="TCP") for p in s.ports)) for s in endpoints.subsets
    )
    return evolve(endpoints, subsets=tuple(subsets))


def _validate(found: Findings, endpoints: Endpoints) -> None:
    if len(endpoints.subsets) > SUBSETS_MAX:
        found.bad("subsets", f"expected at most {SUBSETS_MAX}, got {len(endpoints.subsets)}")
    for n, subset in enumerate(endpoints.subsets):
        at = f"subsets[{n}]"
        count = len(subset.addresses) + len(subset.not_ready_addresses)
        if not count:
            found.missing(f"{at}.addresses")
        if count > ENDPOINTS_MAX:
            found.bad(at, f"expected at most {ENDPOINTS_MAX} addresses, got {count}")
        for m, address in enumerate(subset.addresses):
            _validate_address(found, f"{at}.addresses[{m}]", address)
        for m, address in enumerate(subset.not_ready_addresses):
            _validate_address(found, f"{at}.notReadyAddresses[{m}]", address)
        names = ((f"{at}.ports[{m}].name", p.name) for m, p in enumerate(subset.ports))
        found.unique(names, "port name")
        for m, port in enumerate(subset.ports):
            path = f"{at}.ports[{m}]"
            if port.name or len(subset.ports) > 1:
                found.required(f"{path}.name", port.name, label_problem)
            found.one_of(f"{path}.protocol", port.protocol, ("TCP", "UDP"), PROTOCOLS_REFUSED)
            found.port(f"{path}.port", port.port or 0)


def _validate_address(found: Findings, at: str, address: EndpointAddress) -> None:
    problem = address_problem(address.ip)
    if problem is None and ":" in address.ip:
        problem = "expected an IPv4 address (it also serves the Service's IPv6 address)"
    if problem is not None:
        found.bad(f"{at}.ip", f"{problem}, got {show(address.ip)}")
    found.valid(f"{at}.hostname", address.hostname or None, label_problem)


KIND = Kind(
    Endpoints,
    plural="endpoints",
    short=("ep",),
    default=_default,
    validate=_validate,
)
