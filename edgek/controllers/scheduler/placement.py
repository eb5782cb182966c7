"""Places pods in sequence, tracking node capacity and disruption budgets as they are used up.

The scheduler and `explain/dry_run.py` both use this module, which writes nothing. A pod that fits
nowhere may preempt pods of lower priority (`scheduling/preemption.py`). It is counted on the node
in addition to its victims, which use their resources until they stop. Freed resources are therefore
never promised twice or taken by a pod of lower priority.

A node that is short of disk, memory or process IDs is the last choice, but it is a choice: a pod
that is replaced must not stay Pending because its only host is nearly full.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from functools import partial

import attrs

from edgek.api.codec import unstructure_part
from edgek.api.core import Namespace, Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Condition, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.policies import PodDisruptionBudget
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.cluster.store.api import PutStatus, Write
from edgek.controllers.claims.planner import NO_CLAIMS, VolumeChoice, VolumeFit, VolumePlanner
from edgek.controllers.disruption import may_evict
from edgek.controllers.runtime.writes import revision
from edgek.controllers.scheduler.architectures import built_for
from edgek.controllers.scheduler.needs import needs, refusal
from edgek.controllers.scheduler.priority import QUEUED, Refusal, may_preempt, priorities
from edgek.controllers.scheduling import full_time
from edgek.controllers.scheduling.demand import NodeUsage, room
from edgek.controllers.scheduling.filters import despite_pressure, pressure, refusals, summary
from edgek.controllers.scheduling.images import wrong_architecture
from edgek.controllers.scheduling.need import Need
from edgek.controllers.scheduling.preemption import EvictionFilter, Preemption, preempt
from edgek.controllers.scheduling.refusal import coded, codes_of
from edgek.controllers.scheduling.scores import Score, scores
from edgek.controllers.scheduling.topology import Namespaces, Topology
from edgek.util.classes import frozen

Budgets = Mapping[ObjectKey, PodDisruptionBudget]
KEPT = coded(QUEUED, "node(s) were kept for earlier pods")


@frozen
class Placement:
    """A scheduling decision. `refused` maps each node that rejects the pod to its reasons."""

    scores: tuple[Score, ...]  # best first; empty if the pod fits on no node
    refused: dict[str, tuple[str, ...]]
    preemption: Preemption | None = None  # the pods to evict so that it fits later
    volumes: tuple[VolumeChoice, ...] = ()  # for its unbound claims, on the best node
    blocked: str = ""  # a problem with a claim that rules out every node
    is_short: bool = False  # The best node is under pressure, so only a pod in need goes there.

    @property
    def node(self) -> str | None:
        return self.scores[0].node if self.scores else None

    @property
    def obstacles(self) -> list[str]:
        """Return the codes of the reasons for which nodes reject the pod."""
        if self.blocked:
            return codes_of([self.blocked]) or ["Claim"]
        return codes_of(reason for reasons in self.refused.values() for reason in reasons)

    @property
    def message(self) -> str:
        if self.blocked:
            return f"0/{len(self.refused)} nodes are available: {self.blocked}."
        return summary(len(self.scores) + len(self.refused), self.refused)

    @property
    def refusal(self) -> Refusal:
        return Refusal(self.message, tuple(self.obstacles))


def place(pod: Pod, snapshot: Snapshot, rooms: Sequence[NodeUsage] = ()) -> Placement:
    """Decide where the pod would run if it were not bound yet. `rooms` replaces today's usage."""
    rooms = rooms or tuple(room_of(n, snapshot, without=pod) for n in snapshot.list(Node))
    wanted = tuple(needs(pod, snapshot))
    fit = _with_images(VolumePlanner(snapshot).fit(pod, rooms), pod, rooms, snapshot)
    return decide(pod, rooms, namespaces_of(snapshot), fit, wanted)


def suitable_nodes(pod: Pod, snapshot: Snapshot) -> set[str]:
    """Return the nodes that could run the pod if all were in order and empty."""
    ready = (Condition(type="Ready", status="True"),)
    nodes = snapshot.list(Node)
    well = (attrs.evolve(n, status=attrs.evolve(n.status, conditions=ready)) for n in nodes)
    return {score.node for score in place(pod, snapshot, [room(n, ()) for n in well]).scores}


