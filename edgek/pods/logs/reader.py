"""Reads and follows the logs in `<state_dir>/pods/<uid>/logs/<container>/<attempt>.log`.

A container that is started again goes on with the log of its first attempt.

conmon replaces a file that exceeds `container_log_bytes_max`, and `rotation.py` keeps the old ones.
A reader starts with the oldest file. A follower reads its open file to the end before it moves to
the next, so a slow follower misses nothing that is kept. It waits with inotify, and holds only one
chunk in memory whatever the size of a file or line.
"""

from __future__ import annotations

import os
import time
from collections.abc import AsyncGenerator, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple, Protocol

import trio

from edgek.errors import NotFound, TooManyRequests
from edgek.host.runtime.model import LogPosition
from edgek.pods.logs import resuming
from edgek.pods.logs.lines import Assembler, TailCounter
from edgek.pods.logs.rotation import numbered
from edgek.util.classes import frozen
from edgek.util.inotify import IN_CLOSE_WRITE, IN_CREATE, IN_DELETE, IN_MODIFY, IN_MOVED_TO, Inotify

CHUNK_BYTES = 64 << 10
# Threads that read old data at once. They keep a slow SD card from blocking the agent.
_READERS = trio.CapacityLimiter(4)
# Each holds an inotify instance, of which a user has 128 by default (max_user_instances).
FOLLOWERS_MAX = 64
WATCHED = IN_MODIFY | IN_CLOSE_WRITE | IN_MOVED_TO | IN_CREATE | IN_DELETE

_followers = 0


@frozen(kw_only=True)
class LogOptions:
    tail: int | None = None  # lines; None: all
    since: float | None = None  # seconds since 1970
    timestamps: bool = False
    limit_bytes: int | None = None  # of output
    start: LogPosition = (0, 0)
    end: LogPosition | None = None  # None: the end of the log
    # Timestamps of lines that the client has. With them, `since` is ignored, and the first line is
    # "after STAMP" if the output starts at or just before that line, or "after " if all is new.
    after: tuple[str, ...] = ()


class Writer(Protocol):
    """The container that writes a followed log."""

    async def wait_gone(self) -> None:
        """Returns when nothing more will ever be written. May be called and cancelled often."""
        ...

    def ended(self) -> bool:
        """Return whether the process has exited, so that the next close of the log is the last."""
        ...


def log_path(state_dir: Path, uid: str, container: str, attempt: int) -> Path:
    return state_dir / "pods" / uid / "logs" / container / f"{attempt}.log"


def attempts(state_dir: Path, uid: str, container: str) -> tuple[int, ...]:
    """Return the attempts whose logs are on disk, oldest first."""
    return _attempts_in(state_dir / "pods" / uid / "logs" / container)


def _attempts_in(folder: Path) -> tuple[int, ...]:
    try:
        names = os.listdir(folder)
    except FileNotFoundError, NotADirectoryError:
        return ()
    stems = (name.removesuffix(".log") for name in names if name.endswith(".log"))
    return tuple(sorted(int(stem) for stem in stems if stem.isdecimal()))


def log_with(path: Path) -> Path:
    """Return the log that has the output of an attempt. `path` is the `log_path` of the attempt."""
    earlier = (n for n in _attempts_in(path.parent) if n <= int(path.stem))
    return path.with_name(f"{max(earlier, default=path.stem)}.log")


async def read_log(
    path: Path, options: LogOptions, writer: Writer | None = None
) -> AsyncGenerator[bytes]:
    """Yield the log in chunks.

    Without `writer`, stop at the current end. With it, yield an empty chunk there, then follow
    until the writer is gone or the byte limit is reached. Raises NotFound if there is no such log,
    and TooManyRequests if FOLLOWERS_MAX clients are already following."""
    since = None if options.after else options.since
    assembler = Assembler(
        since=since, timestamps=options.timestamps, limit_bytes=options.limit_bytes
    )
    with ExitStack() as stack:
        file = stack.enter_context(LogFile(path))
        size = file.size() if options.end is None else file.offset_of(options.end)
        file.at = file.offset_of(options.start)
        if options.tail is not None:
            file.at = max(file.at, await _tail_offset(file, options.tail, size))
        if options.after:
            yield await _resume(file, options.after)
        while file.at < size and not assembler.full():
            data = await file.read_cold(min(CHUNK_BYTES, size - file.at), file.at)
            if not data:
                break  # truncated under us
            file.at += len(data)
            if out := assembler.feed(data):
                yield out
        if writer is None or assembler.full():
            return
        assembler.go_live()
        stack.enter_context(_one_more_follower())
        inotify = stack.enter_context(Inotify())
        over = False
        with suppress(FileNotFoundError):  # the log was just removed with its directory
            inotify.add(path.parent, WATCHED)
        yield b""  # lets the response begin; the next line may take a long time
        while True:  # read first, for anything written before the watch was added
            while (news := file.news()) is not None:
                data, fresh = news
                if fresh:
                    assembler.restart()
                if out := assembler.feed(data):
                    yield out
                if assembler.full():
                    return
                await trio.lowlevel.checkpoint()
            if over or file.removed():
                return
            over = await _wait(inotify, path.name, writer)


