"""Writes valid manifests as an application file that uses `edgek.manifests`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, get_args, get_origin

import attrs

from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.cli.manifests.python_layout import (
    DEDENT,
    INDENT,
    Brackets,
    Expression,
    Layout,
    Text,
    literal,
)

_PARAMS = '''\
@dataclass(frozen=True)
class Params:
    """The parameters of this application. Add fields such as `replicas: int = 1`."""'''
_NAME_CHARS_MAX = 30  # of an object's name within the name of its function
_NOT_STATED = ("apiVersion", "kind", "status")  # Also of a claim template within an object.
_FILE_MODES = ("mode", "defaultMode")


class PythonSource(NamedTuple):
    text: str
    dropped: list[tuple[int, str]]  # The index of a document and the path of an ignored field.


def application(docs: Sequence[Mapping[str, Any]]) -> PythonSource:
    """One function for each document, and `manifests`, which calls them in their order."""
    layout, builder = Layout(), _Builder()
    functions: dict[str, str] = {}
    dropped = []
    for index, doc in enumerate(docs):
        cls = KINDS.by_name[doc["kind"]].cls
        name = _function_name(doc, functions)
        signature = Brackets(f"def {name}(", [("", "params: Params")], f") -> {cls.__name__}:")
        lines = layout.lines(signature, "", "")
        lines += layout.lines(builder.call(cls, doc, ""), INDENT, "return ")
        functions[name] = "\n".join(lines)
        dropped += [(index, path) for path in builder.dropped]
        builder.dropped.clear()
    calls = Brackets("[", [("", f"{name}(params)") for name in functions], "]")
    main = ["def manifests(params: Params) -> list[Object]:"]
    main += layout.lines(calls, INDENT, "return ")
    imports = _imports(builder.classes | {"Object"}, layout)
    parts = [imports, _PARAMS, "\n".join(main), *functions.values()]
    return PythonSource("\n\n\n".join(parts) + "\n", dropped)


def _imports(classes: set[str], layout: Layout) -> str:
    lines = ["from dataclasses import dataclass"]
    if layout.uses_dedent:
        lines.append(f"from textwrap import {DEDENT}")
    start, names = "from edgek.manifests import ", sorted(classes, key=str.lower)
    wrapped = layout.lines(Brackets("(", [("", name) for name in names], ")"), "", start)
    return "\n".join([*lines, "", *(wrapped if wrapped[1:] else [start + ", ".join(names)])])


def _function_name(doc: Mapping[str, Any], taken: Mapping[str, str]) -> str:
    """For example web_deployment. With the kind in it, it is neither a keyword nor an import."""
    kind = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", doc["kind"]).lower()
    name = re.sub(r"[^a-z0-9]+", "_", doc["metadata"]["name"].lower())
    name = name[:_NAME_CHARS_MAX].strip("_")
    found = stem = f"{name}_{kind}" if name[:1].isalpha() else f"{kind}_{name}"
    number = 1
    while found in taken:
        number += 1
        found = f"{stem}_{number}"
    return found


class _Builder:
    """Follows a document and its types together, and notes the classes that it needs."""

    def __init__(self) -> None:
        self.classes: set[str] = set()
        self.dropped: list[str] = []

    def call(self, cls: type, doc: Mapping[str, Any], path: str) -> Expression:
        self.classes.add(cls.__name__)
        items: list[tuple[str, Expression]] = []
        for key, value in doc.items():
            if value is None or (key in _NOT_STATED and issubclass(cls, Object)):
                continue
            field, at = fields.by_wire(cls).get(key), fields.item(path, key)
            if field is None:
                self.dropped.append(at)
            elif key in _FILE_MODES and field.type is int:
                items.append((f"{field.name}=", oct(value)))
            else:
                items.append((f"{field.name}=", self._value(field.type, value, at)))
        return Brackets(f"{cls.__name__}(", items, ")")

    def _value(self, of: Any, value: Any, path: str) -> Expression:
        if get_origin(of) is tuple:
            entries = [
                ("", self._value(get_args(of)[0], entry, fields.item(path, index)))
                for index, entry in enumerate(value)
            ]
            return Brackets("[", entries, "]")
        if get_origin(of) is Mapping:
            entries = [
                (f"{literal(key)}: ", self._value(get_args(of)[1], entry, fields.item(path, key)))
                for key, entry in value.items()
            ]
            return Brackets("{", entries, "}")
        if isinstance(value, str) or of in (Quantity, Duration):
            return Text(str(value))  # YAML may give a quantity as a number.
        return self.call(of, value, path) if attrs.has(of) else repr(value)
