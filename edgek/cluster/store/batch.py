"""Stages the changes of one commit before anything is written.

A change of registers becomes a record, an event, a replication delta and a revision. `plan.py`
interprets the writes, and `rows.py` stores the result. The core accepts the whole batch, or
discards it if a write raises an exception.

All registers of one write share one stamp. Durable writes take the next seq of this origin's log,
and volatile writes have seq 0 until they are persisted. Everything is encoded here, once, so that
an encoding error fails only the commit that caused it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from hashlib import sha1
from typing import Any, NamedTuple, Protocol

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.creations import CREATED, created, witnessed
from edgek.cluster.replication.hlc import ZERO, Hlc, Stamp
from edgek.cluster.replication.log import Position
from edgek.cluster.replication.merge import join, merge, prune
from edgek.cluster.replication.registers import (
    LOST,
    ObjectRecord,
    Register,
    State,
    Tombstone,
    WriteStamp,
    decode,
    encode,
    replaced_stamp,
    write,
)
from edgek.cluster.store.api import Document, Event, EventType, Revision, Written
from edgek.cluster.store.documents import Shape, is_user_object, materialise, shape_of, timestamp
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.authors import EDITED, author_of, edit_marks, is_person, register_for
from edgek.cluster.store.edits.deleted_edits import Row, made_again
from edgek.cluster.store.edits.lost_edits import LostEdit
from edgek.cluster.store.layout import encode_key
from edgek.errors import BadRequest, Conflict, NotFound
from edgek.util.classes import define, evolve, field, frozen


class Live(NamedTuple):
    """An existing object: its record, local revision, creating revision and document. While its
    status is provisional (has no dot yet), `under` is the last stored status."""

    record: ObjectRecord
    revision: int
    created: int
    doc: Document
    under: Register | None = None

    @property
    def provisional(self) -> Register | None:
        """The status, while it has no dot."""
        status = self.record.registers.get("status")
        return status if status is not None and not status.stamp.seq else None

    @property
    def dotted(self) -> ObjectRecord:
        """The record as it is stored and compared: without a provisional status."""
        if self.provisional is None:
            return self.record
        registers = {**self.record.registers}
        if self.under is None:
            del registers["status"]
        else:
            registers["status"] = self.under
        return evolve(self.record, registers=registers)


class Change(NamedTuple):
    """One event and the resulting state. `new` is None after a deletion. `delta` goes to the
    replication log. It is None for volatile changes, and shares `body` for a creation."""

    event: Event
    key_bytes: bytes
    revision: int
    old: Live | None
    new: Live | None
    body: bytes  # the record the event shows, encoded
    delta: bytes | None
    seq: int  # of this origin's log; 0: volatile, unless adopted
    adopted: bool = False  # it came from another origin's log


class NewTombstone(NamedTuple):
    """A tombstone to store. `revision` is the local revision of its event, or one of its own."""

    key_bytes: bytes
    uid: str
    n: int
    revision: int
    body: bytes


@frozen
class WriterOrigin:
    """The identity of the local writer, which is fixed while the store is open."""

    node: str
    epoch: int
    prefix: int  # of revisions
    uid_seed: bytes  # uuid5 namespace of the cluster

    @property
    def name(self) -> str:
        """The origin's name in stamps and version vectors."""
        return f"{self.node}.{self.epoch}"


