"""The messages of the sync protocol and their encoding (ALPN edgek-sync/1).

`session.py` and `exchange.py` decide what to send. This module does no I/O.

    frame      version (1), type (1), payload length (4, big endian), payload

Entries and snapshot batches are binary, because they are most of the traffic. Other payloads are
JSON objects whose unknown fields are ignored. An unknown message type is skipped, so newer peers
can add messages. An unknown version ends the stream.

    Hello        sent first by both: cluster, node, origin, positions (origin -> seq, hash, base)
    Have         positions that advanced (also the acknowledgement), links, and what is awaited
    Want, Unwant subscribe to a log from a given seq, or unsubscribe
    Entries      consecutive entries of one log
    Status       in-memory statuses
    WantSnapshot, Snapshot, SnapshotAck    all records, in batches, with a window
    Trace, Traced  hashes of one log, used to locate a fork
    Compare, Compared, Repair    digests of objects
    Ping, Pong, Bye

Hashes are truncated to 8 bytes where they are only compared.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import orjson

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import ForeignStatus, SnapshotItem
from edgek.errors import PeerError
from edgek.util.classes import field, frozen

VERSION = 1
# Enough for one object of `body_bytes_max` (8 MiB) with its stamps, which is the largest batch.
FRAME_BYTES_MAX = 16 << 20
HASH_BYTES = 8
ORIGINS_MAX = 4096  # in one message: a few hundred nodes, a dozen epochs each
LIST_MAX = 16_384  # of anything else in one message

# The positions that a store with a part of a backlog must reach: peer -> origin -> seq.
Awaited = Mapping[str, Mapping[str, int]]

_FRAME = struct.Struct(">BBI")
_ENTRY = struct.Struct(">QI")
_ITEM = struct.Struct(">BHI")


@frozen
class At:
    """Where one log ends on a peer. The peer can no longer send entries up to seq `base`."""

    seq: int
    hash: bytes = b""  # the truncated hash of entry `seq`; b"": not sent
    base: int = 0


@frozen
class Hello:
    cluster: str
    node: str
    origin: str
    positions: Mapping[str, At] = field(factory=dict)
    collected: Mapping[str, int] = field(factory=dict)  # see `ReplicationSource.collected`
    version: str = ""  # edgek's version, for display only
    floor: int = 0  # see `ReplicationSource.floor`
    awaited: Awaited | None = None  # None: not stated


@frozen
class Have:
    positions: Mapping[str, At]
    links: tuple[str, ...] | None = None  # nodes that the sender has a stream with; None: unchanged
    floor: int = 0  # see `ReplicationSource.floor`; 0: as before
    awaited: Awaited | None = None  # None: unchanged


@frozen
class Want:
    origin: str
    after: int


@frozen
class Unwant:
    origin: str


@frozen
class Entries:
    origin: str
    rows: tuple[tuple[int, bytes], ...]


@frozen
class Status:
    items: tuple[tuple[ObjectKey, ForeignStatus], ...]


@frozen
class WantSnapshot:
    pass


@frozen
class Snapshot:
    """`positions` (origin -> seq, whole hash): only with the last batch."""

    items: tuple[SnapshotItem, ...]
    positions: Mapping[str, tuple[int, bytes]] | None = None


@frozen
class SnapshotAck:
    batches: int


@frozen
class Trace:
    origin: str


@frozen
class Traced:
    """Hashes of entries `first`, `first` + 1, ..."""

    origin: str
    first: int
    hashes: tuple[bytes, ...]


@frozen
class Compare:
    """Digests of the sender's logs, and of its page of objects that begins at the key `start`."""

    start: bytes
    logs: str
    digest: str


@frozen
class Compared:
    """`last` is the page's last key, or None if no object follows. `hashes` has each object's hash
    by key, or is None if the pages are equal."""

    start: bytes
    logs: str
    last: bytes | None
    hashes: Mapping[bytes, str] | None


@frozen
class Repair:
    """The sender's records of objects that differ. Unless it is a `reply`, it asks for one."""

    items: tuple[SnapshotItem, ...]
    reply: bool


