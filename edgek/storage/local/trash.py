"""Moves the directories of deleted volumes into the trash, and empties it.

Only a tombstone moves a directory. One whose PersistentVolume is merely absent, or had the reclaim
policy Retain, stays where it is as an orphan. Entries expire by the agent's uptime, which is saved
once an hour, so a wrong clock removes nothing and a restart can only keep an entry longer.
`controllers/storage/retention.py` says which entries may expire.
"""

from __future__ import annotations

import logging
import os
from collections import defaultdict
from math import inf
from typing import NamedTuple

import trio
from attrs import evolve

from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolume import WRITTEN_AT, PersistentVolume
from edgek.api.meta import Object
from edgek.cluster.cache import claims
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import emptied, retention, superseded
from edgek.controllers.storage.retention import KEEP_S, LEAST_S
from edgek.host.facts.disk import Room, short_of
from edgek.storage.context import Context
from edgek.storage.layout import records
from edgek.storage.layout.checks import Inspection
from edgek.storage.layout.on_disk import REPLACED, TRASH
from edgek.storage.layout.records import Entry
from edgek.storage.local.disks import Disks
from edgek.storage.local.state import VolumeState

log = logging.getLogger(__name__)

SAVE_S = 3600.0
DELETED_MAX = 256


class Collected(NamedTuple):
    """What has become of the deleted volumes of a class directory."""

    has_moved: bool  # A volume went into the trash.
    must_wait: bool  # A volume is still mounted.


