"""attrs' `frozen`, with `__eq__`, `__hash__` and `__repr__` generated at their first call.

An agent defines a thousand classes, and compares, hashes or prints few of them. Compiling all
three methods for each took a quarter of its imports' time, and 4 MB. attrs still writes them, for
a class with the same fields, so they behave as usual and are as fast.

The other names are attrs' own, so that a module needs one import.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import attrs
from attrs import Factory, asdict, astuple, define, evolve, field, fields_dict

__all__ = ["Factory", "asdict", "astuple", "define", "evolve", "field", "fields_dict", "frozen"]

_OPTIONS = {
    "__eq__": {"eq": True, "repr": False},
    "__hash__": {"eq": False, "repr": False, "unsafe_hash": True},
    "__repr__": {"eq": False, "repr": True},
}
_DEFERRED: set[type] = set()


def _at_first_call(name: str) -> Callable[..., Any]:
    def method(self: object, *other: object) -> Any:
        cls = next(base for base in type(self).__mro__ if base in _DEFERRED)
        if vars(cls)[name] is method:
            fields = {
                f.name: field(eq=f.eq_key or f.eq, hash=f.hash, repr=f.repr, init=False)
                for f in attrs.fields(cls)
            }
            options: dict[str, Any] = {"order": False, **_OPTIONS[name]}
            setattr(cls, name, vars(attrs.make_class(cls.__name__, fields, **options))[name])
        return vars(cls)[name](self, *other)

    return method


_METHODS = {name: _at_first_call(name) for name in _OPTIONS}  # One set for each class takes 1 MB.

if TYPE_CHECKING:
    from attrs import frozen
else:

    def frozen(cls: type | None = None, **options: bool) -> Any:
        if cls is None:
            return partial(frozen, **options)
        has_own = vars(cls).keys() & _OPTIONS.keys() or issubclass(cls, BaseException)
        if has_own or options.keys() - {"kw_only", "slots"}:
            return attrs.frozen(cls, **options)
        cls = attrs.frozen(cls, eq=False, repr=False, **options)
        _DEFERRED.add(cls)
        for name, method in _METHODS.items():
            setattr(cls, name, method)
        return cls
