"""Rolls out a Deployment through ReplicaSets, one for each pod template.

The controller manages the ReplicaSets, and they the pods. The new ReplicaSet is the one whose
template equals the Deployment's, ignoring pod-template-hash. Restoring an old template makes its
ReplicaSet the new one again, with the next revision: this is a rollback. A reconcile does one of:

    paused, or replicas changed   Scale the existing ReplicaSets proportionally.
    Recreate                      Fetch the new images (`next_images.py`). Scale old to 0. When
                                  their pods are gone, scale new up.
    RollingUpdate                 Scale new up within maxSurge and old down within
                                  maxUnavailable (`rollout.py`).

All sizes change in one transaction. `progress.py` computes the status.

`minReadySeconds` applies to the new pods, and old ones keep their value. Unlike in Kubernetes, a
rollout removes pods that are not ready before those that are ready but younger than that.

Source: Kubernetes' pkg/controller/deployment.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from functools import partial

import attrs

from edgek.api import records
from edgek.api.apps import TEMPLATE_HASH, Deployment, DeploymentStatus, ReplicaSet, ReplicaSetSpec
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX, PersistentVolume
from edgek.api.machinery import times
from edgek.api.meta import LabelSelector, ObjectKey, ObjectMeta, StrMap
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec import defaults
from edgek.api.stored.update_record import as_run, update_of
from edgek.api.workload import NEXT_IMAGES
from edgek.cluster.cache import hosts
from edgek.cluster.cache.claims import claim_named_by, users_of
from edgek.cluster.cache.node_liveness import away_since, concerns
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.policies import lost_in_s
from edgek.controllers.runtime.adoption import claim, owner_keys
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import (
    controller_of,
    create,
    delete,
    edit,
    number_in,
    put_status,
    with_annotations,
)
from edgek.controllers.workloads import progress, rollout, surplus
from edgek.controllers.workloads.rollout import Sized

REVISION = "deployment.kubernetes.io/revision"
REVISION_HISTORY = "deployment.kubernetes.io/revision-history"
DESIRED = "deployment.kubernetes.io/desired-replicas"
MAX = "deployment.kubernetes.io/max-replicas"
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
NOT_COPIED = frozenset((REVISION, REVISION_HISTORY, DESIRED, MAX, LAST_APPLIED))
HISTORY_LIMIT = 10  # Kubernetes' default of revisionHistoryLimit
HISTORY_CHARS_MAX = 2000  # of the revision-history annotation, as Kubernetes
COLLISIONS_MAX = 100  # ReplicaSet names tried for one template


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    d = snapshot.get(Deployment, key.namespace, key.name)
    return DONE if d is None else reconcile_deployment(as_run(d), snapshot, now)


keys_of_set = partial(owner_keys, Deployment)


def keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A Recreate rollout waits for its pods' next images, and then until they have ended."""
    is_gone = snapshot.find(pod.key) is None or podstate.has_stopped(pod)
    if is_gone or NEXT_IMAGES in pod.metadata.annotations:
        yield from _keys_above(pod, snapshot)


