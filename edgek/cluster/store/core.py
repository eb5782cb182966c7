"""The transaction core: the single writer's pure state, shared by the LMDB and memory stores.

It holds the revisions, this origin's seq and hash chain, the overlay of volatile state, the ring
buffer of Events and the meta record, and it decides when to compact. `rows.py` builds the rows.

A group of commits goes through three steps, so that a disk failure leaves the state unchanged:

    group = core.plan(view, requests, now, mono_ms)   # stage each batch; a bad one fails alone
    core.put(txn, group)                              # write all rows, only if group.durable
    ... the caller commits and syncs the transaction ...
    core.accept(group)                                # the group becomes the current state

Volatile state (status, Events) stays in `overlay` (records) and `pending` (one log entry per key)
until a durable group persists it. Status registers get their dots then, if the group writes to this
node's own log. A group that only adopts other nodes' writes leaves them without dots, `shown` over
the stored state like the statuses of other nodes (`adopt.py`).

A group that merges a record is always durable, also in the middle of a snapshot. A record in
`overlay` may be left unwritten if its status has no dot, so it must differ in nothing else.

Revisions are never reused, because `ceiling` is persisted ahead of every revision issued. A clean
close stores ceiling = revision. Otherwise the store reopens at the ceiling, and watches that start
in the lost range get Compacted (`gaps`).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.replication import log as replication_log
from edgek.cluster.replication.hlc import Hlc
from edgek.cluster.replication.log import Position
from edgek.cluster.replication.registers import (
    SUSPECTS,
    ObjectRecord,
    Tombstone,
    decode,
    decode_record,
)
from edgek.cluster.store import layout, rows
from edgek.cluster.store.batch import Batch, Live, WriterOrigin, merged_tombstone
from edgek.cluster.store.documents import materialise
from edgek.cluster.store.edits.deleted_edits import Row, undismissed
from edgek.cluster.store.group import CommitRequest, Group, Pending, note_pending
from edgek.cluster.store.history import (
    REVISION_BLOCK,
    Meta,
    Opened,
    compact,
    drop_entries,
    origin_row,
    put_epoch,
)
from edgek.cluster.store.layout import Reader, Txn, u64
from edgek.cluster.store.plan import plan
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.util.classes import frozen

PENDING_MAX = 4096  # volatile changes (about 2 kB each) that force a write to the disk
RECENT_KEPT = 128  # objects the writer keeps decoded; about 10 kB each
COMPACT_EVERY = 128  # changes between two compactions; each removes up to twice as many entries
# A larger value costs the same in total, but delays the one commit that compacts.
QUICK_WRITES_MAX = 64  # the largest group that the trio thread plans itself: 4 ms on a PC


@frozen
class StoreLimits:
    """The settings of Config that the store uses."""

    watch_buffer_events_max: int = 4096
    write_queue_max: int = 4096
    log_revisions_kept: int = 20_000
    events_kept_max: int = 1000
    status_flush_s: float = 900.0

    @classmethod
    def of(cls, config: Config) -> StoreLimits:
        return cls(
            config.watch_buffer_events_max,
            config.write_queue_max,
            config.log_revisions_kept,
            config.events_kept_max,
            config.status_flush_s,
        )


class Core:
    """The writer's state. One thread at a time."""

    def __init__(self, opened: Opened, hlc: Hlc, limits: StoreLimits) -> None:
        self.origin = opened.origin
        self.meta = opened.meta
        self.revision = opened.meta.revision
        self.hlc = hlc
        self.limits = limits
        self.positions = opened.positions  # of foreign logs, by origin
        self.acknowledged: Mapping[str, int] | None = None  # by every member; None: a lone node
        self.met = False  # a peer has a matching copy of this node's log
        self.overlay: dict[bytes, Live | None] = {}  # by encoded key
        self.shown: dict[bytes, Live] = {}  # stored objects with a provisional status on top
        self.held: set[bytes] = set()  # keys in `shown` whose status this node wrote
        self.pending: dict[bytes, Pending] = {}
        self.ring = opened.ring
        self._grown = 0
        self._log_from = 0
        self._recent: dict[bytes, Live] = {}  # recently stored objects, oldest first

    # --- plan ----------------------------------------------------------------------------

    def plan(
        self,
        reader: Reader,
        requests: Sequence[CommitRequest],
        now: float,
        mono_ms: int,
        refusal: EdgekError | None = None,
    ) -> Group:
        """Stage every request in order, and set its outcome to its Written list or its error. A
        failed request stages nothing. With `refusal` (the disk failed), requests that need the disk
        get that error, and the group stays volatile."""
        group = Group(self.revision, self.meta.seq, now)
        view = _GroupView(self, group, reader)
        for request in requests:
            batch = Batch(
                view,
                group.origin or self.origin,
                self.hlc,
                now,
                mono_ms,
                group.revision,
                group.seq,
                self.limits.events_kept_max,
                request.writer,
            )
            try:
                request.outcome = plan(batch, request.writes)
            except EdgekError as error:
                request.outcome = error
                continue
            own = batch.must_sync or batch.seq > group.seq or batch.reopened is not None
            own = own or batch.revision >= self.meta.ceiling  # persist the next block
            own = own or len(self.pending) + len(group.changes) >= PENDING_MAX
            foreign = batch.positions or batch.parked or batch.tombstones or batch.floor
            durable = own or bool(foreign) or batch.merged or batch.level > self.meta.level
            if durable and refusal is not None:
                request.outcome = refusal
                continue
            group.durable = group.durable or durable
            group.own = group.own or own
            group.take(batch)
            group.planned.append(request)
        return group

    @property
    def dirty(self) -> bool:
        """Whether there is volatile state that no commit has persisted."""
        return bool(self.overlay or self.pending or self.held)

    def is_quick(self, writes: int) -> bool:
        """Whether a group of that many writes is quick to plan and stage. It must be small and must
        not trigger compaction, which may read uncached pages."""
        writes += len(self.pending) + len(self.held)
        return writes <= QUICK_WRITES_MAX and self._grown + writes < COMPACT_EVERY

    # --- put -----------------------------------------------------------------------------

    def put(self, txn: Txn, group: Group, *, closing: bool = False) -> None:
        """Write a durable group and all volatile state into one transaction."""
        held = {key: self.shown[key] for key in self.held} if group.own else {}
        live = {**held, **self.overlay, **group.staged}
        origin = group.origin or self.origin
        persisted = rows.assign_dots(group, live, origin)
        group.stored = {**live, **persisted}
        for name, after, until in group.dropped:
            drop_entries(txn, name, after, until)
        rows.put_records(txn, group, live, persisted)
        rows.put_log(txn, group, self.pending, self.origin.prefix)
        head = self.meta.head if group.origin is None else replication_log.GENESIS
        head = rows.put_replication(txn, group, persisted, origin, head)
        rows.put_tombstones(txn, group)
        rows.put_parked(txn, group)
        meta = self.meta
        if group.origin is not None:
            meta = meta._replace(base_seq=0, base_hash=replication_log.GENESIS)
            put_epoch(txn, group.origin.epoch)
        meta = meta._replace(
            revision=group.revision,
            seq=group.seq,
            head=head,
            hlc=self.hlc.last,
            incarnation_floor=max(meta.incarnation_floor, group.floor),
            ceiling=group.revision if closing else self._ceiling(group.revision),
            alone_from=-1 if self.met or group.origin is not None else meta.alone_from,
            level=_level(max(meta.level, group.level), group, self.origin.node),
        )
        group.log_from = self._log_from
        grown = self._grown + len(group.changes) + len(self.pending) + len(group.rows)
        if grown >= COMPACT_EVERY:
            meta = self._compact(txn, group, meta, 2 * grown)
            grown = 0
        group.grown = grown
        group.meta = meta
        txn.put(layout.META, b"state", group.meta.dump())
        for name, position in group.positions.items():
            txn.put(layout.META, origin_row(name), layout.encode_position(position))

    def _compact(self, txn: Txn, group: Group, meta: Meta, budget: int) -> Meta:
        positions = {**self.positions, **group.positions}
        acknowledged = self.acknowledged
        if acknowledged is None and positions:  # peers exist, but none has reported yet
            acknowledged = {}
        meta, changed, group.log_from = compact(
            txn,
            meta,
            group.origin or self.origin,
            {**self.positions, **group.positions},
            revisions_kept=self.limits.log_revisions_kept,
            budget=budget,
            acknowledged=acknowledged,
            log_from=self._log_from,
        )
        group.positions.update(changed)
        return meta

    def _ceiling(self, revision: int) -> int:
        if self.meta.ceiling - revision > REVISION_BLOCK // 2:
            return self.meta.ceiling
        return revision + REVISION_BLOCK

    # --- accept --------------------------------------------------------------------------

    def accept(self, group: Group) -> None:
        """Make a committed or volatile group the current state."""
        self.revision = group.revision
        if group.ring is not None:
            self.ring = group.ring
        if group.durable:
            assert group.meta is not None
            self.meta = group.meta
            self._grown = group.grown
            self._log_from = group.log_from
            self.positions.update(group.positions)
            self._remember(group.stored)
            self._show(group)
            group.held = bool(self.held)
            self.overlay.clear()
            self.pending.clear()
            if group.origin is not None:
                self._reopen(group.origin)
            return
        self.overlay.update(group.staged)
        for change in group.changes:
            note_pending(self.pending, change)

    def _show(self, group: Group) -> None:
        if self.shown:
            for key in group.stored:
                self.shown.pop(key, None)
            self.held.difference_update(group.stored)
        for borrowed, live in group.borrowed.items():
            key = layout.encode_key(borrowed)
            self.shown[key] = live
            if live.provisional is not None and live.provisional.stamp.node == self.origin.node:
                self.held.add(key)

    def _reopen(self, origin: WriterOrigin) -> None:
        """Switch to a new origin, and drop cached objects because they have the old prefix."""
        self.origin = origin
        self._recent.clear()
        self.shown.clear()  # peers send these statuses again
        self.held.clear()

    def _remember(self, stored: Mapping[bytes, Live | None]) -> None:
        """Cache the objects that were just stored, because they are likely to change again."""
        for key, live in stored.items():
            self._recent.pop(key, None)
            if live is not None and len(stored) <= RECENT_KEPT:
                self._recent[key] = live
        while len(self._recent) > RECENT_KEPT:
            del self._recent[next(iter(self._recent))]

    def live(self, reader: Reader, key: ObjectKey, key_bytes: bytes) -> Live | None:
        """The object as committed, volatile state included."""
        if key_bytes in self.overlay:
            return self.overlay[key_bytes]
        live = self.shown.get(key_bytes) or self._recent.get(key_bytes)
        if live is not None:
            return live
        value = reader.get(layout.RECORDS, key_bytes)
        return None if value is None else decode_live(key, value, self.origin.prefix)