class Trash:
    def __init__(self, context: Context, disks: Disks, state: VolumeState) -> None:
        self._context = context
        self._disks = disks
        self._state = state
        self._counted_at = trio.current_time()  # when the times in `state.trash` were right
        # The last version of each volume that was deleted while this agent ran, by uid. Its reclaim
        # policy may be newer than the record's.
        self._deleted: dict[str, PersistentVolume] = {}
        self._kept_at: dict[str, float] = {}  # by path: when an entry last had a reason to stay
        # By class directory. Held from an inspection until the moves that follow from it are done.
        self.locks = defaultdict[str, trio.Lock](trio.Lock)
        context.cache.observe(self._observe)

    def entries(self, listing: Inspection) -> list[Entry]:
        """Return a class directory's trash, with each entry's time left and reason to stay."""
        passed = trio.current_time() - self._counted_at
        entries = []
        for name, stored in listing.trash.items():
            path = f"{listing.path}/{TRASH}/{name}"
            entry = records.entry(listing.path, path, stored)
            left = max(0.0, self._state.trash.get(path, KEEP_S + passed) - passed)
            kept = self._why_kept(entry, is_unreported="unreported" in records.copy_in(stored))
            entries.append(evolve(entry, seconds_left=left, kept=kept))
        return entries

    def _why_kept(self, entry: Entry, *, is_unreported: bool) -> str:
        """Return why an entry of the trash must not expire, or "" if it may."""
        if entry.name.startswith(REPLACED) and entry.volume is None:
            return "it has files that a restore replaced, until you purge it"
        snapshot = self._context.snapshot
        reason = retention.why_kept(
            entry.volume, snapshot, replica=entry.kind == records.REPLICA, name=entry.name
        )
        if reason:
            return reason
        if is_unreported:
            return "its loss is not reported yet"
        if entry.kind == records.REPLICA:
            until = retention.until_after_move(entry.claim_uid, entry.time or 0, snapshot)
            if until:
                return f"it is from before its folder was moved by hand, {until}"
        if entry.folder:
            until = retention.until(entry.claim_uid, entry.time, snapshot)
            if until:
                return f"it has the former files of {entry.folder}, {until}"
        return ""

    def orphans(self, listing: Inspection) -> list[Entry]:
        """Return the volume directories in a class directory that no PersistentVolume names."""
        return [
            records.entry(listing.path, f"{listing.path}/{name}", listing.records.get(name))
            for name in self._unused(listing)
            if name in listing.records or name.startswith("pvc-")
        ]

    def is_trash(self, entry: Entry) -> bool:
        """Return whether an entry is in the trash, or only waits for `collect` to move it there."""
        if entry.seconds_left is not None:
            return True
        volume = self._as_deleted(entry.volume)
        return volume is not None and self._is_reclaimed(volume)

    def forget(self, entry: Entry) -> None:
        """Drop the expiry times of an entry that has left the trash."""
        self._state.trash.pop(str(entry.path), None)
        self._kept_at.pop(str(entry.path), None)

    async def report(self, listing: Inspection) -> None:
        """Report a loss on the claim for each earlier copy of a replica that went to the trash
        because a pass removed most of its data."""
        context = self._context
        for name, stored in listing.trash.items():
            copy = dict(records.copy_in(stored))
            until = copy.pop("unreported", None)
            if until is None:
                continue
            if claim := retention.claim_with(copy["claim_uid"], context.snapshot):
                me = context.config.node_name
                if writes := emptied.report(claim, copy["taken_at"], until, node=me, entry=name):
                    await context.store.commit(writes)
                    await context.cache.wait_revision(context.store.revision())
            elif not context.store.tombstoned(copy["claim_uid"]):
                continue
            record = {**stored, "copy": copy}
            await self._disks.change("write_entry", listing.path, entry=name, record=record)

    async def collect(self, listing: Inspection) -> Collected:
        """Move the directories of deleted volumes into the trash, unless they are retained."""
        moved = waiting = False
        for name in self._unused(listing):
            stored = listing.records.get(name)
            volume = self._as_deleted(records.volume_in(stored))
            if volume is None:
                continue
            if self._is_here(volume):
                volume = await self._report_late_writes(volume, f"{listing.path}/{name}")
            if volume is None:
                waiting = True
                continue
            record = records.record(volume, records.claim_in(stored))
            if not self._is_reclaimed(volume):
                if record != stored:
                    await self._disks.change("write_record", listing.path, name=name, record=record)
            elif await self._disks.change("trash", listing.path, name=name, record=record):
                log.info("volumes.trashed volume=%s directory=%s", name, listing.path)
                self._state.trash.pop(f"{listing.path}/{TRASH}/{name}", None)
                moved = True
            else:
                waiting = True
        return Collected(has_moved=moved, must_wait=waiting)

    def _as_deleted(self, recorded: PersistentVolume | None) -> PersistentVolume | None:
        """Return the last version of a recorded volume, or None if it has no tombstone."""
        uid = recorded.metadata.uid if recorded is not None else None
        if not uid or not self._context.store.tombstoned(uid):
            return None
        return self._deleted.get(uid, recorded)

    def _is_here(self, volume: PersistentVolume) -> bool:
        return volume.is_shared() or volume.node() == self._context.config.node_name

    def _is_reclaimed(self, volume: PersistentVolume) -> bool:
        return self._is_here(volume) and volume.spec.persistent_volume_reclaim_policy == "Delete"

    async def _report_late_writes(
        self, volume: PersistentVolume, path: str
    ) -> PersistentVolume | None:
        """Report the writes to a deleted volume that its claim's current volume lacks. Return the
        volume, marked so that this happens once, or None while its pods have yet to stop."""
        context, snapshot = self._context, self._context.snapshot
        claim = claims.claim_named_by(volume, snapshot)
        if claim is None or not superseded.was_deleted_unexamined(volume, snapshot):
            return volume
        has_left = all(v.node() != volume.node() for v in claims.volumes_of(claim, snapshot))
        if has_left and context.pods.is_using(claim.key):
            return None
        written_at = await self._disks.written_at(path)
        if writes := superseded.account_deleted(volume, written_at, snapshot):
            await context.store.commit(writes)
            await context.cache.wait_revision(context.store.revision())
        marked: PersistentVolume = with_annotations(volume, {WRITTEN_AT: str(int(written_at))})
        self._deleted[volume.metadata.uid or ""] = marked
        return marked

    async def expire(self, listing: Inspection) -> bool:
        """Expire the oldest entry that is due. Return whether there are files to remove."""
        self._count_down(listing)
        now = trio.current_time()
        entries = self.entries(listing)
        self._kept_at |= {str(entry.path): now for entry in entries if entry.kept}
        # A node that returns may need a moment to find that its volume is gone.
        expirable = (e for e in entries if now - self._kept_at.get(str(e.path), -inf) >= LEAST_S)
        oldest = min(expirable, key=lambda e: e.seconds_left or 0, default=None)
        if oldest is None or listing.removing:
            return listing.removing
        short = short_of(Room(listing.size, listing.free), was_short=False)
        if not retention.is_due(oldest.seconds_left or 0, short=short):
            return False
        await self._disks.change("expire", listing.path, entry=oldest.name)
        self.forget(oldest)
        log.info("volumes.expired volume=%s early=%s", oldest.name, bool(oldest.seconds_left))
        node = self._context.snapshot.get(Node, "", self._context.config.node_name)
        if oldest.seconds_left and node is not None:
            message = (
                f"removed the {oldest.kind} {oldest.name} of the claim {oldest.claim_namespace}/"
                f"{oldest.claim_name} from the trash early: "
                f"the disk of {listing.path} is almost full"
            )
            self._context.emit(node, "Warning", "TrashEmptiedEarly", message)
        return True

    def _count_down(self, listing: Inspection) -> None:
        """Start the timer of new entries, and subtract the uptime from all once an hour."""
        left = self._state.trash
        now = trio.current_time()
        passed = now - self._counted_at
        here = {f"{listing.path}/{TRASH}/{name}" for name in listing.trash}
        prefix = f"{listing.path}/{TRASH}/"
        for path in [p for p in left if p.startswith(prefix) and p not in here]:
            del left[path]
        if passed >= SAVE_S or not here.issubset(left):
            left.update({path: max(0.0, seconds - passed) for path, seconds in left.items()})
            left.update(dict.fromkeys(here.difference(left), KEEP_S))
            self._counted_at = now

    def _unused(self, listing: Inspection) -> list[str]:
        """Return the directories that no PersistentVolume uses, whole or in part."""
        used = []
        for volume in self._context.snapshot.list(PersistentVolume):
            source = volume.spec.host_path or volume.spec.local
            if source is not None and volume.node() in ("", self._context.config.node_name):
                used += os.path.normpath(source.path).split("/")
        return sorted(set(listing.names).difference(used))

    def _observe(self, obj: Object, _: Object | None) -> None:
        """Remember the last version of a provisioned volume of this node that was just deleted."""
        if not isinstance(obj, PersistentVolume) or self._context.snapshot.find(obj.key):
            return
        if self._is_here(obj) and obj.is_provisioned():
            self._deleted[obj.metadata.uid or ""] = obj
            if len(self._deleted) > DELETED_MAX:
                del self._deleted[next(iter(self._deleted))]
