"""The queue: the waiting pods in their order, and the hosts that each one waits for.

A waiting pod reserves one of the hosts where it would fit once their Jobs have ended: of those that
no earlier pod has reserved, the one on which it lacks least. No later Job's pod starts there, so
that lack only shrinks and a large pod is not starved. A pod that fits already keeps all its hosts
until it is seen bound, so that two home nodes do not give away the same room.
A pod without requests takes no room, and is not held back.

Nothing is stored. The scheduler and the verdicts of every host derive the queue from the objects.

Jobs that wait for a quota have no order, and later Jobs may start during a preempted Job's
back-off.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from functools import cached_property
from operator import attrgetter

import attrs

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import COMPLETION_INDEX, NAME_LABELS, UID_LABELS, Job
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.spec import PodSpec
from edgek.api.records import records_in
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission import chain
from edgek.controllers.partition import home
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduler.priority import (
    Rank,
    can_be_bound,
    is_of_job,
    is_queued,
    priorities,
    rank,
    rank_of_job,
    refusal_of,
)
from edgek.controllers.scheduling.demand import NodeUsage, demand, room
from edgek.util.classes import frozen

FIRST_POD_S = 30.0  # A new Job keeps its place for this long without a pod.
SHAPES_KEPT = 32  # A pod is compared with this many different ones before it.
_OWN_LABELS = frozenset((*NAME_LABELS, *UID_LABELS, COMPLETION_INDEX))
_OF_CONTAINER = attrgetter("resources", "image", "ports", "security_context", "volume_mounts")
_OF_SPEC = attrgetter(
    *(f.name for f in attrs.fields(PodSpec) if f.name not in ("containers", "hostname"))
)


@frozen
class Turn:
    """One waiting pod."""

    pod: Pod
    rank: Rank
    shape: int  # Pods that ask the same of a host have the same number.
    hosts: frozenset[str]  # where it fits once the Jobs there have ended
    reserves: frozenset[str]  # those of them that it closes to later pods
    takes_room: bool
    is_behind: bool  # Trying it is pointless until an earlier pod has left the queue.


class Queue:
    """Get it with `snapshot.derived(Queue)`. `turns` omits the pods that no node may bind now."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._priority = priorities(snapshot)
        self.turns: dict[ObjectKey, Turn] = {turn.pod.key: turn for turn in self._in_order()}

    def _in_order(self) -> Iterator[Turn]:
        snapshot = self._snapshot
        pods = (p for p in snapshot.on_node("") if can_be_bound(p, snapshot))
        ranked = {rank(pod, self._priority(pod), snapshot): pod for pod in pods}
        known: deque[tuple[object, Turn]] = deque(maxlen=SHAPES_KEPT)
        kept: set[str] = set()
        for number, (its_rank, pod) in enumerate(sorted(ranked.items())):
            shape = _shape(pod)
            like = next((turn for other, turn in known if other == shape), None)
            hosts = like.hosts if like else self._hosts(pod)
            has_requests = like.takes_room if like else takes_room(pod)
            if has_requests:
                follows = like is not None or hosts <= kept
            else:
                follows = like is not None and refusal_of(like.pod) is not None
            is_behind = bool(hosts) and follows
            reserves, its_shape = self._reserves(pod, hosts - kept), like.shape if like else number
            turn = Turn(pod, its_rank, its_shape, hosts, reserves, has_requests, is_behind)
            if like is None:
                known.appendleft((shape, turn))
            kept |= reserves
            yield turn

    def _reserves(self, pod: Pod, hosts: frozenset[str]) -> frozenset[str]:
        snapshot, away = self._snapshot, self._snapshot.presence.away
        if not hosts or any(score.node in hosts for score in place(pod, snapshot).scores):
            return hosts
        rooms = (room_of(node, snapshot) for node in snapshot.list(Node) if node.key.name in hosts)
        return frozenset({min(rooms, key=lambda r: (r.name in away, _lack(pod, r), r.name)).name})

    @cached_property
    def resting(self) -> frozenset[ObjectKey]:
        """The pods of Jobs that are behind, and already say so."""
        behind = (turn.pod for turn in self.turns.values() if turn.is_behind)
        return frozenset(pod.key for pod in behind if is_of_job(pod) and is_queued(pod))

    def _hosts(self, pod: Pod) -> frozenset[str]:
        return frozenset(s.node for s in place(pod, self._snapshot, self._without_jobs).scores)

    @cached_property
    def _without_jobs(self) -> list[NodeUsage]:
        return [
            room(node, (p for p in self._snapshot.on_node(node.key.name) if not is_of_job(p)))
            for node in self._snapshot.list(Node)
        ]

    @cached_property
    def places(self) -> dict[str, int]:
        """The place, from 1, of each Job with a pod that waits its turn, by the Job's uid."""
        pods = (turn.pod for turn in self.turns.values() if turn.hosts and is_of_job(turn.pod))
        uids = dict.fromkeys(ref.uid for pod in pods if (ref := pod.metadata.controller_ref()))
        return {uid: number for number, uid in enumerate(uids, 1)}

    def follows_new_job(self, turn: Turn, now: float) -> bool:
        """Return whether an earlier Job is about to get its first pod."""
        earlier = (created for its_rank, created in self._new_jobs if its_rank < turn.rank)
        return turn.takes_room and any(times.left_s(at, FIRST_POD_S, now) for at in earlier)

    @cached_property
    def _new_jobs(self) -> list[tuple[Rank, float]]:
        return [
            (rank_of_job(job, self._priority(chain.sample_pod(job))), podstate.created_at(job))
            for job in self._snapshot.list(Job)
            if not (job.status.start_time or records_in(job.metadata.annotations))
            and not home.waiting(job, self._snapshot)
        ]

    @cached_property
    def successors(self) -> list[Pod]:
        """The pods that updates will create in place of stopped ones. Jobs leave them the room."""
        found: list[Pod] = []
        for workload, missing in _between_pods(self._snapshot):
            pod = chain.sample_pod(workload)
            if missing > 0 and takes_room(pod):
                is_refused = chain.refusal(pod, self._snapshot) or chain.Room(self._snapshot).take(
                    pod
                )
                found += [] if is_refused else [pod] * missing
        return found


