"""Makes the user's objects from a draft, and reports missing values and the user's own checks."""

from __future__ import annotations

import traceback
from collections.abc import Iterator
from contextlib import suppress
from itertools import cycle
from types import SimpleNamespace
from typing import Any

import attrs

from edgek.api.machinery import fields
from edgek.errors import FieldError
from edgek.sources.applications.parameters import source
from edgek.sources.applications.parameters.merging import WRONG, Draft, member
from edgek.sources.applications.parameters.scalars import looks_secret
from edgek.sources.applications.parameters.shapes import Entries, Group, Items, Shape, expected


def finish(shape: Shape, draft: Any, path: str, errors: list[FieldError]) -> Any:
    """Returns the final value, or WRONG if there is an error in it."""
    if not isinstance(draft, Draft):
        return draft
    values = {
        key: finish(member(shape, draft, key)[0], value, fields.item(path, key), errors)
        for key, value in draft.values.items()
    }
    if isinstance(shape, Group):
        return _object(shape, draft, values, path, errors)
    if any(value is WRONG for value in values.values()):
        return WRONG
    if not isinstance(shape, Items):
        return values
    if shape.fixed and len(values) != len(shape.shapes) and draft.origin:
        errors.append(draft.origin.error(path, f"expected {expected(shape)}, got {len(values)}"))
        return WRONG
    return shape.make(values.values())


def _object(
    shape: Group, draft: Draft, values: dict[str, Any], path: str, errors: list[FieldError]
) -> Any:
    for name, parameter in shape.parameters.items():
        if name in values or not parameter.required:
            continue
        inner, full = parameter.shape, fields.join(path, name)
        if isinstance(inner, Group) and not inner.optional:
            values[name] = finish(inner, Draft({}), full, errors)
            continue
        message = f"missing parameter, expected {expected(inner)}"
        hint = f"give it with --set {full}=VALUE or in a values file"
        if shape.is_part and not (draft.origin and draft.origin.place):
            errors.append(FieldError(full, message, hint))
        elif path and draft.origin and draft.origin.place:
            errors.append(draft.origin.error(full, message, hint))
        else:
            place = source.place(shape.cls, parameter.attribute)
            errors.append(FieldError(full, message, hint, *place))
        values[name] = WRONG
    failure = None
    if not any(value is WRONG for value in values.values()):
        try:
            return shape.make(values)
        except Exception as error:
            failure = error
    refused = _refused(shape, draft, values, path)
    if failure is not None and not refused:
        refused = [FieldError(path, _message(failure, shape, values), "", *_raised(failure, shape))]
    errors += refused
    return WRONG


def _refused(shape: Group, draft: Draft, values: dict[str, Any], path: str) -> list[FieldError]:
    """Runs the attrs validator of each given value, because a constructor stops at the first."""
    if shape.is_part or not attrs.has(shape.cls):
        return []
    known = {}
    for name, parameter in shape.parameters.items():
        if name not in values and parameter.default:
            with suppress(Exception):  # The constructor reports a factory that fails.
                known[parameter.attribute] = parameter.default()
        elif values.get(name, WRONG) is not WRONG:
            known[parameter.attribute] = values[name]
    declared = attrs.fields(shape.cls)
    known = {a.name: known[a.name] for a in declared if a.name in known and not a.converter}
    found = []
    for a in declared:
        if a.validator and a.name in known and a.alias in draft.origins:
            try:
                a.validator(SimpleNamespace(**known), a, known[a.name])
            except AttributeError:
                continue  # It needs a method, or a value that is wrong itself.
            except Exception as error:
                message = _message(error, shape, values)
                found.append(draft.origins[a.alias].error(fields.join(path, a.alias), message))
    return found


def _message(error: Exception, shape: Group, values: dict[str, Any]) -> str:
    # The validators of attrs add the attribute and the value as further arguments.
    text = error.args[0] if error.args and isinstance(error.args[0], str) else str(error)
    if not text or not isinstance(error, ValueError | TypeError | AssertionError):
        text = f"{type(error).__name__}: {error}".removesuffix(": ")
    for secret in sorted(_secrets(shape, values, secret=False), key=len, reverse=True):
        text = text.replace(repr(secret), "'***'")
        text = text.replace(secret, "***") if len(secret) > 3 else text
    return text


def _secrets(shape: Shape, value: Any, *, secret: bool) -> Iterator[str]:
    """The strings in a value that are, or are below, a secret parameter or key."""
    if isinstance(value, str) and value and secret:
        yield value
    elif isinstance(shape, Group):
        for name, inner in (value if isinstance(value, dict) else shape.values_of(value)).items():
            if parameter := shape.parameters.get(name):
                yield from _secrets(parameter.shape, inner, secret=secret or parameter.secret)
    elif isinstance(shape, Entries) and isinstance(value, dict):
        for key, inner in value.items():
            yield from _secrets(shape.shape, inner, secret=secret or looks_secret(str(key)))
    elif isinstance(shape, Items) and isinstance(value, list | tuple):
        for item, inner in zip(cycle(shape.shapes), value):
            yield from _secrets(item, inner, secret=secret)


def _raised(error: Exception, shape: Group) -> tuple[str, int, int]:
    """The last line of the class's own file that the error passed."""
    place = source.place(shape.cls)
    for frame in reversed(traceback.extract_tb(error.__traceback__)):
        if source.shown(frame.filename) == place[0]:
            return place[0], frame.lineno or place[1], (frame.colno or 0) + 1
    return place
