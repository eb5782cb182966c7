"""Fills in the defaults of an object of any kind.

Defaults are applied once, on admission, so that every reader sees the same explicit object.
"""

from __future__ import annotations

from typing import Any, cast

from attrs import evolve

from edgek.api.meta import Object
from edgek.api.registry import KINDS


def default(obj: Object, *, replicas: bool = True) -> Object:
    """Returns the object with its defaults. With `replicas=False`, an unset spec.replicas stays
    unset, so that an apply which does not mention it keeps the current scale."""
    kind = KINDS.of(type(obj))
    filled: Any = kind.default(obj) if kind.default else obj
    if replicas and kind.scale and filled.spec.replicas is None:
        filled = evolve(filled, spec=evolve(filled.spec, replicas=1))
    return cast("Object", filled)
