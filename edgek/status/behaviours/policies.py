"""The kinds that set rules for pods: budgets, policies and priorities."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import Node, Service
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.job import Job
from edgek.api.kinds.networkpolicy import unused_rules
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import Object, ObjectKey
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget, WorkloadPolicy
from edgek.api.priority import PriorityClass
from edgek.api.stored import point_requests
from edgek.api.stored.group_record import UNDO
from edgek.api.stored.update_record import group_of, update_of
from edgek.api.workload import Workload, scalable
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import disruption
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.settled import Caution, named
from edgek.network.policy.ranges import RELAY_LEVEL
from edgek.status.behaviours.base import Behaviour, Host, older_hosts
from edgek.status.explain.policies import judged_by, of_budget, of_policy
from edgek.status.printers.tables import AGE, NAME, Column, at, count, selector_at
from edgek.util.humanize import counted

DISRUPTION_BUDGET = Behaviour(
    kind=PodDisruptionBudget,
    controllers=lambda host: [disruption.CONTROLLER],
    settled=judged_by(of_budget),
    columns=(
        NAME,
        Column("Min Available", at("spec", "minAvailable", default="N/A")),
        Column("Max Unavailable", at("spec", "maxUnavailable", default="N/A")),
        Column("Allowed Disruptions", count("status", "disruptionsAllowed"), "integer"),
        AGE,
    ),
)


def _why_network_policy(policy: NetworkPolicy, snapshot: Snapshot, now: float) -> Iterator[str]:
    spec = policy.spec
    yield from unused_rules(spec.policy_types, spec.ingress, spec.egress)
    pods = snapshot.list(Pod, policy.key.namespace, spec.pod_selector)
    exempt = [pod.metadata.name for pod in pods if pod.spec.host_network]
    directions = " and ".join(spec.policy_types).lower()
    yield f"it isolates {counted(len(pods) - len(exempt), 'pod')} for {directions}"
    if exempt:
        yield f"no policy applies to hostNetwork {named('pod', exempt)}"


def _older_hosts(policy: NetworkPolicy, snapshot: Snapshot) -> Iterator[Caution]:
    """An older host neither checks a client for another host nor accepts that host's check."""
    rules = policy.spec.ingress if "Ingress" in policy.spec.policy_types else ()
    if not any(peer.ip_block for rule in rules for peer in rule.from_):
        return
    if (older := older_hosts(RELAY_LEVEL, snapshot)) and any(
        (s.spec.type in ("NodePort", "LoadBalancer") or s.spec.external_ips)
        and s.spec.external_traffic_policy != "Local"
        for s in snapshot.list(Service, policy.key.namespace)
    ):
        yield Caution(
            f"with the older edgek on {named('host', older)}, its ipBlock can be compared with a "
            "forwarding host's address instead of the client's",
            "upgrade edgek there, or give the namespace's Services externalTrafficPolicy: Local",
        )


NETWORK_POLICY = Behaviour(
    kind=NetworkPolicy,
    settled=judged_by(_older_hosts),
    why=_why_network_policy,
    columns=(
        NAME,
        Column("Pod-Selector", selector_at("podSelector")),
        AGE,
    ),
)


PRIORITY_CLASS = Behaviour(
    kind=PriorityClass,
    columns=(
        NAME,
        Column("Value", count("value"), "integer"),
        Column("Global-Default", at("globalDefault", default=False)),
        AGE,
    ),
)


def _faults(host: Host) -> Controller:
    def keys(obj: Object, snapshot: Snapshot) -> list[ObjectKey]:
        is_here = isinstance(obj, Pod) and obj.spec.node_name == host.config.node_name
        top = top_workload(obj, snapshot) if isinstance(obj, Pod) and is_here else obj
        return [top.key] if top is not None and update_of(top) else []

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        from edgek.status.behaviours.faults import report  # Only a policy with `rollback` needs it.

        found = snapshot.find(key)
        return report(found, snapshot, now, host) if isinstance(found, Workload) else DONE

    kinds: tuple[type[Object], ...] = (Pod, Deployment, StatefulSet, DaemonSet)
    return Controller("faults", reconcile, dict.fromkeys(kinds, keys), local=True)


