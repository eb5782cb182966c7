"""A small nfnetlink client: a socket, a batch encoder and a dump reader.

Map elements change often, so they have a fast encoder here (90,000 in 0.25 s). `encoder` handles
rules and chains.

A batch is one datagram, which the kernel applies completely or not at all during send(). All
replies are therefore queued when send() returns. Only the last message asks for an ACK, and replies
are read up to it. Sources: linux/netlink.h, nf_tables.h.
"""

from __future__ import annotations

import errno
import socket
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import NamedTuple

from edgek.errors import NetworkUnavailable
from edgek.network.nftables.expressions import IPV4, TABLE, Map

NETLINK_NETFILTER = 12
NEWTABLE, GETTABLE, DELTABLE = 0, 1, 2
NEWCHAIN, GETCHAIN = 3, 4
NEWRULE, GETRULE = 6, 7
GETSET = 10
NEWSETELEM, GETSETELEM, DELSETELEM = 12, 13, 14
GETGEN = 16
NFT, CTNETLINK = 10, 1  # subsystems
BATCH_BEGIN, BATCH_END = 0x10, 0x11
REQUEST, ACK, DUMP, CREATE, DUMP_INTR = 1, 4, 0x300, 0x400, 0x10
NLMSG_ERROR, NLMSG_DONE = 2, 3
NESTED = 0x8000
KEY_END = 10  # NFTA_SET_ELEM_KEY_END
GOTO = struct.pack(">i", -4)

ELEMENTS_PER_MESSAGE_MAX = 500  # an attribute's length has 16 bits; 500 elements are at most 24 kB
BATCH_BYTES_MAX = 32 << 20  # one datagram; the kernel copies it whole. 30,000 Services are 6 MB
RECEIVE_BUFFER_BYTES = 4 << 20  # a dump's pages and every error of a batch must fit
READ_BYTES_MAX = 1 << 16  # the kernel sends a dump in pages of at most 32 kB
DUMP_RETRIES_MAX = 20  # a dump that others' changes interrupt starts over; then say so

_LITTLE = sys.byteorder == "little"
_HEADER = struct.Struct("=IHHII")
_NFGEN = struct.Struct(">BBH")
_ATTR = struct.Struct("=HH")


class Drifted(NetworkUnavailable):
    """The kernel does not hold what we believed (someone changed our table): read it again."""


class Message(NamedTuple):
    """One message read from the kernel: its type and the bytes after nfgenmsg."""

    type: int
    body: memoryview


