"""Decides whether a deleted pod has to serve until its clients are routed to others. Pure.

It has to unless nothing can take its requests. Then a wait would only postpone the first refusal.
`plan.drained_at` says how long the wait lasts.
"""

from __future__ import annotations

from collections.abc import Collection

from edgek.api.core import Service
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL, EndpointSlice
from edgek.api.kinds.pod_state import is_active
from edgek.api.meta import LabelSelector
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.networking.endpoints import MANAGED_BY, MANAGED_BY_LABEL
from edgek.network.backends import selected_pods, workloads_in
from edgek.network.sleep import wakeable
from edgek.pods.options.stop_order import has_no_successor


def must_drain(
    pod: Pod, services: Collection[Service], snapshot: Snapshot, *, is_rerouted: bool
) -> bool:
    """`services` select the pod. With `is_rerouted`, a proxy may still follow an older route."""
    if not services:
        return False
    is_behind = snapshot.presence.behind is not None  # A successor may be among what it lacks.
    if is_rerouted or is_behind or not has_no_successor(pod, snapshot):
        return True
    return any(_goes_on(service, snapshot) for service in services)


def _goes_on(service: Service, snapshot: Snapshot) -> bool:
    """Return whether the Service keeps an endpoint, is about to get one, or wakes on demand."""
    namespace = service.key.namespace
    workloads = workloads_in(namespace, snapshot, service.spec.selector)
    sleepers = {workload.key for workload in wakeable(namespace, snapshot)}
    wanted = (each for each in workloads if each.metadata.deletion_timestamp is None)
    return (
        any(each.desired() > 0 or each.key in sleepers for each in wanted)
        or any(map(is_active, selected_pods(service, snapshot)))
        or _has_other_endpoints(service, snapshot)
    )


def _has_other_endpoints(service: Service, snapshot: Snapshot) -> bool:
    """Return whether a user has given the Service endpoints besides the pods that it selects."""
    name = LabelSelector(match_labels={SERVICE_NAME_LABEL: service.key.name})
    slices = snapshot.list(EndpointSlice, service.key.namespace, name)
    return any(s.endpoints for s in slices if s.metadata.labels.get(MANAGED_BY_LABEL) != MANAGED_BY)
