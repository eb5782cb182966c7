"""Checks whether a workload's hard placement rules still hold. The functions are pure.

The scheduler checks a rule only when it places a pod. A host that returns or joins, a changed label
or a rollout can break it later. A `DoNotSchedule` spread constraint is then restored by moves
(`moves.py`). The other rules are `IgnoredDuringExecution`, so they are only reported.

As for the scheduler, unreachable nodes do not count. Nor does a node that has none of the pods and
takes none, because it is cordoned, tainted or not ready yet.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from edgek.api.apps import ReplicaSet
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.workload import OnNodeLost, Workload
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.scheduler.placement import namespaces_of
from edgek.controllers.scheduling import affinity, filters
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.topology import AFFINITY, ANTI_AFFINITY, Topology, required
from edgek.controllers.workloads import moves
from edgek.controllers.workloads.moves import Move
from edgek.util.classes import frozen
from edgek.util.humanize import counted


@frozen
class Breach:
    """A rule that does not hold. It has either a `move`, which edgek makes, or a `remedy`."""

    reason: str
    remedy: str = ""
    move: Move | None = None


def broken_rule(workload: Workload, snapshot: Snapshot, now: float) -> Breach | None:
    """Return a hard placement rule that the workload's pods break now, or None.

    A workload is not judged while it rolls out, lacks pods or has too many.
    """
    spec = workload.template().spec
    if not (spec.node_selector or spec.affinity or spec.topology_spread_constraints):
        return None
    owner, pods = at_rest(workload, snapshot)
    if not pods:
        return None
    return _spread(owner, pods, snapshot, now) or broken_affinity(pods, snapshot)


def at_rest(workload: Workload, snapshot: Snapshot) -> tuple[Workload, list[Pod]]:
    """Return the direct owner of the workload's pods, and those pods if they are all in place."""
    top = workload_of(workload, snapshot) or workload
    owners = {o.key: o for o in (workload, *snapshot.owned(ReplicaSet, top.metadata.uid or ""))}
    found = [(o, pods) for o in owners.values() if (pods := _reachable(o, snapshot))]
    if len(found) != 1:
        return workload, []
    owner, pods = found[0]
    judged = (workload is top or owner is workload) and owner.ON_NODE_LOST != OnNodeLost.PER_NODE
    whole = len(pods) == owner.desired() and all(pod.spec.node_name for pod in pods)
    return owner, pods if judged and whole else []


def _reachable(owner: Workload, snapshot: Snapshot) -> list[Pod]:
    pods = filter(podstate.is_active, snapshot.owned(Pod, owner.metadata.uid or ""))
    return [pod for pod in pods if away_since(pod, snapshot.presence) is None]


def _spread(owner: Workload, pods: Sequence[Pod], snapshot: Snapshot, now: float) -> Breach | None:
    sample = pods[0]
    selectors = [c.label_selector for c in sample.spec.hard_spread if c.label_selector]
    if not selectors:
        return None
    counted_pods = (p for s in selectors for p in snapshot.list(Pod, sample.key.namespace, s))
    rooms = _rooms(sample, (*pods, *counted_pods), snapshot)
    topology = Topology(sample, rooms, {})
    crowded = {room.name: skew for room in rooms if (skew := topology.crowding(room))}
    candidates = [pod for pod in pods if pod.spec.node_name in crowded]
    if not candidates:
        return None

    def improves(move: Move) -> bool:
        rest = (room.without({move.pod.metadata.uid}) for room in rooms)
        after = [room.with_pod(move.pod) if room.name == move.node else room for room in rest]
        is_open = any(room.name == move.node for room in rooms)
        return is_open and Topology(sample, after, {}).excess() < topology.excess()

    constraint, counts = crowded[candidates[0].spec.node_name or ""]
    most, least = max(counts, key=counts.__getitem__), min(counts, key=counts.__getitem__)
    reason = (
        f"its pods are not spread over {constraint.topology_key} with a maxSkew of "
        f"{constraint.max_skew}: {most} has {counted(counts[most], 'pod')} and {least} has "
        f"{counts[least]}"
    )
    found = moves.choose(owner, candidates, improves, snapshot, now)
    if isinstance(found, Move):
        when = " once every host is reachable" if snapshot.presence.away else ""
        return Breach(f"{reason}; a pod will move to {found.node}{when}", move=found)
    return Breach(f"{reason}; {found.reason}", found.remedy)


def broken_affinity(pods: Sequence[Pod], snapshot: Snapshot) -> Breach | None:
    sample, near = pods[0], list[Pod]()
    terms = (*required(sample, anti=False), *required(sample, anti=True))
    for term in filter(lambda term: term.label_selector, terms):
        namespace = None if term.namespaces or term.namespace_selector else sample.key.namespace
        near += snapshot.list(Pod, namespace, term.label_selector)
    rooms = _rooms(sample, (*pods, *near), snapshot)
    namespaces = namespaces_of(snapshot) if terms else {}
    on_node = {pod.spec.node_name: pod for pod in pods}
    for room in rooms:
        pod = on_node.get(room.name)
        if pod is None:
            continue
        rule = "" if affinity.admits(pod, room.node) else "nodeSelector or node affinity"
        if terms and not rule:
            topology = Topology(pod, rooms, namespaces)
            refused = next(topology.refusals(room), "")
            if refused == ANTI_AFFINITY:
                rule = "pod anti-affinity"
            # While the pods that it wants run nowhere, no other node would be better.
            elif refused == AFFINITY and any(AFFINITY not in topology.refusals(r) for r in rooms):
                rule = "pod affinity"
        if rule:
            reason = f"pod {pod.metadata.name} is on node {room.name}, against its {rule}"
            others = (r for r in rooms if r is not room and filters.is_open(pod, r))
            around = Topology(pod, rooms, namespaces)
            if any(affinity.admits(pod, r.node) and not any(around.refusals(r)) for r in others):
                return Breach(reason, moves.by_hand(pod, snapshot))
            # The pod works where it is, and would not start again if it were deleted.
            remedy = "no other node meets the rule: correct the nodes' labels, or change the rule"
            return Breach(reason, remedy)
    return None


def _rooms(sample: Pod, pods: Iterable[Pod], snapshot: Snapshot) -> list[NodeUsage]:
    """Return the nodes that have one of `pods` or could take `sample`, without other pods."""
    on_node: dict[str | None, list[Pod]] = defaultdict(list)
    for pod in {pod.key: pod for pod in pods if podstate.is_active(pod)}.values():
        on_node[pod.spec.node_name].append(pod)
    rooms = (NodeUsage(n, {}, tuple(on_node[n.metadata.name])) for n in snapshot.list(Node))
    return [room for room in rooms if room.pods or filters.is_open(sample, room)]
