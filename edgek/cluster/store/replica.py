"""Serves replication's reads: log positions, log entries, snapshots and in-memory statuses.

It does for peers what `reading.py` does for clients. Data from peers arrives as ordinary writes
(Adopt, Absorb, ShowStatus and others in `replication/foreign.py`). It runs in the trio thread,
reads inline from the last published snapshot and holds nothing between calls.

A snapshot for a peer is read in batches while commits continue. Every record is at least as new as
the positions taken before the first batch, and newer changes are sent again as log entries.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import islice

from edgek.api.meta import Object, ObjectKey
from edgek.cluster.replication import log
from edgek.cluster.replication.foreign import (
    Cursor,
    ForeignStatus,
    ForeignWrite,
    Progress,
    SnapshotItem,
)
from edgek.cluster.replication.log import NOWHERE, Position
from edgek.cluster.replication.registers import HAS_LOST, Conflict, ObjectRecord, decode_record
from edgek.cluster.store import adopt, layout
from edgek.cluster.store.api import Document, Write
from edgek.cluster.store.batch import Live, shape_for
from edgek.cluster.store.core import Core
from edgek.cluster.store.documents import is_user_object, shape_of
from edgek.cluster.store.edits import edit_stamps, lost_edits
from edgek.cluster.store.edits.deleted_edits import DeletedEdit, outstanding
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.store.group import Group
from edgek.cluster.store.history import Meta
from edgek.cluster.store.layout import Reader

PENDING_STATUSES_MAX = 65_536  # objects whose status lives in memory; about 1 kB each, shared
# In the order in which a state moves, so that one that moves during a snapshot is not missed.
_SNAPSHOT_DBS = (layout.PARKED, layout.RECORDS, layout.TOMBSTONE_INDEX)


Listener = Callable[[Progress], None]
Present = Callable[[], tuple[Reader, Meta, Mapping[ObjectKey, Document]]]


class ReplicaSide:
    """`store.replica`, the store's interface for replication. `foreign.Source` describes it."""

    def __init__(
        self, core: Core, present: Present, get: Callable[[ObjectKey], Document | None]
    ) -> None:
        self._core = core
        self._get = get
        self._present = present
        self.origin = core.origin.name  # this node's origin in the current epoch
        self._own = core.meta.position
        self._alone_from = core.meta.alone_from
        self._foreign: dict[str, Position] = dict(core.positions)
        self._statuses: dict[ObjectKey, ForeignStatus] = {}
        self._listener: Listener | None = None

    def listen(self, listener: Listener | None) -> None:
        """Set the one listener, which is called after each group that changes logs or statuses."""
        self._listener = listener

    # --- reading -------------------------------------------------------------------------

    @property
    def node(self) -> str:
        return self.origin.partition(".")[0]

    def positions(self) -> dict[str, Position]:
        out = dict(self._foreign)
        if self._own.seq:
            out[self.origin] = self._own
        return out

    def position(self, origin: str) -> Position:
        return self._own if origin == self.origin else self._foreign.get(origin, NOWHERE)

    def entries(
        self, origin: str, after: int, *, count_max: int, bytes_max: int
    ) -> list[tuple[int, bytes]]:
        position = self.position(origin)
        if not position.base_seq <= after < position.seq:
            return []
        reader, _, _ = self._present()
        prefix = layout.origin_prefix(origin)
        start, stop = prefix + layout.u64(after + 1), prefix + layout.u64(position.seq + 1)
        out: list[tuple[int, bytes]] = []
        size = 0
        for key, data in islice(reader.range(layout.REPLICATION, start, stop), count_max):
            size += len(data)
            if out and size > bytes_max:
                break
            out.append((layout.from_u64(key[layout.ORIGIN_BYTES :]), data))
        return out

    def hash_at(self, origin: str, seq: int) -> bytes | None:
        position = self.position(origin)
        if seq == position.seq:
            return position.head
        if seq == position.base_seq:
            return position.base_hash
        if not position.base_seq < seq < position.seq:
            return None
        reader, _, _ = self._present()
        key = layout.origin_prefix(origin) + layout.u64(seq)
        data = reader.get(layout.REPLICATION, key)
        return None if data is None else log.decode_entry(data).hash

    def snapshot(
        self, cursor: Cursor, *, count_max: int, bytes_max: int
    ) -> tuple[list[SnapshotItem], Cursor | None]:
        reader, _, _ = self._present()
        stage, start = cursor
        items: list[SnapshotItem] = []
        size = 0
        while stage < len(_SNAPSHOT_DBS):
            for key, item in _items(reader, _SNAPSHOT_DBS[stage], start):
                if items and (len(items) >= count_max or size >= bytes_max):
                    return items, (stage, key)
                if item is not None:
                    items.append(item)
                    size += len(item.body) + len(item.key)
            stage, start = stage + 1, b""
        return items, None

    def records(
        self, start: bytes, *, count_max: int, bytes_max: int
    ) -> tuple[dict[bytes, bytes], bool]:
        bodies: dict[bytes, bytes] = {}
        size = 0
        for key, item in _items(self._present()[0], layout.RECORDS, start):
            if item is None:
                continue
            if len(bodies) >= count_max or size >= bytes_max:
                return bodies, True
            bodies[key] = item.body
            size += len(item.body)
        return bodies, False

    def replicated(self) -> Iterator[bytes]:
        reader, _, _ = self._present()
        for key, _ in reader.range(layout.RECORDS, b"", b"\xff" * 8):
            if _is_replicated(key):
                yield key

    def collected(self) -> dict[str, int]:
        return dict(self._present()[1].collected)

    def alone_from(self) -> int:
        return self._alone_from

    def is_edit(self, entry: bytes) -> bool:
        return adopt.is_edit(entry)

    def replaces_volume(self, write: ForeignWrite) -> bool:
        claims = adopt.claims_by_volume(write)
        return any(self.uid(claim) and not self.uid(volume) for volume, claim in claims.items())

    def floor(self) -> int:
        return self._present()[1].incarnation_floor

    def uid(self, key: ObjectKey) -> str:
        doc = self._get(key)
        return "" if doc is None else str(doc["metadata"]["uid"])

    def status(self, key: ObjectKey) -> ForeignStatus | None:
        return self._statuses.get(key)

    def statuses(self) -> dict[ObjectKey, ForeignStatus]:
        return dict(self._statuses)

    def parked(self) -> list[ObjectKey]:
        """The keys of parked objects, which are stored but not visible."""
        reader, _, _ = self._present()
        return [layout.decode_key(k) for k, _ in reader.range(layout.PARKED, b"", b"\xff" * 8)]

    def conflicts(self, key: ObjectKey) -> tuple[Conflict, ...]:
        """The conflicts of that object that users are shown."""
        record = self.record(key)
        by_user = record is not None and is_user_object(key.kind, record.value("spec"))
        return lost_edits.shown(record) if record is not None and by_user else ()

    def all_conflicts(self) -> Iterator[tuple[ObjectKey, tuple[Conflict, ...]]]:
        """The conflicts of all objects that have any, in key order."""
        for key, record in self.with_lost_values():
            if found := lost_edits.shown(record):
                yield key, found

    def with_lost_values(self) -> Iterator[tuple[ObjectKey, ObjectRecord]]:
        """Users' objects that may have conflicts or lost edits, in key order."""
        reader, _, _ = self._present()
        for key, data in reader.range(layout.RECORDS, b"", b"\xff" * 8):
            if b"]]]" not in data and HAS_LOST not in data:  # A row with losers ends with "]]]".
                continue
            record = decode_record(layout.decode_record_value(data)[2])
            name = layout.decode_key(key)
            if is_user_object(name.kind, record.value("spec")):
                yield name, record

    def deleted_edits(self) -> list[DeletedEdit]:
        """People's edits that lost to a deletion, in key order."""
        return sorted(outstanding(self._present()[0]), key=lambda edit: edit.key)

    def record(self, key: ObjectKey) -> ObjectRecord | None:
        """The stored record, without in-memory changes."""
        reader, _, _ = self._present()
        data = reader.get(layout.RECORDS, layout.encode_key(key))
        return None if data is None else decode_record(layout.decode_record_value(data)[2])

    def edit_stamps(self, key: ObjectKey) -> EditStamps:
        """The edits of that object that this store knows."""
        record = self.record(key)
        return self._stamps_of_missing(key) if record is None else edit_stamps.of_record(record)

    def stamps_before(self, write: Write) -> EditStamps | None:
        """The `edit_stamps` of the write's object, or None if the write needs no turn."""
        if not isinstance(write, edit_stamps.Edit) or shape_for(write.key).volatile:
            return None
        record = self.record(write.key)
        if record is None:
            return self._stamps_of_missing(write.key)
        is_change = edit_stamps.changes(write, record, self._get)
        return edit_stamps.of_record(record) if is_change else None

    def _stamps_of_missing(self, key: ObjectKey) -> EditStamps:
        row = self._present()[0].get(layout.INCARNATIONS, layout.encode_key(key))
        return EditStamps(-1 if row is None else layout.decode_deletion(row)[0], None)

    def record_of(self, obj: Object) -> ObjectRecord | None:
        """The stored record, or None if the object's uid or annotations are out of date."""
        meta = (self._get(obj.key) or {}).get("metadata", {})
        stored = meta.get("uid"), meta.get("annotations") or {}
        same = stored == (obj.metadata.uid, obj.metadata.annotations)
        return self.record(obj.key) if same else None

    def note_acknowledged(self, everywhere: Mapping[str, int] | None) -> None:
        """Record the position that all members have reached in each log, or None without peers.
        Tombstones that a member lacks are kept longer."""
        self._core.acknowledged = everywhere

    def note_met(self) -> None:
        self._core.met = True

    # --- the store's side ----------------------------------------------------------------

    def note(self, group: Group) -> None:
        """Called once a group, after it is visible."""
        origins = tuple(group.positions)
        if group.durable:
            assert group.meta is not None
            self._foreign.update(group.positions)
            if group.origin is not None:
                self.origin = group.origin.name
                self._alone_from = 0
            if group.meta.seq != self._own.seq or group.origin is not None:
                origins = (*origins, self.origin)
            self._own = group.meta.position
        statuses = self._note_statuses(group)
        if group.origin is not None:
            self._statuses.clear()  # they are no longer shown, and peers send them again
        if self._listener is not None and (origins or statuses):
            self._listener(Progress(origins, statuses, group.origin is not None))

    def _note_statuses(self, group: Group) -> dict[ObjectKey, ForeignStatus]:
        """Update the in-memory statuses, and return those that this group added."""
        out: dict[ObjectKey, ForeignStatus] = {}
        if group.durable:
            for key_bytes in group.stored if self._statuses else ():
                self._statuses.pop(layout.decode_key(key_bytes), None)
            for key, live in group.borrowed.items():
                self._keep(key, live)
        for change in group.changes:
            key, new = change.event.key, change.new
            if new is None:
                self._statuses.pop(key, None)
            elif new.provisional is not None and not change.adopted:
                if not group.durable:
                    self._keep(key, new)
                if key in self._statuses:
                    out[key] = self._statuses[key]
        return out

    def _keep(self, key: ObjectKey, live: Live) -> None:
        status = live.provisional
        if status is None or len(self._statuses) >= PENDING_STATUSES_MAX:
            return
        wall_ms, counter, node, epoch, _ = status.stamp
        self._statuses[key] = ForeignStatus(
            live.record.uid, status.value, (wall_ms, counter, node, epoch), status.replaced
        )


def _items(reader: Reader, db: str, start: bytes) -> Iterator[tuple[bytes, SnapshotItem | None]]:
    for key, data in reader.range(
        db, start, b"\xff" * 8 if db != layout.TOMBSTONE_INDEX else b"\xff" * 9
    ):
        if db == layout.RECORDS:
            yield key, _record_item(key, data)
        elif db == layout.PARKED:
            yield key, SnapshotItem(key, data[1:], parked=True)
        else:
            yield key, _tombstone_item(reader, data)


def _record_item(key: bytes, data: bytes) -> SnapshotItem | None:
    if not _is_replicated(key):
        return None
    return SnapshotItem(key, layout.decode_record_value(data)[2])


def _tombstone_item(reader: Reader, data: bytes) -> SnapshotItem | None:
    _, _, tail = layout.decode_deletion(data)
    uid, _, key = tail.partition(b"\0")
    dead = reader.get(layout.TOMBSTONES, uid)
    return None if dead is None else SnapshotItem(key, dead[1:])


def _is_replicated(key: bytes) -> bool:
    shape = shape_of(key.partition(b"\0")[0].decode())
    return shape is None or not shape.volatile
