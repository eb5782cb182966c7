"""Creates, deletes and updates a StatefulSet's pods. The functions are pure.

A pod is created only when no pod has its name, so one on an unreachable node is never replaced
here (`partition/failover.py` does that under a fencing lease). Only the home node decides
(`partition/home.py`). There is one exception: any node may recreate a pod whose volume already
ties it to one node, because both sides of a partition would put it there.

Missing pods are created first, in ascending order. Then surplus pods are deleted and outdated ones
are replaced, in descending order, or by uptime if a policy says so. With OrderedReady each step
waits until the pods before it are available. Unlike in Kubernetes, an outdated pod that is broken
does not wait for its turn, so a corrected template ends a stuck rollout.

Uptime counts from the latest start of a pod's containers, by its host's clock. In an order by
uptime, a pod whose containers do not all run goes first, and among equals the highest ordinal. A
`partition` holds back the same pods in every order.

These also differ from Kubernetes. With OnDelete, `currentRevision` advances once every pod is
updated and ready. A pod that keeps failing is created again after up to 5 minutes. Foreground
deletion removes the revisions together with the pods.

Source: Kubernetes' pkg/controller/statefulset/stateful_set_control.go.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from functools import partial

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import PARALLEL, ROLLING, StatefulSet, StatefulSetStatus
from edgek.api.kinds.workloadpolicy import NEWEST_FIRST, OLDEST_FIRST
from edgek.api.machinery import times
from edgek.api.meta import LabelSelector, ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored.update_record import as_run, update_of
from edgek.cluster.cache import hosts
from edgek.cluster.cache.claims import pinned_node
from edgek.cluster.cache.node_liveness import BACK_S, away_since, is_unsure
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission import chain
from edgek.controllers.partition import home
from edgek.controllers.partition.lease_slots import marked, unmark
from edgek.controllers.policies import policies_of
from edgek.controllers.runtime.adoption import claim, owner_keys
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, every, in_namespace
from edgek.controllers.runtime.writes import create, delete, put_status, with_annotations
from edgek.controllers.workloads import history, next_images, replicaset
from edgek.controllers.workloads.statefulset_pods import (
    is_leaving,
    leaving_claim,
    missing_claims,
    new_pod,
    ordinal_of,
    retention_writes,
    revision_of,
)
from edgek.util.classes import define, field, frozen

BURST = 100  # pods created or deleted in one transaction
# An outdated pod that shows no error counts as broken when it has not been ready for this long.
BROKEN_AFTER_S = 30.0


def make(node_name: str) -> Controller:

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        sts = snapshot.get(StatefulSet, key.namespace, key.name)
        if sts is None:
            return DONE
        return reconcile_set(observe(as_run(sts), snapshot, now), node_name)

    return Controller(
        name="statefulset",
        reconcile=reconcile,
        watches={
            StatefulSet: lambda sts, _: (sts.key,),
            Pod: _keys_of_pod,
            PersistentVolumeClaim: in_namespace(StatefulSet),
            PersistentVolume: every(StatefulSet),
            **dict.fromkeys(chain.POD_RULES, in_namespace(StatefulSet)),
            **history.watches(StatefulSet),
            **home.watches(StatefulSet),
        },
    )


def _keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A set also waits for a pod that it does not own but whose name it needs."""
    yield from owner_keys(StatefulSet, pod, snapshot)
    sts = snapshot.get(StatefulSet, pod.key.namespace, pod.key.name.rpartition("-")[0])
    if sts is not None:
        yield sts.key


@frozen
class State:
    """A StatefulSet and its pods at one moment."""

    sts: StatefulSet
    snapshot: Snapshot
    now: float
    pods: dict[int, Pod]  # by ordinal, ascending
    adoptions: tuple[Write, ...]
    revisions: history.History
    current: ControllerRevision  # the revision from before the rollout

    @property
    def update(self) -> ControllerRevision:
        return self.revisions.current

    @property
    def ordered(self) -> bool:
        return self.sts.spec.pod_management_policy != PARALLEL

    def wanted_pod(self, ordinal: int) -> Pod:
        held_back = ordinal < self.sts.ordinals().start + self.sts.partition()
        return new_pod(self.sts, ordinal, self.current if held_back else self.update)

    def surplus(self) -> list[Pod]:
        """Return the pods that a scale-down deletes, the highest ordinal first."""
        return [pod for n, pod in reversed(self.pods.items()) if n not in self.sts.ordinals()]

    def outdated(self) -> list[Pod]:
        """Return the pods that a rolling update has yet to delete, in that order."""
        if self.sts.spec.update_strategy.type != ROLLING:
            return []
        ordinals = self.sts.ordinals()[self.sts.partition() :]
        pods = [pod for n, pod in reversed(self.pods.items()) if n in ordinals]
        pods = [pod for pod in pods if podstate.is_active(pod) and not self.is_updated(pod)]
        order = _update_order(pods[0], self.snapshot) if pods else None
        if order == NEWEST_FIRST:
            pods.sort(key=_started_at, reverse=True)
        elif order == OLDEST_FIRST:  # A pod that has stopped for its snapshot must keep its turn.
            pods.sort(key=lambda pod: (_started_at(pod) < math.inf, _started_at(pod)))
        return pods

    def is_updated(self, pod: Pod) -> bool:
        return revision_of(pod) == self.update.metadata.name

    def is_reachable(self, pod: Pod) -> bool:
        return away_since(pod, self.snapshot.presence) is None

    def is_ready(self, pod: Pod) -> bool:
        return podstate.is_ready(pod) and self.is_reachable(pod)

    def available_in_s(self, pod: Pod) -> float | None:
        min_ready_s = self.sts.spec.min_ready_seconds or 0
        return podstate.available_in_s(pod, min_ready_s, self.now) if self.is_ready(pod) else None

    def is_healthy(self, pod: Pod | None) -> bool:
        return pod is not None and podstate.is_active(pod) and self.available_in_s(pod) == 0


