"""Lets one rule serve both IPv4 and IPv6, by describing each as a `Family`. Pure.

Map keys are IPv4 addresses. A cluster IPv6 address is a 12-byte prefix followed by an IPv4 address
(`api/machinery/dualstack.py`), so a rule checks the prefix and looks up the last four bytes. An
external IPv6 address can have any form, so the map `stand-ins` gives it a four-byte surrogate.
"""

from __future__ import annotations

import sys
from hashlib import blake2b
from ipaddress import IPv4Network, IPv6Network

from edgek.network.nftables.expressions import (
    IPV4,
    IPV6,
    SURROGATES,
    Compare,
    Ct,
    Dnat,
    Load,
    Lookup,
    Mask,
    Meta,
    Payload,
    Snat,
    Step,
)
from edgek.util.classes import frozen

SPARE = 12  # the first of four registers that no rule uses for itself
_NOBODYS, _LOW_BITS = 0xF0000000, 0x0FFFFFFF  # 240.0.0.0/4


@frozen
class Family:
    """`source`, `target`: offsets in the header of an address' last four bytes. `prefix`: what
    stands before those in an address of the cluster. `only`: ends a rule for the other family."""

    source: int
    target: int
    prefix: bytes = b""
    only: tuple[Step, ...] = ()

    @property
    def ipv6(self) -> bool:
        return bool(self.prefix)

    def chain(self, name: str) -> str:
        return f"{name}-ipv6" if self.ipv6 else name

    def key(self, at: int, reg: int) -> tuple[Step, ...]:
        """The address at that offset. Only for one that is known to be of the cluster."""
        return (Payload("network", at, 4, reg),)

    def known(self, at: int, reg: int) -> tuple[Step, ...]:
        """As `key`; ends the rule when the address cannot be the cluster's."""
        if not self.ipv6:
            return self.key(at, reg)
        before = Payload("network", at - len(self.prefix), len(self.prefix), SPARE)
        return (before, Compare(SPARE, self.prefix), *self.key(at, reg))

    def whole(self, at: int) -> tuple[Step, ...]:
        """All of an IPv6 address, into the spare registers."""
        return (Payload("network", at - 12, 16, SPARE),)

    def external(self, reg: int) -> tuple[Step, ...]:
        """What stands for the destination, an external address of IPv6; ends the rule when it is
        none. Writes over the register before, too."""
        ready = (Load(reg - 1, bytes(4)), Load(reg, bytes(4)))  # for nft, which must list it
        return (*ready, *self.whole(self.target), Lookup(SURROGATES.name, SPARE, into=reg - 1))

    def is_balanced(self, *, negate: bool = False) -> tuple[Step, ...]:
        """Whether the destination is a LoadBalancer's address."""
        if self.ipv6:
            return (*self.whole(self.target), Lookup("externals-ipv6", SPARE, negate=negate))
        return (*self.key(self.target, 0), Lookup("externals", 0, negate=negate))

    def within(self, at: int, net: IPv4Network, *, negate: bool = False) -> tuple[Step, ...]:
        """The address lies in the block of the cluster (or, negated, outside). Uses register 0
        and, for IPv6, the three after it."""
        bits = 8 * len(self.prefix) + net.prefixlen
        size = -(-bits // 8) or 1
        whole = (Payload("network", at - len(self.prefix), size, 0),)
        mask = (b"\xff" * len(self.prefix) + net.netmask.packed)[:size]
        masked = (Mask(0, mask),) if mask[-1] != 0xFF else ()
        first = (self.prefix + net.network_address.packed)[:size]
        return (*whole, *masked, Compare(0, first, negate))

    def dnat(self, address: int, port: int) -> tuple[Step, ...]:
        """To the address in a register. IPv6 writes over the three registers before it."""
        if not self.ipv6:
            return (Dnat(address, port),)
        return (Load(address - 3, self.prefix), Dnat(address - 3, port, ipv6=True))

    def snat(self, address: int) -> tuple[Step, ...]:
        """As `dnat`."""
        if not self.ipv6:
            return (Snat(address),)
        return (Load(address - 3, self.prefix), Snat(address - 3, ipv6=True))


def families(prefix: bytes) -> tuple[Family, ...]:
    """Those that a table with this prefix is for: IPv4, and IPv6 if there is one."""
    if not prefix:
        return (Family(source=12, target=16),)
    return (
        Family(source=12, target=16, only=_only(IPV4)),
        Family(source=20, target=36, prefix=prefix, only=_only(IPV6)),
    )


def prefix_of(text: str) -> bytes:
    """Of a /96 ("fd65:6467:6b::/96") the twelve bytes that it fixes; b"" of ""."""
    return IPv6Network(text).network_address.packed[:12] if text else b""


def surrogate(address: bytes) -> bytes:
    """Return the four-byte map key of an external IPv6 address. Addresses of one network never
    collide. Those of different networks do once in 2**28, and then both serve the same ports."""
    low = int.from_bytes(address[12:]) & _LOW_BITS
    above = address[:12] + bytes([address[12] & 0xF0])
    folded = int.from_bytes(blake2b(above, digest_size=4).digest()) & _LOW_BITS
    return (_NOBODYS | (low ^ folded)).to_bytes(4)


def map_address(address: bytes, prefix: bytes) -> bytes:
    """Return the four bytes under which the maps know an address of either family."""
    if len(address) == 4:
        return address
    return address[12:] if address.startswith(prefix) else surrogate(address)


def has_bit(key: str, bits: int) -> tuple[Step, ...]:
    """Ends the rule unless the connection's "state" or "status" has one of these bits."""
    return Ct(key, 0), Mask(0, bits.to_bytes(4, sys.byteorder)), Compare(0, bytes(4), negate=True)


def _only(number: int) -> tuple[Step, ...]:
    return Meta("nfproto", 0), Compare(0, bytes([number]))
