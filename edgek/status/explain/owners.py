"""Tells a Compose project's owner what has become of a service. Manifests keep their reasons."""

from __future__ import annotations

from edgek.api import parsed_texts
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import Object
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.remedies.steps import Step, edgek
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import findings_of, top_workload
from edgek.controllers.settled import SETTLING, UNSETTLED, Cause, Explanation
from edgek.controllers.start_errors import MESSAGE_CHARS_MAX
from edgek.projects import wording
from edgek.util.classes import evolve
from edgek.util.humanize import abridged, counted

LOG_LINES_MAX = 3
IS_DOWN = "It does not run."
STAYS_DOWN = "It does not start again by itself."
_RECURRING = {  # by the type of the finding
    "PodChurn": "keeps losing its container",
    "ReadinessFlapping": "keeps failing its health check for a while",
}


def told(
    obj: Pod | Workload, snapshot: Snapshot, what: str, now: str = "", log: str = "", of: str = ""
) -> Explanation | None:
    """Return None unless the object is a service. `what` follows the service's name, `log` is a
    program's output, and `of` names the container if the pod has several."""
    service = wording.service_of(obj, snapshot, of)
    if not service and wording.is_of_compose(obj):  # Its workload may be gone.
        service = obj.metadata.labels.get(COMPOSE_SERVICE, "")
    if not service:
        return None
    lines = [line for line in log.splitlines() if line.strip()][-LOG_LINES_MAX:]
    shown = tuple(abridged(line, MESSAGE_CHARS_MAX) for line in lines)
    return Explanation(f"Service {service} of {obj.key.namespace}{what}", now, shown, service)


def tell(
    obj: Object, snapshot: Snapshot, reason: str, now: str = "", in_compose: str = ""
) -> Explanation:
    """Tell any owner of any object. `in_compose` replaces the reason in a Compose project."""
    service = wording.service_of(obj, snapshot)
    if not (service or wording.is_of_compose(obj)):
        return Explanation(f"{obj.key}: {reason}", now)
    title = f"Service {service} of" if service else "Project"
    return Explanation(f"{title} {obj.key.namespace}: {in_compose or reason}", now, service=service)


def of_exit(pod: Pod, container: ContainerStatus, snapshot: Snapshot) -> Explanation | None:
    """Tell of a container that has ended badly, once and for all or again and again."""
    ended = container.state.terminated or container.last_state.terminated
    if ended is None:
        return None
    how = f"exited with code {ended.exit_code}" if ended.started_at else "could not start"
    how = {"OOMKilled": "ran out of memory", podstate.SIGNALLED: "was killed"}.get(
        ended.reason or "", how
    )
    if ended.reason == podstate.HOST_STOPPED:
        how = 'ended with its host, and has `restart: "no"`'
    what, now = f" {how}", STAYS_DOWN
    if not podstate.has_ended(pod, container):
        state = "runs at the moment" if container.state.running else "will be started again"
        what = f" keeps crashing: it {how}"
        now = f"It has had {counted(container.restart_count, 'restart')}, and {state}."
    return told(pod, snapshot, what, now, ended.message or "", container.name)


def of_start(
    pod: Pod, container: ContainerStatus, snapshot: Snapshot, image: str
) -> Explanation | None:
    """Tell of a container that cannot start. `image` is the one that it lacks, or ""."""
    message = (container.state.waiting and container.state.waiting.message) or ""
    what = f" cannot get the image {image}" if image else " cannot start"
    if message and not image:
        what += f": {abridged(message, MESSAGE_CHARS_MAX)}"
    log = parsed_texts.pull_error(message) if image else ""
    return told(pod, snapshot, what, IS_DOWN, log, container.name)


def completed(cause: Cause, snapshot: Snapshot, now: float) -> Cause:
    """Add to a service's cause what no single verdict knows, such as who waits for it."""
    source = snapshot.find(cause.source)
    if not isinstance(source, Pod | Workload):
        return cause
    if cause.state == SETTLING:
        return evolve(cause, told=cause.told or _changing(source, snapshot))
    own, steps = cause.told, cause.steps
    if own is None and cause.recurring:
        found = next(iter(findings_of(source, snapshot, now)), None)
        if found and found.type in _RECURRING:
            count = f"That has happened {counted(found.count, 'time')}."
            own = told(source, snapshot, f" {_RECURRING[found.type]}", count)
    if own is None or not own.service or cause.state != UNSETTLED:
        return cause
    if cause.recurring:
        dismiss = edgek("project", "dismiss", source.key.namespace)
        when = "once it is fixed"
        steps += (Step("end this report with", dismiss, condition=when, is_choice=True),)
    waiting = (f"Service {name} waits for it." for name in _held_up(cause, snapshot))
    return evolve(cause, told=evolve(own, now=" ".join((own.now, *waiting)).strip()), steps=steps)


def _changing(source: Pod | Workload, snapshot: Snapshot) -> Explanation | None:
    is_stopped = isinstance(source, Workload) and not source.desired()
    if isinstance(source, Pod) and source.metadata.deletion_timestamp:
        top = top_workload(source, snapshot)
        if isinstance(top, Workload) and top.desired() and not top.metadata.deletion_timestamp:
            return told(source, snapshot, " is stopping one of its containers")
    if source.metadata.deletion_timestamp or is_stopped:
        return told(source, snapshot, " is stopping")
    pods = _pods(source, snapshot)
    waits = (c.state.waiting for pod in pods for c in podstate.container_statuses(pod))
    awaited = next((wait.message for wait in waits if wait and wait.message), "")
    detail = f": {awaited}" if awaited else ""
    return told(source, snapshot, f" is not ready yet{detail}")


def _held_up(cause: Cause, snapshot: Snapshot) -> list[str]:
    """Return the services that do not start, because they depend on the one at fault."""
    affected = (snapshot.find(key) for key in cause.affects if key.namespace == cause.key.namespace)
    names = {
        wording.service_of(pod, snapshot, container.name)
        for workload in affected
        if isinstance(workload, Workload)
        for pod in _pods(workload, snapshot)
        for container in pod.status.container_statuses
        if container.state.waiting and container.state.waiting.reason == podstate.AWAITS
    }
    return sorted(names - {""})


def _pods(obj: Pod | Workload, snapshot: Snapshot) -> tuple[Pod, ...]:
    if isinstance(obj, Pod):
        return (obj,)
    selector = obj.selector()
    return snapshot.list(Pod, obj.key.namespace, selector) if selector else ()