def observe(sts: StatefulSet, snapshot: Snapshot, now: float) -> State:
    selector = sts.selector() or LabelSelector()
    candidates = (
        *snapshot.owned(Pod, sts.metadata.uid or ""),
        *snapshot.list(Pod, sts.key.namespace, selector),
    )
    numbered = partial(ordinal_of, sts=sts)
    mine, adoptions = claim(sts, selector, (p for p in candidates if numbered(p) is not None))
    pods = dict(sorted((numbered(pod) or 0, pod) for pod in mine))
    revisions = history.sync(sts, snapshot)
    # The status is missing after an adoption, and can be after a power cut.
    names = (sts.status.current_revision, *map(revision_of, pods.values()))
    current = next(filter(None, map(revisions.named, names)), revisions.current)
    return State(sts, snapshot, now, pods, adoptions, revisions, current)


@define
class StatefulSetPlan:
    """The next step. `obstacles` explain the pods that cannot be created."""

    room: chain.Room
    writes: list[Write] = field(factory=list)
    notices: list[Notice] = field(factory=list)
    obstacles: list[str] = field(factory=list)
    refusal: chain.Refusal | None = None  # an obstacle that only the user can remove
    delays_s: list[float] = field(factory=list)


def reconcile_set(state: State, node_name: str) -> Result:
    sts, snapshot = state.sts, state.snapshot
    status = status_of(state)
    if sts.metadata.deletion_timestamp is not None:
        return Result(put_status(sts, status))
    gate = home.gate(sts, snapshot, node_name, state.now, due=_is_due(state))
    if gate.result.writes:  # These writes cause another reconcile, and so do the adoptions.
        return gate.result
    if state.adoptions:
        return gate.plus(Result((*state.adoptions, *state.revisions.writes)))
    step = plan(state, may_decide=gate.open)
    writes = [*state.revisions.writes, *step.writes, *put_status(sts, status)]
    if gate.open:
        in_use = {state.current.metadata.name, *map(revision_of, state.pods.values())}
        writes += history.prune(state.revisions, sts.spec.revision_history_limit, in_use)
    delays_s = (*step.delays_s, *filter(None, map(state.available_in_s, state.pods.values())))
    return gate.plus(Result(tuple(writes), tuple(step.notices), min(delays_s, default=None)))


def _is_due(state: State) -> bool:
    """Return whether a pod has yet to get a node that its volumes do not dictate."""
    pods = (state.pods.get(n) or state.wanted_pod(n) for n in state.sts.ordinals())
    unplaced = (pod for pod in pods if not pod.spec.node_name or podstate.is_terminal(pod))
    return any(not pinned_node(pod, state.snapshot) for pod in unplaced)


def plan(state: State, *, may_decide: bool) -> StatefulSetPlan:
    step = StatefulSetPlan(chain.Room(state.snapshot))
    if may_decide:
        step.writes += retention_writes(state.sts, state.pods, state.snapshot)
    complete = _create_missing(state, step, may_decide)
    if any(is_unsure(pod, state.snapshot.presence) for pod in state.pods.values()):
        step.delays_s.append(BACK_S)  # A pod that looks ready may not be.
    elif may_decide:
        surplus = _next_surplus(state) if complete or not state.ordered else []
        outdated = {pod.key: pod for pod in state.outdated()}
        others = (pod for pod in state.pods.values() if pod.key not in outdated)
        held, requests = next_images.hold(state.sts, outdated.values(), others, state.snapshot)
        due = (pod for pod in _next_outdated(state, step) if pod.key not in held)
        due = (pod for pod in due if not _awaits_snapshot(state, step, pod))
        for pod in (*surplus, *due)[:BURST]:
            _delete(state, step, pod)
        step.writes += [] if step.writes else requests[:BURST]
        step.delays_s += [next_images.RECHECK_S] if held else []
    if not step.writes:
        step.writes += unmark(state.pods.values(), state.snapshot)
    return step