class Batch:
    """Messages that become true together or not at all. Bounded; build, `finish`, send once.
    `family`: of the table that they are about."""

    def __init__(self, family: int = IPV4, table: str = TABLE) -> None:
        self._family, self.table = family, table
        self._out = bytearray()
        self._what: list[str] = [""]  # by sequence number; 0 is the begin
        self._last = 0  # offset of the last message's header
        self._put(BATCH_BEGIN, REQUEST, 0, NFT, b"")

    def __len__(self) -> int:
        return len(self._what) - 1

    def add(self, type_: int, flags: int, body: bytes, what: str, family: int = 0) -> None:
        """One message of the nftables subsystem; `body` follows nfgenmsg. `what` is for errors;
        `family`: 0 for the batch's."""
        self._what.append(what)
        self._last = len(self._out)
        self._put(NFT << 8 | type_, REQUEST | flags, family or self._family, 0, body)

    def elements(self, map_: Map, elements: Iterable[tuple[bytes, bytes]]) -> None:
        """Adds them. Data of a verdict map is the name of the chain to go to."""
        pack = _packer(map_)
        self._in_messages(NEWSETELEM, CREATE, map_, (pack(k, v) for k, v in elements))

    def delete(self, map_: Map, keys: Iterable[bytes]) -> None:
        if map_.ranges:
            packed = (_range_element(key, b"") for key in keys)
            self._in_messages(DELSETELEM, 0, map_, packed)
            return
        head = _key_head(map_.key_bytes, 0)
        self._in_messages(DELSETELEM, 0, map_, (head + key for key in keys))

    def _in_messages(self, type_: int, flags: int, map_: Map, packed: Iterator[bytes]) -> None:
        verb = "delete" if type_ == DELSETELEM else "add"
        names = list_elements(map_)
        while chunk := list(islice(packed, ELEMENTS_PER_MESSAGE_MAX)):
            body = names + attr(3 | NESTED, b"".join(chunk))
            self.add(type_, flags, body, f"{verb} {len(chunk)} elements of {map_.name}")

    def _put(self, type_: int, flags: int, family: int, resource: int, body: bytes) -> None:
        sequence = len(self._what) - 1
        length = 20 + len(body)
        if len(self._out) + length > BATCH_BYTES_MAX:
            raise NetworkUnavailable(f"change table: over {BATCH_BYTES_MAX >> 20} MiB at once")
        self._out += _HEADER.pack(length, type_, flags, sequence, 0)
        self._out += _NFGEN.pack(family, 0, resource)
        self._out += body

    def finish(self, *, trial: bool = False) -> bytearray:
        """The datagram, its last message asking for an ACK. The batch must not be used again.
        `trial`: without its end, so that the kernel looks at all of it and takes none."""
        flags = struct.unpack_from("=H", self._out, self._last + 6)[0] | ACK
        struct.pack_into("=H", self._out, self._last + 6, flags)
        if not trial:
            self._put(BATCH_END, REQUEST, 0, NFT, b"")
        return self._out

    def what(self, sequence: int) -> str:
        return self._what[sequence] if 0 < sequence < len(self._what) else "begin"


