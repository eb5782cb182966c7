"""Decides which containers of a pod must wait for others before their first start. Pure."""

from __future__ import annotations

from edgek.api.kinds.job import Job
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.podspec import state as podstate
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.cache.snapshot import Snapshot

_GOALS = {"started": "start", "healthy": "become ready", "completed": "complete in its Job"}


def unmet(pod: Pod, snapshot: Snapshot) -> dict[str, str]:
    """Return what each waiting container waits for."""
    return {
        name: f"it waits for the container {other} to {_GOALS[goal]}"
        for name, other, goal in reversed(entries(pod.metadata.annotations, DEPENDS_ON))
        if not _is_met(pod, other, goal, snapshot)
    }


def _is_met(pod: Pod, other: str, goal: str, snapshot: Snapshot) -> bool:
    if goal == "completed":
        ends = [
            get_condition(job.status.conditions, "Complete")
            for job in snapshot.list(Job, pod.key.namespace)
            if any(c.name == other for c in job.template().spec.containers)
        ]
        return bool(ends) and all(end and end.status == "True" for end in ends)
    is_own = any(c.name == other for c in pod.spec.containers)
    return any(
        c.ready if goal == "healthy" else c.state.running or c.state.terminated or c.restart_count
        for peer in ((pod,) if is_own else snapshot.list(Pod, pod.key.namespace))
        if not podstate.is_deleting(peer) and peer.status.phase != podstate.FAILED
        for c in peer.status.container_statuses
        if c.name == other
    )
