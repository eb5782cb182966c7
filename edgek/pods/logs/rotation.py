"""Keeps the rotated files of container logs.

conmon limits a log's size by renaming a new file over the old one, which would lose the old lines.
So each file gets a hard link named `<attempt>.log.<n>`, with n increasing, and the newest
`files_max` links are kept. Links are never renamed, so a reader finds the next file by its number.
If a container fills two files before the agent reacts, the first is lost.
"""

from __future__ import annotations

import logging
import os
from pathlib import Path

import trio

from edgek.util import atomic
from edgek.util.inotify import IN_IGNORED, IN_MOVED_TO, Inotify

log = logging.getLogger(__name__)

SUFFIX = ".log"


def numbered(path: Path) -> list[tuple[int, Path]]:
    """Return (n, path) for the log's numbered links, oldest first."""
    stem = path.name + "."
    try:
        names = os.listdir(path.parent)
    except FileNotFoundError:
        return []
    found = (name.removeprefix(stem) for name in names if name.startswith(stem))
    return [(n, path.with_name(f"{stem}{n}")) for n in sorted(int(f) for f in found if f.isdigit())]


def keep(path: Path, files_max: int) -> list[Path]:
    """Link the current file under the next number, and return the links beyond `files_max` for the
    caller to remove. Raises OSError, except if the log no longer exists."""
    kept = numbered(path)
    try:
        if not kept or not os.path.samefile(kept[-1][1], path):
            number = kept[-1][0] + 1 if kept else 1
            new = path.with_name(f"{path.name}.{number}")
            os.link(path, new)
            kept.append((number, new))
    except FileNotFoundError:
        return []
    return [old for _, old in kept[: max(0, len(kept) - files_max)]]


def next_run(path: Path, bytes_max: int, files_max: int) -> tuple[int, int]:
    """Prepare a log for another run, and return the number and the size of its current file.

    conmon counts only the bytes of its own run, so a full file is replaced here. Raises OSError."""
    with path.open("a+b") as file:
        size = file.tell()
        if size and os.pread(file.fileno(), 1, size - 1) != b"\n":  # A power cut has torn a line.
            size += file.write(b"\n")
    if size >= bytes_max:
        keep(path, files_max)
        atomic.write(path, b"", synced=False)
        size = 0
    for old in keep(path, files_max):
        old.unlink(missing_ok=True)
    return max((number for number, _ in numbered(path)), default=0), size


def remove(path: Path) -> None:
    """Remove the log and its links. The log goes last, which tells a follower that it ended."""
    for _, old in numbered(path):
        old.unlink(missing_ok=True)
    path.unlink(missing_ok=True)


class LogKeeper:
    """Links each new log file of the running containers. It wakes only on rotation. Use it as a
    context manager, with `run` running."""

    def __init__(self, files_max: int) -> None:
        self._files_max = files_max
        self._inotify = Inotify()
        self._folders: dict[int, Path] = {}  # watch descriptor -> directory
        self._due: set[Path] = set()
        self._woken = trio.Event()

    def __enter__(self) -> LogKeeper:
        return self

    def __exit__(self, *exc: object) -> None:
        self._inotify.close()

    def follow(self, path: Path) -> None:
        """Keep this log's files until `forget`, or until its directory is removed. Repeated calls
        are harmless."""
        try:
            self._folders[self._inotify.add(path.parent, IN_MOVED_TO)] = path.parent
        except OSError as error:  # out of inotify watches: rotated files are then lost
            log.warning("podman.log_not_kept path=%s error=%s", path, error)
        self._look_at(path)

    def forget(self, logs: Path) -> None:
        """Stop watching the folders in a pod's `logs`."""
        for watch in [watch for watch, folder in self._folders.items() if folder.parent == logs]:
            self._inotify.rm(watch)
            del self._folders[watch]

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._listen)
            while True:
                await self._woken.wait()
                self._woken = trio.Event()
                due, self._due = self._due, set()
                # In a thread, because listing a directory on a busy SD card can take 0.3 s.
                await trio.to_thread.run_sync(self._keep, due)

    async def _listen(self) -> None:
        while True:
            for event in await self._inotify.events():
                folder = self._folders.get(event.wd)
                if event.overflow:
                    for every in self._folders.values():
                        self._look_at(*every.glob(f"*{SUFFIX}"))
                elif event.mask & IN_IGNORED:
                    self._folders.pop(event.wd, None)
                elif folder is not None and event.name.endswith(SUFFIX):
                    self._look_at(folder / event.name)

    def _look_at(self, *paths: Path) -> None:
        self._due.update(paths)
        self._woken.set()

    def _keep(self, due: set[Path]) -> None:
        for path in due:
            try:
                for old in keep(path, self._files_max):
                    old.unlink(missing_ok=True)
            except OSError as error:
                log.warning("podman.log_not_kept path=%s error=%s", path, error)
