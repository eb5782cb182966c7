"""Applies other nodes' logs, snapshots, statuses and flags to this store. This module is pure.

It verifies a foreign log before it stages anything, and then stages the log rows under their
origin, the new position and the merged objects. `merging.py` does the merge, and `replication/`
communicates with peers.

A run of entries is adopted atomically. Entries that are already present are skipped, so a duplicate
message costs only a comparison. A missing entry is reported so that it can be requested.
"""

from __future__ import annotations

import struct
from collections.abc import Collection, Mapping
from contextlib import suppress

import orjson
from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import log
from edgek.cluster.replication.creations import is_new
from edgek.cluster.replication.foreign import (
    Absorb,
    Adopt,
    Flag,
    ForeignWrite,
    Forget,
    Purge,
    Reconcile,
    Repeat,
    ShowStatus,
    SnapshotItem,
)
from edgek.cluster.replication.hlc import is_far_future
from edgek.cluster.replication.log import Position, ReplicatedEntry
from edgek.cluster.replication.merge import covers, join, suspect
from edgek.cluster.replication.registers import (
    ObjectRecord,
    Register,
    State,
    Tombstone,
    Version,
    WriteStamp,
    decode,
    decode_record,
    encode,
    is_whole,
    live_stamps,
    overwrite,
    replaced_stamp,
    seen,
)
from edgek.cluster.replication.repairs.orphaned_writes import has_orphans
from edgek.cluster.store.api import Adopted, Document, Event, EventType, Revision, Written
from edgek.cluster.store.batch import Batch, Change, Live
from edgek.cluster.store.documents import materialise
from edgek.cluster.store.edits import authors
from edgek.cluster.store.layout import REVISION_MAX, decode_key, encode_key, origin_prefix, u64
from edgek.cluster.store.merging import (
    end,
    is_creation,
    log_whole,
    merge_in,
    outlived,
    restage,
    state_of,
)
from edgek.errors import BadRequest, Diverged

_GARBAGE = (ValueError, TypeError, KeyError, IndexError, AttributeError, BadRequest)
NO_DOC: Document = {}

# A node observes these anew at each start, and writes only what differs from its disk. What it saw
# before, such as a ready pod that the reboot has ended, must not come back from a peer.
_OBSERVED_AT_START = frozenset({"Node", "Pod"})


def adopt(batch: Batch, w: Adopt) -> Adopted:
    """See `foreign.Adopt`."""
    prefix = _check_origin(w.origin)
    if w.origin == batch.origin.name:
        return _adopt_own(batch, w)
    position = batch.position(w.origin)
    fresh = _verified(w, position)
    if not fresh:
        return _adopted(batch, changed=False)
    touched = _Touched(batch)
    for seq, entry in fresh:
        # Advance the position first, so that a flag on this same entry counts as seen.
        batch.positions[w.origin] = position = position._replace(seq=seq, head=entry.hash)
        try:
            state = decode(entry.delta)
            touched.merge(entry.key, state, whole=_is_complete(batch, entry, state))
        except _GARBAGE as error:
            raise Diverged(
                f"adopt log of {w.origin}: entry {seq} cannot be read: {error}"
            ) from error
    fresh_seqs = {seq for seq, _ in fresh}
    batch.rows += [(prefix + u64(seq), data) for seq, data in w.entries if seq in fresh_seqs]
    return touched.outcome()


def _is_complete(batch: Batch, entry: ReplicatedEntry, state: State) -> bool:
    """Whether that entry alone is enough to show the object. A repeated object is not, if it may
    have been deleted so long ago that its tombstone is gone."""
    return state.n >= batch.view.floor() if is_whole(entry.delta) else is_creation(state)


def absorb(batch: Batch, w: Absorb) -> Adopted:
    """See `foreign.Absorb`."""
    touched = _Touched(batch)
    for item in w.items:
        try:
            state, whole = decode(item.body), not item.parked
            known = _deleted_writes(batch, item.key, state, w.doubtful) if whole else set()
            if known and isinstance(state, ObjectRecord) and known >= live_stamps(state.registers):
                continue
            orphaned = _any_orphans(batch, item.key, state, w.reach)
            touched.merge(item.key, state, whole=whole and not known)
            if orphaned:
                log_whole(batch, item.key, state.uid)
        except _GARBAGE as error:
            raise Diverged(f"absorb snapshot: {item.key[:80]!r}: {error}") from error
    for origin, (seq, head) in w.positions.items():
        _check_origin(origin)
        position = batch.position(origin)
        if origin == batch.origin.name or (seq, head) <= (position.seq, position.head):
            continue  # all nodes choose the same branch of a forked log
        if position.seq > position.base_seq:
            batch.dropped.append((origin, position.base_seq, position.seq))
        batch.positions[origin] = Position(seq, head, seq, head)
    if w.positions:
        _forget_flags(batch)
    return touched.outcome()


