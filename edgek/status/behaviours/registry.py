"""The behaviour of every kind, and the functions that pick the right one for an object.

A behaviour is imported when it is first needed, so that a kind without objects costs no memory.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import Any, cast

from edgek.api.core import Event, Service
from edgek.api.decoding import unhonoured
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import LabelSelector, Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS, Kind
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.api.stored import digests
from edgek.api.stored.offers import known as known_offers
from edgek.api.stored.restarts import is_concerned
from edgek.api.stored.update_record import as_run, stamped, update_of
from edgek.api.workload import MOVED_FROM, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import findings
from edgek.controllers.policies import is_rebalanced
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Caution, Summary, Verdict, judge
from edgek.projects import origins
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain import dry_run, why
from edgek.status.explain.causes import summarising
from edgek.util.classes import evolve
from edgek.util.tasks.sliced import Sliced, at_once

# Each is "module:NAME" in this package. `edgek status` lists unsettled objects in this order, so
# causes come before their effects.
BEHAVIOURS = {
    "Node": "node:NODE",
    "Image": "image:IMAGE",
    "PersistentVolume": "storage:VOLUME",
    "PersistentVolumeClaim": "storage:CLAIM",
    "VolumeReplica": "volumereplica:VOLUME_REPLICA",
    "ReplicaPolicy": "replicapolicy:REPLICA_POLICY",
    "ResourceQuota": "quotas:RESOURCE_QUOTA",
    "LimitRange": "quotas:LIMIT_RANGE",
    "IPAddressPool": "addresspool:ADDRESS_POOL",
    "L2Advertisement": "addresspool:L2_ADVERTISEMENT",
    "Pod": "pod:POD",
    "Service": "service:SERVICE",
    "ReplicaSet": "replicaset:REPLICA_SET",
    "ReplicationController": "replicationcontroller:REPLICATION_CONTROLLER",
    "Deployment": "deployment:DEPLOYMENT",
    "StatefulSet": "statefulset:STATEFUL_SET",
    "Job": "job:JOB",
    "CronJob": "cronjob:CRON_JOB",
    "DaemonSet": "daemonset:DAEMON_SET",
    "Autoscaler": "autoscaler:AUTOSCALER",
    "HorizontalPodAutoscaler": "autoscaler:HORIZONTAL_POD_AUTOSCALER",
    "ClusterIssuer": "issuance:CLUSTER_ISSUER",
    "Issuer": "issuance:ISSUER",
    "Certificate": "issuance:CERTIFICATE",
    "GatewayClass": "gateway:GATEWAY_CLASS",
    "ReferenceGrant": "gateway:REFERENCE_GRANT",
    "BackendTLSPolicy": "gateway:BACKEND_TLS_POLICY",
    "Gateway": "gateway:GATEWAY",
    "HTTPRoute": "gateway:HTTP_ROUTE",
    "IngressRoute": "ingressroute:INGRESS_ROUTE",
    "Middleware": "middleware:MIDDLEWARE",
    "Ingress": "ingress:INGRESS",
    "BackupSchedule": "backupschedule:BACKUP_SCHEDULE",
    "GitSource": "gitsource:GIT_SOURCE",
    "RestorePoint": "restorepoint:RESTORE_POINT",
    "ProjectHistory": "restorepoint:PROJECT_HISTORY",
    "Notifier": "notifier:NOTIFIER",
    "Namespace": "namespace:NAMESPACE",
    "Member": "node:MEMBER",
    "EndpointSlice": "service:ENDPOINT_SLICE",
    "User": "user:USER",
    "Endpoints": "endpoints:ENDPOINTS",
    "IngressClass": "ingress:INGRESS_CLASS",
    "ConfigMap": "config:CONFIG_MAP",
    "Secret": "config:SECRET",
    "ServiceAccount": "serviceaccount:SERVICE_ACCOUNT",
    "Role": "rbac:ROLE",
    "ClusterRole": "rbac:CLUSTER_ROLE",
    "RoleBinding": "rbac:BINDING",
    "ClusterRoleBinding": "rbac:CLUSTER_BINDING",
    "ControllerRevision": "controllerrevision:CONTROLLER_REVISION",
    "Event": "event:EVENT",
    "PodDisruptionBudget": "policies:DISRUPTION_BUDGET",
    "NetworkPolicy": "policies:NETWORK_POLICY",
    "PriorityClass": "policies:PRIORITY_CLASS",
    "RuntimeClass": "runtimeclass:RUNTIME_CLASS",
    "WorkloadPolicy": "policies:WORKLOAD_POLICY",
    "StorageClass": "storage:STORAGE_CLASS",
}
PARTS_DEPTH = 2  # from a Deployment or a CronJob down to its pods
ROUTES = frozenset({"Ingress", "IngressRoute", "HTTPRoute"})


def behaviour_of(kind: Kind) -> Behaviour:
    return _load(kind.name)


class Remembering(ABC):
    """A view of a snapshot that keeps the verdicts, as several objects ask for a pod's."""

    @abstractmethod
    def verdict(self, obj: Object, now: float, judge: Callable[[Snapshot], Verdict]) -> Verdict:
        """Return the kept verdict, or else that of `judge`, which is given a snapshot."""


