"""Checks whether a node can run a pod. Each filter returns None or kube-scheduler's message.

`Ready` and the pressure conditions are treated as the taints that Kubernetes' node controller would
set, so tolerations work the same, but no taints are written. Unlike in Kubernetes, the scheduler
still uses a node under pressure for a pod that has no better one (`despite_pressure`).

Source: Kubernetes' pkg/scheduler/framework/plugins, and the FitError text.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping

from edgek.api.core import Node, Taint
from edgek.api.kinds.hostports import ALLOWED, taken
from edgek.api.meta import get_condition
from edgek.api.pod import Pod, Toleration
from edgek.cluster.cache.node_liveness import is_unknown
from edgek.controllers.scheduling.affinity import admits
from edgek.controllers.scheduling.demand import NodeUsage, demand
from edgek.controllers.scheduling.refusal import coded
from edgek.controllers.scheduling.topology import Topology
from edgek.util.classes import evolve

Filter = Callable[[Pod, NodeUsage, Topology], Iterator[str]]

DISK_PRESSURE = "node.kubernetes.io/disk-pressure"
MEMORY_PRESSURE = "node.kubernetes.io/memory-pressure"
PID_PRESSURE = "node.kubernetes.io/pid-pressure"
_PRESSURES = (DISK_PRESSURE, MEMORY_PRESSURE, PID_PRESSURE)

# condition type, the status that is bad -> taint key
_CONDITION_TAINTS: Mapping[tuple[str, str], str] = {
    ("Ready", "False"): "node.kubernetes.io/not-ready",
    ("Ready", "Unknown"): "node.kubernetes.io/unreachable",
    ("MemoryPressure", "True"): MEMORY_PRESSURE,
    ("DiskPressure", "True"): DISK_PRESSURE,
    ("PIDPressure", "True"): PID_PRESSURE,
    ("AgentRestarting", "True"): "edgek.dev/agent-restarting",
    ("NetworkUnavailable", "True"): "node.kubernetes.io/network-unavailable",
}
_REPELLING = ("NoSchedule", "NoExecute")


def unschedulable(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if room.node.spec.unschedulable:
        taint = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
        if not tolerated(pod, taint):
            yield coded("Cordon", "node(s) were unschedulable")


def leaving(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if room.node.metadata.deletion_timestamp is not None:
        yield "node(s) were being removed"


def unknown(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    """Its host may be off. A pod with an identity or a new volume would then wait there for it."""
    if is_unknown(room.node):
        yield "node(s) had not answered since this agent started"


def taints(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    for taint in (*room.node.spec.taints, *condition_taints(room.node)):
        if taint.effect in _REPELLING and not tolerated(pod, taint):
            yield _untolerated(taint)
            return


def _untolerated(taint: Taint) -> str:
    return f"node(s) had untolerated taint {{{taint.key}: {taint.value or ''}}}"


def pressure(pod: Pod, node: Node) -> str:
    """Return the refusal of a node that is short of disk, memory or process IDs, or ""."""
    short = (taint for taint in condition_taints(node) if taint.key in _PRESSURES)
    return next((_untolerated(taint) for taint in short if not tolerated(pod, taint)), "")


def despite_pressure(pod: Pod) -> Pod:
    """Return a copy of the pod that the filters do not refuse for a node's pressure."""
    more = (Toleration(key=key, operator="Exists", effect="NoSchedule") for key in _PRESSURES)
    return evolve(pod, spec=evolve(pod.spec, tolerations=(*pod.spec.tolerations, *more)))


def node_affinity(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if not admits(pod, room.node):
        yield coded("Selector", "node(s) didn't match Pod's node affinity/selector")


def topology(_: Pod, room: NodeUsage, around: Topology) -> Iterator[str]:
    yield from around.refusals(room)


def ports(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if taken(pod, room.pods) is not None:
        yield coded("Port", "node(s) didn't have free ports for the requested pod ports")


def host_network(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if pod.spec.host_network and room.node.metadata.labels.get(ALLOWED) != "true":
        yield "node(s) didn't allow hostNetwork pods"


def resources(pod: Pod, room: NodeUsage, _: Topology) -> Iterator[str]:
    if room.left("pods") < 1:
        yield "Too many pods"
    for resource, wanted in sorted(demand(pod).items()):
        if wanted > room.left(resource):
            code = "Device" if "/" in resource else "Requests"
            yield coded(code, f"Insufficient {resource}")


FILTERS: tuple[Filter, ...] = (
    leaving,
    unschedulable,
    unknown,
    taints,
    node_affinity,
    host_network,
    ports,
    resources,
    topology,
)


def refusals(pod: Pod, room: NodeUsage, around: Topology | None = None) -> tuple[str, ...]:
    """Return all reasons from the first filter that rejects the node, or () if the pod fits.

    `around` is the pod's topology over all nodes, or None to consider only this node.
    """
    around = around or Topology(pod, (room,), {})
    for check in FILTERS:
        found = tuple(check(pod, room, around))
        if found:
            return found
    return ()


def is_open(pod: Pod, room: NodeUsage) -> bool:
    """Return whether the node is ready, not cordoned and has no taint that repels the pod."""
    nothing = Topology(pod, (), {})
    return not any(any(check(pod, room, nothing)) for check in (leaving, unschedulable, taints))


def summary(nodes: int, refused: Mapping[str, tuple[str, ...]]) -> str:
    """ "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable." """
    if nodes == 0:
        return "no nodes available to schedule pods"
    counted = Counter(reason for reasons in refused.values() for reason in reasons)
    parts = sorted(f"{count} {reason}" for reason, count in counted.items())
    return f"0/{nodes} nodes are available: {', '.join(parts)}."


def condition_taints(node: Node) -> Iterator[Taint]:
    """Return the taints that the conditions imply. A missing Ready condition means not ready."""
    if get_condition(node.status.conditions, "Ready") is None:
        yield Taint(key="node.kubernetes.io/not-ready", effect="NoSchedule")
    for condition in node.status.conditions:
        key = _CONDITION_TAINTS.get((condition.type, condition.status))
        if key is not None:
            yield Taint(key=key, effect="NoSchedule")


def tolerated(pod: Pod, taint: Taint) -> bool:
    return any(tolerates(t, taint) for t in pod.spec.tolerations)


def tolerates(toleration: Toleration, taint: Taint) -> bool:
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    if toleration.operator == "Exists":
        return True
    return bool(toleration.key) and (toleration.value or "") == (taint.value or "")
