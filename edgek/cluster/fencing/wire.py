"""Encodes and decodes fencing messages and records. Pure.

A frame is `u32 length` followed by:

    u8 version (1) · u8 kind · 16 bytes cluster id · body         integers big-endian

    node id     8 bytes (16 hex digits)
    duration    u32 milliseconds, rounded up so that a wait is never too short
    epoch       u32 number · u32 lease ms · u32 longest ms · u8 n · u8 m · n + m node ids
    ballot      u64 number · node id · u64 life
    identity    u16 length · UTF-8

A frame raises BadRequest if it exceeds a limit (FRAME_BYTES_MAX, ITEMS_MAX, VOTERS_MAX), has
trailing bytes, or comes from another cluster or a newer version. The reader then closes the stream.
A record has the same format without the length and the cluster id.
"""

from __future__ import annotations

import math
import struct
import uuid
from collections.abc import Callable
from typing import Any

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.epochs import (
    NOBODY,
    NONE,
    UNDECIDED,
    VOTERS_MAX,
    Ballot,
    Epoch,
    EpochChoice,
    check,
)
from edgek.cluster.fencing.messages import Ruling
from edgek.cluster.fencing.record import VoterRecord
from edgek.errors import BadRequest

VERSION = 1
RECORD_VERSION = 1
FRAME_BYTES_MAX = 64 * 1024  # 64 items of 512 bytes, and what else an Ask carries
TOKEN_MAX = 2**63 - 1  # what is reserved above a token still fits
LENGTH = struct.Struct(">I")
_HEAD = struct.Struct(">BB16s")
_EPOCH = struct.Struct(">IIIBB")
_NODE_BYTES = 8
_NO_NODE = bytes(_NODE_BYTES)


def encode(cluster: str, message: m.Message) -> bytes:
    """One frame, its length included. `cluster`: the cluster's uuid."""
    kind = _KINDS.index(type(message))
    out = _Writer()
    write, _ = _CODECS[type(message)]
    write(out, message)
    body = _HEAD.pack(VERSION, kind, uuid.UUID(cluster).bytes) + b"".join(out.parts)
    assert len(body) <= FRAME_BYTES_MAX, "messages are bounded where they are made"
    return LENGTH.pack(len(body)) + body


def decode(cluster: str, body: bytes) -> m.Message:
    """The message of one frame, without its length. Raises BadRequest."""
    if len(body) < _HEAD.size:
        raise BadRequest(f"read fencing message: too short ({len(body)} bytes)")
    version, kind, owner = _HEAD.unpack_from(body)
    if version != VERSION:
        raise BadRequest(
            f"read fencing message: format {version}, this edgek reads {VERSION}",
            hint="upgrade the older of the two nodes",
        )
    if owner != uuid.UUID(cluster).bytes:
        raise BadRequest("read fencing message: it is from another cluster")
    if kind >= len(_KINDS):
        raise BadRequest(f"read fencing message: unknown kind {kind}")
    _, reader = _CODECS[_KINDS[kind]]
    return _read(body[_HEAD.size :], reader, "fencing message")


def encode_record(record: VoterRecord) -> bytes:
    out = _Writer()
    out.u8(RECORD_VERSION)
    out.u64(record.life)
    out.u64(record.ceiling)
    out.epoch(record.epoch)
    out.ballot(record.choice.promised)
    out.ballot(record.choice.ballot)
    out.optional(record.choice.accepted)
    return b"".join(out.parts)


def decode_record(raw: bytes) -> VoterRecord:
    """Raises BadRequest."""
    return _read(raw, _read_record, "fencing record")


def _read_record(r: _Reader) -> VoterRecord:
    version = r.u8()
    if version != RECORD_VERSION:
        raise ValueError(f"format {version}, this edgek reads {RECORD_VERSION}")
    life, ceiling, epoch = r.u64(), r.u64(), r.epoch(none=True)
    choice = EpochChoice(r.ballot(), r.ballot(), r.optional())
    return VoterRecord(life, epoch, UNDECIDED if choice == UNDECIDED else choice, ceiling)


