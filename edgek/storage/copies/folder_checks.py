"""Checks that a host folder and its disk can take a restore."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from edgek.api.grant import host_command
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.controllers.claims import folders
from edgek.errors import Conflict, EdgekError, FolderMissing, PathDenied, Unavailable
from edgek.host.mounts.folders import command, to_grant
from edgek.projects.spared_files import Scope
from edgek.storage.context import Context
from edgek.storage.copies.workers import Workers
from edgek.storage.layout import checks, mounts
from edgek.storage.local import disks
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed


class FolderChecks:
    def __init__(self, context: Context, volumes: Directories, workers: Workers) -> None:
        self._context = context
        self._volumes = volumes
        self._workers = workers

    async def writable_disk(self, volume: PersistentVolume) -> checks.Inspection:
        """Inspect a volume's disk. Raises Unavailable if that is unusable or not mounted."""
        if not volume.is_folder():
            return await self._volumes.inspect_directory(directory_of(volume), shared=False)
        used = volume if volume.metadata.uid in self._volumes.state.static else None
        return await self.check_disk(volume, volume.path(), used)

    async def is_removed(self, volume: PersistentVolume, *, must_return: bool) -> bool:
        """Return whether the volume is a folder that was removed from its disk.

        Raises Unavailable if a disk is missing instead, or if the folder `must_return` and edgek
        may not create it."""
        if not volume.is_folder():
            return False
        with suppress(FolderMissing):
            await self._volumes.ensure(volume)
            return False
        inspection = await self.writable_disk(volume)  # It also knows the disks that came later.
        if must_return and not inspection.writable:
            problem = f"{volume.path()} is missing, and edgek may not create it"
            raise Unavailable(problem, hint=_grant_hint(volume, volume.path()))
        return True

    def check_mounts(self, volume: PersistentVolume) -> None:
        """Raise Conflict if the volume is to be restored into a folder, and would replace a mount
        there. This needs none of the data, so it can precede the stop of the pods."""
        if not (path := volume.metadata.annotations.get(pv.INTO_FOLDER)):
            return
        parts = [Path(path, part) for part in folders.parts_of(volume)]
        for mount in disks.host_table().below(Path(path)):
            if any(map(mount.point.is_relative_to, parts)):
                forget = host_command("forget-disk", str(mount.point))
                raise Conflict(
                    f"nothing was changed, because {path} holds the mount {mount.point}",
                    hint=f"unmount it, remove its line in /etc/fstab, run `{forget}`, and repeat "
                    "this; only `edgek project restore` of a point on this host writes to it",
                )

    async def check_disk(
        self, volume: PersistentVolume, path: str, used: PersistentVolume | None
    ) -> checks.Inspection:
        """Inspect the folder's disk. Raises Unavailable if it is unusable, read-only or absent."""
        volumes = self._volumes
        grant = _grant_hint(volume, path)
        if volumes.folders().holding(Path(path)):  # Its view tells nothing of the host's disks.
            await volumes.host_disks.check(Path(path))
        try:
            inspection = await volumes.disks.inspect(volumes.reach(path))
        except Unavailable as error:
            is_denied = isinstance(error, PathDenied)
            raise Unavailable(error.message, hint=grant if is_denied else "") from error
        point = volumes.state.static[used.metadata.uid or ""]["mount"] if used else None
        if point is not None and volumes.host_disks.is_forgotten(point):
            point = None
        problem = checks.disk(inspection)
        if not problem and inspection.read_only:
            problem = checks.writing(inspection)
        if problem:
            raise Unavailable(problem)
        if point is not None and not mounts.is_mounted(inspection.tables.host, point):
            raise Unavailable(f"the disk of {path} is not mounted at {point}", hint="mount it")
        await volumes.host_disks.check(Path(path), whole=True)  # No file may end up below a disk.
        return inspection

    async def check_files(
        self,
        volume: PersistentVolume,
        path: str,
        scope: Scope,
        source: str,
        *,
        replaces: bool,
        unsaved: Sequence[str] = (),
        draft: str = "",
    ) -> None:
        """Raise Unavailable unless the files of `source` can safely be put into the folder. The
        room that a move's `draft` takes counts as free."""
        folder = await self._volumes.as_pods_see(path)
        job = jobs.CHECK(
            folder=folder,
            parts=scope.parts,
            source=source,
            replaces=replaces,
            spared=scope.spared,
            unsaved=unsaved,
            draft=draft,
        )
        target = Path(path, *scope.parts) if len(scope.parts) == 1 else path
        with advising_grant(volume, path):
            await self._workers.run(f"restore into {target}", job)

    async def check_none_open(self, path: str, scope: Scope) -> None:
        """Raise Unavailable if a program could go on writing to a file that has been replaced."""
        inspection = await self._volumes.disks.inspect(self._volumes.reach(path))
        if inspection.mount.is_remote:  # There, every file may look open.
            return
        folder = await self._volumes.as_pods_see(path)
        job = jobs.OPEN_FILES(folder=folder, parts=scope.parts, spared=scope.spared)
        found = await self._workers.query(f"look for open files in {path}", job)
        if names := listed(found):
            raise Unavailable(
                f"a program has files in {path} open for writing: {names}",
                hint="close them or move them out of the folder, and edgek goes on",
            )

    async def exists(self, folder: PersistentVolume) -> bool:
        """Return whether the folder's directory, or its one file, exists on the disk."""
        inspection = await self._volumes.disks.inspect(self._volumes.reach(folder.data_path()))
        return inspection.mode is not None


def _grant_hint(volume: PersistentVolume, path: str) -> str:
    """Return the advice to run the command that gives edgek access to the folder."""
    return f"run `{command(to_grant(volume, Path(path)), keep_owners=True)}`"


@contextmanager
def advising_grant(volume: PersistentVolume, path: str) -> Iterator[None]:
    """Add the command for a grant to the error of a worker that was denied access."""
    try:
        yield
    except EdgekError as error:
        is_in_folder = volume.is_folder() or pv.INTO_FOLDER in volume.metadata.annotations
        lacks_grant = is_in_folder and isinstance(error, PathDenied)
        hint = _grant_hint(volume, path) if lacks_grant else error.hint
        raise Unavailable(error.message, hint=hint) from error
