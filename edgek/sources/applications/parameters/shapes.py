"""Turns the annotations of a parameter class into a tree of shapes, and refuses other types."""

from __future__ import annotations

import dataclasses
import inspect
import sys
import types
from collections import abc
from collections.abc import Callable, Iterator
from contextlib import suppress
from enum import Enum
from typing import Any, Literal, Union, get_args, get_origin, get_type_hints

import attrs

from edgek.errors import FieldError
from edgek.sources.applications.parameters import scalars, source
from edgek.sources.applications.parameters.scalars import Scalar
from edgek.util.classes import frozen

SUPPORTED = (
    "use str, int, float, bool, Quantity, Duration, an enum, a Literal, an attrs class, "
    "a dataclass, a class of edgek.manifests, list[X], tuple[X, ...], dict[str, X] or X | None"
)


@frozen
class Single:
    """One value of any of these types. A string comes last, because every text is one."""

    types: tuple[Scalar, ...]
    optional: bool = False


@frozen
class Items:
    """A list, or a tuple. A tuple of fixed length has one shape for each item."""

    shapes: tuple[Shape, ...]
    make: type
    fixed: bool = False
    optional: bool = False

    def item(self, index: int) -> Shape:
        return self.shapes[index if self.fixed else 0]


@frozen
class Entries:
    """A dict with strings as keys."""

    shape: Shape
    optional: bool = False


@frozen
class Parameter:
    """`default` is None if there is none, or if it is computed from the other parameters."""

    attribute: str
    shape: Shape
    required: bool
    default: Callable[[], Any] | None
    secret: bool


@frozen
class Group:
    """An attrs class or a dataclass. The keys are the names that its constructor takes.

    A part is a class of `edgek.manifests`. Its keys are spelled as in a manifest."""

    cls: type
    parameters: dict[str, Parameter]
    optional: bool = False
    is_part: bool = False

    def values_of(self, obj: Any) -> dict[str, Any]:
        """The values of a default. Of a part, only those that its author stated count."""
        if not isinstance(obj, self.cls):
            return {}
        found = {name: getattr(obj, p.attribute) for name, p in self.parameters.items()}
        if not self.is_part:
            return found
        stated = obj._call.keywords  # type: ignore[attr-defined]
        return {k: v for k, v in found.items() if self.parameters[k].attribute in stated}

    def make(self, values: dict[str, Any]) -> Any:
        if self.is_part:
            values = {self.parameters[name].attribute: value for name, value in values.items()}
        return self.cls(**values)


Shape = Single | Items | Entries | Group


class _Unsupported(Exception):
    """The annotation is not a parameter type. The argument, if any, is the remedy."""


def is_group(hint: Any) -> bool:
    return isinstance(hint, type) and (attrs.has(hint) or dataclasses.is_dataclass(hint))


def group(cls: type, errors: list[FieldError], outer: tuple[type, ...] = ()) -> Group:
    """Appends an error for each field that cannot be a parameter."""
    parameters = {}
    for name, attribute, hint, required, default, shown in _fields(cls):
        try:
            shape = _shape(_resolved(cls, attribute, hint), errors, (*outer, cls))
        except _Unsupported as unsupported:
            text = hint if isinstance(hint, str) else inspect.formatannotation(hint)
            message = f"a parameter cannot have the type {text}" if hint else "it has no type"
            remedy = str(unsupported) or SUPPORTED
            path = f"{cls.__name__}.{attribute}"
            errors.append(FieldError(path, message, remedy, *source.place(cls, attribute)))
            continue
        secret = not shown or scalars.looks_secret(name)
        parameters[name] = Parameter(attribute, shape, required, default, secret)
    return Group(cls, parameters)


def _fields(cls: type) -> Iterator[tuple[str, str, Any, bool, Callable[[], Any] | None, bool]]:
    default: Any
    if attrs.has(cls):
        for a in attrs.fields(cls):
            required, default = a.default is attrs.NOTHING, a.default
            if isinstance(default, attrs.Factory):  # type: ignore[arg-type]
                default = None if default.takes_self else default.factory
            else:
                default = None if required else _constant(default)
            if a.init:
                yield a.alias, a.name, a.type, required, default, bool(a.repr)
        return
    for f in dataclasses.fields(cls):
        default = None if f.default_factory is dataclasses.MISSING else f.default_factory
        if f.default is not dataclasses.MISSING:
            default = _constant(f.default)
        if f.init:
            yield f.name, f.name, f.type, default is None, default, f.repr


