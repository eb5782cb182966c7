"""Fetches files from `sender.py`, and writes only the blocks that differ.

A file is written in place only if it has no other hard link. Otherwise it is the basis of a new
file, which starts as its spare version, a reflink or empty, and gets its unchanged blocks from it.

So without reflinks, a file is written whole at its first change, and at every change if it is small
or has several hard links. A renamed file is fetched again.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
import stat
import time
from collections.abc import Callable, Iterator
from itertools import chain, islice
from typing import NamedTuple

from edgek.storage.layout.on_disk import FICLONE
from edgek.storage.worker import attributes, blocks, host, listing
from edgek.storage.worker import wire as frames
from edgek.storage.worker.attributes import DEVICE, Extended
from edgek.storage.worker.blocks import LARGE, SEGMENT, Piece, Sums
from edgek.storage.worker.listing import Entry
from edgek.storage.worker.transfer import spare
from edgek.storage.worker.transfer.build import Build, Entries
from edgek.storage.worker.transfer.digest_file import UNKNOWN, Hasher
from edgek.storage.worker.wire import Wire

BATCH = 4096  # files in one request
LATER_MAX = 256  # files whose copying may outlast the pause; each keeps two descriptors open
_DRAFT = f"{host.PLACE}/draft"


class _Head(NamedTuple):
    """What the sender's reply says about a file before its content."""

    kind: bytes  # LINK or ENTRY
    target: bytes  # the file's other name, a symlink's target or a device's number
    entry: Entry | None  # None if the file is gone
    extended: Extended


