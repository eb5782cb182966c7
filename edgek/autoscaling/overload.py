"""Tells a maximum that is too low for the load from one that a burst only touches. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.autoscaling.demand import Demand
from edgek.autoscaling.policy import Policy, SensorSource

# For how many seconds the load must stay at each multiple of its target. Pods that are held to
# their CPU request never show the higher one.
LASTING_S = {2.0: 40.0, 1.2: 300.0}
RELIEF_S = 15.0  # It is over when the maximum has been enough for this long.


class Overload:
    def __init__(self, now: float) -> None:
        self._short_at = now
        self._below_at = dict.fromkeys(LASTING_S, now)

    def see(
        self,
        policy: Policy,
        demands: Sequence[Demand],
        current: int,
        ready: int,
        now: float,
        *,
        held: bool,
    ) -> bool:
        """Return whether it is overloaded. Pods that are not ready yet may still be enough.

        `held` is what the status says, whichever node wrote it. Only readings can end it.
        A dry run is never overloaded, nor is an autoscaler whose minimum equals its maximum.
        """
        most = policy.max_replicas
        at_maximum = current == most > policy.min_replicas
        load = _load(policy, demands) if at_maximum else 0.0
        sensors = zip(policy.sources, demands, strict=True)
        if load or any(_is_in_doubt(source, demand, most) for source, demand in sensors):
            self._short_at = now
        for multiple in LASTING_S:
            if load < multiple or ready < most:
                self._below_at[multiple] = now
        lasting = any(now - at >= LASTING_S[multiple] for multiple, at in self._below_at.items())
        return lasting or (held and at_maximum and now - self._short_at < RELIEF_S)


def _is_in_doubt(source: SensorSource, demand: Demand, most: int) -> bool:
    """Return whether a sensor may ask for no more only because readings or pods are missing."""
    if demand.replicas is None or demand.partial:
        return True
    if not (source.of_pods and demand.value and demand.target) or source.rate_spec:
        return False
    return demand.pods < most and demand.value / demand.target > demand.pods


def _load(policy: Policy, demands: Sequence[Demand]) -> float:
    """Return the highest multiple of its target among the sensors that ask for more, or 0."""
    loads = (
        demand.value / demand.target / (1 if source.rate_spec else policy.max_replicas)
        for source, demand in zip(policy.sources, demands, strict=True)
        if demand.value and demand.target and (demand.replicas or 0) > policy.max_replicas
    )
    return max(loads, default=0.0)