class Netfilter:
    """One nfnetlink socket. Not for two threads at once."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC
        self._socket = socket.socket(socket.AF_NETLINK, kind, NETLINK_NETFILTER)
        self._socket.bind((0, 0))
        self.port_id: int = self._socket.getsockname()[0]
        grow_buffer(self._socket, SO_RCVBUFFORCE, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._sequence = 0
        self._send_buffer = 0

    def close(self) -> None:
        self._socket.close()

    def transact(self, batch: Batch, *, trial: bool = False) -> None:
        """Applies the batch whole, or raises and nothing changed: Drifted when an element, chain
        or table was not there or was there already; NetworkUnavailable for the rest. With `trial`
        it raises alike, and never changes anything."""
        if not len(batch):
            return
        data = batch.finish(trial=trial)
        self._fit(len(data))
        self._send(data)
        while True:
            for type_, _, sequence, body in self._receive():
                if type_ == NLMSG_ERROR:
                    code = error_of(body)
                    if code:
                        self._drain()
                        raise refused(batch.what(sequence), code)
                    if sequence == len(batch):
                        return

    def dump(
        self, subsystem: int, type_: int, body: bytes, family: int = IPV4
    ) -> Iterator[Message]:
        """Every object of a kind. Starts over when a change interrupted it, so it is collected
        whole before the first is handed out."""
        for _ in range(DUMP_RETRIES_MAX):
            found = self._dump_once(subsystem, type_, body, family)
            if found is not None:
                return iter(found)
        raise Drifted("read table: another program keeps changing nftables")

    def _dump_once(
        self, subsystem: int, type_: int, body: bytes, family: int
    ) -> list[Message] | None:
        found: list[Message] = []
        interrupted = False
        mine = self._request(subsystem << 8 | type_, REQUEST | DUMP, family, body)
        while True:
            for kind, flags, sequence, payload in self._receive():
                if sequence != mine:
                    continue
                interrupted = interrupted or bool(flags & DUMP_INTR)
                if kind == NLMSG_ERROR:
                    code = error_of(payload)
                    if code == errno.EINTR:
                        return None
                    raise refused("read table", code)
                if kind == NLMSG_DONE:
                    return None if interrupted else found
                found.append(Message(kind & 0xFF, payload[4:]))

    def get(self, type_: int, body: bytes, family: int = IPV4) -> Message:
        """One object. Raises Drifted when it is not there."""
        mine = self._request(NFT << 8 | type_, REQUEST, family, body)
        kind, payload = next(self._replies(mine))
        if kind == NLMSG_ERROR:
            raise refused("read table", error_of(payload))
        return Message(kind & 0xFF, payload[4:])

    def request(self, subsystem: int, type_: int, body: bytes, family: int = IPV4) -> int:
        """One change outside a batch (ctnetlink). Returns the errno, 0 when done."""
        mine = self._request(subsystem << 8 | type_, REQUEST | ACK, family, body)
        return next(error_of(body) for kind, body in self._replies(mine) if kind == NLMSG_ERROR)

    def _replies(self, mine: int) -> Iterator[tuple[int, memoryview]]:
        """The type and body of each message that has this sequence number."""
        while True:
            for kind, _, sequence, body in self._receive():
                if sequence == mine:
                    yield kind, body

    def _request(self, type_: int, flags: int, family: int, body: bytes) -> int:
        self._sequence = self._sequence % 0x7FFFFFFF + 1
        head = _HEADER.pack(20 + len(body), type_, flags, self._sequence, 0)
        self._send(head + _NFGEN.pack(family, 0, 0) + body)
        return self._sequence

    def _send(self, data: bytes | bytearray) -> None:
        try:
            self._socket.send(data)
        except OSError as e:
            raise refused("send to the kernel", e.errno or 0) from e

    def _receive(self) -> Iterator[tuple[int, int, int, memoryview]]:
        """The messages of one datagram: type, flags, sequence, what follows the header."""
        try:
            data = memoryview(self._socket.recv(READ_BYTES_MAX, socket.MSG_DONTWAIT))
        except OSError as e:
            raise Drifted(f"read the kernel's reply: {e.strerror}") from e
        yield from messages(data)

    def _drain(self) -> None:
        while True:
            try:
                self._socket.recv(READ_BYTES_MAX, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return
            except OSError:
                continue  # ENOBUFS: told once, then the buffer goes on

    def _fit(self, size: int) -> None:
        """The send buffer must hold the whole datagram and its bookkeeping."""
        if size > self._send_buffer:
            self._send_buffer = max(2 * size, 1 << 18)
            grow_buffer(self._socket, SO_SNDBUFFORCE, socket.SO_SNDBUF, self._send_buffer)


SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33


def grow_buffer(sock: socket.socket, force: int, plain: int, size: int) -> None:
    """Past the system's limit where CAP_NET_ADMIN allows it, else up to it."""
    try:
        sock.setsockopt(socket.SOL_SOCKET, force, size)
    except PermissionError:
        sock.setsockopt(socket.SOL_SOCKET, plain, size)


def messages(data: memoryview) -> Iterator[tuple[int, int, int, memoryview]]:
    at = 0
    while at + 16 <= len(data):
        length, type_, flags, sequence, _ = _HEADER.unpack_from(data, at)
        if length < 16 or at + length > len(data):
            raise Drifted("read the kernel's reply: cut off")
        yield type_, flags, sequence, data[at + 16 : at + length]
        at += length + 3 & ~3


def error_of(body: memoryview) -> int:
    """The errno of an NLMSG_ERROR message; 0 if it is an ACK."""
    return -int(struct.unpack_from("=i", body)[0])


def attr(type_: int, value: bytes) -> bytes:
    return _ATTR.pack(4 + len(value), type_) + value + b"\0" * (-len(value) % 4)


def text_attr(type_: int, text: str) -> bytes:
    return attr(type_, text.encode() + b"\0")


def attrs(data: memoryview) -> Iterator[tuple[int, memoryview]]:
    """type (without the nested flag) and value of each attribute."""
    at = 0
    while at + 4 <= len(data):
        length, type_ = _ATTR.unpack_from(data, at)
        if length < 4:
            return
        yield type_ & 0x3FFF, data[at + 4 : at + length]
        at += length + 3 & ~3


def named(data: memoryview) -> str:
    return bytes(data).rstrip(b"\0").decode(errors="replace")


