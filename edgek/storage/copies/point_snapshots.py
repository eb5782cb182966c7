"""Takes this node's snapshots of a restore point at one instant, and estimates their size.

These snapshots share files, and are taken only for a project with a ProjectHistory.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.pod import Pod
from edgek.api.stored import holds
from edgek.cluster.store.api import Write
from edgek.controllers.storage import rewinds
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies import together
from edgek.storage.copies.findings import Compared, Findings
from edgek.storage.copies.freeze import freeze_project
from edgek.storage.copies.holding import Holds
from edgek.storage.copies.interface import Copy, Estimate, Located, Pause, Progress, copy_name
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.copies.together import LastPasses
from edgek.storage.local.directories import STOPPED_POLL_S, Directories
from edgek.storage.worker import jobs
from edgek.storage.worker.folders.sub_folders import Folder
from edgek.util.classes import field, frozen

log = logging.getLogger(__name__)

# If the last passes take longer, the pods are stopped instead. That repeats the passes, so it
# lengthens the outage, and a slow disk needs half a minute just to read an open database.
FREEZE_S = 120.0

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
    _ledger: Ledger
    _holds: Holds

    async def take(
        self,
        volumes: Sequence[PersistentVolume],
        name: str,
        record: Record,
        *,
        stops: Callable[[Pod], bool] | None = None,
        left_out: Mapping[str, Sequence[str]] = {},
        progress: Callable[[Progress], None] = lambda _: None,
    ) -> None:
        """Take or renew the snapshot `name` of some volumes of one project, all at one instant.

        The pods that `stops` selects are stopped for it, and the project's others are frozen. If
        that fails, or without `stops`, all pods of the volumes are stopped. `record` is committed
        before pods start again. It may raise to give up, and is also called without snapshots
        before anything stops. `left_out` has sub-folders by claim uid.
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
                        await self._ledger.note(key, uid)
                    await commit(self._context, lambda: record(taking.copies))
                except EdgekError:
                    for key in keys.values():
                        await self._ledger.discard(key)
                    raise
                finally:
                    self._volumes.stopped_for_point.pop(project_of(volumes), None)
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
                await self._stop(project_of(taking.volumes), stops)
                stops = None
                if await self._run_frozen(taking.volumes, passes):
                    return True
                await passes.again()
                taking.record({})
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
        if basis is None and (located := await self.basis(volume)):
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

    async def basis(self, volume: PersistentVolume) -> Located | None:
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
        namespace = project_of(volumes)
        try:
            async with freeze_project(self._context, namespace, FREEZE_S, is_update=True):
                await passes.run()
        except Unavailable as error:
            log.info("volumes.freeze_given_up project=%s error=%s", namespace, error.message)
            return False
        return True

    async def bytes_to_take(
        self, volume: PersistentVolume, left_out: Sequence[str], findings: Findings
    ) -> Estimate:
        """Estimate what the volume's snapshot in a new restore point would write."""
        await self._volumes.ensure(volume)
        basis = await self.basis(volume)
        key = Compared(volume.claim_uid(), basis.generation if basis else "", frozenset(left_out))
        if key not in findings.estimates:
            job = jobs.SNAPSHOT_COST(
                folder=await self.directory(volume),
                only=volume.only(),
                basis=key.generation,
                left_out=left_out,
            )
            cost = await self._copies.workers.query(f"measure {volume.title()}", job)
            findings.estimates[key] = Estimate(**cost)
        return findings.estimates[key]

    async def sub_folders(self, volume: PersistentVolume, left_out: Sequence[str]) -> list[Folder]:
        """Return the volume's largest folders, without those that are left out."""
        what = f"measure {volume.title()}"
        job = jobs.SUB_FOLDERS(folder=await self.directory(volume), left_out=left_out)
        return await self._copies.workers.query(what, job)

    async def unportable(self, volume: PersistentVolume) -> str:
        """Describe the volume's metadata that no copy can have, or return ""."""
        what = f"examine {volume.title()}"
        job = jobs.UNPORTABLE(folder=await self.directory(volume), only=volume.only())
        return await self._copies.workers.query(what, job)

    async def live_folder(self, claim_uid: str) -> str:
        """Return where a worker finds the claim's files, or "" if they are not available here."""
        volumes = [volume for volume in self._volumes.here() if volume.claim_uid() == claim_uid]
        with suppress(EdgekError):
            return await self.directory(volumes[0]) if len(volumes) == 1 else ""
        return ""

    async def directory(self, volume: PersistentVolume) -> str:
        """Return where the volume's files have the owners that its pods see."""
        path = self._volumes.locate(volume)
        return await self._volumes.as_pods_see(path) if volume.is_folder() else path


def project_of(volumes: Sequence[PersistentVolume]) -> str:
    """Return the project whose claims the volumes belong to."""
    key = volumes[0].claim_key()
    return key.namespace if key else ""
