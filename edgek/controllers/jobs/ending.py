"""How a failed Job ends a pod and keeps it for its log: it lowers the pod's own deadline.

The nodes of every release obey that. One that is unreachable does so when it returns.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.controllers.runtime.writes import edit, with_finalizer

DEADLINE_S = 1  # the least that a pod can have


def has_log(pod: Pod) -> bool:
    started = (c.container_id for c in podstate.container_statuses(pod))
    return pod.status.phase == podstate.RUNNING or any(started)


def end(pod: Pod) -> tuple[Write, ...]:
    """Return the write that ends the pod without counting it, or none if that is written."""
    ended = evolve(pod, spec=evolve(pod.spec, active_deadline_seconds=DEADLINE_S))
    return edit(pod, with_finalizer(ended, TRACKING, present=False))


def was_ended(pod: Pod) -> bool:
    return pod.spec.active_deadline_seconds == DEADLINE_S


def still_runs(pod: Pod) -> bool:
    """An older node shows the pod as failed before its containers have stopped."""
    is_failed = was_ended(pod) and pod.status.reason == "DeadlineExceeded"
    return is_failed and any(c.state.running for c in podstate.container_statuses(pod))
