"""Prints rows as Docker's `--format` does: as a table, as JSON, or by a simple Go template."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from edgek.api.document import Doc
from edgek.cli.output.formats import table
from edgek.client.failure import Failure

HELP = "table, json, or a template such as '{{.Name}}' or 'table {{.Name}}\\t{{.ID}}'."
_ACTION = re.compile(r"\{\{\s*(?:(json|lower|upper)\s+)?\.(\w*)\s*\}\}")


def json_text(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


_FUNCTIONS: dict[str | None, Callable[[Any], str]] = {
    None: str,
    "json": json_text,
    "lower": lambda value: str(value).lower(),
    "upper": lambda value: str(value).upper(),
}


def formatted(rows: Sequence[Doc], form: str, columns: Mapping[str, str]) -> str:
    """Return the rows as text. `columns` has the table's keys and titles. Raises Failure."""
    if form in ("", "table", "pretty"):
        cells = [[str(row[key]) for key in columns] for row in rows]
        return table([list(columns.values()), *cells])
    template = "{{json .}}" if form == "json" else form.removeprefix("table").strip(" ")
    template = template.replace(r"\t", "\t").replace(r"\n", "\n")
    if "{{" in _ACTION.sub("", template):
        hint = "write fields as {{.Name}} or {{json .Name}}, or use --format json"
        raise Failure(f"this template is not supported: {form}", hint)
    if not form.startswith("table"):
        return "".join(f"{_filled(template, row)}\n" for row in rows)
    head = _ACTION.sub(lambda action: columns.get(action[2], action[2].upper()), template)
    cells = [[_filled(cell, row) for cell in template.split("\t")] for row in rows]
    return table([head.split("\t"), *cells])


def _filled(template: str, row: Doc) -> str:
    """Return the template with the row's values in it. Raises Failure for an unknown field."""

    def value_of(action: re.Match[str]) -> str:
        function, key = action.groups()
        if key and key not in row:
            raise Failure(f"the template has the unknown field {key}", f"use {', '.join(row)}")
        return _FUNCTIONS[function](row[key] if key else row)

    return _ACTION.sub(value_of, template)
