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

from collections.abc import Iterator
from functools import cached_property
from operator import itemgetter
from typing import NamedTuple

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.records import records_in
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot, unended_on
from edgek.controllers.admission import chain
from edgek.controllers.partition import home
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduler.priority import (
    Rank,
    is_of_job,
    priorities,
    rank_of_job,
    with_priority,
)
from edgek.controllers.scheduler.waiting import Waiting, WaitingPods, looking_at_each
from edgek.controllers.scheduling.demand import NodeUsage, demand, room
from edgek.util.tasks.sliced import Sliced

FIRST_POD_S = 30.0  # A new Job keeps its place for this long without a pod.


class Turn(NamedTuple):
    """One waiting pod."""

    waiting: Waiting
    rank: Rank
    hosts: frozenset[str]  # where it fits once the Jobs there have ended
    reserves: frozenset[str]  # those of them that it closes to later pods
    takes_room: bool
    is_behind: bool  # Trying it is pointless until an earlier pod has left the queue.

    @property
    def pod(self) -> Pod:
        return self.waiting.pod


class Queue:
    """Get it with `snapshot.derived(Queue)`. `turns` omits the pods that no node may bind now."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._priority = priorities(snapshot)
        self._first_new_job: dict[float, Rank | None] = {}  # by the time
        self._turns: dict[ObjectKey, Turn] | None = None

    @property
    def turns(self) -> dict[ObjectKey, Turn]:
        if self._turns is None:
            self._turns = {turn.waiting.key: turn for turn in self._in_order()}
        return self._turns

    def building(self) -> Sliced[None]:
        """Work out `turns` step by step. The snapshot must not change meanwhile."""
        if self._turns is None:
            yield from looking_at_each(self._snapshot)
            turns = {}
            for turn in self._in_order():
                turns[turn.waiting.key] = turn
                yield
            self._turns = turns

    def _in_order(self) -> Iterator[Turn]:
        pods = self._snapshot.derived(WaitingPods)
        first: dict[bytes, Turn] = {}  # of each shape
        kept: set[str] = set()
        for its_rank, each in pods.in_order():
            if not pods.can_be_bound(each):
                continue
            like = first.get(each.shape)
            hosts = like.hosts if like else self._hosts(each.pod)
            has_requests = like.takes_room if like else takes_room(each.pod)
            if has_requests:
                follows = like is not None or hosts <= kept
            else:
                follows = like is not None and like.waiting.refusal is not None
            reserves = self._reserves(each.pod, hosts - kept)
            turn = Turn(each, its_rank, hosts, reserves, has_requests, bool(hosts) and follows)
            if like is None:
                first[each.shape] = turn
            kept |= reserves
            yield turn

    def _reserves(self, pod: Pod, hosts: frozenset[str]) -> frozenset[str]:
        if not hosts:
            return hosts
        snapshot, away = self._snapshot, self._snapshot.presence.away
        if any(score.node in hosts for score in place(pod, snapshot).scores):
            return hosts
        rooms = (room_of(node, snapshot) for node in snapshot.list(Node) if node.key.name in hosts)
        return frozenset({min(rooms, key=lambda r: (r.name in away, _lack(pod, r), r.name)).name})

    @cached_property
    def resting(self) -> frozenset[ObjectKey]:
        """The pods of Jobs that are behind, and already say so."""
        behind = (turn.waiting for turn in self.turns.values() if turn.is_behind)
        return frozenset(each.key for each in behind if each.is_of_job and each.is_queued)

    def _hosts(self, pod: Pod) -> frozenset[str]:
        return frozenset(s.node for s in place(pod, self._snapshot, self._without_jobs).scores)

    @cached_property
    def _without_jobs(self) -> list[NodeUsage]:
        return [
            room(node, (p for p in unended_on(self._snapshot, node.key.name) if not is_of_job(p)))
            for node in self._snapshot.list(Node)
        ]

    @cached_property
    def places(self) -> dict[str, int]:
        """The place, from 1, of each Job with a pod that waits its turn, by the Job's uid."""
        pods = (turn.waiting for turn in self.turns.values() if turn.hosts)
        uids = dict.fromkeys(each.owner_uid for each in pods if each.is_of_job)
        return {uid: number for number, uid in enumerate(uids, 1)}

    def follows_new_job(self, turn: Turn, now: float) -> bool:
        """Return whether an earlier Job is about to get its first pod."""
        if not turn.takes_room:
            return False
        if now not in self._first_new_job:
            self._first_new_job = {now: self._rank_of_first_new_job(now)}
        first = self._first_new_job[now]
        return first is not None and first < turn.rank

    def _rank_of_first_new_job(self, now: float) -> Rank | None:
        snapshot = self._snapshot
        ranked = []
        for job in snapshot.list(Job):
            new = snapshot.memo(_if_new, job)
            if new is not None and times.left_s(new.created_at, FIRST_POD_S, now):
                ranked.append((with_priority(new.rank, self._priority(new.pod)), job))
        ranked.sort(key=itemgetter(0))
        return next((its_rank for its_rank, job in ranked if not home.waiting(job, snapshot)), None)

    @cached_property
    def successors(self) -> list[Pod]:
        """The pods that updates will create in place of stopped ones. Jobs leave them the room."""
        found: list[Pod] = []
        for workload, missing in _between_pods(self._snapshot):
            pod = chain.sample_pod(workload)
            if missing > 0 and takes_room(pod):
                is_refused = chain.refusal_of_next_pod(workload, self._snapshot)
                found += [] if is_refused else [pod] * missing
        return found


class _NewJob(NamedTuple):
    pod: Pod  # a sample
    rank: Rank  # at priority 0
    created_at: float


def _if_new(job: Job) -> _NewJob | None:
    """Describe a Job that has had no pod yet."""
    if job.status.start_time or records_in(job.metadata.annotations):
        return None
    return _NewJob(chain.sample_pod(job), rank_of_job(job, 0), podstate.created_at(job))


def takes_room(pod: Pod) -> bool:
    return any(demand(pod).values())


def _lack(pod: Pod, here: NodeUsage) -> float:
    """Return the largest share of one of the pod's requests that is not free on the host."""
    return max([0.0, *(1 - here.left(name) / n for name, n in demand(pod).items() if n)])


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
