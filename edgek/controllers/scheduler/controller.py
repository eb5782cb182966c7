"""The scheduler: binds each pod to a node, once and permanently.

It filters and scores the nodes (`edgek/controllers/scheduling`) and writes the binding. The chosen
node can still reject the pod. A pod that fits nowhere gets each node's reason in its PodScheduled
condition. It is retried when a node changes or a pod ends or is deleted, without polling.

Pending pods of higher priority are accounted for first, so that no other pod takes the room being
freed for them. A pod may preempt pods of lower priority (`placement.py`). A pod that another live
member has just created is left to that member (`runtime/creator_grace.py`). A pod that became
surplus because a lost node returned waits for its ReplicaSet to remove it.

There is one worker, so each placement sees the earlier ones. Pods that arrive together are bound in
one transaction. It also holds the volumes for their claims (`claims/planner.py`), which
only the claims' home node may choose.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice

import attrs

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.image import Image
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.runtimeclass import RuntimeClass
from edgek.api.kinds.storageclass import StorageClass
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, ObjectKey, get_condition, set_condition
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.api.priority import PriorityClass
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import claim_shard
from edgek.cluster.store.api import Bind, Write
from edgek.controllers.partition import home
from edgek.controllers.policies import is_spare
from edgek.controllers.runtime.creator_grace import MADE_BY, creator_grace_s
from edgek.controllers.runtime.disruptions import disrupt
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.scheduler import architectures
from edgek.controllers.scheduler.placement import Placement, Placer

SCHEDULED = "PodScheduled"
BINDS_MAX = 64  # pods bound in one transaction; a conflict on one delays all of them


def make(node_name: str) -> Controller:
    """Build the scheduler. `node_name` is this host, which binds the pods that it creates."""
    return Controller(
        name="scheduler",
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
    gate = _gate(pod, snapshot, node_name, now)
    if not gate.open:
        return gate.result
    left_s = _delay_s(pod, snapshot, node_name, now)
    if left_s > 0:
        return Result(requeue_after_s=left_s)
    placer = Placer(snapshot, now)
    writes: list[Write] = []
    notices: list[Notice] = []
    for each, ours in _by_priority(pod, snapshot, node_name, now, placer.priority):
        if not ours:
            placer.reserve(each)
            continue
        result = result_of(each, placer.place(each), snapshot, now)
        writes += result.writes
        notices += result.notices
    return Result((*writes, *placer.spent()), tuple(notices))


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
    pod: Pod, snapshot: Snapshot, node_name: str, now: float, priority: Callable[[Pod], int]
) -> list[tuple[Pod, bool]]:
    """Return (pod, whether it is in this batch) pairs, highest priority first.

    Other pending pods that outrank a pod of the batch are included, so that room is reserved for
    them.
    """
    batch = (pod, *_fresh(pod, snapshot, node_name, now))
    uids, least = {p.metadata.uid for p in batch}, min(map(priority, batch))
    others = (
        p
        for p in snapshot.on_node("")
        if podstate.is_active(p) and priority(p) > least and p.metadata.uid not in uids
    )
    both = [*((p, True) for p in batch), *((p, False) for p in others)]
    return sorted(both, key=lambda each: -priority(each[0]))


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
        and snapshot.owns(p)
        and _gate(p, snapshot, node_name, now).open
        and not _delay_s(p, snapshot, node_name, now)
    )
    return list(islice(fresh, BINDS_MAX - 1))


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

    An unbound pod affects itself. A deleted or terminated pod frees room, even if that was only
    reserved, and affects all of them.
    """
    found = snapshot.find(pod.key)
    if found is None or (isinstance(found, Pod) and podstate.is_terminal(found)):
        yield from _waiting(pod, snapshot)
    elif not pod.spec.node_name:
        yield pod.key
    else:
        yield from _attracted(snapshot)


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
    notices = () if reported else (Notice(pod, "Warning", "FailedScheduling", message),)
    return Result(writes=put_status(pod, _with(pod, condition, now)), notices=notices)


def _with(pod: Pod, condition: Condition, now: float) -> object:
    conditions = set_condition(pod.status.conditions, condition, times.from_epoch(now))
    return attrs.evolve(
        pod.status, phase=pod.status.phase or podstate.PENDING, conditions=conditions
    )


def _is_surplus(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    owner = pod.metadata.controller_ref()
    if owner is None or owner.kind != "Job":
        return False
    from edgek.controllers.jobs.job import is_surplus  # Only a cluster with Jobs loads it.

    return is_surplus(pod, snapshot, now)
