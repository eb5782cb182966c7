"""Reports disks that are short of space or of inodes.

The disks of the state directory and of Podman's store hold the objects, images, volumes and logs.
Their shortage is the Node's DiskPressure. If one of them or a granted folder's disk is full, the
Node has the condition DisksHaveRoom=False. Statuses are in memory, so both work on a full disk.
If the state or a volume is not on a disk at all, the Node has DataOutlastsBoot=False.

The kernel does not report disk growth, so each disk gets a statvfs every POLL_S. That reads nothing
from a local disk, and does not wake one that sleeps.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path
from typing import Any

import trio

from edgek.api.core import ConfigMap, Node, Secret
from edgek.api.kinds.node import LACKS, LACKS_BYTES, LACKS_INODES, PATH
from edgek.api.pod import Pod
from edgek.host.facts.health import (
    DISK,
    LASTING,
    NEARLY_FULL,
    NEARLY_FULL_BYTES,
    ROOM,
    HealthRegistry,
)
from edgek.host.mounts import volatile
from edgek.util.classes import field, frozen
from edgek.util.humanize import binary_size

# Short of room: less than a tenth is left (kubelet's nodefs.available), but on a large disk not
# before a gigabyte is: images of a few hundred megabytes still fit then.
SHORT_SHARE = 0.10
SHORT_BYTES = 1 << 30
# A warning comes earlier: below this share, and below NEARLY_FULL_BYTES.
NEARLY_FULL_SHARE = 0.15
# Room again: half as much more. A disk at the threshold must not flap with every log line.
RELIEF = 1.5
LOOK_S = 1.0  # between two looks, however much is written
POLL_S = 30.0  # between two looks, however little is written
# During a shortage, the users are measured again after such a change, but not more often than this.
CHANGED_BYTES, MEASURE_S = 100 << 20, 300.0
STARTED_S = 60.0  # By then the agent knows its pods, images and volumes.
FOLDER_S = 5.0  # how long a file server may take to answer
# Short of inodes: less than a twentieth is left (kubelet's nodefs.inodesFree), and fewer than an
# image may need.
SHORT_INODES_SHARE = 0.05
SHORT_INODES = 50_000
# Full: programs can no longer write. It takes FULL_RELIEF times as much to end that.
FULL_BYTES, FULL_INODES, FULL_RELIEF = 1 << 20, 10, 4
SHORT, FULL = "DiskIsShort", "DiskIsFull"  # the reasons of the conditions
KINDS = (Pod, ConfigMap, Secret, Node)  # what, when it changes, may have cost room


@frozen
class Room:
    """A file system in bytes; `free` is what an unprivileged user may still take."""

    size: int
    free: int
    inodes: int = 0  # 0 on a file system that has no fixed number of them
    free_inodes: int = 0
    is_read_only: bool = False


def read_room(path: Path) -> Room:
    """Raises OSError."""
    found = os.statvfs(path)
    size, free = found.f_blocks * found.f_frsize, found.f_bavail * found.f_frsize
    return Room(size, free, found.f_files, found.f_favail, bool(found.f_flag & os.ST_RDONLY))


def short_of(room: Room, *, was_short: bool) -> bool:
    """Whether pods should go elsewhere. `was_short`: the last answer."""
    return room.free < short_below(room) * (RELIEF if was_short else 1.0)


def short_below(room: Room) -> float:
    return min(SHORT_SHARE * room.size, SHORT_BYTES)


def exhausted(room: Room, *, was_full: bool = False) -> str:
    """Return LACKS_BYTES or LACKS_INODES if the disk is full, or else ""."""
    factor = FULL_RELIEF if was_full else 1
    if room.size and room.free < FULL_BYTES * factor:
        return LACKS_BYTES
    return LACKS_INODES if room.inodes and room.free_inodes < FULL_INODES * factor else ""


@frozen
class Places:
    """The directories whose disks are watched."""

    own: tuple[Path, ...]  # the state directory, and Podman's store
    # Returns each granted folder and each mount below one, with the way to it.
    folders: Callable[[], Mapping[Path, Path]] = dict
    lasting: Callable[[], Sequence[Path]] = tuple  # Returns those that must outlast a boot.


@frozen
class DiskShortage:
    """What one disk lacks."""

    reason: str  # of the condition
    what: str  # LACKS_BYTES or LACKS_INODES
    path: Path
    room: Room = field(eq=False)

    @property
    def message(self) -> str:
        room, verb = self.room, "were" if self.reason == NEARLY_FULL else "are"
        free = f"{binary_size(room.free)} of {binary_size(room.size)}"
        if self.what == LACKS_INODES:
            free = f"{room.free_inodes} of {room.inodes} inodes"
        return f"{free} {verb} free on the disk of {self.path}"


# Returns a sentence that names the largest users of a disk, and facts for the condition.
Users = Callable[[DiskShortage], Awaitable[tuple[str, dict[str, str]]]]


async def run(
    places: Callable[[], Places],
    cache: Any,
    health: HealthRegistry,
    users: Users,
    *,
    read: Callable[[Path], Room] = read_room,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Report the disks until cancelled. The task counts as started after the first check."""
    watch = Watch(health, read)
    with cache.changes(KINDS) as changes:
        watch.look(places().own)
        task_status.started()
        poll_at = trio.current_time()
        name_again_at = poll_at + STARTED_S
        while True:
            if trio.current_time() >= name_again_at:
                watch.forget_users()
                name_again_at = inf
            if trio.current_time() >= poll_at:
                await watch.read_folders(places().folders())
                watch.look(places().own)
                await watch.check_lasting(places().lasting())
                poll_at = trio.current_time() + POLL_S
            await watch.name_users(users)
            with trio.move_on_at(poll_at):
                await changes.wait()
                watch.look(places().own)
                await trio.sleep(LOOK_S)


