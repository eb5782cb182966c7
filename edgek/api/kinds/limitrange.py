"""LimitRange (v1): defaults and bounds for each container, pod and claim of a namespace.

The rules are those of k8s.io/kubernetes/pkg/apis/core/validation.
"""

from __future__ import annotations

from itertools import combinations

from edgek.api.kind import Kind
from edgek.api.kinds.resourcequota import CONTAINER_RESOURCES, check_resources
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object
from edgek.api.quantity import Resources
from edgek.util.classes import evolve, field, frozen

DEFAULTED = "kubernetes.io/limit-ranger"  # an annotation that lists the defaults which a pod got


@frozen(kw_only=True)
class LimitRangeItem:
    type: str  # Container, Pod, PersistentVolumeClaim
    max: Resources = field(factory=dict)
    min: Resources = field(factory=dict)
    default: Resources = field(factory=dict)
    default_request: Resources = field(factory=dict)
    max_limit_request_ratio: Resources = field(factory=dict)


@frozen(kw_only=True)
class LimitRangeSpec:
    limits: tuple[LimitRangeItem, ...] = ()


@frozen(kw_only=True)
class LimitRange(Object):
    KIND = "LimitRange"
    spec: LimitRangeSpec = field(factory=LimitRangeSpec)


def _default_item(item: LimitRangeItem) -> LimitRangeItem:
    if item.type != "Container":
        return item
    limits = {**item.max, **item.default}
    return evolve(
        item, default=limits, default_request={**item.min, **limits, **item.default_request}
    )


def _default(it: LimitRange) -> LimitRange:
    return evolve(it, spec=LimitRangeSpec(limits=tuple(map(_default_item, it.spec.limits))))


def _validate(found: Findings, it: LimitRange) -> None:
    items = it.spec.limits
    found.unique(((f"spec.limits[{n}].type", item.type) for n, item in enumerate(items)), "type")
    for n, item in enumerate(items):
        _validate_item(found, f"spec.limits[{n}]", item)


def _validate_item(found: Findings, at: str, item: LimitRangeItem) -> None:
    found.one_of(f"{at}.type", item.type, ("Container", "Pod", "PersistentVolumeClaim"))
    is_claim = item.type == "PersistentVolumeClaim"
    ascending = {
        "min": item.min,
        "defaultRequest": item.default_request,
        "default": item.default,
        "max": item.max,
    }
    known = ("storage",) if is_claim else CONTAINER_RESOURCES
    ratios = {"maxLimitRequestRatio": item.max_limit_request_ratio}
    for part, amounts in (ascending | ratios).items():
        check_resources(found, f"{at}.{part}", amounts, known)
        if item.type == "Pod" and part.startswith("default") and amounts:
            found.forbidden(f"{at}.{part}", "the type Pod has no defaults", "use Container")
    if is_claim and "storage" not in (*item.min, *item.max):
        found.missing(f"{at}.max", "a min or max of storage is required")
    for (part, low), (other, high) in combinations(ascending.items(), 2):
        for name in (name for name in low if name in high and low[name] > high[name]):
            message = f"expected at most {other} ({high[name]}), got {low[name]}"
            found.bad(f"{at}.{part}[{name}]", message)
    for name, ratio in item.max_limit_request_ratio.items():
        path = f"{at}.maxLimitRequestRatio[{name}]"
        least, most = item.min.get(name), item.max.get(name)
        if ratio.value < 1:
            found.bad(path, f"expected at least 1, got {ratio}")
        elif least and most and ratio.value * least.value > most.value:
            found.bad(path, f"expected at most max divided by min, got {ratio}")


KIND = Kind(
    LimitRange,
    short=("limits",),
    default=_default,
    validate=_validate,
)
