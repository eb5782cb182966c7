"""Finds each field's allowed values and default by running the kind's own rules.

For each type inside a kind, it builds a minimal object that contains that type. Whatever defaulting
fills in is a default, and whatever validation passes to `Findings.one_of` is the set of allowed
values. So a new rule appears in `edgek explain` and in the JSON Schema without a table to maintain.
This takes about a millisecond for each type.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from functools import cache
from typing import Any, get_args, get_origin

import attrs

from edgek.api.decoding.defaults import default
from edgek.api.decoding.validation import validate
from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.machinery.fields import WireField
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.util.classes import evolve, frozen

Steps = tuple[WireField, ...]  # from a kind down to a field
_PLAIN: Mapping[Any, Any] = {
    str: "x",
    int: 1,
    bool: True,
    Quantity: Quantity.parse("1"),
    Duration: Duration.parse("1s"),
    datetime: datetime(2026, 1, 1, tzinfo=UTC),
}
_EMPTY: tuple[Any, ...] = (None, "", (), {})


@frozen
class Fact:
    """`choices` is () if any value is allowed. `default` is None if there is no fixed one."""

    choices: tuple[str, ...] = ()
    default: Any = None


NOTHING = Fact()


def of_type(root: type[Object], steps: Steps, cls: type) -> Mapping[str, Fact]:
    """Returns the facts, by wire name, for the fields of `cls` at the path `steps` in a kind."""
    source = _specimen(root, steps)
    filled = default(source)
    recorder = _ChoiceRecorder()
    validate(filled, recorder)
    before, after, path = _at(source, steps), _at(filled, steps), path_of(steps)
    if not isinstance(after, cls):  # defaulting removed this empty value
        after = before
    found: dict[str, Fact] = {}
    for field in fields.table(cls):
        value = getattr(after, field.name)
        given = value not in _EMPTY and value != getattr(before, field.name)
        plain = given and held(field.type) is None and _is_fixed(root, steps, field, value)
        choices = recorder.choices.get(fields.join(path, field.wire), ())
        if choices or plain:
            found[field.wire] = Fact(choices, value if plain else None)
    return found


@cache
def of_classes() -> Mapping[tuple[str, str], Fact]:
    """Returns the facts by class name and wire name, combined over all kinds.

    A choice is listed if any kind allows it, and a default only if all kinds agree."""
    rows: dict[tuple[str, str], list[Fact]] = {}
    for kind in KINDS.kinds:
        if kind.name in ("ControllerRevision", "RestorePoint", "ProjectHistory"):
            continue  # Their templates were checked as parts of workloads.
        for steps, cls in types_in(kind.cls):
            facts = of_type(kind.cls, steps, cls)
            for field in fields.table(cls):
                rows.setdefault((cls.__name__, field.wire), []).append(
                    facts.get(field.wire, NOTHING)
                )
    return {key: _joined(each) for key, each in rows.items() if any(f != NOTHING for f in each)}


def types_in(cls: type, steps: Steps = ()) -> Iterator[tuple[Steps, type]]:
    """Yields the class and every nested class, each with the fields that lead to it."""
    yield steps, cls
    for field in fields.table(cls):
        inner = held(field.type)
        if inner is not None:
            yield from types_in(inner, (*steps, field))


def held(of: Any) -> type | None:
    """The typed class that a field holds, alone, in a list or in a mapping; None for plain ones."""
    inner = get_args(of)[-1 if get_origin(of) is Mapping else 0] if get_origin(of) else of
    if isinstance(inner, type) and attrs.has(inner) and inner not in _PLAIN:
        return inner
    return None


def path_of(steps: Iterable[WireField]) -> str:
    return ".".join(step.wire for step in steps)


# --- sampling ---------------------------------------------------------------------------------


class _ChoiceRecorder(Findings):
    """Records the choices by path. If several rules check a field, it keeps the intersection."""

    def __init__(self) -> None:
        super().__init__()
        self.choices: dict[str, tuple[str, ...]] = {}

    def one_of(
        self,
        path: str,
        value: str | None,
        allowed: Iterable[str],
        refused: Mapping[str, str] | None = None,
    ) -> None:
        at, choices = path.replace("[0]", ""), tuple(allowed)
        before = self.choices.get(at, choices)
        self.choices[at] = tuple(c for c in before if c in choices)


def _is_fixed(root: type[Object], steps: Steps, field: WireField, value: Any) -> bool:
    """True unless the default depends on other fields, as a Service's targetPort does."""
    other = _at(default(_specimen(root, steps, but=field)), steps)
    return bool(getattr(other, field.name) == value)


def _specimen(root: type, steps: Steps, but: WireField | None = None) -> Any:
    """Builds an object with only the path `steps` and the required fields.

    With `but`, all other scalar fields at the end of the path are set too."""
    if not steps:
        obj = _bare(root)
        others = [f for f in fields.table(root) if but and f != but and f.type in _PLAIN]
        return evolve(obj, **{f.name: _other(f) for f in others})
    field, *rest = steps
    inner = _specimen(held(field.type) or root, tuple(rest), but)
    return evolve(_bare(root), **{field.name: _wrapped(field.type, inner)})


def _bare(cls: type) -> Any:
    return cls(**{f.name: _filler(f.type) for f in fields.table(cls) if f.required})


def _filler(of: Any) -> Any:
    inner = held(of)
    if inner is not None:
        return _wrapped(of, _bare(inner))
    if get_origin(of) is tuple:
        return ()
    return _PLAIN[of if of in _PLAIN else get_args(of)[0]]  # of int | str: an int


def _other(field: WireField) -> Any:
    """Another value than `_filler` gives."""
    return {str: "y", int: 2}.get(field.type, _PLAIN[field.type])


def _wrapped(of: Any, inner: Any) -> Any:
    origin = get_origin(of)
    return (inner,) if origin is tuple else {"x": inner} if origin is Mapping else inner


def _at(obj: Any, steps: Steps) -> Any:
    for step in steps:
        obj = getattr(obj, step.name, None)
        obj = obj[0] if isinstance(obj, tuple) and obj else obj
        obj = obj["x"] if isinstance(obj, Mapping) and obj else obj
    return obj


def _joined(each: list[Fact]) -> Fact:
    choices = dict.fromkeys(c for fact in each for c in fact.choices)
    free = any(not fact.choices for fact in each)
    defaults = [fact.default for fact in each]
    same = all(value == defaults[0] for value in defaults)
    return Fact(() if free else tuple(choices), defaults[0] if same else None)
