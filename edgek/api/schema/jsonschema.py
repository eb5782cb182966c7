"""Generates the JSON Schema of manifests for editors (draft 7, for yaml-language-server).

The schema checks unknown fields, types, allowed values and required fields. Only `edgek validate`
checks names, references between fields and duplicate keys. Generating it takes half a second, so
the agent does not do it.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, get_args, get_origin

from edgek.api import quantity
from edgek.api.decoding.decode import BOOKKEEPING
from edgek.api.duration import Duration
from edgek.api.machinery import fields, unsupported
from edgek.api.machinery.fields import WireField
from edgek.api.meta import Object, ObjectMeta
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS, Kind
from edgek.api.schema import explain
from edgek.api.schema.facts import NOTHING, Fact, of_classes, types_in

Schema = dict[str, Any]
_JSON_TYPES = {bool: "boolean", int: "integer", str: "string", list: "array", dict: "object"}
_PLAIN: Mapping[Any, Schema] = {
    str: {"type": "string"},
    int: {"type": "integer"},
    bool: {"type": "boolean"},
    datetime: {"type": "string", "format": "date-time"},
    Duration: {"type": "string"},
    Quantity: {"type": ["string", "number"], "pattern": f"^(?:{quantity.GRAMMAR})$"},
}


def manifest_schema(only: Kind | None = None) -> Schema:
    """Returns the schema for one kind, or for a manifest or List of any kind."""
    kinds = (only,) if only is not None else KINDS.kinds
    definitions: Schema = {}
    for kind in kinds:
        for _, cls in types_in(kind.cls):
            if cls.__name__ not in definitions:
                definitions[cls.__name__] = _class(cls)
    head = {"$schema": "http://json-schema.org/draft-07/schema#"}
    if only is not None:
        return {**head, **_ref(only.cls), "definitions": definitions}
    chosen = [_when(k.name, _ref(k.cls)) for k in kinds]
    items = {"type": "array", "items": {"$ref": "#"}}
    chosen.append(_when("List", {"properties": {"items": items}, "required": ["items"]}))
    return {
        **head,
        "type": "object",
        "required": ["apiVersion", "kind"],
        "properties": {"kind": {"enum": [*(k.name for k in kinds), "List"]}},
        "allOf": chosen,
        "definitions": definitions,
    }


def _when(kind: str, then: Schema) -> Schema:
    of_kind = {"required": ["kind"], "properties": {"kind": {"const": kind}}}
    return {"if": of_kind, "then": then}


def _ref(cls: type) -> Schema:
    return {"$ref": f"#/definitions/{cls.__name__}"}


def _class(cls: type) -> Schema:
    facts = of_classes()
    properties = {
        f.wire: _field(cls, f, facts.get((cls.__name__, f.wire), NOTHING))
        for f in fields.table(cls)
    }
    for wire, values in unsupported.ignored_values(cls).items():
        types = [_JSON_TYPES[value] for value in values if isinstance(value, type)]
        allowed = {"type": [*types, "null"]} if types else {"enum": [*values, None]}
        properties[wire] = {**allowed, "description": "edgek accepts this value and ignores it."}
    required = [f.wire for f in fields.table(cls) if f.required]
    if cls is ObjectMeta:
        properties |= {wire: {} for wire in BOOKKEEPING}
    if issubclass(cls, Object):
        kind = KINDS.of(cls)
        properties |= {"apiVersion": {"const": kind.api_version}, "kind": {"const": kind.name}}
        named = {"type": "object", "required": ["name"]}
        properties["metadata"] = {"allOf": [_ref(ObjectMeta), named]}
        required = ["apiVersion", "kind", "metadata", *required]
        if kind.status:
            properties["status"] = {"description": "The observed state. It is ignored here."}
    schema: Schema = {"type": ["object", "null"], "properties": properties}
    schema["additionalProperties"] = False
    return schema | ({"required": required} if required else {})


def _field(cls: type, field: WireField, fact: Fact) -> Schema:
    schema = _value(field.type)
    if fact.choices and not any("'" in choice for choice in fact.choices):  # ['KEY'] is a pattern
        schema = {"enum": list(map(int, fact.choices) if field.type is int else fact.choices)}
    if not field.required:
        schema = _or_null(schema)
    if text := explain.says(cls, field, fact):
        schema["description"] = text
    if fact.default is not None:
        is_duration = isinstance(fact.default, Duration)
        schema["default"] = str(fact.default) if is_duration else fact.default
    return schema


def _or_null(schema: Schema) -> Schema:
    """Allows null. It avoids anyOf, for which editors report only that nothing matches.

    Instead every class allows null, and `_value` forbids it where needed."""
    if "enum" in schema:
        return {"enum": [*schema["enum"], None]}
    if "allOf" in schema:
        return {"allOf": schema["allOf"][:1]}
    types = schema["type"]
    return {**schema, "type": [*(types if isinstance(types, list) else [types]), "null"]}


def _value(of: Any) -> Schema:
    if get_origin(of) is tuple:
        return {"type": "array", "items": _value(get_args(of)[0])}
    if get_origin(of) is Mapping:
        return {"type": "object", "additionalProperties": _value(get_args(of)[1])}
    if set(get_args(of)) == {int, str}:
        return {"type": ["integer", "string"]}
    return dict(_PLAIN[of]) if of in _PLAIN else {"allOf": [_ref(of), {"type": "object"}]}