def _read[T](raw: bytes, read: Callable[[_Reader], T], what: str) -> T:
    reader = _Reader(raw)
    try:
        found = read(reader)
        if reader.at != len(raw):
            raise ValueError(f"{len(raw) - reader.at} extra bytes at the end")
    except (ValueError, struct.error) as error:  # UnicodeDecodeError is a ValueError
        raise BadRequest(f"read {what}: {error}") from error
    return found


# --- primitive types -------------------------------------------------------------------------


class _Writer:
    def __init__(self) -> None:
        self.parts: list[bytes] = []

    def u8(self, value: int) -> None:
        self.parts.append(struct.pack(">B", value))

    def u16(self, value: int) -> None:
        self.parts.append(struct.pack(">H", value))

    def u32(self, value: int) -> None:
        self.parts.append(struct.pack(">I", value))

    def u64(self, value: int) -> None:
        self.parts.append(struct.pack(">Q", value))

    def duration(self, seconds: float) -> None:
        exact = round(seconds * 1000, 3)  # 32.185 s are 32185.000000000004 ms: not 32186
        self.u32(min(math.ceil(exact), 2**32 - 1))

    def node(self, node: str) -> None:
        self.parts.append(bytes.fromhex(node) if node else _NO_NODE)

    def text(self, text: str) -> None:
        raw = text.encode()
        assert len(raw) <= m.IDENTITY_BYTES_MAX, "identities are names of objects"
        self.u16(len(raw))
        self.parts.append(raw)

    def ballot(self, ballot: Ballot) -> None:
        self.u64(ballot.number)
        self.node(ballot.node)
        self.u64(ballot.life)

    def epoch(self, epoch: Epoch) -> None:
        lease_ms, longest_ms = round(epoch.lease_s * 1000), round(epoch.longest_s * 1000)
        sizes = len(epoch.voters), len(epoch.joining)
        self.parts.append(_EPOCH.pack(epoch.number, lease_ms, longest_ms, *sizes))
        for node in (*epoch.voters, *epoch.joining):
            self.node(node)

    def optional(self, epoch: Epoch | None) -> None:
        self.u8(epoch is not None)
        if epoch is not None:
            self.epoch(epoch)


class _Reader:
    """Raises ValueError or struct.error for what is not there or not allowed."""

    def __init__(self, raw: bytes) -> None:
        self._raw = raw
        self.at = 0

    def u8(self) -> int:
        return int(self._unpack(">B"))

    def u16(self) -> int:
        return int(self._unpack(">H"))

    def u32(self) -> int:
        return int(self._unpack(">I"))

    def u64(self) -> int:
        return int(self._unpack(">Q"))

    def count(self, value: int, limit: int) -> int:
        if value > limit:
            raise ValueError(f"{value} exceeds the limit of {limit}")
        return value

    def token(self) -> int:
        return self.count(self.u64(), TOKEN_MAX)

    def duration(self) -> float:
        return self.u32() / 1000

    def node(self, *, none: bool = False) -> str:
        raw = self._bytes(_NODE_BYTES)
        if raw == _NO_NODE:
            if none:
                return ""
            raise ValueError("a node id is missing")
        return raw.hex()

    def text(self) -> str:
        return self._bytes(self.count(self.u16(), m.IDENTITY_BYTES_MAX)).decode()

    def ballot(self) -> Ballot:
        return Ballot(self.u64(), self.node(none=True), self.u64())

    def epoch(self, *, none: bool = False) -> Epoch:
        number, lease_ms, longest_ms, old, new = _EPOCH.unpack(self._bytes(_EPOCH.size))
        self.count(max(old, new), VOTERS_MAX)
        voters = tuple(self.node() for _ in range(old))
        joining = tuple(self.node() for _ in range(new))
        epoch = Epoch(number, voters, joining, lease_ms / 1000, longest_ms / 1000)
        return NONE if none and epoch == NONE else check(epoch)

    def optional(self) -> Epoch | None:
        return self.epoch() if self.count(self.u8(), 1) else None

    def _unpack(self, layout: str) -> Any:
        return struct.unpack(layout, self._bytes(struct.calcsize(layout)))[0]

    def _bytes(self, size: int) -> bytes:
        found = self._raw[self.at : self.at + size]
        if len(found) != size:
            raise ValueError(f"it ends at byte {len(self._raw)}")
        self.at += size
        return found


# --- messages --------------------------------------------------------------------------------