class _Pass(Remembering):
    """The snapshot of one answer."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._verdicts: dict[int, tuple[Object, float, Verdict]] = {}  # by the object's identity

    def verdict(self, obj: Object, now: float, judge: Callable[[Snapshot], Verdict]) -> Verdict:
        known = self._verdicts.get(id(obj))
        if known is None or known[1] != now:
            known = self._verdicts[id(obj)] = obj, now, judge(cast("Snapshot", self))
        return known[2]

    def __getattr__(self, name: str) -> Any:
        value = self.__dict__[name] = getattr(self._snapshot, name)
        return value


def remembering(snapshot: Snapshot) -> Snapshot:
    """Return a view that judges each object once for each `now`. It is for one answer."""
    return snapshot if isinstance(snapshot, _Pass) else cast("Snapshot", _Pass(snapshot))


def settled(obj: Object, snapshot: Snapshot, now: float) -> Verdict:
    """Judge one object. A consequence of something that is only Settling is Settling."""
    if isinstance(snapshot, Remembering):
        return snapshot.verdict(obj, now, lambda view: _settled(obj, view, now, ()))
    return _settled(obj, snapshot, now, ())


def _settled(obj: Object, snapshot: Snapshot, now: float, path: tuple[ObjectKey, ...]) -> Verdict:
    verdict = judge(as_run(obj), snapshot, now, _load(obj.KIND).settled)
    if isinstance(obj, Workload) and (update := update_of(obj)):
        from edgek.status.explain.updates import rollback

        verdict = rollback.verdict(obj, update, verdict, snapshot, now)
        if update.group and obj.metadata.deletion_timestamp is None:
            from edgek.status.explain.updates import group_updates

            verdict = group_updates.verdict(obj, update, verdict, snapshot, now)
    if (
        isinstance(obj, Workload)
        and obj.REVISIONED
        and snapshot.has(ProjectHistory, obj.key.namespace)
    ):
        from edgek.status.explain.updates import undone

        verdict = undone.verdict(obj, verdict, snapshot)
    if isinstance(obj, Workload) and is_concerned(obj):
        from edgek.status.explain.updates import restarts

        verdict = restarts.settled(obj, snapshot, verdict)
    if isinstance(obj, Workload) and known_offers(obj):
        from edgek.status.explain.updates import offers

        verdict = offers.settled(obj, snapshot, verdict)
    if cautions := _unhonoured(obj):
        verdict = evolve(verdict, warnings=(*verdict.warnings, *cautions))
    if verdict.state == SETTLED and _may_want_protection(obj, snapshot):
        from edgek.status.explain.volumes import unprotected

        verdict = unprotected.settled(obj, snapshot, verdict)
    if verdict.state != SETTLED and snapshot.presence.away:
        verdict = _with_absences(obj, verdict, snapshot, now, (*path, obj.key))
    if verdict.steps or verdict.warnings:
        verdict = origins.with_steps_at_source(verdict, snapshot)
    if verdict.state != UNSETTLED or not verdict.causes:
        return verdict
    path, waits = (*path, obj.key), False
    for cause in filter(None, map(snapshot.find, verdict.causes)):
        # Verdicts that explain each other are all Unsettled.
        state = UNSETTLED if cause.key in path else _settled(cause, snapshot, now, path).state
        if state == UNSETTLED:
            return verdict
        waits |= state == SETTLING
    return evolve(verdict, state=SETTLING, remedy=(), told=None) if waits else verdict


def _unhonoured(obj: Object) -> list[Caution]:
    """Warn of the values that an earlier release accepted, on the object that a person wrote.

    A Gateway's own verdict has them."""
    if obj.metadata.controller_ref() is not None or obj.KIND == "Gateway":
        return []
    edit = command("edit", obj.key)
    steps = ((error.message, Step(f"{error.hint}:", edit)) for error in unhonoured.of(obj))
    return [Caution(text, step.text(is_remedy=True), steps=step) for text, step in steps]


