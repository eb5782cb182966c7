"""What a namespace's trees on this host already have, so that it need not be sent again."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from edgek.storage.inputs import listing, on_disk
from edgek.storage.inputs.listing import Entry
from edgek.storage.trees.by_descriptor import opened
from edgek.storage.worker import blocks
from edgek.storage.worker.transfer import digest_file, pages
from edgek.storage.worker.wire import Failed


class Place(NamedTuple):
    """A file, whose path may be too long to be joined with its directory's."""

    directory: Path
    path: bytes

    @contextmanager
    def open(self) -> Iterator[int]:
        with (
            opened(str(self.directory), os.O_PATH | os.O_DIRECTORY) as top,
            digest_file.open_stored(self.path, top) as file,
        ):
            yield file.fileno()

    def has(self, entry: Entry) -> bool:
        """Read the file, and return whether it has the entry's content."""
        with suppress(OSError), self.open() as fd:
            return os.fstat(fd).st_size == entry.size and digest_file.digest_of(fd) == entry.value
        return False


def content_of(entry: Entry) -> Entry:
    """Return what two files must share to be hard links of each other."""
    return Entry(b"", entry.kind, entry.size, entry.value)


def own_bytes(page: bytes) -> int:
    """Return the room for a page and its directories and links, which trees cannot share."""
    return len(page) + blocks.PAGE * sum(not entry.is_file for entry in listing.unpack(page))


class Basis:
    """A page that several trees share is read only once, for the newest of them."""

    def __init__(self, owner: Path, counted: Collection[str]) -> None:
        """`counted` has the digests of the trees that count against the quota."""
        self.pages: dict[bytes, bytes] = {}  # by their digests
        self.files: dict[Entry, Place] = {}  # by their content
        self.large: dict[bytes, Place] = {}  # by their paths
        self.counted: set[Entry] = set()  # the contents of the counted trees
        self.counted_own_bytes = 0
        counted_pages: dict[bytes, int] = {}
        for tree in on_disk.trees(owner):
            is_counted = on_disk.digest_of(tree) in counted
            with suppress(Failed):  # A damaged tree is no basis.
                for page in on_disk.read_pages(tree):
                    digest = pages.digest(page)
                    if digest not in self.pages:
                        self.pages[digest] = page
                        self._add(tree / on_disk.FILES, page)
                    if is_counted and digest not in counted_pages:
                        counted_pages[digest] = own_bytes(page)
                        self.counted.update(map(content_of, listing.unpack(page)))
                    if is_counted:
                        self.counted_own_bytes += counted_pages[digest]

    def _add(self, directory: Path, page: bytes) -> None:
        for entry in listing.unpack(page):
            if entry.is_file:
                place = Place(directory, entry.path)
                self.files.setdefault(content_of(entry), place)
                if entry.size >= blocks.LARGE:
                    self.large.setdefault(entry.path, place)
