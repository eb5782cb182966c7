"""Reads the firewalls of other programs (ufw, firewalld, Docker) from the kernel.

A packet must pass every base chain, so nothing in edgek's own table can overrule them. edgek never
changes them: `edgek.network.firewalls.firewall` tells the operator what they block and how to allow
it. Rules of iptables-legacy are not visible here (see `legacy`).
"""

from __future__ import annotations

import socket
import struct
from typing import NamedTuple

from edgek.errors import NetworkUnavailable
from edgek.network.nftables.expressions import INET, IPV4, IPV6, TABLE
from edgek.network.nftables.nfnl import (
    GETCHAIN,
    GETRULE,
    GETSET,
    GETSETELEM,
    GETTABLE,
    NESTED,
    NFT,
    Netfilter,
    attr,
    attrs,
    named,
    text_attr,
)

FAMILIES = {INET: "inet", IPV4: "ip", IPV6: "ip6"}
INPUT, FORWARD, OUTPUT = 1, 2, 3
_DORMANT = 1
_CATCH_ALL = attr(3, struct.pack(">I", 2))
_UNKNOWN_DEVICE = 0x7FFFFFFF

_Attributes = dict[int, memoryview]


class BaseChain(NamedTuple):
    family: int
    table: str
    name: str
    hook: int
    policy: int

    def __str__(self) -> str:
        return f"{FAMILIES[self.family]} {self.table} {self.name}"


def filter_chains(netfilter: Netfilter) -> list[BaseChain]:
    """Return the active input, forward and output filter chains of other programs."""
    found = []
    for family in FAMILIES:
        tables = (dict(attrs(m.body)) for m in netfilter.dump(NFT, GETTABLE, b"", family))
        active = {named(t[1]) for t in tables if not _u32(t[2]) & _DORMANT} - {TABLE}
        for message in netfilter.dump(NFT, GETCHAIN, b"", family) if active else ():
            parts = dict(attrs(message.body))
            if 4 not in parts or named(parts[1]) not in active or named(parts[7]) != "filter":
                continue
            hook = _u32(dict(attrs(parts[4]))[1])
            if hook in (INPUT, FORWARD, OUTPUT):
                policy = _u32(parts[5])
                found.append(BaseChain(family, named(parts[1]), named(parts[3]), hook, policy))
    return found


def has_legacy_docker(netfilter: Netfilter) -> bool:
    """Return whether Docker has run on this host and has put no rules into nftables."""
    if all(name != "docker0" for _, name in socket.if_nameindex()):
        return False
    return all(b"DOCKER" not in bytes(m.body) for m in netfilter.dump(NFT, GETCHAIN, b"", IPV4))


class ForeignTable:
    """One table, read as far as `verdicts.Walk` asks. The kernel does the lookups in sets, so a
    block list of any size costs the same."""

    def __init__(self, netfilter: Netfilter, family: int, name: str) -> None:
        self._netfilter = netfilter
        self._family = family
        self._table = text_attr(1, name)
        self._rules: dict[str, list[list[tuple[str, _Attributes]]]] = {}

    def rules(self, chain: str) -> list[list[tuple[str, _Attributes]]]:
        if chain not in self._rules:
            dump = self._netfilter.dump(
                NFT, GETRULE, self._table + text_attr(2, chain), self._family
            )
            self._rules[chain] = [_expressions(message.body) for message in dump]
        return self._rules[chain]

    def key_bytes(self, set_name: str) -> int:
        message = self._netfilter.get(GETSET, self._table + text_attr(2, set_name), self._family)
        return _u32(dict(attrs(message.body))[5])

    def element(self, set_name: str, key: bytes) -> _Attributes | None:
        for wanted in (attr(1 | NESTED, attr(1, key)), _CATCH_ALL):
            body = self._table + text_attr(2, set_name) + attr(3 | NESTED, attr(1 | NESTED, wanted))
            try:
                message = self._netfilter.get(GETSETELEM, body, self._family)
            except NetworkUnavailable:
                continue
            _, element = next(attrs(dict(attrs(message.body))[3]))
            return dict(attrs(element))
        return None

    def device_index(self, name: str) -> int:
        try:
            return socket.if_nametoindex(name) if name else 0
        except OSError:
            return _UNKNOWN_DEVICE


def _expressions(rule: memoryview) -> list[tuple[str, _Attributes]]:
    empty = memoryview(b"")
    listed = (dict(attrs(item)) for _, item in attrs(dict(attrs(rule)).get(4, empty)))
    return [(named(parts[1]), dict(attrs(parts.get(2, empty)))) for parts in listed]


def _u32(raw: memoryview) -> int:
    return int.from_bytes(raw, "big")