def keys_of_node(node: Node, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A Recreate rollout waits for the pods of an unreachable node until they are lost."""
    if concerns(node, snapshot.presence):
        for pod in snapshot.on_node(node.metadata.name):
            if podstate.is_deleting(pod):
                yield from _keys_above(pod, snapshot)


def keys_of_volume(volume: PersistentVolume, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A Recreate rollout may wait for a snapshot, which the volume records."""
    is_marked = any(name.startswith(UPDATES_PREFIX) for name in volume.metadata.annotations)
    if is_marked and (named := claim_named_by(volume, snapshot)):
        for pod in users_of(named, snapshot):
            yield from _keys_above(pod, snapshot)


def _keys_above(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    ref = pod.metadata.controller_ref()
    rs = snapshot.get(ReplicaSet, pod.metadata.namespace or "", ref.name) if ref else None
    if rs is not None:
        yield from keys_of_set(rs, snapshot)


CONTROLLER = Controller(
    name="deployment",
    reconcile=reconcile,
    watches={
        Deployment: lambda d, _: (d.key,),
        ReplicaSet: keys_of_set,
        Pod: keys_of_pod,
        Node: keys_of_node,
        PersistentVolume: keys_of_volume,
    },
    workers=4,
)


def reconcile_deployment(d: Deployment, snapshot: Snapshot, now: float) -> Result:
    selector = d.spec.selector
    if selector is None or not (selector.match_labels or selector.match_expressions):
        message = "the selector is empty and would select every pod, so no pods are managed"
        return Result(notices=(Notice(d, "Warning", "SelectingAll", message),))
    candidates = (
        *snapshot.owned(ReplicaSet, d.metadata.uid or ""),
        *snapshot.list(ReplicaSet, d.metadata.namespace or "", selector),
    )
    mine, claims = claim(d, selector, candidates)
    roll = Rollout(d, snapshot, mine, now)
    if d.metadata.deletion_timestamp is None:
        _advance(roll)
    status = _status(roll)
    due = [s for s in (progress.check_in_s(d, status, now), roll.due_s) if s is not None]
    return Result(
        writes=(*claims, *roll.writes(), *put_status(d, status)),
        notices=(*roll.notices, *_overlaps(d, snapshot)),
        requeue_after_s=min(due, default=None),
    )


def _advance(roll: Rollout) -> None:
    """Take the next step of scaling or of the rollout."""
    d = roll.d
    if d.spec.paused or _is_scaling(roll):
        _scale(roll)
        if d.spec.paused:
            _clean_up(roll)
        return
    recreates = d.spec.strategy is not None and d.spec.strategy.type == "Recreate"
    if _awaits_images(roll, roll.old if recreates else ()):
        return
    if recreates:
        _recreate(roll)
    else:
        _rolling_update(roll)
    if progress.is_complete(d, roll.counted()):
        _clean_up(roll)


class Rollout:
    """The working state of one reconcile: the stored ReplicaSets and their next state."""

    def __init__(
        self, d: Deployment, snapshot: Snapshot, sets: Sequence[ReplicaSet], now: float
    ) -> None:
        self.d = d
        self.now = now
        self.snapshot = snapshot
        self.replicas = d.desired()
        self.limits = rollout.bounds(d.spec.strategy, self.replicas)
        self.conditions = progress.paused(d, d.status.conditions, now)
        self.revision: str | None = None
        self.due_s: float | None = None  # seconds until a wait may end without any change
        self.notices: list[Notice] = []
        self.stored = {rs.metadata.uid or "": rs for rs in sets}
        self.sets = dict(self.stored)  # the next state by uid, or by name if not created yet
        self.removed: list[ReplicaSet] = []
        self.requests: list[Write] = []  # for images and snapshots, on pods
        new = find_new(d, sets)
        self.new_uid = new.metadata.uid if new is not None else None
        if new is not None and not d.spec.paused:
            self._sync_new(new)

    @property
    def new(self) -> ReplicaSet | None:
        return self.sets.get(self.new_uid) if self.new_uid else None

    @property
    def old(self) -> list[ReplicaSet]:
        return [rs for uid, rs in self.sets.items() if uid != self.new_uid]

    def counted(self) -> DeploymentStatus:
        d = attrs.evolve(self.d, status=attrs.evolve(self.d.status, conditions=self.conditions))
        sets = tuple(self.sets.values())
        return progress.counted(d, sets, self.new, self.limits, self.now)

    def sized(self, rs: ReplicaSet) -> Sized:
        """Count the available pods now, capped at the number in the ReplicaSet's status.

        As in Kubernetes, an old ReplicaSet keeps its own minReadySeconds."""
        size = rs.spec.replicas or 0
        min_ready_s = rs.spec.min_ready_seconds or 0
        reported = [
            pod
            for pod in self.snapshot.indexed(Pod, "boundOwner", rs.metadata.uid or "")
            if podstate.is_active(pod) and podstate.is_available(pod, 0, self.now)
        ]
        ready = [pod for pod in reported if away_since(pod, self.snapshot.presence) is None]
        available = sum(podstate.is_available(pod, min_ready_s, self.now) for pod in ready)
        at = rs.metadata.creation_timestamp
        return Sized(
            uid=rs.metadata.uid or rs.metadata.name,
            size=size,
            available=min(size, available, rs.status.available_replicas or 0),
            order=(times.to_wire(at) if at else "~", rs.metadata.name),
            max_before=number_in(rs, MAX) or 0,
            ready=min(size, len(ready)),
            away=len(reported) - len(ready),
        )

    def awaits_hosts(self) -> bool:
        """Return whether no set may shrink yet, because a pod that looks ready may not be."""
        if not any(rs.spec.replicas for rs in self.old):
            return False
        snapshot = self.snapshot
        pods = (pod for uid in self.stored for pod in snapshot.owned(Pod, uid))
        ready = [pod for pod in pods if podstate.is_active(pod) and podstate.is_ready(pod)]
        if surplus.can_be_relied_on(ready, snapshot):
            return False
        self.due_s = hosts.RECHECK_S
        return True

    def create_new(self) -> None:
        """Add the ReplicaSet for the current template. The caller then sets its size."""
        new = new_set(self.d, self.snapshot)
        uid = new.metadata.name
        self.new_uid = uid
        self.sets[uid] = new
        self._number_revision(uid)
        self.conditions = progress.found(self.d, self.conditions, new, True, self.now)

    def resize(self, uid: str, size: int) -> None:
        rs = self.sets[uid]
        annotations = {DESIRED: str(self.replicas), MAX: str(self.replicas + self.limits.surge)}
        have = rs.spec.replicas or 0
        rs = with_annotations(rs, annotations)
        if size != have:
            rs = attrs.evolve(rs, spec=attrs.evolve(rs.spec, replicas=size))
            self._record_scaling(rs.metadata.name, have, size)
        self.sets[uid] = rs

    def remove(self, rs: ReplicaSet) -> None:
        del self.sets[rs.metadata.uid or ""]
        self.removed.append(rs)

    def writes(self) -> Iterator[Write]:
        for uid, rs in self.sets.items():
            if uid in self.stored:
                yield from edit(self.stored[uid], rs)
            else:
                yield create(rs)
        for rs in self.removed:
            yield delete(rs, expected=True)
        yield from self.requests
        if self.revision is not None:
            yield from edit(self.d, with_annotations(self.d, {REVISION: self.revision}))

    def _sync_new(self, new: ReplicaSet) -> None:
        """Update the annotations, revision and minReadySeconds of the matching ReplicaSet."""
        uid = new.metadata.uid or ""
        self._number_revision(uid)
        rs = self.sets[uid]
        if rs.spec.min_ready_seconds != self.d.spec.min_ready_seconds:
            spec = attrs.evolve(rs.spec, min_ready_seconds=self.d.spec.min_ready_seconds)
            self.sets[uid] = attrs.evolve(rs, spec=spec)
        went_back = self.d.metadata.annotations.get(REVISION) not in (
            None,
            self.sets[uid].metadata.annotations.get(REVISION),
        )
        if went_back and progress.deadline_s(self.d) < progress.NO_DEADLINE:
            self.conditions = progress.restarted(self.conditions, new, self.now)
        self.conditions = progress.found(self.d, self.conditions, new, False, self.now)

    def _number_revision(self, uid: str) -> None:
        rs = self.sets[uid]
        others = (r for u, r in self.sets.items() if u != uid)
        next_revision = max((revision_of(r) for r in others), default=0) + 1
        annotations: dict[str, str | None] = {
            k: v
            for k, v in self.d.metadata.annotations.items()
            if k not in NOT_COPIED and not k.startswith(records.PREFIX)
        }
        if revision_of(rs) < next_revision:
            annotations[REVISION] = str(next_revision)
            annotations[REVISION_HISTORY] = _history(rs)
        rs = with_annotations(rs, annotations)
        self.sets[uid] = rs
        self.revision = rs.metadata.annotations.get(REVISION)

    def _record_scaling(self, name: str, have: int, size: int) -> None:
        verb = "up" if size > have else "down"
        message = f"Scaled {verb} replica set {name} from {have} to {size}"
        self.notices.append(Notice(self.d, "Normal", "ScalingReplicaSet", message))


# --- the strategies --------------------------------------------------------------------------


def _rolling_update(roll: Rollout) -> None:
    if roll.new is None:
        roll.create_new()
    new = roll.new
    assert new is not None
    uid = roll.new_uid or ""
    sized = [roll.sized(rs) for rs in roll.sets.values()]
    size = rollout.new_size(roll.replicas, roll.limits, sized, new.spec.replicas or 0)
    roll.resize(uid, size)
    if roll.awaits_hosts():
        return
    old = [roll.sized(rs) for rs in roll.old if rs.spec.replicas]
    grown = roll.sized(roll.sets[uid])
    for old_uid, smaller in rollout.old_sizes(roll.replicas, roll.limits, old, grown).items():
        roll.resize(old_uid, smaller)


def _recreate(roll: Rollout) -> None:
    if _awaits_snapshots(roll):
        return
    for rs in roll.old:
        if rs.spec.replicas:
            roll.resize(rs.metadata.uid or "", 0)
    if any(rs.status.replicas for rs in roll.old) or _old_pods_running(roll):
        return
    if roll.new is None:
        roll.create_new()
    roll.resize(roll.new_uid or "", roll.replicas)


def _awaits_images(roll: Rollout, stopping: Sequence[ReplicaSet]) -> bool:
    """Return whether the pods of these sets must run on until their nodes have the new images."""
    old, others = list[Pod](), list[Pod]()
    for rs in roll.sets.values():
        pods = roll.snapshot.owned(Pod, rs.metadata.uid or "") if rs.spec.replicas else ()
        (old if rs in stopping else others).extend(pods)
    if not old and not any(NEXT_IMAGES in pod.metadata.annotations for pod in others):
        return False
    from edgek.controllers.workloads import next_images

    held, roll.requests = next_images.hold(roll.d, old, others, roll.snapshot)
    roll.due_s = next_images.RECHECK_S if held else None
    if held and roll.requests:
        roll.conditions = progress.fetching(roll.conditions, roll.now)
    return bool(held)


def _awaits_snapshots(roll: Rollout) -> bool:
    """Return whether the old pods must stay until their node has taken a snapshot of the claims."""
    if not ((update := update_of(roll.d)) and update.data):
        return False
    from edgek.controllers.workloads import snapshots

    sets = (rs for rs in roll.old if rs.spec.replicas)
    pods = (pod for rs in sets for pod in roll.snapshot.owned(Pod, rs.metadata.uid or ""))
    asked = [w for pod in pods if (w := snapshots.ask(roll.d, pod, roll.snapshot)) is not None]
    roll.requests += [write for writes in asked for write in writes]
    return bool(asked)


def _old_pods_running(roll: Rollout) -> bool:
    """Return whether an old pod may still be running. Lost pods are ignored."""
    pods = (p for rs in roll.old for p in roll.snapshot.owned(Pod, rs.metadata.uid or ""))
    lost_s = [lost_in_s(p, roll.snapshot, roll.now) for p in pods if not podstate.is_terminal(p)]
    roll.due_s = min((s for s in lost_s if s and math.isfinite(s)), default=None)
    return any(s != 0 for s in lost_s)


def _is_scaling(roll: Rollout) -> bool:
    """Return whether `replicas` changed since the active ReplicaSets were last sized."""
    return any(
        number_in(rs, DESIRED) not in (None, roll.replicas)
        for rs in roll.sets.values()
        if rs.spec.replicas
    )


def _scale(roll: Rollout) -> None:
    active = [rs for rs in roll.sets.values() if rs.spec.replicas]
    if len(active) <= 1:
        only = active[0] if active else roll.new or max(roll.old, key=_age, default=None)
        if only is not None:
            roll.resize(only.metadata.uid or "", roll.replicas)
        return
    if roll.replicas and roll.awaits_hosts():
        return
    new = roll.new
    if new is not None:
        desired = number_in(new, DESIRED)
        if rollout.is_saturated(roll.replicas, roll.sized(new), desired):
            for rs in active:
                if rs is not new:
                    roll.resize(rs.metadata.uid or "", 0)
            return
    if roll.d.spec.strategy is not None and roll.d.spec.strategy.type == "Recreate":
        for rs in active:
            roll.resize(rs.metadata.uid or "", roll.replicas if rs is new else 0)
        return
    sized = [roll.sized(rs) for rs in active]
    for uid, size in rollout.proportional(roll.replicas, roll.limits, sized).items():
        roll.resize(uid, size)


def _clean_up(roll: Rollout) -> None:
    """Delete empty old ReplicaSets beyond revisionHistoryLimit, oldest revision first."""
    limit = roll.d.spec.revision_history_limit
    limit = HISTORY_LIMIT if limit is None else limit
    old = [rs for rs in roll.old if rs.metadata.deletion_timestamp is None]
    for rs in sorted(old, key=lambda rs: (revision_of(rs), _age(rs)))[: max(len(old) - limit, 0)]:
        seen = (rs.status.observed_generation or 0) >= (rs.metadata.generation or 0)
        if seen and not rs.spec.replicas and not rs.status.replicas:
            roll.remove(rs)


def _status(roll: Rollout) -> DeploymentStatus:
    d = roll.d
    status = roll.counted()
    sets = tuple(roll.sets.values())
    if d.spec.paused or d.metadata.deletion_timestamp is not None:
        return attrs.evolve(
            status, conditions=progress.with_failures(status.conditions, sets, roll.now)
        )
    return progress.progressed(d, status, sets, roll.new, roll.now)


# --- templates, names, revisions -------------------------------------------------------------


def find_new(d: Deployment, sets: Sequence[ReplicaSet]) -> ReplicaSet | None:
    """Return the oldest ReplicaSet that has the Deployment's template and is not terminating."""
    live = [rs for rs in sets if rs.metadata.deletion_timestamp is None]
    wanted = d.spec.template
    same = [rs for rs in live if same_template(rs.spec.template, wanted)]
    if not same:  # defaults that an older edgek did not store must not start a rollout
        wanted = _with_defaults(wanted)
        same = [rs for rs in live if same_template(_with_defaults(rs.spec.template), wanted)]
    return min(same, key=_age, default=None)


def _with_defaults(template: PodTemplateSpec) -> PodTemplateSpec:
    return attrs.evolve(template, spec=defaults.pod_spec(template.spec))


def same_template(a: PodTemplateSpec, b: PodTemplateSpec) -> bool:
    """Compare two templates, ignoring the hash label."""
    return a.spec == b.spec and _plain(a.metadata) == _plain(b.metadata)


def _plain(meta: ObjectMeta) -> ObjectMeta:
    labels = {k: v for k, v in meta.labels.items() if k != TEMPLATE_HASH}
    return attrs.evolve(meta, labels=labels)


def new_set(d: Deployment, snapshot: Snapshot) -> ReplicaSet:
    """Build the ReplicaSet for the current template, with no replicas yet.

    If an unrelated or terminating ReplicaSet has that name, a new hash is computed.
    """
    namespace = d.metadata.namespace or ""
    for collision in range(COLLISIONS_MAX):
        digest = template_hash(d.spec.template, collision)
        name = f"{d.metadata.name}-{digest}"
        if snapshot.get(ReplicaSet, namespace, name) is None:
            break
    selector = d.spec.selector or LabelSelector()
    labels: StrMap = {**d.spec.template.metadata.labels, TEMPLATE_HASH: digest}
    template = attrs.evolve(
        d.spec.template, metadata=attrs.evolve(d.spec.template.metadata, labels=labels)
    )
    return ReplicaSet(
        metadata=ObjectMeta(
            name=name, namespace=namespace, labels=labels, owner_references=(controller_of(d),)
        ),
        spec=ReplicaSetSpec(
            replicas=0,
            min_ready_seconds=d.spec.min_ready_seconds,
            selector=attrs.evolve(
                selector, match_labels={**selector.match_labels, TEMPLATE_HASH: digest}
            ),
            template=template,
        ),
    )


def revision_of(obj: ReplicaSet | Deployment) -> int:
    return number_in(obj, REVISION) or 0


def _history(rs: ReplicaSet) -> str | None:
    """Return the ReplicaSet's earlier revisions, as kubectl shows them."""
    annotations: Mapping[str, str] = rs.metadata.annotations
    before, now = annotations.get(REVISION_HISTORY, ""), annotations.get(REVISION, "")
    parts = [part for part in (*before.split(","), now) if part]
    while len(",".join(parts)) > HISTORY_CHARS_MAX:
        parts.pop(0)
    return ",".join(parts) or None


def _age(rs: ReplicaSet) -> tuple[str, str]:
    at = rs.metadata.creation_timestamp
    return (times.to_wire(at) if at else "", rs.metadata.name)


def overlapping(d: Deployment, snapshot: Snapshot) -> tuple[Deployment, ...]:
    """Other Deployments whose selector matches this one's pods."""
    labels = d.spec.template.metadata.labels
    found = snapshot.selecting(Deployment, d.metadata.namespace or "", labels)
    return tuple(other for other in found if other.metadata.uid != d.metadata.uid)


def _overlaps(d: Deployment, snapshot: Snapshot) -> Iterator[Notice]:
    """Warn about overlapping selectors, once per generation."""
    if d.status.observed_generation == d.metadata.generation:
        return
    for other in overlapping(d, snapshot):
        message = (
            f"the selector of Deployment {other.metadata.name} matches these pods too; "
            "each manages only its own pods, but a Service may select both"
        )
        yield Notice(d, "Warning", "SelectorOverlap", message)
