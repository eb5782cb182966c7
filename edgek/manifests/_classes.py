"""Derives the classes of `edgek.manifests` from the API's own typed classes.

Each is a subclass whose constructor records which fields were stated, and by which line. It accepts
anything, so that `_documents` and validation can report all mistakes of a file together.
"""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Set
from types import FrameType
from typing import Any, NamedTuple, cast, get_args

import attrs

from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS

Origin = tuple[str, int]  # file and line


class Call(NamedTuple):
    """What a constructor was given."""

    origin: Origin
    keywords: dict[str, Any]
    mistakes: list[tuple[str, str]]  # The message and the hint of each wrong argument.


class Recorded:
    """The first base of every class here. The second is `_api_class`.

    A keyword that is None leaves its field unset."""

    _api_class: type
    _call: Call

    def __init__(self, /, *positional: Any, **keywords: Any) -> None:
        frame = sys._getframe(1)
        keywords = {name: _copied(value) for name, value in keywords.items()}
        mistakes = []
        if positional:
            hint = f"write {type(self).__name__}({fields.table(self._api_class)[0].name}=...)"
            mistakes.append(("every argument needs its field's name", hint))
        if frame.f_code is attrs.evolve.__code__:
            # It passes every field, but the defaults must still not count as stated.
            old = frame.f_locals["inst"]
            stated = {k: v for k, v in keywords.items() if v != getattr(old, k, attrs.NOTHING)}
            keywords = old._call.keywords | stated
            mistakes += old._call.mistakes
        for field in attrs.fields(self._api_class):
            value = keywords.get(field.name)
            object.__setattr__(self, field.name, default(field) if value is None else value)
        object.__setattr__(self, "_call", Call(_caller(frame), keywords, mistakes))

    def __getstate__(self) -> dict[str, Any]:
        """The API's classes would copy only their fields."""
        return {"_call": self._call, **attrs.asdict(self, recurse=False)}  # type: ignore[arg-type]

    def __setstate__(self, state: dict[str, Any]) -> None:
        for name, value in state.items():
            object.__setattr__(self, name, value)


def records_unknown_keywords[**P, T](helper: Callable[P, T]) -> Callable[P, T]:
    """Makes a helper record a misspelled keyword on its result, as a constructor does."""
    known = inspect.signature(helper).parameters
    by_camel = {fields.camel(name): name for name in known}

    @functools.wraps(helper)
    def call(*positional: Any, **keywords: Any) -> T:
        mistakes = []
        for name in [name for name in keywords if name not in known]:
            value, meant = keywords.pop(name), by_camel.get(fields.nearest(name, by_camel) or "")
            hint = f'did you mean "{meant}"?' if meant else f"it takes {', '.join(known)}"
            mistakes.append((f'{helper.__name__} has no argument "{name}"', hint))
            if meant and meant not in list(known)[: len(positional)]:
                keywords.setdefault(meant, value)
        made = helper(*positional, **keywords)
        cast("Recorded", made)._call.mistakes.extend(mistakes)
        return made

    return call


def default(field: Any) -> Any:
    """The value of an attrs field that is not stated. It is None for a required one."""
    if field.default is attrs.NOTHING:
        return None
    return field.default.factory() if hasattr(field.default, "factory") else field.default


def _copied(value: Any) -> Any:
    """Copies a list or a dict, so that a loop may change and reuse its own."""
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, Iterable) and not isinstance(value, str | bytes | Set):
        return tuple(value)
    return value


def _caller(frame: FrameType) -> Origin:
    """The innermost line that is neither in a helper nor in attrs."""
    while frame.f_back and frame.f_globals.get("__package__") in (__package__, "attr"):
        frame = frame.f_back
    return frame.f_code.co_filename, frame.f_lineno


def is_part(of: Any) -> bool:
    """True for a class that is a mapping in a document."""
    return attrs.has(of) and of is not Quantity and of is not Duration


def authored_fields(cls: type) -> list[fields.WireField]:
    """All fields but an object's status."""
    return [f for f in fields.table(cls) if f.name != "status" or not issubclass(cls, Object)]


def _reachable(of: Any, seen: set[type]) -> Iterator[type]:
    if not is_part(of):
        for inner in get_args(of):
            yield from _reachable(inner, seen)
    elif of not in seen:
        seen.add(of)
        yield of
        for field in authored_fields(of):
            yield from _reachable(field.type, seen)


def _derive() -> dict[str, type[Recorded]]:
    classes: dict[str, type[Recorded]] = {}
    seen: set[type] = set()
    for kind in KINDS.kinds:
        for cls in _reachable(kind.cls, seen):
            assert cls.__name__ not in classes, f"two classes of the API are named {cls.__name__}"
            members = {"_api_class": cls, "__module__": __package__, "__doc__": cls.__doc__}
            classes[cls.__name__] = type(cls.__name__, (Recorded, cls), members)
    return classes


CLASSES = _derive()
