"""Finds the disk space for restore points, for the snapshots before updates, and for restores.

If a disk lacks it, the oldest automatic points and snapshots are removed, as far as
`projects/updates/points/retention.py` allows. A point is deleted before its snapshots, so one that
exists is complete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import delete
from edgek.errors import Conflict, NoRoom, NotFound, Unavailable
from edgek.host.facts.disk import Room, short_of
from edgek.projects.updates.points import new_points, retention
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.findings import Findings
from edgek.storage.copies.interface import copy_name
from edgek.storage.copies.point_rewinds import Rewinds
from edgek.storage.copies.point_snapshots import Points
from edgek.storage.copies.snapshots import Snapshots
from edgek.storage.layout.on_disk import COPIES, FREE_SPACE
from edgek.storage.local import room
from edgek.storage.local.directories import Directories
from edgek.storage.local.room import Need, Shortage
from edgek.storage.volumes.point_leftovers import Leftovers
from edgek.util.classes import evolve, frozen

# A rollback first saves what the new version has changed, which cannot be known in advance. Room is
# kept for the files that are open for writing, and at least for this share of the data.
CHANGED_SHARE = 0.1

LeftOut = Mapping[str, Sequence[str]]  # sub-folders, by the uid of their claim


@frozen
class _Removable:
    """A restore point, or an update's snapshot of one claim, that may be removed for space."""

    namespace: str
    name: str
    taken_at: float
    claim_uids: tuple[str, ...]  # of its snapshots on this node
    is_point: bool

    def copy_names(self) -> set[str]:
        return {copy_name(uid, self.name) for uid in self.claim_uids}


