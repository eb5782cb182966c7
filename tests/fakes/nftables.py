"""An in-memory nftables table, with an interpreter that passes a packet through its rules.

It has the same contract as `KernelTable`, and one test suite runs on both. `walk` lets a test see
what happens to a packet without root.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address

from attrs import evolve, frozen

from edgek.network.nftables import expressions
from edgek.network.nftables.balancing import chain_of, count_chain
from edgek.network.nftables.expressions import AFFINITY, COUNTS, MAPS, Chain, Map, Program, Rule
from edgek.network.nftables.nfnl import Drifted
from edgek.network.nftables.render import Changes, count_element
from edgek.network.nftables.table import Installed, Table


@frozen
class Packet:
    """The first packet of a connection, as it enters (`came` "outside", "pod" or "host")."""

    source: str
    destination: str
    port: int
    protocol: int = expressions.TCP
    came: str = "pod"
    leaves_by: str = "ek0123456789a"  # the device that routing would choose at the end
    comes_by: str = ""  # the device it entered by; "": one that goes with `came`
    translated: bool = False  # went through dnat
    forged: bool = False  # its source is not reached by the device it came by
    origin: str = ""  # the device that leads to its source; "": the one it came by
    state: int = expressions.NEW  # of its connection


@frozen
class Outcome:
    """`verdict`: "forward", "local", "reset", "unreachable", "drop". `packet` as it arrives."""

    verdict: str
    packet: Packet


_ENTRANCES = {"outside": "up0", "pod": "ek0123456789a", "host": "lo"}


class FakeTable(Table):
    """In memory. `random` picks the slot (tests pass a seeded or counting one)."""

    def __init__(self, random: Callable[[int], int] = lambda below: 0) -> None:
        self._random = random
        self._program: Program | None = None
        self._elements: dict[str, dict[bytes, bytes]] = {}
        self._chains: dict[str, Chain] = {}
        self.transactions = 0
        self.logged: list[Packet] = []

    def read(self) -> Installed | None:
        if self._program is None:
            return None
        comments = {name: tuple(r.why for r in c.rules) for name, c in self._chains.items()}
        learned = {m.name for m in MAPS if m.learned}
        copy = {n: dict(held) if n not in learned else {} for n, held in self._elements.items()}
        return Installed(self._program.marker, comments, copy)

    def install(
        self, program: Program, counts: Iterable[int], elements: Iterable[tuple[str, bytes, bytes]]
    ) -> None:
        fresh: dict[str, dict[bytes, bytes]] = {m.name: {} for m in MAPS}
        chains = {
            c.name: c for c in (*program.chains, *(count_chain(k, program.prefix) for k in counts))
        }
        for name, key, data in elements:
            _add(fresh, chains, name, key, data)
        self._program, self._elements, self._chains = program, fresh, chains
        self.transactions += 1

    def change(self, program: Program, wanted: Changes, new_counts: Iterable[int]) -> None:
        if self._program is None or self._program.family != program.family:
            raise Drifted("change table: ENOENT")
        chains = dict(self._chains)
        fresh = {name: dict(held) for name, held in self._elements.items()}
        for k in new_counts:
            chains[chain_of(k)] = count_chain(k, program.prefix)
            _add(fresh, chains, COUNTS.name, *count_element(k))
        for name, keys in wanted.delete.items():
            for key in keys:
                if fresh[name].pop(key, None) is None:
                    raise Drifted(f"delete elements of {name}: ENOENT")
        for name, items in wanted.add.items():
            for key, data in items:
                _add(fresh, chains, name, key, data)
        self._elements, self._chains = fresh, chains
        self.transactions += 1

    def learned(self) -> Mapping[bytes, bytes]:
        return dict(self._elements[AFFINITY.name])

    def unlearn(self, keys: Iterable[bytes]) -> None:
        for key in keys:
            del self._elements[AFFINITY.name][key]

    def learn(self, name: str, key: bytes, data: bytes) -> bool:
        """Whether it is there now."""
        held, limit = self._elements[name], next(m.learned for m in MAPS if m.name == name)
        if key in held:
            return True
        if len(held) < limit:
            held[key] = data
        return key in held

    def flush(self) -> None:
        """Somebody ran `nft flush ruleset`."""
        self._program, self._elements, self._chains = None, {}, {}

    # --- the packet's way ------------------------------------------------------------------------

    def walk(self, packet: Packet, local: Iterable[str] = ()) -> Outcome:
        """What becomes of it on a host whose own addresses are `local`."""
        here = frozenset(local)
        into = "output" if packet.came == "host" else "prerouting"
        if packet.came != "host" and self._hook("senders", packet, here).verdict == "drop":
            return Outcome("drop", packet)
        translated = self._hook(into, packet, here)
        if translated.verdict == "drop":
            return translated
        packet = translated.packet
        goes_in = packet.destination in here
        if packet.came == "host":
            done = self._hook("filter-output", packet, here)
            if done.verdict != "continue":
                return done
        passes = "filter-input" if goes_in else "filter-forward"
        if goes_in or packet.came != "host":
            done = self._hook(passes, packet, here)
            if done.verdict != "continue":
                return done
        if goes_in:
            return Outcome("local", packet)
        return Outcome("forward", self._hook("postrouting", packet, here).packet)

    def _hook(self, chain: str, packet: Packet, local: frozenset[str]) -> Outcome:
        run = _Run(self, packet, local)
        verdict = run.chain(chain)
        return Outcome("continue" if verdict == "accept" else verdict, run.packet)

    def held(self, name: str) -> Mapping[bytes, bytes]:
        return self._elements[name]

    def rules_of(self, chain: str) -> tuple[Rule, ...]:
        return self._chains[chain].rules if chain in self._chains else ()

    def pick(self, below: int) -> int:
        return self._random(below)


def _add(
    held: dict[str, dict[bytes, bytes]],
    chains: Mapping[str, Chain],
    name: str,
    key: bytes,
    data: bytes,
) -> None:
    map_ = next(m for m in MAPS if m.name == name)
    assert len(key) == map_.key_bytes * (2 if map_.ranges else 1), (name, key)
    if map_.verdicts:
        if data.decode() not in chains:
            raise Drifted(f"add elements of {name}: ENOENT")
    else:
        assert len(data) == map_.data_bytes, (name, data)
    if map_.ranges and any(k != key and _overlap(map_, k, key) for k in held[name]):
        raise Drifted(f"add elements of {name}: ENOTEMPTY")
    if held[name].get(key, data) != data:
        raise Drifted(f"add elements of {name}: EEXIST")
    held[name][key] = data


def _overlap(map_: Map, a: bytes, b: bytes) -> bool:
    """Whether two ranges share a key: in each part they meet."""
    half, at = len(a) // 2, 0
    for length in map_.ranges:
        end = at + -(-length // 4) * 4
        if a[at:end] > b[half + at : half + end] or b[at:end] > a[half + at : half + end]:
            return False
        at = end
    return True


class _Run:
    """One base chain's pass over one packet. Registers start empty with each rule."""

    def __init__(self, table: FakeTable, packet: Packet, local: frozenset[str]) -> None:
        self.table = table
        self.packet = packet
        self.local = local
        self.registers: dict[int, bytes] = {}

    def chain(self, name: str) -> str:
        for rule in self.table.rules_of(name):
            self.registers = {}
            for step in rule.steps:
                found = self._step(step)
                if found == "miss":
                    break
                if found.startswith("jump "):
                    verdict = self.chain(found[5:])
                    if verdict != "continue":
                        return verdict
                elif found.startswith("goto "):
                    return self.chain(found[5:])
                elif found == "return":
                    return "continue"
                elif found != "on":
                    return found
        return "continue"

    def _step(self, step: expressions.Step) -> str:
        match step:
            case expressions.Compare(reg, value, negate):
                return "on" if (self._bytes(reg, len(value)) == value) != negate else "miss"
            case expressions.Lookup(name, reg, into, negate):
                found = self._lookup(name, reg, into)
                return {"miss": "on", "on": "miss"}[found] if negate else found
            case expressions.Jump(chain):
                return f"jump {chain}"
            case expressions.Goto(chain):
                return f"goto {chain}"
            case expressions.Drop():
                return "drop"
            case expressions.Log():
                self.table.logged.append(self.packet)
                return "on"
            case expressions.Limit():
                return "on"
            case expressions.Accept():
                return "accept"
            case expressions.Return():
                return "return"
            case expressions.Reject(tcp, _):
                return "reset" if tcp else "unreachable"
            case expressions.Learn(name, key, data, _):
                both = self._bytes(key, 16), self._bytes(data, 12)
                return "on" if self.table.learn(name, *both) else "miss"
            case expressions.Dnat(address, port, ipv6):
                to = self._address(address, ipv6)
                number = int.from_bytes(self._bytes(port, 2), "big")
                self.packet = evolve(self.packet, destination=to, port=number, translated=True)
                return "accept"
            case expressions.Snat(address, ipv6):
                self.packet = evolve(self.packet, source=self._address(address, ipv6))
                return "accept"
            case expressions.Masquerade():
                self.packet = evolve(self.packet, source="masqueraded")
                return "accept"
            case _:
                self._load(step)
                return "on"

    def _lookup(self, name: str, reg: int, into: int | None) -> str:
        map_ = next(m for m in MAPS if m.name == name)
        key, held = self._bytes(reg, map_.key_bytes), self.table.held(name)
        if map_.ranges:
            key = next((k for k in held if _overlap(map_, k, key + key)), b"")
        data = held.get(key)
        if data is None:
            return "miss"
        if map_.verdicts:
            return f"goto {data.decode()}"
        if into is not None:
            self._store(into, data)
        return "on"

    def _load(self, step: expressions.Step) -> None:
        packet = self.packet
        match step:
            case expressions.Payload("network", offset, length, reg):
                self._store(reg, _header(packet)[offset : offset + length])
            case expressions.Payload("transport", _, _, reg):
                self._store(reg, packet.port.to_bytes(2, "big"))
            case expressions.Meta("nfproto", reg):
                self._store(
                    reg,
                    bytes([expressions.IPV6 if ":" in packet.destination else expressions.IPV4]),
                )
            case expressions.Meta("l4proto", reg):
                self._store(reg, bytes([packet.protocol]))
            case expressions.Meta("iifname", reg):
                self._store(reg, _name(packet.comes_by or _ENTRANCES[packet.came]))
            case expressions.Meta(_, reg):
                self._store(reg, _name(packet.leaves_by))
            case expressions.Ct("state", reg):
                self._store(reg, _host(packet.state))
            case expressions.Ct("direction", reg):
                self._store(reg, b"\0")
            case expressions.CtAddress(reg, _, _):
                self._store(reg, ip_address(packet.source).packed)
            case expressions.Ct(_, reg):
                self._store(reg, _host(expressions.DST_NAT if packet.translated else 0))
            case expressions.AddressType(reg):
                kind = expressions.LOCAL if packet.destination in self.local else 1
                self._store(reg, _host(kind))
            case expressions.ReversePath(reg):
                self._store(reg, _host(0 if packet.forged else 7))
            case expressions.SourceDevice(reg):
                there = packet.origin or packet.comes_by or _ENTRANCES[packet.came]
                self._store(reg, _name(there))
            case expressions.Mask(reg, mask):
                old = self._bytes(reg, len(mask))
                self._store(reg, bytes(a & b for a, b in zip(old, mask, strict=True)))
            case expressions.Load(reg, value):
                self._store(reg, value)
            case expressions.Random(below, reg):
                self._store(reg, _host(self.table.pick(below)))

    def _address(self, reg: int, ipv6: bool) -> str:
        return str(IPv6Address(self._bytes(reg, 16)) if ipv6 else IPv4Address(self._bytes(reg, 4)))

    def _store(self, reg: int, raw: bytes) -> None:
        raw = raw.ljust(-(-len(raw) // 4) * 4, b"\0")
        for i in range(0, len(raw), 4):
            self.registers[reg + i // 4] = raw[i : i + 4]

    def _bytes(self, reg: int, length: int) -> bytes:
        """KeyError for a register nothing was loaded into: the kernel refuses such a rule."""
        return b"".join(self.registers[reg + i] for i in range(-(-length // 4)))[:length]


def _header(packet: Packet) -> bytes:
    """Of it only the addresses, in their places."""
    target = ip_address(packet.destination).packed
    source = bytes(len(target))
    if packet.source != "masqueraded":
        source = ip_address(packet.source).packed
    return bytes(8 if len(target) == 16 else 12) + source + target


def _name(device: str) -> bytes:
    return device.strip().encode().ljust(16, b"\0")


def _host(value: int) -> bytes:
    return value.to_bytes(4, sys.byteorder)
