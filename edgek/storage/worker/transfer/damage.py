"""Compares a stored generation with its listing: each file's presence, type, size, owner and mode.

No content is read, but a regular file's time shows a later write. A path that is listed as unsure
may differ in any way, and one with skipped metadata may have another owner and fewer rights. The
files that `content_check.py` has marked are damaged too.
"""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Callable, Sequence
from contextlib import chdir, suppress
from typing import TypedDict

from edgek.storage.layout import on_disk
from edgek.storage.worker import listing
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer import spare_note
from edgek.storage.worker.transfer.generation import ROTTEN, Records, Unreadable, complete, locked
from edgek.storage.worker.transfer.skipped import DEVICE

SHOWN_MAX = 10
TOPMOST_BYTES_MAX = 8000  # They go into an annotation and a command line.
MISSING, UNLISTED, UNREADABLE = "is missing", "is not in the listing", "cannot be read"
OTHER_ACCESS = "has another owner or mode"
OTHER_CONTENTS = "has other contents than were copied"
NO_LISTING = "has a listing that cannot be read"  # It is said of the root.


Visit = Callable[[bytes, os.stat_result], None]


class Answer(TypedDict):
    compared: int  # files and directories
    count: int  # of those that are damaged
    first: list[tuple[str, str]]  # paths in the volume, each with a predicate such as MISSING
    topmost: list[str] | None  # All damage is at or below these, or None if they are too many.
    digest: str  # of all problems
    claim_uid: str


class Damage:
    """How the generation in a directory differs from its listing."""

    def __init__(self, generation: str, visit: Visit | None = None) -> None:
        """`visit` gets each listed file that is there, parents first. The working directory is then
        the generation. It must raise no OSError, which would count as a lost listing."""
        self.compared = 0
        self.problems = dict[bytes, str]()  # by path, parents first
        self.directories = dict[bytes, Entry]()  # those that have only another owner or mode
        self.lacks_listing = False
        try:
            with chdir(generation):  # A path may be too long to have a prefix.
                self._compare(visit)
        except OSError, Unreadable:
            self.lacks_listing = True
            self.problems = {ROOT: NO_LISTING}

    def _compare(self, visit: Visit | None) -> None:
        records = Records(".")
        unsure = records.unsure()
        skipped = records.skipped()
        rotten = records.marked(ROTTEN)
        unseen = {ROOT}  # the names in the directories that were read, until the listing has them
        for entry in records.entries():
            path = entry.path
            self.compared += 1
            try:  # The root of a trash entry's listing is a link.
                status = os.stat(path, follow_symlinks=path == ROOT) if path in unseen else None
                unseen.discard(path)
                if status and stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(entry.mode):
                    prefix = path + b"/"
                    unseen.update([prefix + name for name in os.listdir(path)])
            except OSError:
                unseen.discard(path)
                self.problems[path] = UNREADABLE
                continue
            if status and visit:
                visit(path, status)
            if path in rotten and status and stat.S_ISREG(status.st_mode):
                self.problems[path] = OTHER_CONTENTS
            if (status and entry.describes(status)) or path in unsure:
                continue
            if problem := difference(entry, status, skipped.get(path, set())):
                self.problems[path] = problem
                if status and stat.S_ISDIR(status.st_mode) and stat.S_ISDIR(entry.mode):
                    self.directories[path] = entry
        self.problems |= dict.fromkeys(sorted(unseen - unsure), UNLISTED)

    def answer(self, top: bytes, claim_uid: str) -> Answer:
        """Describe the damage at or below `top`, to which the topmost paths are relative."""
        problems = {
            path: problem
            for path, problem in self.problems.items()
            if self.lacks_listing or is_within(path, top)
        }
        files = problems.keys() - self.directories.keys()
        topmost = sorted(path for path in files if os.path.dirname(path) not in files)
        shown = sorted(problems, key=lambda path: os.path.dirname(path) in files)[:SHOWN_MAX]
        is_bounded = sum(map(len, topmost)) <= TOPMOST_BYTES_MAX and files.isdisjoint((ROOT, top))
        return Answer(
            compared=self.compared,
            count=len(problems),
            first=[(_below(ROOT, path), problems[path]) for path in shown],
            topmost=[_below(top, path) for path in topmost] if is_bounded else None,
            digest=hashlib.sha256(repr(problems).encode()).hexdigest(),
            claim_uid=claim_uid,
        )


def _below(top: bytes, path: bytes) -> str:
    return os.fsdecode(path[len(top) + 1 :]) or "."


def difference(entry: Entry, status: os.stat_result | None, skipped: set[bytes]) -> str:
    """Return how a stored file differs from an entry that does not describe it, or "" if its
    `skipped` metadata explains that."""
    if status is None:
        return "" if DEVICE in skipped else MISSING
    if stat.S_IFMT(status.st_mode) != stat.S_IFMT(entry.mode):
        return "has another type"
    if stat.S_ISREG(entry.mode) and status.st_size != entry.size:
        return f"has {status.st_size:,} bytes instead of {entry.size:,}"
    if skipped and not status.st_mode & ~entry.mode:
        return ""
    if (status.st_mode, status.st_uid, status.st_gid) != (entry.mode, entry.uid, entry.gid):
        return OTHER_ACCESS
    return "was modified after it was copied"


def compare(place: str, within: str = ".") -> Answer:
    """Compare the complete generation of a replica or snapshot. A running pass ends first."""
    if os.path.basename(place).startswith(".") and on_disk.read_copy(place) is None:
        # It is a trash entry of a release that kept no listings.
        return Answer(compared=0, count=0, first=[], topmost=[], digest="", claim_uid="")
    with locked(place):
        generation = complete(place)
        # A replica's spare tree may have damage of its own, so the next pass must compare it whole.
        with suppress(OSError):
            spare_note.remove(place)
        return Damage(generation).answer(top_of(generation, within), claim_of(place))


def claim_of(place: str) -> str:
    """Return the uid of a copy's claim, or ""."""
    return str((on_disk.read_copy(place) or {}).get("claim_uid", ""))


def top_of(generation: str, within: str) -> bytes:
    """Return the listing's path of `within`, after following the links that stay in the copy."""
    data = os.path.realpath(f"{generation}/{ROOT.decode()}")
    real = os.path.relpath(os.path.realpath(f"{data}/{within}"), data)
    return listing.path_of(within if real.split("/")[0] == ".." else real)


def is_within(path: bytes, top: bytes) -> bool:
    return (path + b"/").startswith(top + b"/")


def present(folder: str, paths: Sequence[str]) -> list[str]:
    """Return those of the paths at which a folder has a file."""
    return [path for path in paths if listing.lstat(f"{folder}/{path}")]
