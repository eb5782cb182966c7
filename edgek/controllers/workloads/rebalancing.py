"""Plans the moves (`moves.py`) that spread pods out again. The functions are pure.

A pod's place is judged by its stated preferences, then by whether its workload has a pod on a
full-time host, then by the number of its workload's pods on the node, then in the zone, and last by
the number of all pods on the node. A move improves one of these and worsens none before it. Nor
does it trade one preference for another, so moves come to an end.

One node decides for the whole cluster, or several workloads would all move to the same empty node.

A pod stays if its template is on probation, or if another pod has a required affinity for it. The
replacement of a failed or evicted pod stays until the members change. No pod moves to a node with
more PreferNoSchedule taints, or to one that comes and goes. Moves to a part-time host need no
policy, nor does the move that gives a workload its first pod on a full-time host.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cache
from itertools import compress

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.api.remedies.advice import namespace_flag
from edgek.api.selectors import matches
from edgek.api.stored.update_record import update_of
from edgek.api.workload import MOVED_FROM, Workload, scalable
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.policies import policy_for
from edgek.controllers.runtime.types import DONE, Notice, Result
from edgek.controllers.runtime.writes import create, delete
from edgek.controllers.scheduler.needs import needs
from edgek.controllers.scheduler.placement import namespaces_of, place, room_of
from edgek.controllers.scheduling import affinity, filters, scores
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.full_time import is_service
from edgek.controllers.scheduling.topology import Topology, required
from edgek.controllers.workloads import moves, placement_rules, replicaset, surplus
from edgek.controllers.workloads.moves import Move

Rooms = dict[str, NodeUsage]

STUCK_S = 300.0  # A move that takes longer holds up only its own workload.
_GAINS = (
    "that it prefers",
    "that is not part-time",
    "with fewer replicas",
    "in an emptier zone",
    "with fewer pods",
)


def reconcile(snapshot: Snapshot, now: float, node_name: str) -> Result:
    """Begin the next move that a policy asks for, or that part-time hosts call for."""
    if wait_s := waiting(snapshot, now)[1]:
        return Result(requeue_after_s=wait_s if math.isfinite(wait_s) else None)
    failed = (p for p in unfinished(snapshot) if podstate.is_terminal(p))
    if old := [p for p in failed if not surplus.has_just_moved(p, snapshot.presence, now)]:
        return Result(tuple(map(delete, old)))  # The members have changed, so it may work now.
    wishes = (True, None) if part_time.hosts(snapshot) else (True,)
    chosen = [w for w in workloads(snapshot) if wish(w, snapshot) in wishes]
    plan = RebalancePlan(chosen, snapshot, now, only_automatic=True)
    for workload, move, text in plan.moves():
        pod = plan.new_pod(workload, move, node_name)
        return Result((create(pod),), (Notice(workload, "Normal", "Moving", f"Moving {text}"),))
    return Result(requeue_after_s=min(plan.flapping_s.values())) if plan.flapping_s else DONE


def wish(workload: Workload, snapshot: Snapshot) -> bool | None:
    policy = policy_for(workload, "rebalance", snapshot)
    return policy.spec.rebalance if policy else None


def is_automatic(workload: Workload, node: str, others: Sequence[Pod], snapshot: Snapshot) -> bool:
    """Return whether a pod moves to the node without a command, beside these of its workload."""
    wished, marked = wish(workload, snapshot), part_time.hosts(snapshot)
    if wished is not None:
        return wished
    return node in marked or all(pod.spec.node_name in marked for pod in others)


def workloads(snapshot: Snapshot, namespace: str | None = None) -> list[Workload]:
    found = (w for cls in scalable().values() for w in snapshot.list(cls, namespace))
    return [w for w in found if not (w.metadata.controller_ref() or w.metadata.deletion_timestamp)]


def unfinished(snapshot: Snapshot) -> list[Pod]:
    """Return the new pods of the moves whose old pods are still there."""
    pods = [pod for pod in snapshot.list(Pod) if not podstate.is_deleting(pod)]
    active = {pod.metadata.uid for pod in pods if podstate.is_active(pod)}
    return [pod for pod in pods if pod.metadata.annotations.get(MOVED_FROM, "") in active]


def under_way(snapshot: Snapshot) -> Iterator[tuple[Pod, Workload, str]]:
    """Yield each unfinished move's new pod and workload, and how to cancel the move."""
    for pod in unfinished(snapshot):
        if surplus.REBALANCED in pod.metadata.annotations and (rs := workload_of(pod, snapshot)):
            top = workload_of(rs, snapshot) or rs
            owned = snapshot.owned(Pod, rs.metadata.uid or "")
            others = [p for p in owned if p.key != pod.key and podstate.is_active(p)]
            would_repeat = is_automatic(top, pod.spec.node_name or "", others, snapshot)
            name = pod.key.name
            first = "set rebalance: false and " if would_repeat else ""
            text = f"pod {name} on {pod.spec.node_name} replaces another once it is available"
            cancel = f"{first}run: edgek delete pod {name}{namespace_flag(pod.key)}"
            yield pod, top, f"{text}; to cancel the move, {cancel}"