@frozen
class Ping:
    nonce: int


@frozen
class Pong:
    nonce: int


@frozen
class Bye:
    reason: str


Message = (
    Hello
    | Have
    | Want
    | Unwant
    | Entries
    | Status
    | WantSnapshot
    | Snapshot
    | SnapshotAck
    | Trace
    | Traced
    | Compare
    | Compared
    | Repair
    | Ping
    | Pong
    | Bye
)


def encode(message: Message) -> bytes:
    """One frame."""
    code, dump, _ = _CODECS[type(message)]
    payload = dump(message)
    return _FRAME.pack(VERSION, code, len(payload)) + payload


class Decoder:
    """Bytes in, messages out. Keeps at most one unfinished frame."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    @property
    def is_mid_message(self) -> bool:
        return bool(self._buffer)

    def receive(self, data: bytes) -> Iterator[Message]:
        """Decode messages. Malformed data raises PeerError and makes the stream unusable."""
        self._buffer += data
        at = 0
        try:
            while len(self._buffer) - at >= _FRAME.size:
                version, code, length = _FRAME.unpack_from(self._buffer, at)
                _check(version, length)
                end = at + _FRAME.size + length
                if len(self._buffer) < end:
                    break
                payload = bytes(self._buffer[at + _FRAME.size : end])
                at = end
                load = _LOAD.get(code)
                if load is not None:
                    yield _loaded(load, payload)
        finally:
            del self._buffer[:at]


def _check(version: int, length: int) -> None:
    if version != VERSION:
        raise PeerError(
            f"read sync stream: unsupported format {version} (expected {VERSION})",
            hint="the two hosts run incompatible versions of edgek; upgrade the older one",
        )
    if length > FRAME_BYTES_MAX:
        raise PeerError(
            f"read sync stream: a message of {length} bytes, the limit is {FRAME_BYTES_MAX}"
        )


def _loaded(load: Callable[[bytes], Message], payload: bytes) -> Message:
    try:
        return load(payload)
    except (ValueError, TypeError, KeyError, IndexError, AttributeError, struct.error) as error:
        raise PeerError(f"read sync stream: {error}") from error


# --- JSON messages ---------------------------------------------------------------------------


def _dump_positions(positions: Mapping[str, At]) -> dict[str, Any]:
    return {o: (p.seq, p.hash.hex(), p.base) for o, p in positions.items()}


def _load_positions(doc: Any) -> dict[str, At]:
    if len(doc) > ORIGINS_MAX:
        raise ValueError(f"{len(doc)} origins, the limit is {ORIGINS_MAX}")
    return {
        _text(o): At(_seq(row[0]), bytes.fromhex(row[1]), _seq(row[2])) for o, row in doc.items()
    }


def _dump_hello(m: Hello) -> bytes:
    return orjson.dumps(
        {
            "cluster": m.cluster,
            "node": m.node,
            "origin": m.origin,
            "positions": _dump_positions(m.positions),
            "collected": m.collected,
            "version": m.version,
            "floor": m.floor,
            "awaited": m.awaited,
            # Without these two, 2026.12.6 would compare no digests, and await fewer logs.
            "compares": True,
            "reports_logs": True,
        }
    )


def _load_hello(data: bytes) -> Hello:
    doc = orjson.loads(data)
    return Hello(
        _text(doc["cluster"]),
        _text(doc["node"]),
        _text(doc["origin"]),
        _load_positions(doc["positions"]),
        _seqs(doc.get("collected", {})),
        _text(doc.get("version", "")),
        _seq(doc.get("floor", 0)),
        load_awaited(doc),
    )


def _dump_have(m: Have) -> bytes:
    doc: dict[str, Any] = {"positions": _dump_positions(m.positions)}
    if m.links is not None:
        doc["links"] = m.links
    if m.floor:
        doc["floor"] = m.floor
    if m.awaited is not None:
        doc["awaited"] = m.awaited
    return orjson.dumps(doc)


def _load_have(data: bytes) -> Have:
    doc = orjson.loads(data)
    links = doc.get("links")
    return Have(
        _load_positions(doc["positions"]),
        None if links is None else tuple(_text(n) for n in _limited(links)),
        _seq(doc.get("floor", 0)),
        load_awaited(doc),
    )


def load_awaited(doc: Any) -> Awaited | None:
    """Return a JSON object's `awaited`, if it has that. Raises ValueError if it is malformed."""
    awaited = doc.get("awaited")
    if awaited is None:
        return None
    if not isinstance(awaited, dict) or not all(isinstance(e, dict) for e in awaited.values()):
        raise ValueError("positions by peer were expected")
    return {_text(peer): _seqs(awaited[peer]) for peer in _limited(list(awaited))}


