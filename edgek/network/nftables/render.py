"""Turns Services and EndpointSlices into ports, and changed ports into map elements. Pure.

A `Port` is something that clients connect to. Its `key` has 12 bytes: address (0.0.0.0 for a
NodePort), protocol and port. Its `targets` are sorted endpoints of 8 bytes each. Its `draining`
endpoints keep their connections but get no new ones. Bytes are used instead of objects so that
30,000 ports fit on a small machine.

Ready endpoints are used, or terminating ones that still serve if none is ready. A Local traffic
policy limits them to this node. IPv4 and IPv6 share a port, except that an external IPv6 address
has its own under its surrogate.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from ipaddress import (
    IPv4Address,
    IPv4Network,
    IPv6Address,
    IPv6Network,
    collapse_addresses,
    ip_network,
)

from edgek.api.apps import Endpoint, EndpointSlice
from edgek.api.core import Service, ServicePort, ServiceSpec
from edgek.api.kinds.hostports import ANY, HostPort
from edgek.api.kinds.service import (
    AFFINITY_S,
    held_addresses,
    ip_families,
    own_address,
    source_ranges,
    source_ranges_problem,
    unenforced_restriction,
)
from edgek.api.machinery.dualstack import IPV6, origin
from edgek.api.pod import Pod
from edgek.network.nftables.balancing import Hold, SourceGuard, chain_id, chain_of, hold_chain_id
from edgek.network.nftables.expressions import (
    AFFINE,
    ENDPOINTS,
    IPV4_PORTS,
    MAPS,
    NODE_PORT_ADDRESS,
    REFUSED,
    RELAY_ADDRESS,
    SERVICES,
    SOURCES,
    SOURCES6,
    TCP,
    UDP,
)
from edgek.network.nftables.headers import surrogate
from edgek.util.classes import evolve, field, frozen

ENDPOINTS_MAX = 1024  # of one port; each count in use costs a chain. More: the first 1,024 serve
PROTOCOLS = {"TCP": TCP, "UDP": UDP}
NODE_PORT_TYPES = ("NodePort", "LoadBalancer")
DNS_PORT = 53
TARGET_BYTES = 8
_NOBODY = ("0.0.0.0/32",)  # source ranges that have no client

Element = tuple[bytes, bytes]
Live = Callable[[str], bool]  # node name -> whether it is there, as this node believes
_HOST_U32 = struct.Struct("=I")


@frozen
class Port:
    key: bytes
    targets: bytes
    draining: bytes = b""
    affinity_s: int = 0  # how long a client's connections go to one endpoint; 0: no affinity
    sources: bytes = b""  # clients that are served, each from and to; b"": everybody
    external: bytes = b""  # the IPv6 address (16 bytes) that the key's stands for; b"": none
    ipv4_only: bool = False  # of a NodePort: it is none at this host's IPv6 addresses
    hold: Hold = Hold.NONE  # of a port without targets
    ipv6_sources: bytes = b""  # of a NodePort, whose `sources` are those of IPv4

    @property
    def chain_id(self) -> int:
        """The id of its balancing chain, or 0 if it refuses connections."""
        guard = SourceGuard.NONE
        if self.sources:
            guard = (
                SourceGuard.NODE_PORT
                if self.key.startswith(NODE_PORT_ADDRESS)
                else SourceGuard.ADDRESS
            )
        if self.hold:
            return hold_chain_id(self.hold, guard)
        count = len(self.targets) // TARGET_BYTES
        return chain_id(count, self.affinity_s, guard) if count else 0


@frozen
class Changes:
    """One transaction, by map name; deletes come before adds. `counts` are the chain ids that must
    exist, `stale` the UDP flows to delete, and `unlearn` says that affinity entries may be stale.
    """

    add: Mapping[str, Sequence[Element]] = field(factory=dict)
    delete: Mapping[str, Sequence[bytes]] = field(factory=dict)
    counts: frozenset[int] = frozenset()
    stale: frozenset[Stale] = frozenset()
    unlearn: bool = False

    def __bool__(self) -> bool:
        return any(self.add.values()) or any(self.delete.values())


@frozen
class Stale:
    """UDP flows to the port `key` that go to `target`; to nobody (never translated) if b""."""

    key: bytes
    target: bytes


# --- objects -> ports ----------------------------------------------------------------------------


@frozen
class NodeLocation:
    """The location of this node, for topology-aware Services, and the cluster's IPv6 prefix."""

    node: str = ""
    zone_of: Callable[[str], str] = lambda node: ""  # "": in none
    ipv6_prefix: str = ""


