"""Collects the decisions of `plan` and `termination` into a `PodPlan`."""

from __future__ import annotations

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.host.runtime.model import Action, PlanInputs, PodPlan, WaitingReason
from edgek.util.classes import field, frozen


@frozen
class PlanBuilder:
    pod: Pod
    inputs: PlanInputs
    actions: list[Action] = field(factory=list)
    waiting: dict[str, WaitingReason] = field(factory=dict)
    wakes: list[float] = field(factory=list)

    def do(self, action: Action) -> bool:
        """Add the action unless its target is busy or blocked. Return whether it was added."""
        if action.target in self.inputs.busy:
            return False
        waiting = self.inputs.blocked.get(action.target)
        if waiting is not None:
            if waiting.retry_at is None:
                return False
            if waiting.retry_at > self.inputs.now:
                self.wakes.append(waiting.retry_at)
                return False
        if action not in self.actions:
            self.actions.append(action)
        return True

    def is_busy(self, *prefixes: str) -> bool:
        """Return whether an action is in progress whose target has one of these prefixes."""
        return any(target.startswith(prefixes) for target in self.inputs.busy)

    def done(self) -> PodPlan:
        return PodPlan(
            actions=tuple(self.actions),
            wake_at=min(self.wakes, default=None),
            waiting=self.waiting,
        )

    def spec(self, name: str) -> Container | None:
        """Return the container's spec, or None if the pod is known only by its labels."""
        return next((c for c in self.pod.spec.every_container if c.name == name), None)
