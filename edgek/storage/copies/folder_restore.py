"""Restores the data of a provisioned volume into a host folder on this node.

`controllers/claims/folders.py` lists the steps. All its state is in the store, and the provisioned
volume stays until the folder is complete, so it resumes after a power cut. A replica that lies in
the folder's grant is renamed instead: see `folder_rename.py`. The checks, the choice of files and
the copy for the trash are in `folder_checks.py`, `folder_scopes.py` and `folder_saving.py`.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.storage import folder_restore, move
from edgek.controllers.storage.folder_restore import Findings
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.projects import spared_files
from edgek.projects.spared_files import Scope
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.folder_checks import FolderChecks, advising_grant
from edgek.storage.copies.folder_rename import FolderRename
from edgek.storage.copies.folder_saving import FolderSaving
from edgek.storage.copies.folder_scopes import FolderScopes
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.local.directories import Directories, directory_of
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed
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
        self._saving = FolderSaving(context, volumes, copies, ledger)
        self.checks = FolderChecks(context, volumes, copies.workers)
        self.scopes = FolderScopes(context, volumes, copies.workers)
        self.renaming = FolderRename(context, volumes, copies.workers)

    async def prepare(self, folder: PersistentVolume, source: str) -> None:
        """Check that the folder's files can be replaced, and pre-copy them while its pods run."""
        snapshot = self._context.snapshot
        path = folder.path()
        parts = [folder.only()]
        claim = claims.claim_of(folder, snapshot)
        if claim and not folder.only():
            parts = folders.rewound_parts(folder, claim, snapshot)
        await self.checks.check_disk(folder, path, folder)
        scope = await self.scopes.scope(folder, path, parts, source, is_rewind=True)
        await self.checks.check_files(folder, path, scope, source, replaces=True)
        if await self.checks.exists(folder):
            await self._saving.copy_ahead(folder)

    async def check_stale(self, stale: PersistentVolume, source: str) -> None:
        """Raise EdgekError unless a stale folder can be saved, and get the files of `source`."""
        if reason := folders.why_fixed(stale, self._context.snapshot):
            raise Conflict(reason)
        path = stale.path()
        used = stale if stale.metadata.uid in self._volumes.state.static else None
        await self.checks.check_disk(stale, path, used)
        scope = await self.scopes.scope(stale, path, [stale.only()], source, is_rewind=False)
        await self.checks.check_files(stale, path, scope, source, replaces=used is not None)
        await self.checks.check_none_open(path, scope)
        if used and _is_intact(used) and await self.checks.exists(used):
            await self._saving.require_room(used)

    async def prepare_move(self, volume: PersistentVolume, has_arrived: bool) -> None:
        """Check the folder that a project's move will fill, for a successor that is not stored yet.
        Once the first copy `has_arrived`, also do all that can be done while the pods run."""
        volumes = self._volumes
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        copy = volume.metadata.annotations[pv.FROM_COPY]
        former = folders.former_of(volume, self._context.snapshot)
        used = former if former and former.metadata.uid in volumes.state.static else None
        source = str(await self._copies.path(copy)) if has_arrived else os.devnull
        await self.checks.check_disk(volume, path, used)
        scope = Scope(folders.parts_of(volume))
        draft = self._draft(volume, await volumes.as_pods_see(path))
        await self.checks.check_files(
            volume, path, scope, source, replaces=used is not None, draft=draft
        )
        if not has_arrived:
            claim = volume.claim_key()
            if claim and self._context.copy_images:
                await self._context.copy_images(claim.namespace)
            return
        if used and _is_intact(used) and await self.checks.exists(used):
            await self._saving.copy_ahead(used)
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
        await self.checks.check_disk(volume, path, used)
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
        await self.checks.check_none_open(plan.path, plan.scope)
        if plan.scope.parts and not folder_restore.has_begun(volume):
            await self._begin(volume, plan)
            if plan.saved:  # Its copy for the trash has taken time.
                await self.checks.check_none_open(plan.path, plan.scope)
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
        scope = await self.scopes.scope(
            volume, path, parts, source, is_rewind=folders.is_rewind(volume)
        )
        saved = None
        if used and _is_intact(used) and await self.checks.exists(used):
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
            unsaved = await self.scopes.find(spared_files.USUAL_NAMES, plan.folder)
        draft = self._draft(volume, plan.folder)
        await self.checks.check_files(
            volume,
            plan.path,
            plan.scope,
            plan.source,
            replaces=replaces,
            unsaved=unsaved,
            draft=draft,
        )

    async def _begin(self, volume: PersistentVolume, plan: _Plan) -> None:
        """Copy the folder's present files to the trash, and record that the restore has begun."""
        saved = plan.saved
        findings = plan.findings
        written_at = 0.0
        if saved and folders.is_moved(volume):
            await self._saving.trash(saved, await self._last_write_time(saved))
            # The trash keeps an edit made during the copy only as a loss.
            written_at = await self._last_write_time(saved)
            findings = await self._compare(volume, plan.scope, plan.source, saved)
        elif saved:
            await self._saving.trash(saved, 0.0)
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
            entries=self._saving.trash_paths(former) if former else [],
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
            raise Conflict(f"{volume.title()} was deleted meanwhile")
        return latest

    async def _last_write_time(self, folder: PersistentVolume) -> float:
        return await self._volumes.disks.written_at(await self._volumes.data_of(folder))

    async def _compare(
        self, volume: PersistentVolume, scope: Scope, source: str, saved: PersistentVolume | None
    ) -> Findings:
        """Find the differing files that are preserved, or that go to the trash with `saved`."""
        path = volume.metadata.annotations[pv.INTO_FOLDER]
        folder = await self._volumes.as_pods_see(path)
        note = await self.scopes.metadata_note(path, folder, source, scope)
        if scope.spared or saved is None or folders.is_rewind(volume):
            spared = await self.scopes.spared_note(path, folder, source, scope)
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


def _draft_path(folder: str, copy: str) -> str:
    """Return the path beside a folder at which a move's data is duplicated."""
    return f"{os.path.dirname(folder)}/{DRAFT}-{copy}"


def _is_intact(folder: PersistentVolume) -> bool:
    """Return whether no restore has begun to overwrite the folder."""
    return pv.PLACING not in folder.metadata.annotations


def _is_replaced(volume: PersistentVolume, context: Context) -> bool:
    """Return whether `folder_restore.end` has given the claim a folder with the volume's data."""
    claim = claims.claim_named_by(volume, context.snapshot)
    bound = claims.volume_of(claim, context.snapshot) if claim else None
    moved = bound.metadata.annotations.get(pv.MOVED) if bound and bound.is_folder() else ""
    return moved == f"{volume.epoch()}-{volume.epoch() + 1}"
