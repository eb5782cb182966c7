"""Restores the data of a provisioned volume into a host folder on this node.

`controllers/claims/folders.py` lists the steps. All its state is in the store, and the provisioned
volume stays until the folder is complete, so it resumes after a power cut. A replica that lies in
the folder's grant is renamed instead: see `folder_rename.py`.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

from edgek.api.grant import host_command
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import folder_restore, move
from edgek.controllers.storage.folder_restore import Findings
from edgek.errors import Conflict, EdgekError, FolderMissing, PathDenied, Unavailable
from edgek.host.mounts.folders import command, to_grant
from edgek.projects import spared_files
from edgek.projects.spared_files import Scope
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.folder_rename import FolderRename
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.layout import checks, mounts
from edgek.storage.layout.on_disk import TRASH
from edgek.storage.local import disks, room
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed, lost_metadata_note, shortened
from edgek.storage.worker.folders.late_edits import DRAFT
from edgek.util.classes import asdict, frozen

log = logging.getLogger(__name__)


@frozen
class _Plan:
    """What one attempt at a restore will do to a folder."""

    path: str  # the folder as its owner knows it
    folder: str  # where its files have the owners that pods see
    source: str  # the directory of the ordinary volume
    claim: PersistentVolumeClaim | None
    scope: Scope
    saved: PersistentVolume | None  # the former volume, if its files go to the trash
    findings: Findings


class FolderRestore:
    """Restores volumes into folders on this node, after a rewind, a recovery or a move."""

    def __init__(
        self, context: Context, volumes: Directories, copies: NodeCopies, ledger: Ledger
    ) -> None:
        self._context, self._volumes = context, volumes
        self._copies, self._ledger = copies, ledger
        self._workers = copies.workers
        self.renaming = FolderRename(context, volumes, copies.workers)

    async def prepare(self, folder: PersistentVolume, source: str) -> None:
        """Check that the folder's files can be replaced, and pre-copy them while its pods run."""
        snapshot = self._context.snapshot
        path = folder.path()
        parts = [folder.only()]
        claim = claims.claim_of(folder, snapshot)
        if claim and not folder.only():
            parts = folders.rewound_parts(folder, claim, snapshot)
        await self._check_disk(folder, path, folder)
        scope = await self._scope(folder, path, parts, source, is_rewind=True)
        await self._check_files(folder, path, scope, source, replaces=True)
        if await self._exists(folder):
            await self._ledger.note(_copy_name(folder), "")
            await self._copy(folder)

    async def check_stale(self, stale: PersistentVolume, source: str) -> None:
        """Raise EdgekError unless a stale folder can be saved, and get the files of `source`."""
        if reason := folders.why_fixed(stale, self._context.snapshot):
            raise Conflict(reason)
        path = stale.path()
        used = stale if stale.metadata.uid in self._volumes.state.static else None
        await self._check_disk(stale, path, used)
        scope = await self._scope(stale, path, [stale.only()], source, is_rewind=False)
        await self._check_files(stale, path, scope, source, replaces=used is not None)
        await self._check_none_open(path, scope)
        if used and _is_intact(used) and await self._exists(used):
            await self._require_room(used)

    async def prepare_move(self, volume: PersistentVolume, has_arrived: bool) -> None:
        """Check the folder that a project's move will fill, for a successor that is not stored yet.
        Once the first copy `has_arrived`, also do all that can be done while the pods run."""
        volumes = self._volumes
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        copy = volume.metadata.annotations[pv.FROM_COPY]
        former = folders.former_of(volume, self._context.snapshot)
        used = former if former and former.metadata.uid in volumes.state.static else None
        source = str(await self._copies.path(copy)) if has_arrived else os.devnull
        await self._check_disk(volume, path, used)
        scope = Scope(folders.parts_of(volume))
        await self._check_files(volume, path, scope, source, replaces=used is not None)
        if not has_arrived:
            claim = volume.claim_key()
            if claim and self._context.copy_images:
                await self._context.copy_images(claim.namespace)
            return
        if used and _is_intact(used) and await self._exists(used):
            await self._ledger.note(_copy_name(used), "")
            await self._copy(used)
        granted = volumes.folders().holding(Path(path))
        has_parent = granted is None or (granted.keeps_owners and granted.path != Path(path))
        if has_parent and scope.parts == [""]:
            await self._make_draft(volume, await volumes.as_pods_see(path), source)

    async def _make_draft(self, volume: PersistentVolume, folder: str, source: str) -> None:
        """Duplicate a move's data beside the folder. If that fails, the pods only wait longer."""
        copy = volume.metadata.annotations[pv.FROM_COPY]
        draft = _draft_path(folder, copy)
        await self._ledger.note(draft, move.id_in(copy))
        try:
            job = jobs.MAKE_DRAFT(folder=folder, source=source, draft=draft)
            await self._workers.run("copy a folder ahead", job)
        except EdgekError as error:
            log.warning("volumes.draft_failed folder=%s error=%s", folder, error)
            await self._ledger.discard(draft)

    async def discard_draft(self, copy: str) -> None:
        """Remove the duplicate of a move's data that was made beside the folder, if any."""
        for draft in self._drafts(copy):
            await self._ledger.discard(draft)

    def _drafts(self, copy: str) -> list[str]:
        return [key for key in self._volumes.state.snapshots if key == _draft_path(key, copy)]

    def _draft(self, volume: PersistentVolume, folder: str) -> str:
        """Return the path of the duplicate that `_make_draft` has made, or ""."""
        draft = _draft_path(folder, volume.metadata.annotations.get(pv.FROM_COPY, ""))
        return draft if draft in self._volumes.state.snapshots else ""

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
        own = await self._find(pattern, directory) if pattern else []
        return spared_files.rewound(parts, own, folders.written_paths(claim, snapshot, points))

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

    async def writable_disk(self, volume: PersistentVolume) -> checks.Inspection:
        """Inspect a volume's disk. Raises Unavailable if that is unusable or not mounted."""
        if not volume.is_folder():
            return await self._volumes.inspect_directory(directory_of(volume), shared=False)
        used = volume if volume.metadata.uid in self._volumes.state.static else None
        return await self._check_disk(volume, volume.path(), used)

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

    async def run(self, volume: PersistentVolume) -> None:
        """Restore the volume's data into its folder. Raises Unavailable with the remedies."""
        try:
            await self._restore(volume)
        except EdgekError as error:
            keep = f"edgek annotate pv {volume.key.name} {pv.INTO_FOLDER}-"
            hints = (error.hint, f"to go on with an ordinary volume instead, run `{keep}`")
            raise Unavailable(error.message, hint="; ".join(filter(None, hints))) from error

    async def _restore(self, volume: PersistentVolume) -> None:
        """Check the folder, save its present files, write the new ones, and switch the claim."""
        volumes, snapshot = self._volumes, self._context.snapshot
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        target = folders.target_of(volume)
        former = folders.former_of(volume, snapshot)
        # Files are the claim's only if this node has used them for it.
        used = former if former and former.metadata.uid in volumes.state.static else None

        await volumes.wait_stopped(volume)
        await self._check_disk(volume, path, used)
        is_renamed = await self.renaming.applies_to(volume) and await self._rename(volume, used)
        if not is_renamed:
            await self._copy_files(volume, former, used)
        await commit(
            self._context, lambda: folder_restore.end(self._latest(volume), target, snapshot)
        )

        note = folders.placed_note(volume, snapshot)
        claim = claims.claim_named_by(volume, snapshot)
        if claim and note:
            self._context.emit(claim, "Normal", "FilesDiffered", note)
        if not is_renamed:
            await self._remove_if_replaced(volume)
        elif _is_replaced(volume, self._context):
            await self.renaming.forget(volume)
        if former:
            volumes.problems.pop(former.key.name, None)
        volumes.recheck()

    async def _rename(self, volume: PersistentVolume, used: PersistentVolume | None) -> bool:
        """Rename the claim's `used` folder into the trash, and the volume into its place. Return
        False if the files must be copied."""
        if used:
            old_files = await self.renaming.trash(volume, used)
            if old_files == "Untouched":
                return False
            if not folder_restore.has_begun(volume):
                is_trashed = old_files == "Trashed"
                note = (
                    f"What {used.data_path()} held before went to the trash of host "
                    f"{used.node()}, in the entry {folders.entry_name(used)}."
                )
                findings = Findings(note=note if is_trashed else "")
                await self._commit_begin(volume, findings, is_trashed=is_trashed)
                if not await self.renaming.rename(volume):  # A copy needs the new records.
                    raise Unavailable(f"{used.data_path()} is not free yet; edgek tries again")
                return True
        return await self.renaming.rename(volume)

    async def _copy_files(
        self,
        volume: PersistentVolume,
        former: PersistentVolume | None,
        used: PersistentVolume | None,
    ) -> None:
        """Copy the folder's present files to the trash, and the volume's into the folder."""
        source = str(await self._volumes.ensure(volume))
        plan = await self._plan(volume, volume.metadata.annotations[pv.INTO_FOLDER], source, used)
        await self._check_plan(volume, plan, used)
        await self._check_none_open(plan.path, plan.scope)
        if plan.scope.parts and not folder_restore.has_begun(volume):
            await self._begin(volume, plan)
            if plan.saved:  # Its copy for the trash has taken time.
                await self._check_none_open(plan.path, plan.scope)
        await self._write_files(volume, plan, former)

    async def _plan(
        self, volume: PersistentVolume, path: str, source: str, used: PersistentVolume | None
    ) -> _Plan:
        """Decide which files the restore replaces, and whether the folder goes to the trash first.

        `used` is the folder's former volume, if this node has used that volume.
        """
        snapshot = self._context.snapshot
        folder = await self._volumes.as_pods_see(path)
        claim = claims.claim_named_by(volume, snapshot)
        parts = folders.parts_of(volume)
        scope = await self._scope(volume, path, parts, source, is_rewind=folders.is_rewind(volume))
        saved = None
        if used and _is_intact(used) and await self._exists(used):
            saved = used
        findings = Findings()
        if not folder_restore.has_begun(volume):
            findings = await self._compare(volume, scope, source, saved)
        returns_unchanged = folders.is_moved(volume) and findings.is_equal
        if returns_unchanged and claim and not folders.written_paths(claim, snapshot):
            scope = Scope([])  # This needs neither room in the trash nor the right to its files.
        return _Plan(path, folder, source, claim, scope, saved, findings)

    async def _check_plan(
        self, volume: PersistentVolume, plan: _Plan, used: PersistentVolume | None
    ) -> None:
        """Raise Unavailable if the plan cannot be carried out, or would overwrite unsaved files."""
        has_begun = folder_restore.has_begun(volume)
        replaces = has_begun or used is not None
        is_in_trash = used is not None and (has_begun or _is_intact(used))
        unsaved = []
        if replaces and not is_in_trash:  # An earlier attempt may have spared these.
            unsaved = await self._find(spared_files.USUAL_NAMES, plan.folder)
        await self._check_files(
            volume, plan.path, plan.scope, plan.source, replaces=replaces, unsaved=unsaved
        )

    async def _check_none_open(self, path: str, scope: Scope) -> None:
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

    async def _begin(self, volume: PersistentVolume, plan: _Plan) -> None:
        """Copy the folder's present files to the trash, and record that the restore has begun."""
        saved = plan.saved
        findings = plan.findings
        written_at = 0.0
        if saved and folders.is_moved(volume):
            await self._trash(saved, await self._last_write_time(saved))
            # The trash keeps an edit made during the copy only as a loss.
            written_at = await self._last_write_time(saved)
            findings = await self._compare(volume, plan.scope, plan.source, saved)
        elif saved:
            await self._trash(saved, 0.0)
        is_trashed = saved is not None
        await self._commit_begin(volume, findings, is_trashed=is_trashed, written_at=written_at)

    async def _commit_begin(
        self,
        volume: PersistentVolume,
        findings: Findings,
        *,
        is_trashed: bool,
        written_at: float = 0,
    ) -> None:
        path = volume.metadata.annotations[pv.INTO_FOLDER]

        def writes() -> Sequence[Write]:
            """Return the writes that mark the restore as begun. Raises Conflict."""
            latest = self._latest(volume)
            if latest.metadata.annotations.get(pv.INTO_FOLDER) != path:
                raise Conflict("its folder was changed meanwhile")
            return folder_restore.begin(
                latest,
                self._context.snapshot,
                trashed=is_trashed,
                written_at=written_at,
                found=findings,
            )

        await commit(self._context, writes)

    async def _write_files(
        self, volume: PersistentVolume, plan: _Plan, former: PersistentVolume | None
    ) -> None:
        """Replace the folder's files in the plan's scope with those of the volume."""
        created = volume.metadata.creation_timestamp
        draft = self._draft(volume, plan.folder) if plan.scope.parts == [""] else ""
        put = partial(jobs.PUT_DRAFT, draft=draft) if draft else jobs.PUT
        job = put(
            folder=plan.folder,
            source=plan.source,
            entries=self._trash_paths(former) if former else [],
            since=times.to_epoch(created) if created else 0,
            **asdict(plan.scope),
        )
        await self._workers.run(f"write {plan.path}", job)
        await self.discard_draft(volume.metadata.annotations[pv.FROM_COPY])

    async def _remove_if_replaced(self, volume: PersistentVolume) -> None:
        """Remove the provisioned volume's directory if its claim now has the data in a folder."""
        if _is_replaced(volume, self._context):
            with suppress(Unavailable):  # The directory then stays as an orphan.
                await self._volumes.disks.change(
                    "expire", directory_of(volume), entry=volume.key.name, trashed=False
                )

    def _latest(self, volume: PersistentVolume) -> PersistentVolume:
        """Return the volume's current version. Raises Conflict if it has been deleted."""
        latest = self._context.snapshot.get(PersistentVolume, "", volume.key.name)
        if latest is None:
            raise Conflict(f"the volume {volume.key.name} was deleted meanwhile")
        return latest

    async def _last_write_time(self, folder: PersistentVolume) -> float:
        return await self._volumes.disks.written_at(await self._volumes.data_of(folder))

    def _trash_paths(self, folder: PersistentVolume) -> list[str]:
        """Return the paths at which this node's trash may have the folder's replaced files."""
        local = (path for path, is_shared in self._volumes.directories().items() if not is_shared)
        return [f"{path}/{TRASH}/{folders.entry_name(folder)}" for path in local]

    async def _find(self, pattern: str, *directories: str) -> list[str]:
        """Return the names of the files in the directories that match the pattern."""
        job = jobs.FIND(directories=directories, pattern=pattern)
        return await self._workers.query("list the folder", job)

    async def _scope(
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
            own = await self._find(pattern, await self._volumes.as_pods_see(path), source)
        if not is_rewind:
            return Scope(parts, own)
        written = folders.written_paths(claim, snapshot) if claim else set()
        return spared_files.rewound(parts, own, written)

    async def _compare(
        self, volume: PersistentVolume, scope: Scope, source: str, saved: PersistentVolume | None
    ) -> Findings:
        """Find the differing files that are preserved, or that go to the trash with `saved`."""
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        folder = await self._volumes.as_pods_see(path)
        note = await self.metadata_note(path, folder, source, scope)
        if scope.spared or saved is None or folders.is_rewind(volume):
            spared = await self.spared_note(path, folder, source, scope)
            return Findings(note=f"{spared} {note}".strip())
        since = folder_restore.left_at(saved)
        job = jobs.COMPARE(
            folder=folder, source=source, part=saved.only(), since=since, own=scope.own
        )
        with advising_grant(volume, path):
            differences = await self._workers.query(f"compare {path}", job)
        if names := listed(differences["replaced"]):
            note = (
                f"Files in {path} that differed went to the trash of host {saved.node()}, "
                f"in the entry {folders.entry_name(saved)}: {names}. {note}"
            ).strip()
        if not folders.is_moved(volume):  # A recovery has reported its loss already.
            return Findings(note=note)
        return Findings(
            note=note,
            edited=listed(differences["edited"]),
            edited_at=differences["edited_at"],
            is_equal=differences["is_equal"],
        )

    async def _check_disk(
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

    async def _check_files(
        self,
        volume: PersistentVolume,
        path: str,
        scope: Scope,
        source: str,
        *,
        replaces: bool,
        unsaved: Sequence[str] = (),
    ) -> None:
        """Raise Unavailable unless the files of `source` can safely be put into the folder."""
        folder = await self._volumes.as_pods_see(path)
        job = jobs.CHECK(
            folder=folder,
            parts=scope.parts,
            source=source,
            replaces=replaces,
            spared=scope.spared,
            unsaved=unsaved,
            draft=self._draft(volume, folder),
        )
        target = Path(path, *scope.parts) if len(scope.parts) == 1 else path
        with advising_grant(volume, path):
            await self._workers.run(f"restore into {target}", job)

    async def _trash(self, folder: PersistentVolume, stale_since: float) -> None:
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
            await self._require_room(folder)
        return (await self._copies.send(folder, me, name, pause=nullcontext)).atomic

    async def _require_room(self, folder: PersistentVolume) -> None:
        """Raise NoRoom unless the disk of the trash can take a copy of the folder."""
        volumes = self._volumes
        data = Path(await volumes.data_of(folder))
        what = "keep the folder's present files"
        await room.require(volumes, volumes.directory_for(folder), data, what)

    async def _exists(self, folder: PersistentVolume) -> bool:
        """Return whether the folder's directory, or its one file, exists on the disk."""
        inspection = await self._volumes.disks.inspect(self._volumes.reach(folder.data_path()))
        return inspection.mode is not None


def _draft_path(folder: str, copy: str) -> str:
    """Return the path beside a folder at which a move's data is duplicated."""
    return f"{os.path.dirname(folder)}/{DRAFT}-{copy}"


def _is_intact(folder: PersistentVolume) -> bool:
    """Return whether no restore has begun to overwrite the folder."""
    return pv.PLACING not in folder.metadata.annotations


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


def _is_replaced(volume: PersistentVolume, context: Context) -> bool:
    """Return whether `folder_restore.end` has given the claim a folder with the volume's data."""
    claim = claims.claim_named_by(volume, context.snapshot)
    bound = claims.volume_of(claim, context.snapshot) if claim else None
    moved = bound.metadata.annotations.get(pv.MOVED) if bound and bound.is_folder() else ""
    return moved == f"{volume.epoch()}-{volume.epoch() + 1}"


def _copy_name(folder: PersistentVolume) -> str:
    """Return the name of the copy that saves the folder's files before a restore."""
    return f"replaced-{folder.claim_uid()}-{folder.epoch()}"
