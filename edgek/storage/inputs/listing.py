"""The listing of a tree of inputs. Its digest is the tree's name.

It has paths, kinds, sizes, the digests of files and the targets of links, but no times or owners.
A tree has exactly one encoding: MAGIC and then its entries, sorted by the bytes of their paths.
Each entry's parent is a directory of the listing, so no path leads through a link.
"""

from __future__ import annotations

import hashlib
import os
import struct
import zlib
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import NamedTuple

from edgek.storage.trees import limit
from edgek.storage.trees.errors import shortened
from edgek.storage.worker.wire import Failed

BYTES_MAX = 20 << 30  # of all files of one tree
ENTRIES_MAX = 200_000
LISTING_BYTES_MAX = 32 << 20
NAME_BYTES_MAX = 255
FILE_DIGEST_BYTES = 16  # as `digest_file.digest_of` returns it
MAGIC = b"edgek inputs 1\n"
_HEAD = struct.Struct(">BHHQ")  # the kind, the lengths of the path and the value, and the size
_PAGE_ENTRIES = 128  # on average
_TOO_LARGE = "name what the Job does not need in .dockerignore, or put large data in a claim"


class Kind(IntEnum):
    DIRECTORY = 1
    FILE = 2
    EXECUTABLE = 3
    LINK = 4


_KINDS = {kind.value: kind for kind in Kind}


class Entry(NamedTuple):
    path: bytes  # relative to the top, which has no entry
    kind: Kind
    size: int = 0  # of a file
    value: bytes = b""  # a file's digest, or a link's target

    @property
    def is_file(self) -> bool:
        return self.kind in (Kind.FILE, Kind.EXECUTABLE)

    @property
    def shown(self) -> str:
        """The path, quoted for a message."""
        return repr(shortened(os.fsdecode(self.path)))


class Listing(NamedTuple):
    entries: tuple[Entry, ...]
    pages: tuple[bytes, ...]  # The paths decide where one begins, so a change alters only its own.
    digest: str
    size_bytes: int

    @staticmethod
    def of(entries: Iterable[Entry]) -> Listing:
        """Return the listing of entries in any order. Raises Failed unless they are a tree."""
        return _checked(tuple(sorted(entries)))

    @staticmethod
    def parse(pages: Iterable[bytes]) -> Listing:
        """Return the listing that has these pages. Raises Failed if there is none."""
        entries = list[Entry]()
        for page in pages:
            for entry in unpack(page):
                entries.append(entry)
                if len(entries) > ENTRIES_MAX:
                    check_limits(0, len(entries))
        return _checked(tuple(entries))


def check_limits(size_bytes: int, entries: int) -> None:
    """Raise Failed if a tree has too many bytes or entries."""
    if size_bytes > BYTES_MAX:
        size = f"{size_bytes / (1 << 30):,.1f} GiB"
        raise Failed(f"the inputs have {size}, and the limit is {BYTES_MAX >> 30} GiB", _TOO_LARGE)
    if entries > ENTRIES_MAX:
        raise Failed(f"the inputs have more than {ENTRIES_MAX:,} files and folders", _TOO_LARGE)


def check_length(listing_bytes: int) -> None:
    """Raise Failed if an encoded listing is too long."""
    if listing_bytes > LISTING_BYTES_MAX:
        problem = f"the list of the inputs' paths is longer than {LISTING_BYTES_MAX >> 20} MiB"
        raise Failed(problem, _TOO_LARGE)


def digest_of(pages: Iterable[bytes]) -> str:
    """Return the name of the tree whose listing has these pages."""
    hashed = hashlib.sha256(MAGIC)
    for page in pages:
        hashed.update(page)
    return f"sha256:{hashed.hexdigest()}"


def unpack(page: bytes) -> Iterator[Entry]:
    """Yield the entries of a page, unchecked. Raises Failed if it does not consist of entries."""
    at = 0
    while at < len(page):
        try:
            number, path_length, value_length, size = _HEAD.unpack_from(page, at)
            kind = _KINDS[number]
        except struct.error, KeyError:
            raise damaged() from None
        path_start = at + _HEAD.size
        value_start = path_start + path_length
        at = value_start + value_length
        if at > len(page):
            raise damaged()
        yield Entry(page[path_start:value_start], kind, size, page[value_start:at])


def damaged() -> Failed:
    """Return the error for bytes that are no listing, or not the one that was named."""
    return Failed("the list of the inputs' files is damaged", "send the inputs again")


def _checked(entries: tuple[Entry, ...]) -> Listing:
    size_bytes = sum(entry.size for entry in entries)
    check_limits(size_bytes, len(entries))
    directories = {b""}
    previous = b""
    for entry in entries:
        if problem := _path_problem(entry.path, previous, directories) or _value_problem(entry):
            raise Failed(f"the inputs cannot have {entry.shown}: {problem}", "")
        if entry.kind is Kind.DIRECTORY:
            directories.add(entry.path)
        previous = entry.path
    pages = tuple(_pages(entries))
    check_length(sum(map(len, pages)))
    return Listing(entries, pages, digest_of(pages), size_bytes)


def _path_problem(path: bytes, previous: bytes, directories: set[bytes]) -> str:
    parent, _, name = path.rpartition(b"/")
    if name in (b"", b".", b"..") or b"\0" in name or path.startswith(b"/"):
        return "it is not a plain relative path"
    if len(name) > NAME_BYTES_MAX:
        return f"its name is longer than {NAME_BYTES_MAX} bytes"
    if not limit.fits(path):
        return limit.PROBLEM
    if path <= previous:
        return "it is listed twice or out of order"
    return "" if parent in directories else "its parent is not a folder of the inputs"


def _value_problem(entry: Entry) -> str:
    if entry.is_file:
        is_valid = entry.size >= 0 and len(entry.value) == FILE_DIGEST_BYTES
    elif entry.kind is Kind.LINK:
        is_target = bool(entry.value) and b"\0" not in entry.value and limit.fits(entry.value)
        is_valid = is_target and not entry.size
    else:
        is_valid = not entry.size and not entry.value
    return "" if is_valid else "its size, digest or target is invalid"


def _pages(entries: Iterable[Entry]) -> Iterator[bytes]:
    page = bytearray()
    for entry in entries:
        if page and not zlib.crc32(entry.path) % _PAGE_ENTRIES:
            yield bytes(page)
            page.clear()
        page += _HEAD.pack(entry.kind, len(entry.path), len(entry.value), entry.size)
        page += entry.path + entry.value
    if page:
        yield bytes(page)
