"""The scheduler: binds each pod to a node, once and permanently.

It filters and scores the nodes (`edgek/controllers/scheduling`) and writes the binding. The chosen
node can still reject the pod. A pod that fits nowhere gets each node's reason in its PodScheduled
condition. It is retried when a node changes or a pod ends or is deleted, without polling.

Pending pods are accounted for in their order (`priority.py`), so that no later pod takes the room
being freed for them. Those of Jobs also wait their turn (`queue.py`). A pod may preempt pods of
lower priority (`placement.py`). A pod that another live member has just created is left to that
member (`runtime/creator_grace.py`). A pod that became surplus because a lost node returned waits
for its ReplicaSet to remove it.

There is one worker, so each placement sees the earlier ones. Pods that arrive together are bound in
one transaction. It also holds the volumes for their claims (`claims/planner.py`), which
only the claims' home node may choose.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, partial
from itertools import islice
from typing import TYPE_CHECKING

import attrs

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.image import Image
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.runtimeclass import RuntimeClass
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, ObjectKey, get_condition, set_condition
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.api.priority import PriorityClass
from edgek.api.results import is_copying
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import claim_shard
from edgek.cluster.store.api import Bind
from edgek.controllers.partition import home
from edgek.controllers.policies import is_spare
from edgek.controllers.runtime.creator_grace import MADE_BY, creator_grace_s
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.scheduler import architectures
from edgek.controllers.scheduler.placement import Placement, Placer
from edgek.controllers.scheduler.priority import (
    QUEUED,
    SCHEDULED,
    can_be_bound,
    is_of_job,
    rank,
    refusal_of,
)

if TYPE_CHECKING:
    from edgek.controllers.scheduler.queue import Queue

BEHIND = "It waits its turn behind earlier pods."
EXPECTED_S = 1.0  # between looks at a pod that leaves room to one that does not exist yet
BINDS_MAX = 64  # pods bound in one transaction; a conflict on one delays all of them


def make(node_name: str) -> Controller:
    """Build the scheduler. `node_name` is this host, which binds the pods that it creates."""
    return Controller(
        name="scheduler",
        in_rounds=True,
        reconcile=partial(reconcile_pod, node_name=node_name),
        watches={
            Pod: keys_of_pod,
            **dict.fromkeys((Node, PriorityClass, Image, WorkloadPolicy, RuntimeClass), _waiting),
            **dict.fromkeys(
                (PersistentVolumeClaim, PersistentVolume, StorageClass, Member), _keys_with_claims
            ),
        },
    )


def reconcile_pod(snapshot: Snapshot, key: ObjectKey, now: float, node_name: str) -> Result:
    pod = snapshot.get(Pod, key.namespace, key.name)
    if pod is None or pod.spec.node_name or not podstate.is_active(pod):
        return DONE
    turn = _queue(snapshot).turns.get(key) if is_of_job(pod) else None
    resting = _queue(snapshot).resting if turn else frozenset()
    if key in resting:
        return Result(also_done=resting)
    gate = _gate(pod, snapshot, node_name, now)
    if not gate.open:
        return gate.result
    left_s = _delay_s(pod, snapshot, node_name, now)
    if left_s > 0:
        return Result(requeue_after_s=left_s)
    placer = Placer(snapshot, now)
    in_order = _by_priority if turn is None else _by_turn
    results = list(in_order(pod, placer, snapshot, node_name, now))
    return Result(
        (*(write for result in results for write in result.writes), *placer.spent()),
        tuple(notice for result in results for notice in result.notices),
        min((r.requeue_after_s for r in results if r.requeue_after_s), default=None),
        resting,
    )


def _queue(snapshot: Snapshot) -> Queue:
    from edgek.controllers.scheduler.queue import Queue  # Only a cluster with Jobs loads it.

    return snapshot.derived(Queue)


def _gate(pod: Pod, snapshot: Snapshot, node_name: str, now: float) -> home.Gate:
    """Return whether this node may place the pod and choose the volumes that it still needs."""
    for claim in claims.claims_of(pod, snapshot).values():
        if claim is None or claim.is_decided() or claims.volumes_of(claim, snapshot):
            continue
        gate = home.gate(claim, snapshot, node_name, now, due=True)
        if gate.open:
            gate = home.acknowledged(pod, snapshot)
        if not gate.open:
            why = home.waiting(claim, snapshot)
            message = f'persistentvolumeclaim "{claim.metadata.name}" is {why}'
            result = _unschedulable(pod, message, ["Claim"], now) if why else DONE
            return home.Gate(
                False, attrs.evolve(result, requeue_after_s=gate.result.requeue_after_s)
            )
    return home.may_bind(pod, snapshot, node_name, now)


def _by_priority(
    pod: Pod, placer: Placer, snapshot: Snapshot, node_name: str, now: float
) -> Iterator[Result]:
    """Place the pod and the fresh ones, after reserving room for those that go before them."""
    batch = {p.key: p for p in (pod, *_fresh(pod, snapshot, node_name, now))}
    least = min(map(placer.priority, batch.values()))
    waiting = filter(podstate.is_active, snapshot.on_node(""))
    # Pods that fit nowhere take nobody's room. Otherwise each of them would try all earlier ones.
    may_fit = cache(lambda: any(_has_chance(p, snapshot, now) for p in batch.values()))
    rivals = (
        p
        for p in waiting
        if p.key in batch
        or placer.priority(p) > least
        or (may_fit() and refusal_of(p) and not is_of_job(p))
    )
    full: set[object] = set()  # Where a replica has no room, its siblings have none either.
    for each in sorted(rivals, key=lambda p: rank(p, placer.priority(p), snapshot)):
        owner = each.metadata.controller_ref()
        siblings = owner.uid if owner and owner.kind == "ReplicaSet" else each.key
        if batch.pop(each.key, None):
            yield result_of(each, placer.place(each), snapshot, now)
        elif not batch:
            return
        elif siblings not in full and can_be_bound(each, snapshot) and not placer.reserve(each):
            full.add(siblings)


def _has_chance(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    """Return whether the pod would get a node, at once or by preemption, if no other pod waited."""
    placement = Placer(snapshot, now).place(pod)
    return bool(placement.node or placement.preemption)


def _by_turn(
    pod: Pod, placer: Placer, snapshot: Snapshot, node_name: str, now: float
) -> Iterator[Result]:
    """Go through the queue, and place this Job's pod and the others whose turn has come."""
    queue, left = _queue(snapshot), BINDS_MAX - 1
    if queue.follows_new_job(queue.turns[pod.key], now):
        yield Result(requeue_after_s=EXPECTED_S)
        return
    if sum(map(placer.reserve, queue.successors)):
        yield Result(requeue_after_s=EXPECTED_S)
    kept: set[str] = set()  # the hosts that earlier pods have reserved
    has_bound = False  # A binding outdates the reservations, and brings another pass.
    full: set[int] = set()  # the shapes that have found no room
    for turn in queue.turns.values():
        each, closed = turn.pod, kept if turn.takes_room else set()
        is_behind = bool(turn.hosts) and (turn.hosts <= closed or turn.shape in full)
        is_due = not refusal_of(each) or (turn.hosts and not is_behind)
        if each is pod or (
            left > 0
            and is_due
            and is_of_job(each)
            and _may_place(each, snapshot, node_name, now)
            and not queue.follows_new_job(turn, now)
        ):
            left -= each is not pod
            if is_behind:
                yield _unschedulable(each, BEHIND, [QUEUED], now)
            else:
                placement = placer.place(each, closed)
                yield result_of(each, placement, snapshot, now)
                if placement.node:
                    has_bound = True
                    continue
                full.add(turn.shape)
        elif not is_behind and turn.shape not in full and not placer.reserve(each):
            full.add(turn.shape)
        kept |= turn.hosts if has_bound else turn.reserves