class View(Protocol):
    """The state that a batch starts from."""

    def live(self, key: ObjectKey, key_bytes: bytes) -> Live | None: ...
    def incarnation(self, key_bytes: bytes) -> int:
        """The incarnation number that a new object with that key gets."""
        ...

    def last_deleted(self, key_bytes: bytes) -> int:
        """The newest incarnation of that key that is known to be deleted, or -1."""
        ...

    def floor(self) -> int:
        """All tombstones that any node has dropped had incarnation numbers below this."""
        ...

    def get_parked(self, key_bytes: bytes) -> ObjectRecord | None:
        """The parked record of that key, which is stored but not visible."""
        ...

    def position(self, origin: str) -> Position:
        """The local position in a log, which may be this origin's own."""
        ...

    def entry(self, origin: str, seq: int) -> bytes | None:
        """A row of a log."""
        ...

    def tombstoned(self, uid: str) -> bool: ...

    def tombstone(self, uid: str) -> Tombstone | None:
        """The stored or staged tombstone of that uid."""
        ...

    def collects(self) -> bool:
        """Whether some tombstones are no longer kept here."""
        ...

    def flagged(self) -> Iterator[bytes]:
        """Keys of stored objects that have a clock-skew flag. It scans all records."""
        ...

    def deleted_edits(self, key: ObjectKey) -> Iterator[Row]:
        """The edits that lost to earlier deletions of that name."""
        ...

    def common_level(self) -> int:
        """The highest feature level that every member has."""
        ...

    def ring(self) -> Mapping[ObjectKey, None]:
        """Keys of Event objects, least recently counted first."""
        ...


