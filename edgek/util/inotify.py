"""A small binding of Linux inotify(7), which reports changes of files without polling.

The agent uses `Inotify` inside trio. The CLI uses `BlockingInotify`, and must not pay for importing
trio, so trio is imported only where it is used.

The kernel limits its queue (fs.inotify.max_queued_events, 16384 by default). When it drops events
it sends one with `IN_Q_OVERFLOW` and `wd` -1, and the caller must rescan all that it watches.
"""

from __future__ import annotations

import ctypes
import errno
import os
import select
import struct
from functools import partial
from typing import NamedTuple, Self

IN_MODIFY = 0x2
IN_ATTRIB = 0x4
IN_CLOSE_WRITE = 0x8
IN_MOVED_FROM = 0x40
IN_MOVED_TO = 0x80
IN_CREATE = 0x100
IN_DELETE = 0x200
IN_DELETE_SELF = 0x400
IN_MOVE_SELF = 0x800
IN_UNMOUNT = 0x2000
IN_Q_OVERFLOW = 0x4000
IN_IGNORED = 0x8000
IN_ONLYDIR = 0x1000000
IN_DONT_FOLLOW = 0x2000000
IN_MASK_ADD = 0x20000000
IN_ISDIR = 0x40000000

# One read. The largest single event is 16 + NAME_MAX + 1 = 272 bytes, so this takes at least 240
# events and a burst costs few system calls; the memory is held only while a read runs.
READ_BYTES_MAX = 64 << 10

_HEADER = struct.Struct("iIII")  # wd, mask, cookie, len of the zero-padded name that follows


class InotifyEvent(NamedTuple):
    """`wd` is what `add` returned (-1 for an overflow). `name` is the entry inside a watched
    directory, "" for the watched thing itself; undecodable bytes are surrogate-escaped, as os
    does. `cookie` pairs IN_MOVED_FROM with IN_MOVED_TO."""

    wd: int
    mask: int
    name: str
    cookie: int = 0

    @property
    def overflow(self) -> bool:
        """The kernel dropped events: look at everything again."""
        return bool(self.mask & IN_Q_OVERFLOW)


class BlockingInotify:
    """One inotify instance for a program without trio. Use it as a context manager."""

    def __init__(self) -> None:
        self._libc = ctypes.CDLL(None, use_errno=True)
        self._fd = self._call("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            os.close(fd)

    def add(self, path: str | bytes | os.PathLike[str], mask: int) -> int:
        """Watch `path` for the events in `mask` (IN_*); returns the watch descriptor. Adding a
        path again returns the same descriptor with the mask replaced.

        Raises OSError: FileNotFoundError, PermissionError, or ENOSPC when the user's
        fs.inotify.max_user_watches is used up.
        """
        return self._call("inotify_add_watch", self._fd, os.fsencode(path), mask, path=path)

    def rm(self, wd: int) -> None:
        """Stop a watch; one IN_IGNORED event for it still arrives. Removing a watch that the
        kernel already dropped (its target is gone) is no error."""
        try:
            self._call("inotify_rm_watch", self._fd, wd)
        except OSError as error:
            if error.errno != errno.EINVAL:  # EINVAL: no such watch any more
                raise

    def wait(self, seconds: float) -> list[InotifyEvent]:
        """Block until there are events and return them, or return [] after `seconds`."""
        select.select([self._fd], [], [], seconds)
        return self.events_nowait()

    def events_nowait(self) -> list[InotifyEvent]:
        """Return the events that are ready, up to READ_BYTES_MAX of them. The kernel queues an
        event before the call that caused it returns, so earlier changes are always included."""
        try:
            return parse(os.read(self._fd, READ_BYTES_MAX))
        except BlockingIOError:
            return []

    def _call(
        self, name: str, *args: object, path: str | bytes | os.PathLike[str] | None = None
    ) -> int:
        result: int = getattr(self._libc, name)(*args)
        if result < 0:
            code = ctypes.get_errno()
            where = (os.fspath(path),) if path is not None else ()
            raise OSError(code, f"{name}: {os.strerror(code)}", *where)
        return result


class Inotify(BlockingInotify):
    """One inotify instance inside trio. Only one task at a time may wait in `events`."""

    def close(self) -> None:
        """End all watches. A task in `events` gets trio.ClosedResourceError. Idempotent."""
        import trio

        fd, self._fd = self._fd, -1
        if fd >= 0:
            trio.lowlevel.notify_closing(fd)
            # Closing an inotify descriptor blocks for 8 to 30 ms, so a thread does it.
            trio.lowlevel.start_thread_soon(partial(os.close, fd), lambda done: done.unwrap())

    async def events(self) -> list[InotifyEvent]:
        """Wait for at least one event. No other task runs between the read and the return, so an
        event is always either in the kernel or with the caller."""
        import trio

        await trio.lowlevel.checkpoint()
        while not (found := self.events_nowait()):
            await trio.lowlevel.wait_readable(self._fd)
        return found

    def events_nowait(self) -> list[InotifyEvent]:
        if self._fd < 0:
            import trio

            raise trio.ClosedResourceError("this Inotify is closed")
        return super().events_nowait()


def parse(data: bytes) -> list[InotifyEvent]:
    """Parse the bytes of one read. The kernel never splits an event between reads."""
    events: list[InotifyEvent] = []
    at = 0
    while at + _HEADER.size <= len(data):
        wd, mask, cookie, length = _HEADER.unpack_from(data, at)
        at += _HEADER.size
        name = os.fsdecode(data[at : at + length].rstrip(b"\0"))
        events.append(InotifyEvent(wd, mask, name, cookie))
        at += length
    return events
