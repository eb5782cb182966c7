"""Records readiness that flaps, crashes, and pods that are replaced again and again.

The first three deletions by clients are no churn.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import HOLD
from edgek.api.pod import Pod
from edgek.api.remedies.steps import Step
from edgek.api.stored.update_record import group_of
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.history import CYCLES
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.findings import CRASHES, HANDOVER_S, NOT_A_CRASH, top_workload, unready_since
from edgek.controllers.workloads.replicaset import SLOT
from edgek.projects import wording

READINESS_WINDOW_S = 600.0
CRASH_WINDOW_S = 1800.0
CHURN_WINDOW_S = 1800.0
CHURN = "churn"
REPLACEMENTS_MAX = 256  # remembered for one workload


class Deleter(NamedTuple):
    name: str = ""  # "" if it is not known
    is_client: bool = False


class Loss(NamedTuple):
    """The last loss of a workload's pod."""

    at: float
    replacements: set[str | None]  # the uids of the pods that were created since then
    by_clients: int  # how many of the losses that led to it were deletions by clients


def record(
    pod: Pod, prev: Pod | None, gone: bool, by: Deleter, snapshot: Snapshot, at: float
) -> None:
    """Record one change of a pod. `prev` is None if it is new or `gone`."""
    if gone:
        if podstate.is_active(pod):
            _ended(pod, pod, by, snapshot, at)
    elif prev is None:
        _created(pod, snapshot)
    elif not podstate.is_active(pod):
        if podstate.is_active(prev):
            _ended(pod, prev, by, snapshot, at)
    else:
        if _has_crashed(pod, prev):
            snapshot.history.series(pod.key, CRASHES, "CrashLoop", CRASH_WINDOW_S).add(at)
        if podstate.is_ready(pod) and not podstate.is_ready(prev):
            _became_ready(pod, snapshot)
        elif podstate.is_ready(prev) and not podstate.is_ready(pod):
            _lost_readiness(pod, prev, snapshot, at)


def _has_crashed(pod: Pod, prev: Pod) -> bool:
    """Return whether a container has just been restarted after a crash."""
    before = {c.name: c.restart_count for c in podstate.container_statuses(prev)}
    return any(
        c.restart_count > before.get(c.name, c.restart_count)
        and (ended := c.last_state.terminated) is not None
        and ended.reason not in NOT_A_CRASH
        and bool(ended.finished_at or not ended.started_at)  # Otherwise its host lost power.
        for c in podstate.container_statuses(pod)
    )


def _became_ready(pod: Pod, snapshot: Snapshot) -> None:
    top = top_workload(pod, snapshot)
    if top is not None and snapshot.history.of(top.key).never_ready is not None:
        snapshot.history.edit(top.key).never_ready = None


def _lost_readiness(pod: Pod, prev: Pod, snapshot: Snapshot, at: float) -> None:
    """Only a failed probe counts. A container that exited has crashed, or its host has rebooted.
    One that runs but is no longer `started` is being stopped, as for a shutdown."""
    restarts = {c.name: c.restart_count for c in podstate.container_statuses(prev)}
    failing = [
        c.name
        for c in podstate.container_statuses(pod)
        if c.state.running is not None and c.started is not False
        if not c.ready and c.restart_count == restarts.get(c.name)
    ]
    if failing:
        series = snapshot.history.series(pod.key, "ready", "ReadinessFlapping", READINESS_WINDOW_S)
        series.what = f"readiness is flapping: container {failing[0]} became unready"
        series.remedy = (
            "find out why its readiness probe fails, or raise the probe's failureThreshold or "
            "timeoutSeconds"
        )
        if logs := wording.compose_command("logs", pod, snapshot, failing[0]):
            series.remedy = Step("read", logs), Step("raise the `retries` of its `healthcheck`")
        series.add(at)


def _created(pod: Pod, snapshot: Snapshot) -> None:
    top = top_workload(pod, snapshot)
    series = snapshot.history.of(top.key).series.get(CHURN) if top is not None else None
    if series is not None and len(series.notes.replacements) < REPLACEMENTS_MAX:
        series.notes.replacements.add(pod.metadata.uid)