@define
class Batch:
    """The staged changes of one commit. `now` and `mono_ms` are the time of planning."""

    view: View
    origin: WriterOrigin
    hlc: Hlc
    now: float
    mono_ms: int
    revision: int  # the last one issued
    seq: int  # the last one issued
    events_kept_max: int
    writer: str = ""  # see `authors.py`
    staged: dict[bytes, Live | None] = field(factory=dict)  # by encoded key
    incarnations: dict[bytes, int] = field(factory=dict)
    changes: list[Change] = field(factory=list)
    ring: dict[ObjectKey, None] | None = None
    must_sync: bool = False
    merged: bool = False  # a record has changed by a merge: only statuses may wait in memory
    tombstones: list[NewTombstone] = field(factory=list)
    parked: dict[bytes, ObjectRecord | None] = field(factory=dict)  # None: remove it
    deleted_edits: list[tuple[ObjectKey, ObjectRecord]] = field(factory=list)
    positions: dict[str, Position] = field(factory=dict)  # of foreign logs
    rows: list[tuple[bytes, bytes]] = field(factory=list)  # of the replication log, foreign
    dropped: list[tuple[str, int, int]] = field(factory=list)  # to drop: origin, after, until
    showed: set[bytes] = field(factory=set)  # keys of which only a foreign status changed
    # Entries of our own log that have no event: seq, key, delta.
    notes: list[tuple[int, bytes, bytes]] = field(factory=list)
    floor: int = 0  # of incarnation numbers, as a peer has it
    level: int = 1  # to which the store is raised
    reopened: Position | None = None  # where the previous epoch's log was truncated
    born: str = field(init=False)

    @born.default
    def _born(self) -> str:
        return timestamp(self.now)

    def advance(self) -> None:
        """Advance the clock. Call it once for each batch."""
        self.hlc.advance(int(self.now * 1000), self.mono_ms)

    # --- looking -------------------------------------------------------------------------

    def live(self, key: ObjectKey, key_bytes: bytes | None = None) -> Live | None:
        key_bytes = key_bytes or encode_key(key)
        if key_bytes in self.staged:
            return self.staged[key_bytes]
        return self.view.live(key, key_bytes)

    def existing(
        self, verb: str, key: ObjectKey, uid: str | None, expected: Revision | None
    ) -> Live:
        live = self.live(key)
        if live is None:
            raise NotFound(f"{verb} {key}: not found")
        self.check(live, verb, key, uid, expected)
        return live

    def check(
        self, live: Live, verb: str, key: ObjectKey, uid: str | None, expected: Revision | None
    ) -> None:
        """Raises Conflict unless it is that incarnation, at that resourceVersion."""
        if uid is not None and uid != live.record.uid:
            raise Conflict(f"{verb} {key}: it is another object of that name (uid differs)")
        if expected is not None and expected != self.origin.prefix | live.revision:
            raise Conflict(
                f"{verb} {key}: it changed since it was read",
                hint="read it again and repeat the change",
            )

    def last_deleted(self, key_bytes: bytes) -> int:
        """The newest incarnation of that key that is known to be deleted, or -1."""
        n = self.incarnations.get(key_bytes)
        return self.view.last_deleted(key_bytes) if n is None else n - 1

    def tombstone(self, uid: str) -> Tombstone | None:
        return merged_tombstone(self.view.tombstone(uid), self.tombstones, uid)

    def get_parked(self, key_bytes: bytes) -> ObjectRecord | None:
        if key_bytes in self.parked:
            return self.parked[key_bytes]
        return self.view.get_parked(key_bytes)

    def position(self, origin: str) -> Position:
        return self.positions.get(origin) or self.view.position(origin)

    def prune(self, record: ObjectRecord) -> ObjectRecord:
        """The record without obsolete clock-skew flags."""
        return prune(record, lambda m: m.seq <= self.position(m.origin).seq)

    # --- staging -------------------------------------------------------------------------

    def create(
        self,
        key: ObjectKey,
        key_bytes: bytes,
        shape: Shape,
        values: Mapping[str, Any],
        born: str = "",
    ) -> Written:
        durable = not shape.volatile
        n = self.incarnation(key_bytes) if durable else self.revision + 1
        stamp = self.next_stamp(durable, ZERO)
        registers = {name: Register(value, stamp) for name, value in values.items()}
        if durable and is_user_object(key.kind, values["spec"]):
            dead = self.tombstone(self.uid(key, n - 1)) if n else None
            if not n or (dead is not None and dead.seen):
                registers[CREATED] = created(stamp, dead.seen if dead else {})
            if is_person(self.writer):
                registers[EDITED] = Register(None, stamp)
        record = ObjectRecord(self.uid(key, n), n, born or self.born, {stamp.origin: 1}, registers)
        parked = self.get_parked(key_bytes) if durable else None
        if parked is None:
            return self._stage(key, key_bytes, None, record, None, stamp)
        merged = merge(parked, record)  # remote changes that arrived before any creation
        assert isinstance(merged, ObjectRecord)
        self.parked[key_bytes] = None
        return self._stage(key, key_bytes, None, self.prune(merged), record, stamp)

    def update(
        self,
        key: ObjectKey,
        old: Live,
        values: Mapping[str, Any],
        *,
        durable: bool = True,
        raise_generation: bool = False,
        above: Stamp = ZERO,
        keeps_losers: bool = True,
    ) -> Written:
        """Write those registers with a stamp later than `above`. Empty `values` change nothing."""
        if not values:
            return Written(Revision(self.origin.prefix | old.revision), old.doc, changed=False)
        if keeps_losers and LOST not in values and lost_edits.is_concerned(old.record, values):
            values = {**values, **self.lost_edits_after(key, old, values)}
        if durable and "status" not in values:
            for row in self.earlier_edits(key, old.record):
                self.dismiss(key, row.deletion.uid, made_again(row, old.record))
        if durable and (by := register_for(self.writer, key.kind, old.record, values)):
            values = {**values, by: None, **edit_marks(self.writer, values)}
            if is_person(self.writer):
                values |= lost_edits.removal_mark(old.record, values)
        stamp = self.next_stamp(durable, max(above, replaced_stamp(old.record, values)))
        record, delta = write(old.record, values, stamp, raise_generation=raise_generation)
        if durable and _completes_deletion(record, values, self.now):
            return self.delete(key, old, record, stamp)
        return self._stage(key, encode_key(key), old, record, delta, stamp)

    def lost_edits_after(
        self, key: ObjectKey, old: Live, values: Mapping[str, Any], *undone: LostEdit
    ) -> dict[str, Any]:
        """The register LOST if a write of `values` changes it. It also keeps the `undone` edits."""
        record = old.record
        new = [*lost_edits.erased_by(record, values), *undone]
        is_shown = is_user_object(key.kind, record.value("spec"))
        if new and not (is_shown and self.view.common_level() >= lost_edits.LEVEL):
            new = []
        ending = lost_edits.fulfilled_by(record, values)
        if not new and not ending:
            return {}
        kept = lost_edits.of(record).without(ending).adding(new, self.origin.node)
        return {LOST: kept.as_value()}

    def delete(
        self, key: ObjectKey, old: Live, last: ObjectRecord, stamp: WriteStamp | None = None
    ) -> Written:
        """Remove the object. Durable kinds get a tombstone, and volatile kinds do not."""
        key_bytes = encode_key(key)
        durable = not shape_for(key).volatile
        self.revision += 1
        revision = Revision(self.origin.prefix | self.revision)
        doc = materialise(key, last, revision)
        tombstone = None
        seq = 0
        if durable:
            stamp = stamp or self.next_stamp(True, replaced_stamp(last, last.registers))
            seq = stamp.seq
            had_seen = witnessed(last) if is_user_object(key.kind, last.value("spec")) else {}
            at_ms = int(self.now * 1000)
            tombstone = encode(Tombstone(last.uid, last.n, stamp, at_ms, had_seen))
            self.put_tombstone(key_bytes, last.uid, last.n, tombstone)
        else:
            self._ring().pop(key, None)
        event = Event(revision, EventType.DELETED, key, doc, old.doc, writer=self.writer)
        self.staged[key_bytes] = None
        self.changes.append(
            Change(event, key_bytes, self.revision, old, None, encode(last), tombstone, seq)
        )
        return Written(revision, doc, deleted=True)

    def earlier_edits(self, key: ObjectKey, record: ObjectRecord) -> Iterable[Row]:
        """The edits that lost to the deletions of the record's earlier incarnations."""
        has_earlier = record.n > 0 and is_user_object(key.kind, record.value("spec"))
        return self.view.deleted_edits(key) if has_earlier else ()

    def dismiss(self, key: ObjectKey, uid: str, stamps: Collection[WriteStamp]) -> None:
        """Give up those edits of a deleted incarnation, and all earlier ones of their hosts."""
        dead = self.tombstone(uid)
        if dead is None or not stamps:
            return
        for stamp in stamps:
            dead = evolve(dead, dismissed=join(dead.dismissed, {stamp.origin: stamp.seq}))
        self.note(encode_key(key), dead)
        self.revision += 1
        self.put_tombstone(encode_key(key), dead.uid, dead.n, encode(dead))

    def note(self, key_bytes: bytes, delta: State) -> None:
        """Add an entry to this node's log that changes no document."""
        stamp = self.next_stamp(True, ZERO)
        self.notes.append((stamp.seq, key_bytes, encode(delta)))

    def put_tombstone(self, key_bytes: bytes, uid: str, n: int, tombstone: bytes) -> None:
        """Stage a tombstone at the newest revision."""
        self.tombstones.append(NewTombstone(key_bytes, uid, n, self.revision, tombstone))
        self.incarnations[key_bytes] = max(self.last_deleted(key_bytes), n) + 1
        parked = self.get_parked(key_bytes)
        if parked is not None and parked.n <= n:
            self.parked[key_bytes] = None

    def _stage(
        self,
        key: ObjectKey,
        key_bytes: bytes,
        old: Live | None,
        record: ObjectRecord,
        delta: ObjectRecord | None,
        stamp: WriteStamp,
    ) -> Written:
        self.revision += 1
        local = self.revision
        revision = Revision(self.origin.prefix | local)
        doc = materialise(key, record, revision)
        if old is None:
            event = Event(revision, EventType.ADDED, key, doc, None, writer=self.writer)
            new = Live(record, local, local, doc)
        else:
            author = author_of(old.record, record)
            event = Event(revision, EventType.MODIFIED, key, doc, old.doc, author, self.writer)
            new = succeed(old, record, local, doc)
        try:
            body = encode(record)
            delta_body = body if delta is None else encode(delta)
        except TypeError as error:  # nothing is stored yet, so only this batch fails
            raise BadRequest(f"write {key}: not a JSON document: {error}") from error
        self.staged[key_bytes] = new
        logged = delta_body if stamp.seq else None
        self.changes.append(Change(event, key_bytes, local, old, new, body, logged, stamp.seq))
        return Written(revision, doc)

    def next_stamp(self, durable: bool, replaced: Stamp) -> WriteStamp:
        wall_ms, counter = self.hlc.stamp(replaced)
        seq = 0
        if durable:
            seq = self.seq = self.seq + 1
        return WriteStamp(wall_ms, counter, self.origin.node, self.origin.epoch, seq)

    def incarnation(self, key_bytes: bytes) -> int:
        """The incarnation number that a new object with that key gets."""
        n = self.incarnations.get(key_bytes)
        n = self.view.incarnation(key_bytes) if n is None else n
        parked = self.get_parked(key_bytes)
        return n if parked is None else max(n, parked.n)

    def uid(self, key: ObjectKey, n: int) -> str:
        """The uid of that incarnation."""
        name = f"{key.kind}/{key.namespace}/{key.name}/{n}"
        h = sha1(self.origin.uid_seed + name.encode(), usedforsecurity=False).hexdigest()
        variant = "89ab"[int(h[16], 16) & 3]
        return f"{h[:8]}-{h[8:12]}-5{h[13:16]}-{variant}{h[17:20]}-{h[20:32]}"

    def _ring(self) -> dict[ObjectKey, None]:
        if self.ring is None:
            self.ring = dict(self.view.ring())
        return self.ring

    def touch_ring(self, key: ObjectKey) -> None:
        """Make `key` the newest Event, and delete the oldest ones beyond the limit."""
        ring = self._ring()
        ring.pop(key, None)
        ring[key] = None
        while len(ring) > self.events_kept_max:
            oldest = next(iter(ring))
            live = self.live(oldest)
            if live is None:
                del ring[oldest]
            else:
                self.delete(oldest, live, live.record)


