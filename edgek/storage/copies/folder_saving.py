"""Copies a host folder's files to the trash, before a restore overwrites them."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.controllers.claims import folders
from edgek.errors import Conflict
from edgek.storage.context import Context
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.local import room
from edgek.storage.local.directories import Directories


class FolderSaving:
    def __init__(
        self, context: Context, volumes: Directories, copies: NodeCopies, ledger: Ledger
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._copies = copies
        self._ledger = ledger

    async def copy_ahead(self, folder: PersistentVolume) -> None:
        """Copy the folder while pods still run, so that `trash` copies only the later changes."""
        await self._ledger.note(_copy_name(folder), "")
        await self._copy(folder)

    async def trash(self, folder: PersistentVolume, stale_since: float) -> None:
        """Copy a host folder's files to the trash before a restore overwrites them. The entry stays
        until it is dismissed, but with `stale_since` only if a report of lost writes names it."""
        volumes = self._volumes
        name = _copy_name(folder)
        async with self._ledger.temporary(name):
            if not await self._copy(folder):
                hint = "stop what else uses it, such as a container of Docker's"
                raise Conflict("its files change although the pods are stopped", hint=hint)
            about = {"time": stale_since} if stale_since else {"folder": folder.data_path()}
            entry = {"entry": folders.entry_name(folder), **about}
            await self._copies.discard(name, volumes.record(folder), entry)

    async def _copy(self, folder: PersistentVolume) -> bool:
        """Make or renew the local copy of the folder that will go to the trash. Return whether no
        file changed meanwhile."""
        me = self._context.config.node_name
        name = _copy_name(folder)
        if all(copy.name != name for copy in await self._copies.list()):
            await self.require_room(folder)
        return (await self._copies.send(folder, me, name, pause=nullcontext)).atomic

    async def require_room(self, folder: PersistentVolume) -> None:
        """Raise NoRoom unless the disk of the trash can take a copy of the folder."""
        volumes = self._volumes
        data = Path(await volumes.data_of(folder))
        what = "keep the folder's present files"
        await room.require(volumes, volumes.directory_for(folder), data, what)

    def trash_paths(self, folder: PersistentVolume) -> list[str]:
        """Return the paths at which this node's trash may have the folder's replaced files."""
        local = (path for path, is_shared in self._volumes.directories().items() if not is_shared)
        return [f"{path}/{TRASH}/{folders.entry_name(folder)}" for path in local]


def _copy_name(folder: PersistentVolume) -> str:
    """Return the name of the copy that saves the folder's files before a restore."""
    return f"replaced-{folder.claim_uid()}-{folder.epoch()}"
