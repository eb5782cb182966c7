"""Reports changes of files without polling, through inotify(7) and the library inotify_simple.

The agent uses `Inotify` inside trio. The CLI uses `BlockingInotify`, and must not pay for importing
trio, so trio is imported only where it is used.

The kernel limits its queue (fs.inotify.max_queued_events, 16384 by default). When it drops events
it sends one with `IN_Q_OVERFLOW` and `wd` -1, and the caller must rescan all that it watches.
"""

from __future__ import annotations

import errno
import os
import select
from typing import NamedTuple, Self

import inotify_simple
from inotify_simple import flags

# What a child process that runs with -S needs in `sys.path` to import this module
LIBRARY_FOLDER: str = os.path.dirname(inotify_simple.__file__)

IN_MODIFY: int = flags.MODIFY.value
IN_ATTRIB: int = flags.ATTRIB.value
IN_CLOSE_WRITE: int = flags.CLOSE_WRITE.value
IN_MOVED_FROM: int = flags.MOVED_FROM.value
IN_MOVED_TO: int = flags.MOVED_TO.value
IN_CREATE: int = flags.CREATE.value
IN_DELETE: int = flags.DELETE.value
IN_DELETE_SELF: int = flags.DELETE_SELF.value
IN_MOVE_SELF: int = flags.MOVE_SELF.value
IN_UNMOUNT: int = flags.UNMOUNT.value
IN_Q_OVERFLOW: int = flags.Q_OVERFLOW.value
IN_IGNORED: int = flags.IGNORED.value
IN_ONLYDIR: int = flags.ONLYDIR.value
IN_DONT_FOLLOW: int = flags.DONT_FOLLOW.value
IN_MASK_ADD: int = flags.MASK_ADD.value
IN_ISDIR: int = flags.ISDIR.value

# One read. The largest single event is 16 + NAME_MAX + 1 = 272 bytes, so this takes at least 240
# events and a burst costs few system calls; the memory is held only while a read runs.
READ_BYTES_MAX = 64 << 10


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
        self._file = inotify_simple.INotify(nonblocking=True)
        self._is_closed = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._is_closed = True
        self._file.close()

    def _opened(self) -> inotify_simple.INotify:
        if self._is_closed:
            raise OSError(errno.EBADF, os.strerror(errno.EBADF))
        return self._file

    def add(self, path: str | bytes | os.PathLike[str], mask: int) -> int:
        """Watch `path` for the events in `mask` (IN_*); returns the watch descriptor. Adding a
        path again returns the same descriptor with the mask replaced.

        Raises OSError: FileNotFoundError, PermissionError, or ENOSPC when the user's
        fs.inotify.max_user_watches is used up.
        """
        try:
            return int(self._opened().add_watch(path, mask))
        except OSError as error:
            message = f"inotify_add_watch: {error.strerror}"
            raise OSError(error.errno, message, os.fspath(path)) from None

    def rm(self, wd: int) -> None:
        """Stop a watch; one IN_IGNORED event for it still arrives. Removing a watch that the
        kernel already dropped (its target is gone) is no error."""
        try:
            self._opened().rm_watch(wd)
        except OSError as error:
            if error.errno != errno.EINVAL:  # EINVAL: no such watch any more
                raise

    def wait(self, seconds: float) -> list[InotifyEvent]:
        """Block until there are events and return them, or return [] after `seconds`."""
        select.select([self._file], [], [], seconds)
        return self.events_nowait()

    def events_nowait(self) -> list[InotifyEvent]:
        """Return the events that are ready, up to READ_BYTES_MAX of them. The kernel queues an
        event before the call that caused it returns, so earlier changes are always included."""
        try:
            data = os.read(self._opened().fileno(), READ_BYTES_MAX)
        except BlockingIOError:
            return []
        events = inotify_simple.parse_events(data)
        return [InotifyEvent(wd, mask, name, cookie) for wd, mask, cookie, name in events]


class Inotify(BlockingInotify):
    """One inotify instance inside trio. Only one task at a time may wait in `events`."""

    def close(self) -> None:
        """End all watches. A task in `events` gets trio.ClosedResourceError. Idempotent."""
        import trio

        if not self._is_closed:
            self._is_closed = True
            trio.lowlevel.notify_closing(self._file)
            # Closing an inotify descriptor blocks for 8 to 30 ms, so a thread does it.
            trio.lowlevel.start_thread_soon(self._file.close, lambda done: done.unwrap())

    async def events(self) -> list[InotifyEvent]:
        """Wait for at least one event. No other task runs between the read and the return, so an
        event is always either in the kernel or with the caller."""
        import trio

        await trio.lowlevel.checkpoint()
        while not (found := self.events_nowait()):
            await trio.lowlevel.wait_readable(self._file)
        return found

    def events_nowait(self) -> list[InotifyEvent]:
        if self._is_closed:
            import trio

            raise trio.ClosedResourceError("this Inotify is closed")
        return super().events_nowait()
