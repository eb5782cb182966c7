"""Plans the moves (`moves.py`) that spread pods out again. The functions are pure.

A pod's place is judged by its stated preferences, then by the number of its workload's pods on the
node, then in the zone, and last by the number of all pods on the node. A move improves one of these
and worsens none before it. Nor does it trade one preference for another, so moves come to an end.

One node decides for the whole cluster, or several workloads would all move to the same empty node.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence

from attrs import evolve

from edgek.api.core import Node
from edgek.api.pod import Pod
from edgek.api.podspec import state as podstate
from edgek.api.selectors import matches
from edgek.api.updates import update_of
from edgek.api.workload import MOVED_FROM, OnNodeLost, Workload, on_node_lost, scalable
from edgek.cache.claims import older_members
from edgek.cache.snapshot import Snapshot
from edgek.controllers.partition.policy import policy_for
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.controllers.runtime.writes import create, delete
from edgek.controllers.scheduler.needs import needs
from edgek.controllers.scheduler.placement import namespaces_of, place, room_of
from edgek.controllers.workloads import moves, placement_rules, replicaset, surplus
from edgek.controllers.workloads.moves import Move
from edgek.scheduling import affinity, filters, scores
from edgek.scheduling.demand import NodeUsage
from edgek.scheduling.topology import Topology, required

STUCK_S = 300.0  # A move that takes longer holds up only its own workload.
_GAINS = (
    "that it prefers",
    "with fewer replicas",
    "in a zone with fewer replicas",
    "with fewer pods",
)


def reconcile(snapshot: Snapshot, now: float, node_name: str) -> Result:
    """Begin the next move of the workloads that a policy selects."""
    if wait_s := waiting(snapshot, now)[1]:
        return Result(requeue_after_s=wait_s if math.isfinite(wait_s) else None)
    failed = (p for p in unfinished(snapshot) if podstate.is_terminal(p))
    if old := [p for p in failed if not surplus.has_just_moved(p, snapshot.presence, now)]:
        return Result(tuple(map(delete, old)))  # The members have changed, so it may work now.
    plan = Plan([w for w in workloads(snapshot) if wish(w, snapshot)], snapshot, now)
    for workload, move, text in plan.moves():
        pod = plan.new_pod(workload, move, node_name)
        return Result((create(pod),), (Notice(workload, "Normal", "Moving", f"Moving {text}"),))
    return Result(requeue_after_s=min(plan.flapping_s.values())) if plan.flapping_s else DONE


def wish(workload: Workload, snapshot: Snapshot) -> bool | None:
    policy = policy_for(workload, "rebalance", snapshot)
    return policy.spec.rebalance if policy else None


def workloads(snapshot: Snapshot, namespace: str | None = None) -> list[Workload]:
    found = (w for cls in scalable().values() for w in snapshot.list(cls, namespace))
    return [w for w in found if not (w.metadata.controller_ref() or w.metadata.deletion_timestamp)]


def unfinished(snapshot: Snapshot) -> list[Pod]:
    """Return the new pods of the moves whose old pods are still there."""
    pods = [pod for pod in snapshot.list(Pod) if not podstate.is_deleting(pod)]
    active = {pod.metadata.uid for pod in pods if podstate.is_active(pod)}
    return [pod for pod in pods if pod.metadata.annotations.get(MOVED_FROM, "") in active]


def waiting(snapshot: Snapshot, now: float) -> tuple[str, float]:
    """Return why no move may begin and for how many seconds at most, or ("", 0)."""
    presence = snapshot.presence
    if presence.away or presence.cut_off:
        return f"members are unreachable: {', '.join(sorted(presence.away)) or 'most'}", math.inf
    if older := older_members(snapshot):  # It would take the new pod for a surplus one.
        return f"members run an older edgek: {', '.join(older)}", math.inf
    if wait_s := presence.stable_in_s(moves.STABLE_S, now) or moves.STABLE_S * bool(
        presence.restarting
    ):
        return "a member has just joined, returned or restarted", wait_s
    for pod in unfinished(snapshot):
        left_s = STUCK_S - abs(now - podstate.created_at(pod))
        if left_s > 0 and not (podstate.is_terminal(pod) or podstate.is_failing(pod)):
            return f"a pod is moving to {pod.spec.node_name}", left_s
    return "", 0.0


def why(workload: Workload, snapshot: Snapshot, now: float) -> str:
    plan = Plan([workload], snapshot, now)
    held = waiting(snapshot, now)[0]
    for _, _, text in plan.moves():
        return f"it will move {text}" + f", but {held}" * bool(held)
    return held or "; ".join(plan.staying.values()) or "no move would improve where its pods run"


class Plan:
    """The moves in their order, each judged as if those before it had been made."""

    def __init__(self, chosen: Sequence[Workload], snapshot: Snapshot, now: float) -> None:
        self._snapshot, self._now = snapshot, now
        self._namespaces = namespaces_of(snapshot)
        self._rooms = {n.key.name: room_of(n, snapshot) for n in snapshot.list(Node)}
        self._sets: dict[str, tuple[Workload, Workload, list[Pod]]] = {}
        self._moved: set[str | None] = set()
        self.staying: dict[str, str] = {}  # by workload, why a better place is not taken
        history = snapshot.history
        found = ((n, f) for n, r in self._rooms.items() for f in history.findings(r.node.key, now))
        self.flapping_s = {node: finding.until - now for node, finding in found}
        for workload in chosen:
            owner, pods = placement_rules.at_rest(workload, snapshot)
            breach = workload.template().spec.hard_spread and placement_rules.broken_rule(
                workload, snapshot, now
            )
            if (update := update_of(workload)) and update.is_open:
                self.staying[str(workload.key)] = "its template is on probation"
            elif pods and moves.is_steady(owner, snapshot, now) and not (breach and breach.move):
                self._sets[str(workload.key)] = (
                    workload,
                    owner,
                    surplus.ranked_for_deletion(owner, pods, snapshot),
                )
            elif workload.desired():
                self.staying[str(workload.key)] = "its pods are changing, or not all available"

    def moves(self) -> Iterator[tuple[Workload, Move, str]]:
        while found := self._best():
            key, move, gain = found
            (workload, _, pods), old = self._sets[key], move.pod
            source = old.spec.node_name or ""
            yield workload, move, f"pod {old.key.name} from {source} to {move.node}, a node {gain}"
            self._moved.add(old.metadata.uid)
            new = pods[pods.index(old)] = evolve(old, spec=evolve(old.spec, node_name=move.node))
            self._rooms[source] = self._rooms[source].without({old.metadata.uid})
            self._rooms[move.node] = self._rooms[move.node].with_pod(new)

    def new_pod(self, workload: Workload, move: Move, node_name: str) -> Pod:
        owner, marks = self._sets[str(workload.key)][1], {surplus.REBALANCED: "true"}
        return replicaset.moved_pod(owner, move, marks, self._snapshot, self._now, node_name)

    def _best(self) -> tuple[str, Move, str] | None:
        load = {name: sum(map(_is_lasting, room.pods)) for name, room in self._rooms.items()}
        options = []
        for key, (_, _, pods) in self._sets.items():
            self.staying.pop(key, None)
            options += [(*better, key) for better in self._better(pods, load)]
        for gains, source, node, key in sorted(options, key=lambda option: option[0], reverse=True):
            for pod in (pod for pod in self._sets[key][2] if pod.spec.node_name == source):
                if pod.metadata.uid in self._moved:
                    continue
                if reason := self._obstacle(self._sets[key][1], pod, node):
                    self.staying.setdefault(key, reason)
                    continue
                return (
                    key,
                    Move(pod, node),
                    next(t for t, n in zip(_GAINS, gains, strict=True) if n),
                )
        return None

    def _better(
        self, pods: list[Pod], load: dict[str, int]
    ) -> Iterator[tuple[tuple[int, ...], str, str]]:
        """Yield (gains, source, target) for each pair of nodes between which a move gains."""
        zone = {n: r.node.metadata.labels.get(scores.ZONE) for n, r in self._rooms.items()}
        on_node = Counter(pod.spec.node_name or "" for pod in pods)
        in_zone = Counter(zone.get(node) for node in on_node.elements())
        for source, pod in {pod.spec.node_name or "": pod for pod in pods}.items():
            if source not in zone:
                continue
            has_wishes = pod.spec.affinity or pod.spec.topology_spread_constraints
            rooms = self._without(pod) if has_wishes else list(self._rooms.values())
            parts = (
                Topology(pod, rooms, self._namespaces).preference_parts(rooms) if has_wishes else []
            )
            here = list(self._rooms).index(source)
            for there, room in enumerate(rooms):
                node, liked = room.name, [part[there] - part[here] for part in parts]
                zones = (
                    in_zone[zone[source]] - 1 - in_zone[zone[node]]
                    if zone[source] != zone[node]
                    else 0
                )
                gains = (
                    sum(liked),
                    on_node[source] - 1 - on_node[node],
                    zones,
                    load[source] - 1 - load[node],
                )
                if node == source or gains <= (0, 0, 0, 0) or min(liked, default=0) < 0:
                    continue
                if self._suits(pod, room, by_count=not any(gains[:3])):
                    yield gains, source, node

    def _suits(self, pod: Pod, room: NodeUsage, *, by_count: bool) -> bool:
        """Return whether the node is meant for the pod, and in no way worse than its own."""
        own = self._rooms[pod.spec.node_name or ""].without({pod.metadata.uid})
        return (
            filters.is_open(pod, room)
            and affinity.admits(pod, room.node)
            and scores.soft_taints(pod, room) <= scores.soft_taints(pod, own)
            and all(n.met(room.node) or not n.met(own.node) for n in needs(pod, self._snapshot))
            and not (by_count and scores.free_percent(pod, room) < scores.free_percent(pod, own))
        )

    def _obstacle(self, owner: Workload, pod: Pod, node: str) -> str:
        stays = f"pod {pod.key.name} stays because"
        if found := moves.obstacle(owner, pod, self._snapshot, self._now):
            return found.reason
        # Otherwise a node that evicts pods would get them back again and again.
        is_new = podstate.created_at(pod) >= self._snapshot.presence.changed
        if is_new and replicaset.FAILURES in pod.metadata.annotations:
            return f"{stays} it replaces a pod that failed"
        others = (p for room in self._rooms.values() for p in room.pods if p.spec.affinity)
        for other in (
            p for p in others if p.metadata.controller_ref() != pod.metadata.controller_ref()
        ):
            terms = required(other, anti=False)
            if any(
                t.label_selector and matches(t.label_selector, pod.metadata.labels) for t in terms
            ):
                return f"{stays} another pod must run near it"
        if node in self.flapping_s:
            return f"{stays} node {node} comes and goes"
        rooms = self._without(pod)
        if refused := place(pod, self._snapshot, rooms).refused.get(node):
            return f"{stays} node {node} cannot take it: {refused[0]}"
        after = [room.with_pod(pod) if room.name == node else room for room in rooms]
        before = Topology(pod, list(self._rooms.values()), self._namespaces).excess()
        is_worse = Topology(pod, after, self._namespaces).excess() > before
        return f"{stays} a move would break its spread constraint" if is_worse else ""

    def _without(self, pod: Pod) -> list[NodeUsage]:
        return [room.without({pod.metadata.uid}) for room in self._rooms.values()]


def _is_lasting(pod: Pod) -> bool:
    """The pods of Jobs come and go, and every node has those of DaemonSets."""
    lasts = podstate.is_active(pod) and pod.spec.restart_policy in (None, "Always")
    return lasts and on_node_lost(pod) is not OnNodeLost.PER_NODE