def _with_images(
    fit: VolumeFit, pod: Pod, rooms: Sequence[NodeUsage], snapshot: Snapshot
) -> VolumeFit:
    """Also refuse the nodes of the wrong architecture. As for volumes, preemption cannot help."""
    wrong = wrong_architecture(pod, rooms, partial(built_for, snapshot=snapshot))
    return attrs.evolve(fit, refused={**fit.refused, **wrong}) if wrong else fit


def decide(
    pod: Pod,
    rooms: Sequence[NodeUsage],
    namespaces: Namespaces,
    volumes: VolumeFit = NO_CLAIMS,
    wanted: Sequence[Need] = (),
) -> Placement:
    if volumes.blocked:
        return Placement((), {r.name: (volumes.blocked,) for r in rooms}, blocked=volumes.blocked)
    topology = Topology(pod, rooms, namespaces)
    short = {r.name: why for r in rooms if (why := pressure(pod, r.node))}
    tolerant = despite_pressure(pod) if short else pod
    refused = {r.name: reasons for r in rooms if (reasons := refusals(tolerant, r, topology))}
    refused = {name: (why,) for name, why in _excluded(rooms, volumes, wanted).items()} | refused
    fit = [r for r in rooms if r.name not in refused]
    ranked = scores(pod, fit, topology, volumes.scores([r.name for r in fit]))
    binding = (r.node for r in fit if any(c.volume.node() for c in volumes.choices.get(r.name, ())))
    marked = part_time.among(r.node for r in fit)
    is_first = marked and full_time.is_needed(pod, rooms)
    if avoided := marked if is_first else part_time.among(binding):
        # A full-time host is preferred for a service's first pod, and where a volume ties the pod
        # to its host. The pod's own preferences and its related volumes count for more.
        ranked = tuple(sorted(ranked, key=lambda s: (-(s.preference or 0), s.node in avoided)))
    if short:
        ranked = tuple(sorted(ranked, key=lambda score: score.node in short))
    if short and COMPOSE_SERVICE in pod.metadata.labels:
        # A service prefers the host at which its clients and its peers expect it.
        ranked = tuple(sorted(ranked, key=lambda score: -(score.preference or 0)))
    ranked = tuple(sorted(ranked, key=lambda score: score.node not in volumes.preferred))
    if wanted:
        unmet = {r.name: sum(not need.met(r.node) for need in wanted) for r in fit}
        ranked = tuple(sorted(ranked, key=lambda score: unmet[score.node]))
    if not ranked:
        return Placement((), refused)
    best = ranked[0].node
    refused |= {s.node: (short[s.node],) for s in ranked[1:] if s.node in short}
    ranked = tuple(score for score in ranked if score.node not in refused)
    return Placement(ranked, refused, volumes=volumes.choices.get(best, ()), is_short=best in short)


def _excluded(
    rooms: Sequence[NodeUsage], volumes: VolumeFit, wanted: Sequence[Need]
) -> dict[str, str]:
    """Return the nodes on which preemption cannot help, with the reason."""
    lacks = {r.name: why for r in rooms if wanted and (why := refusal(wanted, r.node))}
    return {**lacks, **volumes.refused}


def namespaces_of(snapshot: Snapshot) -> Namespaces:
    """Affinity terms may select pods by the labels of their namespaces."""
    return {ns.metadata.name: ns.metadata.labels for ns in snapshot.list(Namespace)}


def room_of(node: Node, snapshot: Snapshot, without: Pod | None = None) -> NodeUsage:
    uid = without.metadata.uid if without is not None else None
    bound = unended_on(snapshot, node.metadata.name)
    return room(node, (p for p in bound if uid is None or p.metadata.uid != uid))


