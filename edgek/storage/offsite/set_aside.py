"""Records a frozen volume's state, so that restic can save it after the containers run again.

The volume is walked and watched while they run. In the freeze, `record` asks the watch what has
changed since, and copies those files and the open ones aside. If restic has read the volume into a
preliminary snapshot, the draft, it also copies what that may not match. `view.py` shows the result.

It runs in the worker, which has the volume at SCRATCH/data and a directory for the copies at PLACE.
The listings are in memory.

The copies are reflinks if the disk has them. Otherwise each run writes the open files to it once.
Nothing is sent in the freeze, so `bandwidth` and the repository's speed do not lengthen it. This
method is not used if the copies do not fit, or if the volume has a device file.

A backup sets the access time of files that are being written, so that the next run reads them. A
file that was set aside may have a modification time in the backup that is one nanosecond later.
"""

from __future__ import annotations

import fcntl
import hashlib
import heapq
import os
import stat
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from typing import Any

from edgek.storage.offsite import saved_attributes
from edgek.storage.offsite.sizes import Tally
from edgek.storage.worker import attributes, blocks, host, listing
from edgek.storage.worker.attributes import Extended
from edgek.storage.worker.listing import Changes, Entry
from edgek.storage.worker.watch import Watch
from edgek.storage.worker.wire import Failed

NAME = "aside"
PLACE = f"{host.SCRATCH}/{NAME}"
_DRAFTED = f"{host.SCRATCH}/drafted"  # the listing from before the draft was read
_WALKED = f"{host.SCRATCH}/walked"  # the listing of the last walk
_FILES = f"{PLACE}/files"
_FICLONE = 0x40049409
_CHUNK_BYTES = 1 << 18
_ENTRY_BYTES = 512  # that a placeholder takes on the disk, at most
_SPARE_INODES = 10_000
# Without a draft, entries that have changed lately are set aside too, as they may change again.
_ACTIVE_NS = 3600 * 10**9
_ACTIVE_MAX = 32
_ACTIVE_SHARE = 0.005  # of the volume's size
_ACTIVE_BYTES_MIN = 1 << 17
_BLOCK_BYTES = 4096

Extras = tuple[bytes, Extended]  # what a listing lacks: a symlink's target, and the attributes


def is_certainly_same(old: Entry | None, new: Entry | None) -> bool:
    """Return whether a file cannot have changed between two listings."""
    if old is None or new is None:
        return False
    return old.is_same_version(new) and not (old.unstable or new.unstable)