def elements_of(message: Message, map_: Map) -> Iterator[tuple[bytes, bytes]]:
    """Key and data of every element in a GETSETELEM answer; for verdict maps data is the chain."""
    whole = next((value for type_, value in attrs(message.body) if type_ == 3), None)
    if whole is None:
        return
    if map_.verdicts:
        for _, element in attrs(whole):
            parts = dict(attrs(element))
            yield bytes(_inner(parts[1], 1)), named(dict(attrs(_inner(parts[2], 2)))[2]).encode()
        return
    if map_.ranges:
        for _, element in attrs(whole):
            parts = dict(attrs(element))
            key = bytes(_inner(parts[1], 1)) + bytes(_inner(parts[KEY_END], 1))
            yield key, bytes(_inner(parts[2], 1)) if map_.data else b""
        return
    # Fixed sizes, and the kernel always writes key before data: strides instead of a parser.
    first = 12
    end = first + map_.key_bytes
    data = end + 8 if map_.data else end
    raw = bytes(whole)
    at = 0
    while at + 4 <= len(raw):
        length = raw[at] | raw[at + 1] << 8 if _LITTLE else raw[at] << 8 | raw[at + 1]
        yield raw[at + first : at + end], raw[at + data : at + data + map_.data_bytes]
        at += length + 3 & ~3


def _inner(nest: memoryview, type_: int) -> memoryview:
    return next(v for t, v in attrs(nest) if t == type_)


def list_elements(map_: Map) -> bytes:
    return text_attr(1, TABLE) + text_attr(2, map_.name)


def _key_head(key_bytes: int, rest: int) -> bytes:
    """Headers of LIST_ELEM, KEY and DATA_VALUE, for a key of that size and `rest` bytes after."""
    return (
        _ATTR.pack(12 + key_bytes + rest, 1 | NESTED)
        + _ATTR.pack(8 + key_bytes, 1 | NESTED)
        + _ATTR.pack(4 + key_bytes, 1)
    )


def _packer(map_: Map) -> Callable[[bytes, bytes], bytes]:
    if map_.ranges:
        return _range_element
    if map_.verdicts:
        return _verdict_element
    size = map_.data_bytes  # The headers are made once, for what may be 90,000 elements.
    head = _key_head(map_.key_bytes, 8 + size if size else 0)
    between = _ATTR.pack(8 + size, 2 | NESTED) + _ATTR.pack(4 + size, 1) if size else b""
    return lambda key, data: head + key + between + data


def _verdict_element(key: bytes, chain: bytes) -> bytes:
    verdict = attr(1, GOTO) + attr(2, chain + b"\0")
    data = attr(2 | NESTED, attr(2 | NESTED, verdict))
    return _key_head(len(key), len(data)) + key + data


def _range_element(key: bytes, data: bytes) -> bytes:
    """`key` is the first and the last of the range."""
    half = len(key) // 2
    body = attr(1 | NESTED, attr(1, key[:half])) + attr(KEY_END | NESTED, attr(1, key[half:]))
    if data:
        body += attr(2 | NESTED, attr(1, data))
    return attr(1 | NESTED, body)


_DRIFT = {errno.ENOENT, errno.EEXIST, errno.EBUSY, errno.ERESTART, errno.EAGAIN, errno.ENOBUFS}
_HINTS = {
    errno.EPERM: "the agent needs CAP_NET_ADMIN",
    errno.EOPNOTSUPP: "the kernel lacks part of nftables (nft_nat, nft_numgen, nft_fib_ipv4...)",
    errno.ENOMEM: "the machine is out of memory",
    errno.EMSGSIZE: "the socket's send buffer may not grow: CAP_NET_ADMIN is missing",
    errno.EPROTONOSUPPORT: "the kernel has no nftables",
}


def refused(what: str, code: int) -> NetworkUnavailable:
    name = errno.errorcode.get(code, str(code))
    if code in _DRIFT:
        return Drifted(f"{what}: {name}")
    return NetworkUnavailable(f"{what}: {name}", hint=_HINTS.get(code, ""))
