"""Names the fields of a document as Kubernetes' FieldsV1 does, and merges and prunes by them.

A path is a tuple of steps: `f:NAME` for a field or a key of a map, `k:{"name":"web"}` for an entry
of a list that has keys, and `v:"text"` for an entry of a set. Any other list is atomic: it is one
field, which is owned and replaced as a whole. So are a few mappings, such as selectors.

The functions accept documents that have not been validated, and never change their arguments.

Source: the "Server-Side Apply" page of Kubernetes, and the x-kubernetes-* marks of its OpenAPI.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, NamedTuple

import orjson

from edgek.api.document import Document
from edgek.api.machinery import fields
from edgek.api.meta import PRIMITIVE
from edgek.api.registry import KINDS

Path = tuple[str, ...]
PARENT = "\0parent"  # the value of a field whose parts are fields themselves
METADATA = ("labels", "annotations", "finalizers", "ownerReferences", "generateName")  # with owners
_NO_OWNER = ("apiVersion", "kind", "metadata", "status")

_ATOMIC_CLASSES = frozenset(
    {
        "ConfigMapKeySelector",
        "LabelSelector",
        "LocalObjectReference",
        "NodeSelector",
        "ObjectFieldSelector",
        "ObjectReference",
        "OwnerReference",
        "ResourceFieldSelector",
        "RoleRef",
        "ScopeSelector",
        "SecretKeySelector",
        "SecretReference",
        "ServiceBackendPort",
        "TypedLocalObjectReference",
    }
)
# By field name, where the class does not decide it.
_IS_ATOMIC = {"selector": True, "nodeSelector": True, "scaleTargetRef": True, "claimRef": False}
# By merge key: the second key of a list that has two, with its default.
_SECOND_KEY: Mapping[str, Mapping[str, str | None]] = {
    "port": {"protocol": "TCP"},
    "containerPort": {"protocol": "TCP"},
    "topologyKey": {"whenUnsatisfiable": None},
}


class Rule(NamedTuple):
    """How a value divides into fields."""

    cls: type | None = None  # of the value, or of the entries of a list
    atomic: bool = False  # of a mapping, or of the entries of a list
    keys: Mapping[str, Any] | None = None  # of a list, with their defaults; empty for a set


_PLAIN = Rule()


def values(doc: Document) -> dict[Path, Any]:
    """The value of every field that can have an owner. A parent comes before its parts."""
    found: dict[Path, Any] = {}

    def visit(value: Any, rule: Rule, path: Path) -> None:
        parts = _parts(value, rule)
        found[path] = value if parts is None else PARENT
        for step, (part, inner) in (parts or {}).items():
            visit(part, inner, (*path, step))

    ownable = {k: v for k, v in doc.items() if k not in _NO_OWNER}
    ownable["metadata"] = {k: v for k, v in doc["metadata"].items() if k in METADATA}
    visit(ownable, _root(doc), ())
    del found[()], found["f:metadata",]
    return found


def stated(doc: Document) -> set[Path]:
    """The fields that a manager owns by applying `doc`: values, list entries and empty mappings."""
    found = values(doc)
    parents = {path[:-1] for path in found}
    return {path for path in found if path not in parents or path[-1][0] == "k"}


def with_parents(paths: Iterable[Path]) -> set[Path]:
    """Adds the mappings and lists that contain the fields, but no entries of lists."""
    found = set(paths)
    return found | {p[:n] for p in found for n in range(1, len(p)) if p[n - 1][0] == "f"}


def merge(live: Document, config: Document) -> dict[str, Any]:
    """`live` with every field of `config` set."""

    def visit(old: Any, new: Any, rule: Rule) -> Any:
        had, wanted = _parts(old, rule), _parts(new, rule)
        if had is None or wanted is None or isinstance(old, dict) != isinstance(new, dict):
            return new
        parts = {step: value for step, (value, _) in had.items()}
        for step, (value, inner) in wanted.items():
            parts[step] = visit(parts.get(step), value, inner)
        if isinstance(new, dict):
            return _joined(new, parts)
        return [parts[step] for step in _order(list(had), list(wanted))]

    return dict(visit(dict(live), dict(config), _root(live)))


def keep(doc: Document, is_kept: Callable[[Path], bool]) -> dict[str, Any]:
    """`doc` without the other fields and their parts. What has no owner, such as a name, stays."""
    ownable = values(doc)

    def visit(value: Any, rule: Rule, path: Path, keys: Iterable[str] = ()) -> Any:
        parts = _parts(value, rule)
        if parts is None:
            return value
        left = {
            step: visit(part, inner, at, rule.keys or ())
            for step, (part, inner) in parts.items()
            if (at := (*path, step)) not in ownable or step[2:] in keys or is_kept(at)
        }
        return _joined(value, left)

    return dict(visit(dict(doc), _root(doc), ()))


def to_wire(paths: Iterable[Path]) -> dict[str, Any]:
    """The FieldsV1 tree. "." marks a field that is in the set and has parts in it too."""
    root: dict[str, Any] = {}
    members = set(paths)
    for path in sorted(members):
        node = root
        for n, step in enumerate(path):
            if not node and path[:n] in members:
                node["."] = {}
            node = node.setdefault(step, {})
    return root


def from_wire(tree: Mapping[str, Any], path: Path = ()) -> set[Path]:
    """The reverse of `to_wire`. Raises ValueError if it is not a FieldsV1 tree."""
    if not isinstance(tree, dict):
        raise ValueError("expected a mapping")
    found = {path} if path and (not tree or "." in tree) else set()
    for step, inner in tree.items():
        if step.startswith(("f:", "k:{", "v:")):
            found |= from_wire(inner, (*path, step))
        elif step != ".":
            raise ValueError("unknown kind of step")
    return found


def text(path: Path) -> str:
    """A path as Kubernetes shows it: `.spec.containers[name="web"].image`."""

    def of(step: str) -> str:
        if step[0] != "k":
            return f".{step[2:]}" if step[0] == "f" else f"[={step[2:]}]"
        keys = orjson.loads(step[2:]).items()
        return "[" + ",".join(f"{key}={_json(value)}" for key, value in keys) + "]"

    return "".join(map(of, path))


def _parts(value: Any, rule: Rule) -> dict[str, tuple[Any, Rule]] | None:
    """The parts of a value by their steps, or None if it is atomic."""
    if isinstance(value, dict) and not rule.atomic:
        rules = _rules(rule.cls)
        return {f"f:{k}": (v, rules.get(k, _PLAIN)) for k, v in value.items() if v is not None}
    if rule.keys is None or not isinstance(value, list | tuple):
        return None
    parts: dict[str, tuple[Any, Rule]] = {}
    inner = Rule(rule.cls, rule.atomic)
    repeats: dict[str, int] = {}
    for entry in value:
        if not rule.keys or not isinstance(entry, dict):
            parts[f"v:{_json(entry)}"] = entry, inner
            continue
        key = {name: entry.get(name) or default for name, default in rule.keys.items()}
        step = f"k:{_json(key)}"
        repeats[step] = n = repeats.get(step, 0) + 1
        if n > 1:  # Manifests do repeat a key, such as the name of a variable.
            step = f"k:{_json({**key, 'repeat': n})}"
        parts[step] = entry, inner
    return parts


def _joined(like: Any, parts: Mapping[str, Any]) -> Any:
    return {s[2:]: v for s, v in parts.items()} if isinstance(like, dict) else list(parts.values())


def _order(had: list[str], wanted: list[str]) -> list[str]:
    """The wanted entries in their order, and the others as near to their places as possible."""
    known, listed, waiting = set(had), set(wanted), deque(wanted)
    shared = deque(step for step in wanted if step in known)
    order = []
    for step in had:
        if step not in listed:
            order.append(step)
        elif shared and step == shared[0]:
            while waiting[0] != step:
                order.append(waiting.popleft())
            order.append(waiting.popleft())
            shared.popleft()
    return [*order, *waiting]


def _root(doc: Document) -> Rule:
    kind = KINDS.get(doc["kind"])
    return Rule(kind.cls if kind else None)


@cache
def _rules(cls: type | None) -> Mapping[str, Rule]:
    return {field.wire: _rule(field) for field in fields.table(cls)} if cls else {}


def _rule(field: fields.WireField) -> Rule:
    cls = field.inner_class
    atomic = _IS_ATOMIC.get(field.wire, cls is not None and cls.__name__ in _ATOMIC_CLASSES)
    key = field.merge_key
    if key is None:
        return Rule(cls, atomic)
    return Rule(cls, atomic, {} if key == PRIMITIVE else {key: None, **_SECOND_KEY.get(key, {})})


def _json(value: Any) -> str:
    return orjson.dumps(value, option=orjson.OPT_SORT_KEYS).decode()
