"""Works out what an nftables chain does with a packet, without sending one. Pure.

The rules are the kernel's own expressions, so one reader serves nft, iptables-nft, ufw, firewalld
and Docker. A match that is not understood may or may not hold, and both cases are followed. A
packet counts as blocked only if no case accepts it, so an unusual rule never causes a false alarm.
Source: linux/netfilter/nf_tables.h and the xt_*.h headers beside it.
"""

from __future__ import annotations

import struct
import sys
from collections.abc import Sequence
from ipaddress import ip_address
from typing import NamedTuple, Protocol

from edgek.network.nftables.nfnl import attrs, named

DROP, ACCEPT, CONTINUE, JUMP, GOTO, RETURN = 0, 1, -1, -3, -4, -5
TCP, UDP = 6, 17
_SOURCE_PORT = 40000
_REGISTER_BYTES = 80
_HARMLESS = frozenset({"counter", "log"})
_TARGETS = {"REJECT": DROP, "NFQUEUE": ACCEPT}  # The others (LOG, MARK, ...) let the packet go on.
_NEW, _ESTABLISHED, _XT_DNAT, _STATUS_DNAT = 8, 2, 1 << 7, 0x20
_UNICAST, _LOCAL = 1, 2

Attributes = dict[int, memoryview]
Rule = Sequence[tuple[str, Attributes]]
Registers = list[int | None]  # One entry for each byte; None where the value is unknown.


class Packet(NamedTuple):
    """A packet as a filter chain sees it, that is, after destination NAT. `enters` and `leaves`
    are device names; "" means that the host itself sends or receives the packet."""

    enters: str
    leaves: str
    source: str
    target: str
    protocol: int
    port: int
    translated: bool = False
    reply: bool = False

    @property
    def ipv6(self) -> bool:
        return ":" in self.source


class Table(Protocol):
    def rules(self, chain: str) -> Sequence[Rule]: ...
    def key_bytes(self, set_name: str) -> int: ...
    def element(self, set_name: str, key: bytes) -> Attributes | None: ...
    def device_index(self, name: str) -> int: ...


class Walk:
    """One packet's way through one table. `chains` lists the chains that it may pass, in order."""

    def __init__(self, table: Table, packet: Packet) -> None:
        self._table = table
        self._packet = packet
        self.chains: dict[str, set[int]] = {}

    def is_blocked(self, chain: str, policy: int) -> bool:
        return {policy if v == RETURN else v for v in self._verdicts(chain)} == {DROP}

    def _verdicts(self, chain: str) -> set[int]:
        """Return which of ACCEPT, DROP and RETURN the chain may end with."""
        if chain in self.chains:
            return self.chains[chain]
        found = self.chains[chain] = set()
        for rule in self._table.rules(chain):
            certain, verdict, other = self._apply(rule)
            ends = self._verdicts(other) if verdict in (JUMP, GOTO) else {verdict}
            if verdict == JUMP:
                ends = {CONTINUE if end == RETURN else end for end in ends}
            found |= ends - {CONTINUE}
            if certain and CONTINUE not in ends:
                return found
        found.add(RETURN)
        return found

    def _apply(self, rule: Rule) -> tuple[bool, int, str]:
        """Return whether the rule certainly matches, its verdict, and the chain that it names."""
        registers: Registers = [None] * _REGISTER_BYTES
        certain = True
        for name, parts in rule:
            if name == "immediate" and _number(parts[1]) == 0:
                return certain, *_verdict(parts[2])
            if name in ("reject", "queue"):
                return certain, DROP if name == "reject" else ACCEPT, ""
            if name == "target":
                return certain, _TARGETS.get(named(parts[1]), CONTINUE), ""
            if name == "lookup" and 3 in parts and _number(parts[3]) == 0:  # A verdict map.
                key = _read(registers, parts[2], self._table.key_bytes(named(parts[1])))
                if key is None:
                    return False, ACCEPT, ""
                element = self._table.element(named(parts[1]), key)
                if element is None:
                    break
                return certain, *_verdict(element[2])
            holds = self._evaluate(name, parts, registers)
            if holds is False:
                break
            certain = certain and holds is True
        return True, CONTINUE, ""

    def _evaluate(self, name: str, parts: Attributes, registers: Registers) -> bool | None:
        """Run one expression. Return whether the rule goes on, or None if that is unknown."""
        if name in _HARMLESS:
            return True
        if name in ("meta", "ct", "payload"):
            if 1 in parts:  # Without a destination register it sets a value.
                _write(registers, parts[1], self._load(name, parts))
            return True
        if name == "bitwise" and 4 in parts:
            mask, flip = _data(parts[4]), _data(parts[5])
            value = _read(registers, parts[1], len(mask))
            masked = value and bytes(v & m ^ f for v, m, f in zip(value, mask, flip, strict=True))
            _write(registers, parts[2], masked)
            return True
        if name == "cmp":
            other = _data(parts[3])
            if (v := _read(registers, parts[1], len(other))) is None:
                return None
            results = v == other, v != other, v < other, v <= other, v > other, v >= other
            return results[_number(parts[2])]
        if name == "range":
            low, high = _data(parts[3]), _data(parts[4])
            value = _read(registers, parts[1], len(low))
            return None if value is None else (low <= value <= high) != bool(_number(parts[2]))
        if name == "lookup" and 3 not in parts:
            key = _read(registers, parts[2], self._table.key_bytes(named(parts[1])))
            if key is None:
                return None
            inverted = 5 in parts and bool(_number(parts[5]) & 1)
            return (self._table.element(named(parts[1]), key) is not None) != inverted
        if name == "match":
            return _xt_match(named(parts[1]), _number(parts[2]), bytes(parts[3]), self._packet)
        registers[:] = [None] * _REGISTER_BYTES
        return None

    def _load(self, name: str, parts: Attributes) -> bytes | None:
        p, key = self._packet, _number(parts[2])
        if name == "payload":
            offset, length = _number(parts[3]), _number(parts[4])
            field = _header(p, key)[offset : offset + length]
            return _known(field) if len(field) == length else None
        if name == "ct":
            state = _ESTABLISHED if p.reply else _NEW
            return {0: _native(state), 2: _native(_STATUS_DNAT if p.translated else 0)}.get(key)
        return {
            1: b"\x86\xdd" if p.ipv6 else b"\x08\x00",  # protocol
            3: _native(0),  # mark
            4: _native(self._table.device_index(p.enters)),
            5: _native(self._table.device_index(p.leaves)),
            6: p.enters.encode().ljust(16, b"\0"),
            7: p.leaves.encode().ljust(16, b"\0"),
            15: bytes([10 if p.ipv6 else 2]),  # nfproto
            16: bytes([p.protocol]),
            19: b"\0",  # pkttype: host
        }.get(key)


