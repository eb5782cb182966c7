"""Lets a round settle the other pods that are due, as far as they only have to be refused.

Each of those would otherwise get a round of its own, which goes through all waiting pods. A pod
that would be bound, or would preempt others, still gets its own round.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Hashable

from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduler.placement import Placer
from edgek.controllers.scheduler.priority import Refusal
from edgek.controllers.scheduler.waiting import Waiting

# A round tries this many pods, and writes this many refusals. That takes about 50 ms on a PC.
REFUSALS = 250
# In a longer queue it takes more, since each round also goes through the whole queue.
ROUNDS_MAX = 10


class Trials:
    """Asks a placer why pods fit nowhere, and only once for all pods that are alike."""

    def __init__(self, placer: Placer, snapshot: Snapshot) -> None:
        self._placer, self._has_policies = placer, snapshot.has(WorkloadPolicy)
        self._known: dict[Hashable, Refusal | None] = {}

    def __len__(self) -> int:
        return len(self._known)

    def refusal(self, waiting: Waiting, kept: Collection[str] = ()) -> Refusal | None:
        """Return None if the pod would get a node that is not `kept`, now or by preemption."""
        case = waiting.shape, self._kin(waiting), self._placer.counted, frozenset(kept)
        if case not in self._known:
            placement = self._placer.trial(waiting.pod, kept)
            has_node = placement.node or placement.preemption
            self._known[case] = None if has_node else placement.refusal
        return self._known[case]

    def _kin(self, waiting: Waiting) -> Hashable:
        """Return what pods of one shape must also share, if they are to get the same answer.

        A shape leaves out the owner, and the labels that name a pod's Job and index."""
        if not waiting.is_of_job:
            return waiting.siblings
        spec = waiting.pod.spec
        selects_pods = spec.affinity is not None or spec.topology_spread_constraints
        may_be_selected = selects_pods or self._has_policies or self._placer.has_repelling_pods()
        return waiting.key if may_be_selected else None


class Refusals:
    """Collects the refusals of one round. `may_place` says whether a pod is this node's matter."""

    def __init__(
        self,
        trials: Trials,
        due: Container[object],
        may_place: Callable[[Pod], bool],
        waiting: int,
    ) -> None:
        self.trials = trials
        self.changed: list[tuple[Pod, Refusal]] = []
        self.unchanged: set[ObjectKey] = set()
        self.due, self._may_place = due, may_place
        self._limit = max(REFUSALS, waiting // ROUNDS_MAX)

    def is_full(self) -> bool:
        return max(len(self.changed), len(self.trials)) >= self._limit

    def wants(self, waiting: Waiting) -> bool:
        return waiting.key in self.due and not self.is_full()

    def add(self, waiting: Waiting, refusal: Refusal | None) -> None:
        """Settle the pod, unless it has no refusal or this node may not decide about it now."""
        if refusal is None:
            return
        is_unchanged = waiting.refusal == refusal
        # Only a claim's closed gate has a message of its own.
        needs_gate = waiting.has_claims or not is_unchanged
        if needs_gate and not self._may_place(waiting.pod):
            return
        if is_unchanged:
            self.unchanged.add(waiting.key)
        else:
            self.changed.append((waiting.pod, refusal))
