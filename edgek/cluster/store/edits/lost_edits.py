"""Keeps a person's edit that lost until somebody deals with it. This module is pure.

A value that lost stays in its register only until that register is written again. That write
therefore copies people's edits into the object's register LOST, whose value has these keys:

    edits       [register, value, stamp] for each, oldest first
    ended       [register, stamp] of the last ones that were restored, dismissed or dropped
    dropped     by node, how many it has dropped to stay within the limits
    dismissed   the part of `dropped` that a person has dismissed

LOST is part of the record. So it is replicated, deleted with its object, and sealed in a Secret.
Its concurrent versions are joined when read. An edit that two hosts drop at once counts twice.

An edit ends when it is made again. A lost spec does not say which fields its author changed, so all
of its fields must be in effect. Further fields may be too, unless the edit could have been their
removal. So a person's removal of a field stamps the register REMOVED, which has no value.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

import orjson

from edgek.cluster.replication.merge import join
from edgek.cluster.replication.registers import (
    LOST,
    NOTHING,
    Conflict,
    ObjectRecord,
    Register,
    Vector,
    Version,
    WriteStamp,
    conflicts,
)
from edgek.cluster.store.edits.authors import is_by_person
from edgek.util.classes import evolve, frozen

REMOVED = "removed"
LEVEL = 8  # No edit is added while a member is older.
EDITS_MAX = 32  # of one object
BYTES_MAX = 256 << 10  # of their values together. The newest is kept whatever its size.
ENDED_MAX = 2 * EDITS_MAX  # A concurrent version of LOST could bring back an earlier one.


class LostEdit(NamedTuple):
    register: str
    value: Any
    stamp: WriteStamp

    @property
    def id(self) -> tuple[str, WriteStamp]:
        return self.register, self.stamp


@frozen
class LostEdits:
    """The content of one object's register LOST."""

    edits: tuple[LostEdit, ...] = ()
    ended: tuple[tuple[str, WriteStamp], ...] = ()
    dropped: Vector = NOTHING
    dismissed: Vector = NOTHING

    @property
    def dropped_count(self) -> int:
        """How many edits are no longer kept, without those that were dismissed."""
        return sum(n - self.dismissed.get(node, 0) for node, n in self.dropped.items())

    def without(self, edits: Collection[LostEdit]) -> LostEdits:
        ids = [edit.id for edit in edits]
        left = tuple(edit for edit in self.edits if edit.id not in ids)
        return evolve(self, edits=left, ended=(*self.ended, *ids)[-ENDED_MAX:])

    def adding(self, edits: Iterable[LostEdit], node: str) -> LostEdits:
        """Add those edits, and drop the oldest ones that exceed the limits."""
        every = evolve(self, edits=(*self.edits, *edits))
        sizes = [len(orjson.dumps(edit.value)) for edit in every.edits]
        excess = max(0, len(sizes) - EDITS_MAX)
        while excess < len(sizes) - 1 and sum(sizes[excess:]) > BYTES_MAX:
            excess += 1
        if not excess:
            return every
        dropped = {**self.dropped, node: self.dropped.get(node, 0) + excess}
        return evolve(every.without(every.edits[:excess]), dropped=dropped)

    def as_value(self) -> dict[str, Any]:
        return {
            "edits": [[register, value, list(stamp)] for register, value, stamp in self.edits],
            "ended": [[register, list(stamp)] for register, stamp in self.ended],
            "dropped": dict(self.dropped),
            "dismissed": dict(self.dismissed),
        }


def of(record: ObjectRecord) -> LostEdits:
    """Return what the record's register LOST holds, in all its concurrent versions."""
    register = record.registers.get(LOST)
    edits: dict[tuple[str, WriteStamp], LostEdit] = {}
    ended: dict[tuple[str, WriteStamp], None] = {}
    dropped = dismissed = NOTHING
    for content, _ in reversed(register.versions()) if register else ():
        for name, value, stamp in content["edits"]:
            edit = LostEdit(name, value, WriteStamp(*stamp))
            edits[edit.id] = edit
        ended |= {(name, WriteStamp(*stamp)): None for name, stamp in content["ended"]}
        dropped = join(dropped, content["dropped"])
        dismissed = join(dismissed, content["dismissed"])
    left = tuple(edit for edit in edits.values() if edit.id not in ended)
    return LostEdits(left, tuple(ended), dropped, dismissed)


def shown(record: ObjectRecord) -> tuple[Conflict, ...]:
    """Return the record's conflicts and the lost edits that it keeps, sorted by register."""
    kept = [
        Conflict(name, record.registers[name].versions()[0], Version(value, stamp), is_earlier=True)
        for name, value, stamp in of(record).edits
        if name in record.registers and value != record.value(name)
    ]
    return tuple(sorted((*conflicts(record), *kept), key=lambda conflict: conflict.register))


def without_values(register: Register) -> Register:
    """Return a register LOST whose edits have no values, for a place that is not sealed."""
    versions = []
    for content, stamp in register.versions():
        edits = [[name, None, its_stamp] for name, _, its_stamp in content["edits"]]
        versions.append(Version({**content, "edits": edits}, stamp))
    first, *others = versions
    return register._replace(value=first.value, losers=tuple(others))


def is_concerned(record: ObjectRecord, names: Iterable[str]) -> bool:
    """A quick test of whether a write of those registers could change the lost edits."""
    registers = record.registers
    return LOST in registers or any(registers[n].losers for n in names if n in registers)


def erased_by(record: ObjectRecord, values: Mapping[str, Any]) -> list[LostEdit]:
    """Return people's edits that a write of `values` removes from their registers, unfulfilled."""
    return [
        LostEdit(conflict.register, *conflict.lost)
        for conflict in conflicts(record)
        if conflict.register in values
        if is_by_person(record, conflict.register, conflict.lost.stamp)
        if not _fulfils(values[conflict.register], conflict.lost.value, record)
    ]


def fulfilled_by(record: ObjectRecord, values: Mapping[str, Any]) -> list[LostEdit]:
    """Return the kept edits whose value a write of `values` sets again, or finds in effect."""
    return [
        edit
        for edit in of(record).edits
        if edit.register in values
        if _fulfils(values[edit.register], edit.value, record)
        or edit.value == record.value(edit.register)
    ]


def removal_mark(record: ObjectRecord, values: Mapping[str, Any]) -> dict[str, None]:
    """Return the register REMOVED if this write is the first to remove a field of the spec."""
    if "spec" not in values or REMOVED in record.registers:
        return {}
    return {REMOVED: None} if _lacks_field(values["spec"], record.value("spec")) else {}


def _fulfils(value: Any, lost: Any, record: ObjectRecord) -> bool:
    return bool(value == lost) or (REMOVED not in record.registers and _includes(value, lost))


def _includes(whole: Any, part: Any) -> bool:
    """Return whether `whole` has each field of `part`, with its value. A list is one value."""
    if not (isinstance(whole, Mapping) and isinstance(part, Mapping)):
        return bool(whole == part)
    return all(name in whole and _includes(whole[name], value) for name, value in part.items())


def _lacks_field(new: Any, old: Any) -> bool:
    if not (isinstance(new, Mapping) and isinstance(old, Mapping)):
        return False
    return any(name not in new or _lacks_field(new[name], value) for name, value in old.items())
