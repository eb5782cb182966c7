"""MetalLB's IPAddressPool and L2Advertisement (metallb.io/v1beta1).

Both are cluster-wide here, so the namespace `metallb-system` of their manifests need not exist.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from typing import Any

from edgek.api.kind import Kind, fill
from edgek.api.machinery import rules
from edgek.api.meta import LabelSelector, Object, wire
from edgek.errors import Invalid
from edgek.util.classes import evolve, field, frozen

RANGES_MAX = 256  # in one pool
_UNUSABLE = "0.0.0.0/8 127.0.0.0/8 169.254.0.0/16 224.0.0.0/4 fe80::/10 ff00::/8"
INTERFACES_IGNORED = (
    "edgek ignores spec.interfaces: a host announces an address on the interface "
    "whose network contains it"
)


@frozen(kw_only=True)
class ServiceAllocation:
    priority: int | None = None  # The lowest is tried first, and a pool without one last.
    namespaces: tuple[str, ...] = ()  # It serves these, and those that namespaceSelectors match.
    namespace_selectors: tuple[LabelSelector, ...] = ()
    service_selectors: tuple[LabelSelector, ...] = ()


@frozen(kw_only=True)
class IPAddressPoolSpec:
    addresses: tuple[str, ...] = ()  # Each is a block or a range such as 192.0.2.200-192.0.2.209.
    auto_assign: bool | None = None  # If false, a Service must name the pool or an address of it.
    avoid_buggy_ips: bool | None = wire("avoidBuggyIPs")  # It skips those that end in .0 or .255.
    service_allocation: ServiceAllocation | None = None  # It limits who gets an address.


@frozen(kw_only=True)
class IPAddressPool(Object):
    API_VERSION = "metallb.io/v1beta1"
    KIND = "IPAddressPool"
    spec: IPAddressPoolSpec = field(factory=IPAddressPoolSpec)  # The addresses, and who gets them.


@frozen(kw_only=True)
class L2AdvertisementSpec:
    ip_address_pools: tuple[str, ...] = ()  # Without names or selectors, it covers every pool.
    ip_address_pool_selectors: tuple[LabelSelector, ...] = ()
    node_selectors: tuple[LabelSelector, ...] = ()  # Only these nodes announce the addresses.
    interfaces: tuple[str, ...] = ()  # It is ignored, with a warning.

    UNSUPPORTED = {"serviceSelectors": "give those Services a pool of their own"}


@frozen(kw_only=True)
class L2Advertisement(Object):
    API_VERSION = "metallb.io/v1beta1"
    KIND = "L2Advertisement"
    spec: L2AdvertisementSpec = field(factory=L2AdvertisementSpec)  # Who announces which pools.


def address_span(text: str) -> tuple[int, int]:
    """Return the first address of a block or range, and the one after its last. Raises Invalid.

    As numbers, IPv6 addresses come after all others, by which `ip_address` tells them apart.
    """
    low, dash, high = text.partition("-")
    action = f"read {'range' if dash else 'block'} {text[:100]!r}"
    try:
        ends = (ip_address(low.strip()), ip_address(high.strip())) if dash else ip_network(text)
    except ValueError as e:
        hint = "write it as 192.0.2.200-192.0.2.209, 192.0.2.8/29 or 2001:db8::200/124"
        raise Invalid(f"{action}: {e}"[:300], hint=hint) from e
    first, last = ends[0], ends[-1]
    if first.version != last.version:
        raise Invalid(f"{action}: it mixes IPv4 and IPv6")
    if int(first) > int(last):
        raise Invalid(f"{action}: its end is before its start")
    if first.version == 6 and int(first) < 1 << 32:
        raise Invalid(f"{action}: no host can have these addresses")
    return int(first), int(last) + 1


def overlaps(span: tuple[int, int], block: str) -> bool:
    network = ip_network(block)
    return span[0] <= int(network[-1]) and int(network[0]) < span[1]


def _validate_pool(found: rules.Findings, pool: IPAddressPool) -> None:
    if not 0 < len(pool.spec.addresses) <= RANGES_MAX:
        found.bad("spec.addresses", f"expected 1 to {RANGES_MAX} blocks or ranges")
    for n, text in enumerate(pool.spec.addresses[:RANGES_MAX]):
        try:
            span = address_span(text)
        except Invalid as error:
            found.bad(f"spec.addresses[{n}]", error.message, error.hint)
            continue
        if any(overlaps(span, block) for block in _UNUSABLE.split()):
            found.bad(f"spec.addresses[{n}]", "expected routable unicast addresses")
    if only := pool.spec.service_allocation:
        found.at_least("spec.serviceAllocation.priority", only.priority, 0)
        _selectors(found, "spec.serviceAllocation.namespaceSelectors", only.namespace_selectors)
        _selectors(found, "spec.serviceAllocation.serviceSelectors", only.service_selectors)


def _validate_advertisement(found: rules.Findings, given: L2Advertisement) -> None:
    _selectors(found, "spec.ipAddressPoolSelectors", given.spec.ip_address_pool_selectors)
    _selectors(found, "spec.nodeSelectors", given.spec.node_selectors)


def _selectors(found: rules.Findings, path: str, selectors: Iterable[LabelSelector]) -> None:
    for n, selector in enumerate(selectors):
        rules.selector(found, f"{path}[{n}]", selector)


def _cluster_wide(doc: dict[str, Any]) -> dict[str, Any]:
    """Drop MetalLB's namespace, and the counters that it keeps in the status."""
    doc.pop("status", None)
    if isinstance(meta := doc.get("metadata"), Mapping):
        doc["metadata"] = {key: value for key, value in meta.items() if key != "namespace"}
    return doc


def _warnings(doc: Mapping[str, Any]) -> Iterator[str]:
    if (doc.get("spec") or {}).get("interfaces"):
        yield f"L2Advertisement {doc['metadata']['name']}: {INTERFACES_IGNORED}"


KINDS = (
    Kind(
        IPAddressPool,
        namespaced=False,
        default=lambda pool: evolve(pool, spec=fill(pool.spec, auto_assign=True)),
        validate=_validate_pool,
        upgrade=_cluster_wide,
    ),
    Kind(
        L2Advertisement,
        namespaced=False,
        validate=_validate_advertisement,
        upgrade=_cluster_wide,
        warnings=_warnings,
    ),
)
