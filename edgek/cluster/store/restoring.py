"""Plans the writes with which a person deals with a lost edit. This module is pure."""

from __future__ import annotations

from typing import Any

from edgek.cluster.replication.registers import LOST
from edgek.cluster.store.api import DismissDropped, DismissEdit, Restore, Revision, Written
from edgek.cluster.store.batch import Batch, Live
from edgek.cluster.store.documents import has_managers
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.lost_edits import LostEdit
from edgek.errors import Conflict, NotFound
from edgek.util.classes import evolve


def restore(batch: Batch, w: Restore) -> Written:
    old = batch.existing("restore", w.key, None, None)
    found = [it for it in lost_edits.shown(old.record) if it.register == w.register]
    if found and found[0].kept.stamp == w.stamp:
        return _dismiss(batch, w, old)
    conflict = next((it for it in found if it.lost.stamp == w.stamp), None)
    if conflict is None:
        raise NotFound(
            f"restore {w.key}: {w.register} has no such value",
            hint="the field has been written again; run `edgek conflicts` for the current list",
        )
    values: dict[str, Any] = {w.register: conflict.lost.value}
    if conflict.is_earlier:
        if w.replaces != conflict.kept.stamp:
            raise Conflict(
                f"restore {w.key}: {w.register} was edited since, and that would be undone",
                hint="run `edgek conflicts --restore` of this version, which shows what and asks",
            )
        values |= batch.lost_edits_after(w.key, old, values, LostEdit(w.register, *conflict.kept))
    if has_managers(old.record):
        from edgek.cluster.store import ownership

        values |= ownership.of_write(batch, w, old, values)
    return batch.update(w.key, old, values, raise_generation=w.register in ("spec", "scale"))


def _dismiss(batch: Batch, w: Restore, old: Live) -> Written:
    """Give up all lost values of the register. Writing its value again removes its losers."""
    register, kept = old.record.registers[w.register], lost_edits.of(old.record)
    values = {w.register: register.value} if register.losers else {}
    if ending := [edit for edit in kept.edits if edit.register == w.register]:
        values[LOST] = kept.without(ending).as_value()
    return batch.update(w.key, old, values, keeps_losers=False)


def dismiss_dropped(batch: Batch, w: DismissDropped) -> Written:
    old = batch.existing("dismiss the lost edits of", w.key, None, None)
    kept = lost_edits.of(old.record)
    values = {LOST: evolve(kept, dismissed=kept.dropped).as_value()} if kept.dropped_count else {}
    return batch.update(w.key, old, values)


def dismiss_edit(batch: Batch, w: DismissEdit) -> Written:
    dead = batch.tombstone(w.uid)
    if dead is None or batch.uid(w.key, dead.n) != w.uid:
        raise NotFound(f"dismiss the edit of {w.key}: no such deletion is known")
    batch.dismiss(w.key, w.uid, [w.stamp])
    return Written(Revision(batch.origin.prefix | batch.revision), {})
