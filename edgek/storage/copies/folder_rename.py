"""Makes a replica that lies in its folder's grant that folder, without a copy.

    1. `CopyStore.activate` renames the replica to a volume in the same directory.
    2. If the claim has left a stale folder there, that is renamed into the trash, and
       `folder_restore.begin` is committed.
    3. The volume is renamed to the folder.
    4. `FolderRestore` commits `folder_restore.end`, and the pods start.

Each step can be repeated after a power cut. Where a rename fails, `FolderRestore` copies instead.
"""

from __future__ import annotations

import stat
import time
from contextlib import suppress
from pathlib import Path

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import claims
from edgek.controllers.claims import folders, replicas
from edgek.controllers.storage import retention
from edgek.errors import Unavailable
from edgek.host.mounts.folders import REPLICAS_LEVEL, Folder
from edgek.projects import spared_files
from edgek.storage.context import Context
from edgek.storage.copies.workers import Workers
from edgek.storage.layout import records
from edgek.storage.local import disks
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.renaming import OldFiles, note_path


def directory_for(claim: PersistentVolumeClaim, volumes: Directories) -> str:
    """Return the replica directory from which one rename makes the claim's folder, or ""."""
    path = Path(claim.folder())
    granted = volumes.folders().holding(path)
    if granted is None or not granted.has_replicas or granted.path == path:
        return ""
    if spared_files.why_never_renamed(claim):
        return ""
    return "" if disks.host_table().has_mount_near(path, granted.path) else granted.replicas()


def directory_for_new(claim_uid: str, volumes: Directories, context: Context) -> str:
    """Return the replica directory in which a claim's replica is to be stored, or ""."""
    if not volumes.folders().replica_directories() or context.store.level < REPLICAS_LEVEL:
        return ""
    claim = retention.claim_with(claim_uid, context.snapshot)
    return directory_for(claim, volumes) if claim else ""


class FolderRename:
    def __init__(self, context: Context, volumes: Directories, workers: Workers) -> None:
        self._context = context
        self._volumes = volumes
        self._workers = workers

    async def is_free(self, claim: PersistentVolumeClaim) -> bool:
        """Return whether a failover can fill the claim's folder here without a person: a grant
        keeps its owners, and it is absent, empty or the claim's own stale folder."""
        volumes, snapshot = self._volumes, self._context.snapshot
        path = claim.folder()
        if not volumes.folders().keeps_owners(Path(path)):
            return False
        try:
            await volumes.host_disks.check(Path(path), whole=True)
            found = await volumes.disks.inspect(volumes.reach(path))
            if found.read_only or found.resolved[found.path] != found.path:
                return False
            if disks.host_table().below(Path(path)):
                return False
            for old in folders.stale(claim, snapshot):
                if old.data_path() == path and old.metadata.uid in volumes.state.static:
                    return not folders.why_fixed(old, snapshot)
            if found.mode is None:
                return True
            return stat.S_ISDIR(found.mode) and await volumes.disks.change("is_empty", found.path)
        except Unavailable:
            return False

    async def has_begun(self, volume: PersistentVolume) -> bool:
        """Return whether the volume's directory may have been renamed to its folder."""
        if self._grant_of(volume) is None:
            return False
        note = note_path(directory_of(volume), volume.key.name)
        return (await self._volumes.disks.inspect(note)).mode is not None

    async def applies_to(self, volume: PersistentVolume) -> bool:
        """Return whether the volume is a former replica that one rename makes its folder."""
        snapshot = self._context.snapshot
        if self._grant_of(volume) is None:
            return False
        claim = claims.claim_named_by(volume, snapshot)
        is_own = claim is not None and claim.folder() == folders.target_of(volume)
        if claim and is_own and directory_for(claim, self._volumes):
            return True
        return await self.has_begun(volume)

    async def trash(self, volume: PersistentVolume, stale: PersistentVolume) -> OldFiles:
        """Rename the `stale` folder whose place the volume takes into the trash."""
        directory = directory_of(volume)
        former = self._volumes.record(stale)
        record = records.of_copy(former, directory, stale.node(), stale.epoch())
        job = jobs.TRASH_FOLDER(
            directory=directory,
            name=volume.key.name,
            entry=folders.entry_name(stale),
            record=record | {"folder": stale.data_path(), "time": time.time()},
            **self._place_of(volume),
        )
        return await self._workers.query(f"move {stale.data_path()} to the trash", job)

    async def rename(self, volume: PersistentVolume) -> bool:
        """Make the volume's directory its folder. Return False if only a copy can do that."""
        job = jobs.INTO_FOLDER(
            directory=directory_of(volume), name=volume.key.name, **self._place_of(volume)
        )
        return await self._workers.query(f"rename a replica to {folders.target_of(volume)}", job)

    async def forget(self, volume: PersistentVolume) -> None:
        """Remove the records of a volume whose claim has the folder now."""
        job = jobs.FORGET_RENAMED(directory=directory_of(volume), name=volume.key.name)
        with suppress(Unavailable):  # Records without a directory are ignored.
            await self._workers.run(f"remove the records of {volume.key.name}", job)

    def _grant_of(self, volume: PersistentVolume) -> Folder | None:
        """Return the grant that holds both a failed-over volume and the folder that it is for."""
        marks = volume.metadata.annotations
        if pv.INTO_FOLDER not in marks or folders.parts_of(volume) != [""]:
            return None
        if not marks.get(pv.FROM_COPY, "").startswith(replicas.PREFIX):
            return None
        target = Path(folders.target_of(volume))
        granted = self._volumes.folders().holding(target)
        if granted and granted.path != target and granted.replicas() == directory_of(volume):
            return granted
        return None

    def _place_of(self, volume: PersistentVolume) -> dict[str, str]:
        """Return the view and the path in it, which tell a worker where the volume's folder is."""
        granted = self._grant_of(volume)
        if granted is None:
            raise Unavailable(f"the grant of {folders.target_of(volume)} was just revoked")
        part = Path(folders.target_of(volume)).relative_to(granted.path)
        return {"view": str(granted.view(0)), "part": str(part)}
