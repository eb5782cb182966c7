"""Decides whether a pod of a drained node gets its replacement first. The functions are pure.

That is an ordinary move (`moves.py`), so whichever member owns the ReplicaSet finishes it, also
after the drain was interrupted. Unlike other moves, it waits for neither absent members nor a
rollout, several may run at once, and scratch data does not prevent it: an eviction loses that too.

The drain asks again until the pod is gone. If a replacement is lost with its node, or becomes a
replica because the set has grown, the next answer therefore begins another move.
"""

from __future__ import annotations

from collections.abc import Sequence

from attrs import evolve

from edgek.api.answers.replacements import State
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod
from edgek.api.workload import DRAINED, MOVED_FROM, OnNodeLost, Workload
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.node_liveness import away_since, is_unsure
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers import disruption
from edgek.controllers.admission import chain
from edgek.controllers.policies import is_lost
from edgek.controllers.scheduler.needs import needs
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduling.demand import NodeUsage, room
from edgek.controllers.workloads import moves, replicaset, surplus
from edgek.util.classes import frozen

RETRY_S = 30.0  # A node on which a replacement has failed gets the next one no sooner.
START_S = 300.0  # A pod that is not ready by then no longer counts as starting.
_EXPECTED = (HostState.RESTARTING, HostState.UNKNOWN)


@frozen
class Decision:
    """If it is Moving and has no `replacement`, the move to `node` has yet to begin."""

    state: State
    reason: str = ""
    node: str = ""
    replacement: Pod | None = None
    is_stranded: bool = False


def decide(pod: Pod, snapshot: Snapshot, now: float) -> Decision:
    if not podstate.is_active(pod):
        return Decision("Gone")
    if _has_data_on_node(pod, snapshot):
        return Decision("Stays", f"its data is on {pod.spec.node_name}")
    owner = workload_of(pod, snapshot)
    if owner is None:
        return Decision("Stays", "nothing would replace it")
    if not moves.may_run_twice(owner, pod, snapshot):
        is_task = owner.ON_NODE_LOST is OnNodeLost.REPLACE and not owner.SCALES
        return Decision("Stays", "its run is interrupted" if is_task else "it may not run twice")
    if snapshot.presence.behind or is_unsure(pod, snapshot.presence):
        return Decision("Waiting", "its state is not known here yet")
    if not hosts.is_serving(pod, snapshot):
        is_new = times.left_s(podstate.created_at(pod), START_S, now) > 0
        is_well = not (podstate.is_failing(pod) or away_since(pod, snapshot.presence))
        return Decision("Starting" if is_new and is_well else "Stays", "it is not ready")
    if owner.desired() == 0 or owner.metadata.deletion_timestamp:
        return Decision("Waiting", "it is about to be deleted")
    siblings = snapshot.owned(Pod, owner.metadata.uid or "")
    begun = [p for p in siblings if p.metadata.annotations.get(MOVED_FROM) == pod.metadata.uid]
    return (
        _under_way(owner, pod, begun, snapshot, now)
        or _held_by_budget(pod, snapshot)
        or _held_by_admission(owner, snapshot)
        or _choose_node(pod, begun, snapshot, now)
    )


def new_pod(pod: Pod, node: str, snapshot: Snapshot, now: float, node_name: str) -> Pod:
    """Build the replacement that a Decision has placed on `node`. `node_name` is this host."""
    owner = workload_of(pod, snapshot)
    assert owner is not None, "`decide` moves no pod without an owner"
    move = moves.Move(pod, node)
    return replicaset.moved_pod(owner, move, {DRAINED: "true"}, snapshot, now, node_name)


