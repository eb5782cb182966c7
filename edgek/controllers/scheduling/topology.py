"""Evaluates pod affinity, anti-affinity and topology spread constraints.

A `Topology` is built for one pod. It counts the matching pods per topology value once, and then
answers for each node. Unlike Kubernetes, it ignores unreachable nodes: their pods neither attract
nor repel, and a zone with no reachable node is not a domain. This lets the pods of a lost node run
elsewhere.

Source: Kubernetes' pkg/scheduler/framework/plugins (interpodaffinity, podtopologyspread).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from edgek.api.affinity import PodAffinityTerm, TopologySpreadConstraint
from edgek.api.meta import StrMap, get_condition
from edgek.api.pod import Pod
from edgek.api.selectors import matches
from edgek.controllers.scheduling import affinity
from edgek.controllers.scheduling.demand import NodeUsage
from edgek.controllers.scheduling.refusal import coded

Namespaces = Mapping[str, StrMap]  # name -> labels

AFFINITY = "node(s) didn't match pod affinity rules"
ANTI_AFFINITY = coded("Spread", "node(s) didn't match pod anti-affinity rules")
EXISTING = coded("Spread", "node(s) didn't satisfy existing pods anti-affinity rules")
SPREAD = coded("Spread", "node(s) didn't match pod topology spread constraints")
MISSING = " (missing required label)"


class Topology:
    """The constraints that existing pods put on one pod, for each node."""

    def __init__(self, pod: Pod, rooms: Sequence[NodeUsage], namespaces: Namespaces) -> None:
        self._pod = pod
        self._namespaces = namespaces
        self._rooms = [room for room in rooms if not is_away(room)]
        self._attracting = required(pod, anti=False)
        self._repelling = required(pod, anti=True)
        self._wanted = self._count_wanted()
        self._avoided = [(t.topology_key, self._count(t)) for t in self._repelling]
        self._forbidden = self._forbidden_by_others()
        self._hard = [(c, self._domains(c)) for c in pod.spec.hard_spread]

    # --- filters -----------------------------------------------------------------------------

    def refusals(self, room: NodeUsage) -> Iterator[str]:
        labels = room.node.metadata.labels
        if not self._attracted(labels):
            yield AFFINITY
        elif any(key in labels and counts[labels[key]] for key, counts in self._avoided):
            yield ANTI_AFFINITY
        elif any(labels.get(key) == value for key, value in self._forbidden):
            yield EXISTING
        else:
            yield from self._spread_refusals(labels)

    def _attracted(self, labels: StrMap) -> bool:
        if any(t.topology_key not in labels for t in self._attracting):
            return False
        if not any(self._wanted.values()) and self._is_first():
            return True
        return all(self._wanted[t.topology_key, labels[t.topology_key]] for t in self._attracting)

    def _is_first(self) -> bool:
        """Return whether no pod matches yet but this one would, so that the first can start."""
        return all(self._selects(t, self._pod, self._pod) for t in self._attracting)

    def _count_wanted(self) -> Counter[tuple[str, str]]:
        """Count the pods that match every required affinity term, per topology key and value."""
        counts: Counter[tuple[str, str]] = Counter()
        if not self._attracting:
            return counts
        for room, other in self._others():
            if all(self._selects(t, self._pod, other) for t in self._attracting):
                for key in {t.topology_key for t in self._attracting}:
                    value = room.node.metadata.labels.get(key)
                    if value is not None:
                        counts[key, value] += 1
        return counts

    def _forbidden_by_others(self) -> set[tuple[str, str]]:
        """Find the domains where the anti-affinity of existing pods excludes this pod."""
        return {
            (term.topology_key, value)
            for room in self._rooms
            for other in room.repelling
            if other.metadata.uid is None or other.metadata.uid != self._pod.metadata.uid
            for term in required(other, anti=True)
            if (value := room.node.metadata.labels.get(term.topology_key)) is not None
            and self._selects(term, other, self._pod)
        }

    def _spread_refusals(self, labels: StrMap) -> Iterator[str]:
        for constraint, counts in self._hard:
            value = labels.get(constraint.topology_key)
            if value is None:
                yield coded("Spread", SPREAD + MISSING)
                return
            least = min(counts.values(), default=0)
            if len(counts) < (constraint.min_domains or 1):
                least = 0
            itself = matches(constraint.label_selector, self._pod.metadata.labels)
            if counts.get(value, 0) + itself - least > constraint.max_skew:
                yield SPREAD
                return

    def _domains(self, constraint: TopologySpreadConstraint) -> dict[str, int]:
        """Count matching pods per topology value, over the nodes eligible for the pod."""
        counts: dict[str, int] = {}
        for room in self._rooms:
            value = room.node.metadata.labels.get(constraint.topology_key)
            if value is not None and affinity.admits(self._pod, room.node):
                counts[value] = counts.get(value, 0) + self._matching(constraint, room)
        return counts

    def _matching(self, constraint: TopologySpreadConstraint, room: NodeUsage) -> int:
        return sum(
            other.metadata.namespace == self._pod.metadata.namespace
            and other.metadata.deletion_timestamp is None
            and constraint.label_selector is not None
            and matches(constraint.label_selector, other.metadata.labels)
            for other in room.pods
        )

    # --- pods that are placed already --------------------------------------------------------

    def crowding(self, room: NodeUsage) -> tuple[TopologySpreadConstraint, dict[str, int]] | None:
        """Return a hard constraint, with its counts, for which the node's domain has too many."""
        for constraint, counts in self._hard:
            here = counts.get(room.node.metadata.labels.get(constraint.topology_key, ""))
            if here is not None and here - min(counts.values()) > constraint.max_skew:
                return constraint, counts
        return None

    def excess(self) -> int:
        """Count the pods by which the domains exceed the skews of the hard constraints."""
        limits = ((min(n.values(), default=0) + c.max_skew, n) for c, n in self._hard)
        return sum(max(0, count - most) for most, counts in limits for count in counts.values())

    # --- scores ------------------------------------------------------------------------------

    def preferences(self, rooms: Sequence[NodeUsage]) -> list[int] | None:
        """Score each node from 0 to 100. Return None if no preference applies."""
        parts = [part for part in self.preference_parts(rooms) if any(part)]
        if not parts:
            return None
        scaled = [_scaled(part) for part in parts]
        return [sum(column) // len(scaled) for column in zip(*scaled, strict=True)]

    def preference_parts(self, rooms: Sequence[NodeUsage]) -> list[list[int]]:
        """Return each node's unscaled scores for node affinity, pod affinity and spread."""
        nodes = [affinity.preferred(self._pod, room.node) for room in rooms]
        return [nodes, self._affinity_scores(rooms), self._spread_scores(rooms)]

    def _affinity_scores(self, rooms: Sequence[NodeUsage]) -> list[int]:
        """Score by preferred pod affinity, with negative weights for anti-affinity."""
        out = [0] * len(rooms)
        spec = self._pod.spec.affinity
        for sign, part in ((1, spec and spec.pod_affinity), (-1, spec and spec.pod_anti_affinity)):
            terms = part.preferred_during_scheduling_ignored_during_execution if part else ()
            for weighted in terms:
                key = weighted.pod_affinity_term.topology_key
                counts = self._count(weighted.pod_affinity_term)
                for n, room in enumerate(rooms):
                    value = room.node.metadata.labels.get(key)
                    out[n] += sign * weighted.weight * (counts[value] if value is not None else 0)
        return out

    def _spread_scores(self, rooms: Sequence[NodeUsage]) -> list[int]:
        """Score by soft spread constraints, preferring domains with fewer pods."""
        out = [0] * len(rooms)
        for constraint in self._pod.spec.topology_spread_constraints:
            if constraint in self._pod.spec.hard_spread:
                continue
            counts = self._domains(constraint)
            worst = max(counts.values(), default=0) + 1  # a node without the label is no better
            for n, room in enumerate(rooms):
                value = room.node.metadata.labels.get(constraint.topology_key)
                out[n] -= worst if value is None else counts.get(value, worst)
        return out

    # --- counting ----------------------------------------------------------------------------

    def _others(self) -> Iterator[tuple[NodeUsage, Pod]]:
        uid = self._pod.metadata.uid
        for room in self._rooms:
            for other in room.pods:
                if uid is None or other.metadata.uid != uid:
                    yield room, other

    def _count(self, term: PodAffinityTerm) -> Counter[str]:
        """Count the pods that the term selects, per topology value."""
        counts: Counter[str] = Counter()
        for room, other in self._others():
            value = room.node.metadata.labels.get(term.topology_key)
            if value is not None and self._selects(term, self._pod, other):
                counts[value] += 1
        return counts

    def _selects(self, term: PodAffinityTerm, owner: Pod, other: Pod) -> bool:
        """Return whether `term`, from the spec of `owner`, selects `other`."""
        if term.label_selector is None:
            return False
        if not matches(term.label_selector, other.metadata.labels):
            return False
        namespace = other.metadata.namespace or ""
        if namespace in term.namespaces:
            return True
        if term.namespace_selector is not None:
            return matches(term.namespace_selector, self._namespaces.get(namespace, {}))
        return not term.namespaces and namespace == owner.metadata.namespace


def is_away(room: NodeUsage) -> bool:
    """Return whether the node is unreachable (see cache/node_liveness.py)."""
    ready = get_condition(room.node.status.conditions, "Ready")
    return ready is not None and ready.status == "Unknown"


def required(pod: Pod, *, anti: bool) -> tuple[PodAffinityTerm, ...]:
    spec = pod.spec.affinity
    part = None if spec is None else spec.pod_anti_affinity if anti else spec.pod_affinity
    return () if part is None else part.required_during_scheduling_ignored_during_execution


def _scaled(values: Iterable[int]) -> list[int]:
    """Scale the values to the range 0 to 100. If all are equal, they become 100."""
    listed = list(values)
    low, high = min(listed), max(listed)
    return [100 if high == low else 100 * (v - low) // (high - low) for v in listed]
