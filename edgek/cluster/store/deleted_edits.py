"""Keeps people's edits that a concurrent deletion did not see, until somebody dismisses them.

Each node that meets such an edit writes a row of its own in META, which older versions ignore. A
dismissal is replicated as part of the tombstone. META is not encrypted, so the row of a Secret has
no values.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.merge import covers, join, merge
from edgek.cluster.replication.registers import (
    Record,
    Register,
    Tombstone,
    Version,
    decode,
    decode_record,
    encode,
    seen,
)
from edgek.cluster.store import layout
from edgek.cluster.store.layout import Reader, Txn
from edgek.util.classes import frozen


@frozen
class DeletedEdit:
    key: ObjectKey
    deletion: Tombstone
    lost: dict[str, Version]  # by register


def put(txn: Txn, key: ObjectKey, edit: Record) -> None:
    """Add to the incarnation's row. It is dropped together with the tombstone."""
    row = layout.DELETED_EDIT_ROWS + edit.uid.encode()
    before = txn.get(layout.META, row)
    whole = edit if before is None else merge(_decode(before)[1], edit)
    txn.put(layout.META, row, layout.encode_json([*key, encode(whole).decode()]))


def outstanding(reader: Reader) -> Iterator[DeletedEdit]:
    """The edits that have been neither dismissed nor made again."""
    start = layout.DELETED_EDIT_ROWS
    for _, data in reader.range(layout.META, start, start + b"\xff"):
        key, edit = _decode(data)
        key_bytes = layout.encode_key(key)
        stored = reader.get(layout.TOMBSTONES, edit.uid.encode())
        dead = decode(stored[1:]) if stored else None
        newest = reader.get(layout.INCARNATIONS, key_bytes)
        is_deleted_again = newest is not None and layout.decode_deletion(newest)[0] > edit.n
        if not isinstance(dead, Tombstone) or not dead.seen or is_deleted_again:
            continue
        live = reader.get(layout.RECORDS, key_bytes)
        present = decode_record(layout.decode_record_value(live)[2]).registers if live else {}
        known = join(dead.seen, dead.dismissed)
        lost = {
            name: Version(r.value, r.stamp)
            for name, r in sorted(edit.registers.items())
            if not covers(known, r.stamp) and not _is_superseded(r, present.get(name))
        }
        if lost:
            yield DeletedEdit(key, dead, lost)


def _is_superseded(edit: Register, present: Register | None) -> bool:
    """Whether a new object of that name has the edit's value, or a later one from its host."""
    if present is None:
        return False
    return present.value == edit.value or covers(seen(present), edit.stamp)


def _decode(data: bytes) -> tuple[ObjectKey, Record]:
    *key, record = layout.decode_json(data, "an edit of a deleted object")
    return ObjectKey(*key), decode_record(record.encode())
