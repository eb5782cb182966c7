"""Captures a frozen volume's state, so that restic can save it after the containers run again.

restic has already read the volume into a preliminary snapshot, the draft. In the freeze, `record`
lists the tree and copies the files that the draft may not match. `build` then makes a view of that
listing, in which every other file is an empty placeholder with the right size and attributes.
restic takes a placeholder's content from the draft, and `check` proves that it has. Nothing is read
from the volume after the freeze, so no later write can reach the snapshot.

It runs in the worker, which has the volume at SCRATCH/data and a directory for all this at PLACE.
"""

from __future__ import annotations

import fcntl
import hashlib
import json
import marshal
import os
import stat
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from edgek.storage.worker import attributes, blocks, host, listing
from edgek.storage.worker.attributes import Extended
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.wire import Failed

NAME = "aside"
PLACE = f"{host.SCRATCH}/{NAME}"
DRAFTED = f"{PLACE}/drafted"  # the listing from before the draft was read
LISTED = f"{PLACE}/listed"  # the listing of the instant
_STATE = Path(PLACE, "state")
_FILES = f"{PLACE}/files"
_FICLONE = 0x40049409
_CHUNK_BYTES = 1 << 18
_ENTRY_BYTES = 512  # that a placeholder takes on the disk, at most
_SPARE_INODES = 10_000

Extras = tuple[bytes, Extended]  # what a listing lacks: a symlink's target, and the attributes


def is_drafted(old: Entry | None, new: Entry | None) -> bool:
    """Return whether the preliminary restic snapshot certainly has this version of a file."""
    if old is None or new is None:
        return False
    return old.is_same_version(new) and not (old.unstable or new.unstable)


def record(only: str, spare_bytes: int, frozen_at: float | None) -> bool:
    """Copy aside what the preliminary restic snapshot lacks. Return whether the volume differs.

    It is called while the pods run, and again once they are frozen. The second call then has only
    the blocks to write that have changed in between. Raises Failed or OSError."""
    recorder = _Recorder(spare_bytes, frozen_at)
    listing.write(recorder.walk(os.fsencode(only)), LISTED)
    _STATE.write_bytes(marshal.dumps((recorder.copies, recorder.extras)))
    if recorder.differs:
        recorder.check_view_fits()
    return recorder.differs


class _Recorder:
    """The state of one call of `record`."""

    def __init__(self, spare_bytes: int, frozen_at: float | None) -> None:
        self._spare_bytes = spare_bytes
        self._frozen_at = frozen_at
        self._count = 0
        self._has_device = False
        self.differs = False
        self.copies = dict[str, tuple[Any, ...]]()  # the version that each copy certainly has
        self.extras = dict[bytes, Extras]()
        if _STATE.exists():
            self.copies, self.extras = marshal.loads(_STATE.read_bytes())
        os.makedirs(_FILES, exist_ok=True)

    def walk(self, only: bytes) -> Iterator[Entry]:
        """Yield the volume's entries, and keep what the view needs of each."""
        for old, new in listing.pairs(listing.read(DRAFTED), listing.walk(only=only)):
            if new is None:
                self.differs = True
                continue
            is_known = is_drafted(old, new)
            # The directory of a single file changes with its other files.
            is_parent = bool(only) and new.path == listing.ROOT
            if not (is_known or is_parent):
                self.differs = True
            if self._frozen_at is None:
                self._save_live(new, is_known)
            elif is_parent:
                self._save_extras(new)
            elif not is_known:
                self._save_frozen(new, self._frozen_at)
            self._count += 1
            yield new

    def _save_live(self, entry: Entry, is_known: bool) -> None:
        """Copy a file while the pods run. If it changes, the next call copies it again."""
        self._has_device |= stat.S_ISCHR(entry.mode) or stat.S_ISBLK(entry.mode)
        try:
            self._save_extras(entry)
            if stat.S_ISREG(entry.mode) and not is_known:
                self._copy(entry)
        except OSError:
            if _is_unchanged(entry):
                raise

    def _save_frozen(self, entry: Entry, frozen_at: float) -> None:
        """Copy a file that the draft lacks. Raises Failed if it has changed during the freeze."""
        self._save_extras(entry)
        if stat.S_ISREG(entry.mode):
            self._copy(entry)
        if frozen_at <= entry.ctime_ns / 1e9 <= time.time() or not _is_unchanged(entry):
            raise Failed(f"{os.fsdecode(entry.path)!r} has changed during the freeze", "")

    def _save_extras(self, entry: Entry) -> None:
        """Record a file's extended attributes, and a symlink's target."""
        target = os.readlink(entry.path) if stat.S_ISLNK(entry.mode) else b""
        extended = attributes.extended(entry.path)
        if target or extended:
            self.extras[entry.path] = target, extended
        else:
            self.extras.pop(entry.path, None)

    def _copy(self, entry: Entry) -> None:
        """Make or renew the copy of a regular file."""
        path = _copy_path(entry)
        if self.copies.pop(path, None) != entry[1:8] or entry.unstable:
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
                    _write_differences(source, target, entry.size)
        if not entry.unstable and _is_unchanged(entry):
            self.copies[path] = entry[1:8]

    def _require_room(self, size_bytes: int) -> None:
        """Raise Failed if writing so much would make the disk short of space."""
        disk = os.statvfs(PLACE)
        if size_bytes > 0 and disk.f_bavail * disk.f_frsize - size_bytes < self._spare_bytes:
            raise Failed("its disk has no room for copies of the changed files", "")

    def check_view_fits(self) -> None:
        """Raise Failed if `build` would fail, so that nothing is frozen in vain."""
        self._require_room(self._count * _ENTRY_BYTES)
        disk = os.statvfs(PLACE)
        if disk.f_files and disk.f_favail < self._count + _SPARE_INODES:
            raise Failed("its disk has too few free inodes", "")
        if self._has_device:
            raise Failed("it has a device file", "")
        os.utime(_STATE, ns=(1, 1))
        if _STATE.stat().st_mtime_ns != 1:
            raise Failed("its disk keeps no nanoseconds", "")