def takes_room(pod: Pod) -> bool:
    return any(demand(pod).values())


def _lack(pod: Pod, here: NodeUsage) -> float:
    """Return the largest share of one of the pod's requests that is not free on the host."""
    return max([0.0, *(1 - here.left(name) / n for name, n in demand(pod).items() if n)])


def _shape(pod: Pod) -> object:
    """Return what decides where the pod fits. Jobs of one batch differ in names and commands."""
    labels = {k: v for k, v in pod.metadata.labels.items() if k not in _OWN_LABELS}
    containers = [_OF_CONTAINER(container) for container in pod.spec.containers]
    return containers, pod.metadata.namespace, labels, pod.claim_names(), _OF_SPEC(pod.spec)


def _between_pods(snapshot: Snapshot) -> Iterator[tuple[Workload, int]]:
    """Yield the workloads that stop a pod before they create the next, and how many they lack."""

    def count(owner: Workload) -> int:
        return sum(
            not podstate.is_terminal(p) for p in snapshot.owned(Pod, owner.metadata.uid or "")
        )

    for d in snapshot.list(Deployment):
        if d.spec.strategy and d.spec.strategy.type == "Recreate" and not d.spec.paused:
            yield d, d.desired() - sum(map(count, snapshot.owned(ReplicaSet, d.metadata.uid or "")))
    for sts in snapshot.list(StatefulSet):
        if sts.status.update_revision != sts.status.current_revision:
            yield sts, min(1, sts.desired() - count(sts))
