"""Fetches a volume from a repository. It takes no lock and writes nothing there, so the repository
may be full, locked or read-only."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

from edgek.errors import Unavailable
from edgek.storage import programs
from edgek.storage.copies import restoring
from edgek.storage.offsite import sender
from edgek.storage.offsite.sender import Access
from edgek.storage.programs import Start
from edgek.storage.volumes import room
from edgek.storage.volumes.volumes import NodeVolumes


async def fetch(
    start: Start, access: Access, local: NodeVolumes, snapshot: str, volume: str, directory: str
) -> str:
    """Stage a snapshot's files for `restoring.taken`, and return their name. Raises Unavailable."""
    restic = partial(sender.run, start, access)
    name = restoring.name_of(volume, snapshot)

    async def fill(data: Path) -> None:
        """Check the room, have restic restore the snapshot into `data`, and sync the files."""
        size = json.loads(await restic("stats", "--json", "--no-lock", snapshot))["total_size"]
        help_text = await restic("restore", "--help")
        options = ["--sparse"] if b"--sparse" in help_text else []  # since 0.15
        if b"--overwrite" not in help_text:  # Since 0.17, it fetches only what the files lack.
            await local.disks.remove(data)
        elif await restoring.is_begun(local, directory, name):
            fetched = await local.disks.size(data, background=False) or 0
            size = max(0, size - fetched)
            options.append("--verify")
        await room.require(local, directory, size, "restore the volume")
        await restic("restore", "--no-lock", *options, f"--target={data.parent}", snapshot)
        code, _, _ = await programs.run(start, ["sync", "-f", str(data)])
        if code:
            raise Unavailable(f"the volume's files could not be written to {directory}")

    await restoring.stage(local, directory, name, fill)
    return name
