"""Keeps the files that a restore has fetched for a volume, so that a later attempt can resume.

Each has a hidden folder in a class directory, named after the volume and the backup. A backup never
changes, so neither does what belongs there. The files are in `data`, and `complete` exists only
while all of them are on the disk. `Ledger.sweep` removes the folders once the agent has run for
a day without a restore.

A rehearsal has a folder of another name, and gives way to any restore on its node.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from weakref import WeakKeyDictionary

import trio

from edgek.errors import BadRequest, Conflict, NoRoom, Unavailable
from edgek.storage.copies.ledger import COMPLETE
from edgek.storage.layout.on_disk import FREE_SPACE, MARKER
from edgek.storage.offsite.layout import DATA, NO_ROOM
from edgek.storage.volumes.volumes import NodeVolumes

_NAME = re.compile(r"\.restoring-[0-9a-f]{16}-[0-9a-f]{16}")


class _Activity:
    """The restores and the rehearsal of one node."""

    def __init__(self) -> None:
        self.restores = 0
        self.rehearsal = trio.CancelScope()
        self.has_folder = trio.Lock()  # A rehearsal holds it until its files are removed.


_activities = WeakKeyDictionary[NodeVolumes, _Activity]()


@asynccontextmanager
async def running(local: NodeVolumes) -> AsyncIterator[None]:
    """End a rehearsal, wait until its room is free, and let none begin during the block."""
    activity = _activities.setdefault(local, _Activity())
    activity.restores += 1
    try:
        activity.rehearsal.cancel()
        async with activity.has_folder:
            pass
        yield
    finally:
        activity.restores -= 1


@asynccontextmanager
async def rehearsing(local: NodeVolumes, directory: str) -> AsyncIterator[Path]:
    """Yield a path that is removed afterwards, or after a crash. Raises Conflict for a restore."""
    activity = _activities.setdefault(local, _Activity())
    folder = Path(directory, MARKER, "rehearsal")
    async with activity.has_folder:
        if not activity.restores:
            with trio.CancelScope() as activity.rehearsal:
                shared = local.directories().get(directory, False)
                await local.copies.prepare(directory, shared=shared)
                async with local.ledger.temporary(str(folder)):
                    await local.disks.remove(folder)
                    yield folder
                return
    raise Conflict("a restore is running")


def name_of(volume: str, backup: str) -> str:
    """Return the name of the hidden folder into which a volume of a backup is fetched."""
    digests = (hashlib.sha256(name.encode()).hexdigest()[:16] for name in (volume, backup))
    return "-".join((".restoring", *digests))


async def is_begun(local: NodeVolumes, directory: str, name: str) -> bool:
    """Return whether a restore has begun to fetch files into the folder `name`."""
    return (await local.disks.inspect(str(_folder(directory, name) / DATA))).mode is not None


async def is_complete(local: NodeVolumes, directory: str, name: str) -> bool:
    """Return whether a restore has fetched and synced all files of the folder `name`."""
    marker_mode = (await local.disks.inspect(str(_folder(directory, name) / COMPLETE))).mode
    return marker_mode is not None and await is_begun(local, directory, name)


async def stage(
    local: NodeVolumes, directory: str, name: str, fill: Callable[[Path], Awaitable[None]]
) -> None:
    """Have `fill` download into the staging folder `name` and sync it, unless that is done. The
    volume's download from another backup is removed first, and all if the disk is full."""
    folder = _folder(directory, name)
    await local.copies.prepare(directory, shared=local.directories().get(directory, False))
    async with running(local), local.ledger.resumable(str(folder)):
        await local.ledger.discard_unused(str(folder).rpartition("-")[0])
        if await is_complete(local, directory, name):
            return
        await local.disks.remove(folder / COMPLETE)
        try:
            await fill(folder / DATA)
        except NoRoom as error:
            raise NoRoom(error.message, hint=_room_hint(local, directory)) from None
        except Unavailable as error:
            reason = error.facts.get("restore")  # Its message may have any file's name.
            if not (reason == NO_ROOM if reason else "no space left" in error.message.lower()):
                raise
            await local.ledger.discard(str(folder))
            hint = _room_hint(local, directory)
            raise NoRoom(f"the disk of {directory} is full", hint=hint) from None
        await local.disks.change("create_host_path", str(folder / COMPLETE), file=True)


@asynccontextmanager
async def taken(local: NodeVolumes, directory: str, name: str) -> AsyncIterator[Path]:
    """Yield the directory of files that `stage` has downloaded, for the block to move away."""
    folder = _folder(directory, name)
    async with local.ledger.resumable(str(folder)):
        if not await is_complete(local, directory, name):
            raise Conflict("restore volume: its files were removed meanwhile", hint="try again")
        yield folder / DATA
        await local.ledger.discard(str(folder))


def _room_hint(local: NodeVolumes, directory: str) -> str:
    """Return advice on how to get the disk space that a restore into the directory lacks."""
    if directory in local.folders().snapshot_directories():
        return FREE_SPACE
    return (
        f"{FREE_SPACE}. A folder on another disk needs no room there once you have granted it, or "
        "granted it again: `sudo edgek host folder PATH --keep-owners`"
    )


def _folder(directory: str, name: str) -> Path:
    """Return the path of a restore's folder. Raises BadRequest for an invalid directory or name."""
    if not directory.startswith("/"):
        raise BadRequest("restore volume: the query needs an absolute directory")
    if not _NAME.fullmatch(name):
        raise BadRequest(f"restore volume: {name!r:.80} is not an unpacked volume")
    return Path(directory, MARKER, name)
