"""Merges another node's state of an object into the local one, and produces the watch events.

`adopt.py` verifies logs, and `replication/merge.py` decides which value wins. The cases are:

    dead        The incarnation is not newer than a deleted one. Only its edits are noted.
    tombstone   It deletes its incarnation and older ones. A newer one survives.
    newer       The newer incarnation wins entirely: DELETED, then ADDED.
                In these two cases, a creation that the winner has not seen survives as the next
                incarnation or as part of the newer one (`replication/creations.py`).
    same        The registers are merged. An event is emitted only if the document changed.
    unknown     A creation, or a full state that is visible on the peer, is ADDED. Any other delta
                arrived before its creation or long after its tombstone, and is parked unseen.

A provisional status (one without a dot) overlays the merged state while it is newer than the stored
status. Its log entry later replaces it without an event. A merge can complete a deletion, for
example if one node removed the finalizer and another wrote the deletion. Every node that sees this
writes a tombstone, and the tombstones merge.
"""

from __future__ import annotations

from typing import Any

from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.creations import CREATED, is_seen, known_dead, unseen
from edgek.cluster.replication.hlc import ZERO
from edgek.cluster.replication.merge import covers, merge
from edgek.cluster.replication.registers import (
    LOST,
    NO_STAMP,
    ObjectRecord,
    Register,
    State,
    Tombstone,
    Vector,
    Version,
    conflicts,
    encode,
    encode_whole,
    seen,
)
from edgek.cluster.replication.repairs.orphaned_writes import overtaken
from edgek.cluster.store.api import Event, EventType, Revision
from edgek.cluster.store.batch import Batch, Change, Live, held, is_due
from edgek.cluster.store.documents import materialise
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.authors import author_of, is_by_person
from edgek.cluster.store.layout import decode_key

OLD_MS = 60_000  # writes made before a deletion may still be in transit for this long


def is_creation(state: State) -> bool:
    """Whether a log entry is the write that created the object, and so holds its whole record."""
    if isinstance(state, Tombstone):
        return False
    if CREATED in state.registers:
        return True
    spec = state.registers.get("spec")
    return spec is not None and not spec.replaced and state.generation == 1


def merge_in(batch: Batch, key: ObjectKey, key_bytes: bytes, state: State, *, whole: bool) -> bool:
    """Stage that state. `whole` means that it is the full object and not a delta. Returns whether
    there is a new conflict to show to users."""
    if isinstance(state, Tombstone):
        return _merge_tombstone(batch, key, key_bytes, state)
    if state.n <= batch.last_deleted(key_bytes):
        if (dead := batch.tombstone(state.uid)) is not None:
            _note_lost_edits(batch, key, state, dead.seen)
        _repeat_tombstone(batch, key_bytes, state)
        return False
    live = batch.live(key, key_bytes)
    if live is not None and state.n < live.record.n:
        _note_lost_edits(batch, key, state, known_dead(live.record))
        outlived(batch, key_bytes, state)
        return False
    if live is not None and state.n == live.record.n:
        return _merge_live(batch, key, key_bytes, live, state)
    parked = batch.get_parked(key_bytes)
    if whole and parked is not None and parked.n > state.n:
        parked = None  # It stays parked, as it would if it had arrived second.
    merged = state if parked is None else merge(parked, state)
    assert isinstance(merged, ObjectRecord)
    if not whole:
        batch.parked[key_bytes] = merged  # keep all flags: their writes may arrive later
        return False
    merged = batch.prune(merged)
    if parked is not None:
        batch.parked[key_bytes] = None
    left = None
    if live is not None:
        left = unseen(live.dotted, known_dead(merged))
        _note_lost_edits(batch, key, live.dotted, known_dead(merged))
        end(batch, key, key_bytes, live)
        outlived(batch, key_bytes, live.record)
    _appear(batch, key, key_bytes, merged)
    return _keep_unseen(batch, key, key_bytes, left) or bool(conflicts(merged))