class Placer:
    """Tracks node capacity and disruption budgets across a sequence of placements."""

    def __init__(self, snapshot: Snapshot, now: float, *, dry_run: bool = False) -> None:
        self._volumes = VolumePlanner(snapshot, dry_run=dry_run)
        self._snapshot = snapshot
        self._now = now
        self._namespaces = namespaces_of(snapshot)
        self._rooms = {n.metadata.name: room_of(n, snapshot) for n in snapshot.list(Node)}
        self._victims: set[str | None] = set()  # uids of victims
        self._budgets: Budgets = {}  # their state after the victims are evicted
        self.priority = priorities(snapshot)
        self.counted = 0  # the pods that it has placed or reserved room for

    def place(self, pod: Pod, kept: Collection[str] = ()) -> Placement:
        """Place the pod on a node that is not `kept`, with preemption if needed, and count it."""
        placement = self.trial(pod, kept)
        self._count(pod, placement)
        self._volumes.take(placement.volumes)
        if placement.preemption is not None:
            for victim in placement.preemption.victims:
                self._victims.add(victim.metadata.uid)
                self._budgets = self._spend(victim, self._budgets) or self._budgets
        return placement

    def trial(self, pod: Pod, kept: Collection[str] = ()) -> Placement:
        """Return what `place` would, and count nothing."""
        evictable = self._allowed if may_preempt(pod, self._snapshot) else _none
        return self._placed(pod, evictable, kept)

    def reserve(self, pod: Pod, kept: Collection[str] = ()) -> bool:
        """Reserve room, without preemption, for a pod outside this batch. False if it has none."""
        return self._count(pod, self._placed(pod, _none, kept))

    def has_repelling_pods(self) -> bool:
        return any(here.repelling for here in self._rooms.values())

    def clear(self, gone: set[str | None]) -> None:
        """Free the resources of the pods with these uids."""
        self._rooms = {name: here.without(gone) for name, here in self._rooms.items()}

    def spent(self) -> tuple[Write, ...]:
        """Return the writes that record victims in their budgets, unless changed meanwhile."""
        return tuple(
            PutStatus(
                key, unstructure_part(pdb.status), uid=pdb.metadata.uid, expected=revision(pdb)
            )
            for key, pdb in self._budgets.items()
        )

    def _placed(self, pod: Pod, evictable: EvictionFilter, kept: Collection[str] = ()) -> Placement:
        rooms = tuple(self._rooms.values())
        volumes = _with_images(self._volumes.fit(pod, rooms), pod, rooms, self._snapshot)
        if kept:
            volumes = attrs.evolve(
                volumes, refused={**dict.fromkeys(kept, KEPT), **volumes.refused}
            )
        wanted = tuple(needs(pod, self._snapshot))
        placement = decide(pod, rooms, self._namespaces, volumes, wanted)
        if placement.blocked or placement.node is not None:
            return placement
        found = preempt(
            despite_pressure(pod),
            rooms,
            self._namespaces,
            self.priority,
            self._stopping,
            evictable,
            _excluded(rooms, volumes, wanted),
        )
        return placement if found is None else attrs.evolve(placement, preemption=found)

    def _count(self, pod: Pod, placement: Placement) -> bool:
        """Count the pod on the node that it has got or preempts for. False if there is none."""
        node = placement.preemption.node if placement.preemption else placement.node
        if node is None:
            return False
        self._rooms[node] = self._rooms[node].with_pod(pod)
        self.counted += 1
        return True

    def _stopping(self, pod: Pod) -> bool:
        return podstate.is_deleting(pod) or pod.metadata.uid in self._victims

    def _allowed(self, pods: Sequence[Pod]) -> list[Pod]:
        """Select in order the pods that the budgets allow to evict, skipping simulated ones."""
        budgets, out = self._budgets, list[Pod]()
        for pod in pods:
            after = self._spend(pod, budgets) if self._snapshot.find(pod.key) is not None else None
            if after is not None:
                budgets = after
                out.append(pod)
        return out

    def _spend(self, pod: Pod, budgets: Budgets) -> Budgets | None:
        """Return the budgets after the pod's eviction, or None if they forbid it."""
        verdict = may_evict(pod, self._snapshot, self._now, budgets)
        if verdict.refusal:
            return None
        return budgets if verdict.pdb is None else {**budgets, verdict.pdb.key: verdict.pdb}


def _none(_: Sequence[Pod]) -> list[Pod]:
    return []
