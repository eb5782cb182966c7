"""Keeps the requested number of a ReplicaSet's pods by creating, adopting and deleting them.

It never writes a pod's status or restarts containers. Each pod it creates has a *slot* (0, 1, …)
and an *attempt* as annotations, and its name is a hash of (ReplicaSet uid, slot, attempt, creating
node). A retried commit therefore creates no second pod, and two nodes never choose the same name.
The attempt is at least the ReplicaSet's age in seconds, so deleted names are not reused.

A pod that failed permanently (rejected or evicted by its node) keeps its slot during a backoff of
10 s, which doubles up to 5 min with each consecutive failure. This limits the writes for a pod that
can never run. Only the first eviction in a row is replaced at once, because it points to the node
and later ones to the pod.

A pod on an unreachable node is a replica that is not ready. Once it is lost
(`controllers/policies.py`), it is no longer a replica. Its object stays, and its replacement gets a
new slot and records which pod it replaces. If the node returns, the replacement is surplus once
that pod is available (`surplus.py`). No pod is surplus while a node with one of the pods is unknown
or has just returned, because its statuses are stale. Nor is a pod that another node has just
created, because that node might create it again.

Pods that break a `DoNotSchedule` constraint are moved (`placement_rules.py`).

The pods of a stopped Compose service are kept, and started again (`stopped_pods.py`).

Fenced pods also get a lease slot (`partition/lease_slots.py`).

Source: Kubernetes' replica_set.go.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from itertools import count, islice
from typing import TYPE_CHECKING

import attrs

from edgek.api.apps import Deployment, ReplicaSet, ReplicaSetStatus
from edgek.api.core import Node
from edgek.api.decoding.validation import REPLICAS_MAX
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.machinery.indexes import ANY
from edgek.api.meta import Condition, ObjectKey, ObjectMeta, set_condition
from edgek.api.pod import Pod, PodStatus
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.podspec.pinning import pinned
from edgek.api.selectors import matches
from edgek.api.workload import MOVED_FROM, Workload
from edgek.api.workload import REPLACES as REPLACES
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import BACK_S, concerns, is_unsure
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission import chain
from edgek.controllers.disruption import may_evict
from edgek.controllers.partition.lease_slots import assign_slots
from edgek.controllers.policies import lost_in_s
from edgek.controllers.runtime.adoption import claim, owner_keys
from edgek.controllers.runtime.creator_grace import MADE_BY, creator_grace_s
from edgek.controllers.runtime.naming import child_name
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, in_namespace
from edgek.controllers.runtime.writes import (
    BURST_REPLICAS,
    controller_of,
    delete,
    number_in,
    put_status,
)
from edgek.controllers.workloads import stopped_pods, surplus
from edgek.controllers.workloads.surplus import ranked_for_deletion
from edgek.util.backoff import backoff_s

if TYPE_CHECKING:
    from edgek.controllers.workloads.moves import Move

SLOT = "edgek.dev/slot"
ATTEMPT = "edgek.dev/attempt"
FAILURES = "edgek.dev/failures"  # consecutive failures in the slot before this pod

FAILURE_BACKOFF_S = 10.0
FAILURE_BACKOFF_MAX_S = 300.0
FAILURE_RESET_S = 600.0  # a pod that ran this long resets the failure count
MOVE_RETRY_S = 10.0  # A move that is needed waits for room, budgets and quotas at this interval.
RESUME_RETRY_S = 5.0  # A stopped pod that is to start waits for room at this interval.
MESSAGES_MAX = 5  # with more pods than this, one Event gives only their number


def make(node_name: str, cls: type[Workload] = ReplicaSet, workers: int = 4) -> Controller:
    """Build the controller for `cls`, which has a ReplicaSet's status and `minReadySeconds`.

    `node_name` is this host. It is part of the names of the pods that the controller creates.
    """

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        rs = snapshot.get(cls, key.namespace, key.name)
        return DONE if rs is None else reconcile_set(rs, snapshot, now, node_name)

    def keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """Yield its owner, and the sets whose spread constraints count it."""
        yield from owner_keys(cls, pod, snapshot)
        for rs in snapshot.indexed(cls, "spread", pod.key.namespace):
            selectors = (c.label_selector for c in rs.template().spec.hard_spread)
            if any(matches(selector, pod.metadata.labels) for selector in selectors):
                yield rs.key

    def keys_of_node(node: Node, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """Yield the sets that spread, and its pods' owners if it is or was away or cordoned."""
        yield from (rs.key for rs in snapshot.indexed(cls, "spread", ANY))
        if concerns(node, snapshot.presence) or node.spec.unschedulable:
            for pod in snapshot.on_node(node.metadata.name):
                yield from owner_keys(cls, pod, snapshot)

    def keys_of_deployment(d: Deployment, snapshot: Snapshot) -> Iterator[ObjectKey]:
        """Yield its sets that have stopped pods, which a new template makes needless."""
        if COMPOSE_SERVICE in d.spec.template.metadata.labels:
            for rs in snapshot.owned(cls, d.metadata.uid or ""):
                if any(map(stopped_pods.is_kept, snapshot.owned(Pod, rs.metadata.uid or ""))):
                    yield rs.key

    return Controller(
        name=cls.KIND.lower(),
        reconcile=reconcile,
        watches={
            cls: lambda rs, _: (rs.key,),
            Pod: keys_of_pod,
            Node: keys_of_node,
            Deployment: keys_of_deployment,
            **dict.fromkeys(chain.POD_RULES, in_namespace(cls)),
        },
        workers=workers,
        ignores=podstate.is_only_refused,
    )


