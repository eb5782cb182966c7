"""Starts and stops the probes of one pod's containers, and records their results in its state."""

from __future__ import annotations

from math import inf

import trio

from edgek.api.pod import Pod
from edgek.api.podspec.options import HEALTHCHECK
from edgek.host.runtime.model import ObservedContainer, ProbeFacts
from edgek.pods.dependencies import Probing
from edgek.pods.state import PodState, WorkerContext
from edgek.util.classes import evolve


def _without_earlier_run(pod: Pod, c: ObservedContainer) -> Pod:
    """The status may still call the same container ready, from the run before its restart."""
    statuses = pod.status.container_statuses
    current = tuple(s for s in statuses if s.name != c.name or s.restart_count == c.attempt)
    return evolve(pod, status=evolve(pod.status, container_statuses=current))


class ProbeTasks:
    def __init__(self, state: PodState, context: WorkerContext, probing: Probing | None) -> None:
        self._state = state
        self._context = context
        self._probing = probing
        self._scopes: dict[str, trio.CancelScope] = {}  # by container name

    def start(self, c: ObservedContainer) -> None:
        state, context, probing = self._state, self._context, self._probing
        spec, marks, unhealthy_s = state.spec(c.name), state.pod.metadata.annotations, inf
        if spec is not None and HEALTHCHECK in marks:
            from edgek.pods.probes import health

            spec, unhealthy_s = health.probed(marks, spec, c.health)
        if (
            spec is None
            or probing is None
            or not (spec.startup_probe or spec.readiness_probe or spec.liveness_probe)
        ):
            state.probes[c.name] = ProbeFacts()
            return
        pod = _without_earlier_run(state.pod, c)
        state.probes[c.name] = probing.known(pod, spec, c.pid)
        scope = self._scopes[c.name] = trio.CancelScope()

        def report(results: ProbeFacts) -> None:
            if not scope.cancel_called:
                state.probes[c.name] = results
                context.wake()

        async def run() -> None:
            with scope:
                await probing.run(
                    pod,
                    spec,
                    c.pid,
                    lambda: state.address,
                    report,
                    context.event,
                    unhealthy_s,
                    c.since,
                    state.quoted,
                )

        context.background(run)

    def stop(self, name: str) -> None:
        """Mark a stopping container as not ready. A failed probe's grace period is kept."""
        known = self._state.probes.get(name)
        if known is not None:
            self._state.probes[name] = ProbeFacts(
                started=False, ready=False, failed=known.failed, grace_s=known.grace_s
            )
        scope = self._scopes.pop(name, None)
        if scope is not None:
            scope.cancel()

    def forget(self, name: str) -> None:
        """Drop the results of a container that has exited."""
        self.stop(name)
        self._state.probes.pop(name, None)
