"""Decides which Services sleep, and for how long their clients are kept waiting. Pure.

A Service can sleep if it selects the pods of a workload that an Autoscaler may scale to zero. While
it has no ready endpoint, it is in one of three states:

    ASLEEP   a workload has no replicas, and the next connection scales it to one
    WAKING   a pod is on its way, or a connection was reported within the last second
    NONE     no pod became ready within WAKE_LIMIT_S, so connections are refused

Each node keeps its own clocks, in memory. The waiting clients reach the first pod together, so its
listen backlog must hold them all.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set
from typing import NamedTuple

from edgek.api.apps import EndpointSlice
from edgek.api.autoscalers import is_paused
from edgek.api.core import Service
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.meta import ObjectKey, StrMap
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.nftables.balancing import WAKE_LIMIT_S, Hold
from edgek.network.nftables.render import Live

# A Service reports nothing for this long after a connection, so that it cannot use up the shared
# rate limit. If its workload still has no replicas afterwards, the next packet tries again.
MUTE_S = 1.0


class _Target(NamedTuple):
    labels: StrMap  # of its pods
    at_zero: bool


class Sleep:
    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._targets: dict[str, dict[ObjectKey, _Target]] = {}  # by namespace
        self._muted: dict[ObjectKey, float] = {}  # Service -> until when
        self._waking: dict[ObjectKey, float] = {}  # Service -> until when
        self._given_up: set[ObjectKey] = set()
        self.asleep: dict[ObjectKey, list[ObjectKey]] = {}  # Service -> its workloads at zero
        self.sleepers: set[ObjectKey] = set()  # Services that can sleep and were not given up

    def read(self, keys: Set[ObjectKey]) -> set[ObjectKey]:
        """Return the Services that these changed Autoscalers and workloads affect."""
        affected: set[ObjectKey] = set()
        for namespace in {
            key.namespace
            for key in keys
            if key.kind == Autoscaler.KIND or key.namespace in self._targets
        }:
            old = self._targets.pop(namespace, {})
            new = {
                each.key: _Target(each.template().metadata.labels, each.desired() == 0)
                for each in wakeable(namespace, self._snapshot)
            }
            if self._snapshot.list(Autoscaler, namespace):  # Its target may be created later.
                self._targets[namespace] = new
            for key in old.keys() | new.keys():
                if old.get(key) != new.get(key):
                    for target in filter(None, (old.get(key), new.get(key))):
                        services = self._snapshot.selecting(Service, namespace, target.labels)
                        affected.update(service.key for service in services)
        return affected

    def hold(
        self, service: Service, slices: Iterable[EndpointSlice], live: Live | None, now: float
    ) -> Hold:
        """Record the Service's state, and return what happens to its new connections."""
        key = service.key
        muted, deadline = self._muted.get(key), self._waking.get(key, now + WAKE_LIMIT_S)
        given_up = key in self._given_up
        self.forget(key)
        targets = self._selected(service)
        if not targets:
            return Hold.NONE
        self.sleepers.add(key)
        if _has_ready_endpoint(slices, live):
            return Hold.NONE
        if at_zero := [workload for workload, target in targets.items() if target.at_zero]:
            self.asleep[key] = at_zero
            if muted is None:
                return Hold.ASLEEP
            self._muted[key] = muted
        elif given_up:
            self._given_up.add(key)
            self.sleepers.remove(key)
            return Hold.NONE
        else:
            self._waking[key] = deadline
        return Hold.WAKING

    def forget(self, service: ObjectKey) -> None:
        for table in (self._muted, self._waking, self.asleep):
            table.pop(service, None)
        self._given_up.discard(service)
        self.sleepers.discard(service)

    def called(self, service: ObjectKey, now: float) -> list[ObjectKey]:
        """Record a connection to the Service, and return the workloads to wake."""
        if service not in self.asleep or service in self._muted:
            return []
        self._muted[service] = now + MUTE_S
        return self.asleep[service]

    def deadline(self) -> float:
        """Return when `expire` is next due."""
        return min((*self._muted.values(), *self._waking.values()), default=float("inf"))

    def expire(self, now: float) -> set[ObjectKey]:
        """Return the Services whose state has run out. The caller must ask `hold` again."""
        late = {key for key, until in self._waking.items() if until <= now}
        due = late | {key for key, until in self._muted.items() if until <= now}
        self._given_up |= late
        for key in due:
            self._muted.pop(key, None)
            self._waking.pop(key, None)
        return due

    def _selected(self, service: Service) -> dict[ObjectKey, _Target]:
        spec = service.spec
        if not spec.selector or spec.cluster_ip == "None" or spec.type == "ExternalName":
            return {}
        return {
            key: target
            for key, target in self._targets.get(service.key.namespace, {}).items()
            if spec.selector.items() <= target.labels.items()
        }


def wakeable(namespace: str, snapshot: Snapshot) -> Iterator[Workload]:
    """Yield the workloads that a connection scales up from zero."""
    for scaler in snapshot.list(Autoscaler, namespace):
        if scaler.spec.min_replicas != 0 or scaler.is_dry_run() or is_paused(scaler):
            continue
        workload = snapshot.find(scaler.target_key())
        if not isinstance(workload, Workload) or workload.metadata.deletion_timestamp:
            continue
        if workload.metadata.controller_ref() is None:  # An owner would undo the wake-up.
            yield workload


def _has_ready_endpoint(slices: Iterable[EndpointSlice], live: Live | None) -> bool:
    return any(
        e.conditions.ready is not False
        and not e.conditions.terminating
        and (live is None or not e.node_name or live(e.node_name))
        for slice_ in slices
        for e in slice_.endpoints
    )
