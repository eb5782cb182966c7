"""Fetches a volume from a repository. It takes no lock and writes nothing there, so the repository
may be full, locked or read-only."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

from edgek.errors import Unavailable
from edgek.storage import programs
from edgek.storage.layout.on_disk import FREE_SPACE
from edgek.storage.offsite import layout, sender
from edgek.storage.offsite.sender import Access
from edgek.storage.programs import Start
from edgek.storage.volumes import room
from edgek.storage.volumes.volumes import NodeVolumes


@asynccontextmanager
async def fetched(
    start: Start, access: Access, local: NodeVolumes, snapshot: str, directory: str
) -> AsyncIterator[Path]:
    """Yield the volume's files, complete and synced, in a new folder of a class directory. They are
    removed unless the block moves them away. Raises Unavailable."""
    restic = partial(sender.run, start, access)
    async with local.snapshots.staging(directory) as staged:
        size = json.loads(await restic("stats", "--json", "--no-lock", snapshot))["total_size"]
        await room.require(local, directory, size, "restore the volume")
        sparse = ["--sparse"] * (b"--sparse" in await restic("restore", "--help"))  # since 0.15
        try:
            await restic("restore", "--no-lock", *sparse, f"--target={staged}", snapshot)
        except Unavailable as error:
            if "no space left" in error.message:  # It would blame the repository.
                raise Unavailable(f"the disk of {directory} is full", hint=FREE_SPACE) from None
            raise
        code, _, _ = await programs.run(start, ["sync", "-f", str(staged / layout.DATA)])
        if code:
            raise Unavailable(f"the volume's files could not be written to {directory}")
        yield staged / layout.DATA
