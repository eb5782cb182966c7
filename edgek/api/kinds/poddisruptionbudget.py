"""PodDisruptionBudget (policy/v1): limits how many selected pods may be evicted at once.

Source: k8s.io/kubernetes/pkg/apis/policy/validation.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import datetime

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, selector, show
from edgek.api.meta import Condition, IntOrString, LabelSelector, Object, always
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class PodDisruptionBudgetSpec:
    min_available: IntOrString | None = None
    max_unavailable: IntOrString | None = None
    selector: LabelSelector | None = field(default=None, metadata={"patch": "replace"})
    unhealthy_pod_eviction_policy: str | None = None  # IfHealthyBudget, AlwaysAllow


@frozen(kw_only=True)
class PodDisruptionBudgetStatus:
    observed_generation: int | None = None
    # It maps each pod's name to its eviction time.
    disrupted_pods: Mapping[str, datetime] = field(factory=dict)
    disruptions_allowed: int = always(0)
    current_healthy: int = always(0)
    desired_healthy: int = always(0)
    expected_pods: int = always(0)
    conditions: tuple[Condition, ...] = ()


@frozen(kw_only=True)
class PodDisruptionBudget(Object):
    API_VERSION = "policy/v1"
    KIND = "PodDisruptionBudget"
    spec: PodDisruptionBudgetSpec = field(factory=PodDisruptionBudgetSpec)
    status: PodDisruptionBudgetStatus = field(factory=PodDisruptionBudgetStatus)


def _validate(found: Findings, pdb: PodDisruptionBudget) -> None:
    spec = pdb.spec
    if spec.min_available is not None and spec.max_unavailable is not None:
        found.bad("spec.maxUnavailable", "expected only one of minAvailable and maxUnavailable")
    elif spec.min_available is None and spec.max_unavailable is None:
        found.missing("spec.minAvailable", "one of minAvailable and maxUnavailable is required")
    _count_or_percent(found, "spec.minAvailable", spec.min_available)
    _count_or_percent(found, "spec.maxUnavailable", spec.max_unavailable)
    selector(found, "spec.selector", spec.selector)
    found.one_of(
        "spec.unhealthyPodEvictionPolicy",
        spec.unhealthy_pod_eviction_policy,
        ("IfHealthyBudget", "AlwaysAllow"),
    )


def _count_or_percent(found: Findings, at: str, value: IntOrString | None) -> None:
    if isinstance(value, int):
        found.at_least(at, value, 0)
    elif value is not None and (
        re.fullmatch(r"[0-9]{1,3}%", value, re.ASCII) is None or int(value[:-1]) > 100
    ):
        found.bad(at, f"expected a number or a percentage from 0% to 100%, got {show(value)}")


KIND = Kind(
    PodDisruptionBudget,
    short=("pdb",),
    validate=_validate,
)
