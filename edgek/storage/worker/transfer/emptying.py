"""Measures how much of a volume's data is left in a later listing. The functions are pure.

The room that files take on a disk is a poor measure by itself. A copy turns zeros into holes, and
a database removes its working files when it stops, which may be larger than all of its data.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator, Sequence

from edgek.storage.worker import listing
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import pages
from edgek.storage.worker.transfer.pages import Page

# If fewer bytes are gone, they must also be most of the files' lengths. The files of a small
# database are mostly holes, so one temporary file may take more room than all of them.
SMALL_BYTES = 64 << 20
# The ends of the paths that SQLite, MariaDB, MySQL and daemons remove at a clean stop.
_WORKING_FILES = (b"-wal", b"-shm", b"-journal", b"/ibtmp1", b".ibt", b".pid")


class _Totals:
    """The sums over one listing, in which the bytes of hard links count once."""

    def __init__(self) -> None:
        self.files = 0
        self.length = 0
        self.used = 0
        self._linked = set[int]()

    def add(self, entry: Entry, used: int) -> None:
        """Count the entry, unless it is a directory, a socket, a pipe or a working file."""
        is_data = stat.S_ISREG(entry.mode) or stat.S_ISLNK(entry.mode)
        if not is_data or entry.path.endswith(_WORKING_FILES):
            return
        self.files += 1
        if entry.linked:
            if entry.inode in self._linked:
                return
            self._linked.add(entry.inode)
        self.length += entry.size
        self.used += used


def deciding_counts(before: Sequence[Page], after: Sequence[Page]) -> list[tuple[int, int]]:
    """Return `counts` that have fallen below half exactly if those of the whole listings have.

    A page without hard links that both have adds the same to each, and so cannot cause a fall."""
    partial = counts(*pages.differing(before, after, (page for page in after if page.linked)))
    if all(2 * new >= old for new, old in partial):
        return partial
    return counts(pages.entries(before), pages.entries(after))


def counts(before: Iterator[Entry], after: Iterator[Entry]) -> list[tuple[int, int]]:
    """Return the file count and the bytes of two listings, each as (after, before).

    A file that is no shorter than it was has lost nothing, however many holes it has now."""
    earlier = _Totals()
    later = _Totals()
    for old, new in listing.pairs(before, after):
        if new:
            later.add(new, new.used)
        if old and new and new.size >= old.size:
            earlier.add(old, min(old.used, new.used))
        elif old:
            earlier.add(old, old.used)
    files = (later.files, earlier.files)
    is_small = earlier.used - later.used < SMALL_BYTES
    if is_small and 2 * later.length >= earlier.length:
        return [files]
    return [files, (later.used, earlier.used)]