def _delay_s(pod: Pod, snapshot: Snapshot, node_name: str, now: float) -> float:
    """Return the seconds to wait for the pod's creator, its registry or, if surplus, its set.

    A creator that became unreachable after creating the pod gets no time. One that created it while
    considered unreachable is in fact live, and keeps its grace period.
    """
    if is_spare(pod, snapshot, now) or _is_surplus(pod, snapshot, now):
        return BACK_S  # ReplicaSets delete nothing for this long after a node returns
    if left_s := architectures.wait_s(pod, snapshot, now):
        return left_s
    if claim_shard(pod, snapshot.find):
        return 0.0  # Its creator leaves it to the home node of its claim.
    away = snapshot.presence.away.get(pod.metadata.annotations.get(MADE_BY, ""))
    if away is not None and away.since >= podstate.created_at(pod):
        return 0.0
    return creator_grace_s(pod, node_name, now)


def _fresh(pod: Pod, snapshot: Snapshot, node_name: str, now: float) -> list[Pod]:
    """Return other pods with no scheduling attempt yet, which share this transaction."""
    waiting = (p for p in snapshot.on_node("") if p.metadata.uid != pod.metadata.uid)
    fresh = (
        p
        for p in waiting
        if podstate.is_active(p)
        and get_condition(p.status.conditions, SCHEDULED) is None
        and not is_of_job(p)
        and _may_place(p, snapshot, node_name, now)
    )
    return list(islice(fresh, BINDS_MAX - 1))


