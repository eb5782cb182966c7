"""Generates the OpenAPI 3.0 documents from the typed classes.

kubectl reads them to learn that a kind exists, how to patch it and that the server validates
fields. The caller caches the result. The more detailed schema for editors is in `jsonschema`.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, get_args, get_origin

from edgek.api.duration import Duration
from edgek.api.machinery import fields
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS, Kind
from edgek.api.schema.descriptions import describe

_PLAIN: Mapping[Any, dict[str, Any]] = {
    str: {"type": "string"},
    int: {"type": "integer", "format": "int64"},
    bool: {"type": "boolean"},
    datetime: {"type": "string", "format": "date-time"},
    Duration: {"type": "string"},
    Quantity: {"oneOf": [{"type": "string"}, {"type": "number"}]},
}
_PATCHES = (
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
)


def openapi(group: str, version: str) -> dict[str, Any]:
    """The OpenAPI v3 document of one group and version ("" is the core group)."""
    kinds = [k for k in KINDS.kinds if (k.group, k.version) == (group, version)]
    schemas: dict[str, Any] = {}
    paths: dict[str, Any] = {}
    base = f"/apis/{group}/{version}" if group else f"/api/{version}"
    for kind in kinds:
        _collect(kind.cls, schemas)
        paths |= _paths(base, kind)
    return {
        "openapi": "3.0.0",
        "info": {"title": "edgek", "version": version},
        "paths": paths,
        "components": {"schemas": schemas},
    }


def schema_name(cls: type) -> str:
    """Returns the name that Kubernetes uses, such as io.k8s.api.apps.v1.Deployment."""
    if cls.__module__ == Object.__module__:
        return f"io.k8s.apimachinery.pkg.apis.meta.v1.{cls.__name__}"
    kind = next((k for k in KINDS.kinds if k.cls.__module__ == cls.__module__), None)
    if kind is None:  # a part of the pod spec
        return f"io.k8s.api.core.v1.{cls.__name__}"
    if kind.openapi_package and cls is not kind.cls:
        return f"{kind.openapi_package}.{cls.__name__}"
    labels = (kind.group or "core").split(".")
    official = len(labels) == 1 or kind.group.endswith(".k8s.io")
    package = f"io.k8s.api.{labels[0]}" if official else ".".join(reversed(labels))
    return f"{package}.{kind.version}.{cls.__name__}"


# --- classes ----------------------------------------------------------------------------------


def _collect(cls: type, schemas: dict[str, Any]) -> None:
    """The schema of a class and of all it holds, into `schemas` by name."""
    name = schema_name(cls)
    if name in schemas:
        return
    schema: dict[str, Any] = {"type": "object"}
    schemas[name] = schema
    properties: dict[str, Any] = {}
    if issubclass(cls, Object):
        kind = KINDS.of(cls)
        properties |= {w: {"type": "string", **describe(cls, w)} for w in ("apiVersion", "kind")}
        schema["x-kubernetes-group-version-kind"] = [gvk(kind)]
    for field in fields.table(cls):
        properties[field.wire] = _value(field.type, schemas)
        properties[field.wire] |= _merging(field) | describe(cls, field.wire)
    if cls.__doc__ and not cls.__doc__.startswith("Method generated"):
        schema["description"] = " ".join(cls.__doc__.split())
    schema["properties"] = properties
    required = [f.wire for f in fields.table(cls) if f.required]
    if required:
        schema["required"] = required


def _merging(field: fields.WireField) -> dict[str, str]:
    """Returns the extensions that tell kubectl how to build a strategic merge patch."""
    strategies = ("merge" if field.merge_key is not None else "", field.patch)
    extensions = {
        "x-kubernetes-patch-strategy": ",".join(filter(None, strategies)),
        "x-kubernetes-patch-merge-key": field.merge_key,
    }
    return {name: value for name, value in extensions.items() if value}


def _value(of: Any, schemas: dict[str, Any]) -> dict[str, Any]:
    if get_origin(of) is tuple:
        return {"type": "array", "items": _value(get_args(of)[0], schemas)}
    if get_origin(of) is Mapping:
        return {"type": "object", "additionalProperties": _value(get_args(of)[1], schemas)}
    if set(get_args(of)) == {int, str}:
        return {
            "oneOf": [{"type": "integer"}, {"type": "string"}],
            "x-kubernetes-int-or-string": True,
        }
    if of in _PLAIN:
        return dict(_PLAIN[of])
    _collect(of, schemas)
    # a reference may have no siblings in OpenAPI 3.0, hence allOf
    return {"allOf": [{"$ref": f"#/components/schemas/{schema_name(of)}"}]}


# --- paths ------------------------------------------------------------------------------------


def gvk(kind: Kind) -> dict[str, str]:
    return {"group": kind.group, "version": kind.version, "kind": kind.name}


def _paths(base: str, kind: Kind) -> dict[str, Any]:
    scope = "/namespaces/{namespace}" if kind.namespaced else ""
    many = f"{base}{scope}/{kind.plural}"
    one = f"{many}/{{name}}"
    collection = {
        "parameters": _path_parameters(many),
        "get": _operation(kind, "list"),
        "post": _operation(kind, "create", body=("application/json", "application/yaml")),
    }
    item = {
        "parameters": _path_parameters(one),
        "get": _operation(kind, "get"),
        "put": _operation(kind, "replace", body=("application/json", "application/yaml")),
        "patch": _operation(kind, "patch", body=_PATCHES),
        "delete": _operation(kind, "delete"),
    }
    return {many: collection, one: item}


def _operation(kind: Kind, verb: str, body: tuple[str, ...] = ()) -> dict[str, Any]:
    ref = {"$ref": f"#/components/schemas/{schema_name(kind.cls)}"}
    operation: dict[str, Any] = {
        "operationId": f"{verb}{kind.name}",
        "x-kubernetes-action": {"create": "post", "replace": "put"}.get(verb, verb),
        "x-kubernetes-group-version-kind": gvk(kind),
        "responses": {"200": {"description": "OK"}},
    }
    if verb != "list":
        operation["responses"]["200"]["content"] = {"application/json": {"schema": ref}}
    if body:
        schema = ref if verb != "patch" else {"type": "object"}
        operation["requestBody"] = {"content": {media: {"schema": schema} for media in body}}
        operation["parameters"] = [_query(n) for n in ("dryRun", "fieldManager", "fieldValidation")]
        if verb == "patch":
            operation["parameters"].append(_query("force", "boolean"))
    return operation


def _query(name: str, of: str = "string") -> dict[str, Any]:
    return {"name": name, "in": "query", "schema": {"type": of}}


def _path_parameters(path: str) -> list[dict[str, Any]]:
    return [
        {"name": name, "in": "path", "required": True, "schema": {"type": "string"}}
        for name in ("namespace", "name")
        if f"{{{name}}}" in path
    ]
