"""The worker on the volume's node. It changes nothing in the volume."""

from __future__ import annotations

import errno
import json
import os
import stat
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property
from typing import NamedTuple

from edgek.storage.worker import attributes, blocks, host, listing
from edgek.storage.worker import wire as frames
from edgek.storage.worker.attributes import Extended
from edgek.storage.worker.blocks import Seen, Sums
from edgek.storage.worker.transfer.listing_exchange import Lister
from edgek.storage.worker.wire import Wire
from edgek.storage.worker.writers import IDLE_NS, Writers

_REPLACED = FileNotFoundError(errno.ENOENT, "it has become another kind of file")


class _File(NamedTuple):
    status: os.stat_result
    extended: Extended
    fd: int | None  # Only a regular file has a descriptor.


def send(wire: Wire, source: str, only: str = "", left_out: Sequence[str] = ()) -> None:
    """Answer the receiver's requests about the volume at `source`, until the stream ends."""
    host.confine(data=source)
    os.chdir(host.SCRATCH)
    lister = Lister(wire, os.fsencode(only), set(map(listing.path_of, left_out)))
    taken_at = 0.0
    seen = dict[bytes, Seen]()
    reader = _Reader(wire, seen, is_ahead=False)
    while True:
        message = wire.receive()
        if message["do"] == "list":
            taken_at = time.time()
            reader = _Reader(wire, seen, is_ahead=not message["last"])
            lister.answer(message)
        elif message["do"] == "fetch":
            reader.answer(b"".join(wire.chunks()))
        elif message["do"] == "hold":
            paths = b"".join(wire.chunks()).split(b"\0")
            wire.write_run(b"\0".join(path for path in paths if reader.hold(path)))
        elif message["do"] == "again":
            wire.send("again", needs_walk=lister.needs_walk)
        else:
            wire.send("commit", taken_at=taken_at, unwatched=lister.obstacle)
            lister.stop_watching()


class _Reader:
    """Reads the files of one pass."""

    def __init__(self, wire: Wire, seen: dict[bytes, Seen], *, is_ahead: bool) -> None:
        self._wire = wire
        self._seen = seen  # of the large files that the last pass will probably read again
        self._is_ahead = is_ahead
        self._held = dict[bytes, _File]()
        self._first_names = dict[tuple[int, int, int], bytes]()  # of files that have several

    def hold(self, path: bytes) -> bool:
        """Capture a file as it is now in an unnamed reflink, so that the pause can end."""
        with suppress(OSError):  # It is then read during the pause.
            status, extended, fd = _open(path)
            if fd is not None:
                with open(fd, "rb"):
                    if blocks.may_clone(fd):
                        clone = os.open(os.path.dirname(path), os.O_TMPFILE | os.O_RDWR)
                        if blocks.clone(fd, clone) and not _has_changed(fd, status):
                            self._held[path] = _File(status, extended, clone)
                            return True
                        os.close(clone)
        return False

    def answer(self, request: bytes) -> None:
        """Send the reply for each path of a `fetch` request."""
        for path, sums in json.loads(request).items():
            by_offset = None if sums is None else {int(at): sums[at] for at in sums}
            try:
                self._send(path.encode("latin-1"), by_offset)
            except OSError as error:
                error.filename = path.encode("latin-1")
                raise
            self._wire.queue(b"")
        self._wire.flush()

    def _send(self, path: bytes, sums: Sums | None) -> None:
        """Queue a file's attributes, and the blocks that differ from these digests."""
        queue = self._wire.queue
        is_held = path in self._held
        try:
            status, extended, fd = self._held.pop(path) if is_held else _open(path)
            target = _target(path) if stat.S_ISLNK(status.st_mode) else b"%d" % status.st_rdev
        except OSError as error:
            if listing.is_gone(error) or error.errno == errno.ENXIO:  # It has become a socket.
                return
            raise
        entry = listing.entry(target, status)
        key = (status.st_dev, status.st_ino, status.st_ctime_ns)
        first = self._first_names.setdefault(key, path) if entry.linked else path
        if first != path:
            queue(frames.LINK + listing.pack(entry._replace(path=first)))
        else:
            for name, value in extended.items():
                queue(frames.EXTENDED + name + (b"" if value is None else b"\0" + value))
            queue(frames.ENTRY + listing.pack(entry))
            if fd is not None and sums is not None:
                if self._is_ahead and status.st_size >= blocks.LARGE and self._is_active(status):
                    self._seen.setdefault(path, {})
                seen = self._seen.get(path)
                for offset, length, data in blocks.differences(fd, status, sums, seen):
                    queue(frames.PIECE.pack(offset, length) + data)
                if not is_held and _has_changed(fd, status):
                    queue(frames.CHANGED)
        if fd is not None:
            os.close(fd)

    def _is_active(self, status: os.stat_result) -> bool:
        return status.st_ctime_ns > time.time_ns() - IDLE_NS or status.st_ino in self._in_use

    @cached_property
    def _in_use(self) -> set[int]:
        return Writers().inodes


def _open(path: bytes) -> _File:
    """Read a file's status and extended attributes, and open it if it is a regular file."""
    listing.check(path)
    status = os.lstat(path)
    if not stat.S_ISREG(status.st_mode):
        return _File(status, attributes.extended(path) | _unread_owner(path, status), None)
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK)  # It may be a FIFO by now.
    except BlockingIOError:  # A file server has a lease on it, and gives that up.
        fd = os.open(path, os.O_RDONLY | os.O_NOCTTY)
    status = os.fstat(fd)
    if not stat.S_ISREG(status.st_mode):
        os.close(fd)
        raise _REPLACED
    return _File(status, attributes.extended(fd) | _unread_owner(path, status), fd)


def _unread_owner(path: bytes, status: os.stat_result) -> Extended:
    """Name the owner as unread if the user namespace shows "nobody" in its place."""
    return {attributes.OWNER: None} if attributes.has_unmapped_owner(path, status) else {}


def _target(path: bytes) -> bytes:
    """Return a symlink's target. Raises FileNotFoundError if it is no longer a symlink."""
    try:
        return os.readlink(path)
    except OSError as error:
        if error.errno == errno.EINVAL:
            raise _REPLACED from None
        raise


def _has_changed(fd: int, status: os.stat_result) -> bool:
    """Return whether an open file has changed since it had this status."""
    now = os.fstat(fd)
    return (now.st_size, now.st_ctime_ns) != (status.st_size, status.st_ctime_ns)
