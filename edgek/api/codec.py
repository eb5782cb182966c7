"""Converts between documents (dicts as on the wire) and frozen typed objects.

It checks field names and types only, and it never coerces: 1 is not a string and "1" is not an
integer. A null value means that the field is unset, as in Kubernetes.

There are two cattrs converters. The strict one reads client input. It collects every error with its
JSON path and suggests the nearest valid field. The lenient one reads from the store. It is fast,
checks nothing, and ignores unknown fields, which a newer edgek may have written.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from functools import cache, lru_cache
from typing import Any, cast, get_args, get_origin

import attrs
import orjson
from cattrs import Converter

from edgek.api.duration import Duration
from edgek.api.machinery import fields, strict, times, unsupported
from edgek.api.machinery.strict import Hook
from edgek.api.meta import Object
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS, Kind
from edgek.errors import BadRequest, FieldError, Invalid

Out = Callable[[Any], Any]
Rows = dict[str, tuple[str, Hook | None]]  # wire name -> field name, None: as it is


def structure(doc: Any) -> Object:
    """Decodes a client's document into a typed object, by its apiVersion and kind.

    Raises Invalid with every FieldError (unknown field, wrong type, missing field)."""
    kind = kind_of(doc)
    try:
        return cast("Object", _strict_of(kind.name)(doc, kind.cls))
    except strict.Wrong as wrong:
        raise Invalid(f"read {kind.name}: {wrong.summary()}", wrong.errors) from None


def structure_partial(doc: Any) -> tuple[Object | None, list[FieldError]]:
    """Like `structure`, but returns the errors together with whatever could be decoded.

    A misspelled field is read as the nearest valid one, so use the object only for further checks.
    """
    try:
        kind = kind_of(doc)
        return cast("Object", _strict_of(kind.name)(doc, kind.cls)), []
    except strict.Wrong as wrong:
        understood = None if wrong.partial is attrs.NOTHING else wrong.partial
        return understood, list(wrong.errors)
    except Invalid as invalid:
        return None, list(invalid.errors)


def structure_as(cls: type[Any], value: Any) -> Any:
    """Strictly decodes a part of an object: `structure_as(PodSpec, {...})`. Raises Invalid."""
    try:
        return _STRICT.structure(value, cls)
    except strict.Wrong as wrong:
        raise Invalid(f"read {cls.__name__}: {wrong.summary()}", wrong.errors) from None


def structure_lenient(
    doc: Mapping[str, Any], before: tuple[Mapping[str, Any], Object] | None = None
) -> Object:
    """Decodes a stored document and ignores unknown fields.

    Mappings (labels, data) are shared with the document, so neither may be changed. `before` is
    another document of the same kind with its object. Equal parts are reused from it, because
    comparing a spec costs a tenth of decoding it. Raises Invalid only for a document that no edgek
    would have stored."""
    try:
        kind = KINDS.by_name[doc["kind"]]
        if before is None:
            return cast("Object", _lenient_of(kind.name)(doc, kind.cls))
        return _structure_changed(doc, *before)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise Invalid(f"read stored {doc.get('kind', 'object')}: {error!r}") from error


def unstructure(obj: Object) -> dict[str, Any]:
    """Returns the document of an object, without unset or empty fields, except `always` ones."""
    doc: dict[str, Any] = {"apiVersion": obj.API_VERSION, "kind": obj.KIND}
    doc.update(_out_of(type(obj))(obj))
    return doc


def unstructure_part(value: Any) -> Any:
    """The document of a part (a spec, a status, a condition): no apiVersion and kind."""
    return _out_of(type(value))(value)


def dumps(doc: Any) -> bytes:
    return orjson.dumps(doc)


def loads(data: bytes) -> Any:
    """Raises BadRequest with the place when the bytes are not JSON."""
    try:
        return orjson.loads(data)
    except orjson.JSONDecodeError as error:
        raise BadRequest(f"read JSON: {error}") from None


def kind_of(doc: Any) -> Kind:
    """Returns the Kind that a client's document names. Raises Invalid if there is none."""
    if type(doc) is not dict and not isinstance(doc, Mapping):
        raise _refuse("", f"expected an object with apiVersion and kind, got {strict.show(doc)}")
    name, version = doc.get("kind"), doc.get("apiVersion")
    if not isinstance(name, str) or not name:
        raise _refuse(
            "kind", f"expected the name of a kind, got {strict.show(name)}", "FieldValueRequired"
        )
    kind = KINDS.get(name)
    if kind is None:
        message = unsupported.kind_refusal(name) or unsupported.gitops_refusal(name, str(version))
        if message:
            raise _refuse("kind", message, "FieldValueNotSupported")
        hint = fields.did_you_mean(name, KINDS.by_name)
        raise _refuse("kind", f"unknown kind {strict.show(name)}", "FieldValueNotSupported", hint)
    if version != kind.api_version:
        message = f"expected {kind.api_version} for a {name}, got {strict.show(version)}"
        cause = "FieldValueRequired" if version is None else "FieldValueNotSupported"
        raise _refuse("apiVersion", message, cause)
    return kind


