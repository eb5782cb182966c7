"""Decides which nodes a DaemonSet runs on, and builds the pod template for one node.

As in Kubernetes, a pod gets a node affinity for its node, and the scheduler binds it. Resources,
host ports and preemption therefore work as for any other pod. The functions are pure.

A node with a NoSchedule taint that the template does not tolerate gets no new pod, and keeps its
old one until the next rolling update.

Source: Kubernetes' pkg/controller/daemon (NodeShouldRunDaemonPod) and its util package.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from edgek.api.affinity import (
    Affinity,
    NodeAffinity,
    NodeSelector,
    NodeSelectorRequirement,
    NodeSelectorTerm,
)
from edgek.api.core import Node
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.meta import get_condition
from edgek.api.pod import Pod, PodSpec, Toleration
from edgek.api.podspec.pinning import pinned
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduling.affinity import admits
from edgek.controllers.scheduling.filters import condition_taints, tolerated
from edgek.util.classes import evolve, frozen

_RESTARTING = "edgek.dev/agent-restarting"
_NAME_FIELD = "metadata.name"
_TOLERATED = (
    ("not-ready", "NoExecute"),
    ("unreachable", "NoExecute"),
    ("disk-pressure", "NoSchedule"),
    ("memory-pressure", "NoSchedule"),
    ("pid-pressure", "NoSchedule"),
    ("unschedulable", "NoSchedule"),
)


@frozen
class DaemonNode:
    """One node, as one DaemonSet sees it."""

    name: str
    pods: tuple[Pod, ...]  # the DaemonSet's pods that are on it or meant for it
    excluded: str = ""  # why it gets no new pod, such as "is unreachable"
    evicts: bool = False  # it also loses the pod that it has
    offline: bool = False  # its agent cannot start or stop a pod now, so its pods are left alone


def nodes_of(ds: DaemonSet, pods: Iterable[Pod], snapshot: Snapshot) -> list[DaemonNode]:
    """Return every node by name, followed by the missing nodes that some of the pods name."""
    by_node: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        by_node[node_of(pod)].append(pod)
    probe = Pod(spec=_with_tolerations(pinned(ds.spec.template.spec)))
    nodes = [
        _judge(node, probe, tuple(by_node.pop(node.metadata.name, ())), snapshot)
        for node in snapshot.list(Node)
    ]
    # A missing Node is no proof of removal, so bound pods are left to `lifecycle/podgc.py`.
    return nodes + [
        DaemonNode(name, tuple(p for p in left if not p.spec.node_name), "does not exist", True)
        for name, left in by_node.items()
        if name
    ]


def node_of(pod: Pod) -> str:
    """Return the node that the pod is bound to or meant for, or ""."""
    if pod.spec.node_name:
        return pod.spec.node_name
    affinity = (pod.spec.affinity or Affinity()).node_affinity or NodeAffinity()
    required = affinity.required_during_scheduling_ignored_during_execution or NodeSelector()
    rules = (rule for term in required.node_selector_terms for rule in term.match_fields)
    return next((r.values[0] for r in rules if r.operator == "In" and len(r.values) == 1), "")


def spec_for(ds: DaemonSet, node: str) -> PodSpec:
    spec = _with_tolerations(pinned(ds.spec.template.spec))
    rule = NodeSelectorRequirement(key=_NAME_FIELD, operator="In", values=(node,))
    only = NodeSelector(node_selector_terms=(NodeSelectorTerm(match_fields=(rule,)),))
    affinity = spec.affinity or Affinity()
    of_node = evolve(
        affinity.node_affinity or NodeAffinity(),
        required_during_scheduling_ignored_during_execution=only,
    )
    return evolve(spec, affinity=evolve(affinity, node_affinity=of_node))


def _judge(node: Node, probe: Pod, pods: tuple[Pod, ...], snapshot: Snapshot) -> DaemonNode:
    name = node.metadata.name
    away, leaving = name in snapshot.presence.away, node.metadata.deletion_timestamp is not None
    ready = get_condition(node.status.conditions, "Ready")
    broken = ready is None or ready.status != "True"
    offline = away or leaving or name in snapshot.presence.restarting
    if not admits(probe, node):
        return DaemonNode(name, pods, "does not match the node selector or affinity", True, offline)
    taints = [
        taint
        for taint in (*node.spec.taints, *condition_taints(node))
        if taint.effect != "PreferNoSchedule"
        and taint.key != _RESTARTING  # so that the counts do not change with every restart
        and not tolerated(probe, taint)
    ]
    evicting = [taint for taint in taints if taint.effect == "NoExecute"]
    if (away or leaving) and not evicting:
        return DaemonNode(name, pods, "is unreachable" if away else "is being removed", False, True)
    if not taints:
        return DaemonNode(name, pods, offline=offline)
    taint = (evicting or taints)[0]
    reason = f"has the taint {taint.key}:{taint.effect}, which the template does not tolerate"
    return DaemonNode(name, pods, reason, bool(evicting), offline or (broken and not evicting))


def _with_tolerations(spec: PodSpec) -> PodSpec:
    """Add Kubernetes' tolerations for daemons. They replace the template's limited ones."""
    pairs = (
        (*_TOLERATED, ("network-unavailable", "NoSchedule")) if spec.host_network else _TOLERATED
    )
    added = [
        Toleration(key=f"node.kubernetes.io/{key}", operator="Exists", effect=effect)
        for key, effect in pairs
    ]
    own = (t for t in spec.tolerations if evolve(t, toleration_seconds=None) not in added)
    return evolve(spec, tolerations=(*own, *added))
