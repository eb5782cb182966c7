"""The check for disk space that precedes every command which duplicates or brings in data."""

from __future__ import annotations

import sys
from collections.abc import Iterable
from pathlib import Path

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import NoRoom
from edgek.host.facts.disk import Room, short_below
from edgek.storage.layout.checks import Inspection
from edgek.storage.layout.on_disk import FREE_SPACE, MARKER, SPARE_BYTES
from edgek.storage.local.directories import Directories
from edgek.util.classes import frozen
from edgek.util.humanize import binary_size


@frozen(kw_only=True)
class Need:
    """The bytes that one volume needs on the disk of a directory."""

    directory: str
    size: int = 0  # of a snapshot, which must not make the disk short of space
    duplicate: int = 0  # of that snapshot in a restore, which must not either
    way_back: int = 0  # for the rest of a restore, which may


@frozen(kw_only=True)
class Shortage:
    """The needs on one disk, which together exceed its free bytes."""

    directory: str  # one of those on the disk
    device: str
    size: int
    duplicate: int
    way_back: int
    free: int
    spare: int  # must stay free beside the snapshots, unless the way back needs more
    notes: tuple[str, ...] = ()  # how folders get their snapshots onto another disk

    @property
    def needed(self) -> int:
        return self.size + self.duplicate + max(self.spare, self.way_back + SPARE_BYTES)

    @property
    def missing(self) -> int:
        return self.needed - self.free

    def describe(self) -> str:
        """Say what is needed and what is free."""
        text = f"it needs {binary_size(self.needed)}"
        if self.size:
            rest = binary_size(self.needed - self.size)
            text = f"it needs {binary_size(self.size)}, and {rest} must stay free for a rollback"
        text += f", but the disk of {self.directory} has {binary_size(self.free)} free"
        return "; ".join((text, *self.notes))


async def shortages(volumes: Directories, needs: Iterable[Need]) -> list[Shortage]:
    """Add up the needs of each disk, and return the disks that lack the space."""
    disks = dict[str, Inspection]()
    by_device = dict[str, list[Need]]()
    for need in needs:
        disk = await volumes.disks.inspect(need.directory)
        disks.setdefault(disk.mount.device, disk)
        by_device.setdefault(disk.mount.device, []).append(need)
    short = []
    for device, disk in disks.items():
        size = sum(need.size for need in by_device[device])
        duplicate = sum(need.duplicate for need in by_device[device])
        total = Shortage(
            directory=disk.path,
            device=device,
            size=size,
            duplicate=duplicate,
            way_back=sum(need.way_back for need in by_device[device]),
            free=disk.free,
            spare=int(short_below(Room(disk.size, disk.free))) if size or duplicate else 0,
        )
        if disk.size and total.missing > 0:  # Some file servers tell no size.
            short.append(total)
    return short


async def has_reflinks(volumes: Directories, volume: PersistentVolume) -> bool:
    """Return whether a local volume's snapshots share its blocks. Raises Unavailable if the volume
    or the directory of its snapshots is unusable."""
    await volumes.ensure(volume)
    disk = await volumes.inspect_directory(volumes.directory_for(volume), shared=False)
    source = await volumes.disks.inspect(await volumes.data_of(volume))
    return await _can_reflink(volumes, source, disk)


async def _can_reflink(volumes: Directories, source: Inspection, disk: Inspection) -> bool:
    """Return whether a copy of `source` in the class directory `disk` shares its blocks."""
    if not disk.marked or source.mount.device != disk.mount.device:
        return False
    features = await volumes.disks.change("probe", f"{disk.path}/{MARKER}")
    return bool(features.get("reflinks"))


async def require(
    volumes: Directories, directory: str, data: Path | int, what: str, *, trashes: bool = False
) -> int:
    """Raise NoRoom unless the disk of a class directory can take `data`: a tree on this node
    that is to be duplicated, or a number of bytes. Return how many bytes it can take.

    A disk that is short of space empties its trash early, so the command must not make it short if
    the trash has entries, or if the command itself `trashes` a volume.
    """
    disks = volumes.disks
    shared = volumes.directories().get(directory, False)
    disk = await volumes.inspect_directory(directory, shared, records=True)
    spare = SPARE_BYTES
    reason = ""
    protects_trash = trashes or any(not entry.kept for entry in volumes.bin.entries(disk))
    if protects_trash:
        threshold = int(short_below(Room(disk.size, disk.free)))
        if threshold > spare:
            spare = threshold
            reason = ", or the trash would be emptied early"
    # Some file servers tell no size.
    usable = max(0, disk.free - spare) if disk.size else sys.maxsize
    if isinstance(data, Path):
        source = await disks.inspect(str(data))
        if source.size and source.size - source.free <= usable:  # It need not be measured.
            return usable
        if await _can_reflink(volumes, source, disk):
            return usable
        data = await disks.size(data, background=False) or 0
    if data > usable:
        raise NoRoom(
            f"{what}: it needs {binary_size(data)}, but the disk of {directory} has "
            f"{binary_size(disk.free)} free, of which {binary_size(spare)} must stay free{reason}",
            hint=FREE_SPACE,
            needed=data,
            usable=usable,
        )
    return usable
