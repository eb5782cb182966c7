"""Computes a pod's quality of service class.

Source: Kubernetes' pkg/apis/core/v1/helper/qos.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.container import ResourceRequirements
from edgek.api.quantity import Resources

_COUNTED = ("cpu", "memory")


def qos_of(every: Iterable[ResourceRequirements]) -> str:
    """Return Guaranteed, Burstable or BestEffort for the resources of a pod's init and app
    containers. Only non-zero cpu and memory amounts count."""
    amounts = [(_counts(r.limits), _counts(r.requests)) for r in every]
    if not any(limits or requests for limits, requests in amounts):
        return "BestEffort"
    for limits, requests in amounts:
        if len(limits) < len(_COUNTED) or any(requests.get(n, v) != v for n, v in limits.items()):
            return "Burstable"
    return "Guaranteed"


def _counts(amounts: Resources) -> Resources:
    return {name: v for name, v in amounts.items() if name in _COUNTED and v.value}
