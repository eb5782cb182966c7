"""Describes an object as a control loop, for `edgek loops`.

Workloads and autoscalers have the descriptions below, unless their behaviour gives a better one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from edgek.api.autoscalers import AnyAutoscaler, is_paused
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored.restarts import restarts_of
from edgek.api.stored.update_record import PROBATION, ROLLED_BACK, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import is_rebalanced
from edgek.util.classes import frozen
from edgek.util.humanize import counted


@frozen
class Action:
    what: str
    at: float  # seconds since the epoch


@frozen
class ControlLoop:
    desired: str  # the state that it works towards
    reading: str  # what its sensor sees
    controls: str  # what it changes to close the gap
    last_action: Action | None = None  # If None, the object's Events tell.


DescribeLoop = Callable[[Any, Snapshot, float], ControlLoop]


def of_workload(workload: Workload, snapshot: Snapshot, _now: float) -> ControlLoop:
    pods = [pod for pod in _pods(workload, snapshot) if podstate.is_active(pod)]
    reachable = [pod for pod in pods if pod.spec.node_name not in snapshot.presence.away]
    reading = f"{sum(map(podstate.is_ready, reachable))} of {len(reachable)} ready"
    if len(reachable) < len(pods):
        reading += f", {len(pods) - len(reachable)} unreachable"
    if (update := update_of(workload)) and update.good:
        reading += {PROBATION: ", on probation", ROLLED_BACK: ", rolled back"}.get(update.state, "")
    owned = [each for each in _controlled(workload, snapshot) if isinstance(each, Workload)]
    in_use = [f"{each.KIND} {each.metadata.name}" for each in owned if each.desired()]
    idle = f"its {owned[0].KIND}s" if owned else "its pods"
    desired = counted(workload.desired(), "ready pod")
    desired += " on current configuration" if restarts_of(workload).versions else ""
    desired += ", rebalanced" if is_rebalanced(workload, snapshot) else ""
    return ControlLoop(desired, reading, ", ".join(in_use) or idle)


def of_autoscaler(
    reports: Mapping[ObjectKey, Any], autoscaler: AnyAutoscaler, _snapshot: Snapshot, _now: float
) -> ControlLoop:
    """`reports` come from the nodes that run the loops, because readings are only in memory."""
    target, report = autoscaler.target_key(), reports.get(autoscaler.key)
    controls = f"{target.kind} {target.name}"
    if report is not None and report["replicas"] is not None:
        controls += f": {counted(report['replicas'], 'replica')}"
    if is_paused(autoscaler):
        controls += " (paused)"
    elif autoscaler.is_dry_run():
        controls += " (dry run)"
    scaled = autoscaler.status.last_scale_time
    action = Action("Changed the replicas", times.to_epoch(scaled)) if scaled else None
    if report is None:
        return ControlLoop("<unknown>", "its node did not answer", controls, action)
    if last := report["lastAction"]:
        action = Action(last["message"], times.to_epoch(times.from_wire(last["time"])))
    sensors = report["sensors"]
    desired = ", ".join(f"{sensor['name']}: {sensor['goal']}" for sensor in sensors)
    return ControlLoop(desired, ", ".join(map(_reading, sensors)), controls, action)


def _reading(sensor: Mapping[str, Any]) -> str:
    if sensor["failed"] or sensor["reading"] is None:
        return "failed" if sensor["failed"] else "no reading"
    value = sensor["reading"] if sensor["utilization"] is None else f"{sensor['utilization']}%"
    return f"{value} (partial)" if sensor["partial"] else str(value)


def last_creation(owner: Object, snapshot: Snapshot) -> Action | None:
    """Return the newest action that the objects themselves show. Events do not outlive an agent."""
    actions = (
        Action(f"Created {each.KIND} {each.metadata.name}", times.to_epoch(created))
        for each in _controlled(owner, snapshot)
        if (created := each.metadata.creation_timestamp) is not None
    )
    return max(actions, key=lambda action: action.at, default=None)


def _pods(owner: Object, snapshot: Snapshot) -> Iterator[Pod]:
    for each in _controlled(owner, snapshot):
        if isinstance(each, Pod):
            yield each
        else:
            yield from snapshot.owned(Pod, each.metadata.uid or "")


def _controlled(owner: Object, snapshot: Snapshot) -> Iterator[Pod | Workload]:
    for each in snapshot.owned(Object, owner.metadata.uid or ""):
        if isinstance(each, Pod | Workload):
            yield each
