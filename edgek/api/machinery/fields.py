"""Describes how a typed class looks on the wire, and suggests the nearest valid field name.

A field's wire name is its `wire` metadata, or else the camelCase of its Python name. The table for
a class is built on first use and cached.
"""

from __future__ import annotations

import types
from collections.abc import Iterable, Mapping
from functools import cache
from typing import Any, Union, get_args, get_origin, get_type_hints

import attrs

from edgek.api.meta import Condition, Object
from edgek.util.classes import frozen

_CONDITIONS = tuple[Condition, ...]


@frozen
class WireField:
    """One attrs field. `type` is resolved and without its `| None`."""

    name: str  # Python: "container_port"
    wire: str  # "containerPort"
    type: Any
    optional: bool  # may be None
    required: bool  # has no default
    always: bool  # written even when it holds its default
    merge_key: str | None  # see `meta.merged`; None if a patch replaces the list
    patch: str  # Kubernetes' patch strategy besides merging: "retainKeys", "replace" or ""

    @property
    def inner_class(self) -> type | None:
        """The class of its value, or of its entries; None for plain values and mappings."""
        of = get_args(self.type)[0] if get_origin(self.type) is tuple else self.type
        return of if isinstance(of, type) and attrs.has(of) else None


@cache
def table(cls: type) -> tuple[WireField, ...]:
    """The fields of an attrs class in their order of definition."""
    hints = get_type_hints(cls)
    return tuple(
        WireField(
            name=a.name,
            wire=a.metadata.get("wire") or camel(a.name),
            type=without_none(hints[a.name]),
            optional=type(None) in get_args(hints[a.name]),
            required=a.default is attrs.NOTHING,
            always=bool(a.metadata.get("always")) or a.default is attrs.NOTHING,
            merge_key="type" if hints[a.name] == _CONDITIONS else a.metadata.get("merge_key"),
            patch=a.metadata.get("patch", ""),
        )
        for a in attrs.fields(cls)
    )


@cache
def by_wire(cls: type) -> Mapping[str, WireField]:
    return {f.wire: f for f in table(cls)}


def field_of(cls: type | None, wire: str) -> WireField | None:
    return by_wire(cls).get(wire) if cls is not None else None


def merge_key(cls: type | None, wire: str) -> str | None:
    """Returns the key by which a patch merges this list, or None if it replaces the list."""
    return field.merge_key if (field := field_of(cls, wire)) else None


def is_replaced(cls: type | None, wire: str) -> bool:
    """True if a patch replaces this mapping as a whole."""
    field = field_of(cls, wire)
    return field is not None and field.patch == "replace"


@cache
def wire_names(cls: type) -> tuple[str, ...]:
    """Every name a document of this class may hold, apiVersion and kind of objects included."""
    head = ("apiVersion", "kind") if issubclass(cls, Object) else ()
    return head + tuple(f.wire for f in table(cls))


def values(obj: Any) -> dict[str, Any]:
    """Returns the object's fields by their wire names."""
    cls: type = type(obj)
    return {f.wire: getattr(obj, f.name) for f in table(cls)}


def changed(old: Any, new: Any) -> list[str]:
    """Returns the wire names of the fields in which two objects of one class differ."""
    now = values(new)
    return [wire for wire, value in values(old).items() if value != now[wire]]


def camel(name: str) -> str:
    first, *rest = name.split("_")
    return first + "".join(word.capitalize() for word in rest)


def without_none(hint: Any) -> Any:
    """`int | None` -> `int`; `int | str | None` -> `int | str`; anything else as it is."""
    if get_origin(hint) not in (Union, types.UnionType) or type(None) not in get_args(hint):
        return hint
    kept = tuple(a for a in get_args(hint) if a is not type(None))
    return kept[0] if len(kept) == 1 else Union[kept]  # noqa: UP007  built at run time


def nearest(word: str, names: Iterable[str]) -> str | None:
    """The valid name a person most likely meant, or None when none is near. Case is ignored
    first ("hostpath"), then spelling ("imagee", "replica"), then a plural or a part."""
    known = list(names)
    lower = {w.lower(): w for w in known}
    low = word[:64].lower().replace("_", "").replace("-", "")
    if low in lower:
        return lower[low]
    import difflib  # 4 ms at the start, and only mistakes need it

    close = difflib.get_close_matches(low, lower, n=1, cutoff=0.7)
    if close:
        return lower[close[0]]
    inside = [w for w in lower if len(low) > 3 and (low in w or (len(w) > 3 and w in low))]
    return lower[min(inside, key=len)] if inside else None


def did_you_mean(word: str, names: Iterable[str]) -> str:
    found = nearest(word, names)
    return f'did you mean "{found}"?' if found else ""


def join(path: str, rest: str) -> str:
    """`spec` + `containers[0]` -> `spec.containers[0]`; either side may be empty."""
    return path + rest if not path or not rest or rest[0] == "[" else f"{path}.{rest}"


def item(path: str, key: str | int) -> str:
    """The path of one entry: list index, or a map's key (bracketed unless it is a plain word)."""
    if isinstance(key, int):
        return f"{path}[{key}]"
    plain = key.replace("-", "").replace("_", "").isalnum() and key.isascii()
    return join(path, key) if plain else f"{path}[{key}]"
