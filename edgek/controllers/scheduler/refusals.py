"""Lets a round settle the other pods that are due, as far as they only have to be refused.

Each of those would otherwise get a round of its own, which goes through all waiting pods. A pod
that would be bound, or would preempt others, still gets its own round.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Hashable

from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.controllers.scheduler.placement import Placer
from edgek.controllers.scheduler.priority import Refusal
from edgek.controllers.scheduler.waiting import Waiting

# A round tries this many pods, and writes this many refusals. That takes about 50 ms on a PC.
REFUSALS_MAX = 250


class Trials:
    """Asks a placer why pods fit nowhere, and only once for all equal replicas."""

    def __init__(self, placer: Placer) -> None:
        self._placer = placer
        self._known: dict[Hashable, Refusal | None] = {}

    def __len__(self) -> int:
        return len(self._known)

    def refusal(self, waiting: Waiting, kept: Collection[str] = ()) -> Refusal | None:
        """Return None if the pod would get a node that is not `kept`, now or by preemption."""
        is_replica = waiting.siblings is not waiting.key
        alike = (waiting.siblings, waiting.shape) if is_replica else waiting.key
        case = alike, self._placer.counted, frozenset(kept)
        if case not in self._known:
            placement = self._placer.trial(waiting.pod, kept)
            has_node = placement.node or placement.preemption
            self._known[case] = None if has_node else placement.refusal
        return self._known[case]


class Refusals:
    """Collects the refusals of one round. `may_place` says whether a pod is this node's matter."""

    def __init__(
        self, placer: Placer, due: Container[ObjectKey], may_place: Callable[[Pod], bool]
    ) -> None:
        self.trials = Trials(placer)
        self.changed: list[tuple[Pod, Refusal]] = []
        self.unchanged: set[ObjectKey] = set()
        self._due, self._may_place = due, may_place

    def is_full(self) -> bool:
        return max(len(self.changed), len(self.trials)) >= REFUSALS_MAX

    def wants(self, waiting: Waiting) -> bool:
        return waiting.key in self._due and not self.is_full()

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
