"""IPv4 arithmetic for pod blocks: gateways and the next free address. Pure.

The caller says which addresses are in use. No pod gets a block's first or last address, because
tools take them for the network and broadcast addresses. The second is the gateway, and the rest are
for pods.
"""

from __future__ import annotations

from collections.abc import Set
from functools import lru_cache
from ipaddress import AddressValueError, IPv4Address, IPv4Network, NetmaskValueError

from edgek.errors import Invalid, Unavailable

BLOCK_PREFIX_MAX = 30  # 4 addresses: network, gateway, one pod, last. Anything less holds no pod


def gateway(cidr: str) -> str:
    """The block's first usable address: "10.42.3.0/24" -> "10.42.3.1"."""
    return nth(cidr, 1)


def relay(cidr: str) -> str:
    """The block's last address: the source of clients that its host has checked for a policy."""
    return nth(cidr, span(cidr)[1] - 1)


def nth(cidr: str, n: int) -> str:
    """The n-th address of the block, 0 being its network number. Raises Invalid outside it."""
    first, size = span(cidr)
    if not 0 <= n < size:
        raise Invalid(f"pick address {n} of {cidr}: the block has only {size}")
    return str(IPv4Address(first + n))


def contains(cidr: str, address: str) -> bool:
    """Whether the address lies in the block; False for anything that is no IPv4 address."""
    first, size = span(cidr)
    try:
        return first <= int(IPv4Address(address)) < first + size
    except AddressValueError:
        return False


def capacity(cidr: str) -> int:
    """How many addresses `allocate` can give out of the block."""
    return span(cidr)[1] - 3


def allocate(cidr: str, used: Set[str], *, start: int = 0) -> str:
    """The first address of the block not in `used`, searching from the `start`-th and wrapping.

    A caller that advances `start` by one each time gives an address back to the world as late as
    possible, so that nobody's stale cache sends a new pod an old pod's packets. `used` may hold
    anything; the gateway and the block's edges are never given. Raises Unavailable when full.
    """
    first, _ = span(cidr)
    count = capacity(cidr)
    for i in range(count):
        address = str(IPv4Address(first + 2 + (start + i) % count))
        if address not in used:
            return address
    raise Unavailable(
        f"allocate address: all {count} of {cidr} are in use",
        hint="delete pods, or give the node another block",
    )


def span(cidr: str) -> tuple[int, int]:
    """The block's first address as a number, and how many addresses it has."""
    net = _network(cidr)
    return int(net.network_address), net.num_addresses


@lru_cache(maxsize=256)  # a cluster names a handful of blocks; the bound is for hostile callers
def _network(cidr: str) -> IPv4Network:
    try:
        net = IPv4Network(cidr)
    except (AddressValueError, NetmaskValueError, ValueError) as e:
        raise Invalid(f"read block {cidr!r}: {e}", hint="write it as 10.42.0.0/16") from e
    if net.prefixlen > BLOCK_PREFIX_MAX:
        raise Invalid(f"read block {cidr!r}: smaller than /{BLOCK_PREFIX_MAX}")
    return net
