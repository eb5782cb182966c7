"""Decides which containers of a pod must wait for others before they start. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import HEALTHY
from edgek.api.meta import ObjectKey, ObjectMeta, get_condition
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, entries
from edgek.api.stored.group_record import PASSED, PROBATION, REVERTING, ROLLED_BACK
from edgek.api.stored.update_record import group_of
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import is_back
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.projects.updates.attempts.migrations import came_with, is_rollback_rerun

_GOALS = {"started": "start", "healthy": "become ready", "completed": "complete in its Job"}


def unmet(pod: Pod, snapshot: Snapshot) -> dict[str, str]:
    """Return what each waiting container waits for."""
    return {
        name: f"it waits for the container {other} to {_GOALS[goal]}"
        for name, other, goal in reversed(entries(pod.metadata.annotations, DEPENDS_ON))
        if not _is_met(pod, other, goal, snapshot)
    }


def still_starting(pod: Pod, names: Collection[str], snapshot: Snapshot) -> dict[str, str]:
    """Return what the named containers wait for if they have run before, as after a reboot.

    Docker would start them at once, so only a dependency that is on its way counts."""
    return {
        name: f"it waits for the container {other} to {_GOALS[goal]}"
        for name, other, goal in reversed(entries(pod.metadata.annotations, DEPENDS_ON))
        if name in names
        and goal != "completed"
        and not _is_met(pod, other, goal, snapshot)
        and any(_is_starting(peer, other, snapshot) for peer in _peers(pod, other, snapshot))
    }


def _is_starting(pod: Pod, name: str, snapshot: Snapshot) -> bool:
    """Return whether a container is on a reachable node, and has neither ended nor failed."""
    if not pod.spec.node_name or pod.spec.node_name in snapshot.presence.away:
        return False
    status = next((c for c in pod.status.container_statuses if c.name == name), None)
    if status is None:
        return True
    if status.state.running:
        return get_condition(pod.status.conditions, HEALTHY) is None  # It is set while unhealthy.
    return not _has_started(status)


def _peers(pod: Pod, name: str, snapshot: Snapshot) -> list[Pod]:
    """Return the pods whose container of this name can meet a dependency of `pod`.

    That is the pod itself if it has such a container, and otherwise those of its namespace."""
    is_own = any(c.name == name for c in pod.spec.containers)
    return [
        peer
        for peer in ((pod,) if is_own else snapshot.list(Pod, pod.key.namespace))
        if not podstate.is_deleting(peer)
        and peer.status.phase != podstate.FAILED
        and not (podstate.is_told_to_stop(peer) or podstate.has_stopped(peer))
        and any(c.name == name for c in peer.spec.containers)
    ]


def behind_removed(pod: Pod, rivals: Iterable[Pod], snapshot: Snapshot) -> dict[str, str]:
    """Return which containers wait for a removed Compose service, such as their own under its
    former name, to let go of their data. `rivals` may still run on this node.

    Pods on other nodes do not count, so a service with data on NFS must be deleted before it is
    renamed."""
    return {
        name: f"it waits for pod {rival.key.name} of the removed service {service} to stop, "
        f"because both write to {min(shared)}"
        for rival in sorted(rivals, key=lambda it: it.key.name)
        if (service := rival.metadata.labels.get(COMPOSE_SERVICE))
        and lost_its_workload(rival.metadata, snapshot)
        for name, data in _written(pod).items()
        if (shared := data & set().union(*_written(rival).values()))
    }


def lost_its_workload(meta: ObjectMeta, snapshot: Snapshot) -> bool:
    """Return whether a pod's workload is deleted.

    An owner that has merely not reached this node does not count, so no wait is mutual."""
    for _ in range(2):  # A ReplicaSet and its Deployment
        if (ref := meta.controller_ref()) is None:
            break
        owner = snapshot.find(ObjectKey(ref.kind, meta.namespace or "", ref.name))
        if owner is None or owner.metadata.uid != ref.uid:
            return snapshot.tombstoned(ref.uid)
        if (meta := owner.metadata).deletion_timestamp:
            return "orphan" not in meta.finalizers
    return False


def _written(pod: Pod) -> dict[str, set[str]]:
    """Return the claims and host paths that each container may write to."""
    data = {v.name: v.host_path.path for v in pod.spec.volumes if v.host_path}
    data |= {v.name: f"the claim {n}" for v in pod.spec.volumes if (n := pod.claim_name(v))}
    return {
        c.name: {data[m.name] for m in c.volume_mounts if m.name in data and not m.read_only}
        for c in pod.spec.containers
    }


def _is_met(pod: Pod, other: str, goal: str, snapshot: Snapshot) -> bool:
    """A Job that a rollback runs again counts as completed even if it fails."""
    if goal == "completed":
        owner = workload_of(pod, snapshot)
        top = owner and workload_of(owner, snapshot)
        group = group_of(top)
        phase = group.phase if group else ROLLED_BACK if is_rollback_rerun(owner) else PASSED
        jobs = [
            job
            for job in snapshot.list(Job, pod.key.namespace)
            if any(c.name == other for c in job.template().spec.containers)
            and not (group and job.metadata.uid in group.replaced)
        ]
        if phase in (REVERTING, ROLLED_BACK):  # Other Jobs belong to templates that do not run.
            return all(_has_ended(job, or_failed=True) for job in jobs if is_rollback_rerun(job))
        if phase not in (PROBATION, PASSED):
            return all(_has_ended(job, or_failed=False) for job in jobs if came_with(job, top))
        is_undone = bool(group and phase == PASSED and not group.leader)  # It may be deleted.
        ends = [
            _has_ended(job, or_failed=phase == PASSED and is_rollback_rerun(job)) for job in jobs
        ]
        return (is_undone or bool(ends)) and all(ends)
    return any(
        c.ready and _is_current(peer, snapshot) if goal == "healthy" else _has_started(c)
        for peer in _peers(pod, other, snapshot)
        for c in peer.status.container_statuses
        if c.name == other
    )


def _is_current(pod: Pod, snapshot: Snapshot) -> bool:
    """Return False if the pod's status may be from before its node became unreachable."""
    is_reachable = hosts.is_reachable(pod.spec.node_name or "", snapshot)
    return is_reachable and not is_back(pod, snapshot.presence)


def _has_ended(job: Job, *, or_failed: bool) -> bool:
    """A rollback's rerun may fail, because the good templates have run on that data before."""
    types = ("Complete", "Failed") if or_failed else ("Complete",)
    return any(c.type in types and c.status == "True" for c in job.status.conditions)


def _has_started(c: ContainerStatus) -> bool:
    """A container that crashes has started, but not one that waits to resume after a reboot."""
    if c.state.waiting is not None:
        return c.state.waiting.reason == "CrashLoopBackOff"
    return bool(c.state.running or c.state.terminated)