@frozen
class _GroupView:
    """What a batch sees: the group so far, over volatile state, over the databases."""

    core: Core
    group: Group
    reader: Reader

    def live(self, key: ObjectKey, key_bytes: bytes) -> Live | None:
        if key_bytes in self.group.staged:
            return self.group.staged[key_bytes]
        return self.core.live(self.reader, key, key_bytes)

    def incarnation(self, key_bytes: bytes) -> int:
        n = self.group.incarnations.get(key_bytes)
        if n is not None:
            return n
        row = self.reader.get(layout.INCARNATIONS, key_bytes)
        if row is None:
            return self.floor()
        return layout.decode_deletion(row)[0] + 1

    def floor(self) -> int:
        return max(self.core.meta.incarnation_floor, self.group.floor)

    def last_deleted(self, key_bytes: bytes) -> int:
        n = self.group.incarnations.get(key_bytes)
        if n is not None:
            return n - 1
        row = self.reader.get(layout.INCARNATIONS, key_bytes)
        return -1 if row is None else layout.decode_deletion(row)[0]

    def get_parked(self, key_bytes: bytes) -> ObjectRecord | None:
        if key_bytes in self.group.parked:
            return self.group.parked[key_bytes]
        data = self.reader.get(layout.PARKED, key_bytes)
        return None if data is None else decode_record(data[1:])

    def position(self, origin: str) -> Position:
        if origin in self.group.positions:
            return self.group.positions[origin]
        if origin == self.core.origin.name:
            return self.core.meta.position
        return self.core.positions.get(origin, replication_log.NOWHERE)

    def entry(self, origin: str, seq: int) -> bytes | None:
        return self.reader.get(layout.REPLICATION, layout.origin_prefix(origin) + u64(seq))

    def tombstoned(self, uid: str) -> bool:
        if any(g.uid == uid for g in self.group.tombstones):
            return True
        return self.reader.get(layout.TOMBSTONES, uid.encode()) is not None

    def tombstone(self, uid: str) -> Tombstone | None:
        data = self.reader.get(layout.TOMBSTONES, uid.encode())
        stored = None if data is None else decode(data[1:])
        return merged_tombstone(stored, self.group.tombstones, uid)

    def collects(self) -> bool:
        return bool(self.core.meta.collected)

    def flagged(self) -> Iterator[bytes]:
        for key_bytes, data in self.reader.range(layout.RECORDS, b"", b"\xff" * 8):
            if SUSPECTS in data:
                yield key_bytes

    def deleted_edits(self, key: ObjectKey) -> Iterator[Row]:
        return undismissed(self.reader, key)

    def common_level(self) -> int:
        found = [levels.LEVEL]
        for _, data in self.reader.range(layout.RECORDS, *layout.kind_range("Member")):
            member = decode_record(layout.decode_record_value(data)[2])
            if member.value("deletion") is None:
                text = member.value(f"annotations/{levels.ANNOTATION}") or ""
                found.append(levels.advertised({levels.ANNOTATION: text}))
        return min(found)

    def ring(self) -> Mapping[ObjectKey, None]:
        return self.core.ring if self.group.ring is None else self.group.ring


def _level(level: int, group: Group, node_id: str) -> int:
    """The store's feature level after a group, whether its objects were written or replicated.

    Only this node's own lock-out counts, because another's may arrive while `edgek install` can
    still put an older release back here."""
    if level == levels.LEVEL:
        return level
    records = [(key, live.record) for key, live in group.stored.items() if live is not None]
    for key, record in (*records, *group.parked.items()):
        spec = record.registers.get("spec") if record is not None else None
        kind = key.partition(b"\0")[0].decode()
        for value, _ in spec.versions() if spec is not None else ():  # A loser can be restored.
            doc = value or {}
            level = max(level, levels.needed_to_store(kind, doc))
            is_own_member = kind == "Member" and doc.get("spec", {}).get("nodeID") == node_id
            if is_own_member and levels.has_lock_out(doc):
                level = max(level, levels.LEVEL_MIN)
    return level


def decode_live(key: ObjectKey, value: bytes, prefix: int) -> Live:
    """Decode a row of the records database."""
    revision, created, body = layout.decode_record_value(value)
    record = decode_record(body)
    return Live(record, revision, created, materialise(key, record, prefix | revision))