def _refuse(path: str, message: str, reason: str = "FieldValueInvalid", hint: str = "") -> Invalid:
    return Invalid(f"read object: {message}", (FieldError(path, message, hint, reason=reason),))


# --- lenient hooks: out of the store ----------------------------------------------------------


def _structure_changed(doc: Mapping[str, Any], old: Mapping[str, Any], made: Object) -> Object:
    values = {}
    cls: type = type(made)
    rows = _rows_of(cls)
    for key, entry in doc.items():
        row = rows.get(key)
        if row is None or entry is None:
            continue
        name, hook = row
        if hook is None:
            values[name] = entry
        else:
            values[name] = getattr(made, name) if old.get(key) == entry else hook(entry, None)
    return type(made)(**values)


def _as_is(value: Any, _: Any) -> Any:
    return value


@lru_cache(maxsize=4096)  # few spellings occur, each many times
def _quantity(text: str) -> Quantity:
    return Quantity.parse(text)


def _quantity_lenient(value: Any, _: Any) -> Quantity:
    return _quantity(value if type(value) is str else repr(value))


def _duration_lenient(value: Any, _: Any) -> Duration:
    return Duration.parse(value)


def _datetime_lenient(value: Any, _: Any) -> datetime:
    return times.parse(value)


def _tuple_lenient(inner: Hook, of: Any) -> Hook:
    if inner is _as_is:
        return lambda value, _: tuple(value)
    return lambda value, _: tuple([inner(entry, of) for entry in value])


def _mapping_lenient(inner: Hook, of: Any) -> Hook:
    if inner is _as_is:
        return _as_is
    return lambda value, _: {key: inner(entry, of) for key, entry in value.items()}


def _rows(cls: type, hook_of: Callable[[Any], Hook]) -> Rows:
    known: Rows = {}
    for f in fields.table(cls):
        hook = hook_of(f.type)
        known[f.wire] = (f.name, None if hook is _as_is else hook)
    return known


def _class_lenient(cls: type, hook_of: Callable[[Any], Hook]) -> Hook:
    row_of = _rows(cls, hook_of).get

    def class_lenient(value: Any, _: Any) -> Any:
        values = {}
        for key, entry in value.items():
            row = row_of(key)
            if row is not None and entry is not None:
                name, hook = row
                values[name] = entry if hook is None else hook(entry, None)
        return cls(**values)

    return class_lenient


# --- out --------------------------------------------------------------------------------------


