"""The byte layout of the store's databases. Every value starts with a format version.

    records       kind 0x00 namespace 0x00 name  -> FORMAT, revision, created, record JSON
    log           revision (8, big endian)       -> FORMAT, type, created, previous revision, key
                                                    length, key, record JSON (empty: see records)
    replication   origin (12), seq (8)           -> replication/log.py
    tombstones    uid                            -> FORMAT, tombstone JSON
    incarnations  as records                     -> FORMAT, n, revision of the tombstone
    graves        revision (8)                   -> FORMAT, uid, key: tombstones by age
    aside         as records                     -> FORMAT, record JSON: parked (adopt.py)
    meta          "identity", "state"            -> FORMAT, JSON
                  "origin/", origin (12)         -> FORMAT, JSON: the position in a foreign log
                  "edit/", uid                   -> FORMAT, JSON: see deleted_edits.py

The version of the "state" row is the store's feature level (`api/levels.py`), which is the highest
level that any of its objects ever needed. It is at least LEVEL_MIN once this node's Member has the
lock-out, and `RaiseLevel` raises it too. An agent of a lower level does not open the store.

Rows that hold a Secret are encrypted before they are written (`disk/encryption.py`).

Revisions here are local (39 bits), and `prefixed` converts them to a resourceVersion. A value with
an unknown version raises StoreUnavailable. Any change to this layout requires a new FORMAT, a
reader for the old one, and a new folder in fixtures/store.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from hashlib import blake2b
from typing import Any, Protocol

import orjson

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import Position
from edgek.cluster.store.api import EventType, Revision
from edgek.errors import BadRequest, StoreUnavailable
from edgek.util.classes import frozen

FORMAT = 1
RECORDS, LOG, REPLICATION = "records", "log", "replication"
TOMBSTONES, INCARNATIONS, TOMBSTONE_INDEX, META = "tombstones", "incarnations", "graves", "meta"
PARKED = "aside"  # added after FORMAT 1; a store without it has no parked records
DATABASES = (RECORDS, LOG, REPLICATION, TOMBSTONES, INCARNATIONS, TOMBSTONE_INDEX, PARKED, META)
COUNTED = frozenset({RECORDS, LOG, TOMBSTONE_INDEX})  # databases that are counted often
ORIGIN_ROWS = b"origin/"
DELETED_EDIT_ROWS = b"edit/"

REVISION_BITS = 39  # 17 years at 1,000 changes a second
REVISION_MAX = (1 << REVISION_BITS) - 1
ORIGIN_BYTES = 12
KEY_BYTES_MAX = 511  # LMDB's own limit; Kubernetes' longest legal key is 400

_RECORD = struct.Struct(">BQQ")
_LOG = struct.Struct(">BBQQH")
_U64 = struct.Struct(">Q")
LOG_KEY_AT = _LOG.size  # of an entry: where the object's key begins
_DELETION = struct.Struct(">BQQ")
_TYPES = (EventType.ADDED, EventType.MODIFIED, EventType.DELETED)
_TYPE_CODE = {t: i for i, t in enumerate(_TYPES)}


class Reader(Protocol):
    """A consistent view of the databases. Keys and values are bytes."""

    def get(self, db: str, key: bytes) -> bytes | None: ...
    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with start <= key < stop, in order."""
        ...

    def count(self, db: str) -> int:
        """The number of entries. It may scan them all unless the database is in COUNTED."""
        ...


class Txn(Reader, Protocol):
    """A write transaction: sees its own writes."""

    def put(self, db: str, key: bytes, value: bytes) -> None: ...
    def put_many(self, db: str, items: list[tuple[bytes, bytes]]) -> None: ...
    def delete(self, db: str, key: bytes) -> None: ...


# --- keys ------------------------------------------------------------------------------------


def encode_key(key: ObjectKey) -> bytes:
    """Encode a key so that it sorts by kind, namespace and name. Raises BadRequest if invalid."""
    out = f"{key.kind}\0{key.namespace}\0{key.name}".encode(errors="replace")
    if len(out) > KEY_BYTES_MAX or out.count(0) != 2 or not key.name:
        raise BadRequest(f"name object: {str(key)[:80]!r} is empty, too long or contains NUL")
    return out


def decode_key(data: bytes) -> ObjectKey:
    kind, namespace, name = str(data, "utf-8").split("\0")
    return ObjectKey(kind, namespace, name)


def kind_range(kind: str, namespace: str = "") -> tuple[bytes, bytes]:
    """Start and stop of a kind's keys, or of those in one namespace."""
    prefix = f"{kind}\0{namespace}\0".encode() if namespace else f"{kind}\0".encode()
    return prefix, prefix[:-1] + b"\x01"


