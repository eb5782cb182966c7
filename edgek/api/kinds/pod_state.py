"""Reads a pod's state in Kubernetes' terms: active, ready, available and terminal.

Source: Kubernetes' pkg/api/v1/pod and pkg/controller.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.kinds.pod import STOPPED as STOPPED
from edgek.api.kinds.pod import ContainerStatus, Pod
from edgek.api.machinery import times
from edgek.api.meta import Condition, Object, get_condition
from edgek.api.podspec import vpn_client
from edgek.api.podspec.options import COMPOSE_SERVICE, ONE_OFF, STOP, restart_rule
from edgek.util.classes import evolve

FAILED, SUCCEEDED, PENDING, RUNNING = "Failed", "Succeeded", "Pending", "Running"
LEASED = "edgek.dev/Leased"  # condition: the pod runs only while its node has a fencing lease
EVICTED = "Evicted"  # status.reason of a failed pod that its node evicted
SIGNALLED = "Killed"  # reason of an end: a person's signal, after which the container stays ended
HOST_STOPPED = "HostStopped"  # reason of the end of a container that may not run after a boot
CUT_OFF = "CutOff"  # reason of an end or a wait: its node is cut off or shuts down
AWAITS = "WaitingForDependency"  # waiting reason: another container must come first
AWAITS_CLIENT = "WaitingForClient"  # waiting reason: a one-off pod starts when it is attached
AWAITS_POINT = "WaitingForRestorePoint"  # waiting reason: its image is new to the project's data
NO_POINT = "NoRestorePoint"  # waiting reason: the same, and the point cannot be taken
OVERTAKEN = "ImageOvertaken"  # waiting reason: its next image has already run on the data
IMAGE_UNDONE = "ImageUndone"  # waiting reason: a rollback or a restore has undone its image
COMPLETED = "PodCompleted"  # the reason why a pod whose containers have succeeded is not ready
# The waiting reasons that are no errors.
_STARTING = (
    None,
    "ContainerCreating",
    "PodInitializing",
    AWAITS,
    AWAITS_CLIENT,
    AWAITS_POINT,
    CUT_OFF,
)


def is_terminal(pod: Pod) -> bool:
    """It ran, and holds nothing on its node. Only a stopped pod can run again."""
    return pod.status.phase in (FAILED, SUCCEEDED) and not is_waking(pod)


def is_final(pod: Pod) -> bool:
    """It is terminal, and can never run again."""
    return pod.status.phase in (FAILED, SUCCEEDED) and not has_stopped(pod)


def has_running_container(pod: Pod) -> bool:
    return any(c.state.running is not None for c in pod.status.every_container)


def keeps_containers(pod: Pod) -> bool:
    """Return whether its containers are started again in place, as Docker's are.

    No Compose file gives a pod init containers, which would have to run again first."""
    return COMPOSE_SERVICE in pod.metadata.labels and not pod.spec.init_containers


def kept_containers(pod: Pod) -> list[str]:
    """Return the names of the containers that are started again in place.

    A VPN client is not. It could pass its health check with what it wrote before, and so let the
    others start without a tunnel."""
    specs = pod.spec.containers if keeps_containers(pod) else ()
    return [spec.name for spec in specs if spec.name != vpn_client.client_of(pod)]


def is_told_to_stop(pod: Pod) -> bool:
    """Return whether its containers must end, and be kept for a later start."""
    return STOP in pod.metadata.annotations and keeps_containers(pod)


def has_stopped(pod: Pod) -> bool:
    """Return whether its node's last word is that it has stopped the pod."""
    return pod.status.phase == SUCCEEDED and pod.status.reason == STOPPED


def is_stopped(pod: Pod) -> bool:
    """Return whether its node has stopped it, and it is to stay so."""
    return has_stopped(pod) and not is_waking(pod)


def is_waking(pod: Pod) -> bool:
    """Return whether a stopped pod is to run again, which its status does not show yet."""
    return has_stopped(pod) and STOP not in pod.metadata.annotations


def is_one_off(pod: Pod) -> bool:
    """Return whether the pod runs once for a client, as that of `edgek compose run` does."""
    return ONE_OFF in pod.metadata.annotations and pod.metadata.controller_ref() is None


def least_grace_s(labels: Mapping[str, str]) -> int:
    """Return the shortest grace period that a pod's own spec can give to its deletion.

    With 0, a pod is gone before its containers are, so nothing could wait for a Compose service."""
    return 1 if COMPOSE_SERVICE in labels else 0


def is_evicted(pod: Pod) -> bool:
    """True if its node evicted the pod. The node then keeps none of its data."""
    return pod.status.phase == FAILED and pod.status.reason == EVICTED


def is_leased(pod: Pod) -> bool:
    return get_condition(pod.status.conditions, LEASED) is not None


