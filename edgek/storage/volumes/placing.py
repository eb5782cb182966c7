"""Puts the data of an ordinary volume into a person's folder on this node.

`controllers/storage/folders.py` lists the steps. All that it must remember is in the store, and the
ordinary volume stays until the folder is complete, so it goes on after a power cut.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cache import claims
from edgek.controllers.storage import folders, placing
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.mounts.folders import command, to_grant
from edgek.storage.context import Context
from edgek.storage.copies.in_place import DENIED
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.layout import checks, mounts
from edgek.storage.volumes import room
from edgek.storage.volumes.directories import Directories, directory_of
from edgek.store.api import Write


class Placing:
    def __init__(
        self, context: Context, volumes: Directories, copies: NodeCopies, snapshots: Snapshots
    ) -> None:
        self._context, self._volumes = context, volumes
        self._copies, self._snapshots = copies, snapshots

    async def prepare(self, folder: PersistentVolume, source: str) -> None:
        """Check that the folder's files can be replaced, and copy them ahead while its pods run."""
        claim = claims.claim_of(folder, self._context.snapshot)
        parts = folders.written_parts(claim, self._context.snapshot) if claim else []
        parts = parts if parts and not folder.only() else [folder.only()]
        await self._check(folder, folder.path(), parts, source, folder)
        if await self._exists(folder):
            await self._snapshots.note(_copy_name(folder), "")
            await self._copy(folder)

    async def run(self, volume: PersistentVolume) -> None:
        """Raises an EdgekError with the remedies."""
        try:
            await self._run(volume)
        except EdgekError as error:
            keep = f"edgek annotate pv {volume.key.name} {pv.INTO_FOLDER}-"
            hints = (error.hint, f"to go on with an ordinary volume instead, run `{keep}`")
            raise Unavailable(error.message, hint="; ".join(filter(None, hints))) from error

    async def _run(self, volume: PersistentVolume) -> None:
        volumes, snapshot, name = self._volumes, self._context.snapshot, volume.key.name
        path, target = volume.metadata.annotations[pv.INTO_FOLDER], folders.target_of(volume)
        parts, source = folders.parts_of(volume), str(await volumes.ensure(volume))
        former = folders.former_of(volume, snapshot)
        # Files are the claim's only if this node has used them for it.
        used = former if former and former.metadata.uid in volumes.state.static else None

        def latest() -> PersistentVolume:
            found = snapshot.get(PersistentVolume, "", name)
            if found is None:
                raise Conflict(f"the volume {name} was deleted meanwhile")
            return found

        def begin(trashed: bool, written_at: float) -> Sequence[Write]:
            if latest().metadata.annotations.get(pv.INTO_FOLDER) != path:
                raise Conflict("its folder was changed meanwhile")
            return placing.begin(latest(), snapshot, trashed=trashed, written_at=written_at)

        await volumes.wait_stopped(volume)
        has_begun, is_moved = placing.has_begun(volume), folders.is_moved(volume)
        if not parts and (has_begun or not former or not await self._exists(former)):
            parts = [volume.metadata.annotations.get(pv.ONLY, "")]
        await self._check(volume, path, parts, source, used, replaces=has_begun)
        if parts and not has_begun:
            trashed, written_at = False, 0.0
            if used and await self._exists(used) and pv.PLACING not in used.metadata.annotations:
                if is_moved:
                    written_at = await volumes.disks.written_at(await volumes.data_of(used))
                await self._trash(used, written_at)
                trashed = True
            await self._snapshots.commit(partial(begin, trashed, written_at))
        folder = await volumes.as_pods_see(path)
        await self._copies.run("write", "put", folder=folder, parts=parts, source=source)
        await self._snapshots.commit(lambda: placing.end(latest(), target, snapshot))
        if _is_replaced(volume, self._context):
            with suppress(Unavailable):  # It then stays as an orphan.
                await volumes.disks.change(
                    "expire", directory_of(volume), entry=name, trashed=False
                )
        volumes.problems.pop(former.key.name if former else "", None)
        volumes.recheck()

    async def _check(
        self, volume: PersistentVolume, path: str, parts: Sequence[str], source: str,
        used: PersistentVolume | None, *, replaces: bool = False,
    ) -> None:  # fmt: skip
        volumes, top = self._volumes, to_grant(volume, Path(path))
        grant = f"run `{command(top, keep_owners=True)}`"
        try:
            found = await volumes.disks.inspect(volumes.reach(path))
        except Unavailable as error:
            is_denied = error.message.endswith("Permission denied")
            raise Unavailable(error.message, hint=grant if is_denied else "") from error
        point = volumes.state.static[used.metadata.uid or ""]["mount"] if used else None
        if problem := checks.disk(found) or (found.read_only and checks.writing(found)):
            raise Unavailable(problem)
        if point is not None and not mounts.is_mounted(found.tables.host, point):
            raise Unavailable(f"the disk of {path} is not mounted at {point}", hint="mount it")
        what = f"restore into {Path(path, *parts) if len(parts) == 1 else path}"
        try:
            await self._copies.run(
                what, "check", folder=await volumes.as_pods_see(path),
                parts=parts, source=source, replaces=replaces or used is not None,
            )  # fmt: skip
        except EdgekError as error:
            hint = grant if error.hint == DENIED else error.hint
            raise Unavailable(error.message, hint=hint) from error

    async def _trash(self, folder: PersistentVolume, stale_since: float) -> None:
        """Put a copy of the folder into the trash. It stays there until it is dismissed, but that
        of a stale folder only if a loss names it."""
        volumes, name = self._volumes, _copy_name(folder)
        async with self._snapshots.temporary(name):
            if not await self._copy(folder):
                hint = "stop what else uses it, such as a container of Docker's"
                raise Conflict("its files change although the pods are stopped", hint=hint)
            about = {"time": stale_since} if stale_since else {"folder": folder.data_path()}
            entry = {"entry": folders.entry_name(folder), **about}
            await self._copies.discard(name, volumes.record(folder), entry)

    async def _copy(self, folder: PersistentVolume) -> bool:
        """Return whether nothing changed meanwhile."""
        volumes, me, name = self._volumes, self._context.config.node_name, _copy_name(folder)
        if all(copy.name != name for copy in await self._copies.list()):
            data, what = Path(await volumes.data_of(folder)), "keep the folder's present files"
            await room.require(volumes, volumes.directory_for(folder), data, what, trashes=True)
        return (await self._copies.send(folder, me, name, pause=nullcontext)).atomic

    async def _exists(self, folder: PersistentVolume) -> bool:
        found = await self._volumes.disks.inspect(self._volumes.reach(folder.data_path()))
        return found.mode is not None


def _is_replaced(volume: PersistentVolume, context: Context) -> bool:
    """Return whether `placing.end` has given the claim a folder with the volume's data."""
    claim = claims.claim_named_by(volume, context.snapshot)
    bound = claims.volume_of(claim, context.snapshot) if claim else None
    moved = bound.metadata.annotations.get(pv.MOVED) if bound and bound.is_folder() else ""
    return moved == f"{volume.epoch()}-{volume.epoch() + 1}"


def _copy_name(folder: PersistentVolume) -> str:
    return f"replaced-{folder.claim_uid()}-{folder.epoch()}"