def _may_place(pod: Pod, snapshot: Snapshot, node_name: str, now: float) -> bool:
    is_ours = snapshot.owns(pod) and _gate(pod, snapshot, node_name, now).open
    return is_ours and not _delay_s(pod, snapshot, node_name, now)


def result_of(pod: Pod, placement: Placement, snapshot: Snapshot, now: float) -> Result:
    """Return the writes and Events for a scheduling decision."""
    found = placement.preemption
    if found is not None:
        message = f"{placement.message} Waiting for pods on {found.node} to terminate."
        waits = _unschedulable(pod, message, placement.obstacles, now)
        titles = ((v, pod.key.title_in(v.key.namespace)) for v in found.victims)
        events = ((v, f"{by.removeprefix('Pod ')} on node {found.node}") for v, by in titles)
        gone = (Notice(v, "Normal", "Preempted", f"Preempted by {text}") for v, text in events)
        deletes = (w for victim in found.victims for w in disrupt(victim, "PreemptionByScheduler"))
        return Result((*waits.writes, *deletes), (*waits.notices, *gone))
    if placement.node is None:
        return _unschedulable(pod, placement.message, placement.obstacles, now)
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    where = f"Successfully assigned {name} to {placement.node}"
    status = _with(pod, Condition(type=SCHEDULED, status="True"), now)
    volumes = [c.result(home.inherited(c.claim, snapshot)) for c in placement.volumes]
    return Result(
        writes=(
            *(write for result in volumes for write in result.writes),
            Bind(pod.key, placement.node, uid=pod.metadata.uid),
            *put_status(pod, status),
        ),
        notices=(
            *(n for result in volumes for n in result.notices),
            Notice(pod, "Normal", "Scheduled", where),
        ),
    )


def keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Map a pod to the pending pods that its change affects.

    An unbound pod affects itself. One that is deleted, has ended or only copies its results frees
    room, even if that was only reserved, and affects all of them. One that is bound, or refused for
    a new reason, may let the pods behind it go on.
    """
    found = snapshot.find(pod.key)
    if not isinstance(found, Pod) or podstate.is_terminal(found) or is_copying(found):
        yield from _waiting(pod, snapshot)
        return
    if pod.spec.node_name:
        yield from _attracted(snapshot)
    else:
        yield pod.key
    refusal = refusal_of(pod)
    is_bound = bool(found.spec.node_name)
    if is_bound and refusal:
        yield from _waiting(pod, snapshot)
    elif (is_bound and not pod.status.conditions) or (
        refusal and refusal.facts.get("obstacles") != QUEUED
    ):
        waiting = snapshot.on_node("") if snapshot.has(Job) else ()
        yield from (p.key for p in waiting if p.status.conditions and is_of_job(p))


def _keys_with_claims(_: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (p.key for p in snapshot.on_node("") if p.claim_names() and podstate.is_active(p))


def _waiting(_: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (pod.key for pod in snapshot.on_node("") if podstate.is_active(pod))


def _attracted(snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Find the pending pods with pod affinity, which a newly bound pod may satisfy."""
    return (pod.key for pod in snapshot.indexed(Pod, "pendingWithAffinity", ""))


def _unschedulable(pod: Pod, message: str, obstacles: list[str], now: float) -> Result:
    condition = Condition(
        type=SCHEDULED,
        status="False",
        reason="Unschedulable",
        message=message,
        facts={"obstacles": " ".join(obstacles)},
    )
    before = get_condition(pod.status.conditions, SCHEDULED)
    reported = before is not None and before.message == message
    type_, reason = (
        ("Normal", "Queued") if obstacles == [QUEUED] else ("Warning", "FailedScheduling")
    )
    notices = () if reported else (Notice(pod, type_, reason, message),)
    return Result(writes=put_status(pod, _with(pod, condition, now)), notices=notices)


def _with(pod: Pod, condition: Condition, now: float) -> object:
    conditions = set_condition(pod.status.conditions, condition, times.from_epoch(now))
    return attrs.evolve(
        pod.status, phase=pod.status.phase or podstate.PENDING, conditions=conditions
    )


def _is_surplus(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    if not is_of_job(pod):
        return False
    from edgek.controllers.jobs.job import is_surplus  # Only a cluster with Jobs loads it.

    return is_surplus(pod, snapshot, now)