def is_deleting(pod: Pod) -> bool:
    return pod.metadata.deletion_timestamp is not None


def is_active(pod: Pod) -> bool:
    """Counts as a replica: neither terminal, nor being deleted or stopped."""
    return not is_terminal(pod) and not is_deleting(pod) and not is_told_to_stop(pod)


def is_only_refused(obj: Object, prev: Object | None) -> bool:
    """Return whether the change is only that the scheduler has refused a waiting pod.

    A controller that goes through all pods of a workload ignores that."""
    if not isinstance(obj, Pod) or not isinstance(prev, Pod) or obj.spec.node_name:
        return False
    conditions = (*obj.status.conditions, *prev.status.conditions)
    if any(each.type != "PodScheduled" for each in conditions):
        return False
    meta = evolve(prev.metadata, resource_version=obj.metadata.resource_version)
    status = evolve(prev.status, conditions=obj.status.conditions)
    is_same = (meta, prev.spec, status) == (obj.metadata, obj.spec, obj.status)
    return is_same and obj.status.conditions != prev.status.conditions


def is_failing(pod: Pod) -> bool:
    """True if one of its containers waits because of an error."""
    waiting = (c.state.waiting for c in container_statuses(pod))
    return any(state is not None and state.reason not in _STARTING for state in waiting)


def ready_condition(pod: Pod) -> Condition | None:
    return get_condition(pod.status.conditions, "Ready")


def is_ready(pod: Pod) -> bool:
    condition = ready_condition(pod)
    return condition is not None and condition.status == "True"


def has_ended(pod: Pod, container: ContainerStatus) -> bool:
    """True if the container has exited, and its restart rule or a person's kill leaves it so."""
    end = container.state.terminated
    if end is None or end.reason == STOPPED or not is_active(pod):
        return False
    rule = restart_rule(pod.metadata.annotations, container.name)
    return rule != "always" or end.reason == SIGNALLED


def is_completed(pod: Pod) -> bool:
    """True if all its containers have ended well, while it still counts as a replica."""
    condition = ready_condition(pod)
    return condition is not None and condition.reason == COMPLETED and is_active(pod)


def available_in_s(pod: Pod, min_ready_s: int, now: float) -> float | None:
    """Returns the seconds until the pod is available (0 if it is), or None if it is not ready.

    If its node's clock put the ready time in the future, the creation time counts instead."""
    condition = ready_condition(pod)
    if condition is None or condition.status != "True":
        return 0.0 if is_completed(pod) else None
    if not min_ready_s or condition.last_transition_time is None:
        return 0.0
    since = times.to_epoch(condition.last_transition_time)
    if since > now + times.SKEW_S:
        since = created_at(pod)
    return times.left_s(since, float(min_ready_s), now)


def is_available(pod: Pod, min_ready_s: int, now: float) -> bool:
    return available_in_s(pod, min_ready_s, now) == 0


def restarts(pod: Pod) -> int:
    return max((c.restart_count for c in pod.status.container_statuses), default=0)


def container_statuses(pod: Pod) -> tuple[ContainerStatus, ...]:
    """Returns the statuses of the init and regular containers, in start order."""
    return (*pod.status.init_container_statuses, *pod.status.container_statuses)


def has_exited(container: ContainerStatus) -> bool:
    """Returns whether its latest attempt has ended. It also waits while the next one starts."""
    state, last = container.state, container.last_state.terminated
    if state.waiting is None or last is None:
        return state.terminated is not None
    is_in_hook = state.waiting.fact("cause") == "PostStartHook"  # It may be the same container.
    return last.container_id in (None, container.container_id) and not is_in_hook


def ended_at(pod: Pod) -> float:
    """When the last container of a terminal pod ended; the best known bound if none ever ran."""
    ends = [
        c.state.terminated.finished_at
        for c in container_statuses(pod)
        if c.state.terminated is not None and c.state.terminated.finished_at is not None
    ]
    known = ends or [
        c.last_transition_time for c in pod.status.conditions if c.last_transition_time is not None
    ]
    last = max(known, default=pod.status.start_time or pod.metadata.creation_timestamp)
    return times.to_epoch(last) if last is not None else 0.0


def created_at(obj: Object) -> float:
    """Return when a pod or another object was created, or 0 if it is not stored yet."""
    at = obj.metadata.creation_timestamp
    return times.to_epoch(at) if at is not None else 0.0


def has_docker_names(pod: Pod) -> bool:
    """Return whether it is a Compose pod that resolves names as under Docker. The translation
    says so by stating `ndots`, which that of 2026.12.2 never did."""
    stated = pod.spec.dns_config.options if pod.spec.dns_config else ()
    return COMPOSE_SERVICE in pod.metadata.labels and any(o.name == "ndots" for o in stated)
