"""What the two kinds of autoscalers have in common."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from edgek.api.kinds.autoscaler import Autoscaler, pauses
from edgek.api.kinds.horizontalpodautoscaler import HorizontalPodAutoscaler
from edgek.api.meta import Condition, ObjectKey, get_condition

AnyAutoscaler = Autoscaler | HorizontalPodAutoscaler
AUTOSCALERS: tuple[type[Any], ...] = (Autoscaler, HorizontalPodAutoscaler)

# The types of their conditions, which are Kubernetes' own.
ABLE_TO_SCALE = "AbleToScale"  # False if the target is missing or cannot be written
SCALING_ACTIVE = "ScalingActive"  # False if a sensor fails, Unknown while a reading is incomplete
SCALING_LIMITED = "ScalingLimited"  # True if a bound or a policy overrules the sensors
OVERLOADED = "the load stays well over its target"  # It ends the message of ScalingLimited.


def is_paused(autoscaler: AnyAutoscaler) -> bool:
    return pauses(autoscaler.metadata.annotations)


def is_overloaded(autoscaler: AnyAutoscaler) -> bool:
    limited = get_condition(autoscaler.status.conditions, SCALING_LIMITED)
    return limited is not None and limited.facts.get("cause") == "Overloaded"


def failure_facts(failures: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Join the facts of the failed sensors for ScalingActive, with keys such as "0.service"."""
    return {
        f"{number}.{name}": value
        for number, facts in enumerate(failures)
        for name, value in {"cause": "Failed", **facts}.items()
    }


def sensor_failures(active: Condition) -> list[dict[str, str]]:
    """Return the facts of each failed sensor."""
    failures: dict[str, dict[str, str]] = {}
    for key, value in active.facts.items():
        number, _, name = key.partition(".")
        failures.setdefault(number, {})[name] = value
    return list(failures.values()) or [{}]  # The first releases stored a failure without facts.


def autoscalers_of(view: Any, workload: ObjectKey) -> tuple[AnyAutoscaler, ...]:
    """Return the autoscalers of the workload, paused or not. `view` has the cache's indexes."""
    found = (a for cls in AUTOSCALERS for a in view.indexed(cls, "target", str(workload)))
    return tuple(a for a in found if a.metadata.deletion_timestamp is None)


def obstacle(autoscaler: AnyAutoscaler, view: Any) -> tuple[str, str] | None:
    """Return the reason and the message if the autoscaler must leave its target alone."""
    key = autoscaler.target_key()
    name, target = f"{key.kind} {key.name}", view.find(key)
    if target is None or target.metadata.deletion_timestamp is not None:
        return "FailedGetScale", f"its target, {name}, does not exist"
    if (owner := target.metadata.controller_ref()) is not None:
        return "FailedGetScale", f"{name} is managed by {owner.kind} {owner.name}; scale that"
    others = [a for a in autoscalers_of(view, key) if a.key != autoscaler.key]
    if others and not autoscaler.is_dry_run():
        other = f"{others[0].KIND} {others[0].metadata.name}"
        return "AmbiguousTarget", f"{other} also scales {name}, so neither acts; delete one of them"
    return None
