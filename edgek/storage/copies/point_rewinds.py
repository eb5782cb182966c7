"""Rewinds this node's volumes in place to the snapshots of a restore point.

A request surveys each volume and checks its snapshot once, while the pods run. Its later steps use
those `Findings`, so nothing is walked while the pods are stopped.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.remedies import advice
from edgek.api.stored import holds
from edgek.cluster.store.api import Write
from edgek.controllers.storage import rewinds
from edgek.controllers.storage.rewinds import Rewind
from edgek.errors import EdgekError, NotFound, Unavailable
from edgek.projects.spared_files import Scope
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.damage_gate import DamageGate
from edgek.storage.copies.findings import Compared, Findings
from edgek.storage.copies.folder_checks import advising_grant
from edgek.storage.copies.folder_restore import FolderRestore
from edgek.storage.copies.holding import Holds
from edgek.storage.copies.interface import Estimate, Located, Progress, copy_name
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.point_snapshots import Points, project_of
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.local.directories import Directories
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed, lost_metadata_note, shortened
from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.storage.worker.folders.survey import Survey


@frozen
class Rewinds:
    """In all methods, `name` is that of the snapshot to go back to, and `left_out` has the
    sub-folders that stay as they are."""

    _context: Context
    _volumes: Directories
    _copies: NodeCopies
    _snapshots: Snapshots
    _folders: FolderRestore
    _ledger: Ledger
    _holds: Holds
    _damage: DamageGate
    _points: Points
    # By claim uid, until `write`: whether no pod has run since the present was saved.
    _is_just_saved: dict[str, bool] = field(factory=dict)

    # --- while the pods run --------------------------------------------------------------------

    async def survey(
        self, volume: PersistentVolume, name: str, left_out: Sequence[str], findings: Findings
    ) -> Survey:
        """Say what a rewind would cost and change. Raises EdgekError if it is impossible."""
        await self._folders.checks.writable_disk(volume)
        damaged = await self.damaged_paths(volume, name, left_out, findings)
        return await self._survey(volume, name, [*left_out, *damaged], findings)

    async def damaged_paths(
        self,
        volume: PersistentVolume,
        name: str,
        left_out: Sequence[str],
        findings: Findings,
        *,
        is_asked_by_client: bool = False,
    ) -> list[str]:
        """Do as `DamageGate.check`, but read only the files that a rewind would write. A client
        repeats its own command, and anyone else is told which one to run."""

        async def check_contents() -> None:
            with suppress(EdgekError):  # The gate explains damage, and `survey` any other failure.
                await self._folders.checks.writable_disk(volume)
                await self._survey(volume, name, left_out, findings)

        target = (await self._find(volume, name))[name]
        command = f"edgek project restore {project_of([volume])} {name}"
        return await self._damage.check(
            Path(target.generation, "data"),
            f"the point {name}",
            replaces=True,
            command="" if is_asked_by_client else command,
            findings=findings,
            check_contents=check_contents,
        )

    async def _survey(
        self, volume: PersistentVolume, name: str, left_out: Sequence[str], findings: Findings
    ) -> Survey:
        """Walk the volume, unless the request has done so. That also estimates its snapshot."""
        target = (await self._find(volume, name))[name]
        lacking = frozenset({*left_out, *target.copy.left_out})
        key = Compared(volume.claim_uid(), target.generation, lacking)
        if key in findings.surveys:
            return findings.surveys[key]
        directory = await self._points.directory(volume)
        points = (name, *rewinds.targets_since(volume, volume.epoch()))
        scope = await self._folders.scopes.rewound_scope(volume, directory, points)
        await self._spared_note(volume, target, scope, findings)
        basis = await self._points.basis(volume)
        present = key._replace(generation=basis.generation if basis else "")
        job = jobs.SURVEY(
            folder=directory,
            only=volume.only(),
            target=target.generation,
            basis=present.generation,
            parts=scope.parts,
            spared=scope.spared,
            left_out=sorted(lacking),
        )
        with advising_grant(volume, volume.path()):
            found = await self._copies.workers.query(f"restore {volume.data_path()}", job)
        findings.surveys[key] = found
        findings.estimates[present] = Estimate(**found["present"])
        return found

    async def _spared_note(
        self, volume: PersistentVolume, target: Located, scope: Scope, findings: Findings
    ) -> str:
        """Return the note on the project's own files that differ. They may be a large tree."""
        key = (target.generation, *scope.spared)
        if key not in findings.spared_notes:
            directory = await self._points.directory(volume)
            source = f"{target.generation}/data"
            note = await self._folders.scopes.spared_note(volume.path(), directory, source, scope)
            findings.spared_notes[key] = note
        return findings.spared_notes[key]

    # --- while they are stopped ----------------------------------------------------------------

    def holding(
        self, volumes: Sequence[PersistentVolume]
    ) -> AbstractAsyncContextManager[Callable[[], Awaitable[None]]]:
        """As `Holds.holding`, for a rewind. The pods of an unfinished one wait already."""
        in_use = [volume for volume in volumes if rewinds.of(volume) is None]
        return self._holds.holding(in_use, holds.Cause.REPLACEMENT)

    async def restore(
        self,
        volumes: Sequence[PersistentVolume],
        name: str,
        finish: Callable[[Sequence[PersistentVolume]], Sequence[Write]],
        *,
        saved: Mapping[str, str],
        findings: Findings,
        left_out: Mapping[str, Sequence[str]] = {},
    ) -> None:
        """Begin to rewind all the volumes or none to their snapshot `name`.

        `saved` names, by claim uid, the snapshot that must have the present files, which are
        discarded if it is "". The sub-folders that either snapshot omits stay as they are, and so
        do those in `left_out`. `finish` returns the commit that switches to the successors. The
        mover then calls `write`. Ask `survey` first whether the rewind is possible. It replaces
        an unfinished one.
        """
        keys = [copy_name(uid, used) for uid in saved for used in (name, saved[uid])]
        plans = dict[str, Rewind]()

        def begin() -> Sequence[Write]:
            """Return the commit that obliges this node to rewind the volumes."""
            snapshot = self._context.snapshot
            now = time.time()
            latest = map(self._holds.current, volumes)
            return finish([rewinds.successor(v, plans[v.key.name], snapshot, now) for v in latest])

        with self._ledger.using(*keys):
            async with self.holding(volumes) as stop:
                for volume in volumes:
                    uid = volume.claim_uid()
                    unsaved = left_out.get(uid, ())
                    plan = await self._plan(volume, name, saved[uid], unsaved, findings)
                    plans[volume.key.name] = plan
                    self._is_just_saved[uid] = saved[uid] in findings.saved
                await stop()
                await commit(self._context, begin)

    async def write(
        self, volume: PersistentVolume, progress: Callable[[Progress], Awaitable[None]]
    ) -> None:
        """Write the files of a volume whose rewind has begun. It can be repeated after a crash."""
        plan = rewinds.of(volume)
        if plan is None:
            raise Unavailable("the record of its restore is damaged", hint=rewinds.give_up(volume))
        await self._volumes.wait_stopped(volume)
        disk = await self._folders.checks.writable_disk(volume)
        stored = await self._find(volume, plan.target, plan.saved)
        abandoned = []
        for name in plan.abandoned:
            with suppress(NotFound):  # That may be why it was abandoned.
                abandoned.append((await self._find(volume, name))[name].generation)
        job = jobs.REWIND(
            folder=await self._points.directory(volume),
            only=volume.only(),
            target=stored[plan.target].generation,
            saved=stored[plan.saved].generation if plan.saved else "",
            abandoned=abandoned,
            parts=plan.parts,
            spared=plan.spared,
            left_out=plan.left_out,
            own=plan.own,
            is_remote=disk.mount.is_remote,
            # A second try finds the volume half written, so it must walk.
            is_just_saved=self._is_just_saved.pop(volume.claim_uid(), False),
        )
        with advising_grant(volume, volume.path()):
            await self._copies.workers.follow(f"write {volume.data_path()}", job, progress)
        self._damage.forget(volume.claim_uid())
        self._volumes.note_shrunk(volume)

    async def _plan(
        self,
        volume: PersistentVolume,
        name: str,
        saved: str,
        left_out: Sequence[str],
        findings: Findings,
    ) -> Rewind:
        """Decide which paths of a volume a rewind replaces."""
        stored = await self._find(volume, name, saved)
        target = stored[name]
        damaged = await self.damaged_paths(volume, name, left_out, findings)
        lacking = {*left_out, *damaged}
        for located in stored.values():
            lacking.update(located.copy.left_out)
        directory = await self._points.directory(volume)
        saved_epoch = stored[saved].copy.epoch if saved else volume.epoch()
        abandoned = rewinds.targets_since(volume, saved_epoch)
        scope = await self._folders.scopes.rewound_scope(
            volume, directory, (name, saved, *abandoned)
        )
        notes = [await self._spared_note(volume, target, scope, findings)]
        if target.copy.skipped:
            notes.append(f"The point lacks {target.copy.skipped}.")
        if target.copy.epoch and not target.copy.has_digests:
            notes.append("The point has no digests, so its contents were not compared.")
        with suppress(EdgekError):  # `write` reports what hinders the rewind.
            found = await self._survey(volume, name, [*left_out, *damaged], findings)
            notes.append(lost_metadata_note(found["losing_metadata"]))
        if not target.copy.epoch:  # A fetched replica leaves out only what was damaged.
            damaged += target.copy.left_out
        if names := listed(shortened(damaged)):
            notes.append(f"These are damaged in the point, and were not restored: {names}.")
            notes.append(f"{advice.file_from_other_copy(project_of([volume]))}.")
        return Rewind(
            target=name,
            saved=saved,
            abandoned=abandoned,
            parts=scope.parts,
            own=scope.own,
            spared=scope.spared,
            left_out=sorted(lacking),
            note=" ".join(filter(None, notes)),
        )

    async def _find(self, volume: PersistentVolume, *names: str) -> dict[str, Located]:
        """Return the named snapshots of the volume's claim, ignoring "". Raises NotFound."""
        uid = volume.claim_uid()
        keys = {name: copy_name(uid, name) for name in names if name}
        stored = await self._copies.located(self._volumes.directory_for(volume))
        if not all(key in stored for key in keys.values()):
            stored = await self._copies.located()
        for name, key in keys.items():
            self._snapshots.check_not_removing(uid, name)
            if key not in stored:
                hint = "check that its disk is mounted; `edgek volume snapshots` lists them"
                raise NotFound(
                    f"the claim has no snapshot {name} on node {volume.node()}", hint=hint
                )
        return {name: stored[key] for name, key in keys.items()}
