"""The hooks of the strict converter in `codec`, which reads client input.

Each hook takes a JSON value and returns the typed value, or raises `Wrong` with every error in it.
A hook that fails still passes up what it could decode, so that validation can run on the rest and
the user sees all mistakes at once.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any, get_args

import attrs

from edgek.api.duration import Duration
from edgek.api.machinery import fields, times, unsupported
from edgek.api.machinery.invisible import invisible_hint
from edgek.api.machinery.places import BOOLEAN_WORDS, KEY_CHARS_MAX
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.errors import FieldError

Hook = Callable[[Any, Any], Any]
INT_MIN, INT_MAX = -(2**63), 2**63 - 1  # Kubernetes' widest integer, and JSON's in orjson
FIELD_ERRORS_MAX = 200  # of one document; a person fixes the first ten, the rest is noise


_TEXT = frozenset({str})
_INTEGER = re.compile(r"[-+]?[0-9][0-9_]{0,30}")


def is_int_or_string(of: Any) -> bool:
    return set(get_args(of)) == {int, str}


# --- errors that rise through the levels ------------------------------------------------------


class Wrong(Exception):
    """The errors in one value, with paths relative to it. Each level prepends its own key.

    `partial` is what could be decoded, if anything. Validation runs on it too."""

    def __init__(self, *errors: FieldError, partial: Any = attrs.NOTHING) -> None:
        super().__init__()
        self.errors = errors[:FIELD_ERRORS_MAX]
        self.partial = partial

    def under(self, key: str | int) -> list[FieldError]:
        at = fields.item("", key if isinstance(key, int) else key[:KEY_CHARS_MAX])
        return [attrs.evolve(e, path=fields.join(at, e.path)) for e in self.errors]

    def summary(self) -> str:
        more = f" (and {len(self.errors) - 1} more)" if len(self.errors) > 1 else ""
        return f"{self.errors[0]}{more}"


def _wrong(expected: str, value: Any, hint: str = "") -> Wrong:
    error = _unexpected(expected, value)
    hint = hint or invisible_hint(value)
    return Wrong(attrs.evolve(error, hint=hint, reason="FieldValueTypeInvalid"))


def _unexpected(expected: str, value: Any) -> FieldError:
    """Return the error for a wrong value, with a form that does not quote a text or a number."""
    redacted = ""
    if isinstance(value, str):
        redacted = f"expected {expected}, got text"
    elif isinstance(value, int | float) and not isinstance(value, bool):
        redacted = f"expected {expected}, got a number"
    return FieldError("", f"expected {expected}, got {show(value)}", redacted=redacted)


def show(value: Any) -> str:
    """A value in an error message: short, and with its type where text alone misleads."""
    match value:
        case None:
            return "nothing"
        case bool():
            return "true" if value else "false"
        case str():
            return repr(value) if len(value) <= 40 else f"{value[:37]!r}..."
        case int() | float():
            return f"the number {value!r}"[:60]
        case Mapping():
            return "a mapping"
        case list() | tuple():
            return "a list"
        case _:
            return type(value).__name__


# --- strict hooks: from outside ---------------------------------------------------------------


def text(value: Any, _: Any) -> str:
    if type(value) is not str:
        quote = 'put it in quotes: "..."' if isinstance(value, bool | int | float) else ""
        raise _wrong("a string", value, quote)
    return value


def integer(value: Any, _: Any) -> int:
    if type(value) is not int:
        raise _wrong("an integer", value, _integer_hint(value))
    if not INT_MIN <= value <= INT_MAX:
        raise _wrong("an integer of at most 64 bits", value)
    return value


def _integer_hint(value: Any) -> str:
    if type(value) is not str or not _INTEGER.fullmatch(value):
        return ""
    digits = value.replace("_", "")
    number = int(digits)
    if re.fullmatch(r"0[0-7]+", digits) and int(digits, 8) != number:
        return f"a leading zero is ambiguous: write {number}, or {int(digits, 8)} if you mean octal"
    if value.lstrip("+") != str(number):
        return f"write it as {number}"
    return "write it without quotes"


def boolean(value: Any, _: Any) -> bool:
    if type(value) is not bool:
        quoted = type(value) is str and (value in ("true", "false") or value in BOOLEAN_WORDS)
        raise _wrong("true or false", value, "write it without quotes" if quoted else "")
    return value


def int_or_string(value: Any, _: Any) -> int | str:
    if type(value) is str:
        return value
    if type(value) is not int:
        raise _wrong("an integer or a string", value)
    return integer(value, int)


def quantity(value: Any, _: Any) -> Quantity:
    if type(value) not in (str, int, float):
        raise _wrong("a quantity such as 250m, 64Mi or 1.5", value)
    return _parsed(Quantity.parse, str(value))


def duration(value: Any, _: Any) -> Duration:
    if type(value) is not str:
        raise _wrong("a duration such as 30s, 5m or 1h30m", value)
    return _parsed(Duration.parse, value)


def moment(value: Any, _: Any) -> datetime:
    if type(value) is not str:
        raise _wrong("a time such as 2026-11-23T05:23:00Z", value)
    return _parsed(times.from_wire, value)


def _parsed[T](parse: Callable[[str], T], value: str) -> T:
    try:
        return parse(value)
    except ValueError as error:
        raise Wrong(FieldError("", str(error))) from None


def tuple_of(inner: Hook, of: Any) -> Hook:
    def tuple_strict(value: Any, _: Any) -> tuple[Any, ...]:
        if not isinstance(value, list | tuple):
            raise _wrong("a list", value)
        out = []
        errors: list[FieldError] = []
        for index, entry in enumerate(value):
            try:
                out.append(inner(entry, of))
            except Wrong as wrong:
                errors += wrong.under(index)
                out.append(wrong.partial)
                if len(errors) >= FIELD_ERRORS_MAX:
                    raise Wrong(*errors) from None
        if errors:
            whole = attrs.NOTHING not in out  # else indexes would shift
            raise Wrong(*errors, partial=tuple(out) if whole else attrs.NOTHING)
        return tuple(out)

    return tuple_strict


def mapping_of(inner: Hook, of: Any) -> Hook:
    def mapping_strict(value: Any, _: Any) -> Mapping[str, Any]:
        if not isinstance(value, Mapping):
            raise _wrong("a mapping", value)
        out, errors = {}, list[FieldError]()
        for key, entry in value.items():
            if len(errors) >= FIELD_ERRORS_MAX:
                break
            if type(key) is not str:
                errors.append(_unexpected("a string as key", key))
                continue
            try:
                out[key] = inner(entry, of)
            except Wrong as wrong:
                errors += wrong.under(key)
        if errors:
            raise Wrong(*errors, partial=out)
        return out

    def strings_strict(value: Any, _: Any) -> Mapping[str, Any]:
        # Most input is labels and data: check them in C first, which is much faster
        if type(value) is dict:
            kinds = {*map(type, value), *map(type, value.values())}
            if kinds <= _TEXT:
                return value.copy()
        return mapping_strict(value, _)

    return strings_strict if inner is text else mapping_strict


def class_of(cls: type, hook_of: Callable[[Any], Hook]) -> Hook:
    known = {f.wire: (f.name, hook_of(f.type), f.type) for f in fields.table(cls)}
    required = {f.name: f for f in fields.table(cls) if f.required}
    head = ("apiVersion", "kind") if issubclass(cls, Object) else ()

    def class_strict(value: Any, _: Any) -> Any:
        if type(value) is not dict and not isinstance(value, Mapping):
            if cls.__name__ == "SecretKeySelector":  # The value may be the secret itself.
                hint = "put the value into a Secret, and write {name: SECRET, key: KEY} here"
                message = "expected a mapping with the name and key of a Secret"
                raise Wrong(FieldError("", message, hint, reason="FieldValueTypeInvalid"))
            raise _wrong("a mapping", value)
        values: dict[str, Any] = {}
        errors: list[FieldError] = []
        for key, entry in value.items():
            row = known.get(key)
            if row is None:
                if len(errors) >= FIELD_ERRORS_MAX:
                    break
                if key in head or unsupported.is_dropped(cls, key, value):
                    continue
                error, meant = _unknown(cls, key)
                errors.append(error)
                row = None if meant in value else known.get(meant or "")
            if row is not None and entry is not None:
                try:
                    values[row[0]] = row[1](entry, row[2])
                except Wrong as wrong:
                    errors += wrong.under(key)
                    values[row[0]] = wrong.partial
        if required and not required.keys() <= values.keys():
            errors += _missing(required, values)
        if errors:
            raise Wrong(*errors, partial=_partial(cls, required, values))
        return cls(**values)

    return class_strict


def _missing(
    required: Mapping[str, fields.WireField], values: Mapping[str, Any]
) -> list[FieldError]:
    return [
        FieldError(f.wire, "required field is missing", reason="FieldValueRequired")
        for name, f in required.items()
        if name not in values
    ]


def _partial(cls: type, required: Mapping[str, fields.WireField], values: Mapping[str, Any]) -> Any:
    """Builds an object from the decoded fields, with placeholders for missing required ones.

    A placeholder is never shown, because rules broken at a path with a type error are left out."""
    understood = {name: v for name, v in values.items() if v is not attrs.NOTHING}
    for name, f in required.items():
        if name not in understood:
            if f.type is not str and f.type is not int and not is_int_or_string(f.type):
                return attrs.NOTHING
            understood[name] = "x" if f.type is str else 1
    return cls(**understood)


def _unknown(cls: type, key: Any) -> tuple[FieldError, str | None]:
    """The error, and the field that was most likely meant."""
    if type(key) is not str:
        return FieldError("", f"expected a field name, got {show(key)}"), None
    path, cause = fields.item("", key[:80]), "FieldValueForbidden"
    if message := unsupported.field_refusal(cls, key):
        return FieldError(path, message, reason=cause), None
    meant = fields.nearest(key, fields.wire_names(cls))
    hint = invisible_hint(key) or (f'did you mean "{meant}"?' if meant else "")
    return FieldError(path, "unknown field", hint, reason=cause), meant
