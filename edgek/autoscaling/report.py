"""Describes a running loop as JSON data, which `edgek why` and `edgek loops` show."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Any, NamedTuple

from edgek.api.autoscalers import AnyAutoscaler, is_paused
from edgek.autoscaling.decision import Decision
from edgek.autoscaling.demand import Demand, amount
from edgek.autoscaling.policy import Policy, SensorSource

STEP_S = 5
POINTS = 60


class Point(NamedTuple):
    """The highest values of one step."""

    step: int
    replicas: int
    values: tuple[float | None, ...]


def record(series: deque[Point], wall: float, replicas: int, demands: Sequence[Demand]) -> None:
    step, values = int(wall // STEP_S), tuple(d.value for d in demands)
    if series and series[-1].step == step:
        last = series.pop()
        pairs = zip(last.values, values, strict=True)
        values = tuple(new if old is None else max(old, new or 0) for old, new in pairs)
        replicas = max(replicas, last.replicas)
    series.append(Point(step, replicas, values))


def document(
    autoscaler: AnyAutoscaler,
    node: str,
    policy: Policy,
    demands: Sequence[Demand],
    decision: Decision | None,
    current: int | None,
    ready: int,
    action: dict[str, Any] | None,
    series: Sequence[Point],
) -> dict[str, Any]:
    """Return one of the `items` of the API's list of loops, whose keys scripts rely on.

    `askedReplicas` is what the sensors ask for, `desiredReplicas` the decision, and `reason` why
    they differ. `lastAction` has `time`, `from`, `to` and `message`. A series begins with its
    oldest value. A sensor's `target` is its goal as a number in its `unit`, or null, and
    `targetIsPerReplica` says whether that goal applies to each replica.
    """
    key, target = autoscaler.key, autoscaler.target_key()
    known = demands or [Demand(None, "it is not being read")] * len(policy.sources)
    return {
        **key._asdict(),
        "node": node,
        "target": {"kind": target.kind, "name": target.name},
        "dryRun": autoscaler.is_dry_run(),
        "paused": is_paused(autoscaler),
        "minReplicas": policy.min_replicas,
        "maxReplicas": policy.max_replicas,
        "replicas": current,
        "readyReplicas": ready,
        "askedReplicas": decision.asked if decision else None,
        "desiredReplicas": decision.replicas if decision else None,
        "reason": decision.text if decision else "",
        "sensors": [
            _sensor(source, demand, [point.values[n] for point in series])
            for n, (source, demand) in enumerate(zip(policy.sources, known, strict=True))
        ],
        "lastAction": action,
        "stepSeconds": STEP_S,
        "series": [point.replicas for point in series],
    }


def _sensor(source: SensorSource, demand: Demand, series: list[float | None]) -> dict[str, Any]:
    unit, highest = source.unit, max((v for v in series if v is not None), default=None)
    goal = f"{amount(source.target, unit)} per replica"
    target: float | None = source.target
    if source.utilization:
        goal, target = f"{source.utilization}% of the request", demand.target
    elif source.rate_spec:
        goal = f"below {amount(source.target, unit)}"
    elif source.module == "schedule":
        goal, target = f"{source.spec.replicas} replicas until {source.spec.end}", None
    return {
        "name": source.name,
        "goal": goal,
        "target": target,
        "targetIsPerReplica": source.rate_spec is None,
        "value": demand.value,
        "unit": unit,
        "reading": None if demand.value is None else amount(demand.value, unit),
        "utilization": demand.utilization,
        "pods": demand.pods if source.of_pods else None,
        "asks": demand.replicas,
        "explanation": demand.text,
        "failed": demand.failed,
        "partial": demand.partial,
        "highest": None if highest is None else amount(highest, unit),
        "series": series,
    }