def _with_absences(
    obj: Object, verdict: Verdict, snapshot: Snapshot, now: float, path: tuple[ObjectKey, ...]
) -> Verdict:
    from edgek.status.explain.hosts import absences

    def hosts_of(cause: Object) -> tuple[str, ...]:
        return () if cause.key in path else _settled(cause, snapshot, now, path).awaited_hosts

    verdict = absences.excused(obj, verdict, snapshot, hosts_of)
    return absences.if_overdue(obj, verdict, snapshot, now)


def _may_want_protection(obj: Object, snapshot: Snapshot) -> bool:
    """A Job is Settled only when it has ended, and then writes no more."""
    is_writer = isinstance(obj, Workload | Pod) or obj.KIND == "CronJob"
    if not is_writer or obj.KIND == "Job" or obj.metadata.controller_ref() is not None:
        return False
    has_replicas = snapshot.has(VolumeReplica, obj.key.namespace)
    return has_replicas or snapshot.has(BackupSchedule) or bool(update_of(obj))


def can_be_unsettled(obj: Object, snapshot: Snapshot) -> bool:
    is_deleted = obj.metadata.deletion_timestamp is not None
    if _load(obj.KIND).settled or is_deleted or snapshot.history.of(obj.key).series:
        return True
    return bool(_unhonoured(obj))


def candidates(snapshot: Snapshot) -> Iterator[Object]:
    """Yield every object that can be unsettled."""
    kinds = (KINDS.by_name[name].cls for name in BEHAVIOURS if name != Event.KIND)
    return (obj for cls in kinds for obj in snapshot.list(cls) if can_be_unsettled(obj, snapshot))


def summary(snapshot: Snapshot, now: float) -> Summary:
    return at_once(judging_all(snapshot, now))


def judging_all(snapshot: Snapshot, now: float) -> Sliced[Summary]:
    """Pods come before their owners, so that no owner's step has to judge them all."""
    view, answers = remembering(snapshot), []
    for obj in candidates(snapshot):
        yield from preparing(obj, view)
        answers.append((obj.key, settled(obj, view, now)))
        yield
    waiting = tuple((key, its.awaited_hosts) for key, its in answers if its.awaited_hosts)
    return evolve((yield from summarising(answers, snapshot)), waiting=waiting)


def judging(obj: Object, view: Snapshot, now: float, depth: int = PARTS_DEPTH) -> Sliced[Verdict]:
    """Judge the object's parts, and then the object. `view` comes from `remembering`."""
    for part in _parts(obj, view) if depth else ():
        yield from judging(part, view, now, depth - 1)
    yield from preparing(obj, view)
    yield
    return settled(obj, view, now)