def _dump_status(m: Status) -> bytes:
    rows = [
        ((k.kind, k.namespace, k.name), s.uid, s.value, s.stamp, s.replaced) for k, s in m.items
    ]
    return orjson.dumps(rows)


def _load_status(data: bytes) -> Status:
    items = []
    for key, uid, value, stamp, replaced in _limited(orjson.loads(data)):
        wall_ms, counter, node, epoch = stamp
        full = (_seq(wall_ms), _seq(counter), _text(node), _seq(epoch))
        status = ForeignStatus(_text(uid), value, full, _seqs(replaced))
        kind, namespace, name = key
        items.append((ObjectKey(_text(kind), _text(namespace), _text(name)), status))
    return Status(tuple(items))


def _dump_traced(m: Traced) -> bytes:
    hashes = b"".join(m.hashes).hex()
    return orjson.dumps({"origin": m.origin, "first": m.first, "hashes": hashes})


def _load_traced(data: bytes) -> Traced:
    doc = orjson.loads(data)
    raw = bytes.fromhex(doc["hashes"])
    hashes = tuple(raw[i : i + HASH_BYTES] for i in range(0, len(raw), HASH_BYTES))
    return Traced(_text(doc["origin"]), _seq(doc["first"]), _limited(hashes))


def _dump_compare(m: Compare) -> bytes:
    return orjson.dumps({"start": m.start.decode(), "logs": m.logs, "digest": m.digest})


def _load_compare(data: bytes) -> Compare:
    doc = orjson.loads(data)
    return Compare(_text(doc["start"]).encode(), _text(doc["logs"]), _text(doc["digest"]))


def _dump_compared(m: Compared) -> bytes:
    doc: dict[str, Any] = {"start": m.start.decode(), "logs": m.logs}
    if m.last is not None:
        doc["last"] = m.last.decode()
    if m.hashes is not None:
        doc["hashes"] = [(key.decode(), value) for key, value in m.hashes.items()]
    return orjson.dumps(doc)


def _load_compared(data: bytes) -> Compared:
    doc = orjson.loads(data)
    last = _key(doc["last"]) if "last" in doc else None
    hashes = {_key(k): _text(v) for k, v in _limited(doc["hashes"])} if "hashes" in doc else None
    return Compared(_text(doc["start"]).encode(), _text(doc["logs"]), last, hashes)


def _key(value: Any) -> bytes:
    if _text(value).count("\0") != 2:
        raise ValueError("an object's key was expected")
    return str(value).encode()


def _text(value: Any) -> str:
    if not isinstance(value, str) or len(value) > 4096:
        raise ValueError("a string was expected")
    return value


def _seq(value: Any) -> int:
    if type(value) is not int or not 0 <= value < 1 << 63:
        raise ValueError("a sequence number was expected")
    return value


def _seqs(doc: Any) -> dict[str, int]:
    if len(doc) > ORIGINS_MAX:
        raise ValueError(f"{len(doc)} origins, the limit is {ORIGINS_MAX}")
    return {_text(o): _seq(seq) for o, seq in doc.items()}


def _limited(items: Any) -> Any:
    if not isinstance(items, list | tuple) or len(items) > LIST_MAX:
        raise ValueError(f"a list of at most {LIST_MAX} was expected")
    return items


# --- binary messages -------------------------------------------------------------------------


