"""Generates docs/fields.md, which shows what edgek supports of the Kubernetes API.

It compares the typed classes and `unsupported` with the official API in `reference`.
`scripts/fields` writes the page, and a test checks that it is up to date.
"""

from __future__ import annotations

import json
from collections.abc import Iterator

from edgek.api.machinery import fields, unsupported
from edgek.api.registry import KINDS
from edgek.api.schema.facts import types_in
from edgek.api.schema.reference import load

HEAD = """# Kubernetes kinds and fields

edgek supports the Kubernetes kinds below, and all their fields except those in the last table.
A manifest with a refused kind or field is rejected with the reason shown, unless the field has a
value that is marked as ignored. Such a value asks for what edgek does anyway, or for what
Kubernetes ignores on a Linux host without SELinux, zones or a cloud. It is not stored, so it is
missing when you read the object.

`edgek explain` lists every kind, with edgek's own, and `edgek explain KIND.FIELD` describes each
field. `scripts/fields` generates this page.
"""
Row = tuple[str, str, str]  # the type that has the field (empty for a kind), the name, the reason


def render() -> str:
    """The whole file."""
    kinds, refused = list(_kinds()), list(_refused())
    official = [name for name in load().kinds if KINDS.get(name) is not None]
    requests = [("", name, how) for name, how in sorted(unsupported.REQUESTS.items())]
    lines = [HEAD, f"Source: the {load().source}.", "", "## Supported kinds", ""]
    lines += [", ".join(official) + ".", "", "These are supported as requests, not in manifests:"]
    lines += [*_table("Kinds | How", requests), "", "## Refused kinds"]
    lines += [*_table("Kinds | Why, or what to do", kinds), "", "## Refused fields"]
    lines += _table("Type | Fields | Why, or what to do", refused)
    return "\n".join(lines) + "\n"


def _refused() -> Iterator[Row]:
    types = load().types
    classes = {c.__name__: c for kind in KINDS.kinds for _, c in types_in(kind.cls)}
    for name in sorted(classes.keys() & types.keys()):
        cls = classes[name]
        for wire in sorted(types[name].fields.keys() - set(fields.wire_names(cls))):
            shown = wire + " (planned)" * (f"{name}.{wire}" in unsupported.PLANNED)
            if values := unsupported.ignored_values(cls).get(wire):
                each = (_ignored(value) for value in values)
                shown += f" (ignored: {', '.join(each)})"
            yield name, shown, unsupported.reasons(cls).get(wire, "")


def _ignored(value: object) -> str:
    if isinstance(value, type):
        return "any number" if value is int else "any value"
    return f"`{json.dumps(value)}`"


def _kinds() -> Iterator[Row]:
    responses = {"APIGroupDiscovery", "Scale", "Status"}
    for name in sorted({*load().kinds, *unsupported.KINDS} - {*responses, *unsupported.REQUESTS}):
        if KINDS.get(name) is None:
            shown = name + " (planned)" * (name in unsupported.PLANNED)
            yield "", shown, unsupported.KINDS.get(name, "")


def _table(head: str, rows: list[Row]) -> list[str]:
    """Returns a table in which the names with the same type and reason share a row."""
    groups: dict[tuple[str, str], list[str]] = {}
    for of, name, why in rows:
        groups.setdefault((f"{of} | " if of else "", why), []).append(name)
    body = [f"| {of}{', '.join(names)} | {why} |" for (of, why), names in groups.items()]
    return ["", f"| {head} |", "|---" * len(head.split("|")) + "|", *body]