# --- creation --------------------------------------------------------------------------------


def _create_missing(state: State, step: StatefulSetPlan, may_decide: bool) -> bool:
    """Create pods in ascending order. Return True if every pod is there and healthy."""
    unhealthy = [n for n in state.sts.ordinals() if not state.is_healthy(state.pods.get(n))]
    for ordinal in unhealthy[:1] if state.ordered else unhealthy:
        pod = state.pods.get(ordinal)
        if len(step.notices) >= BURST:
            break  # The writes cause another reconcile.
        if pod is None or (podstate.is_terminal(pod) and not podstate.is_deleting(pod)):
            _create(state, step, state.wanted_pod(ordinal), pod, may_decide)
        elif may_decide and podstate.is_active(pod) and pod.status.phase == podstate.PENDING:
            # Even a pod with a node loses its claim to a node that has not yet heard of the pod.
            _create_claims(state, step, pod)
        if step.refusal:
            step.notices.append(Notice(state.sts, "Warning", "FailedCreate", step.refusal.message))
            break
    return not unhealthy


def _create(
    state: State, step: StatefulSetPlan, pod: Pod, failed: Pod | None, may_decide: bool
) -> None:
    """Create a pod, in place of `failed` if that has its name."""
    snapshot, name = state.snapshot, pod.metadata.name
    holder = snapshot.get(Pod, pod.key.namespace, name) if failed is None else None
    wait_s = _backoff_s(failed, state) if failed is not None else 0.0
    if holder is not None and is_leaving(holder, snapshot):
        step.obstacles.append(f"waiting until an earlier pod named {name} is gone")
    elif holder is not None:
        step.refusal = chain.Refusal(
            f"a pod named {name} exists, but it is not this set's; delete it"
        )
    elif leaving := leaving_claim(state.sts, pod, snapshot):
        step.obstacles.append(f"pod {name} waits until its earlier claim {leaving} is deleted")
    elif refusal := chain.refusal(pod, snapshot):
        step.refusal = refusal
    elif wait_s > 0:
        step.obstacles.append(f"pod {name} keeps failing; the next attempt is in {wait_s:.0f}s")
        step.delays_s.append(wait_s)
    elif refusal := _take_room(state, step, pod, failed):
        step.refusal = refusal
        step.delays_s.append(chain.ROOM_RETRY_S)
    elif may_decide or (
        pinned_node(pod, snapshot) and not missing_claims(state.sts, pod, snapshot)
    ):
        if failed is not None:
            _delete(state, step, failed)
            if failed.metadata.finalizers:
                return
            pod = with_annotations(pod, {replicaset.FAILURES: str(replicaset.failures(failed))})
        _create_claims(state, step, pod)
        step.writes.append(create(marked(pod, snapshot)))
        step.notices.append(Notice(state.sts, "Normal", "SuccessfulCreate", f"Created pod: {name}"))


def _take_room(
    state: State, step: StatefulSetPlan, pod: Pod, failed: Pod | None
) -> chain.Refusal | None:
    """Count the pod and its new claims for the quotas, or return why they do not fit."""
    claims = map(step.room.take, missing_claims(state.sts, pod, state.snapshot))
    return step.room.take(pod, failed) or next(filter(None, claims), None)


def _create_claims(state: State, step: StatefulSetPlan, pod: Pod) -> None:
    for made in missing_claims(state.sts, pod, state.snapshot):
        step.writes.append(create(made))
        message = f"Created claim: {made.metadata.name}"
        step.notices.append(Notice(state.sts, "Normal", "SuccessfulCreate", message))


def _backoff_s(failed: Pod, state: State) -> float:
    """The first failure is repaired at once, and so is one that a new template may correct."""
    if replicaset.failures(failed) == 1:
        return 0.0
    wanted = state.wanted_pod(ordinal_of(failed, state.sts) or 0)
    same = revision_of(wanted) == revision_of(failed)
    return replicaset.replacement_in_s(failed, state.now) if same else 0.0


# --- deletion --------------------------------------------------------------------------------


def _next_surplus(state: State) -> list[Pod]:
    surplus = state.surplus()
    if state.ordered and surplus:
        # An unhealthy pod is deleted only if it is the only one.
        last, lower = surplus[0], surplus[1:]
        surplus = [last] if state.is_healthy(last) or all(map(state.is_healthy, lower)) else []
    return [pod for pod in surplus if not podstate.is_deleting(pod)]