def _any_orphans(batch: Batch, key_bytes: bytes, theirs: State, reach: Mapping[str, int]) -> bool:
    """Whether either side has a write to the object that no log will deliver to the other."""
    ours = state_of(batch, key_bytes, theirs.uid)
    if ours is None and theirs.n < batch.view.floor():
        return False  # its tombstone may have been dropped here
    if has_orphans(theirs, ours, lambda origin: batch.position(origin).seq):
        return True
    return ours is not None and has_orphans(ours, theirs, lambda origin: reach.get(origin, 0))


def repeat(batch: Batch, w: Repeat) -> Written:
    """See `foreign.Repeat`."""
    for key_bytes, uid in w.objects:
        ours = state_of(batch, key_bytes, uid)
        if ours is None or ours.n < batch.view.floor():
            continue
        if has_orphans(ours, None, lambda origin: w.covered.get(origin, 0)):
            log_whole(batch, key_bytes, uid)
    return _adopted(batch, changed=False)


def reconcile(batch: Batch, w: Reconcile) -> Adopted:
    """See `foreign.Reconcile`."""
    touched = _Touched(batch)
    for item in w.items:
        try:
            key, theirs = decode_key(item.key), decode_record(item.body)
            touched.merge(item.key, theirs, whole=True)
        except _GARBAGE as error:
            raise Diverged(f"repair store: {item.key[:80]!r}: {error}") from error
        live, dead = batch.live(key, item.key), batch.last_deleted(item.key)
        if dead >= theirs.n:
            log_whole(batch, item.key, batch.uid(key, dead))
        if live is not None:
            log_whole(batch, item.key, live.record.uid)
            if (both := _both_values(batch, live.dotted, theirs)) is not None:
                batch.notes.append((batch.seq, item.key, encode(both)))
                touched.merge(item.key, both, whole=False)
    return touched.outcome()


def _both_values(batch: Batch, ours: ObjectRecord, theirs: ObjectRecord) -> ObjectRecord | None:
    """One write with two values means damage, on either side. Returns a new write that holds both
    as a conflict. Only the node with the greater value makes it."""
    damaged = {
        name: (mine, other.value)
        for name, mine in ours.registers.items()
        if (other := theirs.registers.get(name)) is not None and other.stamp == mine.stamp
        if orjson.dumps(mine.value) > orjson.dumps(other.value)
    }
    if not damaged:
        return None
    stamp = batch.next_stamp(True, replaced_stamp(ours, damaged))
    lost = stamp._replace(wall_ms=stamp.wall_ms - 1)
    registers = {
        name: overwrite(mine, mine.value, stamp)._replace(
            losers=(Version(value, lost), *mine.losers)
        )
        for name, (mine, value) in damaged.items()
    }
    return evolve(ours, registers=registers)


def _deleted_writes(
    batch: Batch, key_bytes: bytes, state: State, doubtful: Collection[str]
) -> set[WriteStamp]:
    """Writes that this node had to an object that was deleted so long ago that its tombstone is
    gone. The peer missed the deletion, and what only it has written since is parked. A log that
    differs on the peer (`doubtful`) proves nothing."""
    if isinstance(state, Tombstone) or not batch.view.collects():
        return set()
    if batch.last_deleted(key_bytes) >= 0:  # the latest deletion still has its tombstone
        return set()
    parked = batch.get_parked(key_bytes)
    if batch.live(decode_key(key_bytes), key_bytes) or (parked and parked.n <= state.n):
        return set()
    stamps = (m for m in live_stamps(state.registers) if m.origin not in doubtful)
    return {m for m in stamps if m.seq <= batch.position(m.origin).seq}


