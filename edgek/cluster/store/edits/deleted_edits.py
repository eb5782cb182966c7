"""Keeps people's edits that a concurrent deletion did not see, until somebody dismisses them.

Each node that meets such an edit writes a row of its own in META, which older versions ignore. A
dismissal is replicated as part of the tombstone. A write to a newer object of that name dismisses
the edits that it finds made again, and its deletion all that its host lists. META is not encrypted,
so the row of a Secret has no values.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.merge import covers, join, merge
from edgek.cluster.replication.registers import (
    LOST,
    ObjectRecord,
    Register,
    State,
    Tombstone,
    Version,
    WriteStamp,
    decode,
    decode_record,
    encode,
)
from edgek.cluster.store import layout
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.layout import Reader, Txn
from edgek.util.classes import frozen

_WHAT = "an edit of a deleted object"


@frozen
class DeletedEdit:
    key: ObjectKey
    deletion: Tombstone
    lost: dict[str, Version]  # by register


class Row(NamedTuple):
    """The edits that lost to the deletion of one incarnation, each with its register."""

    key: ObjectKey
    deletion: Tombstone
    edits: list[tuple[str, Version]]


def put(txn: Txn, key: ObjectKey, edit: ObjectRecord) -> None:
    """Add to the incarnation's row. It is dropped together with the tombstone."""
    row = layout.DELETED_EDIT_ROWS + edit.uid.encode()
    before = txn.get(layout.META, row)
    whole: State = edit
    if before is not None:
        whole = merge(decode(layout.decode_json(before, _WHAT)[-1].encode()), edit)
    txn.put(layout.META, row, layout.encode_json([*key, encode(whole).decode()]))


def outstanding(reader: Reader) -> Iterator[DeletedEdit]:
    """The edits that have been neither dismissed nor made again."""
    for key, dead, edits in undismissed(reader):
        live = reader.get(layout.RECORDS, layout.encode_key(key))
        present = decode_record(layout.decode_record_value(live)[2]).registers if live else {}
        lost: dict[str, Version] = {}
        for name, version in edits:
            if _is_held(version, present.get(name)):
                continue
            if name in lost:  # Several hosts edited that register.
                yield DeletedEdit(key, dead, {name: version})
            else:
                lost[name] = version
        if lost:
            yield DeletedEdit(key, dead, lost)


def undismissed(reader: Reader, only: ObjectKey | None = None) -> Iterator[Row]:
    """The rows of all objects, or of `only` one, without the edits that were dismissed."""
    start = layout.DELETED_EDIT_ROWS
    for _, data in reader.range(layout.META, start, start + b"\xff"):
        if only is not None and only.name.encode() not in data:
            continue
        *parts, text = layout.decode_json(data, _WHAT)
        key, edit = ObjectKey(*parts), decode_record(text.encode())
        stored = reader.get(layout.TOMBSTONES, edit.uid.encode())
        dead = decode(stored[1:]) if stored else None
        if only in (None, key) and isinstance(dead, Tombstone) and dead.seen:
            known = join(dead.seen, dead.dismissed)
            edits = [(name, it) for name, it in _versions(edit) if not covers(known, it.stamp)]
            yield Row(key, dead, edits)


def made_again(row: Row, present: ObjectRecord) -> list[WriteStamp]:
    """The row's writes that a newer object of that name holds. A dismissal also covers its host's
    earlier writes, so none of those may be missing."""
    missing = [it.stamp for name, it in row.edits if not _is_held(it, present.registers.get(name))]
    return [
        stamp
        for _, (_, stamp) in row.edits
        if not any(it.origin == stamp.origin and it.seq <= stamp.seq for it in missing)
    ]


def _versions(edit: ObjectRecord) -> Iterator[tuple[str, Version]]:
    """The row's edits by register, and then those that had lost to another edit before."""
    for name, register in sorted(edit.registers.items()):
        if name != LOST:
            yield from ((name, version) for version in register.versions())
    for name, value, stamp in lost_edits.of(edit).edits:
        yield name, Version(value, stamp)


def _is_held(edit: Version, present: Register | None) -> bool:
    """Whether a newer object has the edit's value, or the edit survived with its creation."""
    if present is None:
        return False
    return present.value == edit.value or any(it.stamp == edit.stamp for it in present.versions())