def ports_of(
    service: Service,
    slices: Iterable[EndpointSlice],
    live: Live | None = None,
    here: NodeLocation = NodeLocation(),  # noqa: B008
    hold: Hold = Hold.NONE,
) -> tuple[Port, ...]:
    """The Service's ports, VIPs first. Empty for a headless Service and before its allocation.
    `live`: whether a node is there; endpoints of one that is not are left out, whatever their
    conditions say: those were written before it went. With `hold`, new connections wait for a ready
    endpoint instead of going to one that is terminating."""
    spec = service.spec
    vip = _of_cluster(spec.cluster_ip or "", here.ipv6_prefix)
    if vip is None or spec.type == "ExternalName":
        return ()
    usable = _one_family(slices)
    ranges = _NOBODY if unenforced_restriction(service) else source_ranges(service)
    vips: list[Port] = []
    nodes: list[Port] = []
    for port in spec.ports:
        protocol = PROTOCOLS.get(port.protocol or "TCP")
        if protocol is None:
            continue
        found = _serving(port, usable, live, here.ipv6_prefix)
        near = spec.traffic_distribution
        inside = (*_targets(found, spec.internal_traffic_policy, near, here), affinity_s(spec))
        behind = (*_targets(found, spec.external_traffic_policy, near, here), affinity_s(spec))
        vips.append(Port(port_key(vip, protocol, port.port), *inside))
        if port.node_port and spec.type in NODE_PORT_TYPES:
            key = port_key(NODE_PORT_ADDRESS, protocol, port.node_port)
            node = Port(key, *behind, sources_of(ranges, bytes(4)))
            if IPV6 in ip_families(spec):
                nodes.append(evolve(node, ipv6_sources=sources_of(ranges, bytes(16))))
            else:
                nodes.append(evolve(node, ipv4_only=True))
        outside = [*filter(None, map(raw, external_addresses(service)))]
        # Without an endpoint here the packet goes on, to the host that carries the address.
        if behind[0] or hold or not is_local(service):
            vips += (
                _outside(ip, protocol, port.port, *behind, sources_of(ranges, ip)) for ip in outside
            )
        vips += (
            _outside(ip, protocol, port.port, *behind, sources_of(ranges, ip))
            for ip in filter(None, map(raw, dict.fromkeys(spec.external_ips)))
            if ip not in (vip, *outside) and (len(ip) == 4 or IPV6 in ip_families(spec))
        )
    if hold:
        return tuple(
            evolve(p, targets=b"", draining=p.targets + p.draining, hold=hold)
            for p in (*vips, *nodes)
        )
    return (*vips, *nodes)


def _outside(
    ip: bytes,
    protocol: int,
    port: int,
    targets: bytes,
    draining: bytes = b"",
    affinity_s: int = 0,
    sources: bytes = b"",
) -> Port:
    """At an address of either family that is none of the cluster's."""
    own, external = (ip, b"") if len(ip) == 4 else (surrogate(ip), ip)
    key = port_key(own, protocol, port)
    return Port(key, targets, draining, affinity_s, sources, external=external)


def _one_family(slices: Iterable[EndpointSlice]) -> list[EndpointSlice]:
    """Those of IPv4, if there are any: where there are both, they say the same."""
    by_type: dict[str, list[EndpointSlice]] = {"IPv4": [], "IPv6": []}
    for slice_ in slices:
        by_type.setdefault(slice_.address_type, []).append(slice_)
    return by_type["IPv4"] or by_type["IPv6"]