def _ended(pod: Pod, before: Pod, by: Deleter, snapshot: Snapshot, at: float) -> None:
    """Only the end of a replacement continues a series, so losing many pods at once is one cycle.
    A change of the workload starts the series anew (`recorder.py`). People restart a pod by
    deleting it, so the first few deletions by clients are no cycles."""
    owner, top, history = workload_of(pod, snapshot), top_workload(pod, snapshot), snapshot.history
    if owner is None or top is None or isinstance(owner, Job) or top.metadata.deletion_timestamp:
        return
    if (group := group_of(top)) and group.is_led and group.claims:  # The leader replaces all pods.
        return
    if by.is_client and _has_exited(before):  # A person runs a one-shot service again.
        return
    if not podstate.is_ready(before) and _never_ready(before):
        since, earlier = unready_since(before, snapshot), history.of(top.key).never_ready
        if earlier is not None and at - earlier[1] < HANDOVER_S:
            since = min(since, earlier[0])
        grace_s = pod.metadata.deletion_grace_period_seconds or 0
        history.edit(top.key).never_ready = (since, at + grace_s)
    known = history.of(top.key).series.get(CHURN)
    last: Loss | None = known.notes if known and at - known.notes.at <= CHURN_WINDOW_S else None
    if (last and pod.metadata.uid not in last.replacements) or _is_explained(pod, owner, snapshot):
        return
    series = history.series(top.key, CHURN, "PodChurn", CHURN_WINDOW_S)
    series.notes = Loss(at, set(), by.is_client + (last.by_clients if last else 0))
    if by.is_client and series.notes.by_clients <= CYCLES:
        return
    series.add(at)
    where = f"on {pod.spec.node_name}" if pod.spec.node_name else "without a node"
    if podstate.is_terminal(pod):
        cause = ": ".join(filter(None, (pod.status.reason or "Failed", pod.status.message)))
        series.remedy = "give it the resources that it uses, or make room on its host"
    else:
        cause = "deleted"
        series.remedy = "stop what deletes them; `edgek events` shows preemptions and taints"
        series.blame(by.name)
    series.what = f"pods keep being replaced (the last one {where}: {cause[:200]}): one was lost"


def _has_exited(pod: Pod) -> bool:
    """Return whether all the pod's containers have exited and are not restarted."""
    statuses = pod.status.container_statuses
    return bool(statuses) and all(podstate.has_ended(pod, status) for status in statuses)


def _never_ready(pod: Pod) -> bool:
    """Return whether the pod has been unready since it started."""
    ready, started = podstate.ready_condition(pod), pod.status.start_time
    if ready is None or ready.last_transition_time is None or started is None:
        return True
    return (ready.last_transition_time - started).total_seconds() < HANDOVER_S


def _is_explained(pod: Pod, owner: Workload, snapshot: Snapshot) -> bool:
    """Return whether the pod ended because of a drain, a lost host, a volume or a surplus."""
    name, presence = pod.spec.node_name or "", snapshot.presence
    node = snapshot.get(Node, "", name)
    if name in presence.away or presence.back or (node is not None and node.spec.unschedulable):
        return True
    if _follows_its_volume(pod, snapshot):
        return True
    if SLOT not in pod.metadata.annotations:
        return False
    left = snapshot.owned(Pod, owner.metadata.uid or "")
    return sum(map(podstate.is_active, left)) >= owner.desired()


def _follows_its_volume(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a move, a promotion or a restore is switching one of the pod's claims."""
    found = filter(None, claims.claims_of(pod, snapshot).values())
    volumes = (volume for claim in found for volume in claims.every_volume_of(claim, snapshot))
    born = pod.metadata.creation_timestamp
    return claims.pinned_node(pod, snapshot) not in ("", pod.spec.node_name) or any(
        HOLD in v.metadata.annotations
        or (v.epoch() > 1 and born and (made := v.metadata.creation_timestamp) and made > born)
        for v in volumes
    )
