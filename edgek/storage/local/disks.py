"""Runs operations on volume directories in helper processes, and reads the mount tables.

The agent itself never touches a volume's path, because a call to a file server that is down blocks
its thread for ever. A helper that overruns its time is killed. Its disk is then left alone for a
while, and calls fail at once, so that a dead server occupies at most one helper.
"""

from __future__ import annotations

import errno
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from functools import lru_cache, partial
from pathlib import Path
from shlex import quote
from typing import Any, TypeVar

import trio

from edgek.api import share
from edgek.api.grant import Grant
from edgek.errors import PathDenied, Unavailable
from edgek.host.mounts import table
from edgek.host.mounts.rootwork import RootWork, TimedOut
from edgek.host.mounts.usage import parse_du
from edgek.storage.layout import mounts, on_disk
from edgek.storage.layout.checks import Inspection
from edgek.util import mountinfo, progress
from edgek.util.backoff import next_backoff_s

T = TypeVar("T")

HOST_MOUNTS, FSTAB = Path("/proc/self/mountinfo"), Path("/etc/fstab")
UNITS = Path("/etc/systemd/system")
INSPECT_TIMEOUT_S = 20.0  # long enough for a sleeping hard disk to spin up
CHANGE_TIMEOUT_S = 60.0  # a sync on a busy SD card
WALK_TIMEOUT_S = 3600.0
PAUSE_S_MIN, PAUSE_S_MAX = 15.0, 240.0  # after a timeout; doubles each time