def _forget_flags(batch: Batch) -> None:
    """Drop flags that arrived before the writes they flag. The snapshot covered those writes and
    showed what replaced them."""
    for key_bytes in sorted({*batch.view.flagged(), *batch.staged}):
        key = decode_key(key_bytes)
        live = batch.live(key, key_bytes)
        if live is not None and live.record.suspects:
            dotted = live.dotted
            pruned = batch.prune(dotted)
            if pruned is not dotted:
                restage(batch, key, key_bytes, live, pruned)


def purge(batch: Batch, w: Purge) -> Written:
    """See `foreign.Purge`."""
    changed = False
    for key_bytes in w.keys:
        key = decode_key(key_bytes)
        live = batch.live(key, key_bytes)
        if live is None:
            continue
        record = live.dotted
        if is_new(record, w.covered):
            continue
        changed = True
        end(batch, key, key_bytes, live)
        if all(covers(w.covered, m) for m in live_stamps(record.registers)):
            outlived(batch, key_bytes, record)
        else:
            batch.parked[key_bytes] = record
    return _adopted(batch, changed=changed)


def show_status(batch: Batch, w: ShowStatus) -> Written:
    """See `foreign.ShowStatus`."""
    key_bytes = encode_key(w.key)
    live = batch.live(w.key, key_bytes)
    wall_ms, counter, node, epoch = w.status.stamp
    stamp = WriteStamp(wall_ms, counter, node, epoch, 0)
    if live is None or live.record.uid != w.status.uid:
        return _adopted(batch, changed=False)
    present = live.record.registers.get("status")
    if present is not None and stamp[:4] <= present.stamp[:4]:
        return _adopted(batch, changed=False)
    mine = stamp.origin == batch.origin.name  # written in an earlier run, and never persisted
    if mine and w.key.kind in _OBSERVED_AT_START:
        return _republish_status(batch, w.key, live, stamp)
    under = present if live.provisional is None else live.under
    registers = {**live.record.registers}
    # The stored status counts as seen, so that a later local write replaces both.
    replaced = join(w.status.replaced, {} if under is None else seen(under))
    if mine:
        replaced.pop(batch.origin.name, None)  # implied, because an origin writes sequentially
    registers["status"] = Register(w.status.value, stamp, replaced)
    record = evolve(live.record, registers=registers)
    batch.revision += 1
    revision = Revision(batch.origin.prefix | batch.revision)
    doc = materialise(w.key, record, revision)
    new = Live(record, batch.revision, live.created, doc, under)
    event = Event(revision, EventType.MODIFIED, w.key, doc, live.doc)
    if key_bytes not in batch.staged:
        batch.showed.add(key_bytes)
    batch.staged[key_bytes] = new
    batch.changes.append(Change(event, key_bytes, batch.revision, live, new, b"", None, 0))
    return Written(revision, doc)


def _republish_status(batch: Batch, key: ObjectKey, live: Live, former: WriteStamp) -> Written:
    """Replace what this node observed in an earlier run, which a peer still shows. The current
    status may be the one already on disk, but the peer must still be notified."""
    values = {n: r.value for n, r in live.record.registers.items() if n == "status"}
    return batch.update(key, live, values, durable=False, above=former.hlc)


def flag(batch: Batch, w: Flag) -> Written:
    """See `foreign.Flag`."""
    key_bytes = encode_key(w.key)
    live = batch.live(w.key, key_bytes)
    stamps = {WriteStamp(*m) for m in w.stamps}
    if live is None or live.record.uid != w.uid or stamps <= live.record.suspects:
        return _adopted(batch, changed=False)
    restage(batch, w.key, key_bytes, live, suspect(live.dotted, stamps))
    # A flag that arrived without its write could be pruned before that write returns from an
    # ended incarnation.
    log_whole(batch, key_bytes, w.uid)
    return _adopted(batch, changed=True)


def forget(batch: Batch, w: Forget) -> Written:
    """See `foreign.Forget`."""
    batch.floor = max(batch.floor, w.floor)
    return _adopted(batch, changed=False)


