"""Decides which files of a folder a restore replaces, and preserves the project's own files."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import claims
from edgek.controllers.claims import folders
from edgek.controllers.runtime.writes import with_annotations
from edgek.errors import EdgekError
from edgek.projects import spared_files
from edgek.projects.spared_files import Scope
from edgek.storage.context import Context
from edgek.storage.copies.folder_checks import advising_grant
from edgek.storage.copies.workers import Workers
from edgek.storage.local.directories import Directories
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed, lost_metadata_note, shortened


class FolderScopes:
    def __init__(self, context: Context, volumes: Directories, workers: Workers) -> None:
        self._context = context
        self._volumes = volumes
        self._workers = workers

    async def rewound_scope(
        self, volume: PersistentVolume, directory: str, points: Sequence[str] = ()
    ) -> Scope:
        """Return what a rewind replaces in a volume whose files are in `directory`. That is all of
        it, unless it is a folder or has left one. Only files that exist now are preserved.

        `points` names the restore points that the rewind goes from and to."""
        snapshot = self._context.snapshot
        claim = claims.claim_of(volume, snapshot)
        if claim is None or not (volume.is_folder() or folders.left_by(volume, snapshot)):
            return Scope([""])
        parts = folders.rewound_parts(volume, claim, snapshot, points)
        if volume.is_folder() and volume.only():
            parts = [volume.only()]
        pattern = spared_files.pattern(claim, snapshot)
        own = await self.find(pattern, directory) if pattern else []
        return spared_files.rewound(parts, own, folders.written_paths(claim, snapshot, points))

    async def scope(
        self,
        volume: PersistentVolume,
        path: str,
        parts: Sequence[str],
        source: str,
        *,
        is_rewind: bool,
    ) -> Scope:
        """Return which parts of the folder are restored, and which files are the project's own."""
        snapshot = self._context.snapshot
        claim = claims.claim_named_by(volume, snapshot)
        # If the claim was deleted meanwhile, any folder may be the root of a project.
        pattern = spared_files.pattern(claim, snapshot) if claim else spared_files.USUAL_NAMES
        if not pattern:
            return Scope(parts)
        with advising_grant(volume, path):
            own = await self.find(pattern, await self._volumes.as_pods_see(path), source)
        if not is_rewind:
            return Scope(parts, own)
        written = folders.written_paths(claim, snapshot) if claim else set()
        return spared_files.rewound(parts, own, written)

    async def spared_note(self, path: str, folder: str, source: str, scope: Scope) -> str:
        """Return a note on the preserved files that differ from those in `source`, or "". `path` is
        the name by which the owner knows the `folder`."""
        if not scope.spared:
            return ""
        job = jobs.DIFFERING(folder=folder, source=source, names=scope.spared)
        names = listed(shortened(await self._workers.query(f"compare {path}", job)))
        note = f"The project's own files in {path} were not restored, and these differ: {names}."
        return note if names else ""

    async def metadata_note(self, path: str, folder: str, source: str, scope: Scope) -> str:
        """Return a note on the files that lose metadata because they are replaced, or ""."""
        job = jobs.LOSING_METADATA(
            folder=folder, source=source, parts=scope.parts, spared=scope.spared
        )
        return lost_metadata_note(await self._workers.query(f"compare {path}", job))

    async def carry_over(self, volume: PersistentVolume, new: PersistentVolume) -> PersistentVolume:
        """Copy the files that a rewind must preserve into the rewound volume `new`, if the volume
        has left its folder. Return `new` with a note of the files that differed."""
        snapshot = self._context.snapshot
        claim = claims.claim_of(volume, snapshot)
        if claim is None or volume.is_folder() or not folders.left_by(volume, snapshot):
            return new
        present = await self._volumes.data_of(volume)
        scope = await self.rewound_scope(volume, present)
        if scope.parts == [""] and not scope.spared:
            return new
        what = "keep the project's own files"
        untouched = jobs.UNTOUCHED(folder=present, parts=scope.parts, spared=scope.spared)
        kept = await self._workers.query(what, untouched)
        if not kept:
            return new
        differing = jobs.DIFFERING(folder=present, source=new.path(), names=scope.spared)
        names = listed(shortened(await self._workers.query(what, differing)))
        await self._workers.run(what, jobs.PUT(folder=new.path(), source=present, parts=kept))
        note = f"The project's own files were not restored, and these differ: {names}."
        noted: PersistentVolume = with_annotations(new, {pv.PLACED: note if names else None})
        return noted

    async def carry_over_if_readable(
        self, claim: PersistentVolumeClaim, new: PersistentVolume
    ) -> PersistentVolume:
        """Do as `carry_over` for a recovery, which must also succeed if the present volume is
        damaged or on another node. The note then says that nothing was preserved."""
        snapshot = self._context.snapshot
        bound = claims.volumes_of(claim, snapshot)
        here = [volume for volume in bound if volume.node() == new.node()]
        if here and not folders.left_by(here[0], snapshot):
            return new
        problem = f"they are not on host {new.node()}"
        if here:
            try:
                await self._volumes.ensure(here[0])
                return await self.carry_over(here[0], new)
            except EdgekError as error:
                problem = error.message
        elif not spared_files.pattern(claim, snapshot):
            return new
        note = (
            f"The project's present files could not be spared: {problem}. "
            "Check them in the new volume; the former one was not changed."
        )
        noted: PersistentVolume = with_annotations(new, {pv.PLACED: note})
        return noted

    async def find(self, pattern: str, *directories: str) -> list[str]:
        """Return the names of the files in the directories that match the pattern."""
        job = jobs.FIND(directories=directories, pattern=pattern)
        return await self._workers.query("list the folder", job)
