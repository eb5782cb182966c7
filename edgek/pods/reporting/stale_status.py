"""Corrects the statuses of pods that cannot be running after a reboot, before the API starts.

A pod's veth exists only as long as its sandbox, so a pod without one has no running containers.
Listing Podman's containers can be slow during boot, and until then the old status would route
clients to dead pods and make the host look settled. If only the agent restarted, every veth is
found and nothing is written.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator

from attrs import evolve

from edgek.api.codec import unstructure_part
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.parsed_texts import HOST_STARTED
from edgek.api.pod import ContainerState, ContainerStateWaiting, ContainerStatus, Pod, PodStatus
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import PutStatus, Store
from edgek.errors import EdgekError

log = logging.getLogger(__name__)

REASON = "HostStarted"


async def correct_stale_statuses(
    snapshot: Snapshot, store: Store, node_name: str, has_veth: Callable[[str], bool]
) -> None:
    """Mark this node's pods that lost their network as not running.

    `has_veth(uid)` returns whether a pod has its veth. A hostNetwork pod has none, and is lost if
    its containers started before the boot. A failed commit is only logged, because the workers
    correct the status once Podman responds."""
    writes = list(_writes(snapshot, node_name, has_veth))
    if not writes:
        return
    try:
        await store.commit(writes)
        log.info("podman.unplugged pods=%d", len(writes))
    except EdgekError as error:
        log.warning("podman.unplugged_untold error=%s", error)


def _writes(
    snapshot: Snapshot, node_name: str, has_veth: Callable[[str], bool]
) -> Iterator[PutStatus]:
    now = time.time()
    booted = now - time.clock_gettime(time.CLOCK_BOOTTIME)
    for pod in snapshot.on_node(node_name):
        host_network = pod.spec.host_network
        lost = _is_older(pod, booted) if host_network else not has_veth(pod.metadata.uid or "")
        if _runs(pod) and lost:
            status = unstructure_part(not_running(pod.status, now))
            yield PutStatus(pod.key, status, uid=pod.metadata.uid)


def _is_older(pod: Pod, moment: float) -> bool:
    """Return whether all running containers started before `moment`."""
    running = (c.state.running for c in pod.status.container_statuses)
    starts = [r.started_at for r in running if r is not None and r.started_at is not None]
    return all(times.to_epoch(start) < moment for start in starts)


def _runs(pod: Pod) -> bool:
    return any(c.ready or c.started for c in pod.status.container_statuses)


def not_running(status: PodStatus, now: float) -> PodStatus:
    """Return the status with no container running, keeping restart counts and ids."""
    conditions = status.conditions
    for type_ in ("ContainersReady", "Ready"):
        condition = Condition(type=type_, status="False", reason=REASON, message=HOST_STARTED)
        conditions = set_condition(conditions, condition, times.from_epoch(now))
    every = tuple(_waits(c) for c in status.container_statuses)
    return evolve(status, conditions=conditions, container_statuses=every)


def _waits(c: ContainerStatus) -> ContainerStatus:
    if c.state.running is None:
        return c
    waits = ContainerStateWaiting(
        reason="ContainerCreating", message=HOST_STARTED, facts={"cause": REASON}
    )
    return evolve(c, state=ContainerState(waiting=waits), ready=False, started=False)
