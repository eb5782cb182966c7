"""Preserves unknown fields that a newer edgek wrote, and drops others if a client asks for that.

A client that reads an object, changes a label and sends it back also sends such fields. Those that
have the same value in the stored document are removed before strict decoding and put back
afterwards.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, get_args, get_origin

import attrs

from edgek.api.machinery import fields, unsupported
from edgek.api.meta import PRIMITIVE, Object
from edgek.api.registry import KINDS

Preserved = tuple[tuple[str | int, ...], Any]  # (path in the new document, value)


def split(doc: Any, old: Mapping[str, Any]) -> tuple[Any, list[Preserved]]:
    """Removes the unknown fields that are equal in `old`. Returns the rest and those fields."""
    kind = KINDS.get(str(doc.get("kind"))) if isinstance(doc, Mapping) else None
    return _split(doc, old, kind.cls) if kind is not None else (doc, [])


def graft(doc: dict[str, Any], preserved: list[Preserved]) -> None:
    """Puts what `split` took off back into the admitted document, in place."""
    for path, value in preserved:
        at: Any = doc
        for step in path[:-1]:
            at = at[step] if isinstance(step, int) else at.setdefault(step, {})
        at[path[-1]] = value


def prune(value: Any, of: Any, dropped: list[str], path: str = "") -> Any:
    """A copy of a value of type `of` without unknown fields, whose paths are added to `dropped`.

    Kubernetes' fields that edgek does not implement stay, so that they are still refused."""
    if isinstance(value, list) and get_origin(of) is tuple:
        return [prune(v, get_args(of)[0], dropped, f"{path}[{n}]") for n, v in enumerate(value)]
    if not isinstance(value, dict) or not attrs.has(of):
        return value
    known, out = fields.by_wire(of), {}
    kept = (*fields.wire_names(of), *unsupported.reasons(of))
    for key, entry in value.items():
        at = fields.join(path, str(key)[:80])
        if key in known:
            out[key] = prune(entry, known[key].type, dropped, at)
        elif key in kept:
            out[key] = entry
        else:
            dropped.append(at)
    return out


def _split(
    doc: Mapping[str, Any], old: Mapping[str, Any], cls: type
) -> tuple[Any, list[Preserved]]:
    known, out, preserved = fields.by_wire(cls), {}, list[Preserved]()
    head = ("apiVersion", "kind") if issubclass(cls, Object) else ()
    for key, value in doc.items():
        field = known.get(key)
        if field is not None:
            out[key], inside = _split_value(value, old.get(key), field)
            preserved += [((key, *path), kept) for path, kept in inside]
        elif key not in head and key in old and old[key] == value:
            preserved.append(((key,), value))  # a newer edgek may implement it
        else:
            out[key] = value
    return out, preserved


def _split_value(value: Any, old: Any, field: fields.WireField) -> tuple[Any, list[Preserved]]:
    if isinstance(value, Mapping) and isinstance(old, Mapping) and attrs.has(field.type):
        return _split(value, old, field.type)
    if not isinstance(value, list) or not isinstance(old, list):
        return value, []
    inner = get_args(field.type)[0] if get_origin(field.type) is tuple else None
    if inner is None or not attrs.has(inner):
        return value, []
    key = field.merge_key or PRIMITIVE
    before: dict[str | int | None, Mapping[str, Any]] = {}
    for index, entry in enumerate(old):
        if isinstance(entry, Mapping):
            before.setdefault(_identity(entry, index, key), entry)
    out, preserved = list(value), list[Preserved]()
    for index, entry in enumerate(value):
        was = before.get(_identity(entry, index, key)) if isinstance(entry, Mapping) else None
        if was is not None:
            out[index], inside = _split(entry, was, inner)
            preserved += [((index, *path), kept) for path, kept in inside]
    return out, preserved


def _identity(entry: Mapping[str, Any], index: int, key: str) -> str | int | None:
    """Returns what matches an entry with its old version: its merge key, or else its index."""
    value = index if key == PRIMITIVE else entry.get(key)
    return value if isinstance(value, str | int) else None
