"""Predicts where the pods of an apply would run, by simulating the scheduler without writes.

It models the final state: pods that are no longer wanted are removed, pending pods are placed, and
then new pods are placed one by one in order of priority. The only intermediate step that it checks
is whether a rolling update could start.

Ties between nodes depend on pod ids, which are not known yet, so it predicts counts but not which
pod goes where. The result holds only for the current state of the cluster.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

import attrs

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.pinning import pinned
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.planner import VolumePlanner
from edgek.controllers.runtime.writes import controller_of
from edgek.controllers.scheduler.needs import needs
from edgek.controllers.scheduler.placement import Placement, Placer, decide, namespaces_of, room_of
from edgek.util.classes import define, field, frozen

T = TypeVar("T", bound=Object)
PODS_MAX = 1000  # pods simulated in one plan; each takes a millisecond with a hundred nodes
TOO_MANY = f"not simulated: a plan places at most {PODS_MAX} pods"


@frozen
class SchedulingDryRun:
    """The predicted outcome for the pods of one object.

    `placed` counts new pods per node, and `waiting` counts unschedulable ones per reason. `evicted`
    lists the pods that would be preempted. `stalls` says why the rollout could not start, or is "".
    """

    key: ObjectKey
    stay: int
    go: int
    placed: Counter[str]
    waiting: Counter[str]
    evicted: tuple[ObjectKey, ...] = ()
    stalls: str = ""
    sample: Pod | None = field(default=None, eq=False)  # one of its new pods
    obstacles: dict[str, list[str]] = field(factory=dict, eq=False)  # the codes of each reason


def place_all(
    objects: Sequence[Object],
    snapshot: Snapshot,
    now: float,
    pods_of: Callable[[Object, Snapshot], PodSet | None],
) -> Iterator[SchedulingDryRun | None]:
    """Simulate scheduling for `objects`, given as they would be after the apply, with defaults.

    It yields None after each decision, so that the caller can let other tasks run. At the end it
    yields the results in the order of the objects.
    """
    applied: Any = AppliedSnapshot(snapshot, objects)
    sets = [made for obj in objects if (made := pods_of(obj, applied)) is not None]
    applied.owners = {it.owner.key: it.owner for it in sets if it.owner is not None}
    placer = Placer(applied, now, dry_run=True)
    placer.clear({p.metadata.uid for it in sets for p in it.removed})
    priority = placer.priority
    for waiting in sorted(_waiting(applied, sets), key=lambda p: -priority(p))[:PODS_MAX]:
        _placed(waiting, placer)
        yield None
    left = PODS_MAX
    for it in sorted(sets, key=lambda it: -priority(it.pod(0))):
        it.stalls = _stalls(it, applied)
        simulated, left = min(it.new, left), left - min(it.new, left)
        if it.new > simulated:
            it.waiting[TOO_MANY] = it.new - simulated
        for number in range(simulated):
            pod = it.pod(number)
            placement = _placed(pod, placer)
            if placement.preemption is not None:
                it.placed[placement.preemption.node] += 1
                it.evicted += [victim.key for victim in placement.preemption.victims]
            elif placement.node:
                it.placed[placement.node] += 1
            else:
                it.waiting[placement.message] += 1
                it.obstacles[placement.message] = placement.obstacles
            yield None
    yield from (it.result() for it in sets)


class AppliedSnapshot:
    """A snapshot that includes the applied objects, except for pods, which are yet to be placed.

    `find` shows what is stored, and else the `owners` of new pods, by which policies select them.
    """

    def __init__(self, snapshot: Snapshot, objects: Sequence[Object]) -> None:
        self._snapshot, self._new = snapshot, Index()
        self.owners: dict[ObjectKey, Object] = {}
        for obj in objects:
            if not isinstance(obj, Pod):
                self._new.put(obj)

    def find(self, key: ObjectKey) -> Object | None:
        return self._snapshot.find(key) or self.owners.get(key)

    def get(self, cls: type[T], namespace: str, name: str) -> T | None:
        return self._new.get(cls, namespace, name) or self._snapshot.get(cls, namespace, name)

    def list(self, *query: Any, **more: Any) -> tuple[Object, ...]:
        return self._merged(self._snapshot.list(*query, **more), self._new.list(*query, **more))

    def has(self, *query: Any) -> bool:
        return self._snapshot.has(*query) or self._new.has(*query)

    def indexed(self, *query: Any) -> tuple[Object, ...]:
        return self._merged(self._snapshot.indexed(*query), self._new.indexed(*query))

    def _merged(self, old: Sequence[Object], new: Sequence[Object]) -> tuple[Object, ...]:
        return (*(obj for obj in old if self._new.find(obj.key) is None), *new)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._snapshot, name)


@define
class PodSet:
    """One object's pods. `new` counts those to be placed, including the `pending` ones."""

    obj: Object
    template: PodTemplateSpec
    owner: Object | None  # the pods' controller: for a Deployment, its ReplicaSet
    stays: Sequence[Pod]
    removed: Sequence[Pod]
    pending: Sequence[Pod]
    new: int
    creates_first: bool = False  # no old pod is deleted until a new one runs
    placed: Counter[str] = field(factory=Counter)
    waiting: Counter[str] = field(factory=Counter)
    obstacles: dict[str, list[str]] = field(factory=dict)
    evicted: list[ObjectKey] = field(factory=list)
    stalls: str = ""

    def pod(self, number: int) -> Pod:
        meta = attrs.evolve(
            self.template.metadata,
            name=f"{self.obj.metadata.name}-{number}",
            namespace=self.obj.metadata.namespace,
            uid=f"{self.obj.key} {number}",
            owner_references=(controller_of(self.owner),) if self.owner is not None else (),
        )
        return Pod(metadata=meta, spec=pinned(self.template.spec))

    def result(self) -> SchedulingDryRun:
        counts = len(self.stays), len(self.removed), self.placed, self.waiting, tuple(self.evicted)
        return SchedulingDryRun(self.obj.key, *counts, self.stalls, self.pod(0), self.obstacles)


