"""The entry format and hash chain of one origin's replication log. `store/rows.py` stores it.

An entry is a delta that can be merged on its own: the registers that one write changed, or a
tombstone. Each entry's hash covers the previous hash, so two copies of a log that have the same
hash at a seq are identical up to it. A node that sees a different hash for its own log knows that
its disk was restored or cloned, and starts a new epoch. Compaction keeps the hash that precedes the
oldest remaining entry, so the rest can always be verified.

Format: version (1), hash (32), key length (2, big endian), key, delta JSON.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from hashlib import blake2b
from typing import NamedTuple

from edgek.util.classes import frozen

FORMAT = 1
GENESIS = bytes(32)
_HEAD = struct.Struct(">B32sH")
_SEQ = struct.Struct(">QH")
KEY_AT = _HEAD.size  # of an entry's bytes: where the object's key begins


class Position(NamedTuple):
    """The local position in one origin's log. Entries base_seq + 1 ... seq are kept."""

    seq: int = 0
    head: bytes = GENESIS  # hash of entry `seq`
    base_seq: int = 0  # newest entry that is not kept (compacted, or came in a snapshot)
    base_hash: bytes = GENESIS


NOWHERE = Position()


@frozen
class ReplicatedEntry:
    """`key` is the store's encoded object key, `delta` the bytes of `registers.encode`."""

    hash: bytes
    key: bytes
    delta: bytes


class Broken(ValueError):
    """An entry whose hash does not follow from the one before it."""


def append(before: bytes, seq: int, key: bytes, delta: bytes) -> tuple[bytes, bytes]:
    """The next entry: its hash (the new head), and its bytes."""
    content = key + delta
    head = blake2b(before + _SEQ.pack(seq, len(key)) + content, digest_size=32).digest()
    return head, _HEAD.pack(FORMAT, head, len(key)) + content


def decode_entry(data: bytes) -> ReplicatedEntry:
    """Raises ValueError for a format version this code does not know."""
    version, hash_, key_len = _HEAD.unpack_from(data)
    if version != FORMAT:
        raise ValueError(f"read replication log: format {version} is newer than {FORMAT}")
    body = _HEAD.size + key_len
    return ReplicatedEntry(hash_, bytes(data[_HEAD.size : body]), bytes(data[body:]))


def verify(
    entries: Iterable[tuple[int, ReplicatedEntry]], base_seq: int, base_hash: bytes
) -> bytes:
    """Check entries `base_seq + 1 ...` in order; returns the head's hash. Raises Broken."""
    head, expected = base_hash, base_seq + 1
    for seq, entry in entries:
        if seq != expected:
            raise Broken(f"verify log: entry {expected} is missing (found {seq})")
        head, _ = append(head, seq, entry.key, entry.delta)
        if head != entry.hash:
            raise Broken(f"verify log: the hash of entry {seq} does not match the chain")
        expected += 1
    return head
