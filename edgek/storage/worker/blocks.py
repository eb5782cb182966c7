"""Finds and writes the blocks in which two versions of a file differ. Holes are never read.

The sizes and the digest are part of the wire format.
"""

from __future__ import annotations

import errno
import fcntl
import hashlib
import mmap
import os
import sys
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import chain, groupby
from typing import NamedTuple

from edgek.storage.layout.on_disk import FICLONE

PAGE = 4 << 10  # the unit of holes
BLOCK = 64 << 10  # the unit of digests
SEGMENT = 1 << 20  # the unit of reads
LARGE = 1 << 20  # A smaller file is simply read or written again.
_DIGEST = 32  # hexadecimal digits of SHA-256; they are zero for a block of zeros
_ZEROS, _ZERO_PAGE = memoryview(bytes(BLOCK)), bytes(PAGE)
_READ_AHEAD = 16  # segments
_HAS_SIPHASH_64 = sys.hash_info.width >= 64 and sys.hash_info.algorithm.startswith("siphash")
_FIDEDUPERANGE = 0xC0189436  # ioctl_fideduperange(2)

Sums = dict[int, str]  # by the offset of each segment that is no hole: the digests of its blocks
# By the offset of each segment that this process has read: its blocks' fingerprints and digests.
Seen = dict[int, tuple[Sequence[int], str]]


class Piece(NamedTuple):
    """A range of a file's content."""

    offset: int
    length: int
    data: bytes  # empty for zeros


def sums(fd: int, offsets: Iterable[int] | None = None) -> Sums:
    """Return the digests of a file's blocks, or only of the segments at `offsets`."""
    status = os.fstat(fd)
    wanted = list(_segments(fd, status) if offsets is None else offsets)
    digests = _map(lambda offset: _digests(_read(fd, offset, status.st_size)), wanted)
    return dict(zip(wanted, digests, strict=True))


def fingerprint(data: bytes) -> int:
    """Return a hash of 64 bits that is valid only in this process.

    Python's own is SipHash with a random key, and several times as fast as SHA-256."""
    if _HAS_SIPHASH_64:
        return hash(data)
    return int.from_bytes(hashlib.sha256(data).digest()[:8], signed=True)


def differences(
    fd: int, status: os.stat_result, theirs: Sums, seen: Seen | None = None
) -> Iterator[Piece]:
    """Read a file once, and yield in order the blocks that differ from these digests.

    `seen` is kept up to date, and saves the next call the digests of the unchanged blocks."""
    size = status.st_size
    offsets = _segments(fd, status)
    if not theirs and seen is None:
        for offset in offsets:
            yield from _pieces(offset, _read(fd, offset, size), zeros=False)
        return

    def compare(offset: int) -> Iterator[Piece]:
        """Yield the pieces of one segment whose digests differ from the other version's."""
        data = _read(fd, offset, size)
        ours = _digests(data) if seen is None else _renewed_digests(data, offset, seen)
        other = theirs.get(offset, "").ljust(len(ours), "0")
        if ours != other:
            for at in range(0, len(data), BLOCK):
                first = at // BLOCK * _DIGEST
                digest = slice(first, first + _DIGEST)
                if ours[digest] != other[digest]:
                    yield from _pieces(offset + at, data[at : at + BLOCK], zeros=bool(theirs))

    wanted = sorted({*offsets, *(offset for offset in theirs if offset < size)})
    yield from chain.from_iterable(_map(lambda offset: list(compare(offset)), wanted))


def catch_up(basis: int, fd: int, start: int, end: int) -> int:
    """Make a range of `fd` equal to that of `basis`, and return the bytes that this wrote."""
    written = 0
    while True:
        start = min(next_data(basis, start, end), next_data(fd, start, end))
        if start >= end:
            return written
        new, old = _read(basis, start, end), _read(fd, start, end)
        new = new.ljust(min(SEGMENT, end - start), b"\0")
        if new != old:
            for at in range(0, len(new), BLOCK):
                block = new[at : at + BLOCK]
                if block != old[at : at + BLOCK]:
                    for piece in _pieces(start + at, block, zeros=True):
                        written += write(fd, piece)
        start += SEGMENT


