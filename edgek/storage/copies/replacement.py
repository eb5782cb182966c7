"""Replaces the data of claims by a restore or an import: each claim is switched to a new volume."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import trio
from attrs import evolve

from edgek.api.kinds.persistentvolume import INTO_FOLDER, PersistentVolume
from edgek.api.stored import holds
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.storage import move, switch
from edgek.errors import EdgekError, Unavailable
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.damage_gate import DamageGate
from edgek.storage.copies.folder_restore import FolderRestore
from edgek.storage.copies.holding import Holds
from edgek.storage.copies.interface import copy_name
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.layout import records
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs
from edgek.util.classes import frozen

Fill = Callable[[PersistentVolume], Awaitable[None]]


@frozen
class Replacement:
    _context: Context
    _volumes: Directories
    _copies: NodeCopies
    _ledger: Ledger
    _holds: Holds
    _snapshots: Snapshots
    _damage: DamageGate
    _folder_restore: FolderRestore

    async def replace(self, volume: PersistentVolume, fill: Fill) -> None:
        """Switch the claim to a new volume, whose directory `fill` makes while the pods still run.
        The old volume goes to the trash. After a failure the new directory is removed, so `fill`
        must not move the only copy of anything there."""
        await self.replace_all(
            [volume], fill, lambda new: switch.switch(new, self._context.snapshot, keep=False)
        )

    async def restore_all(
        self,
        volumes: Sequence[PersistentVolume],
        names: Mapping[str, str],
        finish: Callable[[Sequence[PersistentVolume]], Sequence[Write]],
    ) -> None:
        """As `replace_all`, with the data of snapshots. `names` has them by their claims' uids."""
        spared = dict[str, Sequence[str]]()

        async def fill(new: PersistentVolume) -> None:
            key = copy_name(new.claim_uid(), names[new.claim_uid()])
            await self._copies.activate(key, new, keep=True, trashes=True)

        async with AsyncExitStack() as stack:
            for volume in volumes:
                uid = volume.claim_uid()
                copy = await stack.enter_async_context(self._snapshots.opened(uid, names[uid]))
                data = await self._copies.path(copy.name)
                claim = volume.claim_key() or volume.key
                command = f"edgek volume recover {claim.namespace}/{claim.name} --from {names[uid]}"
                what = f"the snapshot {names[uid]}"
                spared[uid] = await self._damage.check(data, what, replaces=True, command=command)
            await self.replace_all(volumes, fill, finish, spared)
        for uid in spared:
            self._damage.forget(uid)

    async def replace_all(
        self,
        volumes: Sequence[PersistentVolume],
        fill: Fill,
        finish: Callable[[Sequence[PersistentVolume]], Sequence[Write]],
        spared: Mapping[str, Sequence[str]] = {},
    ) -> None:
        """Replace the data of all the volumes or of none, as `replace` does for one volume.
        `finish` returns the commit that switches to the successors. The files at the paths in
        `spared`, by claim uid, stay as they are."""
        me = self._context.config.node_name
        snapshot = self._context.snapshot
        async with self._holds.holding(volumes, holds.Cause.REPLACEMENT) as stop:
            successors = []
            for volume in volumes:
                home = self._volumes.beside(volume.path())
                new = switch.successor(volume, me, snapshot, home=home)
                successors.append(_with_unique_name(new))
            try:
                for volume, new in zip(volumes, successors, strict=True):
                    with trio.CancelScope(shield=True):
                        await fill(new)
                    if volume.is_folder():
                        await self._folder_restore.prepare(volume, new.path())
                await stop()
                for volume, new in zip(volumes, successors, strict=True):
                    await self.keep_live(volume, spared.get(volume.claim_uid(), ()), new.path())
                pairs = zip(volumes, successors, strict=True)
                successors = [
                    await self._folder_restore.scopes.carry_over(volume, new)
                    for volume, new in pairs
                ]
            except BaseException:
                with trio.CancelScope(shield=True), suppress(EdgekError):
                    await self._holds.release(volumes)
                    for new in successors:
                        await self._ledger.remove(f"{directory_of(new)}/{new.key.name}")
                        await self._ledger.remove(
                            f"{directory_of(new)}/{MARKER}/{new.key.name}.json"
                        )
                raise
            await commit(self._context, lambda: finish(successors))
        await self._wait_placed([new.key.name for new in successors])

    async def keep_live(self, volume: PersistentVolume, paths: Sequence[str], new: str) -> None:
        """Copy the volume's files at these paths over the damaged ones in the directory `new`."""
        if paths:
            what = "keep the present files"
            live = await self._volumes.source_of(volume)
            workers = self._copies.workers
            parts = await workers.query(what, jobs.PRESENT(folder=live, paths=paths))
            await workers.run(what, jobs.PUT(folder=new, source=live, parts=parts))

    async def place(self, staged: Path, volume: PersistentVolume) -> None:
        """Move a staged directory into place for a volume that is not in the store yet."""
        directory = directory_of(volume)
        await self._volumes.disks.change(
            "restore",
            directory,
            entry=str(staged.relative_to(directory)),
            trashed=False,
            name=volume.metadata.name,
            record=records.record(volume, None),
        )

    async def _wait_placed(self, names: Sequence[str]) -> None:
        """Wait until the volumes that belong in a folder have reached it. Raises Unavailable."""
        snapshot = self._context.snapshot
        with self._context.cache.changes((PersistentVolume,)) as changes:
            for name in names:
                while True:
                    new = snapshot.get(PersistentVolume, "", name)
                    if new is None or INTO_FOLDER not in new.metadata.annotations:
                        break
                    if not claims.claim_of(new, snapshot):
                        break
                    text, is_stalled = move.state(new, snapshot)
                    if is_stalled:
                        raise Unavailable(f"the claim's pods wait, because {text}")
                    await changes.wait()


def _with_unique_name(volume: PersistentVolume) -> PersistentVolume:
    """Return the volume with a random suffix on its name and its directory.

    An earlier attempt or a move may have left other data under the successor's name.
    """
    name = f"{volume.metadata.name[: NAME_CHARS_MAX - 5].rstrip('-.')}-{os.urandom(2).hex()}"
    source = HostPathVolumeSource(path=f"{directory_of(volume)}/{name}", type="")
    spec = evolve(volume.spec, host_path=source)
    return evolve(volume, metadata=evolve(volume.metadata, name=name), spec=spec)
