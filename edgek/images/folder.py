"""Imports the archives in the state directory's folder `images-import`, each once.

It never changes the folder, which may be a read-only USB stick. An archive is known by its name,
size and modification time. inotify reports new files, and /proc/self/mountinfo reports mounts.
"""

from __future__ import annotations

import logging
import os
import select
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from pathlib import Path
from urllib.parse import quote

import trio

from edgek.errors import BadRequest, EdgekError
from edgek.host.facts.health import PartHealth
from edgek.images.imported import Imported
from edgek.util import inotify

log = logging.getLogger(__name__)

DONE = "imported-archives"
ENDINGS = (".tar", ".tgz", ".tar.gz", ".tar.bz2", ".tar.xz", ".tar.zst")
WRITER_S = 30.0  # A file that is neither written nor closed for this long is tried.
RETRY_S = 60.0  # after a failure that was not the archive's fault
CHUNK_BYTES = 256 << 10
PROBLEMS_SHOWN_MAX = 3
_FINISHED = inotify.IN_CLOSE_WRITE | inotify.IN_MOVED_TO | inotify.IN_MOVED_FROM | inotify.IN_DELETE
_EVENTS = _FINISHED | inotify.IN_MODIFY | inotify.IN_CREATE | inotify.IN_ATTRIB

Load = Callable[[Callable[[], Awaitable[bytes]], str], Awaitable[object]]


class ImportFolder:
    def __init__(self, path: Path, load: Load, report: Callable[[PartHealth], None]) -> None:
        self._path, self._load, self._report = path, load, report
        self._done = Imported(path.parent, DONE)
        self._bad: dict[str, str] = {}  # archive -> what is wrong with it
        self._writing: dict[str, float] = {}  # file name -> until when its writer is waited for
        self._changed = trio.Event()

    async def run(self, watch: inotify.Inotify) -> None:
        """`watch` already watches the folder's parent for new entries."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_files, watch)
            await nursery.start(self._follow_mounts)
            while True:
                self._changed = trio.Event()
                with suppress(OSError):  # The listing reports it.
                    watch.add(self._path, _EVENTS | inotify.IN_DELETE_SELF)
                with trio.move_on_at(await self._import_all()):
                    await self._changed.wait()

    async def _follow_files(self, watch: inotify.Inotify) -> None:
        while True:
            for event in await watch.events():
                if event.mask & inotify.IN_MODIFY:
                    if event.name not in self._writing:
                        self._changed.set()
                    self._writing[event.name] = trio.current_time() + WRITER_S
                    continue
                if event.mask & _FINISHED:
                    self._writing.pop(event.name, None)
                self._changed.set()

    async def _follow_mounts(self, *, task_status: trio.TaskStatus[None]) -> None:
        """The kernel signals a change of the mounts as priority data, which trio cannot wait for
        directly."""
        with open("/proc/self/mountinfo", "rb") as mounts, select.epoll() as poll:  # noqa: ASYNC230
            poll.register(mounts, select.EPOLLPRI)
            task_status.started()
            while True:
                await trio.lowlevel.wait_readable(poll.fileno())
                poll.poll(0)
                self._changed.set()

    async def _import_all(self) -> float:
        """Return when to look again even if nothing changes."""
        now, again_at, problems = trio.current_time(), inf, []
        self._writing = {name: at for name, at in self._writing.items() if at > now}
        try:
            found = await trio.to_thread.run_sync(self._list)
        except OSError as error:
            found = {}
            problems.append(f"{self._path}: {error.strerror}")
        self._bad = {archive: why for archive, why in self._bad.items() if archive in found}
        for archive, name in found.items():
            try:
                if not (
                    name in self._writing or archive in self._bad or archive in self._done.names
                ):
                    await self._import(name)
                    await self._done.change(add=[archive])
            except BadRequest as error:
                why = error.message.removeprefix("import image: ")
                self._bad[archive] = f"{why} ({error.hint})" if error.hint else why
                log.warning("images.archive_refused file=%r error=%s", name, error)
            except (EdgekError, OSError) as error:
                problems.append(f"{name!a}: {error}")
                again_at = trio.current_time() + RETRY_S
            if archive in self._bad and name not in self._writing:
                problems.append(f"{name!a}: {self._bad[archive]}")
        message = "; ".join(problems[:PROBLEMS_SHOWN_MAX])
        self._report(PartHealth(not problems, "ArchiveNotImported", message))
        return min([again_at, *self._writing.values()])

    def _list(self) -> dict[str, str]:
        """Map each archive to its file's name, in the order of the names."""
        found = {}
        with suppress(FileNotFoundError):
            for name in sorted(os.listdir(self._path)):
                path = self._path / name
                if name.lower().endswith(ENDINGS) and not name.startswith(".") and path.is_file():
                    about = path.stat()
                    if about.st_size:
                        archive = f"{quote(os.fsencode(name))}:{about.st_size}:{about.st_mtime_ns}"
                        found[archive] = name
        return found

    async def _import(self, name: str) -> None:
        async with await trio.open_file(self._path / name, "rb") as file:

            async def receive() -> bytes:
                try:
                    return await file.read(CHUNK_BYTES)
                except OSError as error:
                    raise EdgekError(f"read the file: {error.strerror}") from error

            await self._load(receive, "")
