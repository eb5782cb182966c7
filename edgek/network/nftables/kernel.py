"""Reads, replaces and changes edgek's table in the kernel, and notices changes by other programs.

The table is `inet edgek`, or `ip edgek` without IPv6. Each change is one blocking transaction,
which takes 0.1 ms for one Service and 0.25 s for 30,000. The caller decides whether to use a
thread.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from edgek.errors import NetworkUnavailable
from edgek.network.nftables import encoder
from edgek.network.nftables.balancing import chain_id, count_chain
from edgek.network.nftables.expressions import (
    AFFINITY,
    COUNTS,
    INET,
    IPV4,
    MAPS,
    MULTICAST_TABLE,
    TABLE,
    Map,
    Program,
)
from edgek.network.nftables.nfnl import (
    GETCHAIN,
    GETGEN,
    GETRULE,
    GETSET,
    GETSETELEM,
    GETTABLE,
    NETLINK_NETFILTER,
    NFT,
    Batch,
    Drifted,
    Message,
    Netfilter,
    attrs,
    elements_of,
    grow_buffer,
    list_elements,
    named,
    text_attr,
)
from edgek.network.nftables.nfnl import SO_RCVBUFFORCE as RCVBUFFORCE
from edgek.network.nftables.render import Changes, Element, count_element
from edgek.network.nftables.table import Installed, Table
from edgek.util.classes import frozen

READ_RETRIES_MAX = 10  # others' transactions between our dumps make us read again
NFNLGRP_NFTABLES = 7
EVENT_BUFFER_BYTES = 1 << 20  # overrun means "read all again", so it need not hold a storm
FAMILIES = (INET, IPV4)  # one table of ours stands; of another family: an earlier agent's
_OUR_TABLES = [text_attr(1, name)[: 4 + len(name) + 1] for name in (TABLE, MULTICAST_TABLE)]
_MAP_OF = {m.name: m for m in MAPS}


class KernelTable(Table):
    def __init__(self) -> None:
        self._netfilter = Netfilter()
        self._family = IPV4  # of what stands, as last read or installed

    @property
    def port_id(self) -> int:
        """Our socket's netlink address: events of our own transactions carry it."""
        return self._netfilter.port_id

    def close(self) -> None:
        self._netfilter.close()

    def read(self) -> Installed | None:
        for _ in range(READ_RETRIES_MAX):
            before = self.generation()
            try:
                found = self._read()
            except Drifted:
                continue  # it went away between two dumps
            if self.generation() == before:
                return found
        raise NetworkUnavailable("read table: another program keeps changing nftables")

    def generation(self) -> int:
        """Counts everybody's transactions in this network namespace."""
        body = self._netfilter.get(GETGEN, b"").body
        return int(struct.unpack(">I", dict(attrs(body))[1])[0])

    def install(
        self, program: Program, counts: Iterable[int], elements: Iterable[tuple[str, bytes, bytes]]
    ) -> None:
        batch = Batch(program.family)
        for family in {*self._tables()} - {program.family}:
            encoder.drop_table(batch, family)
        _replace(batch, program, counts)
        by_map: dict[str, list[Element]] = {m.name: [] for m in MAPS}
        for name, key, data in elements:
            by_map[name].append((key, data))
            if len(by_map[name]) >= FLUSH_ELEMENTS:
                batch.elements(_MAP_OF[name], by_map[name])
                by_map[name].clear()
        for name, rest in by_map.items():
            batch.elements(_MAP_OF[name], rest)
        self._netfilter.transact(batch)
        self._family = program.family

    def try_out(self, program: Program) -> None:
        """Raises NetworkUnavailable if the kernel would not take the program. Changes nothing."""
        batch = Batch(program.family)
        _replace(batch, program, (chain_id(1), chain_id(1, 1)))
        self._netfilter.transact(batch, trial=True)

    def change(self, program: Program, wanted: Changes, new_counts: Iterable[int]) -> None:
        batch = Batch(program.family)
        new = sorted(new_counts)
        for k in new:
            encoder.add_chain(batch, count_chain(k, program.prefix))
        batch.elements(COUNTS, (count_element(k) for k in new))
        for name, keys in wanted.delete.items():
            batch.delete(_MAP_OF[name], keys)
        for name, items in wanted.add.items():
            batch.elements(_MAP_OF[name], items)
        self._netfilter.transact(batch)

    def learned(self) -> Mapping[bytes, bytes]:
        return self._elements_once(AFFINITY)

    def unlearn(self, keys: Iterable[bytes]) -> None:
        batch = Batch(self._family)
        batch.delete(AFFINITY, keys)
        self._netfilter.transact(batch)

    def remove(self) -> bool:
        """Deletes the table with all in it. False when there is none. Raises NetworkUnavailable."""
        batch = Batch()
        for family in self._tables():
            encoder.drop_table(batch, family)
        self._netfilter.transact(batch)
        return bool(len(batch))

    def set_multicast(self, program: Program | None) -> bool:
        """Replace the multicast table, or remove it. Return whether there was one."""
        batch = Batch(IPV4, MULTICAST_TABLE)
        with suppress(Drifted):  # There is none.
            self._netfilter.get(GETTABLE, text_attr(1, MULTICAST_TABLE))
            encoder.drop_table(batch, IPV4)
        existed = bool(len(batch))
        if program is not None:
            encoder.add_program(batch, program)
        self._netfilter.transact(batch)
        return existed

    # --- below ---------------------------------------------------------------------------------

    def _tables(self) -> dict[int, str]:
        """family -> marker of each table of ours that stands."""
        found = {}
        for family in FAMILIES:
            try:
                table = self._netfilter.get(GETTABLE, text_attr(1, TABLE), family)
            except Drifted:
                continue
            found[family] = encoder.comment_of(bytes(dict(attrs(table.body)).get(6, b"")))
        return found

    def _dump(self, type_: int, body: bytes) -> Iterator[Message]:
        return self._netfilter.dump(NFT, type_, body, self._family)

    def _read(self) -> Installed | None:
        tables = self._tables()
        if not tables:
            return None
        self._family, marker = next(iter(tables.items()))
        if len(tables) > 1:
            marker = ""  # no program of ours: both are replaced by one
        rules = self._rules()
        elements: dict[str, dict[bytes, bytes]] = {}
        for map_ in MAPS:
            try:
                if map_.learned:  # not ours to compare: only whether it stands
                    self._netfilter.get(GETSET, list_elements(map_), self._family)
                    elements[map_.name] = {}
                    continue
                elements[map_.name] = self._elements(map_)
            except Drifted:
                continue  # no such map: the caller sees that it is missing
        return Installed(marker, rules, elements)

    def _rules(self) -> dict[str, tuple[str, ...]]:
        found: dict[str, list[str]] = {}
        for message in self._dump(GETCHAIN, b""):
            parts = dict(attrs(message.body))
            if named(parts[1]) == TABLE:
                policy = struct.unpack(">I", parts[5])[0] if 5 in parts else encoder.ACCEPT
                found[named(parts[3])] = [] if policy == encoder.ACCEPT else ["policy drop"]
        for message in self._dump(GETRULE, text_attr(1, TABLE)):
            parts = dict(attrs(message.body))
            if named(parts[1]) == TABLE:
                why = encoder.comment_of(bytes(parts.get(7, b"")))
                found.setdefault(named(parts[2]), []).append(why)
        return {name: tuple(whys) for name, whys in found.items()}

    def _elements_once(self, map_: Map) -> dict[bytes, bytes]:
        messages = self._dump(GETSETELEM, list_elements(map_))
        return {key: data for message in messages for key, data in elements_of(message, map_)}

    def _elements(self, map_: Map) -> dict[bytes, bytes]:
        """A map that the kernel is still growing (for milliseconds after thousands were added) is
        dumped with holes and repetitions, and says nothing of it. So: until two agree."""
        held: dict[bytes, bytes] | None = None
        for _ in range(READ_RETRIES_MAX):
            again = self._elements_once(map_)
            if again == held:
                return again
            held = again
        raise NetworkUnavailable(f"read map {map_.name}: it keeps changing")