def _next_outdated(state: State, step: StatefulSetPlan) -> Sequence[Pod]:
    """Return the outdated pods to delete now."""
    outdated = state.outdated()
    if not outdated:
        return ()
    wanted = [state.pods.get(n) for n in state.sts.ordinals()]
    unhealthy = [pod for pod in wanted if not state.is_healthy(pod)]
    most = _unavailable_max(state.sts)
    broken_in_s = [(pod, _broken_in_s(pod, state)) for pod in outdated]
    step.delays_s += [wait_s for _, wait_s in broken_in_s if 0 < wait_s < math.inf]
    broken = [pod for pod, wait_s in broken_in_s if wait_s == 0]
    abandoned = [pod for pod in broken if revision_of(pod) != state.current.metadata.name]
    unproven = state.update is not state.current and any(
        p and state.is_updated(p) for p in unhealthy
    )
    if abandoned and not unproven:  # They are left from a rollout that never finished.
        return abandoned
    if broken:  # The new template must work in one pod before more pods get it.
        trying = [p for p in unhealthy if p and (podstate.is_deleting(p) or state.is_updated(p))]
        unborn = 0 if state.ordered else unhealthy.count(None)
        return broken[: max(0, most - len(trying) - unborn)]
    if state.ordered and (unhealthy or state.surplus()):
        return ()
    if not hosts.are_dependable(state.pods.values(), state.snapshot):
        step.delays_s.append(hosts.RECHECK_S)
        return ()
    return [p for p in outdated if state.is_reachable(p)][: max(0, most - len(unhealthy))]


def _awaits_snapshot(state: State, step: StatefulSetPlan, pod: Pod) -> bool:
    """Return whether the pod must stay until its node has taken a snapshot of its claims."""
    if not ((update := update_of(state.sts)) and update.data):
        return False
    from edgek.controllers.workloads import snapshots

    asked = snapshots.ask(state.sts, pod, state.snapshot)
    step.writes += asked or ()
    return asked is not None


def _broken_in_s(pod: Pod, state: State) -> float:
    """Return the seconds until an outdated pod counts as broken, which may be 0 or infinite.

    A pod of the last complete revision may only be starting slowly, so it gets some time. Until a
    rollout has completed, that is the revision of the first template.
    """
    if podstate.is_ready(pod) or not state.is_reachable(pod):
        return math.inf
    failing = podstate.is_failing(pod)
    if failing or not pod.spec.node_name or revision_of(pod) != state.current.metadata.name:
        return 0.0
    ready = podstate.ready_condition(pod)
    since = ready.last_transition_time if ready is not None else None
    since_s = podstate.created_at(pod) if since is None else times.to_epoch(since)
    return times.left_s(since_s, BROKEN_AFTER_S, state.now)


def _unavailable_max(sts: StatefulSet) -> int:
    rolling = sts.spec.update_strategy.rolling_update
    most = (rolling.max_unavailable if rolling else None) or 1
    return most if isinstance(most, int) else max(1, int(most[:-1]) * sts.desired() // 100)


def _update_order(pod: Pod, snapshot: Snapshot) -> str | None:
    updates = (policy.spec.update for policy in policies_of(pod, snapshot))
    return next((update.order for update in updates if update is not None), None)


def _started_at(pod: Pod) -> float:
    """Return when its last container started. A pod that is not running has no uptime."""
    running = (c.state.running for c in pod.status.container_statuses)
    starts = (times.to_epoch(r.started_at) if r and r.started_at else math.inf for r in running)
    return max(starts, default=math.inf)


def _delete(state: State, step: StatefulSetPlan, pod: Pod) -> None:
    """An unbound pod is deleted at once, unless a node has received it meanwhile."""
    step.writes.append(delete(pod, expected=not pod.spec.node_name))
    message = f"Deleted pod: {pod.metadata.name}"
    step.notices.append(Notice(state.sts, "Normal", "SuccessfulDelete", message))


# --- status ----------------------------------------------------------------------------------


def status_of(state: State) -> StatefulSetStatus:
    pods = state.pods.values()
    staying = [revision_of(pod) for pod in pods if not podstate.is_deleting(pod)]
    update, ready = state.update.metadata.name, sum(map(state.is_ready, pods))
    complete = staying.count(update) == ready == len(pods) == state.sts.desired()
    current = update if complete else state.current.metadata.name
    return StatefulSetStatus(
        observed_generation=state.sts.metadata.generation,
        replicas=len(pods),
        ready_replicas=ready or None,
        available_replicas=sum(state.available_in_s(pod) == 0 for pod in pods),
        current_replicas=staying.count(current) or None,
        updated_replicas=staying.count(update) or None,
        current_revision=current,
        update_revision=update,
        collision_count=0,
    )
