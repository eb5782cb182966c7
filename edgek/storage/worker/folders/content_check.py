"""Compares the contents of a snapshot's files with their digests, and marks those that differ.

A marked file is damaged for `damage.py`. So a restore asks before it goes on without that file, and
the next snapshot takes it from the source.
"""

from __future__ import annotations

import errno
import glob
import os
import signal
import stat
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import TypedDict

from edgek.storage.layout import on_disk
from edgek.storage.worker import attributes, host, listing
from edgek.storage.worker.folders.differences import Names, shortened
from edgek.storage.worker.folders.open_files import has_writer
from edgek.storage.worker.listing import ROOT, Entry
from edgek.storage.worker.transfer import digest_file
from edgek.storage.worker.transfer.damage import is_within, top_of
from edgek.storage.worker.transfer.generation import (
    DIFFERING,
    ROTTEN,
    Records,
    Unreadable,
    complete,
    locked,
)
from edgek.storage.worker.wire import Failed

_LIVE = os.fsencode(host.SCRATCH) + b"/"  # It has the volume as ROOT.
# The errors with which a disk or a file system reports lost contents.
_LOST = (errno.EIO, errno.EBADMSG, errno.EUCLEAN, errno.ENODATA)


class Answer(TypedDict):
    compared: int  # files
    without_digest: int
    differing: Names  # the live files that look unchanged, but have other contents


def before_restore(place: str, within: str = ".") -> None:
    """Check all files at or below `within`, for a restore that writes them all."""
    if on_disk.read_copy(place) is None:
        return  # The comparison with the listing explains that.
    with locked(place):
        snapshot = Snapshot(place)
        top = top_of(".", within)
        snapshot.check(lambda path: is_within(path, top))


def check_all(place: str, live: str = "", checked: str = "") -> Answer:
    """Check every file, and compare its live version too if that looks unchanged.

    `checked` names a snapshot in the same directory whose files have all just been checked. The
    files that the two share are not read again."""
    signal.signal(signal.SIGIO, signal.SIG_IGN)  # It is sent if a program opens a leased file.
    with locked(place):
        snapshot = Snapshot(place)
        if live and os.path.isdir(live):
            host.confine(data=live)
        elif live:
            host.confine()
        other = snapshot.neighbour(checked) if checked else None
        other_rotten = other.records.marked(ROTTEN) if other else set()
        other_differing = other.records.marked(DIFFERING) if other else set()
        rotten = set[bytes]()
        differing = set[bytes]()
        compared = 0
        without_digest = 0
        for entry, digest in snapshot.files():
            if not digest:
                without_digest += 1
                continue
            compared += 1
            if other and other.shares(entry.path):
                rotten |= other_rotten & {entry.path}
                differing |= other_differing & {entry.path}
                continue
            if snapshot.is_rotten(entry, digest):
                rotten.add(entry.path)
            if live and _differs(entry, digest):
                differing.add(entry.path)
        snapshot.mark_rotten(rotten)
        snapshot.records.mark(ROTTEN, rotten)  # A file may have been put right.
        if live:
            snapshot.records.mark(DIFFERING, differing)
    names = shortened([_name(path) for path in sorted(differing)])
    return Answer(compared=compared, without_digest=without_digest, differing=names)


class _Neighbour:
    """Another snapshot's generation, which may share files with the working directory."""

    def __init__(self, generation: str) -> None:
        self._fd = os.open(generation, os.O_PATH | os.O_DIRECTORY)
        self.records = Records(f"/proc/self/fd/{self._fd}")

    def shares(self, path: bytes) -> bool:
        with suppress(OSError):
            return os.path.samestat(os.lstat(path), os.lstat(path, dir_fd=self._fd))
        return False


class Snapshot:
    """Enters a snapshot's generation. The caller holds the snapshot's lock."""

    def __init__(self, place: str) -> None:
        os.chdir(complete(place))
        self._generation = os.open(".", os.O_PATH | os.O_DIRECTORY)
        self.records = Records(".")
        directory, name = os.path.split(place)
        self._directory = f"/proc/self/fd/{os.open(directory, os.O_PATH | os.O_DIRECTORY)}"
        self._is_trashed = name.startswith(".")
        self._claim_uid = (on_disk.read_copy(place) or {}).get("claim_uid", "")
        self._unsure = set[bytes]()

    def check(self, selects: Callable[[bytes], bool]) -> set[bytes]:
        """Enter the generation again, and mark and return the selected files that are rotten."""
        os.fchdir(self._generation)
        selected = (file for file in self.files() if selects(file[0].path))
        rotten = {
            entry.path for entry, digest in selected if digest and self.is_rotten(entry, digest)
        }
        self.mark_rotten(rotten)
        return rotten

    def files(self) -> Iterator[tuple[Entry, bytes]]:
        """Yield each regular file's entry, and its digest or b""."""
        with suppress(Unreadable):  # The comparison with the listing reports that.
            self._unsure = self.records.unsure()
            yield from self.records.files_with_digests()

    def is_rotten(self, entry: Entry, digest: bytes) -> bool:
        """Return whether a stored file looks as it is listed, but has other contents."""
        try:
            with digest_file.open_stored(entry.path) as file:
                status = os.fstat(file.fileno())
                is_as_listed = attributes.with_access_of(status, entry).describes(status)
                if not stat.S_ISREG(status.st_mode):
                    return False
                if not is_as_listed and entry.path not in self._unsure:
                    return False
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # Read the disk.
                return digest_file.digest_of(file.fileno()) != digest
        except OSError as error:
            return error.errno in _LOST

    def neighbour(self, name: str) -> _Neighbour | None:
        with suppress(OSError, Failed):
            return _Neighbour(complete(f"{self._directory}/{name}"))
        return None

    def mark_rotten(self, paths: Collection[bytes]) -> None:
        """Mark the files here, and in every snapshot of the claim that shares them."""
        if not paths:
            return
        try:
            _add_marks(self.records, paths)
        except OSError as error:
            problem = f"{_name(min(paths))!r} has other contents than were copied"
            problem += f", and the copy cannot be marked as damaged: {error.strerror}"
            raise Failed(problem, "use another copy, and check this disk") from None
        pattern = f"snapshot-{glob.escape(self._claim_uid)}-*"
        for name in () if self._is_trashed else glob.glob(pattern, root_dir=self._directory):
            if other := self.neighbour(name):
                with suppress(OSError):  # Its own check or restore finds the file again.
                    _add_marks(other.records, filter(other.shares, paths))


def _add_marks(records: Records, paths: Iterable[bytes]) -> None:
    records.mark(ROTTEN, records.marked(ROTTEN).union(paths))


def _live(entry: Entry) -> Entry | None:
    """Return the entry of a listed path in the volume, or None if it has none."""
    with suppress(OSError):
        return listing.entry(entry.path, os.lstat(_LIVE + entry.path))
    return None


def _differs(entry: Entry, digest: bytes) -> bool:
    """Return whether a live file has other contents, although nothing has written to it."""

    def is_unchanged() -> bool:
        live = _live(entry)
        return live is not None and live.is_same_version(entry)

    if entry.unstable or not is_unchanged():
        return False
    try:
        with digest_file.open_stored(_LIVE + entry.path) as file:
            if digest_file.digest_of(file.fileno()) == digest:
                return False
    except OSError as error:
        if error.errno not in _LOST:
            return False
    return not has_writer(os.fsdecode(_LIVE + entry.path)) and is_unchanged()


def _name(path: bytes) -> str:
    return os.fsdecode(path.removeprefix(ROOT + b"/"))
