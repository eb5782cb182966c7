"""Stores the pages of a listing over an older one, and writes only those that have changed.

The file is the one gzip stream that every release reads. Empty deflate blocks, which a reader
skips, mark both ends of each page and fill the gaps that let a page grow without moving the others.

Source: RFC 1951, RFC 1952.
"""

from __future__ import annotations

import mmap
import os
import struct
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from edgek.storage.worker import listing
from edgek.storage.worker.transfer import pages
from edgek.storage.worker.transfer.pages import Page

_HEADER = bytes.fromhex("1f8b08000000000000ff")
_LAST_BLOCK = bytes.fromhex("0300")
# An empty stored block, alone and after one or two empty blocks with fixed codes.
_EMPTY_5 = bytes.fromhex("000000ffff")
_EMPTY_6 = bytes.fromhex("02000000ffff")
_EMPTY_7 = bytes.fromhex("0208000000ffff")
_MARK = _EMPTY_7 + _EMPTY_6
_GAP_MIN = 20  # From here on, each length is a sum of fives and sixes.
_MOVED_BYTES_MAX = 512 << 10  # If more must make way, all pages get new gaps.


def load(path: str) -> list[Page]:
    """Return the pages of a stored listing, also of one that has no marks."""
    with open(path, "rb") as file, suppress(zlib.error, struct.error, StopIteration):
        found = [pages.make(pages.inflate(data), data) for _, data in _marked(file.fileno())]
        if found:
            trailer = _trailer(found)
            file.seek(-len(trailer), os.SEEK_END)
            if file.read() == trailer:
                return found
    return pages.of(listing.read(path))


def store(path: str, listed: Sequence[Page]) -> int:
    """Make a file that no record vouches for into this listing. Return the bytes written."""
    written = 0
    with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        present = {hash(data): offset for offset, data in _marked(file.fileno())}
        gaps = _gaps(listed, present) or [_GAP_MIN + len(page.deflated) // 4 for page in listed]
        at = 0
        for part in _parts(listed, gaps):
            if os.pread(file.fileno(), len(part), at) != part:
                file.seek(at)
                written += file.write(part)
            at += len(part)
        file.truncate(at)
    return written


def _marked(fd: int) -> Iterator[tuple[int, bytes]]:
    """Yield the offset of each opening mark in a file, and the page that follows it."""
    if not os.fstat(fd).st_size:
        return
    with mmap.mmap(fd, 0, access=mmap.ACCESS_READ) as data:
        start = data.find(_MARK)
        while start >= 0 and (end := data.find(_MARK, start + len(_MARK))) >= 0:
            yield start, data[start + len(_MARK) : end]
            start = data.find(_MARK, end + len(_MARK))


def _gaps(listed: Sequence[Page], present: Mapping[int, int]) -> list[int] | None:
    """Return the gap before each page that leaves it at its `present` offset if possible. Return
    None if the file has too little room for that, or is mostly gaps."""
    gaps = []
    at = len(_HEADER)
    moved = 0
    for page in listed:
        gap = present.get(hash(page.deflated), at) - at
        if gap and gap < _GAP_MIN:
            moved += len(page.deflated)
            gap = 0
        gaps.append(gap)
        at += gap + len(page.deflated) + 2 * len(_MARK)
    return gaps if moved <= _MOVED_BYTES_MAX and 0 < sum(gaps) < at // 2 else None


def _parts(listed: Sequence[Page], gaps: Sequence[int]) -> Iterator[bytes]:
    yield _HEADER
    for page, gap in zip(listed, gaps, strict=True):
        fives, sixes = divmod(gap, 5)
        yield _EMPTY_6 * sixes + _EMPTY_5 * (fives - sixes)
        yield _MARK + page.deflated + _MARK
    yield _trailer(listed)


def _trailer(listed: Sequence[Page]) -> bytes:
    """Return the end of the stream. A CRC is linear, so that of the whole follows from theirs."""
    crc = 0
    for page in listed:
        zeros = bytes(page.length)
        crc = zlib.crc32(zeros, crc) ^ zlib.crc32(zeros) ^ page.crc
    return _LAST_BLOCK + struct.pack("<II", crc, sum(page.length for page in listed) % 2**32)
