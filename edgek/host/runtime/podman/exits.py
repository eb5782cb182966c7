"""Detects container exits and their exit codes without polling and without calling Podman.

When a container's main process exits, its pidfd becomes readable within a millisecond. A few
milliseconds later conmon renames a file with the exit code to `<tmpdir>/exits/<container id>`,
which inotify reports; Podman's cleanup removes it. Podman does not expose that directory,
so it is also read from conmon's command line. If no exit file follows, conmon was killed and the
code is unknown.

Source: conmon(8), pidfd_open(2); observed with conmon 2.1.6.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import trio

from edgek import syscalls
from edgek.host.runtime.interface import Exit
from edgek.util.inotify import IN_CLOSE_WRITE, IN_MOVED_TO, Inotify

log = logging.getLogger(__name__)

# The exit file normally follows after 7 ms. This allows for a machine that is swapping.
EXIT_FILE_WAIT_S = 3.0
EXIT_FILE_BYTES_MAX = 16  # "137"
DIRECTORIES_MAX = 8  # there is normally one for each Podman configuration


class Exits:
    """Use as a context manager; `run` must be running for `wait` to hear of exit files."""

    def __init__(self) -> None:
        self._inotify = Inotify()
        self._stale: dict[str, int] = {}  # container id -> the time of its earlier run's exit file
        self._dirs: dict[int, Path] = {}  # inotify watch -> directory
        self._waiting: dict[str, trio.Event] = {}  # container id -> its exit was seen
        self._seen: dict[str, Exit] = {}  # only for ids somebody waits for
        self.on_exit: Callable[[str], None] = lambda id: None  # also if nobody waits for it

    def __enter__(self) -> Exits:
        return self

    def __exit__(self, *exc: object) -> None:
        self._inotify.close()

    async def run(self) -> None:
        """Follow the directories until cancelled."""
        while True:
            for event in await self._inotify.events():
                self.on_exit(event.name)
                if event.overflow:
                    self._scan()
                elif event.name in self._waiting and event.wd in self._dirs:
                    self._take(self._dirs[event.wd], event.name)

    def add_directory(self, path: Path) -> None:
        """Watch a directory of exit files, if it is not watched yet. Raises OSError."""
        if path in self._dirs.values() or len(self._dirs) >= DIRECTORIES_MAX:
            return
        self._dirs[self._inotify.add(path, IN_MOVED_TO | IN_CLOSE_WRITE)] = path

    def learn_directory(self, conmon_pid_file: Path) -> None:
        """Watch the exit directory named on a conmon's command line. If that conmon is gone, the
        container's pidfd still reports the exit."""
        try:
            pid = int(conmon_pid_file.read_text())
            argv = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
            self.add_directory(Path(os.fsdecode(argv[argv.index(b"--exit-dir") + 1])))
        except (OSError, ValueError, IndexError) as error:
            log.debug("exits.unknown_directory conmon=%s error=%r", conmon_pid_file, error)

    def expect(self, id: str) -> None:
        """Record the container's exit from now on, so that a later `wait` cannot miss it."""
        self._waiting.setdefault(id, trio.Event())

    def expect_next(self, id: str) -> None:
        """Like `expect`, before a start. An exit file that exists now is that of an earlier run."""
        self.forget(id)
        self.expect(id)
        for directory in self._dirs.values():
            with suppress(OSError):
                self._stale[id] = (directory / id).stat().st_mtime_ns

    def forget(self, id: str) -> None:
        self._stale.pop(id, None)
        self._waiting.pop(id, None)
        self._seen.pop(id, None)

    async def wait(self, id: str, pid: int) -> Exit:
        """Wait until container `id`, whose first process is `pid`, has ended."""
        self.expect(id)
        try:
            if id not in self._seen:
                for directory in self._dirs.values():
                    self._take(directory, id)
            if id not in self._seen:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._wait_process, pid, nursery.cancel_scope)
                    await self._waiting[id].wait()
                    nursery.cancel_scope.cancel()
            return self._seen.get(id) or Exit(None, time.time())
        finally:
            self.forget(id)

    async def _wait_process(self, pid: int, scope: trio.CancelScope) -> None:
        """Cancel `scope` once the process has exited and conmon has had time to write the file."""
        await wait_process(pid)
        await trio.sleep(EXIT_FILE_WAIT_S)
        scope.cancel()

    def _take(self, directory: Path, id: str) -> None:
        try:
            path = directory / id
            with path.open("rb") as file:
                code = int(file.read(EXIT_FILE_BYTES_MAX))
                written = os.fstat(file.fileno())
        except FileNotFoundError:
            return
        except (OSError, ValueError) as error:
            log.warning("exits.unreadable id=%s error=%r", id, error)
            return
        if written.st_mtime_ns == self._stale.get(id):
            return
        self._seen[id] = Exit(code, written.st_mtime)
        self.expect(id)
        self._waiting[id].set()

    def _scan(self) -> None:
        for id in tuple(self._waiting):
            for directory in self._dirs.values():
                self._take(directory, id)


async def wait_process(pid: int) -> None:
    """Wait until a process has exited. It need not be a child of this one."""
    try:
        fd = syscalls.pidfd_open(pid) if pid > 0 else -1
    except ProcessLookupError:
        fd = -1
    if fd < 0:
        await trio.lowlevel.checkpoint()
        return
    try:
        await trio.lowlevel.wait_readable(fd)
    finally:
        trio.lowlevel.notify_closing(fd)
        os.close(fd)
