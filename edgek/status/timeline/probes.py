"""Leaves out the probes that failed only because a container was still starting."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api import event_facts as facts
from edgek.api.kinds import pod_state
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.status.timeline import scope
from edgek.util.tasks.sliced import Sliced

PROBE_FAILED = "Unhealthy"
STARTING_MS = 60_000
NEXT_PROBE_MS = 15_000  # A run that ends so soon after a failed probe may never have passed one.


def dropping_those_of_starts(
    occurrences: Sequence[Occurrence], snapshot: Snapshot
) -> Sliced[list[Occurrence]]:
    """They stay if the failures go on, if the run ends with them, or if the pod is not ready."""
    started_ms: dict[Subject, int] = {}
    early: dict[Subject, list[int]] = {}  # the positions of each pod's failures since its start
    harmless = set[int]()
    for position, it in enumerate(occurrences):
        yield
        pod, is_probe = it.about, it.reason == PROBE_FAILED
        is_starting = pod in started_ms and it.last_stamp.wall_ms - started_ms[pod] <= STARTING_MS
        if it.reason == "Started":
            started_ms[pod] = it.stamp.wall_ms
        elif is_probe and is_starting:
            early.setdefault(pod, []).append(position)
        elif pod in early and (is_probe or it.reason in ("Killing", facts.EXITED)):
            failures = early.pop(pod)
            quiet_ms = it.stamp.wall_ms - occurrences[failures[-1]].last_stamp.wall_ms
            if quiet_ms > (STARTING_MS if is_probe else NEXT_PROBE_MS):
                harmless.update(failures)
    for pod, failures in early.items():
        if not _is_unready(pod, snapshot):
            harmless.update(failures)
        yield
    return [it for position, it in enumerate(occurrences) if position not in harmless]


def _is_unready(about: Subject, snapshot: Snapshot) -> bool:
    pod = snapshot.find(scope.key_of(about))
    if not isinstance(pod, Pod) or pod.metadata.uid != about.uid:
        return False
    is_away = pod.spec.node_name in snapshot.presence.away
    return not (is_away or pod_state.is_terminal(pod) or pod_state.is_ready(pod))