def _dump_entries(m: Entries) -> bytes:
    origin = m.origin.encode()
    parts = [bytes([len(origin)]), origin]
    for seq, data in m.rows:
        parts += (_ENTRY.pack(seq, len(data)), data)
    return b"".join(parts)


def _load_entries(data: bytes) -> Entries:
    at = 1 + data[0]
    origin = data[1:at].decode()
    rows = []
    while at < len(data):
        seq, length = _ENTRY.unpack_from(data, at)
        at += _ENTRY.size
        rows.append((seq, _slice(data, at, length)))
        at += length
    return Entries(origin, tuple(rows))


def _dump_snapshot(m: Snapshot) -> bytes:
    last: Any = None
    if m.positions is not None:
        last = {o: (seq, head.hex()) for o, (seq, head) in m.positions.items()}
    tail = orjson.dumps(last)
    parts = [len(tail).to_bytes(4, "big"), tail]
    for item in m.items:
        parts += (_ITEM.pack(item.parked, len(item.key), len(item.body)), item.key, item.body)
    return b"".join(parts)


def _load_snapshot(data: bytes) -> Snapshot:
    length = int.from_bytes(data[:4], "big")
    last = orjson.loads(_slice(data, 4, length))
    positions = None
    if last is not None:
        positions = {_text(o): (_seq(s), _whole_hash(h)) for o, (s, h) in last.items()}
    at = 4 + length
    items = []
    while at < len(data):
        parked, key_len, body_len = _ITEM.unpack_from(data, at)
        at += _ITEM.size
        key = _slice(data, at, key_len)
        body = _slice(data, at + key_len, body_len)
        items.append(SnapshotItem(key, body, bool(parked)))
        at += key_len + body_len
    return Snapshot(tuple(items), positions)


def _dump_repair(m: Repair) -> bytes:
    return bytes([m.reply]) + _dump_snapshot(Snapshot(m.items))


def _load_repair(data: bytes) -> Repair:
    return Repair(_limited(_load_snapshot(data[1:]).items), bool(data[0]))


def _whole_hash(text: str) -> bytes:
    out = bytes.fromhex(text)
    if len(out) != 32:
        raise ValueError("a hash of 32 bytes was expected")
    return out


def _slice(data: bytes, at: int, length: int) -> bytes:
    if at + length > len(data):
        raise ValueError("a message is truncated")
    return data[at : at + length]


_Codec = tuple[int, Callable[[Any], bytes], Callable[[bytes], Message]]  # type code, dump, load


def _json(code: int, kind: Callable[..., Message], **types: Callable[[Any], Any]) -> _Codec:
    """For a message whose fields are its JSON."""

    def dump(message: Any) -> bytes:
        return orjson.dumps({name: getattr(message, name) for name in types})

    def load(data: bytes) -> Message:
        doc = orjson.loads(data)
        return kind(**{name: check(doc[name]) for name, check in types.items()})

    return code, dump, load


_CODECS: dict[type, _Codec] = {
    Hello: (1, _dump_hello, _load_hello),
    Have: (2, _dump_have, _load_have),
    Want: _json(3, Want, origin=_text, after=_seq),
    Unwant: _json(4, Unwant, origin=_text),
    Entries: (5, _dump_entries, _load_entries),
    Status: (6, _dump_status, _load_status),
    WantSnapshot: _json(7, WantSnapshot),
    Snapshot: (8, _dump_snapshot, _load_snapshot),
    SnapshotAck: _json(9, SnapshotAck, batches=_seq),
    Trace: _json(10, Trace, origin=_text),
    Traced: (11, _dump_traced, _load_traced),
    Ping: _json(12, Ping, nonce=_seq),
    Pong: _json(13, Pong, nonce=_seq),
    Bye: _json(14, Bye, reason=_text),
    Compare: (15, _dump_compare, _load_compare),
    Compared: (16, _dump_compared, _load_compared),
    Repair: (17, _dump_repair, _load_repair),
}
_LOAD = {code: load for code, _, load in _CODECS.values()}
