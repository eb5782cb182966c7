"""Decides which addresses a LoadBalancer may have, and which nodes may announce them. Pure.

The allocator, the announcer and the verdicts all ask here. The setting `lb_pool` counts as one more
pool, which has no name and serves every Service. A Service's own address is a pool for it alone.
Each host reads its own `lb_pool`, so the setting belongs in every host's `agent.toml`.

A Service gets the first free address of each family: from pools with `serviceAllocation`, lowest
priority first, then from the others by name, then from `lb_pool`. A change to a pool takes no
address from its holder, but an address that is in no pool is not announced.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from ipaddress import ip_address

from edgek.api.core import Namespace, Node, Service
from edgek.api.kinds.addresspool import IPAddressPool, L2Advertisement, address_span
from edgek.api.kinds.service import own_address, pool_name
from edgek.api.machinery.dualstack import family
from edgek.api.meta import LabelSelector, Object
from edgek.api.selectors import matches
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.addresses.blocks import Spans
from edgek.util.classes import frozen


@frozen
class Pool:
    spans: Spans
    automatic: bool = True  # It gives addresses to Services that ask for none.
    avoids_buggy: bool = False
    hosts: frozenset[str] = frozenset()  # the nodes' own addresses, which it never gives

    def __contains__(self, ip: str) -> bool:
        try:
            number = int(ip_address(ip))
        except ValueError:  # a malformed request
            return False
        buggy = self.avoids_buggy and ip.endswith((".0", ".255"))
        inside = any(first <= number < end for first, end in self.spans)
        return inside and not buggy and ip not in self.hosts

    def families(self) -> set[str]:
        return {family(str(ip_address(first))) for first, _ in self.spans}

    def addresses(self, of: str) -> Iterator[str]:
        """List that family's addresses in order, so that users can predict the next one."""
        for first, end in self.spans:
            if family(str(ip_address(first))) == of:
                every = (str(ip_address(n)) for n in range(first, end))
                yield from (ip for ip in every if ip in self)


def spans_of(pool: IPAddressPool) -> Spans:
    return tuple(map(address_span, pool.spec.addresses))


def named_pool(service: Service, snapshot: Snapshot) -> str:
    """Return the pool that the Service is confined to, or "".

    In a cluster without IPAddressPools, `lb_pool` stands for any name, as in earlier releases.
    """
    name = pool_name(service)
    return name if name and snapshot.list(IPAddressPool) else ""


def pools_for(service: Service, snapshot: Snapshot, setting: Spans = ()) -> list[Pool]:
    """Return the pools that may give this Service an address, in the order in which to try them."""
    name, objects = named_pool(service, snapshot), snapshot.list(IPAddressPool)
    own = own_address(service)
    nodes = snapshot.list(Node) if objects or setting or own else ()
    hosts = frozenset(a.address for node in nodes for a in node.status.addresses)
    if own:
        return [Pool((_span_of(own),), automatic=False, hosts=hosts)]
    found = [
        Pool(spans_of(p), bool(name or p.spec.auto_assign), bool(p.spec.avoid_buggy_ips), hosts)
        for p in sorted(objects, key=_rank)
        if name in ("", p.key.name) and _serves(p, service, snapshot)
    ]
    return [*found, Pool(setting, hosts=hosts)] if setting and not name else found


def announceable(addresses: Iterable[str], snapshot: Snapshot, setting: Spans) -> Spans:
    """Return the spans of all pools, and of those `addresses` that are a Service's own."""
    holders = (s for ip in addresses for s in snapshot.indexed(Service, "external", ip))
    own = map(_span_of, filter(None, map(own_address, holders)))
    return sum(map(spans_of, snapshot.list(IPAddressPool)), (*setting, *own))


def _span_of(ip: str) -> tuple[int, int]:
    number = int(ip_address(ip))
    return number, number + 1


def covered(advertisement: L2Advertisement, snapshot: Snapshot) -> list[IPAddressPool]:
    names = advertisement.spec.ip_address_pools
    selectors = advertisement.spec.ip_address_pool_selectors
    return [
        pool
        for pool in snapshot.list(IPAddressPool)
        if pool.key.name in names or _selected(selectors, pool) or not (names or selectors)
    ]


def selected_nodes(advertisement: L2Advertisement, snapshot: Snapshot) -> frozenset[str]:
    selectors = advertisement.spec.node_selectors or (LabelSelector(),)
    return frozenset(n.key.name for n in snapshot.list(Node) if _selected(selectors, n))


def allowed_nodes(ip: str, able: frozenset[str], snapshot: Snapshot) -> frozenset[str]:
    """Return those of `able` that may announce the address: all, unless advertisements cover it."""
    allowed = [
        selected_nodes(advertisement, snapshot)
        for advertisement in snapshot.list(L2Advertisement)
        if any(ip in Pool(spans_of(pool)) for pool in covered(advertisement, snapshot))
    ]
    return able & frozenset[str]().union(*allowed) if allowed else able


def _rank(pool: IPAddressPool) -> tuple[bool, float, str]:
    """As in MetalLB, a pool that is kept for some Services comes before those for everybody."""
    only = pool.spec.service_allocation
    return only is None, (only.priority if only else None) or float("inf"), pool.key.name


def _serves(pool: IPAddressPool, service: Service, snapshot: Snapshot) -> bool:
    if (only := pool.spec.service_allocation) is None:
        return True
    if only.service_selectors and not _selected(only.service_selectors, service):
        return False
    if service.key.namespace in only.namespaces or not (
        only.namespaces or only.namespace_selectors
    ):
        return True
    namespace = snapshot.get(Namespace, "", service.key.namespace)
    return namespace is not None and _selected(only.namespace_selectors, namespace)


def _selected(selectors: Iterable[LabelSelector], obj: Object) -> bool:
    return any(matches(selector, obj.metadata.labels) for selector in selectors)
