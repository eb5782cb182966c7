"""Says which edits of an object a store knows, so that hosts can take turns. It is pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import registers
from edgek.cluster.replication.merge import join
from edgek.cluster.replication.registers import NOTHING, USER_REGISTERS, ObjectRecord, Vector
from edgek.cluster.store.api import Apply, Create, Delete, Document, Replace, Restore, Scale
from edgek.cluster.store.batch import Live
from edgek.cluster.store.plan import applied_values, replaced_values

Edit = Create | Replace | Apply | Scale | Delete | Restore  # the writes that take turns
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


def of_record(record: ObjectRecord) -> EditStamps:
    seen: Vector = NOTHING
    last = None  # The registers of one write share one stamp, which need not be read again.
    for name, register in record.registers.items():
        is_repeated = register.stamp is last and not register.replaced and not register.losers
        if not is_repeated and name.startswith(_EDITED):
            seen, last = join(seen, registers.seen(register)), register.stamp
    return EditStamps(record.n, seen)


def changes(write: Edit, record: ObjectRecord, get: Callable[[ObjectKey], Document | None]) -> bool:
    """Return whether the write would change what people write in an existing object.

    `get` returns its document. A write that expects a revision which has passed changes nothing."""
    if isinstance(write, Create | Restore):
        return True
    if write.expected is not None:
        meta = (get(write.key) or {}).get("metadata", {})
        if str(write.expected) != meta.get("resourceVersion"):
            return False
    match write:
        case Apply():
            values, _ = applied_values(write, record)
        case Replace() if doc := get(write.key):
            values, _ = replaced_values(write, Live(record, 0, 0, doc))
        case Scale():
            return bool(write.replicas != record.value("scale"))
        case _:
            return True
    return any(name.startswith(_EDITED) for name in values)
