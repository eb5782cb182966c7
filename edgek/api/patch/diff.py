"""Computes the strategic merge patch between two versions of an object.

Lists with a merge key are compared entry by entry, so that the patch keeps concurrent changes to
other entries of the same list.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.machinery import fields
from edgek.api.meta import PRIMITIVE
from edgek.api.registry import KINDS
from edgek.api.schema.facts import held

Patch = dict[str, Any]


def difference(old: Mapping[str, Any], new: Mapping[str, Any], kind: str) -> Patch:
    """The patch that makes `new` of `old`; {} when they say the same.
    `strategic_merge(old, difference(old, new, kind), kind) == new`."""
    row = KINDS.get(kind)
    return _of_maps(old, new, row.cls if row is not None else None)


def _of_maps(old: Mapping[str, Any], new: Mapping[str, Any], cls: type | None) -> Patch:
    patch: Patch = {key: None for key in old if key not in new}
    for key, value in new.items():
        if key in old and old[key] == value:
            continue
        before = old.get(key)
        field = fields.field_of(cls, key)
        inner = held(field.type) if field is not None else None
        merge_key = fields.merge_key(cls, key)
        if isinstance(value, Mapping) and not fields.is_replaced(cls, key):
            patch[key] = _of_maps(before if isinstance(before, Mapping) else {}, value, inner)
        elif merge_key is not None and isinstance(value, list):
            patch |= _of_lists(
                key, before if isinstance(before, list) else [], value, merge_key, inner
            )
        else:
            patch[key] = value
    return patch


def _of_lists(key: str, old: list[Any], new: list[Any], merge_key: str, cls: type | None) -> Patch:
    if merge_key == PRIMITIVE:
        gone = [value for value in old if value not in new]
        return {
            key: new,
            f"$setElementOrder/{key}": new,
            **({f"$deleteFromPrimitiveList/{key}": gone} if gone else {}),
        }
    before, after = _by_key(old, merge_key), _by_key(new, merge_key)
    if before is None or after is None:  # the entries cannot be matched
        return {key: [*new, {"$patch": "replace"}]}
    entries: list[Any] = []
    for name, entry in after.items():
        changed = _of_maps(before.get(name, {}), entry, cls)
        if changed:
            entries.append({**changed, merge_key: name})
    entries += [{"$patch": "delete", merge_key: name} for name in before if name not in after]
    return {key: entries, f"$setElementOrder/{key}": [{merge_key: name} for name in after]}


def _by_key(entries: list[Any], merge_key: str) -> dict[Any, Mapping[str, Any]] | None:
    """Returns None if the merge key does not identify every entry."""
    found = {
        entry[merge_key]: entry
        for entry in entries
        if isinstance(entry, Mapping) and isinstance(entry.get(merge_key), str | int)
    }
    return found if len(found) == len(entries) else None