def affinity_s(spec: ServiceSpec) -> int:
    """How long a client stays with its endpoint; 0: each connection picks one anew."""
    if spec.session_affinity != "ClientIP":
        return 0
    config = spec.session_affinity_config
    said = config.client_ip.timeout_seconds if config and config.client_ip else None
    return said or AFFINITY_S


def sources_of(ranges: tuple[str, ...], address: bytes) -> bytes:
    """Return the disjoint client ranges that may use this address. If one is invalid, or all are of
    the other family, return the unspecified address, which matches no client."""
    if not ranges:
        return b""
    valid = () if source_ranges_problem(ranges) else ranges
    blocks = [ip_network(b.strip(), strict=False) for b in valid]
    merged: Iterable[IPv4Network | IPv6Network]
    if len(address) == 4:
        merged = collapse_addresses(b for b in blocks if isinstance(b, IPv4Network))
    else:
        merged = collapse_addresses(b for b in blocks if isinstance(b, IPv6Network))
    ends = sorted((b.network_address.packed, b.broadcast_address.packed) for b in merged)
    return b"".join(first + last for first, last in ends) or bytes(2 * len(address))


def external_addresses(service: Service) -> tuple[str, ...]:
    """What the world outside connects to; () unless it is a LoadBalancer that has any."""
    return held_addresses(service) if service.spec.type == "LoadBalancer" else ()


def is_local(service: Service) -> bool:
    """Whether what comes from outside goes only to endpoints of the host that it comes to."""
    return service.spec.external_traffic_policy == "Local"


def follows_pods(service: Service) -> bool:
    """Whether a host with an endpoint announces its address, so that pods see their clients'."""
    return is_local(service) or bool(own_address(service))


def ready_nodes(slices: Iterable[EndpointSlice], live: Live | None = None) -> frozenset[str]:
    nodes = {e.node_name for s in slices for e in s.endpoints if e.conditions.ready is not False}
    return frozenset(n for n in nodes if n and (live is None or live(n)))


def node_ports(service: Service) -> Iterator[tuple[int, int]]:
    """(protocol, port) of each NodePort it has."""
    for port in service.spec.ports:
        protocol = PROTOCOLS.get(port.protocol or "TCP")
        if port.node_port and protocol is not None and service.spec.type in NODE_PORT_TYPES:
            yield protocol, port.node_port


def pod_ports(pod: Pod, given: Iterable[HostPort]) -> tuple[Port, ...]:
    """Ports of this host that one of its pods has taken: each is a Service with one endpoint."""
    address = packed(pod.status.pod_ip or "")
    return _host_ports(address, given) if address is not None else ()


def relay_port(port: HostPort, gateway: str, relay: int) -> Port:
    """Return the port that leads the IPv6 clients of a host port to a port of the gateway."""
    at = RELAY_ADDRESS if port.address == ANY else IPv6Address(port.address).packed
    return _outside(at, TCP, port.port, target(IPv4Address(gateway).packed, relay))


def _host_ports(address: bytes, given: Iterable[HostPort]) -> tuple[Port, ...]:
    return tuple(
        _outside(at, PROTOCOLS[p.protocol], p.port, target(address, p.container_port))
        for p in given
        if (at := raw(p.address)) is not None
    )


def dns_ports(dns_ip: str, gateway: str, dns_port: int) -> tuple[Port, ...]:
    """The DNS address as a Service with one endpoint: this node's own resolver."""
    vip, server = packed(dns_ip), packed(gateway)
    if vip is None or server is None:
        return ()
    to = target(server, dns_port)
    return tuple(Port(port_key(vip, p, DNS_PORT), to) for p in (UDP, TCP))


def api_ports(address: str, number: int, gateway: str, api_port: int) -> tuple[Port, ...]:
    """Return the port of the `kubernetes` Service, which leads to this node's own API."""
    vip, server = packed(address), packed(gateway)
    if vip is None or server is None:
        return ()
    return (Port(port_key(vip, TCP, number), target(server, api_port)),)


