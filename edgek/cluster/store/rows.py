"""Builds the database rows of a durable group: records, both logs' entries and tombstones.

This module is pure and stateless. `layout.py` defines the encoding, `plan.py` interprets commits,
and `core.py` holds the state.
"""

from __future__ import annotations

from collections.abc import Mapping

from attrs import evolve

from edgek.cluster.replication import log as replication_log
from edgek.cluster.replication.merge import join, merge
from edgek.cluster.replication.registers import Register, decode, encode, seen
from edgek.cluster.store import layout
from edgek.cluster.store.batch import Change, Live, WriterOrigin
from edgek.cluster.store.edits import deleted_edits
from edgek.cluster.store.group import Group, Pending, note_pending
from edgek.cluster.store.layout import Txn, encode_log_entry, u64


def assign_dots(
    group: Group, staged: Mapping[bytes, Live | None], origin: WriterOrigin
) -> dict[bytes, Live]:
    """Records whose volatile status gets its dot now, with that dot. Another node's status gets
    none, because that node persists it. Nor does a local status while the group only adopts remote
    writes, or every write in the cluster would persist every status on every node."""
    out: dict[bytes, Live] = {}
    for key, live in staged.items():
        status = None if live is None else live.provisional
        if live is None or status is None:
            continue
        if status.stamp.node != origin.node or not group.own:
            group.borrowed[layout.decode_key(key)] = live
            continue
        group.seq += 1
        stamp = status.stamp._replace(seq=group.seq, epoch=origin.epoch)
        replaced = status.replaced
        if live.under is not None and status.stamp.epoch != origin.epoch:
            # The stored status was implied by our own dots, but only in the old epoch.
            replaced = join(replaced, seen(live.under))
            replaced.pop(origin.name, None)
        registers = {
            **live.record.registers,
            "status": Register(status.value, stamp, replaced),
        }
        record = evolve(live.record, registers=registers)
        out[key] = live._replace(record=record, under=None)
    return out


def put_records(
    txn: Txn,
    group: Group,
    staged: Mapping[bytes, Live | None],
    persisted: Mapping[bytes, Live],
) -> None:
    bodies = {c.key_bytes: (c.new, c.body) for c in group.changes}
    items: list[tuple[bytes, bytes]] = []
    for key, live in staged.items():
        if live is None:
            txn.delete(layout.RECORDS, key)
            continue
        dotted = persisted.get(key)
        if dotted is None and live.provisional is not None:
            if key not in group.solid:
                continue  # the stored record is unchanged
            body = encode(live.dotted)
        elif dotted is not None:
            body = encode(dotted.record)
        else:
            new, body = bodies.get(key, (None, b""))
            if new is not live:
                body = encode(live.record)
        items.append((key, layout.encode_record_value(live.revision, live.created, body)))
    txn.put_many(layout.RECORDS, items)


def put_tombstones(txn: Txn, group: Group) -> None:
    """Write the tombstones of this group's local and adopted deletions, and what lost to them."""
    for key, edit in group.deleted_edits:
        deleted_edits.put(txn, key, edit)
    for key_bytes, uid_, n, revision, body in group.tombstones:
        uid = uid_.encode()
        before = txn.get(layout.TOMBSTONES, uid)
        if before is not None:
            body = encode(merge(decode(before[1:]), decode(body)))
        txn.put(layout.TOMBSTONES, uid, bytes([layout.FORMAT]) + body)
        newest = txn.get(layout.INCARNATIONS, key_bytes)
        if newest is None or layout.decode_deletion(newest)[0] <= n:
            txn.put(layout.INCARNATIONS, key_bytes, layout.encode_deletion(n, revision))
        if before is None:
            row = layout.encode_deletion(n, revision, uid + b"\0" + key_bytes)
            txn.put(layout.TOMBSTONE_INDEX, u64(revision), row)


def put_parked(txn: Txn, group: Group) -> None:
    for key_bytes, record in group.parked.items():
        if record is None:
            txn.delete(layout.PARKED, key_bytes)
        else:
            txn.put(layout.PARKED, key_bytes, bytes([layout.FORMAT]) + encode(record))


def put_log(txn: Txn, group: Group, before: Mapping[bytes, Pending], prefix: int) -> None:
    """Write the event log. Durable events include their record. Volatile events, including those
    pending `before`, are coalesced and refer to the stored record."""
    pending = dict(before)
    items: list[tuple[bytes, bytes]] = []
    for event, key, revision, old, new, body, _, seq, adopted in group.changes:
        if not seq and not adopted:
            change = Change(event, key, revision, old, new, body, None, 0)
            note_pending(pending, change)
            continue
        prev = old.revision if old else 0
        if key in pending:
            prev = pending.pop(key).prev  # this entry includes the pending change
        items.append((u64(revision), encode_log_entry(event.type, 0, prev, key, body)))
    for p in pending.values():
        entry = encode_log_entry(p.event.type, p.created, p.prev, p.key_bytes, p.body)
        items.append((u64(p.event.revision - prefix), entry))
    items.sort()
    txn.put_many(layout.LOG, items)


def put_replication(
    txn: Txn, group: Group, persisted: Mapping[bytes, Live], origin: WriterOrigin, head: bytes
) -> bytes:
    """Write this origin's new log entries after `head`, and return the new head."""
    entries = [(c.seq, c.key_bytes, c.delta) for c in group.changes if c.delta is not None]
    for key, live in persisted.items():
        record = live.record
        status = record.registers["status"]
        delta = evolve(record, registers={"status": status}, suspects=frozenset())
        entries.append((status.stamp.seq, key, encode(delta)))
    entries += group.notes
    entries.sort()
    prefix = layout.replication_prefix(origin.node, origin.epoch)
    items = list(group.rows)
    for seq, key, delta_bytes in entries:
        head, entry = replication_log.append(head, seq, key, delta_bytes)
        items.append((prefix + u64(seq), entry))
    txn.put_many(layout.REPLICATION, items)
    return head
