"""Autoscaler (edgek.dev/v1): sets a workload's replicas from the readings of typed sensors."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any

from edgek.api.document import Document
from edgek.api.duration import Duration
from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Condition, Object, ObjectKey, always
from edgek.api.podspec.replicated import REPLICAS_MAX
from edgek.api.sensors import Sensor
from edgek.api.workload import scalable
from edgek.util.classes import field, frozen

SENSORS_MAX = 16
STABILIZATION_MS_MAX = 24 * 3_600_000
PAUSED = "autoscaling.keda.sh/paused"  # KEDA's annotation, which means the same here


@frozen(kw_only=True)
class AutoscalerTarget:
    """The workload whose replicas are set. It is in the Autoscaler's namespace."""

    kind: str  # Deployment, ReplicaSet, StatefulSet or ReplicationController.
    name: str  # The name of the workload.


@frozen(kw_only=True)
class ScaleDown:
    """How replicas are removed. They are always added at once."""

    # How long fewer replicas must have been enough. The default is 60s.
    stabilization: Duration | None = None


@frozen(kw_only=True)
class AutoscalerSpec:
    """The target, the bounds and the sensors."""

    target: AutoscalerTarget | None = None
    min_replicas: int | None = None  # The default is 1. With 0, a connection wakes the workload.
    max_replicas: int | None = None  # The most replicas that it sets. Required.
    sensors: tuple[Sensor, ...] = ()  # The sensor that asks for most replicas wins.
    scale_down: ScaleDown | None = None
    dry_run: bool | None = None  # If true, it only reports what it would do.


@frozen(kw_only=True)
class AutoscalerStatus:
    """The last decision and the sensors' health. `edgek why` shows the readings."""

    observed_generation: int | None = None  # The generation that the decision is based on.
    current_replicas: int | None = None  # The target's replicas.
    desired_replicas: int = always(0)  # The replicas that it set, or in a dry run would set.
    last_scale_time: datetime | None = None  # When it last changed the replicas.
    conditions: tuple[Condition, ...] = ()  # AbleToScale, ScalingActive and ScalingLimited.


@frozen(kw_only=True)
class Autoscaler(Object):
    """Sets a workload's replicas from the readings of its sensors."""

    API_VERSION = "edgek.dev/v1"
    KIND = "Autoscaler"
    spec: AutoscalerSpec = field(factory=AutoscalerSpec)
    status: AutoscalerStatus = field(factory=AutoscalerStatus)

    def target_key(self) -> ObjectKey:
        target = self.spec.target or AutoscalerTarget(kind="", name="")
        return ObjectKey(target.kind, self.metadata.namespace or "", target.name)

    def is_dry_run(self) -> bool:
        return bool(self.spec.dry_run)


def validate_target(found: Findings, path: str, target: Any) -> None:
    if target is None:
        found.missing(path)
        return
    found.one_of(f"{path}.kind", target.kind, tuple(scalable()))
    found.valid(f"{path}.name", target.name, subdomain_problem)


def validate_bounds(found: Findings, spec: Any) -> None:
    found.at_least("spec.minReplicas", spec.min_replicas, 0, REPLICAS_MAX)
    if spec.max_replicas is None:
        found.missing("spec.maxReplicas")
    elif 0 < spec.max_replicas < (spec.min_replicas or 0):
        message = f"expected at least minReplicas ({spec.min_replicas}), got {spec.max_replicas}"
        found.bad("spec.maxReplicas", message)
    else:
        found.at_least("spec.maxReplicas", spec.max_replicas, 1, REPLICAS_MAX)


def scaled_target(autoscaler: Any) -> Iterator[str]:
    """The index of autoscalers by the workload that they scale. A dry run scales nothing."""
    if not autoscaler.is_dry_run():
        yield str(autoscaler.target_key())


def pauses(annotations: Mapping[str, str] | None) -> bool:
    """As in KEDA, every value pauses unless it means false."""
    return (annotations or {}).get(PAUSED, "false").lower() not in ("false", "f", "0")


def ignored_annotations(annotations: Mapping[str, str] | None) -> Iterator[str]:
    for name in sorted(annotations or ()):
        if name.startswith(f"{PAUSED}-"):
            yield f"the annotation {name} is ignored; use edgek rollout pause, and then edgek scale"


def warnings(doc: Document) -> Iterator[str]:
    return ignored_annotations(doc["metadata"].get("annotations"))


def _validate(found: Findings, autoscaler: Autoscaler) -> None:
    from edgek.api import sensors_validation  # An idle agent does not need its memory.

    spec = autoscaler.spec
    validate_target(found, "spec.target", spec.target)
    validate_bounds(found, spec)
    if not spec.sensors:
        found.missing("spec.sensors", "at least one sensor is required")
    elif len(spec.sensors) > SENSORS_MAX:
        found.bad("spec.sensors", f"expected at most {SENSORS_MAX}, got {len(spec.sensors)}")
    for n, sensor in enumerate(spec.sensors[:SENSORS_MAX]):
        sensors_validation.sensor(found, f"spec.sensors[{n}]", sensor)
    window = spec.scale_down.stabilization if spec.scale_down else None
    if window is not None and window.ms > STABILIZATION_MS_MAX:
        found.bad("spec.scaleDown.stabilization", f"expected at most 24h, got {window}")


KIND = Kind(
    Autoscaler,
    short=("as",),
    categories=("all",),
    validate=_validate,
    warnings=warnings,
    indexes={"target": scaled_target},
)
