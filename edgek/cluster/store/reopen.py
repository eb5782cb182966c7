"""Starts a new epoch (a new origin) after this node's log has forked. This module is pure.

If a peer has a higher seq or a different hash for this node's log, the local disk is an old copy (a
restore, or a card that lost synced writes) or a clone is running. Seqs after the last common entry
are then ambiguous. The log is truncated there and becomes a foreign log, so that peers send its
other branch and it is merged. Local writes after that entry that other nodes lack are written again
under the new epoch, with their current values. Revisions continue under a new prefix, so clients
must list again.
"""

from __future__ import annotations

from attrs import evolve

from edgek.cluster.replication.foreign import Reopen
from edgek.cluster.replication.hlc import ZERO
from edgek.cluster.replication.log import GENESIS, Position, ReplicatedEntry, decode_entry
from edgek.cluster.replication.registers import (
    ObjectRecord,
    Register,
    Tombstone,
    Version,
    WriteStamp,
    decode,
    encode,
    is_whole,
)
from edgek.cluster.store.api import Revision, Written
from edgek.cluster.store.batch import Batch, Live
from edgek.cluster.store.layout import decode_key, revision_prefix
from edgek.cluster.store.merging import is_creation, log_whole


def reopen(batch: Batch, w: Reopen) -> Written:
    """See `foreign.Reopen`. It must be the only write in its commit."""
    old = batch.origin
    if w.origin not in ("", old.name):
        return Written(Revision(old.prefix | batch.revision), {}, changed=False)
    position = batch.position(old.name)
    common = max(min(w.common, position.seq), position.base_seq)
    cut = [e for seq in range(common + 1, position.seq + 1) if (e := _entry(batch, seq))]
    head = position.base_hash
    if common > position.base_seq:
        last = _entry(batch, common)
        head = last.hash if last else GENESIS
    batch.reopened = Position(common, head, position.base_seq, position.base_hash)
    batch.positions[old.name] = batch.reopened
    batch.dropped.append((old.name, common, position.seq))
    batch.origin = evolve(old, epoch=w.epoch, prefix=revision_prefix(old.node, w.epoch))
    batch.seq = 0
    _write_again(batch, cut, old.name, common)
    return Written(Revision(batch.origin.prefix | batch.revision), {})


def _entry(batch: Batch, seq: int) -> ReplicatedEntry | None:
    data = batch.view.entry(batch.origin.name, seq)
    return None if data is None else decode_entry(data)


def _write_again(batch: Batch, cut: list[ReplicatedEntry], old: str, common: int) -> None:
    created: dict[bytes, bool] = {}  # key -> whether it was created after the fork
    repeated: list[tuple[bytes, str]] = []  # key and uid of objects that we only repeated
    for entry in cut:
        delta = decode(entry.delta)
        if is_whole(entry.delta):
            repeated.append((entry.key, delta.uid))
        elif isinstance(delta, Tombstone):
            _repeat_tombstone(batch, entry.key, delta)
            created.pop(entry.key, None)
        elif not delta.registers:  # a clock-skew flag
            batch.note(entry.key, delta)
        else:
            created[entry.key] = created.get(entry.key, False) or is_creation(delta)
    for key_bytes, new in created.items():
        key = decode_key(key_bytes)
        live = batch.live(key, key_bytes)
        if live is not None:
            _stamp_again(batch, key_bytes, live, old, 0 if new else common)
    for key_bytes, uid in dict.fromkeys(repeated):
        log_whole(batch, key_bytes, uid)


def _repeat_tombstone(batch: Batch, key_bytes: bytes, dead: Tombstone) -> None:
    stamp = batch.next_stamp(True, dead.stamp.hlc)
    again = evolve(dead, stamp=stamp)
    batch.notes.append((stamp.seq, key_bytes, encode(again)))
    batch.revision += 1
    batch.put_tombstone(key_bytes, dead.uid, dead.n, encode(again))


def _stamp_again(batch: Batch, key_bytes: bytes, live: Live, old: str, common: int) -> None:
    """Write the registers that the old epoch wrote after `common` as one write of the new epoch. If
    the old epoch created the object, all registers are included. Each keeps its HLC timestamp, so
    that later writes by other nodes still win."""
    record = live.dotted
    ours = {
        name: r
        for name, r in record.registers.items()
        if any(m.origin == old and m.seq > common for _, m in r.versions())
    }
    if common and not ours:
        return
    dot = batch.next_stamp(True, ZERO)
    changed = {name: _again(r, dot, old, common) for name, r in ours.items()}
    generations = {o: n for o, n in record.generations.items() if o != old or common}
    if not common:
        generations[dot.origin] = 1  # other origins keep their counts
    registers = {**record.registers, **changed}
    again = evolve(record, registers=registers, generations=generations)
    delta = ObjectRecord(
        record.uid, record.n, record.born, generations, changed if common else registers
    )
    batch.notes.append((dot.seq, key_bytes, encode(delta)))
    status = live.provisional
    shown = again
    if status is not None:
        shown = evolve(again, registers={**registers, "status": status})
    under = again.registers.get("status") if status is not None else None
    batch.staged[key_bytes] = live._replace(record=shown, under=under)


def _again(register: Register, dot: WriteStamp, old: str, common: int) -> Register:
    """The same versions, with ours under the new dot, because the old dots are now ambiguous."""

    def renumber(stamp: WriteStamp) -> WriteStamp:
        if stamp.origin != old or stamp.seq <= common:
            return stamp
        return stamp._replace(epoch=dot.epoch, seq=dot.seq)

    losers = tuple(Version(v, renumber(m)) for v, m in register.losers)
    replaced = {o: seq for o, seq in register.replaced.items() if o != old}
    if common:
        replaced[old] = common
    return Register(register.value, renumber(register.stamp), replaced, losers)
