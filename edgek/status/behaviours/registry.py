"""The behaviour of every kind, and the functions that pick the right one for an object.

A behaviour is imported when it is first needed, so that a kind without objects costs no memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import Any

from edgek.api.core import Event
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS, Kind
from edgek.api.stored import digests
from edgek.api.stored.offers import known as known_offers
from edgek.api.stored.restarts import is_concerned
from edgek.api.stored.update_record import as_run, stamped, update_of
from edgek.api.workload import MOVED_FROM, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import findings
from edgek.controllers.lifecycle import gc
from edgek.controllers.policies import is_rebalanced
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.controllers.runtime.types import Controller
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Settled, Summary, judge
from edgek.status.behaviours.base import Behaviour, Host
from edgek.status.explain import dry_run, why
from edgek.status.explain.causes import summary_of
from edgek.util.classes import evolve, frozen


@frozen
class Entry:
    """Where a kind's behaviour is defined, and when its controllers start.

    They start with the first object of the kind or of `also_for`, or the first pod that has
    `finalizer`.
    """

    path: str  # "module:NAME" in this package
    at_start: bool = False  # They start with the agent, and its status always lists them.
    finalizer: str = ""  # one that they must remove from pods
    also_for: tuple[type[Object], ...] = ()  # other kinds whose objects they look after
    for_part_time: bool = False  # They also start with the first part-time host.


# `edgek status` lists unsettled objects in this order, so causes come before their effects.
BEHAVIOURS = {
    "Node": Entry("node:NODE", at_start=True),
    "Image": Entry("image:IMAGE"),
    "PersistentVolume": Entry("storage:VOLUME"),
    "PersistentVolumeClaim": Entry("storage:CLAIM"),
    "VolumeReplica": Entry("volumereplica:VOLUME_REPLICA"),
    "ReplicaPolicy": Entry("replicapolicy:REPLICA_POLICY"),
    "ResourceQuota": Entry("quotas:RESOURCE_QUOTA"),
    "LimitRange": Entry("quotas:LIMIT_RANGE"),
    "IPAddressPool": Entry("addresspool:ADDRESS_POOL"),
    "L2Advertisement": Entry("addresspool:L2_ADVERTISEMENT"),
    "Pod": Entry("pod:POD", at_start=True),
    "Service": Entry("service:SERVICE", at_start=True),
    "ReplicaSet": Entry("replicaset:REPLICA_SET", at_start=True),
    "ReplicationController": Entry("replicationcontroller:REPLICATION_CONTROLLER"),
    "Deployment": Entry("deployment:DEPLOYMENT", at_start=True),
    "StatefulSet": Entry("statefulset:STATEFUL_SET"),
    "Job": Entry("job:JOB", finalizer=TRACKING),
    "CronJob": Entry("cronjob:CRON_JOB"),
    "DaemonSet": Entry("daemonset:DAEMON_SET"),
    "Autoscaler": Entry("autoscaler:AUTOSCALER"),
    "HorizontalPodAutoscaler": Entry("autoscaler:HORIZONTAL_POD_AUTOSCALER"),
    "ClusterIssuer": Entry("issuance:CLUSTER_ISSUER"),
    "Issuer": Entry("issuance:ISSUER"),
    "Certificate": Entry("issuance:CERTIFICATE"),
    "GatewayClass": Entry("gateway:GATEWAY_CLASS"),
    "ReferenceGrant": Entry("gateway:REFERENCE_GRANT"),
    "BackendTLSPolicy": Entry("gateway:BACKEND_TLS_POLICY"),
    "Gateway": Entry("gateway:GATEWAY"),
    "HTTPRoute": Entry("gateway:HTTP_ROUTE"),
    "IngressRoute": Entry("ingressroute:INGRESS_ROUTE"),
    "Middleware": Entry("middleware:MIDDLEWARE"),
    "Ingress": Entry("ingress:INGRESS", at_start=True),
    "BackupSchedule": Entry("backupschedule:BACKUP_SCHEDULE"),
    "GitSource": Entry("gitsource:GIT_SOURCE"),
    "RestorePoint": Entry("restorepoint:RESTORE_POINT"),
    "ProjectHistory": Entry("restorepoint:PROJECT_HISTORY"),
    "Notifier": Entry("notifier:NOTIFIER"),
    "Namespace": Entry("namespace:NAMESPACE", at_start=True),
    "Member": Entry("node:MEMBER", at_start=True),
    "EndpointSlice": Entry("service:ENDPOINT_SLICE", at_start=True),
    "User": Entry("user:USER"),
    "Endpoints": Entry("endpoints:ENDPOINTS"),
    "IngressClass": Entry("ingress:INGRESS_CLASS"),
    "ConfigMap": Entry("config:CONFIG_MAP"),
    "Secret": Entry("config:SECRET"),
    "ServiceAccount": Entry("serviceaccount:SERVICE_ACCOUNT"),
    "Role": Entry("rbac:ROLE"),
    "ClusterRole": Entry("rbac:CLUSTER_ROLE"),
    "RoleBinding": Entry("rbac:BINDING"),
    "ClusterRoleBinding": Entry("rbac:CLUSTER_BINDING"),
    "ControllerRevision": Entry("controllerrevision:CONTROLLER_REVISION"),
    "Event": Entry("event:EVENT"),
    "PodDisruptionBudget": Entry("policies:DISRUPTION_BUDGET", at_start=True),
    "NetworkPolicy": Entry("policies:NETWORK_POLICY"),
    "PriorityClass": Entry("policies:PRIORITY_CLASS"),
    "RuntimeClass": Entry("runtimeclass:RUNTIME_CLASS"),
    "WorkloadPolicy": Entry(
        "policies:WORKLOAD_POLICY", also_for=(ProjectHistory,), for_part_time=True
    ),
    "StorageClass": Entry("storage:STORAGE_CLASS"),
}


def behaviour_of(kind: Kind) -> Behaviour:
    return _load(kind.name)


def controllers(host: Host, *, defer: bool = False) -> tuple[Controller, ...]:
    """Build this host's controllers, or with `defer` only those that start with the agent.

    A witness has no Node and only looks after its Member.
    """
    if host.config.witness:
        return tuple(controllers_of("Member", host))
    kinds = (name for name, entry in BEHAVIOURS.items() if entry.at_start or not defer)
    return (*(made for kind in kinds for made in controllers_of(kind, host)), gc.CONTROLLER)


class _Pass:
    """The snapshot of one summary. It keeps the verdicts, as several objects ask for a pod's."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self.verdicts: dict[int, tuple[Object, float, Settled]] = {}  # by the object's identity

    def __getattr__(self, name: str) -> Any:
        value = self.__dict__[name] = getattr(self._snapshot, name)
        return value


