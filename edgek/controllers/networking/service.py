"""Allocates unique cluster IPs, node ports and LoadBalancer addresses to Services.

An address is in use if a Service in the snapshot holds it or another worker is committing it
(`InFlight`). The allocation register is committed before the address is used, so a crash cannot
cause a duplicate. The address becomes free when the Service's tombstone is written.

Each node allocates from its own Member's blocks (`ipam/delegation.py`), so two nodes never choose
the same address. The search starts at a position derived from the Service's uid. This avoids
reusing a just-released address, which stale caches and connections may still point to. The low band
is left for user-specified addresses, as in Kubernetes (KEP-3070).

A user may specify any address in the range. If it is invalid or taken, the Service gets another and
a Warning Event says why. If two Services claim one address, as can happen in a partition, the older
keeps it.

External addresses come from pools (`network/addresses/pools.py`), which are too small to divide.
The node responsible for a Service takes the first free one that no other Service asks for. Here
too, the older Service wins a conflict. A Service that asks for an address gets no other in its
place, and `shared_addresses.py` says when several may have the same one.

Only IPv4 cluster IPs are allocated. A Service's IPv6 address is derived from the IPv4 one
(`api/machinery/dualstack.py`), so one range serves both families. External addresses are not
paired: a Service gets one for each of its families, if the pool has any.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import IPv4Address
from typing import cast

from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Service, ServicePort
from edgek.api.kinds.addresspool import IPAddressPool
from edgek.api.kinds.service import (
    MOVE_ADDRESS,
    has_node_ports,
    held_addresses,
    ip_families,
    requested_addresses,
)
from edgek.api.machinery.dualstack import DUAL, FAMILIES, IPV4, family, ipv4_of, ipv6_of, origin
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Allocate, Write
from edgek.config import Config
from edgek.controllers.admission.steps.service_addresses import HEADLESS, service_range
from edgek.controllers.ipam.delegation import (
    RECOVERY_RETRY_S,
    InFlight,
    MemberSelf,
    PendingAllocations,
    own_blocks,
)
from edgek.controllers.networking.shared_addresses import (
    awaits_consent,
    conflict,
    obstacle,
    partners,
    seniority,
    ungranted,
)
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.types import DONE, Controller, MapToKeys, Notice, Result
from edgek.network.addresses.blocks import Spans, address_spans, clip, port_spans, service_spans
from edgek.network.addresses.pools import Pool, named_pool, pools_for
from edgek.util.classes import evolve, field, frozen

EXHAUSTED_RETRY_S = 30.0  # polled, because a freed address does not requeue waiting Services


@frozen
class Ranges:
    """The allocatable ranges. Addresses are integers, and both ends are included."""

    first: int
    last: int
    dns: int
    port_min: int
    port_max: int
    pool: Spans = ()  # lb_pool
    prefix: str = ""  # of the cluster's IPv6 addresses; "": it has none
    own: Spans = field()  # addresses that this node may choose, within first..last
    own_ports: Spans = field()

    @own.default
    def _all(self) -> Spans:
        return ((self.first, self.last + 1),)

    @own_ports.default
    def _all_ports(self) -> Spans:
        return ((self.port_min, self.port_max + 1),)

    def within(self, held: AddressBlocks) -> Ranges:
        """The same ranges, for a node that owns these blocks."""
        return evolve(
            self,
            own=clip(service_spans(held), self.first, self.last + 1),
            own_ports=clip(port_spans(held), self.port_min, self.port_max + 1),
        )

    def used_up(self, what: str, range_: str) -> str:
        """Return the message for an exhausted range, with advice if this node owns only a part."""
        owns_all = (self.own, self.own_ports) == (self._all(), self._all_ports())
        if owns_all:
            return f"every {what} of the {range_} range is in use"
        held = self.own if what == "address" else self.own_ports
        count = sum(end - first for first, end in held)
        return (
            f"every {what} of the {range_} range that this node owns ({count}) is in use: "
            "delete Services, or remove nodes that are gone (`edgek node remove NAME`)"
        )

    def valid(self, ip: str) -> bool:
        """Return whether the address, IPv4 or IPv6, is valid for this range."""
        try:
            number = int(IPv4Address(origin(self.prefix, ip) or ip))
        except ValueError:
            return False
        return self.first <= number <= self.last and number != self.dns

    def candidates(self, seed: str) -> Iterator[str]:
        size = self.last - self.first + 1
        band = min(max(16, size // 16), 256)
        for number in _walk(self.own, self.first + band, seed):
            if number != self.dns:
                yield str(IPv4Address(number))

    def port_candidates(self, seed: str) -> Iterator[int]:
        size = self.port_max - self.port_min + 1
        band = min(max(16, size // 32), 128)
        yield from _walk(self.own_ports, self.port_min + band, seed)


INGRESS = "status.loadBalancer.ingress"


def ranges(config: Config) -> Ranges:
    first, last, dns = service_range(config)
    return Ranges(
        first=first,
        last=last,
        dns=dns,
        port_min=config.node_port_min,
        port_max=config.node_port_max,
        pool=address_spans(config.lb_pool),
        prefix=config.ipv6_prefix,
    )


def make(
    config: Config, me: MemberSelf | None = None, allocations: PendingAllocations | None = None
) -> Controller:
    """Build the controller. Without `me` and `allocations`, this node owns every address.

    Both must be the objects that member admission uses.
    """
    pending = allocations if allocations is not None else PendingAllocations()
    in_flight = pending.chosen
    every = ranges(config)

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        in_flight.pop(key, None)  # its last commit is in the snapshot, or was refused
        _forget_committed(in_flight, snapshot)
        service = snapshot.get(Service, key.namespace, key.name)
        if service is None or service.metadata.deletion_timestamp is not None:
            return DONE
        if pending.recovering():
            return Result(requeue_after_s=RECOVERY_RETRY_S)
        held = own_blocks(snapshot, config, me, pending)
        given = every if me is None else every.within(held or AddressBlocks())
        result = allocate(service, snapshot, given, in_flight)
        if result.requeue_after_s is not None and pending.on_exhausted is not None:
            pending.on_exhausted()
        if result.writes:
            in_flight[key] = _values(result.writes[0])
        return result

    def of_member(member: Member, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """Requeue the Services that wait for an address when our blocks change."""
        if me is not None and member.metadata.name == me.name:
            yield from (s.key for s in snapshot.list(Service) if ungranted(s) or _waits(s))

    watches: dict[type[Object], MapToKeys] = {
        Service: _rivals,
        Member: of_member,
        IPAddressPool: _balancers,
    }
    return Controller(name="service", reconcile=reconcile, watches=watches, workers=8)


def _balancers(_pool: IPAddressPool, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (s.key for s in snapshot.list(Service) if s.spec.type == "LoadBalancer")


def _waits(service: Service) -> bool:
    return not service.spec.cluster_ip and service.spec.type != "ExternalName"


def _forget_committed(in_flight: InFlight, snapshot: Snapshot) -> None:
    """Forget pending allocations that the snapshot now shows or whose Service is gone."""
    for key, values in list(in_flight.items()):
        service = snapshot.get(Service, key.namespace, key.name)
        if service is None or values <= _shown(service):
            del in_flight[key]


def _shown(service: Service) -> set[object]:
    outside = (i.ip for i in service.status.load_balancer.ingress)
    ports = (port.node_port for port in service.spec.ports)
    return {ipv4_of(service.spec.cluster_ip or ""), *outside, *ports}


def _values(write: Write) -> frozenset[object]:
    """The addresses (IPv4) and port numbers of an allocation."""
    assert isinstance(write, Allocate)
    outside = (i["ip"] for i in cast("list[dict[str, str]]", write.fields.get(INGRESS) or []))
    address = ipv4_of(cast("str | None", write.fields.get("spec.clusterIP")) or "")
    ports = (v for v in write.fields.values() if isinstance(v, int))
    return frozenset(filter(None, (address, *outside, *ports)))


def _rivals(service: Service, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Map a Service to itself and to the Services that claim one of its addresses."""
    yield service.key
    yield from (other.key for other in partners(service, snapshot))
    if service.spec.cluster_ip:
        for other in snapshot.indexed(Service, "address", ipv4_of(service.spec.cluster_ip)):
            yield other.key
    for outside in service.status.load_balancer.ingress:
        for index in ("external", "requested"):
            yield from (other.key for other in snapshot.indexed(Service, index, outside.ip or ""))
    for port in service.spec.ports:
        if port.node_port:
            for other in snapshot.indexed(Service, "nodePort", _slot(port, port.node_port)):
                yield other.key