def _note_lost_edits(batch: Batch, key: ObjectKey, record: ObjectRecord, known: Vector) -> None:
    """Stage the edits in a record or delta whose deletion had seen only the writes `known`."""
    if not known:  # It was a controller's object.
        return
    lost = {}
    for name, register in record.registers.items():
        edits = [
            Version(None if key.kind == "Secret" else value, stamp)
            for value, stamp in register.versions()
            if not covers(known, stamp) and is_by_person(record, name, stamp)
        ]
        if edits:
            first, *others = edits
            lost[name] = Register(first.value, first.stamp, register.replaced, tuple(others))
    earlier = record.registers.get(LOST)
    if earlier is not None and not all(covers(known, stamp) for _, stamp in earlier.versions()):
        lost[LOST] = lost_edits.without_values(earlier) if key.kind == "Secret" else earlier
    if lost:
        batch.deleted_edits.append((key, evolve(record, registers=lost)))
        batch.merged = True


def _repeat_tombstone(batch: Batch, key_bytes: bytes, state: ObjectRecord) -> None:
    """Re-broadcast a tombstone. The writer missed an old deletion: it was offline, or lost its disk
    and reused the incarnation number. Nodes that have dropped the tombstone would otherwise keep
    the object, or wait forever for the rest of it."""
    if state.n >= batch.view.floor() or any(g.uid == state.uid for g in batch.tombstones):
        return  # every host has the tombstone, or this batch has already repeated it
    dead, now_ms = batch.view.tombstone(state.uid), int(batch.now * 1000)
    if dead is None or not dead.stamp.seq or now_ms - dead.at_ms < OLD_MS:
        return
    again = evolve(dead, stamp=batch.next_stamp(True, dead.stamp.hlc), at_ms=now_ms)
    batch.notes.append((again.stamp.seq, key_bytes, encode(again)))
    batch.revision += 1
    batch.put_tombstone(key_bytes, dead.uid, dead.n, encode(again))


def state_of(batch: Batch, key_bytes: bytes, uid: str) -> State | None:
    """The local state of that incarnation: visible, parked or deleted."""
    live = batch.live(decode_key(key_bytes), key_bytes)
    if live is not None and live.record.uid == uid:
        return live.dotted
    parked = batch.get_parked(key_bytes)
    return parked if parked is not None and parked.uid == uid else batch.tombstone(uid)


def log_whole(batch: Batch, key_bytes: bytes, uid: str) -> None:
    """Write that incarnation to this node's log with its current values and stamps. Parked state is
    not written, because other nodes would treat it as visible."""
    state = state_of(batch, key_bytes, uid)
    if isinstance(state, Tombstone):
        batch.note(key_bytes, state)
    elif state is not None and state != batch.get_parked(key_bytes):
        batch.notes.append((batch.next_stamp(True, ZERO).seq, key_bytes, encode_whole(state)))


def stage(batch: Batch, key: ObjectKey, key_bytes: bytes, old: Live | None, new: Live) -> None:
    """Stage an adopted change and its event."""
    type_ = EventType.ADDED if old is None else EventType.MODIFIED
    revision = Revision(batch.origin.prefix | new.revision)
    author = None if old is None else author_of(old.record, new.record)
    event = Event(revision, type_, key, new.doc, None if old is None else old.doc, author)
    _put(batch, key_bytes, new)
    body = encode(new.record)
    batch.changes.append(Change(event, key_bytes, new.revision, old, new, body, None, 0, True))


def _put(batch: Batch, key_bytes: bytes, live: Live | None) -> None:
    batch.staged[key_bytes] = live
    batch.showed.discard(key_bytes)
    batch.merged = True


# --- what happens to it ----------------------------------------------------------------------


def _appear(batch: Batch, key: ObjectKey, key_bytes: bytes, record: ObjectRecord) -> None:
    batch.revision += 1
    doc = materialise(key, record, batch.origin.prefix | batch.revision)
    live = Live(record, batch.revision, batch.revision, doc)
    stage(batch, key, key_bytes, None, live)
    if _completes(None, record, batch.now):
        batch.delete(key, live, record)


def _merge_live(
    batch: Batch, key: ObjectKey, key_bytes: bytes, live: Live, state: ObjectRecord
) -> bool:
    stored = live.dotted
    merged = merge(stored, state)
    assert isinstance(merged, ObjectRecord)
    merged = batch.prune(merged)
    if merged == stored:
        return False
    restage(batch, key, key_bytes, live, merged)
    if _completes(stored, merged, batch.now):
        now_is = batch.live(key, key_bytes)
        assert now_is is not None
        batch.delete(key, now_is, merged)
    elif values := overtaken(stored, merged, batch.origin.name):
        _write_again(batch, key, values)
    return len(conflicts(merged)) > len(conflicts(stored))