def _write_ask(w: _Writer, ask: m.Ask) -> None:
    w.node(ask.holder)
    w.u64(ask.life)
    w.u64(ask.round)
    w.u32(ask.epoch)
    w.u8(len(ask.items))
    for item in ask.items:
        w.text(item.identity)
        w.u64(item.token)


def _read_ask(r: _Reader) -> m.Ask:
    holder, life, round_, epoch = r.node(), r.u64(), r.u64(), r.u32()
    count = r.count(r.u8(), m.ITEMS_MAX)
    items = tuple(m.Item(r.text(), r.token()) for _ in range(count))
    return m.Ask(holder, life, round_, epoch, items)


def _write_release(w: _Writer, release: m.Release) -> None:
    w.node(release.holder)
    w.u64(release.life)
    w.u64(release.round)
    w.u8(len(release.identities))
    for identity in release.identities:
        w.text(identity)


def _read_release(r: _Reader) -> m.Release:
    holder, life, round_ = r.node(), r.u64(), r.u64()
    count = r.count(r.u8(), m.ITEMS_MAX)
    return m.Release(holder, life, round_, tuple(r.text() for _ in range(count)))


def _write_answer(w: _Writer, answer: m.Answer) -> None:
    w.u64(answer.life)
    w.u64(answer.round)
    w.u32(answer.epoch)
    w.u8(len(answer.replies))
    for reply in answer.replies:
        w.u8(reply.verdict)
        w.duration(reply.wait_s)
        w.u64(reply.high)


def _read_answer(r: _Reader) -> m.Answer:
    life, round_, epoch = r.u64(), r.u64(), r.u32()
    count = r.count(r.u8(), m.ITEMS_MAX)
    replies = (m.Reply(Ruling(r.u8()), r.duration(), r.token()) for _ in range(count))
    return m.Answer(life, round_, epoch, tuple(replies))


def _write_prepare(w: _Writer, message: m.Prepare | m.Accepted) -> None:
    w.u32(message.epoch)
    w.ballot(message.ballot)


def _write_accept(w: _Writer, accept: m.Accept) -> None:
    w.u32(accept.epoch)
    w.ballot(accept.ballot)
    w.epoch(accept.value)


def _write_promise(w: _Writer, promise: m.Promise) -> None:
    w.u32(promise.epoch)
    w.ballot(promise.ballot)
    w.ballot(promise.under)
    w.optional(promise.accepted)


def _read_promise(r: _Reader) -> m.Promise:
    promise = m.Promise(r.u32(), r.ballot(), r.ballot(), r.optional())
    if (promise.under == NOBODY) != (promise.accepted is None):
        raise ValueError("a promise must have both a ballot and an accepted value, or neither")
    return promise


def _write_refused(w: _Writer, refused: m.BallotRefused) -> None:
    w.u32(refused.epoch)
    w.ballot(refused.ballot)
    w.ballot(refused.promised)
    w.duration(refused.wait_s)


_Codec = tuple[Callable[[_Writer, Any], None], Callable[[_Reader], m.Message]]
# A type's index is its `kind` on the wire, so only append to this table.
_CODECS: dict[type, _Codec] = {
    m.Ask: (_write_ask, _read_ask),
    m.Release: (_write_release, _read_release),
    m.EpochQuery: (lambda w, query: None, lambda r: m.EpochQuery()),
    m.Learn: (lambda w, learn: w.epoch(learn.epoch), lambda r: m.Learn(r.epoch())),
    m.Prepare: (_write_prepare, lambda r: m.Prepare(r.u32(), r.ballot())),
    m.Accept: (_write_accept, lambda r: m.Accept(r.u32(), r.ballot(), r.epoch())),
    m.Answer: (_write_answer, _read_answer),
    m.Known: (lambda w, known: w.epoch(known.epoch), lambda r: m.Known(r.epoch(none=True))),
    m.Promise: (_write_promise, _read_promise),
    m.Accepted: (_write_prepare, lambda r: m.Accepted(r.u32(), r.ballot())),
    m.BallotRefused: (
        _write_refused,
        lambda r: m.BallotRefused(r.u32(), r.ballot(), r.ballot(), r.duration()),
    ),
}
_KINDS = tuple(_CODECS)
