"""Applies JSON merge patches and strategic merge patches.

The input is not changed, and the result shares its unchanged parts. The result must still pass
admission.

Source: RFC 7386 and Kubernetes' strategic-merge-patch.md.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from itertools import count
from typing import Any

from edgek.api.machinery import fields
from edgek.api.meta import PRIMITIVE
from edgek.api.patch.jsonpatch import json_patch
from edgek.api.registry import KINDS
from edgek.errors import BadRequest
from edgek.util.limits import DEPTH_MAX

__all__ = ["DEPTH_MAX", "json_merge", "json_patch", "strategic_merge"]

_ORDER, _DELETE = "$setElementOrder/", "$deleteFromPrimitiveList/"


def json_merge(doc: Any, patch: Any) -> Any:
    """RFC 7386: null removes, mappings merge, anything else replaces. Raises BadRequest when the
    patch is nested too deeply."""
    return _json_merge(doc, patch, 0)


def _json_merge(doc: Any, patch: Any, depth: int) -> Any:
    if not isinstance(patch, Mapping):
        return patch
    _bound(depth)
    out = dict(doc) if isinstance(doc, Mapping) else {}
    for key, value in patch.items():
        if value is None:
            out.pop(key, None)
        else:
            out[key] = _json_merge(out.get(key), value, depth + 1)
    return out


def strategic_merge(doc: Mapping[str, Any], patch: Mapping[str, Any], kind: str) -> dict[str, Any]:
    """Kubernetes' strategic merge patch onto a document of this kind: as `json_merge`, but lists
    with a merge key merge entry by entry. Raises BadRequest when the patch makes no sense."""
    if not isinstance(patch, Mapping):
        raise BadRequest("read patch: expected a mapping")
    row = KINDS.get(kind)
    return _merge_map(doc, patch, row.cls if row is not None else None, "", 0)


def _bound(depth: int) -> None:
    if depth > DEPTH_MAX:
        raise BadRequest(f"read patch: nested deeper than {DEPTH_MAX} levels")


# --- mappings ---------------------------------------------------------------------------------


def _merge_map(
    doc: Mapping[str, Any], patch: Mapping[str, Any], cls: type | None, path: str, depth: int
) -> dict[str, Any]:
    _bound(depth)
    directive = patch.get("$patch")
    if directive == "replace":
        return {k: _plain(v, depth) for k, v in patch.items() if v is not None and k[:1] != "$"}
    if directive == "delete":
        return {}
    if directive not in (None, "merge"):
        raise BadRequest(f"read patch: {path or 'top'}: $patch cannot be {str(directive)[:40]!r}")
    out = dict(doc)
    if "$retainKeys" in patch:
        keep = _texts(patch["$retainKeys"], f"{path}.$retainKeys")
        out = {k: v for k, v in out.items() if k in keep}
    _delete_primitives(out, patch, path)
    for key, value in patch.items():
        if key.startswith("$"):
            continue
        old = out.get(key)
        if key == "ports":
            old = _with_new_ports(old, value, patch.get(_ORDER + key), fields.merge_key(cls, key))
        merged = _merge_value(old, value, cls, key, fields.join(path, key), depth)
        if merged is None:
            out.pop(key, None)
        else:
            out[key] = merged
    _reorder(out, patch, cls, path)
    return out


def _merge_value(old: Any, new: Any, cls: type | None, key: str, path: str, depth: int) -> Any:
    """The value a field gets, or None to remove it."""
    field = fields.field_of(cls, key)
    inner = field.inner_class if field else None
    if isinstance(new, Mapping):
        base = old if isinstance(old, Mapping) else {}
        if new.get("$patch") == "delete":
            return None
        if fields.is_replaced(cls, key):
            return _plain(new, depth + 1)
        return _merge_map(base, new, inner, path, depth + 1)
    merge_key = fields.merge_key(cls, key)
    if not isinstance(new, list) or merge_key is None:
        return _plain(new, depth + 1)
    base_list = old if isinstance(old, list | tuple) else []
    if merge_key == PRIMITIVE:
        if not all(isinstance(v, str) for v in new):
            raise BadRequest(f"read patch: {path}: expected strings")
        had = {v for v in base_list if isinstance(v, str)}
        return [*base_list, *(v for v in dict.fromkeys(new) if v not in had)]
    return _merge_list(list(base_list), new, merge_key, inner, path, depth + 1)


def _plain(value: Any, depth: int) -> Any:
    """Strips nulls and directives from a value that replaces the old one entirely."""
    _bound(depth)
    if isinstance(value, Mapping):
        return {
            k: _plain(v, depth + 1)
            for k, v in value.items()
            if v is not None and not k.startswith("$")
        }
    if isinstance(value, list):
        return [_plain(v, depth + 1) for v in value if not _is_directive(v)]
    return value


def _is_directive(entry: Any) -> bool:
    return isinstance(entry, Mapping) and "$patch" in entry


# --- lists ------------------------------------------------------------------------------------


def _merge_list(
    old: list[Any], new: list[Any], key: str, cls: type | None, path: str, depth: int
) -> list[Any]:
    if any(isinstance(e, Mapping) and e.get("$patch") == "replace" for e in new):
        return [_plain(e, depth) for e in new if not _is_directive(e)]
    out: dict[int, Any] = dict(enumerate(old))  # by place: what is deleted leaves a gap
    places: dict[str | int, list[int]] = {}  # merge key -> where its entries are
    for at, entry in out.items():
        if isinstance(entry, Mapping) and isinstance(entry.get(key), str | int):
            places.setdefault(entry[key], []).append(at)
    behind = count(len(old))
    for entry in new:
        if not isinstance(entry, Mapping):
            raise BadRequest(f"read patch: {path}: expected mappings")
        name = entry.get(key)
        if not isinstance(name, str | int):
            raise BadRequest(f"read patch: {path}: each entry must have {key!r}, its merge key")
        if entry.get("$patch") == "delete":
            for at in places.pop(name, ()):
                del out[at]
            continue
        same = places.setdefault(name, [])
        if not same:
            same.append(next(behind))
        at = _meant(out, same, entry)
        out[at] = _merge_map(out.get(at, {}), entry, cls, f"{path}[{at}]", depth)
    return list(out.values())


def _with_new_ports(old: Any, new: Any, order: Any, key: str | None) -> Any:
    """Adds an entry for a port that has the number of an existing one and another protocol, if the
    patch's order lists that number once more. Otherwise the patch changes the existing port."""
    if key is None or not all(isinstance(part, list) for part in (old, new, order)):
        return old

    def ports(entries: list[Any]) -> list[tuple[int, str]]:
        valid = (e for e in entries if isinstance(e, Mapping) and isinstance(e.get(key), int))
        return [(entry[key], str(entry.get("protocol") or "TCP")) for entry in valid]

    had = ports(old)
    spare = Counter(n for n, _ in ports(order)) - Counter(n for n, _ in had)
    numbers = {number for number, _ in had} & spare.keys()
    added = sorted(port for port in set(ports(new)) - set(had) if port[0] in numbers)
    return [*old, *({key: number, "protocol": protocol} for number, protocol in added)]


