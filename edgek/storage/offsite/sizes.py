"""The size of a volume's snapshot, as its tag `size=BYTES:USED` has it.

restic can only tell a size by reading every directory, and counts a sparse file's holes.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from edgek.storage.offsite.layout import Saved
from edgek.storage.worker.listing import Entry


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
        self._full_bytes = 0
        self._used_bytes = 0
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
        used_bytes = max(self._used_bytes, min(1, self._full_bytes))
        return f"size={self._full_bytes}:{used_bytes}"

    def _add(self, entry: Entry) -> None:
        if stat.S_ISDIR(entry.mode):
            return
        self.has_files = True
        if entry.linked:
            if entry.inode in self._linked:
                return
            self._linked.add(entry.inode)
        if stat.S_ISREG(entry.mode):
            self._full_bytes += entry.size
            self._used_bytes += entry.used
