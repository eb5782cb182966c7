"""Keeps one pod of a DaemonSet on each node that it admits, and rolls out template changes.

A DaemonSet has no home node. In a partition, each side manages the nodes that it reaches and leaves
the pods of the others alone. An unreachable node is not counted as desired, so it does not hold up
a rollout, and it is updated after it returns. Nothing is decided from the statuses of a node that
has only just returned, or is unknown.

As with ReplicaSets, a pod's name includes the node that created it. Two owners may therefore create
two pods for one node. Both then keep the same one and delete the other.

A pod that failed is replaced at once. After further failures in a row, it stays for a backoff
period of up to 5 minutes, which a new template ends.

A reachable node without an available pod counts against maxUnavailable, so a broken template stops
the rollout early. Unlike in Kubernetes, that limit also protects old pods that are ready but
younger than minReadySeconds.

Source: Kubernetes' pkg/controller/daemon.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from functools import partial
from itertools import count

from edgek.api.core import Namespace, Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.controllerrevision import REVISION_HASH
from edgek.api.kinds.daemonset import ROLLING_UPDATE, DaemonSet, DaemonSetStatus
from edgek.api.kinds.limitrange import LimitRange
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.meta import LabelSelector, ObjectKey, ObjectMeta
from edgek.api.pod import Pod, PodStatus
from edgek.api.stored.update_record import as_run
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission import chain
from edgek.controllers.runtime.adoption import claim, owner_keys
from edgek.controllers.runtime.creator_grace import MADE_BY, creator_grace_s
from edgek.controllers.runtime.naming import child_name
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, every
from edgek.controllers.runtime.writes import controller_of, create, delete, put_status
from edgek.controllers.workloads import history
from edgek.controllers.workloads.daemon_nodes import DaemonNode, nodes_of, spec_for
from edgek.controllers.workloads.replicaset import FAILURES, failures, pod_notices, replacement_in_s
from edgek.controllers.workloads.rollout import resolve

BURST_PODS = 250  # pods created, and pods deleted, in one transaction, as in Kubernetes


def make(node_name: str) -> Controller:

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        ds = snapshot.get(DaemonSet, key.namespace, key.name)
        return DONE if ds is None else reconcile_set(as_run(ds), snapshot, now, node_name)

    return Controller(
        name="daemonset",
        reconcile=reconcile,
        watches={
            DaemonSet: lambda ds, _: (ds.key,),
            Pod: partial(owner_keys, DaemonSet),
            **dict.fromkeys((Node, ResourceQuota, LimitRange, Namespace), every(DaemonSet)),
            **history.watches(DaemonSet),
        },
    )


def reconcile_set(ds: DaemonSet, snapshot: Snapshot, now: float, me: str) -> Result:
    selector = ds.spec.selector or LabelSelector()
    orphans = snapshot.list(Pod, ds.metadata.namespace or "", selector)
    candidates = (
        *snapshot.owned(Pod, ds.metadata.uid or ""),
        *(pod for pod in orphans if not podstate.is_terminal(pod)),
    )
    pods, claims = claim(ds, selector, candidates)
    if claims:
        return Result(claims)  # which cause another reconcile
    revisions = history.sync(ds, snapshot)
    step = _Step(ds, history.hash_of(revisions.current), nodes_of(ds, pods, snapshot), now, me)
    if ds.metadata.deletion_timestamp is not None:
        return Result(put_status(ds, step.status()))
    refused = refusal(ds, snapshot)
    step.plan(snapshot.presence.unsure(), snapshot.presence.suspect, may_create=not refused)
    made = [_new_pod(step, node, n, snapshot) for node, n in step.creations[:BURST_PODS]]
    room = chain.Room(snapshot)
    for fitting, pod in enumerate(made):
        if refused := room.take(pod):
            del made[fitting:]
            step.waits_s.append(chain.ROOM_RETRY_S)
            break
    gone = step.deletions[:BURST_PODS]
    in_use = {pod.metadata.labels.get(REVISION_HASH, "") for pod in pods}
    waits = (podstate.available_in_s(pod, step.min_ready_s, now) for pod in pods)
    return Result(
        writes=(
            *revisions.writes,
            *history.prune(revisions, ds.spec.revision_history_limit, in_use),
            *map(delete, gone),
            *map(create, made),
            *put_status(ds, step.status()),
        ),
        notices=(
            *([Notice(ds, "Warning", "FailedCreate", refused.message)] if refused else ()),
            *pod_notices(ds, "SuccessfulDelete", "Deleted pod", [p.metadata.name for p in gone]),
            *pod_notices(ds, "SuccessfulCreate", "Created pod", [p.metadata.name for p in made]),
        ),
        requeue_after_s=min((s for s in (*step.waits_s, *waits) if s), default=None),
    )


def limits(ds: DaemonSet, desired: int) -> tuple[int, int]:
    """Return maxSurge and maxUnavailable as numbers of nodes. With OnDelete, both are 0."""
    strategy = ds.spec.update_strategy
    if strategy.type != ROLLING_UPDATE or strategy.rolling_update is None:
        return 0, 0
    rolling, nodes = strategy.rolling_update, max(desired, 1)
    surge = resolve(rolling.max_surge or 0, nodes, up=True)
    return surge, resolve(rolling.max_unavailable or 0, nodes, up=True)


def refusal(ds: DaemonSet, snapshot: Snapshot, *, another: bool = False) -> chain.Refusal | None:
    """Return why admission would reject its pods, or None. Quotas count if it needs `another`."""
    pod = chain.sample_pod(ds)
    return chain.refusal(pod, snapshot) or (chain.Room(snapshot).take(pod) if another else None)


class _Step:
    """The working state of one reconcile: which pods to create and delete."""

    def __init__(
        self, ds: DaemonSet, revision: str, nodes: Sequence[DaemonNode], now: float, me: str
    ) -> None:
        self.ds = ds
        self.revision = revision
        self.nodes = nodes
        self.now = now
        self.me = me
        self.min_ready_s = ds.spec.min_ready_seconds or 0
        self.surge, self.unavailable = limits(ds, sum(not node.excluded for node in nodes))
        self.creations: list[tuple[str, int]] = []  # a node, and its failures in a row
        self.deletions: list[Pod] = []
        self.waits_s: list[float] = []

    def plan(self, stale: set[str], suspect: Container[str], *, may_create: bool) -> None:
        """`stale` names the nodes whose pods or statuses may not have arrived yet.

        They count against the limit, as do the `suspect` ones, because their pods may be down.
        """
        outdated: list[tuple[DaemonNode, Pod]] = []
        busy = 0  # nodes that use up maxSurge or maxUnavailable
        for node in self.nodes:
            active = [pod for pod in node.pods if podstate.is_active(pod)]
            if node.offline or node.name in stale:
                self._hold(node, active)
            elif node.evicts:
                self.deletions += [pod for pod in node.pods if not podstate.is_deleting(pod)]
            else:
                active = self._without_surplus(active)
                self._replace_missing(node, active, may_create)
                if len(active) == 1 and not self._is_current(active[0]):
                    outdated.append((node, active[0]))
            is_doubtful = node.name in stale or node.name in suspect
            busy += not node.excluded and (is_doubtful or self._is_busy(node, active))
        if may_create:  # Old pods are better than none.
            self._roll(outdated, busy)

    def status(self) -> DaemonSetStatus:
        """Count the nodes. Of two pods on one node, a ready one counts, and then the old one."""
        wanted = [node for node in self.nodes if not node.excluded]
        pods = [
            min(node.pods, key=lambda p: (not podstate.is_ready(p), self._is_current(p), _age(p)))
            for node in wanted
            if node.pods
        ]
        available = sum(map(self._is_available, pods))
        return DaemonSetStatus(
            observed_generation=self.ds.metadata.generation,
            desired_number_scheduled=len(wanted),
            current_number_scheduled=len(pods),
            updated_number_scheduled=sum(map(self._is_current, pods)) or None,
            number_misscheduled=sum(bool(node.excluded and node.pods) for node in self.nodes),
            number_ready=sum(map(podstate.is_ready, pods)),
            number_available=available or None,
            number_unavailable=len(wanted) - available or None,
        )

    def _hold(self, node: DaemonNode, active: Sequence[Pod]) -> None:
        """Leave the node as it is, but do not let a second pod be scheduled to it."""
        if node.offline:
            return
        self.waits_s.append(BACK_S)
        bound = [pod for pod in active if pod.spec.node_name]
        self.deletions += [
            pod
            for pod in active
            if not pod.spec.node_name
            and any(not self.surge or self._is_current(b) >= self._is_current(pod) for b in bound)
        ]

    def _without_surplus(self, active: Sequence[Pod]) -> list[Pod]:
        """Return the pods that stay: one, or during a surge an old and a new one."""
        if not self.surge:
            return self._keep_best(active)
        new = self._keep_best([pod for pod in active if self._is_current(pod)])
        old = self._keep_best([pod for pod in active if not self._is_current(pod)])
        if new and old and (self._is_available(new[0]) or not podstate.is_ready(old[0])):
            self.deletions.append(old.pop())
        return new + old

    def _keep_best(self, pods: Sequence[Pod]) -> list[Pod]:
        ranked = sorted(
            pods, key=lambda p: (not podstate.is_ready(p), not p.spec.node_name, _age(p))
        )
        for pod in ranked[1:]:
            # All owners see the same ages. They may disagree about the rest of the ranking, and
            # would then delete both pods.
            older = _age(pod) < _age(ranked[0])
            if older and (wait_s := creator_grace_s(pod, self.me, self.now)):
                self.waits_s.append(wait_s)
            else:
                self.deletions.append(pod)
        return ranked[:1]

    def _replace_missing(self, node: DaemonNode, active: Sequence[Pod], may_create: bool) -> None:
        """Remove the pods that ended, and create a pod if the node lacks one."""
        ended = [p for p in node.pods if podstate.is_terminal(p) and not podstate.is_deleting(p)]
        last = max(filter(self._is_current, ended), key=podstate.ended_at, default=None)
        failed = 0 if last is None else failures(last)
        if last is not None and failed > 1 and (wait_s := replacement_in_s(last, self.now)):
            self.waits_s.append(wait_s)
            ended.remove(last)
        elif may_create and not node.excluded:
            stopping = any(
                podstate.is_deleting(p) and not podstate.is_terminal(p) for p in node.pods
            )
            if self.surge and last is not None:
                lacks = not any(map(self._is_current, active))
            else:
                lacks = not active and (bool(self.surge) or not stopping)
            if lacks:
                self.creations.append((node.name, failed))
        self.deletions += ended

    def _roll(self, outdated: Sequence[tuple[DaemonNode, Pod]], busy: int) -> None:
        """Replace the old pods that do not serve anyway, and others within the limit.

        Unlike in Kubernetes, the limit also protects a ready pod that is not yet available.
        Otherwise a higher minReadySeconds could stop the old pods on all nodes at once.
        """
        if not self.surge and not self.unavailable:
            return
        room = (self.surge or self.unavailable) - busy
        for node, pod in sorted(outdated, key=lambda each: self._is_available(each[1])):
            surging = any(self._is_current(p) and not podstate.is_deleting(p) for p in node.pods)
            if self.surge and (node.excluded or surging):
                continue
            if self._serves(pod):
                if room <= 0:
                    continue
                room -= 1
            if self.surge:
                self.creations.append((node.name, 0))
            else:
                self.deletions.append(pod)

    def _is_busy(self, node: DaemonNode, active: Sequence[Pod]) -> bool:
        """Return whether the node counts against the limit.

        Unlike in Kubernetes, an unavailable new pod counts against maxSurge even when no old pod
        is left beside it. Otherwise a broken template could spread to every node.
        """
        failed = any(podstate.is_terminal(p) and not podstate.is_deleting(p) for p in node.pods)
        well = (self._is_available(p) if self._is_current(p) else self._serves(p) for p in active)
        return failed or not active or not all(well)

    def _is_current(self, pod: Pod) -> bool:
        return pod.metadata.labels.get(REVISION_HASH) == self.revision

    def _is_available(self, pod: Pod) -> bool:
        return podstate.is_available(pod, self.min_ready_s, self.now)

    def _serves(self, pod: Pod) -> bool:
        return podstate.is_available(pod, 0, self.now)


def _new_pod(step: _Step, node: str, failed: int, snapshot: Snapshot) -> Pod:
    ds, template = step.ds, step.ds.spec.template.metadata
    namespace = ds.metadata.namespace or ""
    names = (
        child_name(ds.metadata.name, ds.metadata.uid, node, step.revision, attempt, step.me)
        for attempt in count(int(step.now))
    )
    keys = (ObjectKey(Pod.KIND, namespace, name) for name in names)
    key = next(k for k in keys if snapshot.find(k) is None and not snapshot.is_deleted(k))
    marks = {MADE_BY: step.me, **({FAILURES: str(failed)} if failed else {})}
    meta = ObjectMeta(
        name=key.name,
        namespace=namespace,
        labels={**template.labels, REVISION_HASH: step.revision},
        annotations={**template.annotations, **marks},
        finalizers=template.finalizers,
        owner_references=(controller_of(ds),),
    )
    return Pod(metadata=meta, spec=spec_for(ds, node), status=PodStatus(phase=podstate.PENDING))


def _age(pod: Pod) -> tuple[float, str]:
    return podstate.created_at(pod), pod.metadata.name
