"""Compares a stored generation with its listing: each file's presence, type, size, owner and mode.

No content is read. A path that is listed as unsure may differ in any way, and one with skipped
metadata may differ in its owner and mode.
"""

from __future__ import annotations

import fcntl
import os
import stat
import zlib
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager, suppress
from typing import TypedDict

from edgek.storage.layout import on_disk
from edgek.storage.worker import listing
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer.build import LISTING, REFETCH, read_unsure
from edgek.storage.worker.transfer.skipped import DEVICE, read_skipped
from edgek.storage.worker.wire import Failed

SHOWN_MAX = 10
MISSING, UNLISTED, UNREADABLE = "is missing", "is not in the listing", "cannot be read"
NO_LISTING = "has a listing that cannot be read"  # It is said of the root.


class Answer(TypedDict):
    """See `interface.Comparison`."""

    compared: int
    count: int
    first: list[tuple[str, str]]


class Damage:
    """How the generation in a directory differs from its listing."""

    def __init__(self, generation: str) -> None:
        self.compared = 0
        self.problems = dict[bytes, str]()  # by path, parents first
        self._touched = list[bytes]()  # files that differ only in their times
        self.lacks_listing = False
        try:
            with chdir(generation):  # A path may be too long to have a prefix.
                self._compare()
        except (OSError, Failed, zlib.error):
            self.lacks_listing = True
            self.problems = {ROOT: NO_LISTING}

    def _compare(self) -> None:
        unsure = read_unsure(".")
        skipped = read_skipped(".")
        unseen = {ROOT}  # the names in the directories that were read, until the listing has them
        for entry in listing.read(LISTING):
            path = entry.path
            self.compared += 1
            try:
                status = os.lstat(path) if path in unseen else None
                unseen.discard(path)
                if status and stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(entry.mode):
                    prefix = path + b"/"
                    unseen.update([prefix + name for name in os.listdir(path)])
            except OSError:
                unseen.discard(path)
                self.problems[path] = UNREADABLE
                continue
            if (status and entry.describes(status)) or path in unsure:
                continue
            if problem := _problem(entry, status, skipped.get(path, set())):
                self.problems[path] = problem
            elif path not in skipped:
                self._touched.append(path)
        self.problems |= dict.fromkeys(sorted(unseen - unsure), UNLISTED)

    def doubtful(self) -> set[bytes]:
        """Return the paths that a new generation must not take over. A file with another time may
        have been written to."""
        return {*self.problems, *self._touched}

    def answer(self) -> Answer:
        """Return the counts, and the first paths relative to the volume with their problems."""
        first = [
            (os.fsdecode(path[len(ROOT) + 1 :]) or ".", problem)
            for path, problem in list(self.problems.items())[:SHOWN_MAX]
        ]
        return Answer(compared=self.compared, count=len(self.problems), first=first)


def _problem(entry: Entry, status: os.stat_result | None, skipped: set[bytes]) -> str:
    """Return how a stored file differs from its entry, or "" if it does not."""
    if status is None:
        return "" if DEVICE in skipped else MISSING
    if stat.S_IFMT(status.st_mode) != stat.S_IFMT(entry.mode):
        return "has another type"
    if stat.S_ISREG(entry.mode) and status.st_size != entry.size:
        return f"has {status.st_size:,} bytes instead of {entry.size:,}"
    if skipped:
        return ""
    if (status.st_uid, status.st_gid) != (entry.uid, entry.gid):
        return "has another owner"
    return "" if status.st_mode == entry.mode else "has another mode"


def compare(place: str) -> Answer:
    """Compare the complete generation of a replica or snapshot. A running pass ends first."""
    with locked(place):
        return Damage(complete(place)).answer()


def complete(place: str) -> str:
    """Return the directory of a copy's complete generation."""
    record = on_disk.read_copy(place)
    if record is None:
        raise Failed("the copy is incomplete", "make it again")
    return f"{place}/{record['generation']}"


def refetch(place: str, paths: Sequence[str]) -> None:
    """Have a replica's next pass take these paths, and all that are damaged, from the source.

    They do not become unsure, because they must count as damaged until that pass is complete."""
    with locked(place):
        records = (on_disk.read_copy(place), on_disk.read_copy(place, on_disk.STAGED_RECORD))
        for generation in {f"{place}/{record['generation']}" for record in records if record}:
            with open(f"{generation}/{REFETCH}", "ab") as file:
                file.writelines(b"\0" + os.fsencode(path) for path in paths)
                file.flush()
                os.fsync(file.fileno())
            on_disk.sync(generation)


def to_refetch(generation: str) -> set[bytes]:
    """Return the paths that the next pass must fetch anew, if `refetch` has asked for any."""
    with suppress(FileNotFoundError), open(f"{generation}/{REFETCH}", "rb") as file:
        named = {listing.path_of(os.fsdecode(path)) for path in file.read().split(b"\0")}
        return named | Damage(generation).doubtful()
    return set()


@contextmanager
def locked(place: str) -> Iterator[None]:
    """Keep other workers from renewing or removing the copy at `place` during the block."""
    fd = os.open(place, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(fd, fcntl.LOCK_SH)
        yield
    finally:
        os.close(fd)
