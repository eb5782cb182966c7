"""What a namespace's trees on this host already have, so that it need not be sent again.

A file of an older tree is read before a new tree links to it, unless that tree was made on the same
day and the file has not been written since. So no later day's tree inherits silent damage.
"""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from edgek.storage.inputs import listing, on_disk
from edgek.storage.inputs.listing import Entry
from edgek.storage.worker import blocks
from edgek.storage.worker.transfer import digest_file, pages
from edgek.storage.worker.wire import Failed

_DAY_NS = 86400 * 10**9


class Place(NamedTuple):
    """A file, whose path may be too long to be joined with its directory's."""

    directory: Path
    path: bytes
    checked_ns: int = 0  # If the file was last written before this time, it need not be read.

    def call[T](self, function: Callable[[int], T]) -> T:
        """Call a function with a descriptor of the directory."""
        top = os.open(self.directory, os.O_PATH | os.O_DIRECTORY)
        try:
            return function(top)
        finally:
            os.close(top)

    @contextmanager
    def open(self) -> Iterator[int]:
        with self.call(lambda top: digest_file.open_stored(self.path, top)) as file:
            yield file.fileno()

    def has(self, entry: Entry) -> bool:
        """Return whether the file has the entry's content."""
        try:
            status = self.call(lambda top: os.lstat(self.path, dir_fd=top))
            if not stat.S_ISREG(status.st_mode) or status.st_size != entry.size:
                return False
            if 0 < status.st_mtime_ns < self.checked_ns:  # Its ctime changes with each link.
                return True
            with self.open() as fd:
                return digest_file.digest_of(fd) == entry.value
        except OSError:
            return False

    def distrust(self) -> None:
        """Have the next transfer read this file, in whichever tree it finds it."""
        with suppress(OSError):
            self.call(lambda top: os.utime(self.path, dir_fd=top, follow_symlinks=False))


def content_of(entry: Entry) -> Entry:
    """Return what two files must share to be hard links of each other."""
    return Entry(b"", entry.kind, entry.size, entry.value)


def own_bytes(encoded: Iterable[bytes], entries: Iterable[Entry]) -> int:
    """Return the room for pages and their directories and links, which trees cannot share."""
    return sum(map(len, encoded)) + blocks.PAGE * sum(not entry.is_file for entry in entries)


def _checked_ns(tree: Path) -> int:
    """Return when a tree's files were found whole, or 0 unless that was today."""
    made_ns = (tree / on_disk.LISTING).stat().st_mtime_ns
    return made_ns if made_ns // _DAY_NS == time.time_ns() // _DAY_NS else 0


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
                stored = on_disk.read_pages(tree)
                checked_ns = _checked_ns(tree)
                for page in stored:
                    digest = pages.digest(page)
                    if digest not in self.pages:
                        self.pages[digest] = page
                        self._add(tree / on_disk.FILES, page, checked_ns)
                    if is_counted and digest not in counted_pages:
                        counted_pages[digest] = own_bytes([page], listing.unpack(page))
                        self.counted.update(map(content_of, listing.unpack(page)))
                    if is_counted:
                        self.counted_own_bytes += counted_pages[digest]

    def _add(self, directory: Path, page: bytes, checked_ns: int) -> None:
        for entry in listing.unpack(page):
            if entry.is_file:
                place = Place(directory, entry.path, checked_ns)
                self.files.setdefault(content_of(entry), place)
                if entry.size >= blocks.LARGE:
                    self.large.setdefault(entry.path, place)