class Disks:
    """Works on disks through helper processes.

    All methods raise Unavailable, with a message for the user.
    """

    def __init__(
        self, root: RootWork | None, shares: Callable[[], Iterable[Grant]] = tuple
    ) -> None:
        self._root, self._shares = root, shares
        self._turns = defaultdict[str, trio.Lock](trio.Lock)
        self._silent: dict[str, tuple[float, float]] = {}  # disk -> (paused until, pause)
        # Together these stay below the zygote's HOST_RUNS_MAX, which pod networks need too.
        self._local = trio.Semaphore(2)
        self._remote = trio.Semaphore(2)
        self._walks = trio.Semaphore(2)
        self._background = trio.Semaphore(1)

    def tables(self) -> mounts.MountTables:
        """Return the host's present mounts, and those that it and the shares define."""
        shares = map(mounts.of_share, self._shares())
        return mounts.MountTables(host_mounts(), [*named_mounts(), *shares])

    async def inspect(
        self, path: str, *, holds_volumes: bool = False, records: bool = False
    ) -> Inspection:
        """Return the facts about a path and its disk, and on request about the volumes in it."""
        options = {"holds_volumes": holds_volumes, "records": records}
        facts = await self._guard(path, partial(self._ask, "inspect", path, options))
        # The tables are read afterwards, because the access may have triggered an automount.
        return Inspection(path=path, tables=self.tables(), **facts)

    async def inspect_all(self, paths: Sequence[str]) -> dict[str, Inspection]:
        """Inspect paths on one disk with a single helper. Leave out those that give an error."""
        requests = [{"do": "inspect", "path": path, "holds_volumes": False} for path in paths]
        ask = partial(self._helper().ask, requests, on_disk, INSPECT_TIMEOUT_S)
        answers = await self._guard(os.path.commonpath(paths), ask)
        tables = self.tables()
        return {
            path: Inspection(path=path, tables=tables, **answer["ok"])
            for path, answer in zip(paths, answers, strict=True)
            if "ok" in answer
        }

    async def branches(self, pool: Path) -> list[Path]:
        """Return the directories that a mergerfs pool joins, or none if it does not tell."""
        listed = await self._guard(str(pool), partial(self._ask, "branches", str(pool), {}))
        return [Path(branch) for branch in listed]

    async def change(self, verb: str, path: str, **arguments: Any) -> Any:
        """Run a function of `on_disk` that touches only a few files."""
        return await self._guard(path, partial(self._ask, verb, path, arguments, CHANGE_TIMEOUT_S))

    async def apply_group(self, path: str, gid: int, *, always: bool) -> None:
        """Give the files of a tree to a pod's fsGroup."""
        async with _walk_slot(self._walks):
            await self._ask("apply_group", path, {"gid": gid, "always": always}, WALK_TIMEOUT_S)

    async def written_at(self, path: str) -> float:
        """Return the time of the last write to any file of a tree."""
        async with _walk_slot(self._walks):
            return float(await self._ask("written_at", path, {}, WALK_TIMEOUT_S))

    async def shares_files(self, path: Path) -> bool:
        """Return whether a file in a tree has a hard link outside of that tree."""
        async with _walk_slot(self._walks):
            return bool(await self._ask("shares_files", str(path), {}, WALK_TIMEOUT_S))

    async def size(self, path: Path, *, background: bool) -> int | None:
        """Return the bytes in a tree, or None if they could not be counted."""
        async with _walk_slot(self._background if background else self._walks):
            output = await self._helper().sizes([path])
        counted = f"\t{path}\n".encode() in output
        return parse_du(output, {"": path})[""] if counted else None

    async def unshared_size(self, trees: Sequence[Path], others: Sequence[Path]) -> int:
        """Return the bytes in the trees that have no hard link in the others."""
        async with _walk_slot(self._walks):  # du counts a file for the first tree that has it.
            output = await self._helper().sizes([*others, *trees])
        return sum(parse_du(output, {str(tree): tree for tree in trees}).values())

    async def remove(self, path: Path) -> None:
        with progress.step("Removing the files"):
            await self._helper().remove(path)

    async def remove_expired(self, directory: str) -> None:
        """Remove the files of a class directory's expired entries."""
        with progress.step("Waiting for the disk"):
            async with self._background:
                await self.remove(Path(directory, on_disk.REMOVING))

    async def _guard(self, path: str, call: Callable[[], Awaitable[T]]) -> T:
        """Run `call` under the lock of the path's disk. After a timeout, calls to that disk fail at
        once for a while."""
        mount = mounts.covering(host_mounts(), path)
        remote = mount is not None and mount.is_remote
        disk = mount.point if mount is not None and remote else path
        async with self._turns[disk]:
            until, pause_s = self._silent.get(disk, (float("-inf"), 0.0))
            if trio.current_time() >= until:
                self._silent.pop(disk, None)
                try:
                    async with self._remote if remote or pause_s else self._local:
                        return await call()
                except TimedOut:
                    pause_s = next_backoff_s(pause_s, PAUSE_S_MIN, PAUSE_S_MAX)
                    self._silent[disk] = (trio.current_time() + pause_s, pause_s)
                except Unavailable:
                    if not remote or mounts.is_mounted(host_mounts(), disk):
                        raise
                    self._silent[disk] = (trio.current_time() + PAUSE_S_MIN, 0.0)
        if remote and not mounts.is_mounted(host_mounts(), disk):  # Its automount has failed.
            source = next((m.source for m in self.tables().fstab if m.point == disk), disk)
            raise Unavailable(
                f"{source} cannot be mounted. Check that it is switched on; "
                f"`sudo systemctl status {quote(disk)}` shows the error"
            )
        what = f"the file server {mount.source}" if mount is not None and remote else "its disk"
        raise Unavailable(f"{disk} does not respond. Check {what}")

    async def _ask(
        self, verb: str, path: str, arguments: dict[str, Any], timeout_s: float | None = None
    ) -> Any:
        """Run the function `verb` of `on_disk` in a helper process, and return its result."""
        request = {"do": verb, "path": path, **arguments}
        (answer,) = await self._helper().ask([request], on_disk, timeout_s or INSPECT_TIMEOUT_S)
        if "error" in answer:
            kind = PathDenied if answer.get("errno") == errno.EACCES else Unavailable
            raise kind(answer["error"])
        return answer["ok"]

    def _helper(self) -> RootWork:
        """Return the runner of helper processes. Raises Unavailable if this agent has none."""
        if self._root is None:
            raise Unavailable("this agent runs without the helper process that mounts volumes")
        return self._root


def host_mounts() -> list[mounts.HostMount]:
    return mounts.parse_mountinfo(_read(HOST_MOUNTS))


def host_table() -> table.Table:
    return _table_of(_read(HOST_MOUNTS))


@lru_cache(maxsize=1)
def _table_of(text: str) -> table.Table:
    """Parse a mount table. Each volume's check reads it, and it seldom changes between them."""
    return table.Table(mountinfo.parse(text))


def named_mounts() -> list[mounts.HostMount]:
    """Return the mounts that /etc/fstab and the enabled units name, apart from granted shares."""
    links = (link for kind in ("wants", "requires") for link in UNITS.glob(f"*.{kind}/*mount"))
    units = (mounts.of_unit(link.name) for link in links if link.exists())
    return [*mounts.parse_fstab(_read(FSTAB)), *(m for m in units if not share.name_at(m.point))]


def _read(path: Path) -> str:
    """Return a file's text, or "" if it cannot be read."""
    try:
        return path.read_text(errors="replace")
    except OSError:
        return ""


@asynccontextmanager
async def _walk_slot(turns: trio.Semaphore) -> AsyncIterator[None]:
    """Wait for a slot to read a whole tree, and show that step so that a client keeps waiting."""
    with progress.step("Reading the files"):
        async with turns:
            yield