def settled(obj: Object, snapshot: Snapshot, now: float) -> Settled:
    """Judge one object. A consequence of something that is only Settling is Settling."""
    verdicts = snapshot.verdicts if isinstance(snapshot, _Pass) else {}
    known = verdicts.get(id(obj))
    if known is None or known[1] != now:
        known = verdicts[id(obj)] = obj, now, _settled(obj, snapshot, now, ())
    return known[2]


def _settled(obj: Object, snapshot: Snapshot, now: float, path: tuple[ObjectKey, ...]) -> Settled:
    verdict = judge(as_run(obj), snapshot, now, _load(obj.KIND).settled)
    if isinstance(obj, Workload) and (update := update_of(obj)):
        from edgek.status.explain import rollback

        verdict = rollback.verdict(obj, update, verdict, snapshot, now)
        if update.group and obj.metadata.deletion_timestamp is None:
            from edgek.status.explain import group_updates

            verdict = group_updates.verdict(obj, update, verdict, snapshot, now)
    if (
        isinstance(obj, Workload)
        and obj.REVISIONED
        and snapshot.has(ProjectHistory, obj.key.namespace)
    ):
        from edgek.status.explain import undone

        verdict = undone.verdict(obj, verdict, snapshot)
    if isinstance(obj, Workload) and is_concerned(obj):
        from edgek.status.explain import restarts

        verdict = restarts.settled(obj, snapshot, verdict)
    if isinstance(obj, Workload) and known_offers(obj):
        from edgek.status.explain import offers

        verdict = offers.settled(obj, snapshot, verdict)
    if verdict.state == SETTLED and _may_want_protection(obj, snapshot):
        from edgek.status.explain import unprotected

        verdict = unprotected.settled(obj, snapshot, verdict)
    if verdict.state != SETTLED and snapshot.presence.away:
        verdict = _with_absences(obj, verdict, snapshot, now, (*path, obj.key))
    if verdict.state != UNSETTLED or not verdict.causes:
        return verdict
    path, waits = (*path, obj.key), False
    for cause in filter(None, map(snapshot.find, verdict.causes)):
        # Verdicts that explain each other are all Unsettled.
        state = UNSETTLED if cause.key in path else _settled(cause, snapshot, now, path).state
        if state == UNSETTLED:
            return verdict
        waits |= state == SETTLING
    return evolve(verdict, state=SETTLING, remedy="") if waits else verdict


