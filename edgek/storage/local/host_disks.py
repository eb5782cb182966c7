"""Keeps pods and copies from using the empty mount point of a disk that is late or missing.

A disk is expected if /etc/fstab or an enabled mount unit names it, if a grant was given on it, or
if a pod has used it. In a granted folder, the mounts for pods (its views) must also match the
host's. A mergerfs pool is also mounted while one of its disks is not, so it needs the expected
disks of its branches, and each disk that it has been seen with.

A running container is left alone when its disk goes missing.
"""

from __future__ import annotations

import logging
import select
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path
from shlex import quote

import trio

from edgek.api import share
from edgek.api.grant import host_command
from edgek.errors import Unavailable
from edgek.host.mounts.folders import REFRESH, Folder, Folders
from edgek.host.mounts.seen_disks import SeenDisks
from edgek.host.mounts.table import Table
from edgek.storage.context import Context
from edgek.storage.layout import on_disk
from edgek.storage.layout.file_systems import POOL
from edgek.storage.layout.mounts import HostMount
from edgek.storage.local import disks

log = logging.getLogger(__name__)

SETTLE_S = 0.5  # Changes of mounts come in groups.
REFRESH_S = 10.0  # for root to update the views, before that counts as a problem
ASK_AGAIN_S = 30.0  # An attempt that fails changes the mounts too, which must not cause the next.


class HostDisks:
    def __init__(self, context: Context, get_disks: Callable[[], disks.Disks]) -> None:
        self._context, self._get_disks = context, get_disks
        self._seen = SeenDisks(context.config.state_dir)

    async def watch(self) -> None:
        """Follow each change of the host's mounts, until cancelled.

        The mount table is always readable, so only an edge-triggered poll shows its changes."""
        with select.epoll() as poll, open("/proc/self/mountinfo", "rb") as table:  # noqa: ASYNC230
            poll.register(table, select.EPOLLIN | select.EPOLLET)
            while True:
                poll.poll(0)
                self.refresh_views()
                self._context.pods.retry_claims()
                await self._context.pods.check_mounts()
                await trio.lowlevel.wait_readable(poll.fileno())
                await trio.sleep(SETTLE_S)

    async def check(self, path: Path, *, whole: bool = False) -> None:
        """Raise Unavailable, with the remedy, if a resolved path lacks one of its disks. A copy
        needs the `whole` tree, since it would take a missing disk's files for deleted."""
        folder = self._folders().holding(path)
        whole = whole or folder is not None
        named, seen = disks.named_mounts(), self._seen.all()
        table = await self._automounted(expected(path, whole, named, seen))
        for point in expected(path, whole, named, seen):
            if not _has_disk(point, table, seen):
                raise Unavailable(_not_mounted(path, point, named))
        for pool in pools(path, whole, table):
            branches, had = await self._get_disks().branches(pool), self._seen.of_pool(pool)
            branches = branches or _branches_in_fstab(pool, named, seen)
            table = await self._automounted(_pool_points(branches, had.all(), named, seen))
            await _record_disks(had, branches, table)
            if problem := _pool_problem(pool, branches, self._seen, named, table):
                raise Unavailable(problem)
        if folder is not None:
            await self._check_views(path, folder, table)

    async def check_bindfs(self, path: Path) -> None:
        """Raise Unavailable if a path's view is served by a bindfs that does not respond."""
        folder = self._folders().holding(path)
        if folder is None:
            return
        inside = folder.view(0) / path.relative_to(folder.path)
        if disks.host_table().holding(inside).is_bindfs:
            try:
                await self._get_disks().inspect(str(inside))
            except Unavailable:
                self.refresh_views(broken=True)
                raise

    async def remember(self, path: Path) -> None:
        """Record the disks that a container gets with this path."""
        table = disks.host_table()
        below = table.below(path) if self._folders().holding(path) else []
        await _record_disks(self._seen, [path, *(mount.point for mount in below)], table)

    def is_forgotten(self, point: str) -> bool:
        """Return whether a person has declared this disk gone for good, and it is still absent."""
        is_said = self._seen.is_forgotten(Path(point))
        return is_said and not disks.host_table().has_disk_at(Path(point))

    def refresh_views(self, *, broken: bool = False) -> None:
        """Ask root to update the views of granted folders, if one is out of date or `broken`."""
        folders = list(self._folders())
        if not folders:
            return
        table = disks.host_table()
        stale = [table.labels(folder.path) for folder in folders if folder.is_stale(table)]
        request = self._context.config.run_dir / REFRESH
        last = request.with_suffix(".last")
        with suppress(OSError):
            if not stale and not broken:
                last.unlink(missing_ok=True)
                return
            is_recent = last.exists() and 0 <= time.time() - last.stat().st_mtime < ASK_AGAIN_S
            if not is_recent or last.read_text() != ascii(stale):
                last.write_text(ascii(stale))
                request.touch()

    async def _automounted(self, points: Iterable[Path]) -> Table:
        """Trigger each automount among the points, and return the host's mounts."""
        table = disks.host_table()
        for point in points:
            if table.holding(point).type == "autofs":
                await self._get_disks().inspect(str(point))
                table = disks.host_table()
        return table

    async def _check_views(self, path: Path, folder: Folder, table: Table) -> None:
        if not folder.is_stale(table, path):
            return
        disk = Path(folder.disk)
        is_missing = table.holding(disk).point != disk
        if is_missing and not self._seen.is_forgotten(disk):
            raise Unavailable(_not_mounted(path, disk, disks.named_mounts()))
        if is_missing or folder.is_hidden(table):
            raise Unavailable(f"{folder.path} is not on the disk of its grant. {folder.renewal()}")
        self.refresh_views()
        with trio.move_on_after(REFRESH_S):
            while folder.is_stale(disks.host_table(), path):  # noqa: ASYNC110
                await trio.sleep(SETTLE_S)
            return
        raise Unavailable(
            f"the granted folder {folder.path} is not yet mounted for pods as it is on the host. "
            f"If this lasts, run `{folder.command()}`"
        )

    def _folders(self) -> Folders:
        return Folders(self._context.grants.all if self._context.grants else ())