def _parts(obj: Object, view: Snapshot) -> Sequence[Object]:
    """Return the objects whose verdicts the object's own may go through."""
    if isinstance(obj, Pod):
        return ()
    if isinstance(obj, Service):
        if not obj.spec.selector:
            return ()
        return view.list(Pod, obj.key.namespace, LabelSelector(match_labels=obj.spec.selector))
    if obj.KIND in ROUTES:  # Of their backends, only the waiting ones can be many.
        return [pod for pod in view.on_node("") if pod.key.namespace == obj.key.namespace]
    return _owned(obj, view)


def _owned(obj: Object, view: Snapshot) -> Sequence[Object]:
    """Leave out a Job's finished pods. They may be thousands, and the Job has their results."""
    owned = view.owned(Object, obj.metadata.uid or "")
    if not isinstance(obj, Job):
        return owned
    return [it for it in owned if not (isinstance(it, Pod) and is_terminal(it))]


def preparing(obj: Object, snapshot: Snapshot) -> Sliced[None]:
    """Work out the queue step by step, if what is said about the object depends on it."""
    may_wait = isinstance(obj, Job) or (isinstance(obj, Pod) and not obj.spec.node_name)
    if may_wait and snapshot.has(Job):
        from edgek.controllers.scheduler.queue import Queue  # Only a cluster with Jobs loads it.

        yield from snapshot.derived(Queue).building()


def judging_around(obj: Object, view: Snapshot, now: float) -> Sliced[Summary]:
    """Summarise the object's verdict and those that can explain it."""
    verdicts: dict[ObjectKey, Verdict] = {}
    waiting = [obj]
    while waiting:
        if (each := waiting.pop()).key not in verdicts:
            verdict = verdicts[each.key] = yield from judging(each, view, now)
            if verdict.state != SETTLED:
                waiting += filter(None, map(view.find, verdict.causes))
                waiting += _owned(each, view)
    # Whoever asks about the object is concerned, so its failure is more than a warning.
    own = ((key, evolve(verdict, is_owners_matter=False)) for key, verdict in verdicts.items())
    return (yield from summarising(sorted(own), view))


def explain(obj: Object, snapshot: Snapshot, now: float) -> tuple[str, ...]:
    found = settled(obj, snapshot, now).findings
    lines = why.lines(as_run(obj), snapshot, now, _load(obj.KIND).why)
    if isinstance(obj, Workload) and (update := update_of(obj)):
        from edgek.status.explain.updates import rollback

        lines = (*rollback.lines(obj, update, snapshot, now), *lines)
        if update.group:
            from edgek.status.explain.updates import group_updates

            lines = (*group_updates.lines(obj, snapshot), *lines)
    if isinstance(obj, Workload) and is_concerned(obj):
        from edgek.status.explain.updates import restarts

        lines = (*lines, *restarts.why(obj, snapshot))
    if isinstance(obj, Workload) and digests.has_record(obj):
        kept = digests.run_by(as_run(obj).template(), digests.record_of(obj)).items()
        lines = (*lines, *(f"the image {image} is kept at {found[0]}" for image, found in kept))
    if isinstance(obj, Workload) and is_rebalanced(obj, snapshot):
        from edgek.controllers.workloads import rebalancing

        lines = (*lines, f"rebalancing: {rebalancing.why(obj, snapshot, now)}")
    if MOVED_FROM in obj.metadata.annotations:
        from edgek.controllers.workloads.rebalancing import under_way

        begun = (text for pod, _, text in under_way(snapshot) if pod.key == obj.key)
        lines = (*lines, *(f"rebalancing: {text}" for text in begun))
    return (*findings.lines(found, obj.key), *lines)


def simulate_scheduling(
    objects: Sequence[Object], snapshot: Snapshot, now: float
) -> Iterator[dry_run.SchedulingDryRun | None]:
    def pods_of(obj: Object, applied: Snapshot) -> dry_run.PodSet | None:
        plan = _load(obj.KIND).dry_run
        return plan(stamped(obj), applied) if plan is not None else None

    return dry_run.place_all(objects, snapshot, now, pods_of)


@cache
def _load(kind: str) -> Behaviour:
    behaviour: Behaviour = resolve_name(f"edgek.status.behaviours.{BEHAVIOURS[kind]}")
    return behaviour