class Watch:
    """Reports a disk only when what it lacks has changed, so that a quiet disk causes no writes."""

    def __init__(self, health: HealthRegistry, read: Callable[[Path], Room]) -> None:
        self._health = health
        self._read = read
        self._own: dict[Path, Room] = {}
        self._folders: dict[Path, Room] = {}
        self._threads: dict[Path, trio.CapacityLimiter] = {}
        self._lasting_thread = trio.CapacityLimiter(1)
        self._on_disks: frozenset[Path] = frozenset()  # the places that were found to last
        self._reported: dict[str, DiskShortage | None] = {}  # by part
        self._unnamed: set[str] = set()  # the parts whose report does not name the users yet
        self._named_at: dict[str, float] = {}  # by part

    def look(self, own: tuple[Path, ...]) -> None:
        """Read these disks and report. If a disk cannot be read, its previous figures stay."""
        for path in own:
            with suppress(OSError):
                self._own[path] = self._read(path)
        for part, lack in ((DISK, self._shortage()), (ROOM, self._full())):
            is_same = part in self._reported and self._reported[part] == lack
            if is_same and not (lack is not None and self._is_outdated(part, lack)):
                continue
            self._reported[part] = lack
            if lack is not None and lack.reason != NEARLY_FULL:
                self._unnamed.add(part)
            # A warning whose remedy changed a moment later would be notified twice.
            if lack is None or lack.reason != SHORT:
                self._report(part, "", {})

    async def read_folders(self, folders: Mapping[Path, Path]) -> None:
        """Read the disks of granted folders. A file server that hangs keeps one thread at most."""
        found: dict[Path, Room] = {}
        for folder, way in folders.items():
            limiter = self._threads.setdefault(folder, trio.CapacityLimiter(1))
            with trio.move_on_after(FOLDER_S), suppress(OSError):
                found[folder] = await trio.to_thread.run_sync(
                    self._read, way, abandon_on_cancel=True, limiter=limiter
                )
        self._folders = {path: room for path, room in found.items() if not room.is_read_only}

    async def check_lasting(self, places: Sequence[Path]) -> None:
        """Report a place that is only in memory. A link in its path may lead to a hung server.

        Once all last, only a change of them is checked, since reading a path may wake a disk."""
        if frozenset(places) == self._on_disks:
            return
        with trio.move_on_after(FOLDER_S), suppress(OSError):
            where = await trio.to_thread.run_sync(
                volatile.find, places, abandon_on_cancel=True, limiter=self._lasting_thread
            )
            self._on_disks = frozenset(() if where else places)
            reason = "InMemory" if where else ""
            self._health.report(LASTING, ok=not where, reason=reason, message=where, blocking=False)

    async def name_users(self, users: Users) -> None:
        """Report with the largest users. That can take a while, so a full disk is told before."""
        while self._unnamed:
            part = self._unnamed.pop()
            lack = self._reported[part]
            if lack is not None and lack.reason != NEARLY_FULL:
                self._report(part, *await users(lack))
                self._named_at[part] = trio.current_time()

    def forget_users(self) -> None:
        """Have the users of every reported disk measured again."""
        self._unnamed.update(self._reported)

    def _is_outdated(self, part: str, lack: DiskShortage) -> bool:
        """Return whether a shortage's figures and users deserve a new report."""
        before = self._reported[part]
        if before is None or lack.reason != SHORT or part not in self._named_at:
            return False
        has_changed = abs(lack.room.free - before.room.free) >= CHANGED_BYTES
        return has_changed and trio.current_time() - self._named_at[part] >= MEASURE_S

    def _report(self, part: str, users: str, facts: dict[str, str]) -> None:
        lack = self._reported[part]
        if lack is None:
            self._health.report(part, ok=True)
            return
        self._health.report(
            part,
            ok=lack.reason == NEARLY_FULL,
            reason=lack.reason,
            message=f"{lack.message}. {users}" if users else lack.message,
            facts={PATH: str(lack.path), LACKS: lack.what, **facts},
        )

    def _shortage(self) -> DiskShortage | None:
        before = self._reported.get(DISK)
        was_short = before is not None and before.reason == SHORT
        for path, room in self._own.items():
            least = min(SHORT_INODES_SHARE * room.inodes, SHORT_INODES)
            if short_of(room, was_short=was_short):
                return DiskShortage(SHORT, LACKS_BYTES, path, room)
            if room.free_inodes < least * (RELIEF if was_short else 1.0):
                return DiskShortage(SHORT, LACKS_INODES, path, room)
        for path, room in self._own.items():
            least = min(NEARLY_FULL_SHARE * room.size, NEARLY_FULL_BYTES)
            if room.free < least * (RELIEF if before is not None else 1.0):
                return DiskShortage(NEARLY_FULL, LACKS_BYTES, path, room)
        return None

    def _full(self) -> DiskShortage | None:
        before = self._reported.get(ROOM)
        for path, room in (self._own | self._folders).items():
            if what := exhausted(room, was_full=before is not None and before.path == path):
                return DiskShortage(FULL, what, path, room)
        return None