def has_others(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    """Return whether the pod's workload would go on serving without the pod's node."""
    owner = workload_of(pod, snapshot)
    if owner is None or _has_data_on_node(pod, snapshot):
        return False
    siblings = filter(podstate.is_active, snapshot.owned(Pod, owner.metadata.uid or ""))
    elsewhere = (p for p in siblings if p.spec.node_name != pod.spec.node_name)
    return (
        moves.may_run_twice(owner, pod, snapshot)
        and any(hosts.is_serving(p, snapshot) for p in elsewhere)
        and not disruption.may_evict(pod, snapshot, now).refusal
    )


def _has_data_on_node(pod: Pod, snapshot: Snapshot) -> bool:
    return claims.keeps_data_on_node(pod, snapshot) or surplus.has_host_data(pod)


def _under_way(
    owner: Workload, pod: Pod, begun: Sequence[Pod], snapshot: Snapshot, now: float
) -> Decision | None:
    """Return the state of a move that will take the pod away, if there is one."""
    live = [p for p in begun if podstate.is_active(p) and not away_since(p, snapshot.presence)]
    for new in live:
        if not podstate.is_available(new, owner.spec.min_ready_seconds or 0, now):
            reason = f"its replacement {new.key.name} on {new.spec.node_name} is not ready"
            return Decision("Moving", reason + _error_of(new), new.spec.node_name or "", new)
    siblings = snapshot.owned(Pod, owner.metadata.uid or "")
    replicas = sum(podstate.is_active(p) and not is_lost(p, snapshot, now) for p in siblings)
    if not live or replicas <= owner.desired():
        return None
    refusal = disruption.may_evict(pod, snapshot, now).refusal
    reason = refusal or f"its replacement is ready, but its {owner.KIND} has not deleted it"
    return Decision("Moving", reason, live[0].spec.node_name or "", live[0])


def _error_of(pod: Pod) -> str:
    if not podstate.is_failing(pod):
        return ""
    waiting = (c.state.waiting for c in podstate.container_statuses(pod))
    return f" ({', '.join(sorted({state.reason or '' for state in waiting if state}))})"


def _held_by_budget(pod: Pod, snapshot: Snapshot) -> Decision | None:
    budgets = disruption.budgets_of(pod, snapshot)
    if len(budgets) > 1:
        return Decision("Stays", "it has more than one disruption budget")
    for budget in budgets:  # The new pod makes up for the old one, so no allowance is needed.
        counts = disruption.count(budget, snapshot, {})
        if counts.healthy < counts.desired:
            needed = f"needs {counts.desired} healthy pods and has {counts.healthy}"
            return Decision("Waiting", f"the disruption budget {budget.key.name} {needed}")
    return None


def _held_by_admission(owner: Workload, snapshot: Snapshot) -> Decision | None:
    refusal = chain.refusal_of_next_pod(owner, snapshot)
    if refusal is None:
        return None
    reason = f"no second pod is allowed ({refusal.message})"
    if refusal.quota and _will_free_quota(owner.key.namespace, snapshot):
        return Decision("Waiting", reason)
    return Decision("Stays", reason)


def _will_free_quota(namespace: str, snapshot: Snapshot) -> bool:
    """Return whether a pod of the namespace is stopping, or has a replacement beside it."""
    pods = [p for p in snapshot.list(Pod, namespace) if not away_since(p, snapshot.presence)]
    moving = surplus.named(MOVED_FROM, filter(podstate.is_active, pods))
    running = (p for p in pods if not podstate.is_terminal(p))
    return any(podstate.is_deleting(p) or p.metadata.uid in moving for p in running)


def _choose_node(pod: Pod, begun: Sequence[Pod], snapshot: Snapshot, now: float) -> Decision:
    nodes = snapshot.list(Node)
    # Spread constraints must hold once the other pods that are moving have left its node too.
    leaving = {pod.metadata.uid, *_moving_with(pod, snapshot)}
    fit = _other_nodes(pod, [room_of(n, snapshot).without(leaving) for n in nodes], snapshot)
    found = [name for name in fit if hosts.state(name, snapshot) is HostState.ALIVE]
    failed = {
        p.spec.node_name: p
        for p in begun
        if podstate.is_terminal(p) and times.left_s(podstate.created_at(p), RETRY_S, now) > 0
    }
    for name in found:
        if name not in failed:
            return Decision("Moving", "its replacement is starting", name)
    if found:
        last = failed[found[0]]
        why = last.status.message or last.status.reason or last.status.phase
        return Decision("Waiting", f"its replacement has failed on {found[0]}: {why}", "", last)
    rooms = [_room_soon(node, snapshot).without(leaving) for node in nodes]
    if soon := fit or _other_nodes(pod, rooms, snapshot):
        return Decision("Waiting", f"{soon[0]} cannot take its replacement yet")
    return Decision("Stays", "no other host can take it", is_stranded=True)


def _moving_with(pod: Pod, snapshot: Snapshot) -> set[str]:
    """Return the uids of the pods on its node that have a replacement."""
    near = snapshot.list(Pod, pod.key.namespace)
    here = {p.metadata.uid or "" for p in near if p.spec.node_name == pod.spec.node_name}
    return here & surplus.named(MOVED_FROM, filter(podstate.is_active, near))


def _other_nodes(pod: Pod, rooms: Sequence[NodeUsage], snapshot: Snapshot) -> list[str]:
    """Return the nodes that could run a replacement, the scheduler's best choice first."""
    lasting = tuple(volume for volume in pod.spec.volumes if not volume.ephemeral)
    sample = evolve(pod, spec=evolve(pod.spec, volumes=lasting))  # It gets new ephemeral volumes.
    nodes = {each.name: each.node for each in rooms}
    own = nodes.get(pod.spec.node_name or "")
    met = [need for need in needs(pod, snapshot) if own and need.met(own)]
    return [
        score.node
        for score in place(sample, snapshot, rooms).scores
        if score.node != pod.spec.node_name
        and score.node not in snapshot.presence.away
        and all(need.met(nodes[score.node]) for need in met)
    ]


def _room_soon(node: Node, snapshot: Snapshot) -> NodeUsage:
    """Return the node's room once its agent has reported and its stopping pods are gone."""
    ready = get_condition(node.status.conditions, "Ready")
    is_starting = ready is not None and ready.reason == "AgentStarting"
    if is_starting or hosts.state(node.key.name, snapshot) in _EXPECTED:
        conditions = (Condition(type="Ready", status="True"),)
        node = evolve(node, status=evolve(node.status, conditions=conditions))
    return room(node, filter(podstate.is_active, snapshot.on_node(node.key.name)))