class _Touched:
    """Collects the conflicts and skewed stamps that one foreign write reveals."""

    def __init__(self, batch: Batch) -> None:
        self._batch = batch
        self._conflicts: dict[ObjectKey, None] = {}
        self._skewed: list[Flag] = []
        self._revision = batch.revision
        self._wall_ms = int(batch.now * 1000)

    def merge(self, key_bytes: bytes, state: State, *, whole: bool) -> None:
        """Merge one state. Errors from malformed data are not caught."""
        key = decode_key(key_bytes)
        if encode_key(key) != key_bytes:
            raise ValueError("invalid object key")
        stamps = [state.stamp] if isinstance(state, Tombstone) else live_stamps(state.registers)
        for stamp in stamps:
            self._batch.hlc.observe(stamp.hlc, self._wall_ms, self._batch.mono_ms)
        if isinstance(state, ObjectRecord):
            self._note_skew(key, state)
        if merge_in(self._batch, key, key_bytes, state, whole=whole):
            self._conflicts[key] = None

    def _note_skew(self, key: ObjectKey, state: ObjectRecord) -> None:
        stamps = {
            m
            for name, r in state.registers.items()
            if name != "status"  # one writer rewrites it often, so it has no siblings
            for m in (r.stamp,)
            if m not in state.suspects and is_far_future(m.hlc, self._wall_ms)
        }
        if stamps:
            self._skewed.append(Flag(key, state.uid, tuple(sorted((*m,) for m in stamps))))

    def outcome(self) -> Adopted:
        batch = self._batch
        return Adopted(
            Revision(batch.origin.prefix | batch.revision),
            NO_DOC,
            changed=batch.revision > self._revision,
            conflicts=tuple(self._conflicts),
            skewed=tuple(self._skewed),
        )


def is_edit(data: bytes) -> bool:
    """See `foreign.Source.is_edit`."""
    try:
        entry = log.decode_entry(data)
        delta = decode(entry.delta)
        if not isinstance(delta, ObjectRecord):
            return bool(delta.seen)  # Only the tombstone of a user's object has that.
        return authors.is_edit(decode_key(entry.key).kind, delta)
    except (*_GARBAGE, struct.error):  # Its commit will report that.
        return True


def claims_by_volume(write: ForeignWrite) -> dict[ObjectKey, ObjectKey]:
    """Return the claim of each PersistentVolume whose spec is in a peer's write."""
    found = {}
    with suppress(*_GARBAGE, struct.error):  # Its commit will report that.
        for item in _items(write):
            key = decode_key(item.key)
            state = decode(item.body) if key.kind == "PersistentVolume" else None
            if not isinstance(state, ObjectRecord) or "spec" not in state.registers:
                continue
            ref = state.value("spec")["spec"].get("claimRef")
            if ref:
                found[key] = ObjectKey("PersistentVolumeClaim", ref["namespace"], ref["name"])
    return found


def _items(write: ForeignWrite) -> tuple[SnapshotItem, ...]:
    """Return the encoded states in a run of log entries or in a batch of a snapshot."""
    if isinstance(write, Adopt):
        entries = (log.decode_entry(data) for _, data in write.entries)
        return tuple(SnapshotItem(entry.key, entry.delta) for entry in entries)
    return write.items if isinstance(write, Absorb) else ()


def _check_origin(origin: str) -> bytes:
    try:
        return origin_prefix(origin)
    except (ValueError, OverflowError) as error:
        raise Diverged(f"adopt log: {error}") from error


def _verified(w: Adopt, position: Position) -> list[tuple[int, ReplicatedEntry]]:
    """The entries after `position`, checked. Raises Diverged."""
    try:
        entries = [(seq, log.decode_entry(data)) for seq, data in w.entries]
        fresh = [(seq, e) for seq, e in entries if position.seq < seq <= REVISION_MAX]
        for seq, e in entries:
            if seq == position.seq and e.hash != position.head:
                raise log.Broken(f"entry {seq} differs from the local copy")
        log.verify(fresh, position.seq, position.head)
    except (ValueError, IndexError, TypeError, struct.error) as error:
        raise Diverged(f"adopt log of {w.origin}: {error}") from error
    return fresh


def _adopt_own(batch: Batch, w: Adopt) -> Adopted:
    """Handle this node's own log from a peer. Known entries are skipped, and others mean a fork."""
    if w.entries and w.entries[-1][0] > batch.seq:
        raise Diverged(
            f"adopt log of {w.origin}: a peer has entry {w.entries[-1][0]} of this node's own "
            f"log, but the local copy ends at {batch.seq}",
            hint="this store is an older copy; the node continues with a new epoch",
        )
    return _adopted(batch, changed=False)


def _adopted(batch: Batch, *, changed: bool) -> Adopted:
    return Adopted(Revision(batch.origin.prefix | batch.revision), NO_DOC, changed=changed)