def _groups(host: Host) -> Controller:
    """Its keys are those of the policies that the members' open or undone records name, and
    those of the histories with a snapshot or a restore to do."""
    members = (Deployment, StatefulSet, DaemonSet)

    def keys(obj: Object, snapshot: Snapshot) -> set[ObjectKey]:
        found: Iterable[Object | None] = (
            top_workload(obj, snapshot) if isinstance(obj, Pod) else obj,
        )
        if not isinstance(obj, (Pod, *members)):
            found = (w for cls in members for w in snapshot.list(cls, obj.key.namespace or None))
        records = ((w, group) for w in found if w and (group := group_of(w)))
        due = ((w, g) for w, g in records if not g.is_over or UNDO in w.metadata.annotations)
        policies = {ObjectKey(WorkloadPolicy.KIND, w.key.namespace, g.policy) for w, g in due}
        histories = snapshot.list(ProjectHistory, obj.key.namespace or None)
        return policies | {history.key for history in histories if point_requests.is_busy(history)}

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        from edgek.projects.updates.leaders import group_leader, project_leader

        if key.kind == ProjectHistory.KIND:
            return project_leader.reconcile(snapshot, key.namespace, now, host.config.node_name)
        return group_leader.reconcile(snapshot, key, now, host.config.node_name)

    kinds: tuple[type[Object], ...] = (
        *members,
        Pod,
        Job,
        PersistentVolume,
        Node,
        WorkloadPolicy,
        ProjectHistory,
    )
    return Controller("groups", reconcile, dict.fromkeys(kinds, keys), local=True)


def _histories() -> Controller:
    """Return the controller that keeps each ProjectHistory up to date."""

    def keys(obj: Object, snapshot: Snapshot) -> list[ObjectKey]:
        """Return the key of the history of the object's project, if it has or had one."""
        key = ObjectKey(ProjectHistory.KIND, obj.key.namespace, HISTORY)
        return [key] if key == obj.key or snapshot.find(key) else []

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        from edgek.projects.updates.records import history_keeper

        return history_keeper.reconcile(snapshot, key, now)

    kinds = (ProjectHistory, RestorePoint, Deployment, PersistentVolumeClaim)
    return Controller("histories", reconcile, dict.fromkeys(kinds, keys))


def _rebalancing(host: Host) -> Controller:
    """It has one key, which names no object, so one node runs it for the whole cluster."""

    def keys(_: Object, snapshot: Snapshot) -> list[ObjectKey]:
        has_part_time = bool(part_time.hosts(snapshot))
        is_on = any(policy.spec.rebalance for policy in snapshot.list(WorkloadPolicy))
        return [ObjectKey(WorkloadPolicy.KIND, "", "rebalancing")] * (is_on or has_part_time)

    def reconcile(snapshot: Snapshot, _: ObjectKey, now: float) -> Result:
        from edgek.controllers.workloads import rebalancing

        return rebalancing.reconcile(snapshot, now, host.config.node_name)

    kinds = (Pod, Node, Member, WorkloadPolicy, PodDisruptionBudget, ResourceQuota)
    return Controller("rebalancing", reconcile, dict.fromkeys((*kinds, *scalable().values()), keys))


WORKLOAD_POLICY = Behaviour(
    kind=WorkloadPolicy,
    controllers=lambda host: [_faults(host), _groups(host), _histories(), _rebalancing(host)],
    settled=judged_by(of_policy),
    columns=(
        NAME,
        Column("Kind", at("spec", "targets", "kind", default="any")),
        Column("Lost After", at("spec", "lostAfter")),
        Column("On Partition", at("spec", "onPartition", default="run")),
        AGE,
        Column("Selector", selector_at("targets", "selector"), priority=1),
    ),
)
