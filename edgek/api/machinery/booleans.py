"""Resolves the YAML 1.1 booleans (yes, no, on, off), which Kubernetes accepts.

Only a field's type decides whether an unquoted `no` is false or a string, so the document is walked
along the typed classes. The input is not changed, because an alias may share a part of it with a
string field.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, get_args, get_origin

import attrs

from edgek.api.machinery import fields, unsupported
from edgek.api.machinery.places import BOOLEAN_WORDS, TextPosition, WordPlace
from edgek.api.registry import KINDS


def resolve(doc: Any, place: TextPosition, default_kind: str = "") -> Any:
    """An object, or a List of objects, with real booleans in its boolean fields."""
    name = doc.get("kind", default_kind) if isinstance(doc, dict) else None
    if not isinstance(name, str):
        return doc
    if name.endswith("List") and isinstance(doc.get("items"), list):
        items = zip(doc["items"], place.keys["items"][1].items, strict=True)
        return {**doc, "items": [resolve(item, at, name[:-4]) for item, at in items]}
    kind = KINDS.get(name)
    return resolve_as(kind.cls, doc, place) if kind is not None else doc


def resolve_as(of: Any, value: Any, place: TextPosition) -> Any:
    """As `resolve`, for a value of the type `of`."""
    if isinstance(place, WordPlace):
        return BOOLEAN_WORDS[value] if of is bool else value
    if isinstance(value, list) and get_origin(of) is tuple:
        items = zip(value, place.items, strict=True)
        return [resolve_as(get_args(of)[0], item, at) for item, at in items]
    if isinstance(value, dict) and (get_origin(of) is Mapping or attrs.has(of)):
        return {k: resolve_as(_type_of(of, k), v, place.keys[k][1]) for k, v in value.items()}
    return value


def _type_of(owner: Any, key: str) -> Any:
    if get_origin(owner) is Mapping:
        return get_args(owner)[1]
    if field := fields.by_wire(owner).get(key):
        return field.type
    # edgek lacks some boolean fields, but accepts the value that asks for nothing.
    accepted = any(unsupported.is_ignored(owner, key, flag) for flag in (False, True))
    return bool if accepted else None
