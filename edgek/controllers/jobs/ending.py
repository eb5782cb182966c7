"""How a failed Job ends a pod and keeps it for its log: it lowers the pod's own deadline.

A node that is unreachable obeys that when it returns.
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
