"""This node's volumes with their copies, snapshots and trash, for the API server and the tasks."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, suppress
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio
from attrs import evolve

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.errors import BadRequest, Conflict, NotFound, Unavailable
from edgek.storage.layout import records
from edgek.storage.layout.checks import Inspection
from edgek.storage.layout.records import Entry
from edgek.storage.local import room
from edgek.storage.local.directories import Directories, directory_of

if TYPE_CHECKING:
    from edgek.storage.copies.damage_gate import DamageGate
    from edgek.storage.copies.findings import FindingsByRequest
    from edgek.storage.copies.folder_restore import FolderRestore
    from edgek.storage.copies.holding import Holds
    from edgek.storage.copies.ledger import Ledger
    from edgek.storage.copies.node import NodeCopies
    from edgek.storage.copies.point_rewinds import Rewinds
    from edgek.storage.copies.point_snapshots import Points
    from edgek.storage.copies.replacement import Replacement
    from edgek.storage.copies.results import Results
    from edgek.storage.copies.snapshots import Snapshots
    from edgek.storage.inputs.node import NodeInputs
    from edgek.storage.volumes.point_room import PointRoom


class NodeVolumes(Directories):
    """Each of its parts is imported and built on first use."""

    inputs: Callable[[], NodeInputs]  # `Storage` sets it, since it runs their task.

    @cached_property
    def copies(self) -> NodeCopies:
        from edgek.storage.copies.node import NodeCopies

        copies = NodeCopies(self._context, self, lambda *a: self.folder_restore.prepare_move(*a))
        copies.serve_results = lambda *a: self.results.serve(*a)
        copies.serve_inputs = lambda *a: self.inputs().serve(*a)
        return copies

    @cached_property
    def results(self) -> Results:
        from edgek.storage.copies.results import Results

        return Results(self._context, self, self.copies)

    @cached_property
    def findings(self) -> FindingsByRequest:
        from edgek.storage.copies.findings import FindingsByRequest

        return FindingsByRequest()

    @cached_property
    def damage(self) -> DamageGate:
        from edgek.storage.copies.damage_gate import DamageGate

        return DamageGate(self._context, self.copies)

    @cached_property
    def ledger(self) -> Ledger:
        from edgek.storage.copies.ledger import Ledger

        return Ledger(self._context, self, self.copies)

    @cached_property
    def holds(self) -> Holds:
        from edgek.storage.copies.holding import Holds

        return Holds(self._context, self, self.ledger)

    @cached_property
    def snapshots(self) -> Snapshots:
        from edgek.storage.copies.snapshots import Snapshots

        return Snapshots(self._context, self, self.copies, self.ledger, self.holds)

    @cached_property
    def replacement(self) -> Replacement:
        from edgek.storage.copies.replacement import Replacement

        return Replacement(
            self._context,
            self,
            self.copies,
            self.ledger,
            self.holds,
            self.snapshots,
            self.damage,
            self.folder_restore,
        )

    @cached_property
    def folder_restore(self) -> FolderRestore:
        from edgek.storage.copies.folder_restore import FolderRestore

        return FolderRestore(self._context, self, self.copies, self.ledger)

    @cached_property
    def points(self) -> Points:
        from edgek.storage.copies.point_snapshots import Points

        return Points(self._context, self, self.copies, self.snapshots, self.ledger, self.holds)

    @cached_property
    def rewinds(self) -> Rewinds:
        from edgek.storage.copies.point_rewinds import Rewinds

        return Rewinds(
            self._context,
            self,
            self.copies,
            self.snapshots,
            self.folder_restore,
            self.ledger,
            self.holds,
            self.damage,
            self.points,
        )

    @cached_property
    def room(self) -> PointRoom:
        from edgek.storage.volumes.point_room import PointRoom

        return PointRoom(self._context, self, self.snapshots, self.points, self.rewinds)

    def freeze_project(self, namespace: str, limit_s: float) -> AbstractAsyncContextManager[None]:
        """Return a context in which all of a project's containers on this node are frozen."""
        from edgek.storage.copies.freeze import freeze_project

        return freeze_project(self._context, namespace, limit_s)

    async def trash(self) -> list[Entry]:
        """List the trash, oldest first. Disks that are missing are left out."""
        entries = [e for listing in await self._listings() for e in self.bin.entries(listing)]
        return await self._measured(sorted(entries, key=lambda entry: entry.seconds_left or 0))

    async def orphans(self) -> list[Entry]:
        """List the directories that no PersistentVolume names."""
        entries = [e for listing in await self._listings() for e in self.bin.orphans(listing)]
        return await self._measured(entries)

    async def restore(self, entry_name: str, volume: PersistentVolume) -> Path:
        """Make a trashed or orphaned directory that of `volume`, a provisioned volume whose path is
        in the entry's `directory`. Create the PersistentVolume afterwards: a crash in between then
        leaves an orphan, which is never removed. Raises NotFound if there is no such entry."""
        directory = directory_of(volume)
        name = volume.metadata.name
        if not directory:
            raise BadRequest(f"restore {entry_name}: {name} is not a provisioned volume")
        async with self.bin.locks[directory]:
            entry = await self._entry(directory, entry_name, volume.is_shared())
            # Without a uid, no tombstone can apply to it.
            unborn = evolve(volume, metadata=evolve(volume.metadata, uid=None))
            record = records.record(unborn, entry.claim)
            place = partial(self.disks.change, "restore", directory, name=name, record=record)
            trashed = entry.seconds_left is not None
            if entry.kind == records.SNAPSHOT and await self.disks.shares_files(entry.path):
                async with self.ledger.staging(directory) as staged:
                    await self._duplicate(entry, staged)
                    await place(entry=str(staged.relative_to(directory)), trashed=False)
                await self.disks.change("expire", directory, entry=entry.name, trashed=trashed)
            else:
                await place(entry=entry.name, trashed=trashed)
            self.bin.forget(entry)
        self.problems.pop(name, None)
        self.recheck()
        return Path(directory, name)

    async def _duplicate(self, entry: Entry, draft: Path) -> None:
        """Copy a former snapshot, so that pods cannot change the files that it shares."""
        from edgek.storage.worker import jobs

        what = f"copy {entry.name}, which shares files with other snapshots"
        await room.require(self, str(entry.directory), entry.path, what)
        await self.copies.workers.run(
            what, jobs.DUPLICATE(source=str(entry.path), draft=str(draft))
        )

    async def purge(self, directory: str, name: str) -> None:
        """Remove an entry of the trash or an orphan. It needs no free space, and has freed the
        entry's when it returns. Raises NotFound, or Conflict."""
        known = self.directories()
        if directory not in known:
            raise NotFound(f"{directory} is not the directory of a storage class")
        async with self.bin.locks[directory]:
            entry = await self._entry(directory, name, known[directory])
            trashed = entry.seconds_left is not None
            if not await self.disks.change("expire", directory, entry=name, trashed=trashed):
                raise Conflict(f"a container still uses {name}", hint="try again when it has ended")
            self.bin.forget(entry)
        try:
            await self.disks.remove_expired(directory)
        finally:
            self.recheck()  # The monitor removes what is left.

    async def _entry(self, directory: str, name: str, shared: bool) -> Entry:
        """Return a class directory's trashed or orphaned entry of that name. Raises NotFound."""
        listing = await self.inspect_directory(directory, shared, records=True)
        for entry in (*self.bin.entries(listing), *self.bin.orphans(listing)):
            if entry.name == name:
                return entry
        raise NotFound(f"{directory} has no trashed or orphaned volume {name}")

    async def _listings(self) -> list[Inspection]:
        """Inspect all class directories at once, and return the results of the usable ones."""
        listings = list[Inspection]()

        async def add(path: str, shared: bool) -> None:
            with suppress(Unavailable):
                listings.append(await self.inspect_directory(path, shared, records=True))

        async with trio.open_nursery() as nursery:
            for path, shared in self.directories().items():
                nursery.start_soon(add, path, shared)
        return sorted(listings, key=lambda listing: listing.path)

    async def _measured(self, entries: list[Entry]) -> list[Entry]:
        """Return the entries with their sizes, and with their last write if they lack a time."""
        measured = []
        for entry in entries:
            size = await self.disks.size(entry.path, background=False)
            time = entry.time
            if time is None:
                with suppress(Unavailable):
                    time = await self.disks.written_at(str(entry.path))
            measured.append(evolve(entry, used_bytes=size, time=time))
        return measured
