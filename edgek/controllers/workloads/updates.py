"""Puts probation in front of a workload's controller, and costs nothing without a policy."""

from __future__ import annotations

from attrs import evolve

from edgek.api.meta import Object, ObjectKey
from edgek.api.policies import WorkloadPolicy
from edgek.api.updates import OFF, update_of
from edgek.api.workload import Workload
from edgek.cache.snapshot import Snapshot
from edgek.controllers.partition.home import Gate
from edgek.controllers.partition.policy import policy_for
from edgek.controllers.runtime.types import Controller, Result


def with_updates(controller: Controller, cls: type[Workload], node_name: str) -> Controller:
    """A change of the record is committed alone, so it precedes all that the controller does."""

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        workload = snapshot.get(cls, key.namespace, key.name)
        if workload is None or not _is_tracked(workload, snapshot):
            return controller.reconcile(snapshot, key, now)
        from edgek.controllers.workloads import probation

        step = probation.step(workload, snapshot, now, node_name)
        if step.writes:
            return step
        return Gate(True, step).plus(controller.reconcile(snapshot, key, now))

    def keys_beside(policy: Object, snapshot: Snapshot) -> list[ObjectKey]:
        return [workload.key for workload in snapshot.list(cls, policy.key.namespace)]

    watches = {**controller.watches, WorkloadPolicy: keys_beside}
    return evolve(controller, reconcile=reconcile, watches=watches)


def _is_tracked(workload: Workload, snapshot: Snapshot) -> bool:
    if workload.metadata.deletion_timestamp is not None:
        return False
    update = update_of(workload)
    return bool((update and update.state != OFF) or policy_for(workload, "rollback", snapshot))