def ingress_ports(
    gateway: str, http_port: int, https_port: int, given: Iterable[HostPort]
) -> tuple[Port, ...]:
    """Return the ports that lead to the Ingress proxy: the host's, and 80 and 443 of `gateway`."""
    proxy = packed(gateway)
    own = HostPort(80, "TCP", gateway, http_port), HostPort(443, "TCP", gateway, https_port)
    return _host_ports(proxy, (*own, *given)) if proxy is not None else ()


def hairpins(addresses: Iterable[str], gateway: str) -> dict[bytes, bytes]:
    """For each of this node's pods: a packet from it to itself leaves as the gateway's."""
    source = packed(gateway)
    if source is None:
        return {}
    pods = (packed(a) for a in addresses)
    return {p + p: source for p in pods if p is not None}


@frozen
class _Serving:
    """Targets that take connections, and the node of each."""

    ready: Mapping[bytes, str]
    ending: Mapping[bytes, str]


def _serving(
    port: ServicePort, slices: Sequence[EndpointSlice], live: Live | None, ipv6_prefix: str
) -> _Serving:
    ready: dict[bytes, str] = {}
    ending: dict[bytes, str] = {}
    for endpoint, number in _endpoints(port, slices):
        node = endpoint.node_name or ""
        if live is not None and node and not live(node):
            continue
        address = _of_cluster(endpoint.addresses[0], ipv6_prefix) if endpoint.addresses else None
        if address is None:
            continue
        conditions = endpoint.conditions
        if conditions.ready is not False and not conditions.terminating:
            ready[target(address, number)] = node
        elif conditions.ready or conditions.serving:
            ending[target(address, number)] = node
    return _Serving(ready, ending)


def _targets(
    found: _Serving, policy: str | None, distribution: str | None, here: NodeLocation
) -> tuple[bytes, bytes]:
    """Where new connections go, and who else keeps those it has."""
    ready, ending = found.ready, found.ending
    if policy == "Local":
        ready = {t: node for t, node in ready.items() if node == here.node}
        ending = {t: node for t, node in ending.items() if node == here.node}
    if not ready:
        return b"".join(sorted(ending)[:ENDPOINTS_MAX]), b""
    chosen = _nearest(ready, here, distribution) if distribution else ready
    rest = {*ready, *ending} - {*chosen}
    return b"".join(sorted(chosen)[:ENDPOINTS_MAX]), b"".join(sorted(rest))


def _nearest(
    ready: Mapping[bytes, str], here: NodeLocation, distribution: str
) -> Collection[bytes]:
    """Those of this node, if that is preferred, else those of its zone, else all."""
    same_node = [t for t, node in ready.items() if node == here.node]
    if same_node and distribution == "PreferSameNode":
        return same_node
    zone = here.zone_of(here.node)
    same_zone = [t for t, node in ready.items() if zone and here.zone_of(node) == zone]
    return same_zone or ready.keys()


def _endpoints(
    port: ServicePort, slices: Sequence[EndpointSlice]
) -> Iterator[tuple[Endpoint, int]]:
    wanted = (port.name or "", port.protocol or "TCP")
    for slice_ in slices:
        for p in slice_.ports:
            if (p.name or "", p.protocol or "TCP") == wanted and p.port:
                for endpoint in slice_.endpoints:
                    yield endpoint, p.port
                break


def port_key(address: bytes, protocol: int, port: int) -> bytes:
    return address + bytes((protocol, 0, 0, 0, port >> 8, port & 0xFF, 0, 0))


def target(address: bytes, port: int) -> bytes:
    return address + bytes((port >> 8, port & 0xFF, 0, 0))


def packed(address: str) -> bytes | None:
    """Four bytes; None for anything that is no IPv4 address ("None", "", IPv6)."""
    try:
        raw = bytes(map(int, address.split(".")))
    except ValueError:
        return None
    return raw if len(raw) == 4 else None


def raw(address: str) -> bytes | None:
    """Four bytes or, for IPv6, sixteen; None for anything else."""
    try:
        return packed(address) if ":" not in address else IPv6Address(address).packed
    except ValueError:
        return None


def _of_cluster(address: str, ipv6_prefix: str) -> bytes | None:
    """Like `packed`, but maps an IPv6 address of the cluster to its IPv4 address."""
    return packed(address) if ":" not in address else packed(origin(ipv6_prefix, address))


