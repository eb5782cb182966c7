"""Marks a pod as failed because it was evicted or exceeded `activeDeadlineSeconds`.

The mark is final. This module stops no containers: the next plan sees a failed pod and stops them.
"""

from __future__ import annotations

import logging
import time
from math import inf

from attrs import evolve

from edgek.api import results
from edgek.api.kinds.pod_state import EVICTED, FAILED, is_evicted
from edgek.api.machinery import times
from edgek.api.pod import Pod, PodStatus
from edgek.controllers.nodes.disk_pressure import evicted
from edgek.pods.state import PodState, WorkerContext

log = logging.getLogger(__name__)

GRACE_S = 1  # kubelet's grace period for a pod that exceeds its limits


class Eviction:
    def __init__(self, state: PodState, context: WorkerContext) -> None:
        self._state = state
        self._context = context
        self._status: PodStatus | None = None  # the final status
        self._at_once = False  # use GRACE_S instead of the pod's grace period
        self._is_stopped_first = False  # It is shown as failed only when its containers have ended.
        self._active_since: float | None = None  # monotonic; only for a pod with a deadline

    def __bool__(self) -> bool:
        return self._status is not None

    @property
    def is_for_own_disk_use(self) -> bool:
        return self._at_once

    def evict(self, message: str, *, with_grace: bool = False) -> None:
        """Evict the pod. One that has exceeded its own limit gets almost no grace period."""
        state = self._state
        if state.pod.spec.results and not with_grace:
            message = f"{message.rstrip('. ')}. Its files are discarded, and only its log is sent"
        log.warning("podman.pod_evicted pod=%s why=%s", state.key, message)
        self._context.event("Warning", EVICTED, message)
        self._status = evicted(state.pod, message, time.time())
        self._at_once = not with_grace
        self._is_stopped_first = with_grace
        self._context.wake()

    def apply(self, found: Pod) -> Pod:
        """Return the stored pod with the final status applied. The store may still hold an older
        one."""
        if is_evicted(found):
            self._status = found.status
        elif self._status is None and results.is_evicted(found):
            message = results.recorded_end(found).get("message")
            self._status = evolve(found.status, phase=FAILED, reason=EVICTED, message=message)
        if self._status is None:
            return found
        final = self._status
        status = evolve(found.status, phase=final.phase, reason=final.reason, message=final.message)
        meta = found.metadata
        if self._at_once and meta.deletion_timestamp is None:
            meta = evolve(meta, deletion_grace_period_seconds=GRACE_S)
        return evolve(found, status=status, metadata=meta)

    def shown(self, status: PodStatus) -> PodStatus:
        """Return the status to publish. During its grace period, the pod has not failed yet.

        Otherwise its replacement would start on the same node, and on data that it still uses."""
        if not self._is_stopped_first or self._status is None:
            return status
        conditions = status.conditions
        for condition in self._status.conditions:
            if condition.type in ("DisruptionTarget", "ContainersReady", "Ready"):
                conditions = (*(c for c in conditions if c.type != condition.type), condition)
        status = evolve(status, conditions=conditions)
        if self._state.running_ids():
            return evolve(status, phase="Running", reason=None, message=None)
        return status

    def expire(self, now: float) -> float:
        """Fail the pod if its deadline has passed. Otherwise return when it will pass."""
        state = self._state
        deadline_s, started = state.pod.spec.active_deadline_seconds, state.pod.status.start_time
        if deadline_s is None or self._status is not None or state.is_ending():
            return inf
        if self._active_since is None:  # only once, because the wall clock may be changed
            age_s = 0.0 if started is None else max(0.0, time.time() - times.to_epoch(started))
            # Limit it to the uptime: a board without a real-time clock boots in 1970.
            age_s = min(age_s, time.clock_gettime(time.CLOCK_BOOTTIME))
            self._active_since = now - age_s
        due = self._active_since + deadline_s
        if now < due:
            return due
        message = "Pod was active on the node longer than the specified deadline"
        self._context.event("Normal", "DeadlineExceeded", message)
        self._status = PodStatus(phase="Failed", reason="DeadlineExceeded", message=message)
        self._is_stopped_first = True
        self._context.wake()
        return inf