def _meant(entries: Mapping[int, Any], same: list[int], entry: Mapping[str, Any]) -> int:
    """Among entries of one merge key (one port for TCP and UDP) the protocol decides."""
    if len(same) == 1:
        return same[0]
    if "protocol" not in entry:  # It may be a new port with the default protocol.
        return next((at for at in same if len(entries[at]) == 2 and "name" in entry), same[0])
    alike = (at for at in same if entries[at].get("protocol", "TCP") == entry["protocol"])
    return next(alike, same[0])


def _delete_primitives(out: dict[str, Any], patch: Mapping[str, Any], path: str) -> None:
    for directive, values in patch.items():
        if directive.startswith(_DELETE):
            key = directive.removeprefix(_DELETE)
            gone = _texts(values, fields.join(path, directive))
            if isinstance(out.get(key), list | tuple):
                out[key] = [v for v in out[key] if not isinstance(v, str) or v not in gone]


def _reorder(out: dict[str, Any], patch: Mapping[str, Any], cls: type | None, path: str) -> None:
    for directive, order in patch.items():
        if not directive.startswith(_ORDER):
            continue
        key = directive.removeprefix(_ORDER)
        merge_key = fields.merge_key(cls, key)
        entries, wanted = out.get(key), _list(order, fields.join(path, directive))
        if merge_key is not None and isinstance(entries, list):
            out[key] = _in_order(entries, wanted, merge_key)


def _in_order(entries: list[Any], wanted: list[Any], key: str) -> list[Any]:
    """Sorts the entries that `wanted` names. Any other entry stays after its predecessor."""

    def identity(entry: Any) -> Any:
        return entry.get(key) if key and isinstance(entry, Mapping) else entry

    ranks: dict[Any, int] = {}
    for n, entry in enumerate(wanted):
        if isinstance(identity(entry), str | int):
            ranks.setdefault(identity(entry), n)
    groups: list[tuple[int, list[Any]]] = [(-1, [])]
    for entry in entries:
        rank = ranks.get(identity(entry))
        if rank is None:
            groups[-1][1].append(entry)
        else:
            groups.append((rank, [entry]))
    return [entry for _, group in sorted(groups, key=lambda g: g[0]) for entry in group]


def _texts(value: Any, path: str) -> set[str]:
    return {entry for entry in _list(value, path) if isinstance(entry, str)}


def _list(value: Any, path: str) -> list[Any]:
    if not isinstance(value, list):
        raise BadRequest(f"read patch: {path}: expected a list")
    return value
