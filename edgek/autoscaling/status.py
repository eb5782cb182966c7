"""Builds an autoscaler's conditions. They hold no readings, so they rarely change."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from attrs import evolve

from edgek.api.autoscalers import (
    ABLE_TO_SCALE,
    OVERLOADED,
    SCALING_ACTIVE,
    SCALING_LIMITED,
    failure_facts,
)
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, get_condition, set_condition
from edgek.autoscaling.decision import Decision
from edgek.autoscaling.demand import Demand
from edgek.autoscaling.policy import Policy
from edgek.controllers.runtime.types import Notice

MESSAGE_CHARS_MAX = 500
_NUMBERS = re.compile(r"[0-9][0-9.e+]*")


def able(obstacle: tuple[str, str] | None) -> Condition:
    reason, message = obstacle or ("ReadyForNewScale", "it can set the target's replicas")
    return _condition(ABLE_TO_SCALE, "False" if obstacle else "True", reason, message)


def active(policy: Policy, demands: Sequence[Demand], current: int) -> Condition:
    """Describe the sensors' health."""
    if policy.off_at_zero and not current:
        message = "scaling is off while the target has 0 replicas"
        return _condition(SCALING_ACTIVE, "False", "ScalingDisabled", message)
    named = [(source.name, d) for source, d in zip(policy.sources, demands, strict=True)]
    if failed := [f"sensor {name}: {d.text}" for name, d in named if d.failed]:
        reason = "FailedGetResourceMetric" if policy.off_at_zero else "SensorFailed"
        facts = failure_facts([d.facts for d in demands if d.failed])
        return _condition(SCALING_ACTIVE, "False", reason, "; ".join(failed), **facts)
    for name, d in named:
        if d.partial or d.replicas is None:
            reason = "PartialReading" if d.partial else "NoReading"
            message = d.text if d.lacks_pods else f"sensor {name}: {d.partial or d.text}"
            facts = {**d.facts, "cause": "NoPods" if d.lacks_pods else reason}
            return _condition(SCALING_ACTIVE, "Unknown", reason, message, **facts)
    return _condition(SCALING_ACTIVE, "True", "ValidMetricFound", "every sensor has a reading")


def limited(decision: Decision) -> Condition:
    if decision.limit:
        return _condition(SCALING_LIMITED, "True", decision.limit, decision.text, cause="Limit")
    message = "the desired replicas are within the bounds"
    return _condition(SCALING_LIMITED, "False", "DesiredWithinRange", message)


def overloaded(policy: Policy) -> Condition:
    message = f"maxReplicas is {policy.max_replicas}, and {OVERLOADED}"
    return _condition(SCALING_LIMITED, "True", "TooManyReplicas", message, cause="Overloaded")


def with_conditions(status: Any, conditions: Sequence[Condition], now: float) -> Any:
    """Set the conditions. A failure whose message differs only in its numbers is no change."""
    have = status.conditions
    for new in conditions:
        old = get_condition(have, new.type)
        if old is None or not _same(old, new):
            have = set_condition(have, new, times.from_epoch(now))
    return status if have is status.conditions else evolve(status, conditions=have)


def warnings(about: Object, old: Sequence[Condition], new: Sequence[Condition]) -> list[Notice]:
    """Return an Event for each failure that is new."""
    failures = (c for c in new if c.status == "False" and c.type != SCALING_LIMITED)
    fresh = (c for c in failures if c not in old and c.reason != "ScalingDisabled")
    return [Notice(about, "Warning", c.reason or "", c.message or "") for c in fresh]


def _same(old: Condition, new: Condition) -> bool:
    if (old.status, old.reason) != (new.status, new.reason):
        return False
    if new.facts and not old.facts:  # A release before 2026.12.4 has stored it.
        return False
    if old.message == new.message or new.type != SCALING_ACTIVE:
        return old.message == new.message
    return _NUMBERS.sub("", old.message or "") == _NUMBERS.sub("", new.message or "")


def _condition(type_: str, status: str, reason: str, message: str, **facts: str) -> Condition:
    return Condition(
        type=type_, status=status, reason=reason, message=message[:MESSAGE_CHARS_MAX], facts=facts
    )
