"""Writes the text of `edgek explain`, in kubectl's layout.

Types come from the classes, and allowed values and defaults from `facts`. Descriptions come from
the official API (`reference`) and from the comments on the fields in edgek's source.
"""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import cache
from typing import Any, get_args, get_origin

from edgek.api.machinery import fields, unsupported
from edgek.api.machinery.fields import WireField
from edgek.api.registry import KINDS, Kind
from edgek.api.schema import facts, reference
from edgek.api.schema.facts import NOTHING, Fact, Steps, held
from edgek.errors import NotFound

WIDTH = 96
_NAMES: Mapping[Any, str] = {str: "string", int: "integer", bool: "boolean", datetime: "Time"}


def explain(path: str, *, recursive: bool = False) -> str:
    """Explains a path such as "deploy" or "pod.spec.containers".

    With `recursive`, all nested fields are shown as a tree. Raises NotFound with the nearest name.
    """
    word, *wires = path.split(".")
    kind = KINDS.find(word)
    if kind is None:
        raise _no_kind(word)
    cls, steps = _walk(kind, wires)
    lines = [f"KIND:       {kind.name}", f"VERSION:    {kind.api_version}", ""]
    if steps:
        above = _class_at(kind, steps[:-1])
        fact = facts.of_type(kind.cls, steps[:-1], above).get(steps[-1].wire, NOTHING)
        lines += [f"FIELD: {_head(steps[-1])}", "", "DESCRIPTION:"]
        lines += [f"    {line}" for line in _describe(above, steps[-1], fact)]
    else:
        lines += ["DESCRIPTION:", *_wrapped(_of_class(cls or kind.cls))]
    if cls is not None:
        lines += ["", "FIELDS:", *(_tree(cls, 1) if recursive else _listed(kind, steps, cls))]
        refused = unsupported.reasons(cls)
        if refused and not recursive:
            lines += ["", "NOT IN EDGEK (explain one to see why):", *_wrapped(", ".join(refused))]
    return "\n".join(lines) + "\n"


def below(path: str) -> tuple[str, ...]:
    """Returns the field names below a path for shell completion, or () for a bad path."""
    word, *wires = path.split(".")
    kind = KINDS.find(word)
    try:
        cls = _walk(kind, wires)[0] if kind is not None else None
    except NotFound:
        return ()
    return tuple(f.wire for f in fields.table(cls)) if cls is not None else ()


def _walk(kind: Kind, wires: list[str]) -> tuple[type | None, Steps]:
    """Returns the class at the path (None for a scalar) and the fields that lead to it."""
    cls: type | None = kind.cls
    steps: list[WireField] = []
    for wire in wires:
        if cls is None:
            raise NotFound(f"{steps[-1].wire} is a {type_name(steps[-1].type)}: it has no fields")
        found = fields.by_wire(cls).get(wire)
        if found is None:
            raise _no_field(cls, wire)
        steps.append(found)
        cls = held(found.type)
    return cls, tuple(steps)


def _class_at(kind: Kind, steps: Steps) -> type:
    return held(steps[-1].type) or kind.cls if steps else kind.cls


def _no_kind(word: str) -> NotFound:
    if refusal := unsupported.refusal(word):
        return NotFound(refusal)
    names = [n for k in KINDS.kinds for n in (k.plural, k.singular, *k.short)]
    return NotFound(f"no such kind: {word}", hint=fields.did_you_mean(word, names))


def _no_field(cls: type, wire: str) -> NotFound:
    if refusal := unsupported.field_refusal(cls, wire):
        return NotFound(refusal)
    hint = fields.did_you_mean(wire, fields.wire_names(cls))
    return NotFound(f"no such field of {cls.__name__}: {wire}", hint=hint)


# --- lines ------------------------------------------------------------------------------------


def _listed(kind: Kind, steps: Steps, cls: type) -> Iterator[str]:
    known = facts.of_type(kind.cls, steps, cls)
    for field in fields.table(cls):
        yield f"  {_head(field)}"
        yield from (f"    {line}" for line in _describe(cls, field, known.get(field.wire, NOTHING)))


def _tree(cls: type, depth: int) -> Iterator[str]:
    for field in fields.table(cls):
        yield f"{'  ' * depth}{_head(field)}"
        inner = held(field.type)
        if inner is not None:
            yield from _tree(inner, depth + 1)


def _head(field: WireField) -> str:
    return f"{field.wire} <{type_name(field.type)}>{' -required-' if field.required else ''}"


def _describe(cls: type, field: WireField, fact: Fact) -> list[str]:
    """What it is for, its choices and its default."""
    lines = [line.removeprefix("    ") for line in _wrapped(says(cls, field, fact))]
    if fact.choices:
        lines.append(f"enum: {', '.join(c or chr(34) * 2 for c in fact.choices)}")
    if fact.default is not None:
        shown = str(fact.default)
        lines.append(f"default: {shown.lower() if isinstance(fact.default, bool) else shown}")
    return lines


def _wrapped(text: str) -> list[str]:
    return textwrap.wrap(text, WIDTH, initial_indent="    ", subsequent_indent="    ")


def type_name(of: Any) -> str:
    """As kubectl writes it: string, []Container, map[string]Quantity."""
    origin, inner = get_origin(of), get_args(of)
    if origin is tuple:
        return f"[]{type_name(inner[0])}"
    if origin is Mapping:
        return f"map[string]{type_name(inner[1])}"
    return "IntOrString" if set(inner) == {int, str} else _NAMES.get(of) or str(of.__name__)


# --- descriptions -----------------------------------------------------------------------------


def says(cls: type, field: WireField, fact: Fact = NOTHING) -> str:
    """Returns the description of a field, or "" if it has none.

    edgek's comment is added to the official text, unless the field is an enum."""
    official = reference.load().says(cls.__name__, field.wire)
    own = _comments(cls).get(field.name, "")
    if official and fact.choices:
        return official
    if not official and not own:
        inner = held(field.type)
        return _of_class(inner) if inner is not None else ""
    return f"{official} (edgek: {own})" if official and own else official or own


def _of_class(cls: type) -> str:
    official = reference.load().types.get(cls.__name__)
    if official is not None and official.says:
        return official.says
    own = "" if (cls.__doc__ or "").startswith("Method generated") else cls.__doc__ or ""
    return " ".join(own.partition("\n\n")[0].split())


@cache
def _comments(cls: type) -> Mapping[str, str]:
    """Returns the comment above or beside each field, by Python name, or {} without source."""
    try:
        lines = inspect.getsource(cls).splitlines()
    except OSError, TypeError:
        return {}
    found: dict[str, str] = {}
    above: list[str] = []
    for line in map(str.strip, lines):
        if line.startswith("#"):
            above.append(line.lstrip("# "))
            continue
        name, _, rest = line.partition(":")
        text = " ".join([*above, rest.partition("  # ")[2]]).strip()
        if name.isidentifier() and text:
            found[name] = text
        above.clear()
    return found
