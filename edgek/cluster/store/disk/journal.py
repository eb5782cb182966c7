"""The redo journal's format, in which each record holds the changes of one group of commits.

This module is pure and does not interpret keys. `journalfile.py` does the file I/O.

    file    header (one block), record, record, ...  each padded to whole blocks
    header  MAGIC, VERSION, digest
    record  generation (8), n (8), length of the changes (4), digest (8), changes
    changes one section per database: name length (1), name, count (4), then count times:
            key length (2), value length or GONE (4), tail length (4), tail end (4), key, value
    tail    bytes to append to the value, taken from an earlier value that ends at offset "tail
            end" of the changes. A stored record and its log entry thus share one copy of the body.

A record is valid if its digest matches, it has the generation that the databases name, and it
directly follows record n - 1. A torn write, a rejected record and leftovers of an earlier
generation therefore all end the scan in the same way. Acknowledged data never shares a block with
later writes, so a torn write cannot damage it.

The design follows physical redo logs (ARIES, Mohan et al. 1992). It needs no undo, because only
complete groups are written to the databases.
"""

from __future__ import annotations

import struct
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from hashlib import blake2b

from edgek.errors import StoreUnavailable

MAGIC = b"edgek redo\n"
VERSION = 1
BLOCK_BYTES = 4096  # the unit in which a write can be torn
RECORD_BYTES_MAX = 1 << 20  # a larger group goes straight to the databases, which halves the bytes
GONE = 0xFFFFFFFF  # instead of a value's length: the key was deleted
TAIL_BYTES_MIN = 128  # less is not worth the search

Changes = Mapping[str, Mapping[bytes, bytes | None]]  # by database, by key; None: deleted

_RECORD = struct.Struct(">8sQI8s")
_COUNT = struct.Struct(">I")
_ITEM = struct.Struct(">HIII")
_DIGEST_BYTES = 8


# --- the header ------------------------------------------------------------------------------


def encode_header() -> bytes:
    """The first block of a journal."""
    head = MAGIC + bytes([VERSION])
    return padded(head + _digest(head))


def check_header(block: bytes) -> None:
    """Raises StoreUnavailable if the header is invalid or has a newer version."""
    size = len(MAGIC) + 1
    whole = block.startswith(MAGIC) and block[size : size + _DIGEST_BYTES] == _digest(block[:size])
    if not whole:
        raise StoreUnavailable(
            "open store: its journal is damaged",
            hint="check dmesg for disk errors, and restore a backup "
            "(see `edgek help troubleshooting`). "
            "If you have none, move only the file named journal out of the store; this loses "
            "the writes since the last checkpoint",
        )
    if block[size - 1] != VERSION:
        raise StoreUnavailable(
            f"open store: its journal has version {block[size - 1]}, this edgek understands "
            f"{VERSION}",
            hint="it was written by a newer edgek: run that version or newer",
        )


# --- records ---------------------------------------------------------------------------------


def encode_record(generation: bytes, n: int, changes: Changes) -> bytes:
    """Record `n` (from 1) of a generation (8 bytes), padded."""
    body = encode_changes(changes)
    return padded(_RECORD.pack(generation, n, len(body), _digest(body, generation, n)) + body)


def encode_changes(changes: Changes) -> bytes:
    parts: list[bytes] = []
    at = 0  # bytes in `parts`
    whole: dict[bytes, tuple[bytes, int]] = {}  # by its last bytes: a value, where it ends
    for db, items in changes.items():
        name = db.encode()
        parts += (bytes([len(name)]), name, _COUNT.pack(len(items)))
        at += 1 + len(name) + _COUNT.size
        for key, value in items.items():
            own, tail, end = b"" if value is None else value, 0, 0
            if len(own) >= TAIL_BYTES_MIN and (found := whole.get(own[-TAIL_BYTES_MIN:])):
                earlier, end = found
                tail = _common_tail(own, earlier)
                own = own[: len(own) - tail]
            length = GONE if value is None else len(own)
            parts += (_ITEM.pack(len(key), length, tail, end), key, own)
            at += _ITEM.size + len(key) + len(own)
            if not tail and len(own) >= TAIL_BYTES_MIN:
                whole[own[-TAIL_BYTES_MIN:]] = (own, at)
    return b"".join(parts)


def _common_tail(a: bytes, b: bytes) -> int:
    """The length of two values' common suffix. It is usually all of b's JSON, and is otherwise
    found by bisection."""
    if (start := b.find(b"{")) >= 0 and a.endswith(b[start:]):
        return len(b) - start
    view = memoryview(b)
    return bisect_left(range(1, len(b) + 1), True, key=lambda size: not a.endswith(view[-size:]))


def scan(data: bytes, generation: bytes) -> Iterator[tuple[int, Changes]]:
    """Yield the end offset and changes of each record of `generation` in `data`, which follows the
    header. It stops at the first invalid record."""
    at, n = 0, 1
    while (body := _body(data, at, generation, n)) is not None:
        at += len_padded(_RECORD.size + len(body))
        yield at, decode_changes(body)
        n += 1


def _body(data: bytes, at: int, generation: bytes, n: int) -> bytes | None:
    if at + _RECORD.size > len(data):
        return None
    whose, number, length, digest = _RECORD.unpack_from(data, at)
    if whose != generation or number != n:
        return None
    start = at + _RECORD.size
    body = data[start : start + length]
    if len(body) < length or digest != _digest(body, generation, n):
        return None
    return body


def decode_changes(body: bytes) -> Changes:
    """Decode a record's changes. Raises ValueError for malformed data."""
    changes: dict[str, dict[bytes, bytes | None]] = {}
    at = 0
    try:
        while at < len(body):
            size = body[at]
            db = str(body[at + 1 : at + 1 + size], "ascii")
            at += 1 + size
            (count,) = _COUNT.unpack_from(body, at)
            at += _COUNT.size
            items = changes.setdefault(db, {})
            for _ in range(count):
                at = _item(body, at, items)
    except (struct.error, UnicodeDecodeError) as error:
        raise ValueError(f"decode journal record: {error}") from error
    return changes


def _item(body: bytes, at: int, items: dict[bytes, bytes | None]) -> int:
    key_size, size, tail, tail_end = _ITEM.unpack_from(body, at)
    start = at + _ITEM.size
    middle: int = start + key_size
    end: int = middle if size == GONE else middle + size
    if end > len(body) or tail_end > at or tail > tail_end:
        raise ValueError("decode journal record: an item extends past the end of the record")
    value = body[middle:end] + body[tail_end - tail : tail_end]
    items[body[start:middle]] = None if size == GONE else value
    return end


def len_padded(size: int) -> int:
    """Bytes of whole blocks that hold `size`."""
    return -(-size // BLOCK_BYTES) * BLOCK_BYTES


def padded(data: bytes) -> bytes:
    return data.ljust(len_padded(len(data)), b"\0")


def _digest(body: bytes, generation: bytes = b"", n: int = 0) -> bytes:
    salt = n.to_bytes(16, "big")
    return blake2b(body, digest_size=_DIGEST_BYTES, key=generation, salt=salt).digest()
