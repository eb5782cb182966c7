"""Runs the application files that a command names, and gives their objects places as YAML has.

A Python file is run only if the command line or an overlay names it, and only once in a command.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import Any

import attrs

from edgek.api.files.documents import Written
from edgek.api.machinery.places import FileSpot, TextPosition
from edgek.client.failure import Failure
from edgek.errors import FieldError, Invalid
from edgek.procedures.manifests.loaded import Rendered
from edgek.procedures.manifests.reader import Reader
from edgek.sources.applications import process
from edgek.util import input_files

Values = Sequence[tuple[str, bytes]]  # the name and content of each values file


def run(
    reader: Reader,
    file: str,
    values: Values = (),
    overlay: TextPosition | None = None,
    namespace: str | None = None,
) -> Rendered:
    """Run a file with an overlay's `values`, and then the command's. Raises Invalid with the
    errors of the run and of the objects that it did make, or Failure."""
    key = (file, *values)
    if key not in reader.runs:
        reader.runs[key] = render(reader, file, [*values, *reader.values], namespace)
    reader.last_run = rendered = reader.runs[key]
    if not rendered.errors:
        return rendered
    from edgek.api import manifest

    errors = [_in_overlay(e, overlay) if overlay else e for e in rendered.errors]
    try:
        manifest.load_written(rendered.objects, file)
    except Invalid as invalid:
        known = {(e.file, e.line, e.path) for e in errors}
        errors += [e for e in invalid.errors if (e.file, e.line, e.path) not in known]
        errors.sort(key=lambda e: (e.file, e.line))
    raise Invalid(f"run {file}", tuple(errors))


def render(reader: Reader, file: str, values: Values, namespace: str | None = None) -> Rendered:
    """Raises Failure if the file cannot be read or does not finish."""
    answer = _ask(reader, file, "render", values, namespace)
    objects = []
    for doc, lines in answer["result"]:
        spots = {path: FileSpot((line, 1), _shown(at, file)) for path, (at, line) in lines.items()}
        objects.append(Written(doc, _place(doc, "", spots, spots[""])))
    return Rendered(objects, _errors(answer, file), answer["name"], file, answer["checked"])


def _in_overlay(error: FieldError, overlay: TextPosition) -> FieldError:
    """Move an error in an overlay's `values`, which the child gets as JSON, to its real place."""
    if error.file != getattr(overlay.spot, "file", None):
        return error
    line, column = overlay.find(f"values.{error.path}")
    return attrs.evolve(error, line=line, column=column)


def describe(reader: Reader, file: str) -> str:
    """The text that lists the file's parameters. Raises Failure."""
    return str(_result(reader, file, "describe"))


def schema(reader: Reader, file: str) -> dict[str, Any]:
    """The JSON Schema of the file's values. Raises Failure."""
    return dict(_result(reader, file, "schema"))


def _result(reader: Reader, file: str, request: str) -> Any:
    answer = _ask(reader, file, request)
    if errors := _errors(answer, file):
        raise Failure("\n".join(map(str, errors)))
    return answer["result"]


def _ask(
    reader: Reader, file: str, request: str, values: Values = (), namespace: str | None = None
) -> dict[str, Any]:
    if not file.lower().endswith(".py"):
        raise Failure(f"{file} is not an application", "name a Python file, such as app.py")
    try:
        input_files.require_regular(file)
        os.close(os.open(file, os.O_RDONLY | os.O_NONBLOCK))
    except OSError as error:
        raise Failure(f"read {file}: {error.strerror}") from error
    is_trusted = not reader.trust.is_untrusted(file)
    sets = reader.options.sets
    try:
        answer = process.ask(file, request, values, sets, namespace, imports_beside=is_trusted)
    except process.Stopped as stopped:
        raise Failure(f"{file}: {stopped.args[0]}", stopped.args[1]) from stopped
    if answer["errors"] and not is_trusted:
        note = f"Note: {file} cannot import the modules beside it, because pods may write there."
        reader.console.note(note)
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


def _place(value: Any, path: str, spots: dict[str, FileSpot], outer: FileSpot) -> TextPosition:
    """Each value is at the line that made the innermost part around it."""
    spot = spots.get(path, outer)
    if isinstance(value, dict):
        inner = {k: _place(v, f"{path}.{k}" if path else k, spots, spot) for k, v in value.items()}
        return TextPosition(spot, {key: (place.spot, place) for key, place in inner.items()})
    if isinstance(value, list):
        return TextPosition(
            spot, {}, [_place(v, f"{path}[{n}]", spots, spot) for n, v in enumerate(value)]
        )
    return TextPosition(spot)