def _is_unchanged(entry: Entry) -> bool:
    """Return whether the file is as it was listed."""
    status = listing.lstat(entry.path)
    return status is not None and entry.is_same_version(listing.entry(entry.path, status))


def _copy_path(entry: Entry) -> str:
    """Return the path of a file's copy, which is the same for all names of a hard link."""
    key = repr(entry[1:8]).encode() if entry.linked else entry.path
    return f"{_FILES}/{hashlib.blake2b(key, digest_size=16).hexdigest()}"


def _write_differences(source: int, target: int, size: int) -> None:
    """Make two files of one size equal. Only chunks that differ are written, so holes stay."""
    at = 0
    while True:
        at = min(blocks.next_data(source, at, size), blocks.next_data(target, at, size))
        if at >= size:
            return
        count = min(_CHUNK_BYTES, size - at)
        data = os.pread(source, count, at)
        if data != os.pread(target, count, at) and os.pwrite(target, data, at) != len(data):
            raise Failed("its disk is full", "")
        at += count


def build() -> set[str]:
    """Make the view of the recorded instant in the working directory. Return the paths that restic
    must read, in the form that `check` takes."""
    _, extras = marshal.loads(_STATE.read_bytes())
    changed = [new for old, new in _pairs() if not is_drafted(old, new)]
    copied = {_copy_path(entry) for entry in changed if stat.S_ISREG(entry.mode)}
    paths = {entry.path for entry in changed}
    directories = []
    for entry in listing.read(LISTED):
        target, extended = extras.get(entry.path, (b"", {}))
        if stat.S_ISDIR(entry.mode):
            os.mkdir(entry.path)
            directories.append((entry, extended))
            continue
        if stat.S_ISSOCK(entry.mode):  # restic leaves them out.
            continue
        if stat.S_ISLNK(entry.mode):
            os.symlink(target, entry.path)
        elif not stat.S_ISREG(entry.mode):
            os.mknod(entry.path, entry.mode)
        elif not (entry.linked or entry.path in paths):
            _make_placeholder(entry.path, entry.size)
        else:
            copy = _copy_path(entry)
            if copy in copied:  # restic would skip it if it had the draft's size and time.
                entry = entry._replace(mtime_ns=entry.mtime_ns + 1)
            else:
                with suppress(FileExistsError):
                    _make_placeholder(copy, entry.size)
            (os.link if entry.linked else os.rename)(copy, entry.path)
        attributes.apply(entry.path, entry, extended)
    host.remove(_FILES)  # Its names would count as hard links.
    for entry, extended in reversed(directories):
        attributes.apply(entry.path, entry, extended)
    return {_comparable("/" + path.decode(errors="replace")) for path in paths}


def _pairs() -> Iterator[tuple[Entry | None, Entry]]:
    """Yield each entry of the instant, after the draft's entry for the same path."""
    pairs = listing.pairs(listing.read(DRAFTED), listing.read(LISTED))
    return ((old, new) for old, new in pairs if new is not None)


def _make_placeholder(path: bytes | str, size: int) -> None:
    """Create a sparse file without any data."""
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        os.ftruncate(file, size)
    finally:
        os.close(file)


def check(differences: bytes, changed: set[str]) -> None:
    """Raise Failed unless the snapshot has the draft's content for each placeholder. `differences`
    is the output of `restic diff --json` for the two, and `changed` the result of `build`."""
    *changes, statistics = map(json.loads, differences.splitlines())
    if sum("M" in change["modifier"] for change in changes) != statistics["changed_files"]:
        raise Failed("restic has not listed all differences from the draft", "")
    for change in changes:
        path = change["path"]
        is_new = not set(change["modifier"]).isdisjoint("+MT")
        if is_new and not path.endswith("/") and _comparable(path) not in changed:
            raise Failed(f"the draft lacks {path!r}", "")


def _comparable(path: str) -> str:
    """Return a path without the bytes that are not UTF-8, which JSON garbles."""
    return path.replace("\ufffd", "")
