"""The size of a volume's snapshot, as its tag `size=BYTES:USED` has it.

restic can only tell a size by reading every directory, and counts a sparse file's holes.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from edgek.storage.offsite.layout import MANY_FILES, Saved
from edgek.storage.worker.listing import Entry

MANY_ENTRIES = 5000  # From here on, restic spends more time on a tree than on its own start.


class Size(NamedTuple):
    full_bytes: int  # the lengths of its files
    used_bytes: int  # without their holes; no restore needs less


def recorded(saved: Saved) -> Size | None:
    """Return the size in a snapshot's tag, or None for one of a release up to 2026.12.4."""
    return parse(saved.get("size"))


def parse(text: str) -> Size | None:
    """Return the size in a tag's value, or None if it has another form."""
    found = re.fullmatch(r"([0-9]{1,19}):([0-9]{1,19})", text)
    return Size(int(found[1]), int(found[2])) if found else None


class Tally:
    """Adds up the sizes in a listing. A file with several hard links counts once."""

    def __init__(self, entries: Iterable[Entry] = ()) -> None:
        self.has_files = False  # It has anything but directories.
        self.entries = 0
        self._full_bytes = 0
        self.used_bytes = 0
        self._linked = set[int]()
        for entry in entries:
            self._add(entry)

    def counting(self, entries: Iterable[Entry]) -> Iterator[Entry]:
        """Yield the entries, and add their sizes to the total."""
        for entry in entries:
            self._add(entry)
            yield entry

    def tag(self) -> str:
        """Return the restic tag with the size. Only a snapshot without any content has 0."""
        used_bytes = max(self.used_bytes, min(1, self._full_bytes))
        return f"size={self._full_bytes}:{used_bytes}"

    def has_many_files(self) -> bool:
        return self.entries >= MANY_ENTRIES

    def flags(self) -> list[str]:
        """Return restic's flags for all tags that describe the listing."""
        tags = [self.tag(), MANY_FILES] if self.has_many_files() else [self.tag()]
        return [f"--tag={tag}" for tag in tags]

    def _add(self, entry: Entry) -> None:
        self.entries += 1
        if stat.S_ISDIR(entry.mode):
            return
        self.has_files = True
        if entry.linked:
            if entry.inode in self._linked:
                return
            self._linked.add(entry.inode)
        if stat.S_ISREG(entry.mode):
            self._full_bytes += entry.size
            self.used_bytes += entry.used