class PointRoom:
    """The `require` methods raise NoRoom. Call them before anything is copied or stopped."""

    def __init__(
        self,
        context: Context,
        volumes: Directories,
        snapshots: Snapshots,
        points: Points,
        rewinds: Rewinds,
    ) -> None:
        self._context = context
        self._volumes = volumes
        self._snapshots = snapshots
        self._points = points
        self._rewinds = rewinds
        self.leftovers = Leftovers(context, volumes.state, snapshots)

    async def shortages(
        self, volumes: Sequence[PersistentVolume], left_out: LeftOut, findings: Findings
    ) -> list[Shortage]:
        """Return the disks that would lack space for a point even after removing older ones."""
        needs = await self._needs_of_point(volumes, left_out, findings)
        remaining = await self._remaining(needs, self._removable())
        return [await self._with_notes(shortage, volumes) for shortage in remaining]

    async def require_for_point(
        self, volumes: Sequence[PersistentVolume], left_out: LeftOut, findings: Findings
    ) -> None:
        """Make room for a restore point of the volumes, and for a rollback to it."""
        needs = await self._needs_of_point(volumes, left_out, findings)
        await self._require(needs, volumes, "take a restore point")
        await self._warn_of_other_disks(volumes)

    async def require_for_restore(
        self, volumes: Sequence[PersistentVolume], name: str, left_out: LeftOut, findings: Findings
    ) -> list[Need]:
        """Make room for the volumes to grow back to the point `name`, and return that need. It also
        raises an error if a volume cannot be restored."""
        growth = []
        for volume in volumes:
            skipped = left_out.get(volume.claim_uid(), ())
            survey = await self._rewinds.survey(volume, name, skipped, findings)
            if size := survey["rewind"]["growth_bytes"]:
                path = self._volumes.beside(volume.path()) or self._volumes.reach(volume.path())
                growth.append(Need(directory=path, way_back=size))
        await self._require(growth, volumes, "restore the point")
        return growth

    async def require_for_present(
        self,
        volumes: Sequence[PersistentVolume],
        left_out: LeftOut,
        growth: Sequence[Need],
        findings: Findings,
    ) -> None:
        """Make room for the point that a restore takes first, in addition to its `growth`."""
        needs = await self._needs_of_point(volumes, left_out, findings)
        present = [Need(directory=need.directory, way_back=need.size) for need in needs]
        await self._require([*growth, *present], volumes, "save the present data")

    async def require_for_update(
        self, volumes: Sequence[PersistentVolume], project: str = ""
    ) -> None:
        """Make room for whole snapshots before an update without a point, and for their restore.

        The previous update's snapshots stay until the new ones are complete. Their space counts as
        free for the rollback, as they can be removed by then. `project` is the namespace of a
        group, which could take restore points instead.
        """
        what = "find room"
        hint = FREE_SPACE
        if project:
            hint = (
                "restore points need room for little more than one copy: to begin with them, apply "
                f"the Compose project once or run `edgek project snapshot {project}`, and then "
                f"retry the update; or {FREE_SPACE}"
            )
        needs = [await self._need_of_whole_copy(volume) for volume in volumes]
        if await room.shortages(self._volumes, needs):
            await self._discard_unfinished(volumes)
        for shortage in await self._remaining(needs, self._removable(renewed=volumes)):
            raise await self._refusal(shortage, volumes, what, hint)
        snapshots = [Need(directory=need.directory, size=need.size) for need in needs]
        await self._require(snapshots, volumes, what)
        await self._warn_of_other_disks(volumes)

    async def free_for_rollback(self, volumes: Sequence[PersistentVolume]) -> None:
        """Remove older snapshots to make room for the rollback of an update without a point."""
        if self._removable() or self.leftovers.has_postponed():
            needs = [await self._need_of_whole_copy(volume) for volume in volumes]
            await self._free([evolve(need, size=0) for need in needs])

    async def relieve(self, directory: str) -> None:
        """Remove old points and snapshots from the directory's disk while it is short of space."""
        snapshot = self._context.snapshot
        await self.leftovers.sweep(needs_room=True)
        while old := [it for it in self._removable() if snapshot.has(RestorePoint, it.namespace)]:
            disk = await self._volumes.disks.inspect(directory)
            if not short_of(Room(disk.size, disk.free), was_short=False):
                return
            if not await self._remove_oldest(old, disk.mount.device):
                return

    # --- what is needed ------------------------------------------------------------------------

    async def _needs_of_point(
        self, volumes: Sequence[PersistentVolume], left_out: LeftOut, findings: Findings
    ) -> list[Need]:
        """Return what a point of each volume will write, and the room to keep for a rollback."""
        needs = []
        for volume in volumes:
            directory = self._volumes.directory_for(volume)
            if await room.has_reflinks(self._volumes, volume):
                needs.append(Need(directory=directory))
                continue
            skipped = left_out.get(volume.claim_uid(), ())
            estimate = await self._points.bytes_to_take(volume, skipped, findings)
            changed = max(estimate.open_bytes, int(CHANGED_SHARE * estimate.size_bytes))
            needs.append(Need(directory=directory, size=estimate.growth_bytes, way_back=changed))
        return needs

    async def _need_of_whole_copy(self, volume: PersistentVolume) -> Need:
        """Return the room for a snapshot that shares no files. Its restore duplicates it, and also
        copies a folder's present files into the trash."""
        directory = self._volumes.directory_for(volume)
        if await room.has_reflinks(self._volumes, volume):
            return Need(directory=directory)
        data = Path(await self._volumes.data_of(volume))
        size = await self._volumes.disks.size(data, background=False) or 0
        trashed = size if volume.is_folder() else 0
        return Need(directory=directory, size=size, duplicate=size, way_back=trashed)

    async def _require(
        self, needs: Sequence[Need], volumes: Sequence[PersistentVolume], what: str
    ) -> None:
        """Make room or raise NoRoom. Nothing is removed if that would not be enough."""
        if not await room.shortages(self._volumes, needs):
            return
        await self._discard_unfinished(volumes)
        await self.leftovers.sweep(needs_room=True)
        remaining = await self._remaining(needs, self._removable())
        if not remaining:
            remaining = await self._free(needs)
        if remaining:
            raise await self._refusal(remaining[0], volumes, what)

    async def _remaining(
        self, needs: Sequence[Need], expendable: Sequence[_Removable]
    ) -> list[Shortage]:
        """Return the shortages that would remain after removing these snapshots."""
        names = {name for old in expendable for name in old.copy_names()}
        remaining = []
        for shortage in await self._lasting_shortages(needs):
            paths = await self._copies_on(shortage.device)
            going = [path for path in paths if path.name in names]
            staying = [path for path in paths if path.name not in names]
            freed = await self._volumes.disks.unshared_size(going, staying) if going else 0
            if freed < shortage.missing:
                remaining.append(shortage)
        return remaining

    async def _lasting_shortages(self, needs: Sequence[Need]) -> list[Shortage]:
        """Return the shortages, after giving up the snapshots whose removal was postponed."""
        if self.leftovers.has_postponed() and await room.shortages(self._volumes, needs):
            await self.leftovers.sweep(needs_room=True)
        return await room.shortages(self._volumes, needs)

    # --- giving way ----------------------------------------------------------------------------

    async def _free(self, needs: Sequence[Need]) -> list[Shortage]:
        """Remove old snapshots until the needs are met. Return the shortages that remain."""
        while shortages := await self._lasting_shortages(needs):
            if not await self._remove_oldest(self._removable(), shortages[0].device):
                break
        return shortages

    def _removable(self, renewed: Sequence[PersistentVolume] = ()) -> list[_Removable]:
        """Return the points and snapshots here that may be removed, oldest first. The `renewed`
        volumes count as if they had another snapshot already."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        old = list[_Removable]()
        if snapshot.presence.behind:
            return old
        for namespace in sorted({point.key.namespace for point in snapshot.list(RestorePoint)}):
            for point in retention.removable(namespace, snapshot):
                uids = tuple(claim.uid for claim in point.spec.claims if claim.node == me)
                taken_at = new_points.taken_at(point)
                old.append(_Removable(namespace, point.key.name, taken_at, uids, is_point=True))
        for volume in self._volumes.here():
            claim = claims.claim_of(volume, snapshot)
            if claim is None or claims.is_superseded(volume, snapshot):
                continue
            is_renewed = any(other.key == volume.key for other in renewed)
            namespace = claim.key.namespace
            uids = (volume.claim_uid(),)
            for taken in retention.removable_snapshots(volume, snapshot, with_newest=is_renewed):
                old.append(_Removable(namespace, taken.name, taken.at, uids, is_point=False))
        return sorted(old, key=lambda it: it.taken_at)

    async def _remove_oldest(self, expendable: Sequence[_Removable], device: str) -> bool:
        """Remove the first that has a snapshot on the disk. Return whether there was one."""
        paths = await self._copies_on(device)
        names = {path.name for path in paths}
        for old in expendable:
            if old.copy_names() & names:
                with suppress(Conflict):
                    await self._remove(old)
                    return True
        return False

    async def _remove(self, old: _Removable) -> None:
        """Remove a point or a snapshot, with an Event. Raises Conflict if it is needed by now."""
        context = self._context

        def deletion() -> Sequence[Write]:
            if old not in self._removable():
                raise Conflict(f"{old.name} is needed")
            point = context.snapshot.get(RestorePoint, old.namespace, old.name)
            return [delete(point)] if point else []

        async with self.leftovers.removing:
            await commit(self._context, deletion)
            for uid in old.claim_uids:
                with suppress(NotFound):
                    await self._snapshots.remove(uid, old.name)
        if node := context.snapshot.get(Node, "", context.config.node_name):
            kind = "restore point" if old.is_point else "snapshot"
            message = f"Removed the {kind} {old.name} of {old.namespace}: its disk lacks room"
            context.emit(node, "Normal", "SnapshotGaveWay", message)

    async def _discard_unfinished(self, volumes: Sequence[PersistentVolume]) -> None:
        for volume in volumes:
            await self._snapshots.discard_unfinished(volume.claim_uid())

    async def _copies_on(self, device: str) -> list[Path]:
        """Return the directories of all copies on a disk."""
        disks = self._volumes.disks
        paths = list[Path]()
        for directory, is_shared in self._volumes.directories().items():
            with suppress(Unavailable):
                if not is_shared and (await disks.inspect(directory)).mount.device == device:
                    names = await disks.change("copies", directory)
                    paths += (Path(directory, COPIES, name) for name in names)
        return paths

    # --- messages ------------------------------------------------------------------------------

    async def _refusal(
        self,
        shortage: Shortage,
        volumes: Sequence[PersistentVolume],
        what: str,
        hint: str = FREE_SPACE,
    ) -> NoRoom:
        """Return the error for a shortage, with its remedies."""
        shortage = await self._with_notes(shortage, volumes)
        message = f"{what}: {shortage.describe()}"
        return NoRoom(message, hint=hint, needed=shortage.needed, usable=shortage.free)

    async def _with_notes(
        self, shortage: Shortage, volumes: Sequence[PersistentVolume]
    ) -> Shortage:
        """Return the shortage with the remedy for each folder whose own disk is not used, and for
        the points that wait for a dismissal."""
        notes = [await self._volumes.other_disk_note(volume) for volume in volumes]
        notes += retention.dismissal_advice(self._context.config.node_name, self._context.snapshot)
        return evolve(shortage, notes=tuple(filter(None, notes)))

    async def _warn_of_other_disks(self, volumes: Sequence[PersistentVolume]) -> None:
        """Emit an Event for each folder whose snapshots do not go to its own disk."""
        for volume in volumes:
            note = await self._volumes.other_disk_note(volume)
            claim = claims.claim_of(volume, self._context.snapshot)
            if note and claim:
                self._context.emit(claim, "Warning", "SnapshotsOnOtherDisk", note)