def reconcile_set(rs: Workload, snapshot: Snapshot, now: float, node_name: str) -> Result:
    selector = rs.selector()
    if selector is None or not (selector.match_labels or selector.match_expressions):
        message = "the selector is empty and would select every pod, so no pods are managed"
        return Result(notices=(Notice(rs, "Warning", "SelectingAll", message),))
    namespace = rs.metadata.namespace or ""
    orphans = (
        p for p in snapshot.list(Pod, namespace, selector) if not p.metadata.controller_ref()
    )
    candidates = (
        *snapshot.owned(Pod, rs.metadata.uid or ""),
        # Terminated pods are not adopted, because their user may still want the logs.
        *(p for p in orphans if not podstate.is_terminal(p)),
    )
    mine, writes = claim(rs, selector, candidates)
    active = [pod for pod in mine if podstate.is_active(pod)]
    refusal = chain.refusal(chain.sample_pod(rs), snapshot)
    lost_s = {pod.metadata.name: lost_in_s(pod, snapshot, now) for pod in active}
    lost = [pod for pod in active if lost_s[pod.metadata.name] == 0]
    replica_pods = [pod for pod in active if lost_s[pod.metadata.name] != 0]
    started = filter(podstate.ready_condition, replica_pods)
    reachable = [p for p in started if hosts.is_reachable(p.spec.node_name or "", snapshot)]
    manage = ReplicaChanges()
    if rs.metadata.deletion_timestamp is None:
        manage = _manage(rs, mine, replica_pods, lost, snapshot, now, node_name, refusal)
    status = _status(rs, replica_pods, reachable, manage.failure, now)
    due = [s for s in (manage.retry_s, _next_available_s(rs, reachable, now)) if s is not None]
    due += [s for s in lost_s.values() if s and math.isfinite(s)]
    return Result(
        writes=(*writes, *manage.writes, *put_status(rs, status)),
        notices=tuple(manage.notices),
        requeue_after_s=min(due, default=None),
    )


@attrs.define
class ReplicaChanges:
    """The changes that reach the replica count. `failure` says why it cannot be reached."""

    writes: list[Write] = attrs.field(factory=list)
    made: list[Pod] = attrs.field(factory=list)
    notices: list[Notice] = attrs.field(factory=list)
    retry_s: float | None = None
    failure: chain.Refusal | None = None


def _manage(
    rs: Workload,
    mine: Sequence[Pod],
    replica_pods: list[Pod],
    lost: list[Pod],
    snapshot: Snapshot,
    now: float,
    node_name: str,
    refusal: chain.Refusal | None,
) -> ReplicaChanges:
    out = ReplicaChanges()
    want = rs.desired()
    active = [*replica_pods, *lost]
    stopped = [pod for pod in mine if stopped_pods.is_kept(pod)]
    mine = [pod for pod in mine if not stopped_pods.is_kept(pod)] if stopped else mine
    ended = _superseded(want + len(lost), rs, mine, active, now)
    kept = surplus.failed_moves(mine, snapshot, now) if ended else ()
    out.writes += [delete(pod) for pod in ended if pod not in kept]
    missing = want - len(replica_pods)
    if stopped and _resume(rs, stopped, missing, snapshot, out):
        return out  # Further pods are created once these are replicas again.
    room = REPLICAS_MAX - len(replica_pods)  # an earlier version may have stored any count
    if missing > 0 and room <= 0:
        refusal = chain.Refusal(f"cannot create more than {REPLICAS_MAX} pods; lower spec.replicas")
    if missing > 0 and refusal is not None:
        out.failure = refusal
        out.notices.append(Notice(rs, "Warning", "FailedCreate", refusal.message))
    elif missing > 0:
        _create(rs, mine, active, lost, min(missing, room), snapshot, now, node_name, out)
    elif (
        missing < 0
        and snapshot.presence.cut_off is not None
        and any(lost_in_s(pod, snapshot, now) == math.inf for pod in replica_pods)
    ):
        pass  # this node is cut off, so a pod that it still counts may have been replaced
    elif missing < 0 and any(is_unsure(pod, snapshot.presence) for pod in replica_pods):
        out.retry_s = BACK_S
    elif missing < 0:
        _remove(rs, replica_pods, lost, snapshot, now, node_name, out)
    elif rs.template().spec.hard_spread:
        _move(rs, snapshot, now, node_name, out)
    if missing >= 0:  # with a surplus, wait until a deleted pod frees its lease slot
        out.writes += assign_slots(rs, replica_pods, out.made, snapshot)
    return out