def _class_out(cls: type, hook_of: Callable[[Any], Out]) -> Out:
    rows = tuple(
        (f.name, f.wire, None if _scalar(f.type) else hook_of(f.type), f.always or f.optional)
        for f in fields.table(cls)
    )

    def class_out(obj: Any) -> dict[str, Any]:
        out = {}
        for name, wire, hook, empty_too in rows:
            value = getattr(obj, name)
            if value is None:
                continue
            if hook is not None:
                value = hook(value)
            if empty_too or value:
                out[wire] = value
        return out

    return class_out


def _tuple_out(inner: Out, of: Any) -> Out:
    return list if _scalar(of) else lambda value: [inner(entry) for entry in value]


def _mapping_out(inner: Out, of: Any) -> Out:
    return dict if _scalar(of) else lambda value: {k: inner(v) for k, v in value.items()}


# --- the converters ---------------------------------------------------------------------------


def _scalar(of: Any) -> bool:
    return of in (str, int, bool) or strict.is_int_or_string(of)


def _is_tuple(of: Any) -> bool:
    return get_origin(of) is tuple


def _is_mapping(of: Any) -> bool:
    return get_origin(of) is Mapping


def _is_class(of: Any) -> bool:
    return attrs.has(of) and of is not Quantity and of is not Duration


def _converter(*, checked: bool) -> Converter:
    c = Converter(detailed_validation=False)
    hook_of = c.get_structure_hook
    scalars: dict[Any, tuple[Hook, Hook]] = {
        str: (strict.text, _as_is),
        int: (strict.integer, _as_is),
        bool: (strict.boolean, _as_is),
        Quantity: (strict.quantity, _quantity_lenient),
        Duration: (strict.duration, _duration_lenient),
        datetime: (strict.moment, _datetime_lenient),
    }
    for of, pair in scalars.items():
        c.register_structure_hook(of, pair[0 if checked else 1])
    c.register_structure_hook_func(
        strict.is_int_or_string, strict.int_or_string if checked else _as_is
    )
    of_tuple = strict.tuple_of if checked else _tuple_lenient
    of_mapping = strict.mapping_of if checked else _mapping_lenient
    of_class = strict.class_of if checked else _class_lenient

    def inside(of: Any, index: int) -> tuple[Hook, Any]:
        inner = get_args(of)[index]
        return hook_of(inner), inner

    c.register_structure_hook_factory(_is_tuple, lambda of: of_tuple(*inside(of, 0)))
    c.register_structure_hook_factory(_is_mapping, lambda of: of_mapping(*inside(of, 1)))
    c.register_structure_hook_factory(_is_class, lambda of: of_class(of, hook_of))
    _register_out(c)
    return c


def _register_out(c: Converter) -> None:
    out_of = c.get_unstructure_hook

    def inside(of: Any, index: int) -> tuple[Out, Any]:
        inner = get_args(of)[index]
        return out_of(inner), inner

    c.register_unstructure_hook(Quantity, lambda q: q.text)
    c.register_unstructure_hook(Duration, lambda d: d.text)
    c.register_unstructure_hook(datetime, times.to_wire)
    c.register_unstructure_hook_factory(_is_tuple, lambda of: _tuple_out(*inside(of, 0)))
    c.register_unstructure_hook_factory(_is_mapping, lambda of: _mapping_out(*inside(of, 1)))
    c.register_unstructure_hook_factory(_is_class, lambda of: _class_out(of, out_of))


_STRICT = _converter(checked=True)
_LENIENT = _converter(checked=False)


# These hooks are built on first use, because building all costs the start 15 ms.


@cache
def _strict_of(kind: str) -> Hook:
    return _STRICT.get_structure_hook(KINDS.by_name[kind].cls)


@cache
def _lenient_of(kind: str) -> Hook:
    return _LENIENT.get_structure_hook(KINDS.by_name[kind].cls)


@cache
def _rows_of(cls: type) -> Rows:
    return _rows(cls, _LENIENT.get_structure_hook)


_out_of: Callable[[type], Out] = cache(_STRICT.get_unstructure_hook)
