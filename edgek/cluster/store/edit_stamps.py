"""Says which edits of an object a store knows, so that hosts can take turns. It is pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from edgek.cluster.replication.registers import USER_REGISTERS, Record, Vector, WriteStamp
from edgek.cluster.store.api import Apply, Create, Delete, Replace, Restore, Scale, Write
from edgek.cluster.store.batch import Live
from edgek.cluster.store.plan import applied_values, replaced_values

EDITS = (Create, Replace, Apply, Scale, Delete, Restore)  # the writes that take turns
_EDITED = (*USER_REGISTERS, "finalizers/", "deletion")


class EditStamps(NamedTuple):
    """An incarnation, and the last write from each origin to the registers that people write.

    If the object does not exist, `seen` is None, and `n` is that of its last deletion or -1."""

    n: int
    seen: Vector | None

    def is_newer_than(self, other: EditStamps) -> bool:
        """Return whether these have an edit, a creation or a deletion that `other` lacks.

        Two stores that lack the object are equal, because each drops its tombstones by itself."""
        if self.seen is None:
            return other.seen is not None and self.n >= other.n
        if other.seen is None or self.n != other.n:
            return self.n > other.n
        return any(seq > other.seen.get(origin, 0) for origin, seq in self.seen.items())


def of_record(record: Record) -> EditStamps:
    stamps: set[WriteStamp] = set()
    seen: dict[str, int] = {}
    for name, register in record.registers.items():
        if name.startswith(_EDITED):
            stamps.update(stamp for _, stamp in register.versions())
            _raise_to(seen, register.replaced.items())
    _raise_to(seen, ((stamp.origin, stamp.seq) for stamp in stamps))
    return EditStamps(record.n, seen)


def changes(write: Write, old: Live) -> bool:
    """Return whether the write would change what people write in an existing object."""
    match write:
        case Apply():
            values, _ = applied_values(write, old)
        case Replace():
            values, _ = replaced_values(write, old)
        case Scale():
            return bool(write.replicas != old.record.value("scale"))
        case _:
            return True
    return any(name.startswith(_EDITED) for name in values)


def _raise_to(seen: dict[str, int], dots: Iterable[tuple[str, int]]) -> None:
    for origin, seq in dots:
        seen[origin] = max(seq, seen.get(origin, 0))