def waiting(snapshot: Snapshot, now: float) -> tuple[str, float]:
    """Return why no move may begin and for how many seconds at most, or ("", 0).

    A move that fails or takes longer than STUCK_S holds up only its own workload."""
    presence = snapshot.presence
    if presence.away.keys() - part_time.absent(snapshot) or presence.cut_off:
        return f"members are unreachable: {', '.join(sorted(presence.away)) or 'most'}", math.inf
    wait_s = presence.stable_in_s(moves.STABLE_S, now)
    if wait_s or presence.restarting:
        return "a member has just joined, returned or restarted", wait_s or moves.STABLE_S
    for pod in unfinished(snapshot):
        left_s = STUCK_S - abs(now - podstate.created_at(pod))
        if left_s > 0 and not (podstate.is_terminal(pod) or podstate.is_failing(pod)):
            return f"a pod is moving to {pod.spec.node_name}", left_s
    return "", 0.0


def why(workload: Workload, snapshot: Snapshot, now: float) -> str:
    plan = RebalancePlan([workload], snapshot, now)
    held = waiting(snapshot, now)[0]
    for _, _, text in plan.moves():
        return f"it will move {text}, but {held}" if held else f"it will move {text}"
    return held or "; ".join(plan.staying.values()) or "no move would improve where its pods run"