class Recorder:
    """The listings and the copies of one volume. The methods raise Failed or OSError."""

    def __init__(self, only: str) -> None:
        self._only = os.fsencode(only)
        self._spare_bytes = 0
        self._watch: Watch | None = None
        self._was_watched = False  # The watch was sure at the end of its walk.
        self._root: Entry | None = None  # as that walk has found it
        self._has_device = False
        self._copies = dict[str, tuple[Any, ...]]()  # the version that each copy certainly has
        self._fingerprints = dict[str, dict[int, int]]()  # of each large copy's chunks, by offset
        self._extras = dict[bytes, Extras]()
        self._in_walk = Changes()  # what the last walk has found to set aside
        self._since_walk = Changes()
        self.changed = Changes()  # both together, as of the last `record`
        self.changing = set[bytes]()  # what the last `record` has seen change in the freeze
        self.has_draft = False
        self.is_written = False  # The survey has found files that are open or have just changed.
        self.tally = Tally()  # of the survey
        self.unwatched = ""  # why the last walk got no watch
        self.walk_s = 0.0  # for which the last `record` had to walk

    def survey(self, *, watches: bool) -> None:
        """List the volume, and choose what is set aside if no draft follows."""
        self.tally = Tally()
        since_ns = time.time_ns() - _ACTIVE_NS
        unstable = list[Entry]()
        newest = list[tuple[int, Entry]]()

        def entries() -> Iterator[Entry]:
            for entry in self.tally.counting(self._walk(watches)):
                if entry.unstable:
                    unstable.append(entry)
                elif entry.ctime_ns > since_ns:
                    keep = heapq.heappush if len(newest) < _ACTIVE_MAX else heapq.heappushpop
                    keep(newest, (entry.ctime_ns, entry))
                yield entry

        listing.write(entries(), _WALKED)
        self.is_written = bool(unstable)
        self._in_walk = {entry.path: entry for entry in unstable}
        if watches:  # A database makes its journal beside the open file.
            parents = sorted({os.path.dirname(entry.path) for entry in unstable})
            beside = [listing.entry(p, status) for p in parents if (status := listing.lstat(p))]
            self._add_active([*beside, *(entry for _, entry in sorted(newest, reverse=True))])

    def begin_draft(self) -> None:
        """Note that restic is about to read the surveyed volume."""
        os.rename(_WALKED, _DRAFTED)
        self.has_draft = True

    def compare_with_draft(self, *, watches: bool) -> list[tuple[Entry | None, Entry | None]]:
        """List the volume again. Return both versions of what the draft may not match."""
        doubtful = []
        self._in_walk = {}

        def entries() -> Iterator[Entry]:
            for old, new in listing.pairs(listing.read(_DRAFTED), self._walk(watches)):
                if not is_certainly_same(old, new) and not self._is_parent(path_of(old, new)):
                    doubtful.append((old, new))
                    self._in_walk[path_of(old, new)] = new
                if new is not None:
                    yield new

        listing.write(entries(), _WALKED)
        return doubtful

    def record(self, spare_bytes: int, frozen_at: float | None) -> bool:
        """Copy aside what has changed. Return False if the draft still matches the volume.

        It is called while the pods run, and again once they are frozen. The second call then has
        only the blocks to write that have changed in between."""
        self._spare_bytes = spare_bytes
        self.changing = set()
        self._since_walk = self._changes(is_frozen=frozen_at is not None)
        self.changed = self._in_walk | self._since_walk
        if self._only and (parent := self.changed.pop(listing.ROOT, None)):
            self._save_extras(parent)
        if self.has_draft and not self.changed:
            return False
        os.makedirs(_FILES, exist_ok=True)
        for entry in filter(None, self.changed.values()):
            if frozen_at is None:
                self._save_live(entry)
            else:
                self._save_frozen(entry, frozen_at)
        self._check_view_fits()
        return True

    def entries(self) -> Iterator[Entry]:
        """Return the volume's listing as of the last `record`."""
        return listing.updated(listing.read(_WALKED), self._since_walk)

    def extras_of(self, entry: Entry) -> Extras:
        return self._extras.get(entry.path, (b"", {}))

    def attributes(self) -> dict[bytes, Extended]:
        """Return the backup's record of attributes, for each file that needs one."""
        every = (
            (path, saved_attributes.to_record(*extras)) for path, extras in self._extras.items()
        )
        return {path: extended for path, extended in every if extended}

    def end_watch(self) -> None:
        """Free the kernel's memory for the watch. That takes too long for a freeze."""
        if self._watch is not None:
            self._watch.close()
            self._watch = None

    def _walk(self, watches: bool) -> Iterator[Entry]:
        """Yield the volume's entries. `record` can follow only a walk that `watches`."""
        if not watches:
            for entry in listing.walk(only=self._only):
                with suppress(OSError):  # It has changed, which the next walk finds.
                    self._save_extras(entry)
                yield entry
            return
        self.end_watch()
        self._watch = Watch(only=self._only)
        for entry in self._watch.walk(self.tally.entries):
            self._has_device |= stat.S_IFMT(entry.mode) in (stat.S_IFCHR, stat.S_IFBLK)
            try:
                self._save_extras(entry)
            except OSError:  # `record` tries again.
                entry = entry._replace(unstable=True)
            if entry.path == listing.ROOT:
                self._root = entry
            yield entry
        self._was_watched = self._watch.changes() is not None
        self.unwatched = self._watch.obstacle

    def _changes(self, *, is_frozen: bool) -> Changes:
        """Return what may have changed since the last walk, from the watch if that is sure."""
        changes = self._ask_watch()
        if changes is None and self._was_watched and not is_frozen:  # A new one may last.
            (self.compare_with_draft if self.has_draft else self.survey)(watches=True)
            changes = self._ask_watch()
        began = time.monotonic()
        if changes is None:
            pairs = listing.pairs(listing.read(_WALKED), listing.walk(only=self._only))
            changes = {
                path_of(old, new): new for old, new in pairs if not is_certainly_same(old, new)
            }
        elif is_certainly_same(self._root, changes.get(listing.ROOT)):  # The watch always names it.
            del changes[listing.ROOT]
        self.walk_s = time.monotonic() - began
        return changes

    def _ask_watch(self) -> Changes | None:
        """Return the watch's changes, and the files that got a new ctime at the end of a draft."""
        assert self._watch is not None
        return self._watch.changes([entry.inode for entry in self._in_walk.values() if entry])

    def _is_parent(self, path: bytes) -> bool:
        """Return whether this is a single file's directory, which changes with its other files."""
        return bool(self._only) and path == listing.ROOT

    def _add_active(self, entries: list[Entry]) -> None:
        """Have as many of these entries set aside as a small share of the volume's size allows."""
        left_bytes = max(_ACTIVE_BYTES_MIN, int(self.tally.used_bytes * _ACTIVE_SHARE))
        for entry in entries:
            with suppress(OSError):
                names = os.listdir(entry.path) if stat.S_ISDIR(entry.mode) else []
                cost_bytes = entry.used + _BLOCK_BYTES * (1 + len(names))
                if cost_bytes <= left_bytes and entry.path not in self._in_walk:
                    left_bytes -= cost_bytes
                    self._in_walk[entry.path] = entry

    def _save_live(self, entry: Entry) -> None:
        """Copy a file while the pods run. If it changes, the next call copies it again."""
        try:
            if stat.S_ISREG(entry.mode):
                self._copy(entry)
            attributes.extended(entry.path)  # If that fails, nothing is frozen in vain.
        except OSError:
            if _is_unchanged(entry):
                raise

    def _save_frozen(self, entry: Entry, frozen_at: float) -> None:
        """Copy a file as it is read, and note if it has changed during the freeze."""
        self._save_extras(entry)
        if stat.S_ISREG(entry.mode):
            self._copy(entry)
        if frozen_at <= entry.ctime_ns / 1e9 <= time.time() or not _is_unchanged(entry):
            self.changing.add(entry.path)

    def _save_extras(self, entry: Entry) -> None:
        """Record a file's extended attributes, and a symlink's target."""
        target = os.readlink(entry.path) if stat.S_ISLNK(entry.mode) else b""
        extended = attributes.extended(entry.path)
        if target or extended:
            self._extras[entry.path] = target, extended
        else:
            self._extras.pop(entry.path, None)

    def _copy(self, entry: Entry) -> None:
        """Make or renew the copy of a regular file."""
        path = copy_path(entry)
        if self._copies.pop(path, None) != entry[1:8] or entry.unstable:
            known = self._fingerprints.pop(path, {})
            with ExitStack() as stack:
                source = os.open(entry.path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
                stack.callback(os.close, source)
                target = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
                stack.callback(os.close, target)
                os.ftruncate(target, entry.size)
                try:
                    fcntl.ioctl(target, _FICLONE, source)
                except OSError:
                    self._require_room(entry.used - os.fstat(target).st_blocks * 512)
                    known = _write_differences(source, target, entry.size, known)
                    if entry.size >= blocks.LARGE:
                        self._fingerprints[path] = known
        if not entry.unstable and _is_unchanged(entry):
            self._copies[path] = entry[1:8]

    def _require_room(self, size_bytes: int) -> None:
        """Raise Failed if writing so much would make the disk short of space."""
        disk = os.statvfs(PLACE)
        if size_bytes > 0 and disk.f_bavail * disk.f_frsize - size_bytes < self._spare_bytes:
            raise Failed("its disk has no room for copies of the changed files", "")

    def _check_view_fits(self) -> None:
        """Raise Failed if a whole view would fail, so that nothing is frozen in vain."""
        self._require_room(self.tally.entries * _ENTRY_BYTES)
        disk = os.statvfs(PLACE)
        if disk.f_files and disk.f_favail < self.tally.entries + _SPARE_INODES:
            raise Failed("its disk has too few free inodes", "")
        if self._has_device:
            raise Failed("it has a device file", "")
        os.utime(_FILES, ns=(1, 1))
        if os.stat(_FILES).st_mtime_ns != 1:
            raise Failed("its disk keeps no nanoseconds", "")


def path_of(old: Entry | None, new: Entry | None) -> bytes:
    """Return the path of one of `listing.pairs`."""
    entry = new or old
    assert entry is not None
    return entry.path


def _is_unchanged(entry: Entry) -> bool:
    """Return whether the file is as it was listed."""
    status = listing.lstat(entry.path)
    return status is not None and entry.is_same_version(listing.entry(entry.path, status))


def copy_path(entry: Entry) -> str:
    """Return the path of a file's copy, which is the same for all names of a hard link."""
    key = repr(entry[1:8]).encode() if entry.linked else entry.path
    return f"{_FILES}/{hashlib.blake2b(key, digest_size=16).hexdigest()}"


def _write_differences(
    source: int, target: int, size: int, known: dict[int, int]
) -> dict[int, int]:
    """Make two files of one size equal, and return the fingerprints of their chunks. The target is
    not read where it is `known` to match. Only chunks that differ are written, so holes stay."""
    found = dict[int, int]()
    at = 0
    while True:
        at = min(blocks.next_data(source, at, size), blocks.next_data(target, at, size))
        if at >= size:
            return found
        count = min(_CHUNK_BYTES, size - at)
        data = os.pread(source, count, at)
        found[at] = blocks.fingerprint(data)
        differs = found[at] != known.get(at) and data != os.pread(target, count, at)
        if differs and os.pwrite(target, data, at) != len(data):
            raise Failed("its disk is full", "")
        at += count