def _resume(
    rs: Workload, stopped: Sequence[Pod], missing: int, snapshot: Snapshot, out: ReplicaChanges
) -> bool:
    """Return whether any of the stopped pods starts, now or later."""
    resumed = stopped_pods.resume(rs, stopped, missing, snapshot)
    out.writes += resumed.writes
    out.notices += pod_notices(rs, "Starting", "Starting stopped pod", resumed.started)
    if resumed.refusal is not None:
        out.failure, out.retry_s = resumed.refusal, RESUME_RETRY_S
        out.notices.append(Notice(rs, "Warning", "FailedCreate", resumed.refusal.message))
    return bool(resumed.replicas)


def _create(
    rs: Workload,
    mine: Sequence[Pod],
    active: Sequence[Pod],
    lost: Sequence[Pod],
    missing: int,
    snapshot: Snapshot,
    now: float,
    node_name: str,
    out: ReplicaChanges,
) -> None:
    taken = {slot_of(pod) for pod in active}
    dead = _dead_by_slot(mine)
    unreplaced = _unreplaced(active, lost)
    room = chain.Room(snapshot)
    ended = [pod for pod in mine if not podstate.is_active(pod)]  # Only these are in free slots.
    for slot in islice(_free_slots(taken), missing):
        failed = dead.get(slot)
        wait_s = replacement_in_s(failed, now) if failed is not None else 0.0
        if wait_s > 0:
            out.retry_s = min(wait_s, out.retry_s or wait_s)
        elif len(out.made) == BURST_REPLICAS:
            out.retry_s = 0.0
            break
        else:
            annotations = {SLOT: str(slot), ATTEMPT: str(_attempt(rs, slot, ended, now))}
            if failed is not None:
                annotations[FAILURES] = str(failures(failed))
            elif any(surplus.REBALANCED in pod.metadata.annotations for pod in dead.values()):
                annotations[FAILURES] = "1"  # A moved pod has another slot than its replacement.
            if unreplaced:
                annotations[REPLACES] = unreplaced.pop(0).metadata.uid or ""
            pod = _new_pod(rs, annotations, node_name, snapshot)
            if refusal := room.take(pod):
                out.failure = refusal
                out.notices.append(Notice(rs, "Warning", "FailedCreate", refusal.message))
                out.retry_s = min(chain.ROOM_RETRY_S, out.retry_s or math.inf)
                break
            out.made.append(pod)
    names = [pod.metadata.name for pod in out.made]
    out.notices += pod_notices(rs, "SuccessfulCreate", "Created pod", names)


def _unreplaced(active: Sequence[Pod], lost: Sequence[Pod]) -> list[Pod]:
    """Return the lost pods that have no replacement yet, by slot."""
    replaced = {pod.metadata.annotations.get(REPLACES) for pod in active}
    free = [pod for pod in lost if pod.metadata.uid not in replaced]
    return sorted(free, key=lambda pod: (slot_of(pod) or 0, pod.metadata.name))


