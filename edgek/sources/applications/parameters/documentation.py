"""Describes parameters for people, and as a JSON Schema (draft 7) for editors."""

from __future__ import annotations

import json
import textwrap
from collections.abc import Iterator, Mapping
from typing import Any

from edgek.sources.applications.parameters import scalars, source
from edgek.sources.applications.parameters.merging import UNSET
from edgek.sources.applications.parameters.shapes import (
    Entries,
    Group,
    Items,
    Parameter,
    Shape,
    Single,
)

Schema = dict[str, Any]


def describe(root: Group) -> str:
    about = source.docstring(root.cls)
    lines = [*_lines(root, UNSET, "")] or ["  none"]
    head = ["DESCRIPTION:", textwrap.indent(about, "  "), ""] if about else []
    return "\n".join([*head, "PARAMETERS:", *lines]).rstrip() + "\n"


def _lines(group: Group, base: Any, prefix: str) -> Iterator[str]:
    for name, parameter in group.parameters.items():
        shape, default = parameter.shape, _default(group, name, base)
        if _is_required(group, name, base):
            note = "  required"
        elif isinstance(shape, Group) and not shape.is_part and default is not None:
            note = ""  # Its own parameters show the defaults.
        elif default is UNSET:
            note = "" if parameter.required else "  default: computed"
        else:
            note = f"  default: {json.dumps(_written(shape, default), ensure_ascii=False)}"
        yield f"  {prefix}{name}  <{_name(shape)}>{note}"
        if about := _about(group, parameter):
            yield textwrap.indent(about, "    ")
        yield ""
        path = prefix + name
        while isinstance(shape, Entries) or (isinstance(shape, Items) and not shape.fixed):
            path += ".KEY" if isinstance(shape, Entries) else "[N]"
            shape, default = shape.shape if isinstance(shape, Entries) else shape.item(0), UNSET
        if isinstance(shape, Group) and not shape.is_part:
            yield from _lines(shape, default, f"{path}.")


def _name(shape: Shape) -> str:
    if isinstance(shape, Single):
        name = " | ".join(scalar.name for scalar in shape.types)
    elif isinstance(shape, Items):
        inner = ", ".join(map(_name, shape.shapes))
        name = f"[{inner}]" if shape.fixed else f"list of {inner}"
    else:
        name = f"map of {_name(shape.shape)}" if isinstance(shape, Entries) else shape.cls.__name__
    return f"{name} or null" if shape.optional else name


def _about(group: Group, parameter: Parameter) -> str:
    if group.is_part:
        return ""
    own, shape = source.docstring(group.cls, parameter.attribute), parameter.shape
    if own or not isinstance(shape, Group) or shape.is_part:
        return own
    return source.docstring(shape.cls)


def _default(group: Group, name: str, base: Any) -> Any:
    """`base` is the default of the enclosing parameter, whose values come before the class's."""
    parameter, values = group.parameters[name], group.values_of(base)
    if name in values:
        return values[name]
    try:
        return parameter.default() if parameter.default else UNSET
    except Exception:  # Building the parameters reports it, if the default is needed.
        return UNSET


def _is_required(group: Group, name: str, base: Any) -> bool:
    shape = group.parameters[name].shape
    if not group.parameters[name].required or name in group.values_of(base):
        return False
    if isinstance(shape, Group) and not shape.optional:
        return any(_is_required(shape, inner, UNSET) for inner in shape.parameters)
    return True


def _written(shape: Shape, value: Any) -> Any:
    """A default as it is written in a values file."""
    if isinstance(shape, Group) and isinstance(value, shape.cls):
        members = shape.values_of(value).items()
        return {name: _written(shape.parameters[name].shape, inner) for name, inner in members}
    if isinstance(shape, Entries) and isinstance(value, Mapping):
        return {str(key): _written(shape.shape, entry) for key, entry in value.items()}
    if isinstance(shape, Items) and isinstance(value, list | tuple):
        last = len(shape.shapes) - 1
        return [_written(shape.item(min(n, last)), item) for n, item in enumerate(value)]
    return scalars.written(value)


def json_schema(root: Group) -> Schema:
    about = source.docstring(root.cls)
    head = {"$schema": "http://json-schema.org/draft-07/schema#"}
    return head | ({"description": about} if about else {}) | _schema(root, UNSET)


def _schema(shape: Shape, default: Any) -> Schema:
    schema: Schema
    if isinstance(shape, Single):
        each = [dict(scalar.schema) for scalar in shape.types]
        schema = each[0] if len(each) == 1 else {"anyOf": each}
    elif isinstance(shape, Items):
        each = [_schema(item, UNSET) for item in shape.shapes]
        schema = {"type": "array", "items": each if shape.fixed else each[0]}
        if shape.fixed:
            schema |= {"minItems": len(each), "maxItems": len(each)}
    elif isinstance(shape, Entries):
        entry = _or_null(_schema(shape.shape, UNSET))
        schema = {"type": ["object", "null"], "additionalProperties": entry}
        if isinstance(default, Mapping) and not isinstance(shape.shape, Single | Items):
            known = default.items()
            schema["properties"] = {k: _or_null(_schema(shape.shape, v)) for k, v in known}
    else:
        schema = _object(shape, default)
    return _or_null(schema) if shape.optional else schema


def _object(group: Group, base: Any) -> Schema:
    properties = {}
    for name, parameter in group.parameters.items():
        default = _default(group, name, base)
        properties[name] = schema = _schema(parameter.shape, default)
        if about := _about(group, parameter):
            schema["description"] = about
        if default is not UNSET:
            schema["default"] = _written(parameter.shape, default)
    required = [name for name in group.parameters if _is_required(group, name, base)]
    schema = {"type": "object", "properties": properties, "additionalProperties": False}
    return schema | {"required": required} if required else _or_null(schema)


def _or_null(schema: Schema) -> Schema:
    """Avoids a new anyOf, for which editors report only that nothing matches."""
    key, null = next(
        pair
        for pair in (("enum", None), ("anyOf", {"type": "null"}), ("type", "null"))
        if pair[0] in schema
    )
    allowed = schema[key] if isinstance(schema[key], list) else [schema[key]]
    return schema if null in allowed else schema | {key: [*allowed, null]}
