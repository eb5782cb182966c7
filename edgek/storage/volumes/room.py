"""The check for disk space that precedes every command which duplicates or brings in data."""

from __future__ import annotations

import sys
from pathlib import Path

from edgek.errors import Unavailable
from edgek.node.disk import Room, short_below
from edgek.storage.layout.on_disk import FREE_SPACE, MARKER, SPARE_BYTES
from edgek.storage.volumes.directories import Directories
from edgek.util.humanize import binary_size


async def require(
    volumes: Directories, directory: str, data: Path | int, what: str, *, trashes: bool = False
) -> int:
    """Raise Unavailable unless the disk of a class directory can take `data`: a tree on this node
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
        is_same_disk = disk.marked and source.mount.device == disk.mount.device
        if is_same_disk and (await disks.change("probe", f"{directory}/{MARKER}")).get("reflinks"):
            return usable
        data = await disks.size(data, background=False) or 0
    if data > usable:
        raise Unavailable(
            f"{what}: it needs {binary_size(data)}, but the disk of {directory} has "
            f"{binary_size(disk.free)} free, of which {binary_size(spare)} must stay free{reason}",
            hint=FREE_SPACE,
        )
    return usable