def _header(p: Packet, base: int) -> Registers:
    addresses = ip_address(p.source).packed + ip_address(p.target).packed
    if base == 1 and p.ipv6:
        return [*[None] * 6, p.protocol, None, *addresses]
    if base == 1:
        return [*[None] * 9, p.protocol, None, None, *addresses]
    if base == 2:
        flags = [*[None] * 9, 0x10 if p.reply else 0x02] if p.protocol == TCP else []  # ACK, SYN
        return [*struct.pack(">HH", *_ports(p)), *flags]
    return []


def _ports(p: Packet) -> tuple[int, int]:
    return (p.port, _SOURCE_PORT) if p.reply else (_SOURCE_PORT, p.port)


def _xt_match(name: str, revision: int, info: bytes, p: Packet) -> bool | None:
    """Evaluate a match that iptables-nft passes to the kernel's xtables code."""
    state = (_ESTABLISHED if p.reply else _NEW) | (_XT_DNAT if p.translated else 0)
    source_port, port = _ports(p)
    if name == "comment":
        return True
    if name == "state":
        return bool(struct.unpack_from("=I", info)[0] & state)
    if name == "conntrack" and revision >= 2:
        used, inverted, states = struct.unpack_from("=HHH", info, 146)
        only_state = used & 0x1FFF == 1
        return bool(states & state) != bool(inverted & 1) if only_state else None
    if name == "mark" and revision == 1:
        mark, _, inverted = struct.unpack_from("=IIB", info)
        return bool(mark == 0) != bool(inverted)
    if name in ("tcp", "udp"):
        source_low, source_high, low, high = struct.unpack_from("=4H", info)
        if any(info[8 : 12 if name == "tcp" else 9]):  # Flags, options or an inversion.
            return None
        return bool(source_low <= source_port <= source_high and low <= port <= high)
    if name == "multiport" and revision == 1 and info[0] == 1:  # --dports
        ports, starts_range = struct.unpack_from("=15H", info, 2), info[32:47]
        listed = any(ports[i] <= port <= ports[i + starts_range[i]] for i in range(info[1]))
        return listed != bool(info[47])
    if name == "addrtype" and revision == 1:
        of_source, of_target, flags = struct.unpack_from("=HHI", info)
        kind = _UNICAST if p.leaves else _LOCAL
        return None if of_source or flags else bool(of_target & 1 << kind)
    return None


def _verdict(data: memoryview) -> tuple[int, str]:
    parts = dict(attrs(dict(attrs(data))[2]))
    return _number(parts[1]), named(parts[2]) if 2 in parts else ""


def _offset(register: memoryview) -> int:
    number = _number(register)
    return number * 16 if number <= 4 else (number - 4) * 4


def _read(registers: Registers, register: memoryview, length: int) -> bytes | None:
    start = _offset(register)
    return _known(registers[start : start + length])


def _write(registers: Registers, register: memoryview, value: bytes | None) -> None:
    start = _offset(register)
    padded: Registers = [None] * 16 if value is None else [*value, *bytes(-len(value) % 4)]
    registers[start : start + len(padded)] = padded


def _known(values: Registers) -> bytes | None:
    return None if None in values else bytes(value or 0 for value in values)


def _data(nested: memoryview) -> bytes:
    return bytes(dict(attrs(nested))[1])


def _number(raw: memoryview) -> int:
    return int.from_bytes(raw, "big", signed=True)


def _native(number: int) -> bytes:
    return number.to_bytes(4, sys.byteorder)