def _with_absences(
    obj: Object, verdict: Settled, snapshot: Snapshot, now: float, path: tuple[ObjectKey, ...]
) -> Settled:
    from edgek.status.explain import absences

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
    return bool(_load(obj.KIND).settled or is_deleted or snapshot.history.of(obj.key).series)


def candidates(snapshot: Snapshot) -> Iterator[Object]:
    """Yield every object that can be unsettled."""
    kinds = (KINDS.by_name[name].cls for name in BEHAVIOURS if name != Event.KIND)
    return (obj for cls in kinds for obj in snapshot.list(cls) if can_be_unsettled(obj, snapshot))


def summary(snapshot: Snapshot, now: float) -> Summary:
    remembering: Any = _Pass(snapshot)
    answers = [(obj.key, settled(obj, remembering, now)) for obj in candidates(snapshot)]
    waiting = tuple((key, its.awaited_hosts) for key, its in answers if its.awaited_hosts)
    return evolve(summary_of(answers, snapshot), waiting=waiting)


def summary_around(obj: Object, snapshot: Snapshot, now: float) -> Summary:
    """Summarise the object's verdict and those that can explain it."""
    verdicts: dict[ObjectKey, Settled] = {}
    waiting = [obj]
    while waiting:
        if (each := waiting.pop()).key not in verdicts:
            verdict = verdicts[each.key] = settled(each, snapshot, now)
            if verdict.state != SETTLED:
                waiting += filter(None, map(snapshot.find, verdict.causes))
                waiting += snapshot.owned(Object, each.metadata.uid or "")
    return summary_of(sorted(verdicts.items()), snapshot)


def explain(obj: Object, snapshot: Snapshot, now: float) -> tuple[str, ...]:
    found = settled(obj, snapshot, now).findings
    lines = why.lines(as_run(obj), snapshot, now, _load(obj.KIND).why)
    if isinstance(obj, Workload) and (update := update_of(obj)):
        from edgek.status.explain import rollback

        lines = (*rollback.lines(obj, update, snapshot, now), *lines)
        if update.group:
            from edgek.status.explain import group_updates

            lines = (*group_updates.lines(obj, snapshot), *lines)
    if isinstance(obj, Workload) and is_concerned(obj):
        from edgek.status.explain import restarts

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
    behaviour: Behaviour = resolve_name(f"edgek.status.behaviours.{BEHAVIOURS[kind].path}")
    return behaviour


def controllers_of(kind: str, host: Host) -> Iterable[Controller]:
    return _load(kind).controllers(host)
