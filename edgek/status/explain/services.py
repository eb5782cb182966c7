"""The verdict of a pod that follows Docker's rules for restarts and health."""

from __future__ import annotations

from attrs import evolve

from edgek.api.advice import command
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import HEALTHY
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.settled import SETTLED, UNSETTLED, Settled, seconds_since
from edgek.projects import wording
from edgek.status.explain import remedies


def verdict(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    """Return None if the pod is judged like any other."""
    if podstate.is_completed(pod):
        return Settled(SETTLED, "completed", max(0.0, now - podstate.ended_at(pod)))
    return (
        failure(pod, snapshot, now)
        or _unhealthy(pod, snapshot, now)
        or _held_up(pod, snapshot, now)
    )


def failure(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    """Return the verdict if a container has failed and is not restarted."""
    for c in pod.status.container_statuses:
        if (end := c.state.terminated) and end.exit_code and podstate.has_ended(pod, c):
            title = wording.container_title(pod, c.name, snapshot)
            if end.reason == podstate.SIGNALLED:
                name = wording.service_of(pod, snapshot, c.name) or c.name
                start = f"to run it again: edgek compose -p {pod.key.namespace} start {name}"
                age_s = seconds_since(end.finished_at, now)
                return Settled(UNSETTLED, f"{title} was killed", age_s, remedy=start)
            how = " (OOMKilled)" if end.reason == "OOMKilled" else ""
            reason = f"{title} ended with exit code {end.exit_code}{how}"
            reason += ", and its `restart` setting does not start it again"
            remedy, top = remedies.of_exit(pod, c, snapshot, last=True), top_workload(pod, snapshot)
            if isinstance(top, Workload) and top.REVISIONED:
                restart = wording.compose_command("restart", pod, snapshot, c.name)
                remedy += f"; to run it again: {restart or command('rollout restart', top.key)}"
            return Settled(UNSETTLED, reason, seconds_since(end.finished_at, now), remedy=remedy)
    return None


def _unhealthy(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    found = get_condition(pod.status.conditions, HEALTHY)
    sick = [c.name for c in pod.status.container_statuses if c.state.running and not c.ready]
    if found is None or not sick:
        return None
    logs = wording.logs(pod, sick[0], snapshot)
    remedy = f"read `{logs}`, or correct its `healthcheck`; a slow start needs a `start_period`"
    since_s = seconds_since(found.last_transition_time, now)
    return Settled(UNSETTLED, found.message or "", since_s, remedy=remedy)


def _held_up(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    """Pass on the verdict of a container that this pod would await in vain."""
    states = {c.name: c.state.waiting for c in pod.status.container_statuses}
    waiting = {name for name, it in states.items() if it and it.reason == podstate.AWAITS}
    needs = entries(pod.metadata.annotations, DEPENDS_ON)
    awaited = {other for name, other, goal in needs if name in waiting and goal == "healthy"}
    for peer in snapshot.list(Pod, pod.key.namespace) if awaited else ():
        names = podstate.is_active(peer) and awaited & {c.name for c in peer.spec.containers}
        if not names:
            continue
        verdict = failure(peer, snapshot, now) or _unhealthy(peer, snapshot, now)
        if verdict:
            reason = f"it waits for {min(names)} to become healthy: {verdict.reason}"
            return evolve(verdict, reason=reason, causes=(peer.key,))
    return None
