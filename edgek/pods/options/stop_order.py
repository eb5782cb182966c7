"""Stops the containers that stop together in the reverse order of their dependencies. Pure.

Each one's grace period begins at its turn. The order holds across hosts when pods are deleted or
replaced. It holds within each host for a restore point, a restore, a move and a shutdown, where
`shutdown_grace_s` limits the total. A kill, fencing and a promotion wait for no other service.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from edgek.api.kinds.deployment import Deployment
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod_state import is_deleting, is_told_to_stop
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.pods.options.gate import lost_its_workload
from edgek.pods.termination import STOP_MARGIN_S, grace_s


class _Dependency(NamedTuple):
    """A running container's dependency on another, both by name."""

    dependent: str
    needed: str
    grace_s: float  # the dependent's


def longest_waits_s(
    pod: Pod, snapshot: Snapshot, is_held: Callable[[Pod], bool]
) -> dict[str, float]:
    """Return how long each container of a stopping pod may have to wait for its dependents.

    A container that may stop now is left out. `is_held` tells whether this node is stopping
    another pod without deleting it."""
    stopping = (
        peer
        for peer in snapshot.list(Pod, pod.key.namespace)
        if DEPENDS_ON in peer.metadata.annotations
        and peer.spec.node_name not in snapshot.presence.away
        and (peer.key == pod.key or _is_leaving(peer, snapshot) or is_held(peer))
    )
    dependencies = set(_dependencies(stopping, pod))
    waits: dict[str, float] = {}
    # Each round takes the containers that nothing needs any more. So a cycle delays nothing.
    while True:
        needed = {dependency.needed for dependency in dependencies}
        free = {dependency for dependency in dependencies if dependency.dependent not in needed}
        if not free:
            return {c.name: waits[c.name] for c in pod.spec.containers if c.name in waits}
        for dependency in free:
            ended_s = waits.get(dependency.dependent, 0.0) + dependency.grace_s + STOP_MARGIN_S
            waits[dependency.needed] = max(waits.get(dependency.needed, 0.0), ended_s)
        dependencies -= free


def _is_leaving(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod is ending, or will be as its workload is deleted or stopped."""
    return is_deleting(pod) or is_told_to_stop(pod) or has_no_successor(pod, snapshot)


def has_no_successor(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod's workload is deleted or stopped."""
    if lost_its_workload(pod.metadata, snapshot):
        return True
    workload = top_workload(pod, snapshot)
    if isinstance(workload, Job):
        return bool(workload.spec.suspend)
    return isinstance(workload, Deployment | StatefulSet) and workload.spec.replicas == 0


def _dependencies(pods: Iterable[Pod], waiting: Pod) -> Iterator[_Dependency]:
    """Yield the dependencies of running containers, except those inside a replica of `waiting`."""
    names = {container.name for container in waiting.spec.containers}
    for pod in pods:
        running = {c.name for c in pod.status.container_statuses if c.state.running}
        own = {container.name for container in pod.spec.containers}
        for dependent, needed, _ in entries(pod.metadata.annotations, DEPENDS_ON):
            is_inside_replica = pod.key != waiting.key and needed in own & names
            if dependent in running and not is_inside_replica:
                yield _Dependency(dependent, needed, max(grace_s(pod), _asked_grace_s(waiting)))


def _asked_grace_s(pod: Pod) -> float:
    """Return the grace period that a person gave this stop in place of the pod's own, or 0.

    The pods that stop with it have that one too, but only their workers know so."""
    asked_s = pod.metadata.deletion_grace_period_seconds or 0
    return 0 if asked_s == pod.spec.termination_grace_period_seconds else asked_s
