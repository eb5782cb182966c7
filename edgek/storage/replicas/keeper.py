"""Manages the replicas' copies on this node: reports their age, and trashes the obsolete ones.

A copy's own record has its time, so this node can report the age after the volume's node has died.
Only the status has the time of later passes that found no change, and a restart forgets the status
of another node. So the state file gets that time once the volume's node is lost.
It also remembers the volume and the claim of each copy, which a copy in the trash needs when those
objects are gone. It is written only when these change.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import trio

from edgek.api.codec import structure_lenient
from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint, WorkloadVersion
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.controllers.claims import replicas
from edgek.controllers.storage import replica_points, retention
from edgek.controllers.storage.replica_points import ClaimCopy, ReplicaPoint
from edgek.errors import EdgekError, Unavailable
from edgek.storage.context import REPLICAS_FILE, Context
from edgek.storage.copies.interface import Copy
from edgek.storage.layout import records
from edgek.storage.replicas.sender import described, report
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util import files
from edgek.util.classes import evolve, frozen

log = logging.getLogger(__name__)

FORMAT = 1


@frozen
class KeptPoint:
    """A project's copies on this node's disks, and the versions that ran on them."""

    point: ReplicaPoint
    workloads: tuple[WorkloadVersion, ...]  # what ran on its newest part; none for an older copy


class Keeper:
    def __init__(self, context: Context, volumes: NodeVolumes) -> None:
        self._context, self._volumes = context, volumes
        self._path = context.config.state_dir / REPLICAS_FILE
        self._records: dict[str, Any] = {}  # by the name of a copy that is or will be here
        self._confirmed: dict[str, float] = {}  # the time of the last pass, by a copy's point
        try:
            if data := files.read_private(self._path):
                state = files.load(data, FORMAT, str(self._path))
                self._records, self._confirmed = state["copies"], state.get("confirmed", {})
        except EdgekError as error:  # Each copy's own record names its claim too.
            log.warning("replicas.state_unreadable error=%s", error)
        self._saved = self._state()
        self._listed_for: object = None
        self.copies: dict[str, Copy] = {}  # by name, as of the last listing

    async def step(self) -> None:
        """Bring the statuses and the copies up to date. Raises EdgekError."""
        self._remember()
        await self._save()
        inputs = self._change_key()
        if inputs != self._listed_for:
            await self.list()
            self._listed_for = inputs
            self._remember_times()
        for name in sorted({*self.copies, *self._records}):
            await self._discard_if_due(name)
        await self._save()
        for replica in self._context.snapshot.list(VolumeReplica):
            await self._report(replica)

    async def list(self) -> None:
        """Read the replicas' copies on this node's disks into `copies`."""
        self.copies = {
            c.name: evolve(c, taken_at=max(c.taken_at, self._confirmed.get(c.point, 0)))
            for c in await self._volumes.copies.list()
            if c.name.startswith(replicas.PREFIX)
        }

    @asynccontextmanager
    async def kept_point(self, namespace: str, source: str = "") -> AsyncIterator[KeptPoint | None]:
        """Yield the restore point that the project's replicas on this node form, or None. They are
        not refreshed during the block. `source` is as for `replica_points.of`."""
        snapshot = self._context.snapshot
        every = snapshot.list(VolumeReplica, namespace)
        by_name = {replicas.copy_name(replica, snapshot): replica for replica in every}
        async with self._volumes.copies.kept(tuple(by_name)):
            await self.list()
            here = (name for name in by_name if name in self.copies)
            parts = [ClaimCopy(by_name[name], described(self.copies[name])) for name in here]
            point = replica_points.from_parts(parts, snapshot, source)
            yield KeptPoint(point, await self._workloads(point)) if point else None

    async def _workloads(self, point: ReplicaPoint) -> tuple[WorkloadVersion, ...]:
        """Return the versions that are stored with the point's newest part."""
        newest = max(point.parts, key=lambda part: part.time)
        name = replicas.copy_name(newest.replica, self._context.snapshot)
        spec = await self._volumes.copies.spec_of(name)
        stored = structure_lenient({"kind": RestorePoint.KIND, "spec": spec or {}})
        assert isinstance(stored, RestorePoint)
        return stored.spec.workloads

    def source_of(self, name: str) -> PersistentVolume | None:
        """Return the volume that the replica `name` was copied from, as this node last saw it."""
        return records.volume_in(self._records.get(name))

    def _change_key(self) -> object:
        """Return a value that changes whenever a copy on this node may have changed. The copies are
        listed only then, because listing wakes the disks."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        states = []
        for replica in snapshot.list(VolumeReplica):
            if replicas.copy_name(replica, self._context.snapshot) in self._records:
                volume = replicas.volume_of(replica, snapshot)
                lost = volume is not None and replicas.is_lost(volume.node(), snapshot)
                marks = volume.metadata.annotations if volume else None
                states.append((replica.status, marks, lost))
        node = snapshot.get(Node, "", me)
        disks = [(s.path, s.problem) for s in node.status.storage] if node and states else []
        views = [each.is_mounted(0) for each in self._volumes.folders() if each.has_replicas]
        return states, disks, views, sorted(self._records)

    def _remember(self) -> None:
        """Note the volume and the claim of each replica that is or will be on this node."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        for replica in snapshot.list(VolumeReplica):
            name = replicas.copy_name(replica, self._context.snapshot)
            status = replica.status
            volume = replicas.volume_of(replica, snapshot)
            copy_node = status.copy.node if status.copy else None
            here = me in (status.node, copy_node) or name in self.copies
            if here and volume is not None:
                self._records[name] = records.record(volume, replicas.claim_of(replica, snapshot))

    def _remember_times(self) -> None:
        """Note the time of each copy whose source is lost, for as long as it has the same point."""
        noted, self._confirmed = self._confirmed, {}
        for name, copy in self.copies.items():
            source = self.source_of(name)
            is_lost = source is not None and replicas.is_lost(source.node(), self._context.snapshot)
            if copy.point and is_lost:
                self._confirmed[copy.point] = copy.taken_at
            elif copy.point in noted:
                self._confirmed[copy.point] = noted[copy.point]

    def _state(self) -> dict[str, Any]:
        return {"copies": dict(self._records), "confirmed": self._confirmed}

    async def _save(self) -> None:
        """Write the state file if it has changed, or remove it if there are no records."""
        wanted = self._state()
        if wanted == self._saved:
            return
        if self._records:
            data = files.dump(wanted, FORMAT)
            await trio.to_thread.run_sync(files.write_private, self._path, data)
        else:
            await trio.Path(self._path).unlink(missing_ok=True)
        self._saved = wanted

    async def _report(self, replica: VolumeReplica) -> None:
        """Correct the replica's status if this node has a newer copy, or has lost the one shown."""
        context = self._context
        shown = replica.status.copy
        name = replicas.copy_name(replica, context.snapshot)
        me = context.config.node_name
        if self._listed_for != self._change_key():
            return  # A pass may have arrived since the listing, and the next step follows at once.
        if name in self.copies:
            mine = described(self.copies[name])
            if replicas.is_newer(mine, shown):
                await report(context, [(replica, {"copy": mine})], if_unchanged=True)
        elif name in self._records and shown and shown.node == me:
            volume = replicas.volume_of(replica, context.snapshot)
            promoted = volume is not None and volume.node() == me == replica.status.node
            if not promoted and await self._lacks_disk(replica, name):
                return  # The copy may come back with its disk.
            node = None if promoted else replica.status.node
            await report(context, [(replica, {"copy": None, "node": node})], if_unchanged=True)

    async def _lacks_disk(self, replica: VolumeReplica, name: str) -> bool:
        """Return whether the disk for the replica's copy is unusable.

        The node's report can be a minute old, so a disk that it calls healthy is inspected.
        """
        context = self._context
        volume = self.source_of(name)
        if replicas.disk_problem(replica, context.config.node_name, context.snapshot):
            return True
        class_name = volume.spec.storage_class_name if volume else None
        of_class = self._volumes.classes().get(class_name or "")
        directories = self._volumes.folders().replica_directories()
        if of_class is not None:
            directories.append(self._volumes.class_directory(of_class))
        try:
            for directory in directories:
                await self._volumes.inspect_directory(directory, shared=False)
        except Unavailable:
            return True
        return False

    async def _discard_if_due(self, name: str) -> None:
        """Discard the named copy and its record if the copy is no longer to be kept."""
        copy = self.copies.get(name)
        if copy is None:
            await self._discard_unlisted(name)
            return
        fate = retention.fate(name, copy.claim_uid, described(copy), self._context.snapshot)
        if fate is retention.Fate.KEEP:
            return
        await self._volumes.copies.discard(name, self._records.get(name))
        log.info("replicas.freed copy=%s", name)
        self.copies.pop(name, None)
        self._records.pop(name, None)

    async def _discard_unlisted(self, name: str) -> None:
        """Discard what is left of a copy that the last listing lacked, unless it is expected."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        stored = self._records.get(name)
        volume = records.volume_in(stored)
        claim_uid = volume.claim_uid() if volume is not None else ""
        node = snapshot.get(Node, "", me)
        if node is None or any(disk.problem for disk in node.status.storage):
            return  # The copy may be on a disk that is missing.
        if replicas.is_unexpected(name, claim_uid, me, snapshot):
            await self.list()
            if name in self.copies:
                await self._discard_if_due(name)
            else:
                await self._volumes.copies.discard(name, stored)  # an unfinished pass
                self._records.pop(name, None)