class RebalancePlan:
    """The moves in their order, each judged as if those before it had been made."""

    def __init__(
        self,
        chosen: Sequence[Workload],
        snapshot: Snapshot,
        now: float,
        *,
        only_automatic: bool = False,
    ) -> None:
        self._only_automatic = only_automatic
        self._snapshot, self._now = snapshot, now
        self._namespaces = namespaces_of(snapshot)
        self._rooms = {n.key.name: room_of(n, snapshot) for n in snapshot.list(Node)}
        self._sets: dict[str, tuple[Workload, Workload, list[Pod]]] = {}
        self._moved: set[str | None] = set()
        self.staying: dict[str, str] = {}  # by workload, why a better place is not taken
        history = snapshot.history
        found = ((n, f) for n, r in self._rooms.items() for f in history.findings(r.node.key, now))
        self.flapping_s = {node: finding.until - now for node, finding in found}
        begun = {top.key: text for _, top, text in under_way(snapshot)}
        for workload in chosen:
            owner, pods = placement_rules.at_rest(workload, snapshot)
            key, has_rule = str(workload.key), owner.template().spec.hard_spread
            breach = has_rule and placement_rules.broken_rule(workload, snapshot, now)
            if workload.key in begun:
                self.staying[key] = begun[workload.key]
            elif (update := update_of(workload)) and update.is_open:
                self.staying[key] = "its template is on probation"
            elif pods and moves.is_steady(owner, snapshot, now) and not (breach and breach.move):
                ranked = surplus.ranked_for_deletion(owner, pods, snapshot)
                self._sets[key] = workload, owner, ranked
            elif workload.desired():
                self.staying[key] = "its pods are changing, or not all available"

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

    def is_automatic(self, workload: Workload, node: str) -> bool:
        return is_automatic(workload, node, self._sets[str(workload.key)][2], self._snapshot)

    def new_pod(self, workload: Workload, move: Move, node_name: str) -> Pod:
        owner, marks = self._sets[str(workload.key)][1], {surplus.REBALANCED: "true"}
        return replicaset.moved_pod(owner, move, marks, self._snapshot, self._now, node_name)

    def _best(self) -> tuple[str, Move, str] | None:
        load = {name: sum(map(is_service, room.pods)) for name, room in self._rooms.items()}
        options = []
        for key, (_, _, pods) in self._sets.items():
            self.staying.pop(key, None)
            options += [(*better, key) for better in self._better(pods, load)]
        options.sort(key=lambda option: option[0], reverse=True)
        mover = cache(self._mover)  # It runs the scheduler, whose answer holds for all targets.
        for gains, source, node, key in options:
            if self._only_automatic and not self.is_automatic(self._sets[key][0], node):
                continue
            pod, rooms, refused = mover(key, source)
            if pod and self._suits(pod, rooms[source], rooms[node], by_count=not any(gains[:-1])):
                if not (reason := refused.get(node) or self._breaks_spread(pod, rooms, node)):
                    return key, Move(pod, node), next(compress(_GAINS, gains))
                self.staying.setdefault(key, reason)
        return None

    def _better(
        self, pods: list[Pod], load: dict[str, int]
    ) -> Iterator[tuple[tuple[int, ...], str, str]]:
        """Yield (gains, source, target) for each pair of nodes between which a move gains."""
        zone = {n: r.node.metadata.labels.get(scores.ZONE) for n, r in self._rooms.items()}
        on_node = Counter(pod.spec.node_name or "" for pod in pods)
        in_zone = Counter(zone.get(node) for node in on_node.elements())
        is_full_time = {n: not r.node.is_part_time() for n, r in self._rooms.items()}
        lasting = sum(is_full_time.get(node, False) for node in on_node.elements())
        samples = {node: pod for pod in pods if (node := pod.spec.node_name or "") in zone}
        for source, pod in samples.items():
            parts = []
            if pod.spec.affinity or pod.spec.topology_spread_constraints:
                rooms = list(self._without(pod).values())
                parts = Topology(pod, rooms, self._namespaces).preference_parts(rooms)
            here = list(zone).index(source)
            for there, node in enumerate(zone):
                liked = [part[there] - part[here] for part in parts]
                replicas, crowd = on_node[source] - 1 - on_node[node], load[source] - 1 - load[node]
                is_same_zone = zone[source] == zone[node]
                zones = 0 if is_same_zone else in_zone[zone[source]] - 1 - in_zone[zone[node]]
                stays_up = bool(lasting - is_full_time[source] + is_full_time[node]) - bool(lasting)
                gains = sum(liked), stays_up, replicas, zones, crowd
                is_there = node not in self._snapshot.presence.away
                if is_there and gains > (0,) * len(gains) and min(liked, default=0) >= 0:
                    yield gains, source, node

    def _mover(self, key: str, source: str) -> tuple[Pod | None, Rooms, dict[str, str]]:
        """Return the pod that would leave a node, the rooms without it, and why nodes refuse it."""
        _, owner, pods = self._sets[key]
        here = [p for p in pods if p.spec.node_name == source and p.metadata.uid not in self._moved]
        if not here:
            return None, {}, {}
        pod = next((pod for pod in here if not self._obstacle(owner, pod)), here[0])
        rooms, stays = self._without(pod), f"pod {pod.key.name} stays because node"
        if reason := self._obstacle(owner, pod):
            return pod, rooms, dict.fromkeys(rooms, reason)
        found = place(pod, self._snapshot, list(rooms.values())).refused
        refused = {node: f"{stays} {node} cannot take it: {why[0]}" for node, why in found.items()}
        return pod, rooms, refused | {n: f"{stays} {n} comes and goes" for n in self.flapping_s}

    def _suits(self, pod: Pod, own: NodeUsage, room: NodeUsage, *, by_count: bool) -> bool:
        """Return whether the node is meant for the pod, and in no way worse than its own."""
        return (
            filters.is_open(pod, room)
            and affinity.admits(pod, room.node)
            and scores.soft_taints(pod, room) <= scores.soft_taints(pod, own)
            and all(n.met(room.node) or not n.met(own.node) for n in needs(pod, self._snapshot))
            and not (by_count and scores.free_percent(pod, room) < scores.free_percent(pod, own))
        )

    def _obstacle(self, owner: Workload, pod: Pod) -> str:
        if found := moves.obstacle(owner, pod, self._snapshot, self._now):
            return found.reason
        # Otherwise a node that evicts pods would get them back again and again.
        is_new = podstate.created_at(pod) >= self._snapshot.presence.changed
        if is_new and replicaset.FAILURES in pod.metadata.annotations:
            return f"pod {pod.key.name} stays because it replaces a pod that failed"
        others = (p for room in self._rooms.values() for p in room.pods if p.spec.affinity)
        others = (p for p in others if p.metadata.controller_ref() != pod.metadata.controller_ref())
        wanted = (term.label_selector for p in others for term in required(p, anti=False))
        if any(selector and matches(selector, pod.metadata.labels) for selector in wanted):
            return f"pod {pod.key.name} stays because another pod must run near it"
        return ""

    def _breaks_spread(self, pod: Pod, rooms: Rooms, node: str) -> str:
        moved = {**rooms, node: rooms[node].with_pod(pod)}
        before = Topology(pod, list(self._rooms.values()), self._namespaces).excess()
        is_worse = Topology(pod, list(moved.values()), self._namespaces).excess() > before
        return f"pod {pod.key.name} stays because of its spread constraint" if is_worse else ""

    def _without(self, pod: Pod) -> Rooms:
        node = pod.spec.node_name or ""
        return {**self._rooms, node: self._rooms[node].without({pod.metadata.uid})}
