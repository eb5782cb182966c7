"""Translates both kinds of autoscalers into one form, which is all that the loop knows."""

from __future__ import annotations

import math
from typing import Any

from edgek.api.autoscalers import AnyAutoscaler
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.kinds.horizontalpodautoscaler import (
    HorizontalPodAutoscaler,
    HPAScalingPolicy,
    HPAScalingRules,
    with_defaults,
)
from edgek.api.quantity import Quantity
from edgek.api.sensors import RequestRateSensor, ResourceSensor, Sensor
from edgek.util.classes import frozen

STABILIZATION_S = 60.0
HPA_STABILIZATION_S = 300  # as in Kubernetes
TOLERANCE = 0.1
# An Autoscaler tolerates at most this excess, so that a whole number of replicas is met exactly.
EXCESS_REPLICAS_MAX = 0.5


@frozen
class SensorSource:
    """A sensor: where its readings come from, and what they are compared with."""

    name: str  # such as "queueDepth (redis jobs)"
    module: str  # in `edgek.autoscaling.sensors`
    spec: Any  # for the module's `reader`
    unit: str
    target: float = 1.0  # the amount per replica, or for latency the seconds to stay below
    utilization: int | None = None  # replaces `target` with a percentage of the pods' requests
    of_pods: bool = False  # It measures the target's pods, so it needs one that is ready.
    rate_spec: RequestRateSensor | None = None  # Latency is judged together with the request rate.


@frozen
class Rules:
    """The rules for one direction."""

    window_s: float = 0.0
    tolerance: float = 0.0  # as a share of the current replicas
    tolerance_replicas_max: float = math.inf
    limits: tuple[HPAScalingPolicy, ...] = ()
    select: str | None = None  # Max, Min, Disabled


@frozen
class Policy:
    min_replicas: int
    max_replicas: int
    sources: tuple[SensorSource, ...]
    up: Rules
    down: Rules
    off_at_zero: bool = False  # In Kubernetes, scaling the target to zero turns autoscaling off.


def policy_of(autoscaler: AnyAutoscaler) -> Policy:
    if isinstance(autoscaler, Autoscaler):
        return _of_autoscaler(autoscaler)
    return _of_hpa(autoscaler)


def _of_autoscaler(autoscaler: Autoscaler) -> Policy:
    spec = autoscaler.spec
    window = spec.scale_down.stabilization if spec.scale_down else None
    return Policy(
        1 if spec.min_replicas is None else spec.min_replicas,
        spec.max_replicas or 1,
        tuple(_source(sensor) for sensor in spec.sensors),
        up=Rules(tolerance=TOLERANCE, tolerance_replicas_max=EXCESS_REPLICAS_MAX),
        down=Rules(STABILIZATION_S if window is None else window.seconds),
    )


def _of_hpa(hpa: HorizontalPodAutoscaler) -> Policy:
    spec = hpa.spec
    sources = tuple(
        _resource(r.name, r.target.average_utilization, r.target.average_value)
        for r in (metric.resource for metric in spec.metrics)
        if r is not None
    )
    up, down = map(_rules, with_defaults(spec.behavior))
    return Policy(spec.min_replicas or 1, spec.max_replicas or 1, sources, up, down, True)


def _rules(rules: HPAScalingRules) -> Rules:
    window_s = rules.stabilization_window_seconds
    return Rules(
        HPA_STABILIZATION_S if window_s is None else window_s,
        TOLERANCE if rules.tolerance is None else float(rules.tolerance.value),
        limits=rules.policies,
        select=rules.select_policy,
    )


def _source(sensor: Sensor) -> SensorSource:
    if queue := sensor.queue_depth:
        per_replica = float(queue.per_replica.value)
        for module, spec, what in (
            ("redis", queue.redis, queue.redis and (queue.redis.list or queue.redis.stream)),
            ("rabbitmq", queue.rabbitmq, queue.rabbitmq and queue.rabbitmq.queue),
            ("nats", queue.nats, queue.nats and queue.nats.stream),
            ("http_json", queue.http, queue.http and queue.http.field),
        ):
            if spec is not None:
                name = f"queueDepth ({module.removesuffix('_json')} {what})"
                return SensorSource(name, module, spec, "items", per_replica)
    if open_ := sensor.open_connections:
        name = f"openConnections (service {open_.service})"
        return SensorSource(
            name, "connections", open_, "connections", float(open_.per_replica.value)
        )
    if requests := sensor.request_rate or sensor.response_latency:
        ingress, histogram = requests.ingress, requests.histogram
        module = "histogram" if histogram else "ingress"
        where, of_pods = f"({module} {histogram.name if histogram else ingress})", bool(histogram)
        if isinstance(requests, RequestRateSensor):
            name, per_replica = f"requestRate {where}", float(requests.per_replica.value)
            return SensorSource(name, module, requests, "requests/s", per_replica, of_pods=of_pods)
        one = Quantity.parse("1")
        rate = RequestRateSensor(ingress=ingress, histogram=histogram, per_replica=one)
        name, below_s = f"responseLatency {where}", requests.below.seconds
        return SensorSource(
            name, module, requests, "seconds", below_s, of_pods=of_pods, rate_spec=rate
        )
    if (metric := sensor.metric) and (series := metric.gauge or metric.counter):
        name, unit = f"metric ({series.name})", "" if metric.gauge else "per second"
        return SensorSource(
            name, "metric", metric, unit, float(metric.per_replica.value), of_pods=True
        )
    resource: ResourceSensor | None = sensor.cpu or sensor.memory
    if resource is not None:
        name = "cpu" if sensor.cpu else "memory"
        return _resource(name, resource.utilization, resource.per_replica)
    if schedule := sensor.schedule:
        return SensorSource(f"schedule ({schedule.start})", "schedule", schedule, "replicas")
    return SensorSource("a sensor of a newer edgek", "", None, "")


def _resource(name: str, utilization: int | None, amount: Quantity | None) -> SensorSource:
    unit, target = "cores" if name == "cpu" else "bytes", float(amount.value) if amount else 1.0
    return SensorSource(name, "resources", name, unit, target, utilization, of_pods=True)
