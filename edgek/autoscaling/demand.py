"""Turns one sensor's reading into the number of replicas that it asks for."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence

from edgek.api.pod import Pod
from edgek.autoscaling import latency
from edgek.autoscaling.policy import Policy, Rules, SensorSource
from edgek.util.classes import evolve, field, frozen
from edgek.util.humanize import binary_size

STALE_S = 10.0  # An older reading is not used.
ENORMOUS = 1e9  # A reading that is this many times its target is a fault, and not load.
ROUNDING = 1e-9  # In floating point, 0.3 / 0.1 is not exactly 3.


@frozen
class Sample:
    """The outcome of a sensor's last read. Without a value or an error, it has none yet."""

    at: float
    value: float | None = None
    error: str = ""
    partial: str = ""
    pods: int | None = None
    rate: float = 0.0  # requests per second, beside a latency
    facts: Mapping[str, str] = field(factory=dict)  # of `error` or `partial`


@frozen
class Demand:
    replicas: int | None  # None if there is no usable reading
    text: str  # the arithmetic, or why there is none
    value: float | None = None
    failed: bool = False
    partial: str = ""
    utilization: int | None = None  # the measured percentage of the pods' requests
    pods: int = 0  # the number of pods that the value is summed over
    memory: latency.Memory | None = None  # what the next call needs
    target: float | None = None  # what the value was compared with
    lacks_pods: bool = False  # There is no reading because no pod is ready.
    facts: Mapping[str, str] = field(factory=dict)  # of the failure, or of `partial`


def demand(
    policy: Policy,
    source: SensorSource,
    sample: Sample,
    current: int,
    ready: Sequence[Pod],
    last: Demand | None,
    now: float,
) -> Demand:
    """`current` is the target's replicas, which includes the pods that are still starting."""
    memory, value = last.memory if last else None, sample.value
    if source.of_pods and not ready:
        return Demand(None if current else 0, "no pod is ready", memory=memory, lacks_pods=True)
    pods = len(ready) if sample.pods is None else sample.pods
    requested = _mean_request(source.name, ready) if source.utilization else 0.0
    target = requested * source.utilization / 100 if source.utilization else source.target
    if problem := _problem(source, sample, target, now):
        facts = sample.facts
        if source.module == "ingress" and not sample.error and now - sample.at > STALE_S:
            facts = {"ingress": source.spec.ingress}
        return Demand(None, problem, failed=True, memory=memory, facts=facts)
    if value is None:
        return Demand(None, "it has no reading yet", memory=memory)
    made = Demand(
        None, "", value, partial=sample.partial, pods=pods, target=target, facts=sample.facts
    )
    shown = amount(value, source.unit)
    if source.rate_spec is not None:
        seen = latency.Observation(value / target, value, sample.rate, current, len(ready))
        replicas, why, memory = latency.replicas(seen, memory, now)
        text = f"{shown} (target {amount(target, source.unit)}) at {sample.rate:.3g} requests/s"
        return evolve(made, replicas=replicas, text=f"{text}: {why}", memory=memory)
    exact = value / target
    text = f"{shown} / {amount(target, source.unit, bare=True)} per replica"
    if source.utilization:
        text += f" ({source.utilization}% of the request)"
        made = evolve(made, utilization=int(100 * value / requested / max(pods, 1)))
    text += f" = {exact:.2f}".rstrip("0").rstrip(".")
    if source.of_pods and exact < current and pods < current:
        exact = min(current, exact + current - pods)
        text += f", plus {current - pods} not yet measured"
    replicas = math.ceil(exact - ROUNDING)
    if replicas != current and _tolerated(exact, current, policy):
        replicas, text = current, f"{text}, within the tolerance"
    return evolve(made, replicas=replicas, text=shown if source.module == "schedule" else text)


def amount(value: float, unit: str, *, bare: bool = False) -> str:
    if unit == "bytes":
        return binary_size(int(value))
    if unit == "cores":
        return f"{value * 1000:.0f}m"
    if unit == "seconds":
        return f"{value * 1000:.3g}ms" if value < 0.9995 else f"{value:.3g}s"
    number = f"{value:.0f}" if value >= 1000 else f"{value:.4g}"
    return number if bare else f"{number} {unit}".rstrip()


def _problem(source: SensorSource, sample: Sample, target: float, now: float) -> str:
    value = sample.value
    if source.utilization and not target:
        return f"utilization needs a {source.name} request on every container of the pods"
    if sample.error:
        return sample.error
    if now - sample.at > STALE_S:
        return f"it has had no reading for more than {STALE_S:g}s"
    if value is None:
        return ""
    if math.isnan(value) or not math.isfinite(sample.rate):
        return "its reading is not a number"
    if value < 0:
        return f"its reading is negative ({value:.3g})"
    return f"its reading is too large to be true ({value:.3g})" if value > target * ENORMOUS else ""


def _mean_request(resource: str, pods: Sequence[Pod]) -> float:
    """Return the pods' mean request, or 0 if a container that keeps running has none."""
    total = 0.0
    for pod in pods:
        sidecars = (c for c in pod.spec.init_containers if c.restart_policy == "Always")
        for container in (*pod.spec.containers, *sidecars):
            given = container.resources
            request = given.requests.get(resource) or given.limits.get(resource)
            if request is None:
                return 0.0
            total += float(request.value)
    return total / len(pods)


def _tolerated(exact: float, current: int, policy: Policy) -> bool:
    rules: Rules = policy.up if exact > current else policy.down
    band = min(rules.tolerance * current, rules.tolerance_replicas_max)
    return band > 0 and abs(exact - current) <= band + ROUNDING
