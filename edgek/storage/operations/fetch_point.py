"""Fetches the claims of a point in a backup or a replica onto this node.

The files are staged first, on the disk of each claim's snapshots, so an interrupted fetch resumes.
Only when every node has staged its claims do they become the snapshots of a restore point.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path

import trio

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import Conflict, Unavailable
from edgek.projects.recovery import fetched_points
from edgek.projects.recovery.fetched_points import BACKUP, OtherPoint
from edgek.storage import programs
from edgek.storage.copies.findings import Checked, Findings
from edgek.storage.copies.interface import Copy, copy_name
from edgek.storage.local import room
from edgek.storage.offsite import reader, restoring
from edgek.storage.operations import other_points
from edgek.storage.operations.context import Context
from edgek.storage.operations.snapshots import ARCHIVE
from edgek.storage.programs import Send
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.storage.worker import jobs
from edgek.util import progress
from edgek.util.classes import asdict, frozen
from edgek.util.tasks.nursery import tasks

ReadReplica = Callable[[str, Send], Awaitable[None]]  # It writes a tar archive of the named claim.


@frozen
class Fetch:
    """This node's part of fetching a point."""

    context: Context
    local: NodeVolumes
    other: OtherPoint
    read_replica: ReadReplica
    damaged_paths: Callable[[str], Awaitable[list[str]]]  # of the named claim's replica
    findings: Findings

    async def as_snapshots(self, name: str, *, only_stages: bool) -> None:
        """Fetch the restore point as snapshot `name` of this node's claims, or only stage it."""
        me = self.context.config.node_name
        every = fetched_points.volumes_of(self.other.project, self.context.cache.snapshot)
        kept = {copy.name for _, copy in await self.local.snapshots.kept()}
        volumes = {
            claim: volume
            for claim, volume in every.items()
            if claim in self.other.parts and volume.node() == me
            if copy_name(volume.claim_uid(), name) not in kept
        }
        directories = {claim: self.local.directory_for(volume) for claim, volume in volumes.items()}
        damaged = {claim: await self._left_out(claim) for claim in volumes}
        await self.stage(directories)
        if only_stages:
            return
        keys = [copy_name(volume.claim_uid(), name) for volume in volumes.values()]
        with self.local.ledger.using(*keys):
            for claim, volume in volumes.items():
                await self._keep(claim, volume, directories[claim], name, damaged[claim])

    async def stage(self, directories: Mapping[str, str]) -> None:
        """Fetch each claim into its directory, after checking the room for all of them."""
        async with restoring.running(self.local):  # A rehearsal may be using the room.
            await self._require_room(directories)
        if self.other.store == BACKUP:
            for claim, directory in directories.items():
                await self._stage_backup(claim, directory)
            return
        # All are opened at once, before the replica is renewed. `tasks` unwraps their error.
        async with tasks(), trio.open_nursery() as transfers:
            for claim, directory in directories.items():
                transfers.start_soon(self._stage_replica, claim, directory)

    def staged_name(self, claim: str) -> str:
        """Return the name of a claim's files for `restoring.taken`."""
        part = self.other.parts[claim]
        return restoring.name_of(self._title(claim), part.snapshot or str(part.time))

    async def _left_out(self, claim: str) -> tuple[str, ...]:
        """Return the damaged paths of a replica, which no restore of its snapshot may use."""
        paths = () if self.other.store == BACKUP else tuple(await self.damaged_paths(claim))
        if not all(path.isprintable() for path in paths):  # Answers list a snapshot's gaps.
            hint = "restore its folders with --file, or go on from it with `edgek volume recover`"
            raise Conflict(f"a damaged file of {claim} has a name that cannot be shown", hint=hint)
        return paths

    def _title(self, claim: str) -> str:
        return f"{self.other.project}/{claim}"

    async def _require_room(self, directories: Mapping[str, str]) -> None:
        """Raise NoRoom unless each disk can take the claims of which it has nothing yet."""
        needed = Counter[str]()
        for claim, directory in directories.items():
            if not directory:
                hint = f"see `edgek why pvc/{claim} -n {self.other.project}`"
                raise Conflict(f"the claim {claim} has no place for a snapshot", hint=hint)
            await self.local.copies.prepare(directory, shared=False)
            if not await restoring.is_begun(self.local, directory, self.staged_name(claim)):
                needed[directory] += self.other.parts[claim].size_bytes or 0
        for directory, size in needed.items():
            await room.require(self.local, directory, size, f"fetch {self.other.name}")

    async def _stage_backup(self, claim: str, directory: str) -> None:
        start = self.context.pod_io.start_as_root
        access = other_points.access_to(self.context, self.other.schedule)
        snapshot = self.other.parts[claim].snapshot
        await reader.fetch(start, access, self.local, snapshot, self._title(claim), directory)

    async def _stage_replica(self, claim: str, directory: str) -> None:
        async def fill(data: Path) -> None:
            start = self.context.pod_io.start_as_root
            argv = [*ARCHIVE, "resume", str(data)]
            code, _, errors = await programs.run(start, argv, partial(self.read_replica, claim))
            if code:
                raise Unavailable(f"fetch the replica of the claim {claim}: {errors or code}")

        await restoring.stage(self.local, directory, self.staged_name(claim), fill)

    async def _keep(
        self,
        claim: str,
        volume: PersistentVolume,
        directory: str,
        name: str,
        left_out: tuple[str, ...],
    ) -> None:
        """Make the claim's staged files its snapshot, which is removed unless a point follows."""
        uid = volume.claim_uid()
        key = copy_name(uid, name)
        copy = Copy(
            name=key,
            node=volume.node(),
            claim_uid=uid,
            epoch=0,  # It was taken from none of this node's volumes.
            taken_at=self.other.taken_at,
            atomic=True,
            size_bytes=0,
            left_out=left_out,
        )
        await self.local.ledger.note(key, "")
        is_new = key not in await self.local.copies.located(directory)
        self.local.room.leftovers.expect_point([volume], name)
        async with restoring.taken(self.local, directory, self.staged_name(claim)) as data:
            job = jobs.KEEP(
                directory=directory,
                name=key,
                source=str(data),
                only=volume.only(),
                record=asdict(copy),
                live=await self.local.points.live_folder(uid),
            )
            what = f"keep the fetched files of the claim {claim}"
            with progress.step("Comparing the files"):
                await self.local.copies.workers.run(what, job)
        if is_new:  # Its listing was just made from its files.
            self.findings.damaged[Checked(await self.local.copies.path(key))] = []
        await self.local.ledger.note(key, uid)