def after_key(key: ObjectKey) -> bytes:
    return encode_key(key) + b"\0"


def u64(n: int) -> bytes:
    return _U64.pack(n)


def from_u64(data: bytes) -> int:
    return int(_U64.unpack(data)[0])


def node_id(node_key: str) -> str:
    """A node's id in stamps: a 64-bit hash of its key, as 16 hex digits."""
    return blake2b(node_key.encode(), digest_size=8).hexdigest()


def revision_prefix(node: str, epoch: int) -> int:
    """The 24-bit prefix of revisions. It is never 0, so they differ from local revisions."""
    digest = blake2b(f"{node}.{epoch}".encode(), digest_size=3).digest()
    return (int.from_bytes(digest, "big") or 1) << REVISION_BITS


def replication_prefix(node: str, epoch: int) -> bytes:
    """The key prefix of an origin's log entries. u64(seq) follows it."""
    return bytes.fromhex(node) + epoch.to_bytes(4, "big")


def origin_prefix(origin: str) -> bytes:
    """`replication_prefix` for "node.epoch". Raises ValueError for an invalid origin."""
    node, _, epoch = origin.partition(".")
    prefix = replication_prefix(node, int(epoch))
    if len(prefix) != ORIGIN_BYTES or origin != origin_of(prefix):
        raise ValueError(f"read origin: {origin[:80]!r} is not a valid origin")
    return prefix


def origin_of(prefix: bytes) -> str:
    return f"{prefix[:8].hex()}.{int.from_bytes(prefix[8:12], 'big')}"


# --- values ----------------------------------------------------------------------------------


def encode_record_value(revision: int, created: int, body: bytes) -> bytes:
    return _RECORD.pack(FORMAT, revision, created) + body


def decode_record_value(data: bytes) -> tuple[int, int, bytes]:
    """Revision, creating revision, record JSON."""
    version, revision, created = _RECORD.unpack_from(data)
    check_format(version, "a record")
    return revision, created, data[_RECORD.size :]


@frozen
class LogEntry:
    """One event on disk. A coalesced change has an empty `body`. Its document is then the stored
    record if that still has this revision, and otherwise a later entry for the key follows."""

    type: EventType
    created: int  # the revision that created the object; 0 if not needed
    prev: int  # local revision of the state before; 0: none
    key: bytes
    body: bytes


def encode_log_entry(type_: EventType, created: int, prev: int, key: bytes, body: bytes) -> bytes:
    return _LOG.pack(FORMAT, _TYPE_CODE[type_], created, prev, len(key)) + key + body


def decode_log_entry(data: bytes) -> LogEntry:
    version, type_, created, prev, key_len = _LOG.unpack_from(data)
    check_format(version, "the event log")
    start = _LOG.size
    key = data[start : start + key_len]
    return LogEntry(_TYPES[type_], created, prev, key, data[start + key_len :])


def encode_deletion(n: int, revision: int, tail: bytes = b"") -> bytes:
    return _DELETION.pack(FORMAT, n, revision) + tail


def decode_deletion(data: bytes) -> tuple[int, int, bytes]:
    """A deletion's incarnation number, its revision, and any bytes that follow."""
    version, n, revision = _DELETION.unpack_from(data)
    check_format(version, "a tombstone")
    return n, revision, data[_DELETION.size :]


def encode_position(position: Position) -> bytes:
    seq, head, base_seq, base_hash = position
    return encode_json((seq, head.hex(), base_seq, base_hash.hex()))


def decode_position(data: bytes) -> Position:
    seq, head, base_seq, base_hash = decode_json(data, "the position of a log")
    return Position(seq, bytes.fromhex(head), base_seq, bytes.fromhex(base_hash))


def encode_json(doc: Any, version: int = FORMAT) -> bytes:
    return bytes([version]) + orjson.dumps(doc)


def decode_json(data: bytes, what: str, newest: int = FORMAT) -> Any:
    check_format(data[0], what, newest)
    return orjson.loads(data[1:])


def check_format(version: int, what: str, newest: int = FORMAT) -> None:
    if not FORMAT <= version <= newest:
        raise StoreUnavailable(
            f"read store: {what} has format {version}, this edgek understands {newest}",
            hint="it was written by a newer edgek: run that version or newer",
        )


def local(revision: Revision | int, prefix: int) -> int | None:
    """The local revision, or None if another node or epoch gave it."""
    return revision - prefix if prefix <= revision <= prefix + REVISION_MAX else None