def pod_set(
    obj: Object,
    template: PodTemplateSpec,
    owner: Object | None,
    kept: Sequence[Pod],
    removed: Sequence[Pod],
    wanted: int,
) -> PodSet:
    stays = [pod for pod in kept if pod.spec.node_name]
    pending = [pod for pod in kept if not pod.spec.node_name]
    return PodSet(obj, template, owner, stays, removed, pending, wanted - len(stays))


def active_pods(owner: Object, snapshot: Snapshot) -> list[Pod]:
    uid = owner.metadata.uid
    return [p for p in snapshot.owned(Pod, uid) if podstate.is_active(p)] if uid else []


def uid_of(obj: Object) -> str:
    """Return the uid, or a unique placeholder for an object that does not exist yet."""
    return obj.metadata.uid or str(obj.key)


def _waiting(snapshot: Snapshot, sets: Sequence[PodSet]) -> list[Pod]:
    """Return the pending pods that do not belong to the applied objects."""
    ours = {pod.metadata.uid for it in sets for pod in (*it.removed, *it.pending)}
    waiting = (p for p in snapshot.on_node("") if podstate.is_active(p))
    return [p for p in waiting if p.metadata.uid not in ours]


def _placed(pod: Pod, placer: Placer) -> Placement:
    """Place one pod, and remove the pods that it preempts."""
    placement = placer.place(pod)
    if placement.preemption is not None:
        placer.clear({victim.metadata.uid for victim in placement.preemption.victims})
    return placement


def _stalls(it: PodSet, snapshot: Snapshot) -> str:
    """Check that one new pod fits beside the old ones, if none of them may be removed first."""
    if not it.creates_first or not it.removed or not it.new:
        return ""
    rooms = tuple(room_of(node, snapshot) for node in snapshot.list(Node))
    volumes = VolumePlanner(snapshot, dry_run=True).fit(it.pod(0), rooms)
    wanted = tuple(needs(it.pod(0), snapshot))
    placement = decide(it.pod(0), rooms, namespaces_of(snapshot), volumes, wanted)
    return "" if placement.node is not None else placement.message