def expected(
    path: Path, whole: bool, named: Sequence[HostMount], seen: Collection[Path]
) -> list[Path]:
    """Return the mount points that a path needs, parents first. Those below it count only for
    the `whole` tree, because a pod that mounts /mnt or / must not wait for every disk."""
    points = {*seen, *(Path(mount.point) for mount in named if mount.source != mount.point)}
    manual = {Path(mount.point) for mount in named if "noauto" in mount.options}.difference(seen)
    below = {point for point in points - manual if whole and point.is_relative_to(path)}
    return sorted({point for point in points if path.is_relative_to(point)} | below)


def missing_disk(path: Path, folder: Folder | None, record: SeenDisks) -> str:
    """Return the message for a disk that a path lacks, or "". It may block, unlike `check`."""
    named, seen, whole = disks.named_mounts(), record.all(), folder is not None
    for point in expected(path, whole, named, seen):
        if not _has_disk(point, _trigger_mounts([point]), seen):
            return _not_mounted(path, point, named)
    for pool in pools(path, whole, disks.host_table()):
        try:
            branches = [Path(branch) for branch in on_disk.branches(str(pool))]
        except OSError as error:
            return f"the pool {pool} does not respond ({error.strerror}). Mount it again"
        branches = branches or _branches_in_fstab(pool, named, seen)
        table = _trigger_mounts(_pool_points(branches, record.of_pool(pool).all(), named, seen))
        if problem := _pool_problem(pool, branches, record, named, table):
            return problem
    return ""


def _trigger_mounts(points: Iterable[Path]) -> Table:
    """Read each mount point to trigger its automount, and return the host's mounts."""
    for point in points:
        with suppress(OSError):
            next(point.iterdir(), None)
    return disks.host_table()


