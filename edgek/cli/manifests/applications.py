"""Runs the application files that a command names, and gives their objects places as YAML has."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import Any, NamedTuple

import attrs

from edgek.api.files.documents import Written
from edgek.api.machinery.places import FileSpot, Place
from edgek.cli.manifests import trust
from edgek.client.failure import Failure, printable
from edgek.errors import FieldError
from edgek.sources.applications import process
from edgek.util import input_files

Values = Sequence[tuple[str, bytes]]  # the name and content of each values file


class Rendered(NamedTuple):
    """With `errors`, `objects` has those that could be made. `name` joins the parameters
    `namespace` and `name`, if there are such."""

    objects: list[Written]
    errors: list[FieldError]
    name: str
    file: str
    checked: list[Any] | None  # the documents, if a namespace was given and all are valid


def render(
    file: str, values: Values, sets: Sequence[str], namespace: str | None = None
) -> Rendered:
    """Raises Failure if the file cannot be read or does not finish."""
    answer = _ask(file, "render", values, sets, namespace)
    objects = []
    for doc, lines in answer["result"]:
        spots = {path: FileSpot((line, 1), _shown(at, file)) for path, (at, line) in lines.items()}
        objects.append(Written(doc, _place(doc, "", spots, spots[""])))
    return Rendered(objects, _errors(answer, file), answer["name"], file, answer["checked"])


def in_overlay(error: FieldError, overlay: Place) -> FieldError:
    """Move an error in an overlay's `values`, which the child gets as JSON, to its real place."""
    if error.file != getattr(overlay.spot, "file", None):
        return error
    line, column = overlay.find(f"values.{error.path}")
    return attrs.evolve(error, line=line, column=column)


def describe(file: str) -> str:
    """The text that lists the file's parameters. Raises Failure."""
    return str(_result(file, "describe"))


def schema(file: str) -> dict[str, Any]:
    """The JSON Schema of the file's values. Raises Failure."""
    return dict(_result(file, "schema"))


def _result(file: str, request: str) -> Any:
    answer = _ask(file, request)
    if errors := _errors(answer, file):
        raise Failure("\n".join(map(str, errors)))
    return answer["result"]


def _ask(
    file: str,
    request: str,
    values: Values = (),
    sets: Sequence[str] = (),
    namespace: str | None = None,
) -> dict[str, Any]:
    if not file.lower().endswith(".py"):
        raise Failure(f"{file} is not an application", "name a Python file, such as app.py")
    try:
        input_files.require_regular(file)
        os.close(os.open(file, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        raise Failure(f"read {file}: {error.strerror}") from error
    is_trusted = not trust.is_untrusted(file)
    try:
        answer = process.ask(file, request, values, sets, namespace, imports_beside=is_trusted)
    except process.Stopped as stopped:
        raise Failure(f"{file}: {stopped.args[0]}", stopped.args[1]) from stopped
    if answer["errors"] and not is_trusted:
        note = f"Note: {file} cannot import the modules beside it, because pods may write there.\n"
        sys.stderr.write(printable(note))
    return answer


def _errors(answer: dict[str, Any], file: str) -> list[FieldError]:
    errors = (FieldError(**fields) for fields in answer["errors"])
    return [
        attrs.evolve(e, file=_shown(e.file, file), column=e.column or min(e.line, 1))
        for e in errors
    ]


def _shown(path: str, file: str) -> str:
    """The child has absolute paths. Show them as the user would write them."""
    return file if path == os.path.abspath(file) else path.removeprefix(os.getcwd() + os.sep)


def _place(value: Any, path: str, spots: dict[str, FileSpot], outer: FileSpot) -> Place:
    """Each value is at the line that made the innermost part around it."""
    spot = spots.get(path, outer)
    if isinstance(value, dict):
        inner = {k: _place(v, f"{path}.{k}" if path else k, spots, spot) for k, v in value.items()}
        return Place(spot, {key: (place.spot, place) for key, place in inner.items()})
    if isinstance(value, list):
        return Place(
            spot, {}, [_place(v, f"{path}[{n}]", spots, spot) for n, v in enumerate(value)]
        )
    return Place(spot)