def succeed(old: Live, record: ObjectRecord, revision: int, doc: Document) -> Live:
    """The object after a local write. It keeps the stored status in `under`."""
    new = Live(record, revision, old.created, doc)
    if new.provisional is None:
        return new
    status = old.record.registers.get("status")
    return new._replace(under=status if old.provisional is None else old.under)


def merged_tombstone(
    stored: State | None, new: Iterable[NewTombstone], uid: str
) -> Tombstone | None:
    """The tombstone of that uid after merging the stored one with the `new` ones."""
    found = stored
    for staged in (decode(g.body) for g in new if g.uid == uid):
        found = staged if found is None else merge(found, staged)
    return found if isinstance(found, Tombstone) else None


def shape_for(key: ObjectKey) -> Shape:
    shape = shape_of(key.kind)
    if shape is None:
        raise BadRequest(f"write {key}: no such kind")
    if bool(key.namespace) != shape.namespaced:
        which = "needs a namespace" if shape.namespaced else "has no namespace"
        raise BadRequest(f"write {key}: a {key.kind} {which}")
    return shape


def held(record: ObjectRecord) -> bool:
    return any(
        r.value is not None for n, r in record.registers.items() if n.startswith("finalizers/")
    )


def is_due(record: ObjectRecord, now: float) -> bool:
    """Whether its deletion is due and no finalizer blocks it."""
    deletion = record.value("deletion")
    if deletion is None or held(record):
        return False
    return bool(deletion["grace"] == 0 or deletion["at"] <= now * 1000)


def _completes_deletion(record: ObjectRecord, values: Mapping[str, Any], now: float) -> bool:
    """Whether this write removed the last finalizer of an object whose deletion is due."""
    if not any(v is None and n.startswith("finalizers/") for n, v in values.items()):
        return False
    return is_due(record, now)