def allocate(
    service: Service, snapshot: Snapshot, given: Ranges, in_flight: InFlight | None = None
) -> Result:
    """Allocate what the Service lacks. `in_flight` holds other reconciles' uncommitted choices."""
    taken = frozenset(v for values in (in_flight or {}).values() for v in values)
    out = Allocation(service, snapshot, given, taken)
    out.cluster_ip()
    out.node_ports()
    out.external()
    writes = (Allocate(service.key, out.fields, uid=service.metadata.uid),) if out.fields else ()
    retry_s = EXHAUSTED_RETRY_S if out.exhausted else None
    return Result(writes=writes, notices=tuple(out.notices), requeue_after_s=retry_s)


@frozen
class Allocation:
    """The fields to allocate for one Service, and the Events to record about them."""

    service: Service
    snapshot: Snapshot
    given: Ranges
    taken: frozenset[object] = frozenset()  # in flight: not in the snapshot yet
    fields: dict[str, object] = field(factory=dict)
    notices: list[Notice] = field(factory=list)
    exhausted: list[str] = field(factory=list)
    pools: list[Pool] = field(factory=list)

    def cluster_ip(self) -> None:
        spec = self.service.spec
        if spec.type == "ExternalName":  # a name in DNS and nothing else
            had = {
                "spec.clusterIP": spec.cluster_ip,
                "spec.clusterIPs": spec.cluster_ips,
                "spec.ipFamilies": spec.ip_families,
            }
            self.fields.update({path: None for path, value in had.items() if value})
            return
        ip = self._valid_ip() or self._free_ip()
        if ip is None:
            self._out_of("ClusterIP", self.given.used_up("address", "Service"))
            return
        families = self.families()
        ips = (ip,) if ip == HEADLESS else tuple(self._of_family(f, ip) for f in families)
        if (spec.cluster_ip, spec.cluster_ips) != (ips[0], ips):
            self.fields["spec.clusterIP"] = ips[0]
            self.fields["spec.clusterIPs"] = [*ips]
        if families != (spec.ip_families or (IPV4,)):
            self.fields["spec.ipFamilies"] = [*families]

    def families(self) -> tuple[str, ...]:
        """Return the primary IP family, followed by the other if the policy is dual-stack."""
        if not self.given.prefix:
            return (IPV4,)
        first = ip_families(self.service.spec)[0]
        both = self.service.spec.ip_family_policy in DUAL
        return (first, *(f for f in FAMILIES if both and f != first))

    def _of_family(self, family: str, ip: str) -> str:
        """Return the address of that family from the IPv4/IPv6 pair that `ip` belongs to."""
        return ipv4_of(ip) if family == IPV4 else ipv6_of(self.given.prefix, ipv4_of(ip))

    def _valid_ip(self) -> str | None:
        """Return the current or requested clusterIP (even "None"), unless it must be replaced."""
        ip = self.service.spec.cluster_ip
        problem = self.address_problem(ip) if ip and ip != HEADLESS else None
        if problem is not None:
            self._warn("ClusterIPNotAllocated", problem)
            return None
        return ip

    def _free_ip(self) -> str | None:
        seed = self.service.metadata.uid or str(self.service.key)
        return next((c for c in self.given.candidates(seed) if self._address_free(c)), None)

    def node_ports(self) -> None:
        wanted = has_node_ports(self.service)
        taken: dict[str, int] = {}  # "TCP/30080" -> index of the port that has it
        chosen: dict[int, int] = {}  # index -> number
        for index, port in enumerate(self.service.spec.ports):
            number = port.node_port
            if number and wanted:
                problem = self.port_problem(port, number, taken)
                if problem is None:
                    taken[_slot(port, number)] = index
                    chosen[index] = number
                else:
                    self._warn("NodePortNotAllocated", problem)
            elif number:
                self.fields[f"spec.ports.{index}.nodePort"] = None
        if not wanted:
            return
        for index, port in enumerate(self.service.spec.ports):
            if index not in chosen:
                self._choose(index, port, taken, chosen)

    def _choose(
        self, index: int, port: ServicePort, taken: dict[str, int], chosen: dict[int, int]
    ) -> None:
        twins = [
            chosen[i]
            for i, other in enumerate(self.service.spec.ports)
            if i in chosen and other.port == port.port and _protocol(other) != _protocol(port)
        ]
        seed = f"{self.service.metadata.uid}/{index}"
        for number in (*twins, *self.given.port_candidates(seed)):
            slot = _slot(port, number)
            free = number not in self.taken and not self._holders("nodePort", slot)
            if slot not in taken and free:
                taken[slot] = index
                chosen[index] = number
                self.fields[f"spec.ports.{index}.nodePort"] = number
                return
        self._out_of("NodePort", self.given.used_up("port", "NodePort"))

    def external(self) -> None:
        """Return the external addresses. An existing one is kept even if outside our pool."""
        have = held_addresses(self.service)
        found: tuple[str, ...] = ()
        if self.service.spec.type == "LoadBalancer":
            self.pools.extend(pools_for(self.service, self.snapshot, self.given.pool))
            requested = {family(ip): ip for ip in requested_addresses(self.service)}
            families = self._families_outside(have)
            for ip in (ip for of, ip in requested.items() if of not in families):
                self._refuse(f"the Service or {self._source()} lacks the IP family of address {ip}")
            misfit = bool(requested) and requested.keys().isdisjoint(families)
            wanted = (self._external_of(f, requested.get(f), only_held=misfit) for f in families)
            found = tuple(ip for ip in wanted if ip)
            if not families:
                none = "lb_pool is not set"
                if self.snapshot.list(IPAddressPool):
                    none = "no pool serves this Service"
                self._out_of("LoadBalancer", none)
        if found != have:
            self.fields[INGRESS] = [{"ip": ip} for ip in found] or None

    def _families_outside(self, have: tuple[str, ...]) -> tuple[str, ...]:
        """Return those of the Service's families for which external addresses exist.

        If there are none, use the family that is available, since pods answer on either.
        """
        asked = requested_addresses(self.service)
        pools = (p for p in self.pools if p.automatic or any(ip in p for ip in asked))
        there = {*map(family, have), *(of for pool in pools for of in pool.families())}
        own = tuple(f for f in self.families() if f in there)
        return own or tuple(f for f in FAMILIES if f in there)[:1]

    def _external_of(self, of: str, asked: str | None, *, only_held: bool) -> str | None:
        """Return that family's requested address, else the current one. Only a Service that asks
        for none gets a new one of edgek's choice."""
        held = next((ip for ip in held_addresses(self.service) if family(ip) == of), None)
        may_move = MOVE_ADDRESS in self.service.metadata.annotations and not (asked or only_held)
        if held and may_move and not self._offered(held) and (new := self._new_external(of)):
            return new
        stays = asked and awaits_consent(self.service, asked, self.snapshot)
        for ip in filter(None, dict.fromkeys((None if stays else asked, held))):
            if not (problem := self._external_problem(ip)):
                return ip
            self._refuse(f"{ip} {problem}")
        return None if asked or only_held else self._new_external(of)

    def _new_external(self, of: str) -> str | None:
        """Return the address of a Service with the same sharing key, or else the next free one."""
        service = self.service
        for other in partners(service, self.snapshot):
            if conflict(service, other, ""):
                continue
            theirs = (*held_addresses(other), *requested_addresses(other))
            if not theirs and seniority(other) < seniority(service):
                return None  # The older one chooses, and its allocation requeues this one.
            for ip in (ip for ip in theirs if family(ip) == of):
                namespaces = {s.key.namespace for s in self._holders("external", ip)}
                ours = namespaces <= {service.key.namespace} and self._offered(ip)
                if ours and not self._external_problem(ip):
                    return ip
        offered = (ip for pool in self.pools if pool.automatic for ip in pool.addresses(of))
        free = filter(self._external_free, offered)
        found = next((c for c in free if not self._holders("requested", c)), None)
        if found is None:
            self._out_of("LoadBalancer", f"every {of} address of {self._source()} is in use")
        return found

    def _external_problem(self, ip: str) -> str:
        """Why this Service cannot have that external address, or ""."""
        if ip not in held_addresses(self.service) and not self._offered(ip):
            return f"is not an address of {self._source()}"
        return obstacle(self.service, ip, self.snapshot)

    def _offered(self, ip: str) -> bool:
        return any(ip in pool for pool in self.pools)

    def _source(self) -> str:
        if name := named_pool(self.service, self.snapshot):
            return f"IPAddressPool {name!a}"
        return "its pools" if self.snapshot.list(IPAddressPool) else "lb_pool"

    def _refuse(self, message: str) -> None:
        self.notices.append(Notice(self.service, "Warning", "LoadBalancerNotAllocated", message))

    def _external_free(self, ip: str) -> bool:
        return ip not in self.taken and not self._holders("external", ip)

    def address_problem(self, ip: str) -> str | None:
        """Why this Service cannot have that clusterIP, or None."""
        if not self.given.valid(ip):
            return f"clusterIP {ip} is reserved or outside the Service range, set by service_cidr"
        older = self._older_holder("address", ipv4_of(ip))
        return f"clusterIP {ip} belongs to {self._title(older)}" if older else None

    def port_problem(self, port: ServicePort, number: int, taken: dict[str, int]) -> str | None:
        """Return why it cannot have that nodePort, or None. `taken` holds its other ports."""
        slot = _slot(port, number)
        low, high = self.given.port_min, self.given.port_max
        if not low <= number <= high:
            settings = "node_port_min and node_port_max"
            return f"nodePort {number} is outside of {low}-{high}, set by {settings}"
        if slot in taken:
            return f"nodePort {slot} is specified twice"
        older = self._older_holder("nodePort", slot)
        return f"nodePort {slot} belongs to {self._title(older)}" if older else None

    def _older_holder(self, index: str, value: str) -> Service | None:
        """Return another Service that has a better claim to the value. The oldest wins."""
        mine = seniority(self.service)
        older = [s for s in self._holders(index, value) if seniority(s) < mine]
        return min(older, key=seniority, default=None)

    def _address_free(self, ip: str) -> bool:
        return ip not in self.taken and not self._holders("address", ip)

    def _holders(self, index: str, value: str) -> list[Service]:
        found = self.snapshot.indexed(Service, index, value)
        return [s for s in found if s.metadata.uid != self.service.metadata.uid]

    def _warn(self, reason: str, message: str) -> None:
        self.notices.append(Notice(self.service, "Warning", reason, f"{message}; using another"))

    def _title(self, other: Service) -> str:
        return other.key.title_in(self.service.key.namespace)

    def _out_of(self, what: str, message: str) -> None:
        self.exhausted.append(what)
        self.notices.append(Notice(self.service, "Warning", f"{what}NotAllocated", message))


def _walk(own: Spans, band_end: int, seed: str) -> Iterator[int]:
    """Yield each number of `own` once: those above the low band first, then the band.

    The seed sets the starting point above the band. It has no effect if all numbers lie in the
    band.
    """
    high = clip(own, band_end, 1 << 32)
    size = sum(end - first for first, end in high)
    if size:
        start = int.from_bytes(short_hash(seed, length=8).encode()) % size
        for n in range(size):
            yield _nth(high, (start + n) % size)
    for first, end in clip(own, 0, band_end):
        yield from range(first, end)


def _nth(spans: Spans, n: int) -> int:
    for first, end in spans:
        if n < end - first:
            return first + n
        n -= end - first
    raise IndexError(n)


def _protocol(port: ServicePort) -> str:
    return port.protocol or "TCP"


def _slot(port: ServicePort, number: int) -> str:
    return f"{_protocol(port)}/{number}"