def _remove(
    rs: Workload,
    pods: Sequence[Pod],
    lost: Sequence[Pod],
    snapshot: Snapshot,
    now: float,
    node_name: str,
    out: ReplicaChanges,
) -> None:
    if awaited := surplus.awaited(rs, pods, lost, snapshot, now):
        out.retry_s = snapshot.presence.stable_in_s(surplus.RETURN_S, now) or None
        pods = [pod for pod in pods if pod.metadata.uid not in awaited]
    extra = max(0, len(pods) - rs.desired())
    ranked = ranked_for_deletion(rs, pods, snapshot)
    victims, staying = ranked[:extra], ranked[extra:]
    if not surplus.can_replace(staying, victims, snapshot):
        out.retry_s = hosts.RECHECK_S
        return
    moves = extra == 1 and victims[0].metadata.uid in surplus.named(MOVED_FROM, pods)
    if moves and may_evict(victims[0], snapshot, now).refusal:
        out.retry_s = MOVE_RETRY_S
        return
    young = [pod for pod in victims if creator_grace_s(pod, node_name, now) > 0]
    if young:
        out.retry_s = min(creator_grace_s(pod, node_name, now) for pod in young)
        victims = [pod for pod in victims if pod not in young]
    if extra > BURST_REPLICAS:
        victims = victims[:BURST_REPLICAS]
        out.retry_s = 0.0
    kept = [pod for pod in victims if stopped_pods.stays(pod, rs, snapshot)]
    victims = [pod for pod in victims if pod not in kept]
    out.writes += [write for pod in kept for write in stopped_pods.stop(pod)]
    out.notices += pod_notices(rs, "Stopping", "Stopping pod", [pod.key.name for pod in kept])
    out.writes += [delete(pod) for pod in victims]
    names = [pod.metadata.name for pod in victims]
    out.notices += pod_notices(rs, "SuccessfulDelete", "Deleted pod", names)


def _move(
    rs: Workload, snapshot: Snapshot, now: float, node_name: str, out: ReplicaChanges
) -> None:
    """Begin a move if the spread needs one."""
    from edgek.controllers.workloads import moves, placement_rules  # Few clusters need them.

    wait_s = moves.wait_s(rs, snapshot, now)
    breach = None if math.isinf(wait_s) else placement_rules.broken_rule(rs, snapshot, now)
    if breach is None:
        return
    if wait_s or breach.move is None:
        out.retry_s = wait_s or MOVE_RETRY_S
        return
    old, node = breach.move.pod.metadata, breach.move.node
    out.made.append(pod := moved_pod(rs, breach.move, {}, snapshot, now, node_name))
    message = f"Created pod {pod.metadata.name} on {node} for {old.name}, to restore the spread"
    out.notices.append(Notice(rs, "Normal", "Moving", message))


def moved_pod(
    rs: Workload, move: Move, marks: dict[str, str], snapshot: Snapshot, now: float, node_name: str
) -> Pod:
    """Build a move's new pod. It has its node, so it never waits for room or preempts another."""
    mine = snapshot.owned(Pod, rs.metadata.uid or "")
    slot = next(_free_slots({slot_of(pod) for pod in mine}))
    marks = {**marks, SLOT: str(slot), ATTEMPT: str(_attempt(rs, slot, mine, now))}
    pod = _new_pod(rs, {**marks, MOVED_FROM: move.pod.metadata.uid or ""}, node_name, snapshot)
    return attrs.evolve(pod, spec=attrs.evolve(pod.spec, node_name=move.node))


def pod_notices(rs: Workload, reason: str, verb: str, names: list[str]) -> list[Notice]:
    if len(names) > MESSAGES_MAX:
        return [Notice(rs, "Normal", reason, f"{verb}s: {len(names)} in total")]
    return [Notice(rs, "Normal", reason, f"{verb}: {name}") for name in names]


# --- slots, attempts, names ------------------------------------------------------------------


def slot_of(pod: Pod) -> int | None:
    """Return the pod's slot, or None if it was adopted or the annotation is invalid."""
    return number_in(pod, SLOT)


def _free_slots(taken: set[int | None]) -> Iterator[int]:
    return (slot for slot in count() if slot not in taken)


def _attempt(rs: Workload, slot: int, mine: Sequence[Pod], now: float) -> int:
    born = rs.metadata.creation_timestamp
    age_s = int(now - times.to_epoch(born)) if born is not None else 0
    used = [number_in(pod, ATTEMPT) or 0 for pod in mine if slot_of(pod) == slot]
    return max(age_s, 0, *(n + 1 for n in used))


