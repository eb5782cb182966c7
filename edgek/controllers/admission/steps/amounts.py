"""Adds up quantities, and spells the results as Kubernetes does."""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity, Resources

ZERO = Quantity.parse("0")


def spelled(value: Decimal, like: Quantity = ZERO) -> Quantity:
    """Return the value with a suffix of the same family, binary or decimal, as that of `like`."""
    return Quantity(Quantity(like.text, value).canonical(), value)


def canonical(amount: Quantity) -> Quantity:
    return spelled(amount.value, amount)


def added(total: Resources, more: Resources, sign: int = 1) -> dict[str, Quantity]:
    """Return `total` plus `more`, or with a `sign` of -1 their difference."""
    out = dict(total)
    for name, amount in more.items():
        have = out.get(name, ZERO)
        out[name] = spelled(have.value + sign * amount.value, have if have.value else amount)
    return out


def limits(container: Container) -> Resources:
    return container.resources.limits


def of_pod(pod: Pod, of_container: Callable[[Container], Resources]) -> Resources:
    """The most that the pod needs at one time, by the rule of `scheduling.demand`."""
    sidecars: Resources = {}
    stages = []
    for container in pod.spec.init_containers:
        stages.append(added(sidecars, of_container(container)))
        if container.is_sidecar:
            sidecars = stages[-1]
    peak = dict(sidecars)
    for container in pod.spec.containers:
        peak = added(peak, of_container(container))
    for stage in stages:
        peak |= {name: max(peak.get(name, ZERO), amount) for name, amount in stage.items()}
    return peak