async def _resume(file: LogFile, after: tuple[str, ...]) -> bytes:
    """Move on to the last of these lines that is still ahead. Return the line that names it."""
    stamps = [stamp.encode() for stamp in after]
    found = await trio.to_thread.run_sync(
        resuming.find, file.read, file.size(), stamps, limiter=_READERS
    )
    if found is None or found.offset < file.at:
        return b"after \n"
    file.at = max(file.at, found.start)
    return b"after " + found.stamp + b"\n"


async def _wait(inotify: Inotify, name: str, writer: Writer) -> bool:
    """Wait until the log may have changed. Return True if nothing more will be written."""
    over = False

    async def end() -> None:
        nonlocal over
        await writer.wait_gone()
        over = True
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(end)
        changed = False
        while not changed:
            for event in await inotify.events():
                changed |= event.name == name or event.overflow
                if event.name == name and event.mask & IN_CLOSE_WRITE and writer.ended():
                    over = True
        nursery.cancel_scope.cancel()
    return over


class LogFile:
    """Presents an attempt's rotated files and its current file as one file, read from `at`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._fd = _open(path)
        self._fresh = False
        self._older, self._number = _open_older(path, self._fd)
        self._base = sum(older.size for older in self._older)  # offset of the current file
        self.at = 0

    def __enter__(self) -> LogFile:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        for fd in (*(older.fd for older in self._older), self._fd):
            os.close(fd)

    def size(self) -> int:
        return self._base + os.fstat(self._fd).st_size

    def offset_of(self, position: LogPosition) -> int:
        """Return where a position is now. One in a file that is no longer kept is at the start."""
        number, offset = position
        before = sum(older.size for older in self._older if older.number < number)
        is_kept = number == self._number or any(older.number == number for older in self._older)
        return min(before + offset, self.size()) if is_kept else before

    async def read_cold(self, length: int, at: int) -> bytes:
        """Read in a thread, because the data may not be in the page cache."""
        return await trio.to_thread.run_sync(self.read, length, at, limiter=_READERS)

    def read(self, length: int, at: int) -> bytes:
        data, start = b"", 0
        for _, fd, size in self._older:
            wanted = min(length - len(data), start + size - at - len(data))
            if wanted > 0:
                data += os.pread(fd, wanted, at + len(data) - start)
            start += size
        if len(data) < length:
            data += os.pread(self._fd, length - len(data), at + len(data) - start)
        return data

    def news(self) -> tuple[bytes, bool] | None:
        """Return the next new chunk and whether it begins a new file, or None if there is none. New
        data is in the page cache, so this does not block."""
        while not (data := os.pread(self._fd, CHUNK_BYTES, self.at - self._base)):
            if not self._go_on():
                return None
        self.at += len(data)
        fresh, self._fresh = self._fresh, False
        return data, fresh

    def removed(self) -> bool:
        """Return whether the file was deleted and not replaced."""
        return os.fstat(self._fd).st_nlink == 0 and not os.path.lexists(self._path)

    def _go_on(self) -> bool:
        """Move to the next file, or to the start of this one if it was truncated. Return whether
        there may be more to read."""
        following = self._next()
        unread = self.size() - self.at  # Only a file that was already replaced grows no more.
        if unread > 0:
            if following is not None:
                os.close(following[1])
            return True
        if following is not None:
            os.close(self._fd)
            self._number, self._fd = following
        elif unread == 0:
            return False
        self.at, self._fresh = self._base, True
        return True

    def _next(self) -> tuple[int, int] | None:
        """Open the file that replaced this one, if any. Return its number and descriptor."""
        for number, path in (*numbered(self._path), (self._number + 1, self._path)):
            if number <= self._number:
                continue
            try:
                fd = _open(path)
            except NotFound:  # between conmon's two steps, or removed
                continue
            if not os.path.sameopenfile(fd, self._fd):
                return number, fd
            os.close(fd)
        return None


class _OlderFile(NamedTuple):
    number: int
    fd: int
    size: int


def _open_older(path: Path, now: int) -> tuple[list[_OlderFile], int]:
    """Open the files before `now`. Return them, oldest first, and the rotation number of `now`."""
    older: list[_OlderFile] = []
    number = 0
    for number, name in numbered(path):
        try:
            fd = _open(name)
        except NotFound:
            continue  # it was the oldest, and has just gone
        if os.path.sameopenfile(fd, now):
            os.close(fd)
            return older, number
        older.append(_OlderFile(number, fd, os.fstat(fd).st_size))
    return older, number + 1


@contextmanager
def _one_more_follower() -> Iterator[None]:
    global _followers
    if _followers >= FOLLOWERS_MAX:
        raise TooManyRequests(
            f"follow log: this node has reached its limit of {FOLLOWERS_MAX} followers"
        )
    _followers += 1
    try:
        yield
    finally:
        _followers -= 1


async def _tail_offset(file: LogFile, lines: int, size: int) -> int:
    if lines <= 0:
        return size
    counter = TailCounter(lines, size)
    end = size
    while end > 0:
        start = max(0, end - CHUNK_BYTES)
        data = await file.read_cold(end - start, start)
        if len(data) != end - start:
            return 0  # truncated under us: what is left is new
        found = counter.prepend(data)
        if found is not None:
            return found
        end = start
    return counter.finish()


def _open(path: Path) -> int:
    try:
        return os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
    except FileNotFoundError as error:
        raise NotFound(
            f"read log: {path.parent.name}: there is no log for this run of the container"
        ) from error


def since_time(since_s: float | None) -> float | None:
    """Return the Unix time `since_s` seconds ago."""
    return None if since_s is None else time.time() - since_s
