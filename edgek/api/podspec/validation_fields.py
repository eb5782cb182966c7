"""Validates fieldRef and resourceFieldRef, in environment variables and in volumes."""

from __future__ import annotations

import re
from collections.abc import Iterable

from edgek.api.container import ObjectFieldSelector, ResourceFieldSelector
from edgek.api.machinery.rules import Findings, qualified_problem
from edgek.api.quantity import Quantity

_AMOUNTS = tuple(
    f"{which}.{name}"
    for which in ("limits", "requests")
    for name in ("cpu", "memory", "ephemeral-storage")
)
_CPU_DIVISORS = ("1", "1m")
_BYTE_DIVISORS = ("1", *(f"1{u}" for u in "kMGTPE"), *(f"1{u}i" for u in "KMGTPE"))
_KEYED = re.compile(r"metadata\.(?:labels|annotations)\['([^']+)'\]")


def own_field(found: Findings, at: str, ref: ObjectFieldSelector, paths: Iterable[str]) -> None:
    """`paths`: what may be referred to, besides one label or annotation."""
    found.one_of(f"{at}.apiVersion", ref.api_version, ("v1",))
    keyed = _KEYED.fullmatch(ref.field_path)
    if keyed is not None:
        found.valid(f"{at}.fieldPath", keyed[1], qualified_problem)
    else:
        allowed = (*paths, "metadata.labels['KEY']", "metadata.annotations['KEY']")
        found.one_of(f"{at}.fieldPath", ref.field_path, allowed)


def resource_field(found: Findings, at: str, ref: ResourceFieldSelector) -> None:
    found.one_of(f"{at}.resource", ref.resource, _AMOUNTS)
    if ref.divisor is not None and ref.divisor.value:
        units = _CPU_DIVISORS if ref.resource.endswith(".cpu") else _BYTE_DIVISORS
        if ref.divisor not in map(Quantity.parse, units):
            value = f"expected one of {', '.join(units)}, got {ref.divisor}"
            found.bad(f"{at}.divisor", value, reason="FieldValueNotSupported")
