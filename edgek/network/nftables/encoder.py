"""Encodes the table, maps, chains and rules as nftables netlink messages. Pure.

Attributes are given by their numbers in nf_tables.h. pyroute2's message classes are not used: they
need the same numbers, encode `fib` wrongly, and cost 11 MB and 0.1 s at startup.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Mapping

from edgek.network.nftables import expressions as steps
from edgek.network.nftables.expressions import Chain, Map, Program, Rule, Step
from edgek.network.nftables.nfnl import (
    CREATE,
    DELTABLE,
    NESTED,
    NEWCHAIN,
    NEWRULE,
    NEWTABLE,
    Batch,
    attr,
    text_attr,
)

NEWSET = 9
APPEND = 0x800
SET_IS_MAP, SET_OF_RANGES, SET_OF_FIELDS = 8, 4, 128  # NFT_SET_MAP, _INTERVAL, _CONCAT
SET_OF_TIMEOUTS, SET_LEARNS = 16, 32  # NFT_SET_TIMEOUT, _EVAL
VERDICT_DATA = 0xFFFFFF00  # NFT_DATA_VERDICT, the data type of verdict maps
VERDICT_REGISTER = 0
REG32 = 8  # NFT_REG32_00: ours is 0
HOOKS = {"prerouting": 0, "input": 1, "forward": 2, "output": 3, "postrouting": 4}
HEADERS = {"network": 1, "transport": 2}
META = {"nfproto": 15, "l4proto": 16, "iifname": 6, "oifname": 7}
CT = {"state": 0, "direction": 1, "status": 2}
CT_SOURCE, CT_SOURCE6 = 19, 21  # Each is followed by the destination's key.
SOCKET_CGROUP = 3  # NFT_SOCKET_CGROUPV2
FIB_OIF, FIB_OIFNAME, FIB_ADDRTYPE = 1, 2, 3
FIB_OF_SADDR, FIB_OF_DADDR, FIB_BY_IIF = 1, 2, 8
DROP, ACCEPT, JUMP, GOTO, RETURN = 0, 1, -3, -4, -5
EQUAL, UNEQUAL = 0, 1
LOOKUP_INVERTED = 1  # NFT_LOOKUP_F_INV
SNAT, DNAT = 0, 1
SET_UPDATE = 1  # NFT_DYNSET_OP_UPDATE: adds, or begins the time anew
ICMP_UNREACHABLE, TCP_RESET = 0, 1
PORT_UNREACHABLE, PORT_UNREACHABLE6 = 3, 4


def add_program(batch: Batch, program: Program) -> None:
    """The table with everything but elements and n<k> chains."""
    add_table(batch, program.marker)
    for number, map_ in enumerate(program.maps, 1):
        _map(batch, map_, number)
    for chain in program.chains:  # all of them before the first rule: rules name chains
        _chain(batch, chain)
    for chain in program.chains:
        _rules(batch, chain)


def add_table(batch: Batch, marker: str) -> None:
    body = text_attr(1, batch.table) + attr(6, _comment(marker))
    batch.add(NEWTABLE, CREATE, body, "create table")


def add_chain(batch: Batch, chain: Chain) -> None:
    _chain(batch, chain)
    _rules(batch, chain)


def drop_table(batch: Batch, family: int) -> None:
    """Deletes the table of that family with all in it. It must be there."""
    batch.add(DELTABLE, 0, text_attr(1, batch.table), "delete table", family)


def comment_of(userdata: bytes) -> str:
    """The comment in a table's or rule's userdata; "" when there is none."""
    if len(userdata) < 3 or userdata[0] != 0:
        return ""
    return userdata[2 : 2 + userdata[1]].rstrip(b"\0").decode(errors="replace")


def _comment(text: str) -> bytes:
    """As nft keeps it: type 0, length, the text with its NUL."""
    raw = text.encode() + b"\0"
    return bytes((0, len(raw))) + raw


def _chain(batch: Batch, chain: Chain) -> None:
    body = text_attr(1, batch.table) + text_attr(3, chain.name)
    if chain.hook:
        hook = _be32(1, HOOKS[chain.hook]) + _be32(2, chain.priority)
        body += attr(4 | NESTED, hook) + _be32(5, ACCEPT) + text_attr(7, chain.kind)
    batch.add(NEWCHAIN, CREATE, body, f"create chain {chain.name}")


def _rules(batch: Batch, chain: Chain) -> None:
    for rule in chain.rules:
        body = text_attr(1, batch.table) + text_attr(2, chain.name) + _rule(rule)
        batch.add(NEWRULE, CREATE | APPEND, body, f"add rule {rule.why!r} to {chain.name}")


def _rule(rule: Rule) -> bytes:
    expressions = b"".join(attr(1 | NESTED, _expression(step)) for step in rule.steps)
    return attr(4 | NESTED, expressions) + attr(7, _comment(rule.why))


def _map(batch: Batch, map_: Map, number: int) -> None:
    body = text_attr(1, batch.table) + text_attr(2, map_.name)
    of_ranges = SET_OF_RANGES | SET_OF_FIELDS if map_.ranges else 0
    learned = SET_OF_TIMEOUTS | SET_LEARNS if map_.learned else 0
    body += _be32(3, (SET_IS_MAP if map_.data else 0) | of_ranges | learned)
    body += _be32(4, _joined(map_.key)) + _be32(5, map_.key_bytes)
    if map_.verdicts:
        body += _be32(6, VERDICT_DATA)
    elif map_.data:
        body += _be32(6, _joined(map_.data)) + _be32(7, map_.data_bytes)
    if map_.ranges:
        fields = b"".join(attr(1 | NESTED, _be32(1, length)) for length in map_.ranges)
        body += attr(9 | NESTED, attr(2 | NESTED, fields))
    if map_.learned:
        body += attr(9 | NESTED, _be32(1, map_.learned))
    body += _be32(10, number)
    # Byte orders, as nft notes them, so that `nft list` shows numbers and not their mirror image.
    orders = ((0, map_.key), (1, map_.data)) if map_.data else ((0, map_.key),)
    body += attr(13, b"".join(_byte_order(which, parts) for which, parts in orders))
    batch.add(NEWSET, CREATE, body, f"create map {map_.name}")


def _byte_order(which: int, parts: tuple[int, ...]) -> bytes:
    host = parts == (steps.MARK,)  # a concatenation's and a verdict's order is "none": 0
    return struct.pack("=BBI", which, 4, 1 if host else 0)


def _joined(types: Iterable[int]) -> int:
    """How nft numbers a concatenation: six bits a part."""
    whole = 0
    for type_ in types:
        whole = whole << 6 | type_
    return whole


def _expression(step: Step) -> bytes:
    name, parts = _parts(step)
    body = b"".join(_be32(n, v) if isinstance(v, int) else attr(n, v) for n, v in parts.items())
    return text_attr(1, name) + attr(2 | NESTED, body)


Attributes = Mapping[int, int | bytes]


def _parts(step: Step) -> tuple[str, Attributes]:
    match step:
        case steps.Payload(header, offset, length, reg):
            return "payload", {1: REG32 + reg, 2: HEADERS[header], 3: offset, 4: length}
        case steps.Meta(key, reg):
            return "meta", {1: REG32 + reg, 2: META[key]}
        case steps.Ct(key, reg):
            return "ct", {1: REG32 + reg, 2: CT[key]}
        case steps.CtAddress(reg, ipv6, translated):  # the source, or the replies' destination
            which = (CT_SOURCE6 if ipv6 else CT_SOURCE) + translated
            return "ct", {1: REG32 + reg, 2: which, 3: bytes([translated])}
        case steps.Cgroup(level, reg):
            return "socket", {1: SOCKET_CGROUP, 2: REG32 + reg, 3: level}
        case steps.Rewrite(offset, reg, ipv6):
            length_and_checksum = {4: 16} if ipv6 else {4: 4, 6: 1, 7: 10}
            place = {2: HEADERS["network"], 3: offset, 5: REG32 + reg}
            return "payload", {**place, **length_and_checksum, 8: 1}  # 8: TCP's and UDP's too
        case steps.AddressType(reg):
            return "fib", {1: REG32 + reg, 2: FIB_ADDRTYPE, 3: FIB_OF_DADDR}
        case steps.ReversePath(reg):
            return "fib", {1: REG32 + reg, 2: FIB_OIF, 3: FIB_OF_SADDR | FIB_BY_IIF}
        case steps.SourceDevice(reg):
            return "fib", {1: REG32 + reg, 2: FIB_OIFNAME, 3: FIB_OF_SADDR}
        case steps.Mask(reg, mask):
            zero = _value(bytes(len(mask)))
            nested = {4 | NESTED: _value(mask), 5 | NESTED: zero}
            return "bitwise", {1: REG32 + reg, 2: REG32 + reg, 3: len(mask), **nested}
        case steps.Compare(reg, value, negate):
            how = UNEQUAL if negate else EQUAL
            return "cmp", {1: REG32 + reg, 2: how, 3 | NESTED: _value(value)}
        case steps.Load(reg, value):
            return "immediate", {1: REG32 + reg, 2 | NESTED: _value(value)}
        case steps.Random(below, reg):
            return "numgen", {1: REG32 + reg, 2: below, 3: 1}
        case steps.Lookup(name, reg, into, negate):
            inverted = {5: LOOKUP_INVERTED} if negate else {}
            where = {2: REG32 + reg, **_lands(name, into), **inverted}
            return "lookup", {1: name.encode() + b"\0", **where}
        case steps.Learn(name, key, data, seconds):
            registers = {4: REG32 + key, 5: REG32 + data}
            timeout = struct.pack(">Q", seconds * 1000)
            return "dynset", {1: name.encode() + b"\0", 3: SET_UPDATE, **registers, 6: timeout}
        case steps.Log(group):
            return "log", {1: struct.pack(">H", group)}
        case steps.Limit(per_second, burst):
            return "limit", {1: struct.pack(">Q", per_second), 2: struct.pack(">Q", 1), 3: burst}
        case steps.Duplicate(reg):
            return "dup", {1: REG32 + reg}
        case steps.Dnat(address, port, ipv6):
            both = {3: REG32 + address, 5: REG32 + port}
            return "nat", {1: DNAT, 2: _family(ipv6), **both}
        case steps.Snat(address, ipv6):
            return "nat", {1: SNAT, 2: _family(ipv6), 3: REG32 + address}
        case steps.Masquerade():
            return "masq", {}
        case steps.Reject(tcp, ipv6):
            if tcp:
                return "reject", {1: TCP_RESET}
            code = PORT_UNREACHABLE6 if ipv6 else PORT_UNREACHABLE
            return "reject", {1: ICMP_UNREACHABLE, 2: bytes([code])}
        case steps.Drop():
            return _verdict(_be32(1, DROP))
        case steps.Accept():
            return _verdict(_be32(1, ACCEPT))
        case steps.Return():
            return _verdict(_be32(1, RETURN))
        case steps.Jump(chain):
            return _verdict(_be32(1, JUMP) + text_attr(2, chain))
        case steps.Goto(chain):
            return _verdict(_be32(1, GOTO) + text_attr(2, chain))


def _family(ipv6: bool) -> int:
    return steps.IPV6 if ipv6 else steps.IPV4


def _verdict(raw: bytes) -> tuple[str, Attributes]:
    return "immediate", {1: VERDICT_REGISTER, 2 | NESTED: attr(2 | NESTED, raw)}


def _lands(name: str, into: int | None) -> Attributes:
    """Where a lookup's data goes: a register, the verdict, or (a set) nowhere."""
    if into is not None:
        return {3: REG32 + into}
    return {3: VERDICT_REGISTER} if name == steps.COUNTS.name else {}


def _value(raw: bytes) -> bytes:
    return attr(1, raw)


def _be32(type_: int, value: int) -> bytes:
    return attr(type_, struct.pack(">i" if value < 0 else ">I", value))
