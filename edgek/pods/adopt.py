"""Merges Podman's container listing with the remembered state into an `ObservedPod`.

This runs when the agent starts and after a call whose reply was lost. An exit that the kernel
reported overrides the listing, which may be older. A container that is no longer listed is kept as
removed, for its restart count and last state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from attrs import evolve

from edgek.api.container import Container
from edgek.api.kinds.pod_state import CUT_OFF, container_statuses, is_terminal
from edgek.api.machinery import times
from edgek.api.meta import ObjectMeta
from edgek.api.pod import ContainerStateRunning, ContainerStatus, Pod
from edgek.api.podspec.options import restart_rule
from edgek.api.results import recorded_end
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.model import ContainerKind, ObservedContainer, ObservedPod, Phase, Sandbox
from edgek.host.runtime.podman import payload
from edgek.pods import runs
from edgek.pods.reporting.status import UNKNOWN_EXIT, end_reason

# Labels can be edited by hand, so counts read from them are capped.
COUNT_MAX = 1_000_000
_LEGACY_FENCED = "true"  # the label value of older agents, which fenced only bare pods
_KINDS = {kind.value: kind for kind in ContainerKind}
_GONE = "the container no longer exists in Podman"
_UNKNOWN = "ContainerStatusUnknown"


def stub(uid: str, listed: Iterable[Listed]) -> Pod:
    """Build a pod from its containers' labels alone."""
    named = names(listed)
    return Pod(metadata=ObjectMeta(name=named["name"], namespace=named["namespace"], uid=uid))


def names(listed: Iterable[Listed]) -> Mapping[str, str]:
    """Return the pod's namespace and name from its containers' labels."""
    labels = next(iter(listed)).labels
    return {"namespace": labels.get(payload.NAMESPACE, ""), "name": labels.get(payload.POD, "")}


def by_uid(listed: Iterable[Listed]) -> dict[str, list[Listed]]:
    """Group containers, including infra containers, by pod uid."""
    out: dict[str, list[Listed]] = {}
    for c in listed:
        out.setdefault(c.labels.get(payload.UID, ""), []).append(c)
    return out


def adopt(old: ObservedPod, listed: Iterable[Listed], *, wall: float, mono: float) -> ObservedPod:
    """Return the pod's current state. `listed` holds all containers with the pod's uid.

    `wall` and `mono` are readings of both clocks at one moment. They convert past exit times to the
    monotonic clock, so that a back-off continues instead of starting over."""
    listed = tuple(listed)
    sandbox = _sandbox(old.sandbox, listed)
    known = {c.id: c for c in old.containers}
    fresh = [
        _container(known.pop(c.id, None), c, wall=wall, mono=mono)
        for c in listed
        if not c.infra and c.labels.get(payload.CONTAINER)
    ]
    gone = [evolve(_ended_unseen(c, wall, mono), removed=True) for c in known.values()]
    return ObservedPod(sandbox=sandbox, containers=tuple(fresh + gone))


def remembered(pod: Pod, listed: Iterable[Listed], *, wall: float, mono: float) -> ObservedPod:
    """Return the containers that are in the pod's status but no longer in Podman, so that completed
    containers do not run again after a cleanup or a power cut."""
    here = {c.labels.get(payload.CONTAINER) for c in listed}
    specs = {c.name: c for c in pod.spec.every_container}
    statuses = (*container_statuses(pod), *pod.status.ephemeral_container_statuses)
    known = (c for c in statuses if c.name in specs and c.name not in here)
    found = (_remembered(c, _kind(pod, specs[c.name]), wall, mono) for c in known)
    return ObservedPod(containers=tuple(c for c in found if c is not None))


def _remembered(
    status: ContainerStatus, kind: ContainerKind, wall: float, mono: float
) -> ObservedContainer | None:
    if status.container_id is None:
        return None
    end, last, waiting = status.state.terminated, status.last_state.terminated, status.state.waiting
    if waiting is not None and last is not None and last.container_id == status.container_id:
        end = last  # it waits for its next attempt
    ran = status.state.running is not None or (waiting and waiting.fact("cause") == "HostStarted")
    if end is None and not ran:
        return None
    running = status.state.running or ContainerStateRunning()
    started = running.started_at if end is None else end.started_at
    finished = None if end is None else end.finished_at
    started_at, finished_at = (times.to_epoch(at) if at else 0.0 for at in (started, finished))
    return ObservedContainer(
        id=status.container_id.removeprefix("podman://"),
        name=status.name,
        kind=kind,
        attempt=status.restart_count,
        phase=Phase.RUNNING if end is None else Phase.EXITED,
        image=status.image,
        image_id=status.image_id,
        started_at=started_at,
        finished_at=finished_at,
        since=mono - max(0.0, wall - (finished_at or started_at or wall)),
        ran_s=max(0.0, finished_at - started_at) if started_at else 0.0,
        exit_code=0 if end is None else end.exit_code,
        reason="" if end is None else end.reason or "",
        message="" if end is None else end.message or "",
        removed=True,
    )


