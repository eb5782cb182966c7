"""The verdict of a pod that follows Docker's rules for restarts and health."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import HEALTHY
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.podspec.options import DEPENDS_ON, entries
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, edgek
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.settled import SETTLED, UNSETTLED, Verdict, seconds_since
from edgek.projects import wording
from edgek.status.explain import owners, remedies


def verdict(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return None if the pod is judged like any other."""
    if podstate.is_completed(pod):
        return Verdict(SETTLED, "completed", max(0.0, now - podstate.ended_at(pod)))
    return (
        failure(pod, snapshot, now)
        or _unhealthy(pod, snapshot, now)
        or _held_up(pod, snapshot, now)
    )


def failure(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict if a container has failed and is not restarted."""
    for c in pod.status.container_statuses:
        if (end := c.state.terminated) and end.exit_code and podstate.has_ended(pod, c):
            title = wording.container_title(pod, c.name, snapshot)
            told, age_s = owners.of_exit(pod, c, snapshot), seconds_since(end.finished_at, now)
            if end.reason == podstate.SIGNALLED:
                name = wording.service_of(pod, snapshot, c.name) or c.name
                start = edgek("compose", "-p", pod.key.namespace, "start", name)
                again = Step("to run it again:", start)
                return Verdict(UNSETTLED, f"{title} was killed", age_s, remedy=again, told=told)
            how = " (OOMKilled)" if end.reason == "OOMKilled" else ""
            reason = f"{title} ended with exit code {end.exit_code}{how}"
            reason += ", and its `restart` setting does not start it again"
            steps = [remedies.of_exit(pod, c, snapshot, last=True)]
            top = top_workload(pod, snapshot)
            if isinstance(top, Workload) and top.REVISIONED:
                restart = wording.compose_command("restart", pod, snapshot, c.name)
                restart = restart or command("rollout restart", top.key)
                steps.append(Step("run it again:", restart))
            return Verdict(UNSETTLED, reason, age_s, remedy=steps, told=told)
    return None


def _unhealthy(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    found = get_condition(pod.status.conditions, HEALTHY)
    sick = [c.name for c in pod.status.container_statuses if c.state.running and not c.ready]
    if found is None or not sick:
        return None
    remedy = (
        Step("read", wording.logs(pod, sick[0], snapshot)),
        Step("correct its `healthcheck`; a slow start needs a `start_period`"),
    )
    since_s, reason = seconds_since(found.last_transition_time, now), found.message or ""
    told = owners.told(pod, snapshot, " is unhealthy", "It keeps running.", reason, sick[0])
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy, told=told)


def _by_container(snapshot: Snapshot) -> dict[tuple[str, str], list[Pod]]:
    """Return the active pods by their namespace and the name of each container."""
    found: dict[tuple[str, str], list[Pod]] = {}
    for pod in filter(podstate.is_active, snapshot.list(Pod)):
        for spec in pod.spec.containers:
            found.setdefault((pod.key.namespace, spec.name), []).append(pod)
    return found


def _held_up(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    """Pass on the verdict of a container that this pod would await in vain."""
    states = {c.name: c.state.waiting for c in pod.status.container_statuses}
    waiting = {name for name, it in states.items() if it and it.reason == podstate.AWAITS}
    needs = entries(pod.metadata.annotations, DEPENDS_ON)
    awaited = {other for name, other, goal in needs if name in waiting and goal == "healthy"}
    for name in sorted(awaited):
        for peer in snapshot.derived(_by_container).get((pod.key.namespace, name), ()):
            if verdict := failure(peer, snapshot, now) or _unhealthy(peer, snapshot, now):
                reason = f"it waits for {name} to become healthy: {verdict.reason}"
                return evolve(verdict, reason=reason, causes=(peer.key,))
    return None
