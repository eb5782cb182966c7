"""Says whether a workload or a whole project runs. Whether it runs well is its settledness."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from edgek.api.codec import unstructure
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import Pod
from edgek.projects import stopping
from edgek.projects.project import AnyWorkload

STOPPING = "Stopping"  # It was stopped, and some of its pods have not ended yet.
RUNNING = "Running"  # It is meant to run.
STOPPED = "Stopped"
ENDED = "Ended"  # It is a Job that is over, or a service that has exited with success.
_PRECEDENCE = (STOPPING, RUNNING, STOPPED, ENDED)


def of_workload(workload: AnyWorkload, pods: Sequence[Pod]) -> str:
    doc = unstructure(workload)
    if stopping.is_stopped(doc):
        return STOPPED if all(map(podstate.is_terminal, pods)) else STOPPING
    if stopping.has_ended(doc) or (pods and all(map(podstate.is_completed, pods))):
        return ENDED
    return RUNNING


def of_project(states: Iterable[str]) -> str:
    """Return the state of a project whose workloads have these states."""
    return min(states, key=_PRECEDENCE.index, default=STOPPED)