def _kind(pod: Pod, spec: Container) -> ContainerKind:
    if spec in pod.spec.init_containers:
        return ContainerKind.SIDECAR if spec.is_sidecar else ContainerKind.INIT
    return ContainerKind.APP if spec in pod.spec.containers else ContainerKind.EPHEMERAL


def was_oom_killed(pod: Pod, c: ObservedContainer) -> bool:
    """Only the pod's status remembers that. The cgroup's counter was read at the exit."""
    oom = (f"podman://{c.id}", c.exit_code, end_reason(c.exit_code, oom=True))
    not_running = (status for status in container_statuses(pod) if status.state.running is None)
    ends = (status.state.terminated or status.last_state.terminated for status in not_running)
    return any(end and (end.container_id, end.exit_code, end.reason) == oom for end in ends)


def interrupted(c: ObservedContainer, wall: float) -> ObservedContainer:
    """Mark a container that ran when the host lost power as failed. Podman offers to start it
    again, although it may have done all or part of its work."""
    return _failed(c, wall, CUT_OFF, "the host stopped while the container was running")


def run_once(pod: Pod) -> dict[str, ContainerKind]:
    """Return the kinds of the containers that may not start again after a boot, by name."""
    if pod.spec.restart_policy != "Never":
        names = (spec.name for spec in pod.spec.containers)
        marks = pod.metadata.annotations
        return {name: ContainerKind.APP for name in names if restart_rule(marks, name) == "no"}
    specs = (*pod.spec.init_containers, *pod.spec.containers)
    kinds = {spec.name: _kind(pod, spec) for spec in specs}
    return {name: kind for name, kind in kinds.items() if kind is not ContainerKind.SIDECAR}


def forgotten(
    pod: Pod,
    observed: ObservedPod,
    start_before_boot: Callable[[str], tuple[int, str] | None],
    wall: float,
) -> Iterator[ObservedContainer]:
    """Yield as failed the containers that may run only once, and whose start a power cut has erased
    from Podman's database. So are those whose results may not have reached the disk."""
    if is_terminal(pod) or recorded_end(pod):
        return
    for c in observed.containers if pod.spec.results else ():
        has_succeeded = c.kind is ContainerKind.APP and c.phase is Phase.EXITED and not c.exit_code
        if has_succeeded and start_before_boot(c.name) == (c.attempt, c.id):
            yield interrupted(c, wall)
    known = {c.id: c for c in observed.containers}
    for name, kind in run_once(pod).items():
        if start := start_before_boot(name):
            attempt, id = start
            lost = ObservedContainer(id=id, name=name, kind=kind, attempt=attempt, removed=True)
            c = known.get(id, lost)
            if c.phase is Phase.CREATED or c.reason == _UNKNOWN:
                yield interrupted(c, wall)


def lost_before_start(c: ObservedContainer, wall: float) -> ObservedContainer:
    """Mark a container as failed that was removed before it was seen to start. It may have run all
    the same, because a power cut can undo the last change in Podman's database."""
    return _failed(c, wall, _UNKNOWN, f"{_GONE}, and may not have started")


def _failed(c: ObservedContainer, wall: float, why: str, message: str) -> ObservedContainer:
    exited = evolve(c, phase=Phase.EXITED, exit_code=UNKNOWN_EXIT, finished_at=wall)
    return evolve(exited, reason=why, message=message)


def fenced(listed: Iterable[Listed]) -> str:
    """Return the lease identity that these containers were created under, or ""."""
    found = next((c for c in listed if payload.FENCED in c.labels), None)
    if found is None:
        return ""
    identity = found.labels[payload.FENCED]
    if identity == _LEGACY_FENCED:
        return f"Pod/{found.labels.get(payload.NAMESPACE, '')}/{found.labels.get(payload.POD, '')}"
    return identity


