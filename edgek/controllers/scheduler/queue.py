"""The queue: the waiting pods in their order, and the hosts that each one waits for.

Within one priority, the namespace that uses least goes first (`fairness.py`), and then the oldest
Job. A bare pod that runs to an end counts as a Job here.

A waiting pod reserves one of the hosts where it would fit once their Jobs have ended: of those that
no earlier pod has reserved, the one on which it lacks least. No later Job's pod starts there, so
that lack only shrinks and a large pod is not starved. A pod that fits already keeps all its hosts
until it is seen bound, so that two home nodes do not give away the same room.
A pod without requests takes no room, and is not held back.

The scheduler and the verdicts of every host derive the queue from the objects. Only the
reservations that must outlast a change of the order are stored (`nominations.py`).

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
from edgek.controllers.scheduler.fairness import FairRank, fair_rank, use_by_namespace
from edgek.controllers.scheduler.nominations import Contender, Nominations
from edgek.controllers.scheduler.placement import place, room_of
from edgek.controllers.scheduler.priority import (
    Rank,
    is_of_job,
    priorities,
    priority_in,
    rank_of_job,
    runs_to_end,
    takes_room,
    takes_turns,
    with_priority,
)
from edgek.controllers.scheduler.waiting import Waiting, WaitingPods, looking_at_each
from edgek.controllers.scheduling.demand import NodeUsage, demand, room
from edgek.util.tasks.sliced import Sliced

FIRST_POD_S = 30.0  # A new Job keeps its place for this long without a pod.


class Turn(NamedTuple):
    """One waiting pod."""

    waiting: Waiting
    rank: FairRank
    hosts: frozenset[str]  # where it fits once the Jobs there have ended
    reserves: frozenset[str]  # those of them that it closes to later pods
    takes_room: bool
    is_behind: bool  # Trying it is pointless until an earlier pod has left the queue.
    nominated: str  # the host of its nomination, if that counts
    barred: frozenset[str]  # the hosts for which other pods of its priority are nominated

    @property
    def pod(self) -> Pod:
        return self.waiting.pod

    @property
    def takes_turns(self) -> bool:
        return takes_turns(self.rank[-1])

    @property
    def uid(self) -> str:
        """That of its Job, or its own. The pods of one Job have one place in the queue."""
        return self.waiting.owner_uid or self.pod.metadata.uid or ""


class Queue:
    """Get it with `snapshot.derived(Queue)`. `turns` omits the pods that no node may bind now."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._priority = priorities(snapshot)
        self._first_new_job: dict[float, FairRank | None] = {}  # by the time
        self._contenders: list[Contender] = []  # known with `turns`
        self._turns: dict[ObjectKey, Turn] | None = None

    @cached_property
    def _pods(self) -> WaitingPods:
        return self._snapshot.derived(WaitingPods)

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
        first: dict[bytes, Turn] = {}  # of each shape
        kept: set[str] = set()
        contenders = []
        for its_rank, each in self._ranked():
            like, rank = first.get(each.shape), its_rank[-1]
            hosts = like.hosts if like else self._hosts(each.pod)
            has_requests = like.takes_room if like else takes_room(each.pod)
            own, barred = self._nominations.host_of.get(each.key, ""), frozenset[str]()
            if has_requests and takes_turns(rank):
                barred = self._nominations.hosts(priority_in(rank))
                barred = barred - {own} if own else barred
            free = hosts - kept - barred
            if has_requests:
                follows = not free or (like is not None and not own)
            else:
                follows = like is not None and like.waiting.refusal is not None
            waits_for = self._waits_for(each.pod, free, own)
            reserves = frozenset({waits_for}) if waits_for else free
            is_behind = bool(hosts) and follows
            turn = Turn(each, its_rank, hosts, reserves, has_requests, is_behind, own, barred)
            if like is None:
                first[each.shape] = turn
                contenders += [Contender(each, rank, hosts, waits_for)] if has_requests else []
            kept |= reserves
            yield turn
        self._contenders = contenders

    def _ranked(self) -> list[tuple[FairRank, Waiting]]:
        pods, use = self._pods, self._use
        bindable = ((rank, each) for rank, each in pods.in_order() if pods.can_be_bound(each))
        ranked = [(fair_rank(rank, each.key.namespace, use), each) for rank, each in bindable]
        return sorted(ranked, key=lambda pair: pair[0][:-1])  # The rest is in order already.

    @cached_property
    def _use(self) -> dict[str, float]:
        return use_by_namespace(self._snapshot) if self._pods.is_fair else {}

    @cached_property
    def _nominations(self) -> Nominations:
        pods = self._pods
        stated = [each for each in pods.by_name if each.nominated and pods.is_fair]
        stated = [each for each in stated if each.runs_to_end and pods.can_be_bound(each)]
        return Nominations(pods.in_order(stated), self._hosts, self._snapshot)

    def _waits_for(self, pod: Pod, hosts: frozenset[str], nominated: str) -> str:
        """Return the one of these hosts that the pod waits for, or "" if it fits on one now."""
        snapshot, away = self._snapshot, self._snapshot.presence.away
        if not hosts or any(score.node in hosts for score in place(pod, snapshot).scores):
            return ""
        if nominated in hosts:
            return nominated
        rooms = (room_of(node, snapshot) for node in snapshot.list(Node) if node.key.name in hosts)
        return min(rooms, key=lambda r: (r.name in away, _lack(pod, r), r.name)).name

    @cached_property
    def nominations_due(self) -> dict[ObjectKey, str]:
        """The host, or "" for none, of each pod whose `status.nominatedNodeName` must change."""
        turns = self.turns.items()
        due = {key: "" for key, turn in turns if turn.waiting.nominated and not turn.nominated}
        if self._pods.is_fair:
            due |= {each.key: host for each, host in self._nominations.new(self._contenders)}
        return {key: host for key, host in due.items() if host != self.turns[key].waiting.nominated}

    @cached_property
    def is_shared(self) -> bool:
        """Whether several namespaces wait for room, so that a binding may change the order."""
        turns = (turn for turn in self.turns.values() if turn.takes_room and turn.hosts)
        return self._pods.is_fair and len({turn.waiting.key.namespace for turn in turns}) > 1

    @cached_property
    def resting(self) -> frozenset[ObjectKey]:
        """The pods that are behind in the queue, and already say so."""
        behind = (t.waiting for t in self.turns.values() if t.is_behind and t.takes_turns)
        said = frozenset(each.key for each in behind if each.is_queued)
        return said.difference(self.nominations_due)

    def will_end(self, pod: Pod) -> bool:
        """Return whether waiting pods may count on the room of this bound one."""
        return runs_to_end(pod) if self._pods.is_fair else is_of_job(pod)

    def _hosts(self, pod: Pod) -> frozenset[str]:
        return frozenset(s.node for s in place(pod, self._snapshot, self._without_jobs).scores)

    @cached_property
    def _without_jobs(self) -> list[NodeUsage]:
        return [
            room(
                node, (p for p in unended_on(self._snapshot, node.key.name) if not self.will_end(p))
            )
            for node in self._snapshot.list(Node)
        ]

    @cached_property
    def places(self) -> dict[str, int]:
        """The place, from 1, of each Job with a pod that waits its turn, by the Job's uid."""
        return {uid: number for number, uid in enumerate(self.next_turns, 1)}

    @cached_property
    def next_turns(self) -> dict[str, Turn]:
        """The first turn of each Job or bare pod that waits its turn, in order and by uid."""
        found: dict[str, Turn] = {}
        for turn in self.turns.values():
            if turn.hosts and turn.takes_turns:
                found.setdefault(turn.uid, turn)
        return found

    def follows_new_job(self, turn: Turn, now: float) -> bool:
        """Return whether an earlier Job is about to get its first pod."""
        if not turn.takes_room:
            return False
        if now not in self._first_new_job:
            self._first_new_job = {now: self._rank_of_first_new_job(now)}
        first = self._first_new_job[now]
        return first is not None and first < turn.rank

    def _rank_of_first_new_job(self, now: float) -> FairRank | None:
        snapshot = self._snapshot
        ranked = []
        for job in snapshot.list(Job):
            new = snapshot.memo(_if_new, job)
            if new is not None and times.left_s(new.created_at, FIRST_POD_S, now):
                rank = with_priority(new.rank, self._priority(new.pod))
                ranked.append((fair_rank(rank, job.key.namespace, self._use), job))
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
