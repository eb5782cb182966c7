"""Builds an application's `Params` from values files and --set arguments, and describes it.

Each function raises Invalid with all mistakes, including those in the class itself.

In the messages of the user's own checks, the strings of a field are hidden if it has `repr=False`,
or pass, secret, token, key or credential in its name.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import attrs

from edgek.api.files import documents
from edgek.errors import FieldError, Invalid
from edgek.sources.applications.parameters import assignments, documentation, shapes, source
from edgek.sources.applications.parameters.construction import finish
from edgek.sources.applications.parameters.merging import WRONG, Draft, ValueOrigin, merge


def build[P](cls: type[P], values_files: Sequence[tuple[str, bytes]], sets: Sequence[str]) -> P:
    """Lays the files, given as (name, content), over the defaults in order, and then `sets`."""
    root, draft = _root(cls), Draft({})
    errors: list[FieldError] = []
    complete = True
    for file, data in values_files:
        unreadable: list[FieldError] = []
        for doc, place in documents.plain(data, file, unreadable):
            complete &= merge(root, draft, doc, "", ValueOrigin(file, place), errors) is not WRONG
        errors += [attrs.evolve(error, file=file) for error in unreadable]
        complete &= all(error.reason == "FieldValueDuplicate" for error in unreadable)
    for argument in sets:
        assignments.apply(root, draft, argument, errors)
    # What seems to be missing may be in a file that could not be read.
    built: P = finish(root, draft, "", errors) if complete else WRONG
    _raise(errors)
    return built


def describe(cls: type) -> str:
    """Lists the parameters with their types, defaults and docstrings."""
    return documentation.describe(_root(cls))


def json_schema(cls: type) -> dict[str, Any]:
    """The JSON Schema of a values file that holds all required parameters."""
    return documentation.json_schema(_root(cls))


def _root(cls: type) -> shapes.Group:
    if not shapes.is_group(cls):
        place = source.place(cls) if isinstance(cls, type) else ("", 0, 0)
        message, hint = "expected an attrs class or a dataclass", "put @dataclass above the class"
        _raise([FieldError("Params", message, hint, *place)])
    errors: list[FieldError] = []
    root = shapes.group(cls, errors)
    _raise(errors)
    return root


def _raise(errors: list[FieldError]) -> None:
    if distinct := tuple(dict.fromkeys(errors))[: documents.ERRORS_MAX]:
        count = f"{len(distinct)} errors" if len(distinct) > 1 else "1 error"
        raise Invalid(f"read parameters: {count}", distinct)
