"""Derives the IPv6 address of a pod, Service or gateway from its IPv4 address.

The IPv6 address is the cluster's /96 prefix followed by the IPv4 address: 10.42.1.2 becomes
fd65:6467:6b::a2a:102. So one allocator serves both families, and the dataplane finds a Service by
the last 32 bits in one map. The format is that of RFC 6052, with a unique local prefix (RFC 4193).
"""

from __future__ import annotations

from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

PREFIX_BITS = 96
IPV4, IPV6 = "IPv4", "IPv6"
FAMILIES = (IPV4, IPV6)
POLICIES = ("SingleStack", "PreferDualStack", "RequireDualStack")
DUAL = POLICIES[1:]


def ipv6_of(prefix: str, address: str) -> str:
    """Returns the IPv6 address for an IPv4 one, or "" without a prefix or a valid address."""
    try:
        low = int(IPv4Address(address))
    except ValueError:
        return ""
    return str(IPv6Address(_first(prefix) | low)) if prefix else ""


def origin(prefix: str, address: str) -> str:
    """Returns the IPv4 address for an IPv6 address of the cluster, or "" for other text."""
    try:
        value = int(IPv6Address(address))
    except ValueError:
        return ""
    if not prefix or value >> 32 != _first(prefix) >> 32:
        return ""
    return str(IPv4Address(value & 0xFFFFFFFF))


def ipv6_block_of(prefix: str, cidr: str) -> str:
    """Like `ipv6_of`, for a block: 10.42.1.0/24 becomes fd65:6467:6b::a2a:100/120."""
    block = IPv4Network(cidr)
    first = ipv6_of(prefix, str(block.network_address))
    return f"{first}/{PREFIX_BITS + block.prefixlen}" if first else ""


@lru_cache(maxsize=256)  # A pod's worker asks at each pass.
def pair(prefix: str, address: str) -> tuple[str, ...]:
    """Returns an IPv4 address and its IPv6 address, leaving out any that is empty."""
    return tuple(filter(None, (address, ipv6_of(prefix, address))))


def parse_address(text: str) -> IPv4Address | IPv6Address | None:
    """Returns None for a text that is no address."""
    try:
        return ip_address(text)
    except ValueError:
        return None


def family(address: str) -> str:
    """Returns IPv6 or IPv4 by the form of the text. "None" and "" count as IPv4."""
    return IPV6 if ":" in address else IPV4


def ipv4_of(address: str) -> str:
    """Like `origin`, but assumes that the prefix is the cluster's. Returns other text as it is."""
    if ":" not in address:
        return address
    try:
        return str(IPv4Address(int(IPv6Address(address)) & 0xFFFFFFFF))
    except ValueError:
        return address


@lru_cache(maxsize=8)  # one cluster has one; tests have a few
def _first(prefix: str) -> int:
    network = IPv6Network(prefix)
    if network.prefixlen != PREFIX_BITS:
        raise ValueError(f"{prefix} is not a /{PREFIX_BITS}")
    return int(network.network_address)