def write(fd: int, piece: Piece) -> int:
    """Write a piece to a file, and return the bytes written. Zeros become a hole if possible."""
    offset, length, data = piece
    if not data and next_data(fd, offset, offset + length) < offset + length:
        data = bytes(length)
        if not length % mmap.PAGESIZE:  # The kernel would round it up.
            with suppress(OSError, ValueError), mmap.mmap(fd, length, offset=offset) as mapped:
                mapped.madvise(mmap.MADV_REMOVE)
                return 0
    done = 0
    while done < len(data):
        done += os.pwrite(fd, data[done:], offset + done)
    return done


def may_clone(fd: int) -> bool:
    """Return False if the file system has no reflinks. Unlike a test clone, this writes nothing."""
    with suppress(OSError):
        return bool(fcntl.ioctl(fd, _FIDEDUPERANGE, bytes(24)))
    return False


def clone(source: int, target: int) -> bool:
    """Make an empty file a reflink of another, if the file system can."""
    try:
        fcntl.ioctl(target, FICLONE, source)
    except OSError:
        return False
    return True


def _pieces(offset: int, data: bytes, *, zeros: bool) -> Iterator[Piece]:
    """Split data into runs of pages with and without content, none longer than a block."""
    if 0 < len(data) < PAGE:
        yield Piece(offset, len(data), data)
        return
    for block in range(0, len(data), BLOCK):
        start = block
        pages = range(block, min(block + BLOCK, len(data)), PAGE)
        for is_zero, run in groupby([data.startswith(_ZERO_PAGE, at) for at in pages]):
            end = min(start + PAGE * len(list(run)), len(data))
            if zeros or not is_zero:
                yield Piece(offset + start, end - start, b"" if is_zero else data[start:end])
            start = end


def _digests(data: bytes) -> str:
    """Return the digests of the data's blocks, joined into one string."""
    view = memoryview(data)
    return "".join(
        "0" * _DIGEST
        if data.startswith(_ZEROS[: len(data) - at], at)
        else hashlib.sha256(view[at : at + BLOCK]).hexdigest()[:_DIGEST]
        for at in range(0, len(data), BLOCK)
    )


def _renewed_digests(data: bytes, offset: int, seen: Seen) -> str:
    """Return the `_digests` of a segment, and compute only those of the blocks that are new."""
    parts = [data[at : at + BLOCK] for at in range(0, len(data), BLOCK)]
    new = array("q", map(fingerprint, parts))
    old, digests = seen.get(offset, ((), ""))
    if new != old:
        digests = "".join(
            digests[n * _DIGEST : (n + 1) * _DIGEST] if new[n] in old[n : n + 1] else _digests(part)
            for n, part in enumerate(parts)
        )
        seen[offset] = new, digests
    return digests


def _map[T](function: Callable[[int], T], offsets: Sequence[int]) -> Iterator[T]:
    """Yield a function's result for each offset in order, using threads if there are many.

    All cores work, as pods may be frozen. A result should not keep its segment, so that the next
    read reuses that memory: new pages cost about half as much as the digests.
    """
    if len(offsets) <= _READ_AHEAD:
        yield from map(function, offsets)
        return
    from concurrent.futures import ThreadPoolExecutor  # It is slow to import.

    with ThreadPoolExecutor(min(4, len(os.sched_getaffinity(0)))) as pool:
        for start in range(0, len(offsets), _READ_AHEAD):
            yield from pool.map(function, offsets[start : start + _READ_AHEAD])


def _segments(fd: int, status: os.stat_result) -> Iterator[int]:
    """Yield the offset of each segment of a file that is not entirely a hole."""
    offset = 0
    size = status.st_size
    has_holes = status.st_blocks * 512 < status.st_size
    while True:
        if has_holes:
            offset = next_data(fd, offset, size)
        if offset >= size:
            return
        offset -= offset % SEGMENT
        yield offset
        offset += SEGMENT


def next_data(fd: int, offset: int, end: int) -> int:
    """Return the first offset from `offset` on that may hold data, or `end` if none does."""
    try:
        return os.lseek(fd, offset, os.SEEK_DATA)
    except OSError as error:
        return end if error.errno == errno.ENXIO else offset


def _read(fd: int, offset: int, end: int) -> bytes:
    """Read one segment at `offset`, but not beyond `end`."""
    data = b""
    length = min(SEGMENT, end - offset)
    while len(data) < length:
        more = os.pread(fd, length - len(data), offset + len(data))
        if not more:
            break
        data += more
    return data