def devices(listed: Iterable[Listed]) -> Iterator[tuple[str, list[str]]]:
    """Yield (container, device paths) for the containers that hold devices."""
    for c in listed:
        paths = c.labels.get(payload.DEVICES)
        if paths and c.phase is not Phase.EXITED:
            yield c.labels.get(payload.CONTAINER, ""), paths.split(",")


def address(listed: Iterable[Listed]) -> str:
    """Return the pod address in these containers' labels, or ""."""
    return next((a for c in listed if (a := c.labels.get(payload.ADDRESS, ""))), "")


def _sandbox(old: Sandbox | None, listed: tuple[Listed, ...]) -> Sandbox | None:
    """Choose the pod's sandbox, preferring a running one."""
    infra = [c for c in listed if c.infra]
    if not infra:
        return None
    order = {Phase.EXITED: 0, Phase.CREATED: 1, Phase.RUNNING: 2}
    best = max(infra, key=lambda c: order[c.phase])
    if old is not None and old.id == best.sandbox:
        phase = Phase.EXITED if old.phase is Phase.EXITED else best.phase
        return evolve(old, infra_id=best.id, phase=phase, pid=best.pid)
    # After a reboot Podman reports containers that ran as "created", but keeps their start time.
    before_reboot = best.phase is Phase.CREATED and best.started_at > 0
    return Sandbox(
        id=best.sandbox,
        infra_id=best.id,
        phase=best.phase,
        pid=best.pid,
        before_reboot=before_reboot,
    )


def _container(
    old: ObservedContainer | None, c: Listed, *, wall: float, mono: float
) -> ObservedContainer:
    if old is not None and old.phase is Phase.EXITED:
        return evolve(old, removed=False)
    if old is not None and old.phase is c.phase:
        return evolve(old, pid=c.pid or old.pid)
    ended = c.phase is Phase.EXITED
    is_due = old is not None and old.phase is Phase.CREATED
    if old is not None and is_due and ended and runs.is_end_of(old.earlier, c.id, c.finished_at):
        return old  # Its next run has not begun.
    found = _from_labels(c, wall=wall, mono=mono)
    if old is None or not old.made_of:
        return found
    counted = evolve(found, attempt=old.attempt, reruns=old.reruns, crashes=old.crashes)
    return evolve(counted, earlier=old.earlier, log_from=old.log_from, made_of=old.made_of)


def _from_labels(c: Listed, *, wall: float, mono: float) -> ObservedContainer:
    ended = c.phase is Phase.EXITED
    moment = c.finished_at if ended else c.started_at
    age_s = max(0.0, wall - moment) if moment else 0.0
    return ObservedContainer(
        id=c.id,
        name=c.labels[payload.CONTAINER],
        kind=_KINDS.get(c.labels.get(payload.KIND, ""), ContainerKind.APP),
        attempt=_count(c.labels.get(payload.ATTEMPT)),
        crashes=_count(c.labels.get(payload.CRASHES)),
        sandbox=c.sandbox,
        phase=c.phase,
        pid=c.pid,
        image=c.labels.get(payload.IMAGE, ""),
        image_id=c.image_id,
        stop_signal=_count(c.labels.get(payload.SIGNAL)) or 15,
        health=c.labels.get(payload.HEALTH, ""),
        unenforced=tuple(c.labels.get(payload.UNENFORCED, "").split()),
        started_at=c.started_at,
        finished_at=c.finished_at,
        since=mono - age_s,
        ran_s=max(0.0, c.finished_at - c.started_at) if ended and c.started_at else 0.0,
        exit_code=c.exit_code if ended else 0,
        reason=end_reason(c.exit_code, oom=False) if ended else "",
    )


def _ended_unseen(c: ObservedContainer, wall: float, mono: float) -> ObservedContainer:
    """Mark a running container that Podman no longer lists as exited for an unknown reason."""
    if c.phase is not Phase.RUNNING:
        return c
    failed = _failed(c, wall, _UNKNOWN, _GONE)
    return evolve(failed, pid=0, since=mono, ran_s=max(0.0, mono - c.since))


def _count(text: str | None) -> int:
    return min(int(text), COUNT_MAX) if text and text.isascii() and text.isdigit() else 0
