"""Checks values against their shapes and lays each over the earlier ones and the defaults.

Mappings are merged key by key, and everything else is replaced. No error repeats a value, because
any value may be a secret.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from edgek.api.machinery import fields
from edgek.api.machinery.places import BOOLEAN_WORDS, TextPosition, WordPlace
from edgek.errors import FieldError
from edgek.sources.applications.parameters import scalars
from edgek.sources.applications.parameters.shapes import (
    Entries,
    Group,
    Items,
    Shape,
    Single,
    expected,
)
from edgek.util.classes import Factory, define, frozen

UNSET: Any = object()
WRONG: Any = object()  # takes the place of a value whose error was reported
_GOT = {
    str: "a string",
    int: "an integer",
    float: "a number",
    bool: "a boolean",
    list: "a list",
    dict: "a mapping",
    type(None): "no value",
}


@frozen
class ValueOrigin:
    """Where a value was given: a place in a file, or else a --set, whose scalars are all text."""

    file: str = ""
    place: TextPosition | None = None

    def inner(self, key: str | int) -> ValueOrigin:
        if self.place is None:
            return self
        inner = self.place.items[key] if isinstance(key, int) else self.place.keys[key][1]
        return ValueOrigin(self.file, inner)

    def key(self, key: str) -> ValueOrigin:
        return ValueOrigin(self.file, TextPosition(self.place.keys[key][0])) if self.place else self

    def error(self, path: str, message: str, hint: str = "") -> FieldError:
        if self.place is None:
            return FieldError(f"--set {path}".rstrip(), message, hint)
        return FieldError(path, message, hint, self.file, *self.place.spot)


@define
class Draft:
    """A group, dict or list that is being filled. A value is a Draft, a final value or WRONG."""

    values: dict[Any, Any]
    origin: ValueOrigin | None = None
    origins: dict[Any, ValueOrigin] = Factory(dict)


def opened(shape: Shape, value: Any, origin: ValueOrigin) -> Draft:
    """A Draft that starts from a default, which is not changed."""
    if isinstance(value, Draft):
        return value
    if isinstance(shape, Group):
        return Draft(shape.values_of(value), origin)
    if isinstance(shape, Entries) and hasattr(value, "items"):
        return Draft(dict(value), origin)
    if isinstance(shape, Items) and isinstance(value, list | tuple):
        return Draft(dict(enumerate(value)), origin)
    return Draft({}, origin)


def member(shape: Shape, draft: Draft, key: Any) -> tuple[Shape, Any]:
    """The shape of one member of a draft, and the value that a new one is laid over."""
    value = draft.values.get(key, UNSET)
    if not isinstance(shape, Group):
        assert not isinstance(shape, Single)
        return shape.item(key) if isinstance(shape, Items) else shape.shape, value
    parameter = shape.parameters[key]
    if value is UNSET and parameter.default and not isinstance(parameter.shape, Single):
        with suppress(Exception):  # The given values may do without a factory that fails.
            value = parameter.default()
    return parameter.shape, value


def unknown(shape: Group, key: str, path: str, origin: ValueOrigin) -> FieldError:
    names = {name.replace("_", ""): name for name in shape.parameters}
    known = f"the parameters are {', '.join(names.values())}" if names else "there are none"
    for name, parameter in shape.parameters.items():
        for inner in parameter.shape.parameters if isinstance(parameter.shape, Group) else ():
            names.setdefault(inner.replace("_", ""), f"{name}.{inner}")
    near = fields.nearest(key, names)
    hint = f'did you mean "{names[near]}"?' if near else known
    if "." in key and key.partition(".")[0] in shape.parameters:
        hint = "in a values file, write each part of a name as a key of its own"
    return origin.error(fields.join(path, key[:80]), "unknown parameter", hint)


def put(
    shape: Shape,
    draft: Draft,
    key: Any,
    given: Any,
    path: str,
    origin: ValueOrigin,
    errors: list[FieldError],
) -> None:
    """Lays `given` over one member of a draft. `path` is the member's."""
    inner, before = member(shape, draft, key)
    if isinstance(shape, Entries) and not inner.optional and _is_null(given, origin):
        draft.values.pop(key, None)
        return
    draft.values[key] = merge(inner, before, given, path, origin, errors)
    draft.origins[key] = origin


def merge(
    shape: Shape, before: Any, given: Any, path: str, origin: ValueOrigin, errors: list[FieldError]
) -> Any:
    """Returns `given` laid over `before`, and appends what is wrong with it to `errors`."""
    if _is_null(given, origin):
        if shape.optional:
            return None
        if isinstance(shape, Entries):
            return Draft({}, origin)
        if isinstance(shape, Group) and given is None:  # All lines below its key may be comments.
            given = {}
    if isinstance(shape, Single):
        return _single(shape, given, path, origin, errors)
    if isinstance(shape, Items) and isinstance(given, list):
        if shape.fixed and len(given) != len(shape.shapes):
            errors.append(origin.error(path, f"expected {expected(shape)}, got {len(given)}"))
            return WRONG
        draft = Draft({}, origin)
        for n, item in enumerate(given):
            put(shape, draft, n, item, fields.item(path, n), origin.inner(n), errors)
        return draft
    if isinstance(shape, Group | Entries) and isinstance(given, dict):
        draft = opened(shape, before, origin)
        for key, value in given.items():
            if isinstance(shape, Group) and key not in shape.parameters:
                errors.append(unknown(shape, key, path, origin.key(key)))
            else:
                put(shape, draft, key, value, fields.item(path, key), origin.inner(key), errors)
        return draft
    hint = "write [] for an empty list" if given is None else ""
    errors.append(origin.error(path, f"expected {expected(shape)}, got {_GOT[type(given)]}", hint))
    return WRONG


def _is_null(given: Any, origin: ValueOrigin) -> bool:
    return given is None or (origin.place is None and given == "null")


def _single(
    shape: Single, given: Any, path: str, origin: ValueOrigin, errors: list[FieldError]
) -> Any:
    is_text = origin.place is None and isinstance(given, str)
    readings = [given]
    if isinstance(origin.place, WordPlace):
        readings.append(BOOLEAN_WORDS.get(given, given))
    for reading in readings:
        for scalar in shape.types:
            with suppress(ValueError):
                return scalar.parse(reading) if is_text else scalar.read(reading)
    message, hint = f"expected {expected(shape)}", ""
    choices = [choice for scalar in shape.types for choice in scalar.choices]
    if isinstance(given, str):
        hint = fields.did_you_mean(given, choices)
        if not is_text and _parses(shape, given):
            message += ", got a string"
            hint = "write it without quotes"
            if given.startswith("0"):
                hint += " or leading zeros"
        elif not is_text and shape.types[0].name in ("integer", "number", "boolean"):
            message += ", got a string"
    else:
        message += f", got {_GOT[type(given)]}"
        if isinstance(given, int | float) and (scalars.STRING in shape.types or choices):
            hint = "put it in quotes" if _parses(shape, str(given)) else ""
    errors.append(origin.error(path, message, hint))
    return WRONG


def _parses(shape: Single, text: str) -> bool:
    for scalar in shape.types:
        with suppress(ValueError):
            scalar.parse(text)
            return True
    return False
