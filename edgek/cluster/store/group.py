"""Types for a group of commits that are planned and written together, and for unpersisted state.

These values pass from a group's plan to its rows (`rows.py`), to the writer's state (`core.py`) and
to readers (`reading.py`). This module is pure.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Protocol

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import Position
from edgek.cluster.replication.registers import ObjectRecord
from edgek.cluster.store.api import AnyWrite, Event, EventType, Written
from edgek.cluster.store.batch import Batch, Change, Live, NewTombstone, WriterOrigin
from edgek.cluster.store.documents import shape_of
from edgek.cluster.store.history import Meta
from edgek.cluster.store.layout import u64
from edgek.errors import EdgekError
from edgek.util.classes import define, field, frozen


class CommitRequest(Protocol):
    """A waiting commit: its writes and its outcome."""

    writes: Sequence[AnyWrite]
    outcome: list[Written] | EdgekError | None
    writer: str


@frozen
class Pending:
    """A volatile change that is not on disk yet. Changes of one key are coalesced."""

    event: Event
    created: int
    prev: int
    key_bytes: bytes
    body: bytes  # the last state of a deleted object; otherwise empty


@define
class Group:
    """Commits planned together. `durable`: it needs a synced transaction."""

    revision: int
    seq: int
    now: float
    durable: bool = False
    own: bool = False  # it writes to this node's log, and so persists the volatile state
    planned: list[CommitRequest] = field(factory=list)
    staged: dict[bytes, Live | None] = field(factory=dict)
    incarnations: dict[bytes, int] = field(factory=dict)
    changes: list[Change] = field(factory=list)
    ring: dict[ObjectKey, None] | None = None
    meta: Meta | None = None  # set by put
    stored: Mapping[bytes, Live | None] = field(factory=dict)  # set by put
    held: bool = False  # own statuses without a dot remain; set by accept
    grown: int = 0  # changes since the last compaction; set by put
    log_from: int = 0  # where the next compaction begins; set by put
    origin: WriterOrigin | None = None  # a new one, when this group opened an epoch
    tombstones: list[NewTombstone] = field(factory=list)
    parked: dict[bytes, ObjectRecord | None] = field(factory=dict)
    deleted_edits: list[tuple[ObjectKey, ObjectRecord]] = field(factory=list)
    positions: dict[str, Position] = field(factory=dict)  # of the foreign logs that changed
    rows: list[tuple[bytes, bytes]] = field(factory=list)
    dropped: list[tuple[str, int, int]] = field(factory=list)
    notes: list[tuple[int, bytes, bytes]] = field(factory=list)
    floor: int = 0  # of incarnation numbers, as a peer has it
    level: int = 1  # to which the store is raised
    solid: set[bytes] = field(factory=set)  # staged keys whose record must be put
    borrowed: dict[ObjectKey, Live] = field(factory=dict)  # stored, with a provisional status

    def take(self, batch: Batch) -> None:
        self.revision, self.seq = batch.revision, batch.seq
        self.staged.update(batch.staged)
        self.solid.update(batch.staged.keys() - batch.showed)
        self.incarnations.update(batch.incarnations)
        self.changes.extend(batch.changes)
        self.ring = self.ring if batch.ring is None else batch.ring
        self.tombstones.extend(batch.tombstones)
        self.parked.update(batch.parked)
        self.deleted_edits.extend(batch.deleted_edits)
        self.positions.update(batch.positions)
        self.rows.extend(batch.rows)
        self.dropped.extend(batch.dropped)
        self.notes.extend(batch.notes)
        self.floor = max(self.floor, batch.floor)
        self.level = max(self.level, batch.level)
        if batch.reopened is not None:
            self.origin = batch.origin

    @property
    def events(self) -> list[Event]:
        return [c.event for c in self.changes]


def note_pending(pending: dict[bytes, Pending], change: Change) -> None:
    """Add a volatile change. Each key has one entry, with the first change's `prev` and `created`
    and the last change's event. A recreated object gets a second entry."""
    key = change.key_bytes
    before = pending.get(key)
    if before is not None and before.event.type is EventType.DELETED:
        pending[key + u64(change.revision)] = pending.pop(key)
        before = None
    prev = change.old.revision if change.old else 0
    live = change.new or change.old
    shape = shape_of(change.event.key.kind)
    created = live.created if live is not None and shape is not None and shape.volatile else 0
    if before is not None:
        prev, created = before.prev, before.created
    body = b"" if change.new is not None else change.body
    pending[key] = Pending(change.event, created, prev, key, body)
