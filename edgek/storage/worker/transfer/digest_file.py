"""The digests of a snapshot's files, and the format in which they are stored.

A file of digests is gzip, whose checksum shows any damage. Each record has the length of a path, a
digest and the path. A digest of zeros means that the file was written without being hashed.
"""

from __future__ import annotations

import gzip
import hashlib
import heapq
import io
import os
import struct
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import IO, NamedTuple

from edgek.storage.worker import blocks
from edgek.storage.worker.blocks import Piece
from edgek.storage.worker.listing import path_key

UNKNOWN = bytes(16)
_HEAD = struct.Struct(">H16s")
_RANGE = struct.Struct(">QQ")
_BUFFER_BYTES = 1 << 16


class Digested(NamedTuple):
    path: bytes
    digest: bytes


class Hasher:
    """Hashes a file's pieces, as `blocks.differences` yields them for a new file. Zeros are left
    out, so holes are never read, and the digest is the same wherever the file has them."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256()

    def add(self, piece: Piece) -> None:
        if data := piece.data.rstrip(b"\0"):
            self._hash.update(_RANGE.pack(piece.offset, len(data)))
            self._hash.update(data)

    def digest(self, size: int) -> bytes:
        self._hash.update(_RANGE.pack(size, 0))
        return self._hash.digest()[: len(UNKNOWN)]


def digest_of(fd: int, reached: Callable[[int], None] = lambda _: None) -> bytes:
    """Read an open file, and return its digest. `reached` gets the offsets on the way."""
    status = os.fstat(fd)
    hasher = Hasher()
    for piece in blocks.differences(fd, status, {}):
        hasher.add(piece)
        reached(piece.offset)
    return hasher.digest(status.st_size)


class Writer:
    """Appends records to an open file. They are complete after `close`, which leaves that open."""

    def __init__(self, file: IO[bytes]) -> None:
        compressed = gzip.GzipFile("", "wb", compresslevel=1, fileobj=file, mtime=0)
        self._buffer = io.BufferedWriter(compressed, _BUFFER_BYTES)

    def add(self, path: bytes, digest: bytes) -> None:
        self._buffer.write(_HEAD.pack(len(path), digest) + path)

    def close(self) -> None:
        self._buffer.close()


def verify(file: IO[bytes]) -> None:
    """Raise OSError, EOFError or zlib.error unless the file is whole. A wrong digest would make a
    good file count as damaged, so this comes before any `read`."""
    if not os.fstat(file.fileno()).st_size:
        raise EOFError
    with gzip.GzipFile(fileobj=file) as stream:
        while stream.read(_BUFFER_BYTES):
            pass


def read(file: IO[bytes]) -> Iterator[Digested]:
    """Yield the records of a file from its start."""
    file.seek(0)
    with io.BufferedReader(gzip.GzipFile(fileobj=file), _BUFFER_BYTES) as stream:
        while head := stream.read(_HEAD.size):
            length, digest = _HEAD.unpack(head)
            yield Digested(stream.read(length), digest)


def updated(inherited: Iterable[Digested], log: IO[bytes]) -> Iterator[Digested]:
    """Yield the last record of each path, in the order of a listing.

    Most of a log is from the first pass, and so in that order. Only the rest is held in memory."""
    late = {it.path: it for it, is_in_order in _with_order(log) if not is_in_order}
    early = (it for it, is_in_order in _with_order(log) if is_in_order)
    held = None
    for record in heapq.merge(inherited, early, sorted(late.values(), key=_key), key=_key):
        if held and held.path != record.path:
            yield held
        held = record
    if held:
        yield held


def _with_order(log: IO[bytes]) -> Iterator[tuple[Digested, bool]]:
    """Yield each record, and whether its path comes after those of all records before it."""
    last = b""
    for record in read(log):
        key = _key(record)
        yield record, key > last
        last = max(last, key)


def _key(record: Digested) -> bytes:
    return path_key(record.path)


def open_stored(path: bytes, directory: int | None = None) -> IO[bytes]:
    """Open a file for `digest_of`, without following a link or changing its time of access."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
    with suppress(PermissionError):
        return open(os.open(path, flags | os.O_NOATIME, dir_fd=directory), "rb", buffering=0)
    return open(os.open(path, flags, dir_fd=directory), "rb", buffering=0)