def _new_pod(rs: Workload, annotations: dict[str, str], node_name: str, snapshot: Snapshot) -> Pod:
    """Build a pod. `annotations` holds SLOT, ATTEMPT and any other annotations to set."""
    namespace = rs.metadata.namespace or ""
    slot, attempt = int(annotations[SLOT]), int(annotations[ATTEMPT])
    while True:
        name = child_name(rs.metadata.name, rs.metadata.uid, slot, attempt, node_name)
        if snapshot.get(Pod, namespace, name) is None:
            break
        attempt += 1  # An unrelated pod has that name.
    template = rs.template()
    annotations = {**annotations, ATTEMPT: str(attempt), MADE_BY: node_name}
    meta = ObjectMeta(
        name=name,
        namespace=namespace,
        labels=dict(template.metadata.labels),
        annotations={**template.metadata.annotations, **annotations},
        finalizers=template.metadata.finalizers,
        owner_references=(controller_of(rs),),
    )
    return Pod(metadata=meta, spec=pinned(template.spec), status=PodStatus(phase=podstate.PENDING))


# --- pods that ended -------------------------------------------------------------------------


def _dead_by_slot(mine: Sequence[Pod]) -> dict[int, Pod]:
    """Map each slot to its most recently terminated pod."""
    dead: dict[int, Pod] = {}
    for pod in sorted(filter(podstate.is_terminal, mine), key=podstate.ended_at):
        slot = slot_of(pod)
        if slot is not None and not podstate.is_deleting(pod):
            dead[slot] = pod
    return dead


def _superseded(
    slots: int, rs: Workload, mine: Sequence[Pod], active: Sequence[Pod], now: float
) -> list[Pod]:
    """Return the terminated pods that an available pod or a later failure has replaced.

    `slots` is the number of slots in use, including those of lost pods.
    """
    if not any(map(podstate.is_terminal, mine)):
        return []
    min_ready_s = rs.spec.min_ready_seconds or 0
    healed = {slot_of(p) for p in active if podstate.is_available(p, min_ready_s, now)}
    if len(healed) >= slots:  # After a node's return, the replicas can be in higher slots.
        healed.update(range(slots))
    latest = _dead_by_slot(mine)
    over = []
    for pod in mine:
        if not podstate.is_terminal(pod) or podstate.is_deleting(pod):
            continue
        slot = slot_of(pod)
        if slot is None or slot >= slots or slot in healed or latest.get(slot) is not pod:
            over.append(pod)
    return over


def failures(failed: Pod) -> int:
    """Count the consecutive failures in the pod's slot, including this one."""
    if podstate.ended_at(failed) - podstate.created_at(failed) >= FAILURE_RESET_S:
        return 1
    return (number_in(failed, FAILURES) or 0) + 1


def replacement_in_s(failed: Pod, now: float) -> float:
    if podstate.is_evicted(failed) and failures(failed) == 1:
        return 0.0
    delay_s = backoff_s(failures(failed), FAILURE_BACKOFF_S, FAILURE_BACKOFF_MAX_S)
    began = podstate.ended_at(failed)
    if began > now + times.SKEW_S:  # its node's clock is ahead, so use the creation time
        began = podstate.created_at(failed)
    return times.left_s(began, delay_s, now)


# --- status ----------------------------------------------------------------------------------


def _status(
    rs: Workload,
    replica_pods: Sequence[Pod],
    reachable: Sequence[Pod],
    failure: chain.Refusal | None,
    now: float,
) -> ReplicaSetStatus:
    """Build the status. Only the pods in `reachable` can be ready."""
    min_ready_s = rs.spec.min_ready_seconds or 0
    labels = rs.template().metadata.labels
    status: ReplicaSetStatus = rs.status
    return attrs.evolve(
        status,
        replicas=len(replica_pods),
        fully_labeled_replicas=sum(matches(labels, p.metadata.labels) for p in replica_pods),
        ready_replicas=sum(map(podstate.is_ready, reachable)),
        available_replicas=sum(podstate.is_available(p, min_ready_s, now) for p in reachable),
        observed_generation=rs.metadata.generation,
        conditions=_conditions(rs, failure, now),
    )


def _conditions(rs: Workload, failure: chain.Refusal | None, now: float) -> tuple[Condition, ...]:
    have: tuple[Condition, ...] = rs.status.conditions
    if failure is None:
        return tuple(c for c in have if c.type != "ReplicaFailure")
    condition = Condition(
        type="ReplicaFailure",
        status="True",
        reason="FailedCreate",
        message=failure.message,
        facts={"quota": failure.quota} | ({"node": failure.node} if failure.node else {}),
    )
    return set_condition(have, condition, times.from_epoch(now))


def _next_available_s(rs: Workload, active: Sequence[Pod], now: float) -> float | None:
    waits = (podstate.available_in_s(p, rs.spec.min_ready_seconds or 0, now) for p in active)
    return min((wait for wait in waits if wait), default=None)
