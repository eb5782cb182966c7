"""The controllers that carry out WorkloadPolicies: updates, histories and rebalancing."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.agent.wiring.host import Host
from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget, WorkloadPolicy
from edgek.api.stored import point_requests
from edgek.api.stored.group_record import UNDO
from edgek.api.stored.update_record import group_of, update_of
from edgek.api.workload import Workload, scalable
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.status.behaviours.registry import settled


def of_policies(host: Host) -> Iterable[Controller]:
    return _faults(host), _groups(host), _histories(), _rebalancing(host)


def _faults(host: Host) -> Controller:
    def keys(obj: Object, snapshot: Snapshot) -> list[ObjectKey]:
        is_here = isinstance(obj, Pod) and obj.spec.node_name == host.config.node_name
        top = top_workload(obj, snapshot) if isinstance(obj, Pod) and is_here else obj
        return [top.key] if top is not None and update_of(top) else []

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        from edgek.projects.updates import faults  # Only a policy with `rollback` needs these.
        from edgek.status.explain.services import failure

        node = faults.Reporter(host.config.node_name, settled, failure, host.log_end, host.is_full)
        found = snapshot.find(key)
        return faults.report(found, snapshot, now, node) if isinstance(found, Workload) else DONE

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
        return [ObjectKey(WorkloadPolicy.KIND, "", "rebalancing")] if is_on or has_part_time else []

    def reconcile(snapshot: Snapshot, _: ObjectKey, now: float) -> Result:
        from edgek.controllers.workloads import rebalancing

        return rebalancing.reconcile(snapshot, now, host.config.node_name)

    kinds = (Pod, Node, Member, WorkloadPolicy, PodDisruptionBudget, ResourceQuota)
    return Controller("rebalancing", reconcile, dict.fromkeys((*kinds, *scalable().values()), keys))
