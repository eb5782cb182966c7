"""Decides whether and where a ReplicaSet's healthy pod moves. The functions are pure.

A move is a new pod that is created on the better node and names the old one (MOVED_FROM). The old
pod is deleted once the new one is available and its disruption budget allows it (`surplus.py`).
A set moves one pod at a time, and only while every member has been reachable for STABLE_S.

Moves end for two reasons. The caller accepts only those that strictly improve the placement. And a
pod that a move created stays until the members change, so the rules of several workloads cannot
chase each other. If the new pod does not start, both pods stay and no further move begins.

A move also waits until the rollout is over, all pods are available and there is room for one more.
Pods with local data or a claim for one node stay. So do fenced pods, and the only pod of a
Deployment with Recreate. The pods of a StatefulSet or Job never move.

A drain begins its moves under other conditions (`drain_moves.py`).
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.remedies.advice import namespace_flag
from edgek.api.workload import DRAINED, OnNodeLost, Workload
from edgek.cluster.cache import claims, part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import disruption
from edgek.controllers.admission import chain
from edgek.controllers.scheduler.placement import place
from edgek.controllers.workloads.surplus import (
    failed_moves,
    has_just_moved,
    may_overlap,
    ranked_for_deletion,
)
from edgek.util.classes import frozen

# After a power cut, hosts return within seconds of each other and their pods have yet to start.
STABLE_S = 15.0


@frozen
class Move:
    pod: Pod
    node: str


@frozen
class Obstacle:
    """Why no pod moves, and what a person can do instead."""

    reason: str
    remedy: str


def wait_s(rs: Workload, snapshot: Snapshot, now: float) -> float:
    """Return the seconds until the set may begin a move. It is infinite if time is not enough."""
    presence = snapshot.presence
    missing = presence.away.keys() - part_time.absent(snapshot)
    if missing or presence.cut_off or not is_steady(rs, snapshot, now):
        return math.inf
    return presence.stable_in_s(STABLE_S, now)


def is_steady(rs: Workload, snapshot: Snapshot, now: float) -> bool:
    """Return whether all of the set's pods are available, and no move of it has failed."""
    min_ready_s = rs.spec.min_ready_seconds or 0
    pods = snapshot.owned(Pod, rs.metadata.uid or "")
    available = (podstate.is_available(p, min_ready_s, now) for p in pods if podstate.is_active(p))
    return all(available) and not failed_moves(pods, snapshot, now)


def choose(
    owner: Workload,
    pods: Sequence[Pod],
    improves: Callable[[Move], bool],
    snapshot: Snapshot,
    now: float,
) -> Move | Obstacle:
    """Return a move of one of `pods` that improves the placement, or why there is none.

    `pods` must not be empty. The node is the scheduler's best choice among those that improve it.
    """
    obstacles: list[Obstacle] = []
    tried: set[str | None] = set()  # The pods of one node have the same choices.
    for pod in ranked_for_deletion(owner, pods, snapshot):
        if pod.spec.node_name in tried:
            continue
        if found := obstacle(owner, pod, snapshot, now):
            obstacles.append(found)
            continue
        tried.add(pod.spec.node_name)
        placement = place(pod, snapshot)
        with_room = placement.scores[1:] if placement.is_short else placement.scores
        if move := next(filter(improves, (Move(pod, s.node) for s in with_room)), None):
            return move
        refused = sorted(placement.refused.items())
        why = "; ".join(f"{n}: {r[0]}" for n, r in refused if improves(Move(pod, n)))
        reason = f"no better node can take a pod{f' ({why})' if why else ''}"
        obstacles.insert(0, Obstacle(reason, "make room on another node, or relax the rule"))
    return obstacles[0]


def by_hand(pod: Pod, snapshot: Snapshot) -> str:
    """Return how a person gets the pod onto another node."""
    where = namespace_flag(pod.key)
    if claims.keeps_data_on_node(pod, snapshot):
        return f"move its data: edgek volume move {' '.join(pod.claim_names())} NODE{where}"
    return f"have it placed again: edgek delete pod {pod.metadata.name}{where}"


def obstacle(owner: Workload, pod: Pod, snapshot: Snapshot, now: float) -> Obstacle | None:
    if why := _why_it_stays(owner, pod, snapshot, now):
        return Obstacle(f"pod {pod.metadata.name} stays because {why}", by_hand(pod, snapshot))
    budgets = disruption.budgets_of(pod, snapshot)
    for budget in budgets:  # The new pod makes up for the old one, so no allowance is needed.
        counts = disruption.count(budget, snapshot, {})
        if counts.healthy < counts.desired or len(budgets) > 1:
            reason = f"the disruption budget {budget.metadata.name} allows no move"
            return Obstacle(reason, "give the pods one budget, which their replicas can meet")
    if refusal := chain.refusal_of_next_pod(owner, snapshot):
        reason = f"a move needs one more pod for a moment ({refusal.message})"
        return Obstacle(reason, f"allow that pod, or {by_hand(pod, snapshot)}")
    return None


def may_run_twice(owner: Workload, pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a replacement on another node may run beside the pod for a moment."""
    if not (owner.SCALES and owner.ON_NODE_LOST is OnNodeLost.REPLACE):
        return False
    own = {pod.claim_name(volume) for volume in pod.spec.volumes if volume.ephemeral}
    found = (claim for name, claim in claims.claims_of(pod, snapshot).items() if name not in own)
    is_shared = all(claim and not claim.is_single_node() for claim in found)
    return is_shared and may_overlap(owner, pod, snapshot)


def _why_it_stays(owner: Workload, pod: Pod, snapshot: Snapshot, now: float) -> str:
    local = any(v.empty_dir or v.host_path or v.ephemeral for v in pod.spec.volumes)
    if local or claims.keeps_data_on_node(pod, snapshot):
        return "it has data on its node"
    if not may_run_twice(owner, pod, snapshot):
        return "its replacement may not run beside it"
    if DRAINED in pod.metadata.annotations:
        return ""  # A drain moved it, so it may go back.
    return "it was moved before" if has_just_moved(pod, snapshot.presence, now) else ""