def _constant(value: Any) -> Callable[[], Any]:
    return lambda: value


def _resolved(cls: type, attribute: str, hint: Any) -> Any:
    """Evaluates one annotation, so that each wrong one gets its own error."""
    owner = next((c for c in cls.__mro__ if attribute in inspect.get_annotations(c)), cls)
    module = getattr(sys.modules.get(owner.__module__), "__dict__", {})
    inner = {name: value for name, value in vars(owner).items() if isinstance(value, type)}
    holder = types.SimpleNamespace(__annotations__={attribute: hint})
    try:
        return get_type_hints(holder, module, inner)[attribute]
    except Exception as error:
        raise _Unsupported(f"{error}; define or import it at the top of the file") from None


def _shape(hint: Any, errors: list[FieldError], outer: tuple[type, ...]) -> Shape:
    def inner(of: Any) -> Shape:
        return _shape(of, errors, outer)

    origin, args = get_origin(hint), get_args(hint)
    if origin in (Union, types.UnionType):
        shapes = [inner(arg) for arg in args if arg is not type(None)]
        return _union(shapes, optional=type(None) in args)
    if origin is Literal:
        return Single((scalars.choice([a for a in args if a is not None]),), None in args)
    if origin is tuple and args and args[-1] is not ...:
        return Items(tuple(map(inner, args)), tuple, fixed=True)
    if origin in (list, tuple, abc.Sequence) and args:
        return Items((inner(args[0]),), list if origin is list else tuple)
    if origin in (dict, abc.Mapping) and len(args) == 2 and args[0] is str:
        return Entries(inner(args[1]))
    if hasattr(hint, "__supertype__"):  # a NewType
        return inner(hint.__supertype__)
    if not isinstance(hint, type):
        raise _Unsupported
    if hint in scalars.BY_TYPE:
        return Single((scalars.BY_TYPE[hint],))
    if issubclass(hint, Enum):
        return Single((scalars.choice(list(hint)),))
    if hint.__module__.startswith("edgek.") and attrs.has(hint):
        return _part(hint.__name__, errors)
    if hint in outer:
        raise _Unsupported("a class of parameters cannot contain itself")
    if is_group(hint):
        return group(hint, errors, outer)
    raise _Unsupported


def _part(name: str, errors: list[FieldError]) -> Group:
    from edgek.manifests._classes import CLASSES, authored_fields

    if name not in CLASSES:
        raise _Unsupported
    parameters = {}
    for field in authored_fields(CLASSES[name]._api_class):
        with suppress(_Unsupported):  # Times and free-form fields cannot be parameters.
            shape = _union([_shape(field.type, errors, ())], optional=field.optional)
            parameters[field.wire] = Parameter(field.name, shape, field.required, None, False)
    return Group(CLASSES[name], parameters, is_part=True)


def _union(shapes: list[Shape], *, optional: bool) -> Shape:
    optional = optional or any(shape.optional for shape in shapes)
    if len(shapes) == 1:
        only: Any = shapes[0]
        result: Shape = attrs.evolve(only, optional=optional)
        return result
    singles = [shape for shape in shapes if isinstance(shape, Single)]
    if len(singles) < len(shapes):
        raise _Unsupported("a union can only join single values, as int | str does")
    found = [scalar for single in singles for scalar in single.types]
    return Single(tuple(sorted(found, key=lambda scalar: scalar is scalars.STRING)), optional)


def expected(shape: Shape) -> str:
    """The type as it follows "expected" in an error."""
    if isinstance(shape, Single):
        return " or ".join(scalar.expected for scalar in shape.types)
    if isinstance(shape, Items):
        return f"a list of {len(shape.shapes)} items" if shape.fixed else "a list"
    return "a mapping"
