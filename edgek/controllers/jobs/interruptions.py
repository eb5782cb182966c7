"""Tells the interruptions of a Job's pods from their failures. The functions are pure.

A pod that a part-time host has cut off, that a drain has evicted, or that had already been
replaced, counts towards neither the Job's limits nor its delay. A Job with a limit of 0 or a
podFailurePolicy counts every pod.

With `restartPolicy: OnFailure` the restarts count instead. A status explains only the last one, so
those that a part-time host has caused are noted on the pod.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.meta import ObjectKey
from edgek.api.pod import ContainerStatus, Pod
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import NOT_A_CRASH
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.runtime.disruptions import DISRUPTED, EVICTED

RESTARTS = "edgek.dev/uncounted-restarts"  # an annotation, with words such as "CONTAINER/2"


def are_excused(job: Job) -> bool:
    limits = job.spec.backoff_limit, job.spec.backoff_limit_per_index
    return 0 not in limits and job.spec.pod_failure_policy is None


def is_on_part_time_host(pod: Pod, snapshot: Snapshot) -> bool:
    return pod.spec.node_name in part_time.hosts(snapshot)


def was_cut_off(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a part-time host has ended the pod, and no container had failed by itself."""
    sidecars = {c.name for c in pod.spec.init_containers if c.is_sidecar}
    states = (c.state for c in podstate.container_statuses(pod) if c.name not in sidecars)
    ends = [state.terminated for state in states if state.terminated is not None]
    is_stopped = any(end.reason in NOT_A_CRASH for end in ends)
    has_failed = any(end.exit_code and end.reason not in NOT_A_CRASH for end in ends)
    return is_stopped and not has_failed and is_on_part_time_host(pod, snapshot)


def was_drained(pod: Pod) -> bool:
    return pod.metadata.annotations.get(DISRUPTED) == EVICTED


def was_rejected(pod: Pod) -> bool:
    """Return whether its host had no room for the pod, so nothing ran. No Job counts such a pod."""
    return (pod.status.reason or "").startswith("OutOf") and pod.status.start_time is None


def replaced(pods: Iterable[Pod], holders: Iterable[Pod]) -> set[ObjectKey]:
    """Return the pods on whose slot a later one of `holders` works."""
    latest = dict(sorted((slot_of(pod), podstate.created_at(pod)) for pod in holders))
    return {pod.key for pod in pods if podstate.created_at(pod) < latest.get(slot_of(pod), 0.0)}


def will_restart(slot: int, active: Iterable[Pod], snapshot: Snapshot) -> bool:
    """Return whether a slot that gets a new pod has one that a part-time host will start again.

    Such a pod never ends as cut off, so its interruption is counted when it is replaced.
    """
    own = (p for p in active if p.spec.restart_policy == "OnFailure" and slot_of(p) == slot)
    return any(is_on_part_time_host(pod, snapshot) for pod in own)


def uncounted_restarts(pod: Pod, snapshot: Snapshot) -> list[str]:
    """Return the words of the annotation RESTARTS, with those that the status adds."""
    words = set(pod.metadata.annotations.get(RESTARTS, "").split())
    if is_on_part_time_host(pod, snapshot):
        words.update(f"{c.name}/{c.restart_count}" for c in _restarted_by_host(pod))
    return sorted(words)


def _restarted_by_host(pod: Pod) -> Iterator[ContainerStatus]:
    """After a boot, the run before may be unknown, and a finished init container runs again."""
    run_once = {c.name for c in pod.spec.init_containers if not c.is_sidecar}
    for c in podstate.container_statuses(pod):
        last = c.last_state.terminated
        if not c.restart_count or c.state.waiting:  # Then `last` is not the run before this one.
            continue
        if not last or last.reason in NOT_A_CRASH or (c.name in run_once and not last.exit_code):
            yield c
