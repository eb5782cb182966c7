"""Generates docs/fields.md, which shows what edgek supports of the Kubernetes API.

It compares the typed classes and `unsupported` with the official API in `reference`.
`scripts/fields` writes the page, and a test checks that it is up to date.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator

from edgek.api.machinery import fields, unsupported
from edgek.api.registry import KINDS
from edgek.api.schema.facts import types_in
from edgek.api.schema.reference import load

HEAD = """# Kubernetes kinds and fields

These tables list every kind of the Kubernetes API, and every field of the supported kinds.
**yes** means supported. **no** means that a manifest which uses it is refused with the reason
shown, unless it has a value that the table lists as ignored. *planned* is refused in the same way
for now. `scripts/fields` generates this page.
"""
YES, PLANNED, NO = "yes", "*planned*", "no"
Row = tuple[str, str, str]  # name, state, why


def render() -> str:
    """The whole file."""
    reference = load()
    classes = {c.__name__: c for kind in KINDS.kinds for _, c in types_in(kind.cls)}
    tables = {name: list(_fields(name, classes[name]))
              for name in sorted(classes) if name in reference.types}  # fmt: skip
    kinds = list(_kinds(reference.kinds))
    lines = [HEAD, f"Source: the {reference.source}.", ""]
    lines += [_counted("kinds", kinds), _counted("fields", [r for t in tables.values() for r in t])]
    lines += ["", "## Kinds", "", *_table("kind", kinds)]
    for name, rows in tables.items():
        lines += ["", f"## {name}", "", *_table("field", rows)]
    return "\n".join(lines) + "\n"


def unaccounted() -> list[str]:
    """Returns the official fields and kinds that are neither implemented nor refused by name."""
    reference = load()
    classes = {c.__name__: c for kind in KINDS.kinds for _, c in types_in(kind.cls)}
    found = [name for name, state, why in _kinds(reference.kinds) if state == NO and not why]
    for name, cls in classes.items():
        if name in reference.types:
            rows = _fields(name, cls)
            found += [f"{name}.{wire}" for wire, state, why in rows if state == NO and not why]
    return sorted(found)


def _fields(name: str, cls: type) -> Iterator[Row]:
    typed = set(fields.wire_names(cls))
    for wire in sorted(load().types[name].fields):
        if wire in typed:
            yield wire, YES, ""
        else:
            why = unsupported.reasons(cls).get(wire, "")
            if values := unsupported.ignored_values(cls).get(wire):
                words = {int: "any number", dict: "any value"}
                shown = (words[v] if isinstance(v, type) else f"`{json.dumps(v)}`" for v in values)
                why += f" (ignored: {', '.join(shown)})"
            yield wire, PLANNED if f"{name}.{wire}" in unsupported.PLANNED else NO, why


def _kinds(official: tuple[str, ...]) -> Iterator[Row]:
    for name in sorted({*official, *unsupported.KINDS, *unsupported.REQUESTS} - _NO_OBJECTS):
        if KINDS.get(name) is not None:
            yield name, YES, ""
        elif name in unsupported.REQUESTS:
            yield name, YES, f"as a request, not in a manifest; {unsupported.REQUESTS[name]}"
        else:
            planned = name in unsupported.PLANNED
            yield name, PLANNED if planned else NO, unsupported.KINDS.get(name, "")


_NO_OBJECTS = {"APIGroupDiscovery", "Scale", "Status"}  # these are only API responses


def _table(what: str, rows: list[Row]) -> Iterator[str]:
    yield f"| {what} | | note |"
    yield "|---|---|---|"
    for name, state, why in rows:
        yield f"| {name} | {state} | {why} |".replace("|  |", "| |")


def _counted(what: str, rows: list[Row]) -> str:
    count = Counter(state for _, state, _ in rows)
    return f"- {what}: {count[YES]} supported, {count[PLANNED]} planned, {count[NO]} refused"
