"""Warns of a `rollback.data: Restore` that an apply leaves without effect."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import cast

from edgek.api.apps import Deployment
from edgek.api.kinds.workloadpolicy import RESTORE
from edgek.api.meta import Object
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import policy_for
from edgek.projects.project import compose_name, group_policy, updatable
from edgek.projects.updates import probation
from edgek.server.context import Context
from edgek.status.explain.dry_run import AppliedSnapshot


def warnings(context: Context, applied: Sequence[Object]) -> Iterator[str]:
    """Yield a warning for each workload whose claims can get no snapshot, if it or its policy is
    among the `applied`. All of them are judged together, so their order does not matter."""
    snapshot = cast("Snapshot", AppliedSnapshot(context.cache.snapshot, applied))
    keys = {obj.key for obj in applied}
    for namespace in sorted({key.namespace for key in keys}):
        for workload in updatable(snapshot, namespace):
            if probation.stops_first(workload) or not probation.has_claims(workload):
                continue
            if compose_name(workload) or group_policy(workload, snapshot):
                continue  # A group has snapshots of its own.
            policy = policy_for(workload, "rollback", snapshot)
            if not (policy and policy.spec.rollback and policy.spec.rollback.data == RESTORE):
                continue
            if keys.isdisjoint((workload.key, policy.key)) or not context.may("get", workload.key):
                continue
            is_deployment = isinstance(workload, Deployment)
            remedy = "set its strategy to Recreate" if is_deployment else "make it a StatefulSet"
            yield (
                f"{workload.key}: a failed update will not be rolled back, because `data: Restore` "
                f"in {policy.key} needs all old pods to stop first; {remedy}, or set `data: Keep`"
            )
