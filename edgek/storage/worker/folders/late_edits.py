"""Recognizes the files that were edited in a folder after it was copied to the trash."""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from dataclasses import dataclass

from edgek.storage.worker.listing import chunks_of, lstat
from edgek.storage.worker.wire import Failed

DRAFT = ".edgek-draft"  # starts the name of a file or directory that edgek is still writing
_SECTOR_BYTES = 512


@dataclass(frozen=True)
class Guard:
    folder: str
    source: str  # has the files that replace the folder's
    saved: Sequence[str]  # the folder's copies in the trash
    since: float  # when the replacement was asked for

    def check(self, path: str) -> None:
        """Raise Failed if a file of the folder has new content that exists nowhere else."""
        status = lstat(path)
        if status is None or status.st_ctime < self.since:
            return
        name = path.removeprefix(f"{self.folder}/")
        if any(part.startswith(DRAFT) for part in name.split("/")):
            return
        copies = [f"{top}/{name}" for top in (*self.saved, self.source)]
        if not _is_saved(path, status, copies):
            raise Failed(
                f"{name!r} was changed meanwhile, and the trash lacks that version",
                "move that file out of the folder, and edgek goes on",
            )


def _is_saved(path: str, status: os.stat_result, copies: Sequence[str]) -> bool:
    """Return whether one of the copies has a file's content or a symlink's target."""
    if stat.S_ISLNK(status.st_mode):
        return os.readlink(path) in map(os.readlink, filter(os.path.islink, copies))
    if not stat.S_ISREG(status.st_mode):
        return True
    if any(_has_size_and_time(copy, status) for copy in copies):
        return True
    return any(is_partial_copy(path, copy) for copy in copies)


def is_partial_copy(short: str, whole: str) -> bool:
    """Return whether a file may be an interrupted copy of another. After a power cut its end may be
    missing, and any sector may hold zeros."""
    if not all(status and stat.S_ISREG(status.st_mode) for status in map(lstat, (short, whole))):
        return False
    with open(short, "rb") as one, open(whole, "rb") as other:
        return all(_is_equal_or_zeros(chunk, other.read(len(chunk))) for chunk in chunks_of(one))


def _is_equal_or_zeros(chunk: bytes, wanted: bytes) -> bool:
    """Return whether each sector of the chunk is as wanted or holds only zeros."""
    if chunk == wanted:
        return True
    sectors = (slice(at, at + _SECTOR_BYTES) for at in range(0, len(chunk), _SECTOR_BYTES))
    return all(chunk[sector] == wanted[sector] or not any(chunk[sector]) for sector in sectors)


def _has_size_and_time(path: str, like: os.stat_result) -> bool:
    """Return whether a file exists with the size and modification time of `like`."""
    status = lstat(path)
    return bool(status and (status.st_size, status.st_mtime_ns) == (like.st_size, like.st_mtime_ns))
