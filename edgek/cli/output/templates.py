"""The output formats `-o jsonpath=...` and `-o custom-columns=...`."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from edgek.cli.options import on_terminal
from edgek.cli.output.documents import Printer, json_text, whole
from edgek.cli.terminal import Verbatim
from edgek.client.failure import Failure
from edgek.client.reading import content
from edgek.util import jsonpath
from edgek.util.humanize import padded_line
from edgek.util.safe_text import decoded, undecodable

NONE = "<none>"
_COLUMN = re.compile(r"""(?:[^,\["']|\[[^\]]*\]|"[^"]*"|'[^']*')+""")  # commas in brackets stay
_CONTROL = dict.fromkeys((*range(32), 127), "?")  # a value must not move the reader's cursor


def printer(form: str, *, headers: bool = True) -> Printer:
    """Raises Failure for a form or template that cannot be read."""
    name, _, template = form.partition("=")
    known: dict[str, Callable[[str], Printer]] = {
        "jsonpath": _text,
        "jsonpath-file": lambda file: _text(_read(file)),
        "jsonpath-as-json": _values,
        "custom-columns": lambda text: Columns(_columns(text), headers=headers),
        "custom-columns-file": lambda file: Columns(_columns_of(_read(file)), headers=headers),
    }
    if name not in known:
        raise Failure(f"unknown output format: {name}", "choose jsonpath= or custom-columns=")
    if not template:
        raise Failure(f"-o {name} needs a template", f"for example: -o {name}={_EXAMPLE[name]}")
    try:
        return known[name](template)
    except jsonpath.PathError as error:
        raise Failure(f"read template: {error}") from error


_EXAMPLE = {
    "jsonpath": "'{.items[*].metadata.name}'",
    "jsonpath-file": "FILE",
    "jsonpath-as-json": "'{.items[*].metadata.labels}'",
    "custom-columns": "NAME:.metadata.name,NODE:.spec.nodeName",
    "custom-columns-file": "FILE",
}


def _text(template: str) -> Printer:
    """In a pipe or file the values stay exact: scripts extract whole files this way."""
    parts = jsonpath.Template(template)
    mark = str if on_terminal() else Verbatim
    return lambda docs, single: mark(parts.render(whole(docs, single)))


def _values(path: str) -> Printer:
    steps = jsonpath.parse(path)
    return lambda docs, single: json_text(jsonpath.follow(steps, whole(docs, single)))


class Columns:
    """A table with a row for each object. In a watch, columns only grow and the header is printed
    once."""

    def __init__(self, columns: list[tuple[str, str]], *, headers: bool = True) -> None:
        self._heads = [head for head, _ in columns] if headers else None
        self._paths = [jsonpath.parse(path) for _, path in columns]
        self._widths = [0] * len(columns)

    def __call__(self, docs: list[dict[str, Any]], single: bool) -> str:
        rows = [[_cell(jsonpath.follow(path, doc)) for path in self._paths] for doc in docs]
        if self._heads is not None:
            rows.insert(0, self._heads)
            self._heads = None
        for row in rows:
            self._widths = [max(w, len(cell)) for w, cell in zip(self._widths, row, strict=True)]
        return "".join(padded_line(row, self._widths) for row in rows)


def _cell(found: list[Any]) -> str:
    values = [jsonpath.text_of(value) for value in found if value is not None]
    return ",".join(values).translate(_CONTROL) or NONE


def _columns(text: str) -> list[tuple[str, str]]:
    """ "NAME:.metadata.name,IMAGE:.spec.containers[*].image"."""
    columns = []
    for column in _COLUMN.findall(text):
        head, colon, path = column.partition(":")
        if not colon or not head.strip() or not path.strip():
            raise Failure(f"read template: expected NAME:PATH, got {column}")
        columns.append((head.strip(), path))
    return columns


def _columns_of(text: str) -> list[tuple[str, str]]:
    """Parse a file with the headers on its first line and their paths on the second."""
    lines = [line.split() for line in text.splitlines() if line.strip()]
    if len(lines) != 2 or len(lines[0]) != len(lines[1]):
        raise Failure("read template: expected a line of names, and below each its path")
    return list(zip(*lines, strict=True))


def _read(file: str) -> str:
    try:
        return decoded(content(file))
    except UnicodeDecodeError as error:
        raise Failure(f"read {file}: {undecodable(error)}") from error