async def _record_disks(record: SeenDisks, paths: Iterable[Path], table: Table) -> None:
    """Add the disks that hold the paths to a record."""
    used = map(table.disk, paths)
    points = {m.point for m in used if not m.is_virtual and m.type not in ("tmpfs", "ramfs")}
    for point in points - record.all() - {Path("/")}:
        # ZFS mounts its snapshots while they are read, and a share has checks of its own.
        if ".zfs" not in point.parts and not share.name_at(str(point)):
            try:
                await trio.to_thread.run_sync(record.add, point)
            except OSError as error:  # A full disk must not keep the pod from starting.
                log.warning("volumes.disk_not_noted point=%s error=%s", point, error)


def pools(path: Path, whole: bool, table: Table) -> list[Path]:
    """Return where the pools of a path are mounted. The path may be on a bind mount of a part."""
    used = (table.holding(path), *(table.below(path) if whole else ()))
    devices = {mount.device for mount in used if mount.type == POOL}
    tops: dict[str, Path] = {}
    for mount in table.entries:
        if mount.device in devices and mount.root == Path("/"):
            tops.setdefault(mount.device, mount.point)
    return sorted(tops.values())


def _branches_in_fstab(
    pool: Path, named: Sequence[HostMount], seen: Collection[Path]
) -> list[Path]:
    """Return the expected disks that hold the branches of a pool which cannot be asked. Its source
    is a list of patterns, such as `/mnt/disk*/media=RW:/ssd`."""
    texts = (
        text for mount in named if Path(mount.point) == pool for text in mount.source.split(":")
    )
    patterns = [Path(text.partition("=")[0]).parts for text in texts]
    return [
        point
        for point in expected(Path("/"), True, named, seen)
        for pattern in patterns
        if point != pool
        and len(point.parts) <= len(pattern)
        and all(map(fnmatchcase, point.parts, pattern, strict=False))
    ]


def _pool_points(
    branches: Sequence[Path], had: set[Path], named: Sequence[HostMount], seen: Collection[Path]
) -> list[Path]:
    """Return the mount points that a pool needs, parents first."""
    return sorted(had.union(*(expected(branch, False, named, seen) for branch in branches)))


def _pool_problem(
    pool: Path,
    branches: Sequence[Path],
    record: SeenDisks,
    named: Sequence[HostMount],
    table: Table,
) -> str:
    """Return the message for a disk that a pool lacks, or ""."""
    had, seen = record.of_pool(pool).all(), record.all()
    for point in _pool_points(branches, had, named, seen):
        if not _has_disk(point, table, {*seen, *had}):
            return _not_mounted(f"the pool {pool}", point, named, "take it out of the pool, ")
        # mergerfs expands a pattern such as /mnt/disk*/media only when it mounts the pool.
        if branches and not any(branch.is_relative_to(point) for branch in branches):
            forget = host_command("forget-disk", str(point))
            return (
                f"the pool {pool} no longer has the disk at {point}. Mount the pool again with it. "
                f"If you have taken it out on purpose, run `{forget}`"
            )
    return ""


def _has_disk(point: Path, table: Table, seen: Collection[Path]) -> bool:
    """Return whether an expected mount point has its disk."""
    top = table.holding(point)  # A btrfs subvolume may be mounted where it lies anyway.
    is_subvolume = (top.point, top.type) == (point, "btrfs") and point not in seen
    return table.has_disk_at(point) or is_subvolume


def _not_mounted(what: Path | str, point: Path, named: Sequence[HostMount], first: str = "") -> str:
    """Return the message for a disk that is not mounted."""
    forget = host_command("forget-disk", str(point))
    is_named = any(Path(mount.point) == point for mount in named)
    mount = f"Run `sudo systemctl start {quote(str(point))}`" if is_named else "Mount it"
    first += "remove its line in /etc/fstab or its unit, " if is_named else ""
    return (
        f"{what} needs the disk at {point}, which is not mounted. {mount}. If it is gone for good, "
        f"{first}{'and ' if first else ''}run `{forget}`"
    )
