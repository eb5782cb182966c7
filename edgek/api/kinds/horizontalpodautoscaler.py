"""HorizontalPodAutoscaler (autoscaling/v2): Kubernetes' autoscaler, for cpu and memory.

Source: k8s.io/kubernetes/pkg/apis/autoscaling (validation, and the defaults of v2).
"""

from __future__ import annotations

from datetime import datetime
from typing import Any

from edgek.api.kind import Kind, fill
from edgek.api.kinds.autoscaler import (
    SENSORS_MAX,
    scaled_target,
    validate_bounds,
    validate_target,
    warnings,
)
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Condition, Object, ObjectKey, always
from edgek.api.quantity import Quantity
from edgek.util.classes import evolve, field, frozen

V1, V1_TARGET = "autoscaling/v1", "targetCPUUtilizationPercentage"
_USE_AUTOSCALER = "use an Autoscaler (edgek.dev/v1), which reads queues, requests and pods' metrics"
_POD_METRIC = (
    "an HPA does not say where pods export a metric; write an Autoscaler (edgek.dev/v1) with "
    "`target: {kind: KIND, name: TARGET}`, the same minReplicas and maxReplicas, and "
    "`sensors: [{metric: {gauge: {name: NAME, port: PORT}, perReplica: AVERAGE_VALUE}}]`, "
    "or `counter` in place of `gauge` for a rate (edgek help sensors)"
)
_WHOLE_PODS = "use the type Resource, which measures whole pods"


@frozen(kw_only=True)
class CrossVersionObjectReference:
    api_version: str | None = None
    kind: str
    name: str


@frozen(kw_only=True)
class MetricTarget:
    type: str  # Utilization, AverageValue
    average_utilization: int | None = None
    average_value: Quantity | None = None

    UNSUPPORTED = {"value": "cpu and memory take averageUtilization or averageValue"}


@frozen(kw_only=True)
class ResourceMetricSource:
    name: str  # cpu, memory
    target: MetricTarget


@frozen(kw_only=True)
class MetricSpec:
    type: str  # Resource
    resource: ResourceMetricSource | None = None

    UNSUPPORTED = {
        "external object": _USE_AUTOSCALER,
        "pods": _POD_METRIC,
        "containerResource": _WHOLE_PODS,
    }


@frozen(kw_only=True)
class HPAScalingPolicy:
    type: str  # Pods, Percent
    value: int
    period_seconds: int


@frozen(kw_only=True)
class HPAScalingRules:
    stabilization_window_seconds: int | None = None
    select_policy: str | None = None  # Max, Min, Disabled
    policies: tuple[HPAScalingPolicy, ...] = ()
    tolerance: Quantity | None = None


@frozen(kw_only=True)
class HorizontalPodAutoscalerBehavior:
    scale_up: HPAScalingRules | None = None
    scale_down: HPAScalingRules | None = None


@frozen(kw_only=True)
class HorizontalPodAutoscalerSpec:
    scale_target_ref: CrossVersionObjectReference | None = None
    min_replicas: int | None = None
    max_replicas: int | None = None
    metrics: tuple[MetricSpec, ...] = ()
    behavior: HorizontalPodAutoscalerBehavior | None = None


@frozen(kw_only=True)
class HorizontalPodAutoscalerStatus:
    observed_generation: int | None = None
    current_replicas: int | None = None
    desired_replicas: int = always(0)
    last_scale_time: datetime | None = None
    conditions: tuple[Condition, ...] = ()

    UNSUPPORTED = {"currentMetrics": "readings are never stored; get and list add the current ones"}


@frozen(kw_only=True)
class HorizontalPodAutoscaler(Object):
    API_VERSION = "autoscaling/v2"
    KIND = "HorizontalPodAutoscaler"
    spec: HorizontalPodAutoscalerSpec = field(factory=HorizontalPodAutoscalerSpec)
    status: HorizontalPodAutoscalerStatus = field(factory=HorizontalPodAutoscalerStatus)

    def target_key(self) -> ObjectKey:
        target = self.spec.scale_target_ref or CrossVersionObjectReference(kind="", name="")
        return ObjectKey(target.kind, self.metadata.namespace or "", target.name)

    def is_dry_run(self) -> bool:
        return False


def with_defaults(
    behavior: HorizontalPodAutoscalerBehavior | None,
) -> tuple[HPAScalingRules, HPAScalingRules]:
    """Return the rules for scaling up and down, with Kubernetes' defaults."""
    behavior = behavior or HorizontalPodAutoscalerBehavior()
    four = HPAScalingPolicy(type="Pods", value=4, period_seconds=15)
    double = HPAScalingPolicy(type="Percent", value=100, period_seconds=15)
    up = fill(behavior.scale_up or HPAScalingRules(), select_policy="Max")
    up = fill(evolve(up, policies=up.policies or (four, double)), stabilization_window_seconds=0)
    down = fill(behavior.scale_down or HPAScalingRules(), select_policy="Max")
    return up, evolve(down, policies=down.policies or (double,))


