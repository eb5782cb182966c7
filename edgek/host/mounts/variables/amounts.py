"""Resolves `resourceFieldRef` to a container's limit or request as a whole number of units.

An unset limit is the node's allocatable amount, and an unset request is 0.

Source: k8s.io/kubernetes/pkg/api/v1/resource/helpers.go, pkg/kubelet/kubelet_resources.go.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from fractions import Fraction

from edgek.api.container import Container, ResourceFieldSelector
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.errors import ConfigError


def resolve_amount(
    pod: Pod, own: Container | None, ref: ResourceFieldSelector, allocatable: Mapping[str, Quantity]
) -> str:
    """Return the amount divided by the divisor, rounded up. `own` is used if the reference names no
    container. Raises ConfigError if the named container does not exist."""
    which, _, name = ref.resource.partition(".")
    container = _named(pod, ref.container_name) if ref.container_name else own
    if container is None:
        raise ConfigError(f"resolve resourceFieldRef: container {ref.container_name!r} not found")
    amounts = container.resources.limits if which == "limits" else container.resources.requests
    amount = amounts.get(name)
    if which == "limits" and (amount is None or not amount.value):
        amount = allocatable.get(name)
    if amount is None:
        return "0"
    unit = ref.divisor.value if ref.divisor is not None else 0
    return str(math.ceil(Fraction(amount.value) / Fraction(unit or 1)))


def _named(pod: Pod, name: str) -> Container | None:
    every = (*pod.spec.containers, *pod.spec.init_containers)
    return next((c for c in every if c.name == name), None)