def _replace(batch: Batch, program: Program, counts: Iterable[int]) -> None:
    # Create, delete, create: the delete then has something to delete, whatever stood before.
    encoder.add_table(batch, program.marker)
    encoder.drop_table(batch, program.family)
    encoder.add_program(batch, program)
    for k in counts:
        encoder.add_chain(batch, count_chain(k, program.prefix))


FLUSH_ELEMENTS = 500  # handed to the encoder at once, so a load holds no second copy of all


@frozen
class Touched:
    """What others changed: `ours` our table (or perhaps), `any` anything at all in nftables."""

    ours: bool
    any: bool


class Events:
    """Tells what anybody but `mine` (a netlink port id) changed. A non-blocking socket to wait
    on; `read` empties it. What it loses on overrun it reports as a change of ours."""

    def __init__(self, mine: int) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        self.socket = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        grow_buffer(self.socket, RCVBUFFORCE, socket.SO_RCVBUF, EVENT_BUFFER_BYTES)
        self._ignore(mine)
        self.socket.bind((0, 1 << NFNLGRP_NFTABLES - 1))

    def close(self) -> None:
        self.socket.close()

    def read(self) -> Touched:
        """What happened since the last call. Never blocks."""
        ours = heard = False
        while True:
            try:
                data = self.socket.recv(1 << 16)
            except BlockingIOError:
                return Touched(ours, heard)
            except OSError:
                ours = heard = True  # ENOBUFS: some were lost
                continue
            heard = True
            ours = ours or any(name in data for name in _OUR_TABLES)

    def _ignore(self, mine: int) -> None:
        """A socket filter: a datagram whose first message carries our port id never wakes us (a
        cold load would send us ninety thousand of our own elements)."""
        swapped = int.from_bytes(struct.pack("=I", mine), "big")
        code = ((0x20, 0, 0, 12), (0x15, 0, 1, swapped), (0x06, 0, 0, 0), (0x06, 0, 0, 0xFFFFFFFF))
        attach_filter(self.socket, code)


def attach_filter(sock: socket.socket, code: tuple[tuple[int, int, int, int], ...]) -> None:
    """Classic BPF: (operation, jump if true, jump if false, constant) a line."""
    import ctypes

    raw = b"".join(struct.pack("=HBBI", *line) for line in code)
    program = ctypes.create_string_buffer(raw)
    so_attach_filter = 26
    fprog = struct.pack("HL", len(code), ctypes.addressof(program))
    sock.setsockopt(socket.SOL_SOCKET, so_attach_filter, fprog)