class Patcher:
    def __init__(self, wire: Wire, build: Build, *, local: bool) -> None:
        self._wire = wire
        self._build = build
        self._reflinks = local
        self._sums = dict[bytes, Sums]()  # of large files, so that a pause need not read them
        # Of the files that this pass has patched: the former sums, and the segments that changed.
        self._outdated_sums = dict[bytes, tuple[Sums, set[int]]]()
        self._times = dict[bytes, int]()  # the mtimes that changed directories must get
        self._cloned, self._linked = set[bytes](), set[bytes]()  # in this pass
        self._made = set[bytes]()  # the directories that are new in this pass
        self._held = list[Entry]()  # files that the sender has made reflinks of
        self._later = list[Callable[[], None]]()
        self._bases = set[int]()  # the inodes that `_later` reads
        self._fds = set[int]()  # of files whose patching is not complete
        self._paused = False

    def abandon(self) -> None:
        """Close all files, because one that is open keeps its space when it is removed."""
        self._close(*self._fds)
        if self._build.digests:
            self._build.digests.abandon()

    def fetch(self, gone: Entries, wanted: Entries, *, paused: bool) -> None:
        """Remove the files that are gone and fetch those that are wanted. During a pause, work that
        does not need the source as it is now is left to `finish`."""
        self._cloned = set()
        self._linked = set()
        self._made = set()
        self._paused = paused
        for entry in gone:
            self._remove(entry.path)
        large = self._prepare(wanted)
        held = set[bytes]()
        if paused and large:
            self._wire.send("hold")
            self._wire.write_run(b"\0".join(large))
            held = set(b"".join(self._wire.chunks()).split(b"\0"))
            self._held = [entry for path, entry in large.items() if path in held]
        self._fetch(entry for entry in wanted if entry.path not in held)

    def finish(self, *, last: bool) -> None:
        """Fetch the content that was held back and set modification times, while the pods run.

        Unless this is the `last` pass, also checksum the large changing files for the next one."""
        self._paused = False
        self._fetch(iter(self._held))
        for complete in self._later:
            complete()
        self._held.clear()
        self._later.clear()
        self._bases.clear()
        for path, mtime_ns in self._times.items():
            os.utime(path, ns=(time.time_ns(), mtime_ns), follow_symlinks=False)
        self._times.clear()
        if self._build.unsure:
            self._build.branch()
        if not last:
            self._renew_sums()

    def _renew_sums(self) -> None:
        """Checksum the changed segments of the patched files, and the large changing files."""
        while self._outdated_sums:
            path, (sums, segments) = self._outdated_sums.popitem()
            with open(path, "rb") as file:
                self._sums[path] = sums | blocks.sums(file.fileno(), sorted(segments))
        for path in self._build.changing:
            self._sums_of(path, listing.lstat(path))

    def _prepare(self, wanted: Entries) -> dict[bytes, Entry]:
        """Make the directories and reflinks, and check for space. Return some large files."""
        total = 0
        needed = 0
        counted = set[int]()
        large = dict[bytes, Entry]()
        for entry in wanted:
            status = self._find(entry.path)
            if status and stat.S_IFMT(status.st_mode) != stat.S_IFMT(entry.mode):
                self._remove(entry.path)
                status = None
            if stat.S_ISDIR(entry.mode) and not status:
                self._touch(entry.path)
                os.mkdir(entry.path)
                self._made.add(entry.path)
            elif self._reflinks and entry.used and not entry.linked and self._clone(entry.path):
                self._cloned.add(entry.path)
            elif entry.inode not in counted:
                total += entry.used
                if not status:
                    needed += entry.used
                if entry.linked:
                    counted.add(entry.inode)
                elif entry.used >= LARGE and len(large) < LATER_MAX:
                    large[entry.path] = entry
        self._build.expect(total, needed)
        return large

    def _clone(self, path: bytes) -> bool:
        """Make a reflink to the source's file, if the file system can."""
        flags = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY
        source = os.fsencode(host.SCRATCH) + b"/" + path
        try:
            with open(os.open(source, flags), "rb") as file, open(_DRAFT, "wb") as clone:
                fcntl.ioctl(clone, FICLONE, file.fileno())
        except OSError as error:
            if error.errno in (errno.EOPNOTSUPP, errno.EXDEV, errno.ENOTTY):
                self._reflinks = False
            return False
        self._touch(path)
        os.rename(_DRAFT, path)
        self._note_contents(path)
        return True

    def _fetch(self, entries: Iterator[Entry]) -> None:
        """Request the entries from the sender in batches, and apply each reply."""
        while True:
            batch = [(entry, self._find(entry.path)) for entry in islice(entries, BATCH)]
            if not batch:
                return
            asked = {
                entry.path.decode("latin-1"): self._sums_of(entry.path, status)
                for entry, status in batch
            }
            self._wire.send("fetch", names_unread=True)  # A sender of 2026.12.6 needs the field.
            self._wire.write_run(json.dumps(asked).encode())
            for entry, status in batch:
                reply = self._wire.chunks()
                try:
                    self._apply_reply(entry, status, reply)
                except OSError as error:
                    error.filename = entry.path
                    raise
                for _ in reply:
                    pass  # The content of a file that was not taken is skipped.
            if len(batch) == BATCH and not self._paused:
                self._build.start_sync()

    def _find(self, path: bytes) -> os.stat_result | None:
        """Return the status of a path in the copy before it is fetched, or None if it is absent. A
        new directory has only what `_prepare` made."""
        if path.rpartition(b"/")[0] not in self._made or path in self._made or path in self._cloned:
            return listing.lstat(path)
        return None

    def _sums_of(self, path: bytes, status: os.stat_result | None) -> Sums | None:
        """Return the block digests of the copy's version of a file, or None for a new reflink."""
        if path in self._cloned:
            return None  # No content is wanted.
        if status is None or not stat.S_ISREG(status.st_mode) or path in self._sums:
            return self._sums.get(path, {})
        with open(path, "rb") as file:
            sums = blocks.sums(file.fileno())
        if status.st_size >= LARGE:
            self._sums[path] = sums
        return sums

    def _apply_reply(
        self, listed: Entry, status: os.stat_result | None, reply: Iterator[bytes]
    ) -> None:
        """Apply the sender's reply about one path: create, patch, link or remove the file."""
        path = listed.path
        unsure = self._build.unsure
        kind, target, entry, extended = _head(reply, listed)
        if (
            entry is None
            or stat.S_IFMT(entry.mode) != stat.S_IFMT(listed.mode)
            or (kind == frames.LINK and target not in self._linked)
        ):
            unsure.add(path)
            if not stat.S_ISDIR(listed.mode):  # The files in a directory may be unchanged.
                self._remove(path)
            return
        if not entry.is_same_version(listed) or (kind == frames.LINK and target in unsure):
            unsure.add(path)
        if entry.linked:
            self._linked.add(path)
        skipped = self._build.skipped
        if DEVICE in skipped.get(path, ()):
            return  # It is as it was when it could not be made.
        if kind == frames.LINK:
            self._note_skipped(path, skipped.get(target, set()))
            if DEVICE in skipped.get(target, ()):
                self._remove(path)
            elif not (status and os.path.samestat(status, os.lstat(target))):
                self._remove(path)
                os.link(target, path, follow_symlinks=False)
                self._note_contents(path)
        elif stat.S_ISREG(entry.mode) and path not in self._cloned:
            if status:
                self._patch(entry, extended, status, self._pieces(path, reply))
            else:
                self._add(entry, extended, self._pieces(path, reply))
        elif status and (stat.S_ISDIR(entry.mode) or path in self._cloned):
            if path in self._times:
                self._times[path] = entry.mtime_ns
            if not attributes.match(status, entry, extended, skipped.get(path, ())):
                self._build.will_change(path)
                self._set_attributes(path, entry, extended)
        else:
            self._remove(path)
            self._add_special(entry, extended, target)

    def _add_special(self, entry: Entry, extended: Extended, target: bytes) -> None:
        """Create a symlink, a pipe, a socket or a device node. The last may have to be skipped."""
        if stat.S_ISLNK(entry.mode):
            os.symlink(target, entry.path)
        else:
            try:
                os.mknod(entry.path, entry.mode, int(target))
            except PermissionError:
                self._note_skipped(entry.path, {DEVICE})
                return
        self._set_attributes(entry.path, entry, extended)

    def _pieces(self, path: bytes, reply: Iterator[bytes]) -> Iterator[Piece]:
        """Yield the pieces of content in a reply, and note if the file changed meanwhile."""
        for frame in reply:
            if frame == frames.CHANGED:
                self._build.unsure.add(path)
            else:
                self._build.advance(len(frame))
                offset, length = frames.PIECE.unpack_from(frame)
                yield Piece(offset, length, frame[frames.PIECE.size :])

    def _add(self, entry: Entry, extended: Extended, new: Iterator[Piece]) -> None:
        """Create a regular file from the pieces, with its attributes."""
        self._touch(entry.path)
        fd = _create(entry.path)
        self._fds.add(fd)
        end = 0
        hasher = Hasher() if self._build.digests and not self._paused else None
        for piece in new:
            self._build.written += blocks.write(fd, piece)
            end = piece.offset + piece.length
            if hasher:
                hasher.add(piece)
        if hasher and entry.path not in self._build.unsure:  # Else its size may be wrong.
            self._note_contents(entry.path, hasher.digest(entry.size))
        else:
            self._note_contents(entry.path)
        if end != entry.size:
            os.ftruncate(fd, entry.size)
        self._set_attributes(fd, entry, extended)
        if entry.used >= LARGE and not entry.unstable:
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)  # It starts the writeback.
        self._close(fd)

    def _patch(
        self, entry: Entry, extended: Extended, status: os.stat_result, new: Iterator[Piece]
    ) -> None:
        """Bring an existing regular file up to date with the pieces that differ."""
        path = entry.path
        build = self._build
        first = list(islice(new, 1))
        may_stay = not first and path not in build.parted
        if may_stay and attributes.match(status, entry, extended, build.skipped.get(path, ())):
            return
        sums = self._sums.get(path)
        self._touch(path)
        self._note_contents(path)
        fd, basis = self._open(path)
        self._fds.update((fd,) if basis is None else (fd, basis))
        os.ftruncate(fd, entry.size)
        end = 0
        gaps = list[tuple[int, int]]()
        touched = set[int]()
        for piece in chain(first, new):
            build.written += blocks.write(fd, piece)
            if piece.offset > end:
                gaps.append((end, piece.offset))
            touched.add(piece.offset - piece.offset % SEGMENT)
            end = piece.offset + piece.length

        def complete() -> None:
            """Copy the unchanged ranges from the basis, set the attributes and close the file."""
            if basis is not None:
                for start, stop in (*gaps, (end, entry.size)):
                    build.written += blocks.catch_up(basis, fd, start, stop)
                self._close(basis)
            self._set_attributes(fd, entry, extended)
            if sums is not None:
                # The segments at the old and the new end have changed with the size.
                touched.update(n - n % SEGMENT for n in (status.st_size, entry.size))
                kept = {offset: digests for offset, digests in sums.items() if offset < entry.size}
                self._outdated_sums[path] = kept, touched
            self._close(fd)

        is_slow = basis is not None and entry.size >= LARGE
        if is_slow and self._paused and len(self._later) < LATER_MAX:
            self._bases.add(status.st_ino)
            self._later.append(complete)
        else:
            complete()

    def _open(self, path: bytes) -> tuple[int, int | None]:
        """Open a file for patching, first replacing it if it has other hard links. Return its
        descriptor, and the old file's if unchanged content must still be copied from there."""
        status = os.lstat(path)
        if status.st_nlink == 1 and status.st_ino not in self._bases:
            return os.open(path, os.O_RDWR), None
        basis = os.open(path, os.O_RDONLY)
        os.unlink(path)
        if spare.take(path):
            return os.open(path, os.O_RDWR), basis
        fd = _create(path)
        if not blocks.clone(basis, fd):
            return fd, basis
        os.close(basis)
        return fd, None

    def _close(self, *fds: int) -> None:
        for fd in fds:
            self._fds.remove(fd)
            os.close(fd)

    def _set_attributes(self, file: bytes | int, entry: Entry, extended: Extended) -> None:
        """Set a file's attributes, and mark the file as unsure if it does not keep them."""
        skipped = attributes.apply(file, entry, extended)
        self._note_skipped(entry.path, skipped)
        status = os.stat(file, follow_symlinks=isinstance(file, int))
        if not (attributes.with_access_of(status, entry) if skipped else entry).describes(status):
            self._build.unsure.add(entry.path)

    def _note_contents(self, path: bytes, digest: bytes = UNKNOWN) -> None:
        """Log new contents at a path, which would otherwise keep the digest of the old ones."""
        if self._build.digests:
            self._build.digests.note(path, digest)

    def _note_skipped(self, path: bytes, names: set[bytes]) -> None:
        if names:
            self._build.skipped[path] = names
        else:
            self._build.skipped.pop(path, None)

    def _touch(self, path: bytes) -> None:
        """Prepare for a change at a path, which must never be made without this. It calls
        `Build.will_change`, drops the path's digests, and remembers the time of its directory."""
        self._build.will_change(path)
        self._sums.pop(path, None)
        self._outdated_sums.pop(path, None)
        parent = path.rpartition(b"/")[0]
        if parent not in self._times:
            status = listing.lstat(parent)
            if status:
                self._times[parent] = status.st_mtime_ns

    def _remove(self, path: bytes) -> None:
        """Remove a file or a tree from the version that is being received."""
        self._touch(path)
        self._times.pop(path, None)
        listing.delete(path)


def _head(reply: Iterator[bytes], listed: Entry) -> _Head:
    """Read a reply's frames up to the file's content, and return what they say."""
    extended: Extended = {}
    for frame in reply:
        if frame[:1] != frames.EXTENDED:
            _, *fields, _, used = listing.HEAD.unpack_from(frame, 1)
            entry = Entry._make((listed.path, *fields, listed.unstable, used))
            return _Head(frame[:1], frame[1 + listing.HEAD.size :], entry, extended)
        name, was_read, value = frame[1:].partition(b"\0")
        extended[name] = value if was_read else None
    return _Head(b"", b"", None, extended)


def _create(path: bytes) -> int:
    """Create a file that must not exist yet, and return its descriptor."""
    return os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