def from_v1(doc: dict[str, Any]) -> dict[str, Any]:
    """A v1 document that uses fields of v2 is left as it is, and is refused for its version."""
    spec = doc.get("spec")
    if doc.get("apiVersion") != V1 or not isinstance(spec, dict):
        return doc
    if "metrics" in spec or "behavior" in spec:
        return doc
    spec = dict(spec)
    if (percent := spec.pop(V1_TARGET, None)) is not None:
        target = {"type": "Utilization", "averageUtilization": percent}
        spec["metrics"] = [{"type": "Resource", "resource": {"name": "cpu", "target": target}}]
    return {**doc, "apiVersion": HorizontalPodAutoscaler.API_VERSION, "spec": spec}


def _default(hpa: HorizontalPodAutoscaler) -> HorizontalPodAutoscaler:
    spec = fill(hpa.spec, min_replicas=1)
    if not spec.metrics:
        target = MetricTarget(type="Utilization", average_utilization=80)
        cpu = ResourceMetricSource(name="cpu", target=target)
        spec = evolve(spec, metrics=(MetricSpec(type="Resource", resource=cpu),))
    if spec.behavior is not None:
        up, down = with_defaults(spec.behavior)
        spec = evolve(spec, behavior=HorizontalPodAutoscalerBehavior(scale_up=up, scale_down=down))
    return evolve(hpa, spec=spec)


def _validate(found: Findings, hpa: HorizontalPodAutoscaler) -> None:
    spec = hpa.spec
    validate_target(found, "spec.scaleTargetRef", spec.scale_target_ref)
    validate_bounds(found, spec)
    if spec.min_replicas == 0:
        hint = "an Autoscaler (edgek.dev/v1) can scale to zero"
        found.bad("spec.minReplicas", "expected a number of at least 1, got 0", hint)
    if len(spec.metrics) > SENSORS_MAX:
        found.bad("spec.metrics", f"expected at most {SENSORS_MAX}, got {len(spec.metrics)}")
    for n, metric in enumerate(spec.metrics):
        _metric(found, f"spec.metrics[{n}]", metric)
    up, down = with_defaults(spec.behavior)
    _rules(found, "spec.behavior.scaleUp", up)
    _rules(found, "spec.behavior.scaleDown", down)


def _metric(found: Findings, path: str, metric: MetricSpec) -> None:
    refused = dict.fromkeys(("External", "Object"), _USE_AUTOSCALER)
    refused |= {"Pods": _POD_METRIC, "ContainerResource": _WHOLE_PODS}
    found.one_of(f"{path}.type", metric.type, ("Resource",), refused)
    if metric.resource is None:
        if metric.type == "Resource":
            found.missing(f"{path}.resource")
        return
    found.one_of(f"{path}.resource.name", metric.resource.name, ("cpu", "memory"))
    path, target = f"{path}.resource.target", metric.resource.target
    found.one_of(f"{path}.type", target.type, ("Utilization", "AverageValue"))
    utilization, value = target.average_utilization, target.average_value
    found.exactly_one(path, averageUtilization=utilization, averageValue=value)
    found.at_least(f"{path}.averageUtilization", utilization, 1)
    if value is not None and value.value <= 0:
        found.bad(f"{path}.averageValue", f"expected more than 0, got {value}")


def _rules(found: Findings, path: str, rules: HPAScalingRules) -> None:
    window_s = rules.stabilization_window_seconds
    found.at_least(f"{path}.stabilizationWindowSeconds", window_s, 0, 3600)
    found.one_of(f"{path}.selectPolicy", rules.select_policy, ("Max", "Min", "Disabled"))
    if rules.tolerance is not None and rules.tolerance.value < 0:
        found.bad(f"{path}.tolerance", f"expected at least 0, got {rules.tolerance}")
    for n, policy in enumerate(rules.policies):
        found.one_of(f"{path}.policies[{n}].type", policy.type, ("Pods", "Percent"))
        found.at_least(f"{path}.policies[{n}].value", policy.value, 1)
        found.at_least(f"{path}.policies[{n}].periodSeconds", policy.period_seconds, 1, 1800)


KIND = Kind(
    HorizontalPodAutoscaler,
    short=("hpa",),
    categories=("all",),
    upgrade=from_v1,
    default=_default,
    validate=_validate,
    warnings=warnings,
    indexes={"target": scaled_target},
)
