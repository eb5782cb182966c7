"""Splits, joins and searches the pod, Service and NodePort ranges that members own. Pure.

A member that admits a new host gives it about half of its own free space, so two sides of a
partition never allocate the same address. `controllers/ipam` decides who gets what.

A range is a sorted list of half-open spans. To give space away, the free part is cut into aligned
blocks and the largest go first, from the top. A few large blocks are preferred to an exact half.
Addresses in use stay with their owner, so a range may have holes.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from ipaddress import AddressValueError, IPv4Address, IPv4Network

from edgek.api.cluster import AddressBlocks
from edgek.api.kinds.addresspool import address_span
from edgek.config import Config
from edgek.errors import Invalid, Unavailable
from edgek.util.classes import frozen

GIVEN_BLOCKS_MAX = 16  # of one kind in one grant: every node keeps every Member, so they stay small
POOL_MAX = 4096  # external addresses: one LAN's; the search for a free one walks them
SERVICES_LOW, PORTS_LOW = 32, 8  # less is "run out": an apply of a dozen Services needs as many
CIDRS_KEPT = 4096  # read again and again, from the Members' records; about 150 bytes each
TEXTS_MAX = 1 << 16  # blocks of one kind that are read: as many addresses as a /16 has

Spans = tuple[tuple[int, int], ...]  # sorted, disjoint, not adjacent: (first, one past the last)


@frozen
class _Kind:
    """One of the three. `unit`: the least that is worth giving; 0: one block of a node."""

    name: str  # AddressBlocks' field
    wire: str
    description: str  # for errors
    read: Callable[[str], tuple[int, int]]
    write: Callable[[Spans], tuple[str, ...]]
    unit: int


def whole(config: Config) -> AddressBlocks:
    """What the first member of a cluster owns: everything."""
    return AddressBlocks(
        pods=(str(IPv4Network(config.pod_cidr)),),
        services=(str(IPv4Network(config.service_cidr)),),
        node_ports=(f"{config.node_port_min}-{config.node_port_max}",),
    )


def grant(
    own: AddressBlocks, *, in_use: AddressBlocks, pod_prefix: int, pods: bool = True
) -> tuple[AddressBlocks, AddressBlocks]:
    """(kept, given): about half of what is free of each kind, for a newcomer.

    `in_use`: what must stay with the giver (its node's pod block, addresses of Services as /32,
    single ports); what lies outside of `own` is ignored. `pod_prefix`: the size of a node's pod
    block, which is never cut. `pods` False: the newcomer runs none (a witness).
    Raises Unavailable, naming the kind, when there is nothing to give.
    """
    given: dict[str, Spans] = {}
    for kind in _KINDS:
        if kind is _PODS and not pods:
            given[kind.name] = ()
            continue
        mine, used = _spans(kind, own), _spans(kind, in_use)
        unit = kind.unit or 1 << (32 - pod_prefix)
        given[kind.name] = _half(_minus(mine, used), unit, spare=bool(_common(mine, used)))
        if not given[kind.name]:
            raise Unavailable(
                f"grant {kind.description}: nothing is free in {_text(kind, own) or 'no block'}",
                hint=_ELSEWHERE,
            )
    granted = _blocks(given)
    return minus(own, granted), granted


def short(own: AddressBlocks, *, in_use: AddressBlocks, pod_prefix: int) -> tuple[str, ...]:
    """Of which kinds a member has next to nothing free: "pods", "services", "nodePorts"."""
    free = minus(own, in_use)
    need = {"pods": 1 << (32 - pod_prefix), "services": SERVICES_LOW, "nodePorts": PORTS_LOW}
    return tuple(kind for kind, least in need.items() if size(free, kind) < least)


def size(own: AddressBlocks, kind: str) -> int:
    """How many of that kind ("pods", "services", "nodePorts") it holds; 0 for no such kind."""
    found = (_spans(k, own) for k in _KINDS if k.wire == kind)
    return sum(end - first for spans in found for first, end in spans)


def share(
    own: AddressBlocks, wanted: Iterable[str], *, in_use: AddressBlocks, pod_prefix: int
) -> AddressBlocks:
    """Half of what is free of the wanted kinds, for a member that has run out; empty for those
    of which there is too little to halve."""
    asked = set(wanted)
    given: dict[str, Spans] = {}
    for kind in _KINDS:
        free = _minus(_spans(kind, own), _spans(kind, in_use))
        unit = kind.unit or 1 << (32 - pod_prefix)
        least = {"pods": 2 * unit, "services": 4 * SERVICES_LOW, "nodePorts": 4 * PORTS_LOW}
        enough = sum(end - first for first, end in free) >= least[kind.wire]
        wants = kind.wire in asked and enough
        given[kind.name] = _half(free, unit, spare=False) if wants else ()
    return _blocks(given)


def returned(own: AddressBlocks, back: AddressBlocks) -> AddressBlocks:
    """`own` and `back` together, neighbours joined."""
    return _each(lambda a, b: _union((*a, *b)), own, back)


def minus(own: AddressBlocks, gone: AddressBlocks) -> AddressBlocks:
    """What of `own` is not in `gone`."""
    return _each(_minus, own, gone)


def common(a: AddressBlocks, b: AddressBlocks) -> AddressBlocks:
    """What is in both: empty for members that agree."""
    return _each(_common, a, b)


def is_empty(blocks: AddressBlocks) -> bool:
    return not (blocks.pods or blocks.services or blocks.node_ports)


def contains(own: AddressBlocks, part: AddressBlocks) -> bool:
    """Whether all of `part` lies in `own`."""
    return is_empty(minus(part, own))


def pod_blocks(own: AddressBlocks, prefix: int, taken: Iterable[str]) -> Iterator[str]:
    """Blocks of that prefix length within `own.pods` that overlap none of `taken`, lowest first."""
    held = _union(_cidr(t) for t in taken)
    unit = 1 << (32 - prefix)
    for first, end in _minus(_spans(_PODS, own), held):
        for at in range(-(-first // unit) * unit, end - unit + 1, unit):
            yield f"{IPv4Address(at)}/{prefix}"


def address_spans(texts: Iterable[str]) -> Spans:
    """Read `lb_pool`. Raises Invalid, also for more than POOL_MAX addresses."""
    spans = _union(map(address_span, texts))
    count = sum(end - first for first, end in spans)
    if count > POOL_MAX:
        raise Invalid(f"read address pool: {count} addresses, more than {POOL_MAX}")
    return spans


def service_spans(own: AddressBlocks) -> Spans:
    """Addresses of `own.services` as numbers."""
    return _spans(_SERVICES, own)


def port_spans(own: AddressBlocks) -> Spans:
    return _spans(_PORTS, own)


def clip(spans: Spans, first: int, end: int) -> Spans:
    """What of them lies in first <= n < end."""
    return tuple((max(a, first), min(b, end)) for a, b in spans if max(a, first) < min(b, end))


# --- dividing ---------------------------------------------------------------------------------


def _half(free: Spans, unit: int, *, spare: bool) -> Spans:
    """About half of `free` in at most GIVEN_BLOCKS_MAX aligned blocks, each a power of two of at
    least `unit`. `spare`: the giver has something of its own in use and may give the last."""
    heap = [(-size, -first) for first, size in _aligned(free) if size >= unit]
    heapq.heapify(heap)
    room = -sum(size for size, _ in heap)
    most = room // 2 + room // 16
    if spare:
        most = max(most, unit)
    given: list[tuple[int, int]] = []
    have = 0
    while heap and have * 8 < room * 3 and len(given) < GIVEN_BLOCKS_MAX:
        size, first = (-n for n in heapq.heappop(heap))
        if have + size <= most:
            given.append((first, first + size))
            have += size
        elif size // 2 >= unit:
            half = size // 2
            heapq.heappush(heap, (-half, -first))
            heapq.heappush(heap, (-half, -(first + half)))
    return _union(given)


def _aligned(spans: Spans) -> Iterator[tuple[int, int]]:
    """(first, size) of the fewest blocks whose size is a power of two and divides their first."""
    for first, end in spans:
        while first < end:
            size = first & -first or 1 << 32
            while first + size > end:
                size //= 2
            yield first, size
            first += size


# --- sets of numbers --------------------------------------------------------------------------


def _union(spans: Iterable[tuple[int, int]]) -> Spans:
    joined: list[tuple[int, int]] = []
    for first, end in sorted(spans):
        if joined and first <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((first, end))
    return tuple(joined)


def _minus(spans: Spans, gone: Spans) -> Spans:
    left: list[tuple[int, int]] = []
    holes = iter(gone)
    hole = next(holes, None)
    for first, end in spans:
        while hole is not None and hole[0] < end:
            if hole[1] > first:
                if hole[0] > first:
                    left.append((first, hole[0]))
                first = hole[1]
                if first >= end:
                    break
            hole = next(holes, None)
        if first < end:
            left.append((first, end))
    return tuple(left)


def _common(a: Spans, b: Spans) -> Spans:
    return _minus(a, _minus(a, b))


# --- to and from AddressBlocks ----------------------------------------------------------------


def _each(do: Callable[[Spans, Spans], Spans], a: AddressBlocks, b: AddressBlocks) -> AddressBlocks:
    return _blocks({k.name: do(_spans(k, a), _spans(k, b)) for k in _KINDS})


def _blocks(spans: dict[str, Spans]) -> AddressBlocks:
    texts = {kind.name: kind.write(spans[kind.name]) for kind in _KINDS}
    return AddressBlocks(**texts)


def _spans(kind: _Kind, blocks: AddressBlocks) -> Spans:
    texts: tuple[str, ...] = getattr(blocks, kind.name)
    if len(texts) > TEXTS_MAX:
        raise Invalid(f"read {kind.description}: {len(texts)} blocks, more than {TEXTS_MAX}")
    return _union(kind.read(text) for text in texts)


def _text(kind: _Kind, blocks: AddressBlocks) -> str:
    return ", ".join(getattr(blocks, kind.name))


@lru_cache(CIDRS_KEPT)
def _cidr(text: str) -> tuple[int, int]:
    try:
        if text.endswith("/32"):  # an address in use: there may be thousands
            first = int(IPv4Address(text[:-3]))
            return first, first + 1
        net = IPv4Network(text)
    except (AddressValueError, ValueError) as e:
        raise Invalid(f"read block {text!r}: {e}", hint="write it as 10.42.0.0/16") from e
    first = int(net.network_address)
    return first, first + net.num_addresses


def _port_range(text: str) -> tuple[int, int]:
    low, dash, high = text.partition("-")
    known = low.isascii() and low.isdigit() and high.isascii() and high.isdigit()
    if not (dash and known and max(len(low), len(high)) <= 5):
        raise Invalid(f"read port range {text!r}: not two numbers", hint="write it as 30000-32767")
    if not 1 <= int(low) <= int(high) <= 65535:
        raise Invalid(f"read port range {text!r}: expected ascending ports from 1 to 65535")
    return int(low), int(high) + 1


def _cidrs(spans: Spans) -> tuple[str, ...]:
    return tuple(
        f"{IPv4Address(first)}/{33 - size.bit_length()}" for first, size in _aligned(spans)
    )


def _port_ranges(spans: Spans) -> tuple[str, ...]:
    return tuple(f"{first}-{end - 1}" for first, end in spans)


_ELSEWHERE = (
    "try again in a moment, when another member may have shared its range; or join through "
    "another member, or remove unused nodes (`edgek node remove NAME`)"
)
_PODS = _Kind("pods", "pods", "pod addresses", _cidr, _cidrs, 0)
_SERVICES = _Kind("services", "services", "Service addresses", _cidr, _cidrs, 1)
_PORTS = _Kind("node_ports", "nodePorts", "node ports", _port_range, _port_ranges, 1)
_KINDS = (_PODS, _SERVICES, _PORTS)
