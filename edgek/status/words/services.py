"""Says why a service does not run. The steps are those of its verdict."""

from __future__ import annotations

from edgek.api import released_texts
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import FOLDERS_WRITABLE, PORTS_FREE
from edgek.api.pod import ContainerStateTerminated, ContainerStatus, Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import start_errors
from edgek.controllers.jobs.records import JobRecord
from edgek.controllers.settled import SETTLING, UNSETTLED, Cause
from edgek.controllers.start_errors import MESSAGE_CHARS_MAX, last_exit
from edgek.controllers.workloads import next_images
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.status.behaviours.pod import awaited_images
from edgek.status.explain import services
from edgek.status.words import general, terms
from edgek.status.words.draft import Draft
from edgek.util.classes import evolve
from edgek.util.humanize import abridged, counted

LOG_LINES_MAX = 3


def draft(cause: Cause, snapshot: Snapshot, now: float) -> Draft | None:
    told = _of_source(cause, snapshot, now)
    if told is None or cause.state != UNSETTLED:
        return told
    waiting = [f"Service {name} waits for it" for name in _held_up(cause, snapshot)]
    parts = filter(None, (told.now.removesuffix("."), *waiting))
    return evolve(told, now=". ".join(parts)) if waiting else told


def _held_up(cause: Cause, snapshot: Snapshot) -> list[str]:
    """Return the services that do not start, because they depend on the one at fault."""
    project = Project(cause.key.namespace, snapshot)
    affected = (it for it in project.workloads() if it.key in cause.affects)
    names = {
        wording.service_of(pod, snapshot, container.name)
        for workload in affected
        for pod in project.pods(workload)
        for container in pod.status.container_statuses
        if container.state.waiting and container.state.waiting.reason == podstate.AWAITS
    }
    return sorted(names - {""})


def _of_source(cause: Cause, snapshot: Snapshot, now: float) -> Draft | None:
    source = snapshot.find(cause.source)
    if not isinstance(source, Pod | Workload) or COMPOSE_SERVICE not in source.metadata.labels:
        return None
    plain = general.draft(cause, snapshot)
    plain = evolve(plain, service=plain.service or source.metadata.labels[COMPOSE_SERVICE])
    if cause.state == SETTLING:
        return _changing(source, plain, snapshot)
    if cause.state != UNSETTLED:
        return plain
    verdict = JobRecord.of(source).verdict if isinstance(source, Job) else None
    if verdict and not verdict.succeeded:
        return evolve(
            plain,
            happened=f"{_title(source, plain)} has failed",
            now="It does not start again by itself.",
            step=f"read why: `{wording.compose_command('logs', source, snapshot)}`",
        )
    if isinstance(source, Workload):
        return _without_next_image(cause, source, plain, snapshot)
    for container in source.status.container_statuses:
        own = evolve(plain, service=wording.service_of(source, snapshot, container.name))
        if found := _of_container(cause, source, container, own, snapshot, now):
            return found
    lacks_port = any(condition.type == PORTS_FREE for condition in source.status.conditions)
    if not plain.now and (lacks_port or not source.spec.node_name):
        return evolve(plain, now="It does not run.")
    return plain


def _title(source: Pod | Workload, plain: Draft) -> str:
    return f"Service {plain.service} of {source.key.namespace}"


def _changing(source: Pod | Workload, plain: Draft, snapshot: Snapshot) -> Draft:
    project, title = source.key.namespace, _title(source, plain)
    if source.metadata.deletion_timestamp or (
        isinstance(source, Workload) and not source.desired()
    ):
        return evolve(plain, happened=f"{title} is stopping", now="")
    pods = [source] if isinstance(source, Pod) else Project(project, snapshot).pods(source)
    waits = (c.state.waiting for pod in pods for c in podstate.container_statuses(pod))
    awaited = next((wait.message for wait in waits if wait and wait.message), "")
    now = terms.reworded(awaited, project, snapshot)
    return evolve(plain, happened=f"{title} is not ready yet", now=now)


def _without_next_image(cause: Cause, source: Workload, plain: Draft, snapshot: Snapshot) -> Draft:
    pods = Project(source.key.namespace, snapshot).pods(source)
    verdict = awaited_images(source, pods, snapshot)
    if verdict is None or verdict.reason != cause.reason:
        return plain
    pod = next(pod for pod in pods if pod.key in verdict.quotes)
    return evolve(
        plain,
        happened=f"{_title(source, plain)} cannot get its new image",
        log=_log(released_texts.pull_error(next_images.pending(pod, snapshot) or "")),
        now="The old version keeps running.",
    )


def _of_container(
    cause: Cause, pod: Pod, container: ContainerStatus, plain: Draft, snapshot: Snapshot, now: float
) -> Draft | None:
    """Return None unless the cause is this container's missing image or its exit."""
    if any(condition.type in (PORTS_FREE, FOLDERS_WRITABLE) for condition in pod.status.conditions):
        return None
    title, waiting = _title(pod, plain), container.state.waiting
    if waiting and waiting.reason in start_errors.NO_IMAGE:
        images = (spec.image for spec in pod.spec.containers if spec.name == container.name)
        return evolve(
            plain,
            happened=f"{title} cannot get the image {next(images, container.image)}",
            log=_log(released_texts.pull_error(waiting.message or "")),
            now="It does not run.",
        )
    ended = container.state.terminated or container.last_state.terminated
    if ended is None:
        return None
    exited = evolve(plain, happened=f"{title} {_how(ended)}", log=_log(ended.message or ""))
    if podstate.has_ended(pod, container):
        failure = services.failure(pod, snapshot, now)
        is_cause = ended.exit_code and failure and failure.reason == cause.reason
        return evolve(exited, now="It does not start again by itself.") if is_cause else None
    backs_off = waiting and waiting.reason == "CrashLoopBackOff"
    if not backs_off and last_exit(container) not in cause.reason:
        return None
    state = "runs at the moment" if container.state.running else "will be started again"
    dismiss = f"edgek project dismiss {pod.key.namespace}"
    return evolve(
        exited,
        happened=f"{title} keeps crashing: it {_how(ended)}",
        now=f"It has had {counted(container.restart_count, 'restart')}, and {state}.",
        choices=(*plain.choices, f"Once it is fixed, end this report with `{dismiss}`."),
    )


def _how(ended: ContainerStateTerminated) -> str:
    if ended.reason == "OOMKilled":
        return "ran out of memory"
    if ended.reason == podstate.SIGNALLED:
        return "was killed"
    return f"exited with code {ended.exit_code}" if ended.started_at else "could not start"


def _log(output: str) -> tuple[str, ...]:
    lines = [line for line in output.splitlines() if line.strip()]
    return tuple(abridged(line, MESSAGE_CHARS_MAX) for line in lines[-LOG_LINES_MAX:])
