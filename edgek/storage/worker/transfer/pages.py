"""A listing in pages of about 128 entries, so that only those that differ are sent and compared.

The paths decide where a page begins, so a new or removed file changes no other page.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from typing import NamedTuple

from edgek.storage.worker import listing
from edgek.storage.worker.blocks import LARGE
from edgek.storage.worker.listing import Changes, Entry, path_key

DIGEST_BYTES = 16
ENTRIES = 128  # on average
_BYTES_MAX = 128 << 10
_BRIEF = struct.Struct(">H12xQ24x??Q")  # of `listing.HEAD`: length, size, linked, unstable, used


class Page(NamedTuple):
    """Some entries, and what a pass must know of them even if they have not changed."""

    digest: bytes
    deflated: bytes  # whole deflate blocks, which refer to nothing before them
    length: int  # before compression
    crc: int
    key: bytes  # the sort key of the first entry
    used: int  # by the files that have one name
    has_unstable: bool
    linked: list[Entry]
    large: list[bytes]


def split(entries: Iterable[Entry]) -> Iterator[bytes]:
    """Yield the content of each page of a listing."""
    content = bytearray()
    for entry in entries:
        if (not zlib.crc32(entry.path) % ENTRIES or len(content) > _BYTES_MAX) and content:
            yield bytes(content)
            content.clear()
        content += listing.pack(entry)
    if content:
        yield bytes(content)


def digest(content: bytes) -> bytes:
    return hashlib.sha256(content).digest()[:DIGEST_BYTES]


def deflate(content: bytes) -> bytes:
    stream = zlib.compressobj(1, wbits=-zlib.MAX_WBITS)
    return stream.compress(content) + stream.flush(zlib.Z_SYNC_FLUSH)


def inflate(deflated: bytes) -> bytes:
    return zlib.decompressobj(-zlib.MAX_WBITS).decompress(deflated)


def make(content: bytes, deflated: bytes = b"") -> Page:
    """Return the page with this content, which the caller may have in compressed form too."""
    total = 0
    has_unstable = False
    linked = list[Entry]()
    large = list[bytes]()
    head_size = _BRIEF.size
    length = len(content)
    at = 0
    while at < length:
        path_length, size, is_linked, is_unstable, used = _BRIEF.unpack_from(content, at)
        end = at + head_size + path_length
        if is_linked:
            linked += listing.unpack([content[at:end]])
        else:
            total += used
        if is_unstable:
            has_unstable = True
        if size >= LARGE:
            large.append(content[at + head_size : end])
        at = end
    return Page(
        digest=digest(content),
        deflated=deflated or deflate(content),
        length=length,
        crc=zlib.crc32(content),
        key=listing.sort_key(next(listing.unpack([content]))),
        used=total,
        has_unstable=has_unstable,
        linked=linked,
        large=large,
    )


def of(entries: Iterable[Entry], known: Iterable[Page] = ()) -> list[Page]:
    """Return the pages of a listing. Those that are `known` need not be made again."""
    by_digest = {page.digest: page for page in known}
    return [by_digest.get(digest(content)) or make(content) for content in split(entries)]


def entries(pages: Iterable[Page]) -> Iterator[Entry]:
    return listing.unpack(inflate(page.deflated) for page in pages)


def size(pages: Sequence[Page]) -> int:
    """Return the bytes that the files use, in which those of hard links count once."""
    linked = {entry.inode: entry.used for page in pages for entry in page.linked}
    return sum(page.used for page in pages) + sum(linked.values())


def index_of(pages: Sequence[Page], path: bytes) -> int:
    """Return the index of the page to which a path belongs."""
    return bisect_right(pages, path_key(path), key=lambda page: page.key) - 1


def updated(pages: Sequence[Page], changes: Changes) -> list[Page]:
    """Return the listing with the changes applied. Only the pages that they are on are read."""
    result = list[Page]()
    done = 0
    for index, own in groupby(changes.items(), lambda change: index_of(pages, change[0])):
        old = [pages[index]]
        result += pages[done:index]
        result += of(listing.updated(entries(old), dict(own)), old)
        done = index + 1
    return [*result, *pages[done:]]


def differing(
    before: Sequence[Page], after: Sequence[Page], also: Iterable[Page]
) -> tuple[Iterator[Entry], Iterator[Entry]]:
    """Return the entries of two listings without the pages that both have, apart from `also`."""
    same = {page.digest for page in before} & {page.digest for page in after}
    same -= {page.digest for page in also}
    return (
        entries(page for page in before if page.digest not in same),
        entries(page for page in after if page.digest not in same),
    )