# --- ports -> elements ---------------------------------------------------------------------------


def elements(port: Port) -> Iterator[tuple[str, bytes, bytes]]:
    """(map, key, data) of one port. `counts` is not here: it belongs to all ports together."""
    key, targets = port.key, port.targets
    if port.ipv4_only:
        yield IPV4_PORTS.name, key, b""
    if port.chain_id:
        yield SERVICES.name, key, service_data(port.chain_id)
        name, before = (AFFINE.name, slot(0)) if port.affinity_s else (ENDPOINTS.name, b"")
        for n in range(len(targets) // TARGET_BYTES):
            at = n * TARGET_BYTES
            yield name, key + slot(n), before + targets[at : at + TARGET_BYTES]
        yield from _source_elements(key, port.sources, 16 if port.external else 4)
        yield from _source_elements(key, port.ipv6_sources, 16)
    elif key.startswith(NODE_PORT_ADDRESS):
        yield REFUSED.name, key, b""


def _source_elements(key: bytes, sources: bytes, size: int) -> Iterator[tuple[str, bytes, bytes]]:
    clients = SOURCES6 if size == 16 else SOURCES
    for at in range(0, len(sources), 2 * size):
        first, last = sources[at : at + size], sources[at + size : at + 2 * size]
        yield clients.name, key + first + key + last, b""


def count_element(chain_id: int) -> Element:
    return slot(chain_id), chain_of(chain_id).encode()


def service_data(chain_id: int) -> bytes:
    return slot(0) + slot(chain_id)


def slot(n: int) -> bytes:
    """A count or slot as `numgen` and the kernel's own registers have it: host-endian."""
    return _HOST_U32.pack(n)


def changes(moved: Iterable[tuple[Port | None, Port | None]]) -> Changes:
    """What turns the old ports into the new ones. Each pair is one key: (was, shall be)."""
    add: dict[str, list[Element]] = {m.name: [] for m in MAPS}
    delete: dict[str, list[bytes]] = {m.name: [] for m in MAPS}
    counts: set[int] = set()
    stale: set[Stale] = set()
    unlearn = False
    for old, new in moved:
        was = _by_key(old)
        shall = _by_key(new)
        for place, data in was.items():
            if shall.get(place) != data:
                delete[place[0]].append(place[1])
        for place, data in shall.items():
            if was.get(place) != data:
                add[place[0]].append((place[1], data))
        if new is not None and new.chain_id:
            counts.add(new.chain_id)
        stale |= stale_flows(old, new)
        unlearn = unlearn or _leaves_clients(old, new)
    return Changes(add, delete, frozenset(counts), frozenset(stale), unlearn)


def _leaves_clients(old: Port | None, new: Port | None) -> bool:
    """Whether a client may be remembered with an endpoint that is no more."""
    if old is None or not old.affinity_s:
        return False
    return new is None or not new.affinity_s or not split(old.targets) <= split(new.targets)


def _by_key(port: Port | None) -> dict[tuple[str, bytes], bytes]:
    return {(m, k): v for m, k, v in elements(port)} if port else {}


def stale_flows(old: Port | None, new: Port | None) -> set[Stale]:
    """UDP has no end: a flow follows its first packet's translation for ever. Flows to targets
    that are gone, and flows that began while there was none, must be forgotten."""
    port = new or old
    if port is None or port.key[4] != UDP:
        return set()
    was = split(old.targets + old.draining) if old else set()
    now = split(new.targets + new.draining) if new else set()
    found = {Stale(port.key, gone) for gone in was - now}
    if now and not (old and old.targets):
        found.add(Stale(port.key, b""))
    return found


def split(targets: bytes) -> set[bytes]:
    return {targets[i : i + TARGET_BYTES] for i in range(0, len(targets), TARGET_BYTES)}


def counts_map(counts: Iterable[int]) -> dict[bytes, bytes]:
    """Return the elements of `counts` for these chain ids."""
    return dict(count_element(k) for k in counts)
