"""Takes this node's snapshots of a restore point at one instant, and rewinds volumes to them.

These snapshots share files, and are taken only for a project with a ProjectHistory.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, suppress
from functools import partial
from math import inf
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.api.stored import holds
from edgek.cluster.store.api import Write
from edgek.controllers.storage import rewinds
from edgek.controllers.storage.rewinds import Rewind
from edgek.errors import Conflict, EdgekError, NotFound, Unavailable
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies import together
from edgek.storage.copies.damage_gate import DamageGate
from edgek.storage.copies.folder_restore import FolderRestore, advising_grant
from edgek.storage.copies.freeze import freeze_project
from edgek.storage.copies.holding import Holds
from edgek.storage.copies.interface import Copy, Estimate, Located, Pause, Progress, copy_name
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.copies.together import LastPasses
from edgek.storage.local.directories import STOPPED_POLL_S, Directories
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.differences import listed, shortened
from edgek.storage.worker.folders.sub_folders import Folder
from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.api.answers.projects import FileChanges

log = logging.getLogger(__name__)

# If the last passes take longer, the pods are stopped instead. That repeats the passes, so it
# lengthens the outage, and a slow disk needs half a minute just to read an open database.
FREEZE_S = 120.0
FRESH_S = 5.0  # A rewind that begins later after its snapshot of the present walks the volume.

Record = Callable[[Mapping[str, Copy]], Sequence[Write]]  # gets the snapshots by claim uid


@frozen(kw_only=True)
class _Taking:
    """The state of one call of `Points.take`. The mappings are by claim uid."""

    volumes: Sequence[PersistentVolume]
    name: str
    record: Record
    left_out: Mapping[str, Sequence[str]]
    show: Callable[[Progress], None]
    copies: dict[str, Copy] = field(factory=dict)
    progress: dict[str, Progress] = field(factory=dict)

    def advance(self, uid: str, progress: Progress) -> None:
        """Note the progress of one volume, and show the sum of all."""
        self.progress[uid] = progress
        done = sum(part.done_bytes for part in self.progress.values())
        total = sum(part.total_bytes for part in self.progress.values())
        self.show(Progress(phase=progress.phase, done_bytes=done, total_bytes=total))


@frozen
class Points:
    _context: Context
    _volumes: Directories
    _copies: NodeCopies
    _snapshots: Snapshots
    _folders: FolderRestore
    _ledger: Ledger
    _holds: Holds
    _damage: DamageGate
    _fresh_until: dict[str, float] = field(factory=dict)  # by the name of a snapshot's copy

    # --- taking --------------------------------------------------------------------------------

    async def take(
        self,
        volumes: Sequence[PersistentVolume],
        name: str,
        record: Record,
        *,
        stops: Callable[[Pod], bool] | None = None,
        left_out: Mapping[str, Sequence[str]] = {},
        progress: Callable[[Progress], None] = lambda _: None,
        precedes_rewind: bool = False,
    ) -> None:
        """Take or renew the snapshot `name` of some volumes of one project, all at one instant.

        The pods that `stops` selects are stopped for it, and the project's others are frozen. If
        that fails, or without `stops`, all pods of the volumes are stopped. `record` is committed
        before pods start again. It may raise to give up, and is also called without snapshots
        before anything stops. `left_out` has sub-folders by claim uid. With `precedes_rewind`, the
        caller keeps the pods stopped until `write`.
        """
        taking = _Taking(
            volumes=volumes, name=name, record=record, left_out=left_out, show=progress
        )
        keys = {volume.claim_uid(): copy_name(volume.claim_uid(), name) for volume in volumes}
        with self._ledger.using(*keys.values()):
            async with self._holds.holding(volumes, holds.Cause.SNAPSHOT) as stop_all:
                try:
                    for key in keys.values():
                        await self._ledger.note(key, "")
                    await self._copy_at_one_instant(taking, stops, stop_all)
                    for uid, key in keys.items():
                        if precedes_rewind:
                            self._fresh_until[key] = trio.current_time() + FRESH_S
                        await self._ledger.note(key, uid)
                    await commit(self._context, lambda: record(taking.copies))
                except EdgekError:
                    for key in keys.values():
                        await self._ledger.discard(key)
                    raise
                finally:
                    self._volumes.stopped_for_point.pop(_namespace(volumes), None)
                    self._context.pods.wake()

    async def _copy_at_one_instant(
        self,
        taking: _Taking,
        stops: Callable[[Pod], bool] | None,
        stop_all: Callable[[], Awaitable[None]],
    ) -> None:
        """Copy the volumes in rounds, until nothing was written during a round's last passes."""
        is_first_round = True
        has_stopped_all = False

        async def pause(passes: LastPasses) -> bool:
            """Run the last passes in the mildest pause that has not failed yet."""
            nonlocal stops, has_stopped_all
            taking.record({})
            if stops is not None:
                await self._stop(_namespace(taking.volumes), stops)
                stops = None
                return await self._run_frozen(taking.volumes, passes)
            has_stopped_all = True
            await stop_all()
            await passes.run()
            self._holds.check_held(taking.volumes)
            return True

        transfers = [partial(self._send, taking, volume) for volume in taking.volumes]
        while not has_stopped_all:
            was_still = await together.copy(transfers, pause, keeps_fresh=is_first_round)
            if was_still and all(copy.atomic for copy in taking.copies.values()):
                return
            is_first_round = False
        hint = "stop what else writes there, or leave that sub-folder out"
        raise Conflict("its files changed although its pods were stopped", hint=hint)

    async def _send(self, taking: _Taking, volume: PersistentVolume, pause: Pause) -> None:
        """Make or renew the snapshot of one volume."""
        uid = volume.claim_uid()
        basis = taking.copies.get(uid)  # That of an earlier round is renewed in place.
        if basis is None and (located := await self._basis(volume)):
            basis = located.copy
        copy = await self._copies.send(
            volume,
            self._context.config.node_name,
            copy_name(uid, taking.name),
            pause=pause,
            progress=partial(taking.advance, uid),
            basis=basis.name if basis else "",
            left_out=taking.left_out.get(uid, ()),
        )
        taking.copies[uid] = together.after(taking.copies.get(uid), copy)

    async def _basis(self, volume: PersistentVolume) -> Located | None:
        """Return the claim's newest snapshot with which a new one can share files, if any.

        After a rewind, the snapshot that was restored is more like the volume than the newest.
        One that was fetched from elsewhere has no epoch, and its listing is not of this volume.
        """
        nearby = await self._copies.located(self._volumes.directory_for(volume))
        uid = volume.claim_uid()
        copies = (located.copy for located in nearby.values() if located.copy.epoch)
        kept = [copy for copy in copies if copy.claim_uid == uid and self._snapshots.is_kept(copy)]
        newest = max(kept, key=lambda copy: (copy.epoch, copy.taken_at), default=None)
        if newest is None:
            return None
        restored = copy_name(uid, rewinds.last_target(volume))
        if newest.epoch < volume.epoch() and any(copy.name == restored for copy in kept):
            return nearby[restored]
        return nearby[newest.name]

    async def _stop(self, namespace: str, stops: Callable[[Pod], bool]) -> None:
        """Stop the selected pods of a project until the end of `take`, and wait for that."""
        pods = self._context.pods
        self._volumes.stopped_for_point[namespace] = stops
        await pods.adopted.wait()
        pods.wake()
        while any(map(stops, pods.active_in(namespace))):  # noqa: ASYNC110
            await trio.sleep(STOPPED_POLL_S)

    async def _run_frozen(self, volumes: Sequence[PersistentVolume], passes: LastPasses) -> bool:
        """Run the last passes with the project frozen, and return whether the freeze lasted."""
        namespace = _namespace(volumes)
        try:
            async with freeze_project(self._context, namespace, FREEZE_S, is_update=True):
                await passes.run()
        except Unavailable as error:
            log.info("volumes.freeze_given_up project=%s error=%s", namespace, error.message)
            return False
        return True

    async def bytes_to_take(
        self, volume: PersistentVolume, left_out: Sequence[str] = ()
    ) -> Estimate:
        """Estimate what the volume's snapshot in a new restore point would write."""
        await self._volumes.ensure(volume)
        basis = await self._basis(volume)
        job = jobs.SNAPSHOT_COST(
            folder=await self._directory(volume),
            only=volume.only(),
            basis=basis.generation if basis else "",
            left_out=left_out,
        )
        cost = await self._copies.workers.query(f"measure the volume {volume.key.name}", job)
        return Estimate(**cost)

    async def sub_folders(self, volume: PersistentVolume, left_out: Sequence[str]) -> list[Folder]:
        """Return the volume's largest folders, without those that are left out."""
        what = f"measure the volume {volume.key.name}"
        job = jobs.SUB_FOLDERS(folder=await self._directory(volume), left_out=left_out)
        return await self._copies.workers.query(what, job)

    async def unportable(self, volume: PersistentVolume) -> str:
        """Describe the volume's metadata that no copy can have, or return ""."""
        what = f"examine the volume {volume.key.name}"
        job = jobs.UNPORTABLE(folder=await self._directory(volume), only=volume.only())
        return await self._copies.workers.query(what, job)

    # --- rewinding -----------------------------------------------------------------------------

    async def bytes_to_restore(
        self, volume: PersistentVolume, name: str, left_out: Sequence[str] = ()
    ) -> Estimate:
        """Estimate what a rewind to the snapshot `name` would write. Raises if it is impossible."""
        return Estimate(**await self._compare(jobs.REWIND_COST, volume, name, left_out))

    async def changes(
        self, volume: PersistentVolume, name: str, left_out: Sequence[str]
    ) -> FileChanges:
        """Count the files that a rewind to the snapshot `name` would change."""
        return cast("FileChanges", await self._compare(jobs.REWIND_CHANGES, volume, name, left_out))

    async def _compare(
        self, job: jobs.Job[..., Any], volume: PersistentVolume, name: str, left_out: Sequence[str]
    ) -> Any:
        await self._folders.writable_disk(volume)
        stored = await self._find(volume, name)
        call = job(
            **await self._job(volume, await self._plan(volume, name, "", left_out, stored), stored)
        )
        with advising_grant(volume, volume.path()):
            return await self._copies.workers.query(f"restore {volume.data_path()}", call)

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
        left_out: Mapping[str, Sequence[str]] = {},
    ) -> None:
        """Begin to rewind all the volumes or none to their snapshot `name`.

        `saved` names, by claim uid, the snapshot that must have the present files, which are
        discarded if it is "". The sub-folders that either snapshot omits stay as they are, and so
        do those in `left_out`. `finish` returns the commit that switches to the successors. The
        mover then calls `write`. Ask `bytes_to_restore` first whether the rewind is possible. It
        replaces an unfinished one.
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
                    present = saved[volume.claim_uid()]
                    unsaved = left_out.get(volume.claim_uid(), ())
                    stored = await self._find(volume, name, present)
                    plan = await self._plan(volume, name, present, unsaved, stored)
                    plans[volume.key.name] = plan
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
        is_remote = (await self._folders.writable_disk(volume)).mount.is_remote
        stored = await self._find(volume, plan.target, plan.saved)
        job = await self._job(volume, plan, stored)
        job |= {"saved": stored[plan.saved].generation if plan.saved else "", "own": plan.own}
        fresh_until = self._fresh_until.pop(copy_name(volume.claim_uid(), plan.saved), -inf)
        job["is_just_saved"] = trio.current_time() < fresh_until
        job["abandoned"] = []
        for name in plan.abandoned:
            with suppress(NotFound):  # That may be why it was abandoned.
                job["abandoned"].append((await self._find(volume, name))[name].generation)
        with advising_grant(volume, volume.path()):
            await self._copies.workers.follow(
                f"write {volume.data_path()}", jobs.REWIND(is_remote=is_remote, **job), progress
            )
        self._damage.forget(volume.claim_uid())
        self._volumes.note_shrunk(volume)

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

    async def _plan(
        self,
        volume: PersistentVolume,
        name: str,
        saved: str,
        left_out: Sequence[str],
        stored: Mapping[str, Located],
    ) -> Rewind:
        """Decide which paths of a volume a rewind replaces. `stored` has its snapshots by name."""
        lacking = set(left_out)
        for located in stored.values():
            lacking.update(located.copy.left_out)
        source = f"{stored[name].generation}/data"
        command = f"edgek project restore {_namespace([volume])} {name}"
        damaged = await self._damage.check(
            Path(source),
            f"the point {name}",
            replaces=True,
            command=command,
            is_later_step=True,
            live=await self.live_folder(volume.claim_uid()),
            reads_contents=not saved,  # By then, the pods have stopped.
        )
        lacking.update(damaged)
        directory = await self._directory(volume)
        saved_epoch = stored[saved].copy.epoch if saved else volume.epoch()
        abandoned = rewinds.targets_since(volume, saved_epoch)
        scope = await self._folders.rewound_scope(volume, directory, (name, saved, *abandoned))
        note = await self._folders.spared_note(volume.path(), directory, source, scope)
        if skipped := stored[name].copy.skipped:
            note += f" The point lacks {skipped}."
        if stored[name].copy.epoch and not stored[name].copy.has_digests:
            note += " The point has no digests, so its contents were not compared."
        if not saved or any(located.copy.skipped for located in stored.values()):
            place = volume.path(), directory, source
            note += f" {await self._folders.metadata_note(*place, scope, sorted(lacking))}".rstrip()
        if not stored[name].copy.epoch:  # A fetched replica leaves out only what was damaged.
            damaged += stored[name].copy.left_out
        if names := listed(shortened(damaged)):
            note += f" These are damaged in the point, and were not restored: {names}."
        return Rewind(
            target=name,
            saved=saved,
            abandoned=abandoned,
            parts=scope.parts,
            own=scope.own,
            spared=scope.spared,
            left_out=sorted(lacking),
            note=note.strip(),
        )

    async def _job(
        self, volume: PersistentVolume, plan: Rewind, stored: Mapping[str, Located]
    ) -> dict[str, Any]:
        """Return the arguments that a rewind's worker and that of its estimate have in common."""
        return {
            "folder": await self._directory(volume),
            "only": volume.only(),
            "target": stored[plan.target].generation,
            "parts": plan.parts,
            "spared": plan.spared,
            "left_out": plan.left_out,
        }

    async def live_folder(self, claim_uid: str) -> str:
        """Return where a worker finds the claim's files, or "" if they are not available here."""
        volumes = [volume for volume in self._volumes.here() if volume.claim_uid() == claim_uid]
        with suppress(EdgekError):
            return await self._directory(volumes[0]) if len(volumes) == 1 else ""
        return ""

    async def _directory(self, volume: PersistentVolume) -> str:
        """Return where the volume's files have the owners that its pods see."""
        path = self._volumes.locate(volume)
        return await self._volumes.as_pods_see(path) if volume.is_folder() else path


def _namespace(volumes: Sequence[PersistentVolume]) -> str:
    """Return the project whose claims the volumes belong to."""
    key = volumes[0].claim_key()
    return key.namespace if key else ""