def _write_again(batch: Batch, key: ObjectKey, values: dict[str, Any]) -> None:
    live = batch.live(key)
    assert live is not None
    batch.update(key, live, values, raise_generation="spec" in values or "scale" in values)


def restage(
    batch: Batch, key: ObjectKey, key_bytes: bytes, live: Live, merged: ObjectRecord
) -> None:
    """Stage the object with a merged record, and emit an event only if its document changed."""
    shown, under = lay_over(batch, merged, live.provisional)
    doc = materialise(key, shown, batch.origin.prefix | live.revision)
    if doc == live.doc:  # a sibling, a context, or the dot of a status that is already shown
        _put(batch, key_bytes, Live(shown, live.revision, live.created, live.doc, under))
        return
    batch.revision += 1
    doc["metadata"]["resourceVersion"] = str(batch.origin.prefix | batch.revision)
    new = Live(shown, batch.revision, live.created, doc, under)
    stage(batch, key, key_bytes, live, new)


def lay_over(
    batch: Batch, merged: ObjectRecord, status: Register | None
) -> tuple[ObjectRecord, Register | None]:
    """The record with the provisional status on top if that is newer, and the status it hides."""
    under = merged.registers.get("status")
    if status is None or (under is not None and status.stamp[:4] <= under.stamp[:4]):
        return merged, None
    replaced = {} if under is None else seen(under)
    if status.stamp.node == batch.origin.node:
        replaced.pop(batch.origin.name, None)  # implied, because an origin writes sequentially
    over = Register(status.value, status.stamp, replaced)
    return evolve(merged, registers={**merged.registers, "status": over}), under


def _completes(before: ObjectRecord | None, after: ObjectRecord, now: float) -> bool:
    if not is_due(after, now):
        return False
    was_held = before is None or held(before)
    return was_held or after.value("deletion")["grace"] == 0


def _merge_tombstone(batch: Batch, key: ObjectKey, key_bytes: bytes, dead: Tombstone) -> bool:
    """Returns whether the surviving part of the object has a conflict to report to users."""
    live, left = batch.live(key, key_bytes), None
    if live is not None and live.record.n <= dead.n:
        left = unseen(live.dotted, dead.seen)
        _note_lost_edits(batch, key, live.dotted, dead.seen)
        end(batch, key, key_bytes, live)
        if live.record.n < dead.n:
            outlived(batch, key_bytes, live.record)
            batch.revision += 1
    else:
        if live is not None and is_seen(live.record, dead.seen):
            batch.delete(key, live, live.record)  # it survived until this deletion arrived
        batch.revision += 1  # for the tombstone
    batch.put_tombstone(key_bytes, dead.uid, dead.n, encode(dead))
    return _keep_unseen(batch, key, key_bytes, left)


def _keep_unseen(batch: Batch, key: ObjectKey, key_bytes: bytes, left: ObjectRecord | None) -> bool:
    """Continue the writes that a deletion did not see as the next incarnation. It is also written
    to this node's log, because nodes that already saw the deletion ignore the old incarnation.
    Every node that has the object writes the same state."""
    if left is None:
        return False
    live = batch.live(key, key_bytes)
    n = live.record.n if live is not None else batch.incarnation(key_bytes)
    survivor = evolve(left, uid=batch.uid(key, n), n=n)
    batch.note(key_bytes, survivor)
    return merge_in(batch, key, key_bytes, survivor, whole=True)


def end(batch: Batch, key: ObjectKey, key_bytes: bytes, live: Live) -> None:
    """Remove the object for watchers. The caller that has the tombstone writes it."""
    batch.revision += 1
    revision = Revision(batch.origin.prefix | batch.revision)
    doc = materialise(key, live.record, revision)
    event = Event(revision, EventType.DELETED, key, doc, live.doc)
    _put(batch, key_bytes, None)
    body = encode(live.record)
    batch.changes.append(
        Change(event, key_bytes, batch.revision, live, None, body, None, 0, adopted=True)
    )


def outlived(batch: Batch, key_bytes: bytes, loser: ObjectRecord) -> None:
    """Write a tombstone for an incarnation that a newer one replaced, so that its containers stop.
    Every node does this independently. A real tombstone that arrives later replaces this one."""
    if batch.view.tombstoned(loser.uid):
        return
    batch.revision += 1
    dead = Tombstone(loser.uid, loser.n, NO_STAMP, 0)
    batch.put_tombstone(key_bytes, loser.uid, loser.n, encode(dead))
