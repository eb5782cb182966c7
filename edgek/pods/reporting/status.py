"""Computes a pod's status from its observed containers: phase, conditions and container states.

Source: Kubernetes' pkg/kubelet/status and kubelet_pods.go (getPhase, convertStatusToAPIStatus).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from edgek.api.container import Container
from edgek.api.kinds.pod import HEALTHY, PROBE_NOT_RUN, PROBE_REJECTED, PROBES_PASSING
from edgek.api.kinds.pod_state import COMPLETED, LEASED, STOPPED, has_ended, is_final
from edgek.api.machinery import times
from edgek.api.meta import Condition, get_condition, set_condition
from edgek.api.pod import (
    DEVICES_ACCESSIBLE,
    LIMITS_ENFORCED,
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    HostIP,
    Pod,
    PodIP,
    PodStatus,
)
from edgek.api.podspec.devices import ClosedDevices, closed_by_container, closed_facts
from edgek.api.podspec.hooks import POST_START_ERROR
from edgek.api.podspec.qos import qos_of
from edgek.controllers import start_errors
from edgek.host.runtime.image_names import with_digest
from edgek.host.runtime.model import (
    ContainerKind,
    Hook,
    ObservedContainer,
    ObservedPod,
    Phase,
    ProbeFacts,
    WaitingReason,
)
from edgek.host.runtime.podman.payload import unenforced
from edgek.util.classes import evolve, field, frozen

MESSAGE_CHARS_MAX = 4096  # as Kubernetes bounds a termination message
UNKNOWN_EXIT = 137  # Kubernetes' exit code for a container whose exit was not observed
SIGNAL_BASE = 128  # crun and shells report death by signal n as 128 + n


@frozen(kw_only=True)
class StatusInputs:
    """What a status depends on besides the pod and its observed containers."""

    now: float  # wall seconds since 1970
    host_ip: str = ""
    addresses: tuple[str, ...] = ()  # the IPv4 one first
    waiting: Mapping[str, WaitingReason]  # by container name, from the plan
    probes: Mapping[str, ProbeFacts]  # by container name
    start_time: float = 0.0  # wall time at which this node accepted the pod
    leased: bool = False  # it runs under a fencing lease
    digests: Callable[[str], tuple[str, ...]] = lambda image_id: ()  # see Runtime.digests
    closed_devices: Mapping[str, ClosedDevices] = field(factory=dict)  # see PodState
    finished: bool = False  # plan.finished: nothing may be started any more
    stopped: bool = False  # It was told to stop, and holds nothing any more.


def status(pod: Pod, observed: ObservedPod, inputs: StatusInputs) -> PodStatus:
    """Return the pod's complete status. Conditions keep their transition times from `pod`."""
    init = tuple(_init_container(c, observed, inputs) for c in pod.spec.init_containers)
    apps = tuple(_container(c, ContainerKind.APP, observed, inputs) for c in pod.spec.containers)
    if _incomplete(pod, init):
        apps = tuple(c if c.container_id else _initializing(c) for c in apps)
    debuggers = tuple(
        _container(c, ContainerKind.EPHEMERAL, observed, inputs)
        for c in pod.spec.ephemeral_containers
    )
    phase = _phase(pod, init, apps, inputs)
    old = pod.status
    reason = STOPPED if inputs.stopped else None
    return PodStatus(
        phase=phase,
        conditions=_conditions(pod, phase, init, apps, inputs),
        reason=old.reason if phase == "Failed" else reason,
        message=old.message if phase == "Failed" else None,
        host_ip=inputs.host_ip or None,
        host_ips=(HostIP(ip=inputs.host_ip),) if inputs.host_ip else (),
        pod_ip=next(iter(inputs.addresses), None),
        pod_ips=tuple(PodIP(ip=ip) for ip in inputs.addresses),
        start_time=old.start_time or times.from_epoch(inputs.start_time or inputs.now),
        init_container_statuses=init,
        container_statuses=apps,
        ephemeral_container_statuses=debuggers,
        qos_class=qos_class(pod),
    )


def qos_class(pod: Pod) -> str:
    return qos_of(c.resources for c in (*pod.spec.init_containers, *pod.spec.containers))


def limits_condition(
    pod: Pod, observed: ObservedPod, controllers: frozenset[str]
) -> Condition | None:
    """Return the condition for unenforced limits, or None if all are enforced. A container keeps
    the limits it was created with, even after a reboot that enabled the controller."""
    lacking, left_out = set[str](), set[str]()
    for spec in (*pod.spec.init_containers, *pod.spec.containers):
        newest = observed.newest(spec.name)
        if newest is not None:
            lacking.update(unenforced(spec, controllers))
            left_out.update(newest.unenforced)
    if lacking:
        cause = "this host lacks the cgroup v2 controller for it; run `edgek doctor` on it"
    elif left_out:
        cause = "this host could not enforce it when the pod was created; create the pod again"
    else:
        return None
    which = " and ".join(sorted(lacking | left_out))
    message = f"the {which} limit is not enforced: {cause}"
    return Condition(
        type=LIMITS_ENFORCED, status="False", reason="LimitsNotEnforced", message=message
    )


def health_condition(probes: Mapping[str, ProbeFacts]) -> Condition | None:
    message = "; ".join(
        f"container {name} is unhealthy, and its last check said {facts.unhealthy[-300:]!r}"
        for name, facts in probes.items()
        if facts.unhealthy
    )
    return _condition(HEALTHY, False, "Unhealthy", message) if message else None


def probes_condition(probes: Mapping[str, ProbeFacts]) -> Condition | None:
    if not_run := [f"{name}'s {it.not_run}" for name, it in sorted(probes.items()) if it.not_run]:
        return _condition(PROBES_PASSING, False, PROBE_NOT_RUN, "; ".join(not_run))
    failing = {name: facts for name, facts in sorted(probes.items()) if facts.failing}
    message = "; ".join(f"{name}'s {facts.failing}" for name, facts in failing.items())
    reason = PROBE_REJECTED if any(facts.rejected for facts in failing.values()) else "Failing"
    return _condition(PROBES_PASSING, False, reason, message) if failing else None


# --- one container -------------------------------------------------------------------------


def _init_container(
    spec: Container, observed: ObservedPod, inputs: StatusInputs
) -> ContainerStatus:
    kind = ContainerKind.SIDECAR if spec.is_sidecar else ContainerKind.INIT
    return _initializing(_container(spec, kind, observed, inputs))


def _initializing(found: ContainerStatus) -> ContainerStatus:
    waiting = found.state.waiting
    if waiting is None or waiting.reason != "ContainerCreating":
        return found
    # This is kubelet's word for it, which kubectl shows as Init:0/1.
    return evolve(found, state=ContainerState(waiting=evolve(waiting, reason="PodInitializing")))


def _container(
    spec: Container, kind: ContainerKind, observed: ObservedPod, inputs: StatusInputs
) -> ContainerStatus:
    newest, previous = observed.newest(spec.name), observed.previous(spec.name)
    if newest is None:
        state = ContainerState(waiting=_waiting(spec.name, inputs))
        return ContainerStatus(name=spec.name, image=spec.image or "", state=state, started=False)
    probe = inputs.probes.get(spec.name, ProbeFacts(started=False, ready=False))
    running = newest.phase is Phase.RUNNING and newest.post_start is Hook.DONE
    done = newest.phase is Phase.EXITED and newest.exit_code == 0
    waits = spec.name in inputs.waiting and not running
    if newest.phase is Phase.CREATED and previous is not None and previous.phase is Phase.EXITED:
        # A restart counts once the container has started.
        newest, waits = previous, not inputs.stopped
    last = ContainerState()
    if waits and newest.phase is Phase.EXITED:
        state = ContainerState(waiting=_waiting(spec.name, inputs))
        last = ContainerState(terminated=_terminated(newest))
    else:
        state = _state(newest, spec.name, inputs)
        if previous is not None and previous.phase is Phase.EXITED:
            last = ContainerState(terminated=_terminated(previous))
    image, digests = newest.image or spec.image or "", inputs.digests(newest.image_id)
    return ContainerStatus(
        name=spec.name,
        state=state,
        last_state=last,
        ready=done if kind is ContainerKind.INIT else running and probe.started and probe.ready,
        restart_count=newest.attempt,
        image=image,
        image_id=with_digest(image, digests) if digests else newest.image_id,
        container_id=f"podman://{newest.id}" if newest.id else None,
        started=running and (kind is ContainerKind.INIT or probe.started),
    )


def _state(c: ObservedContainer, name: str, inputs: StatusInputs) -> ContainerState:
    match c.phase:
        case Phase.RUNNING if c.post_start is Hook.DUE:  # as in Kubernetes, it has not started yet
            return ContainerState(waiting=_in_hook(c))
        case Phase.RUNNING if c.post_start is Hook.FAILED:
            message = _hook_failure(c)
            return ContainerState(
                waiting=ContainerStateWaiting(reason=POST_START_ERROR, message=message)
            )
        case Phase.RUNNING:
            started = times.from_epoch(c.started_at) if c.started_at else None
            return ContainerState(running=ContainerStateRunning(started_at=started))
        case Phase.EXITED:
            return ContainerState(terminated=_terminated(c))
        case Phase.CREATED:
            return ContainerState(waiting=_waiting(name, inputs))


def _hook_failure(c: ObservedContainer) -> str:
    """Describe why a container's postStart hook failed."""
    return f"its postStart hook failed: {c.hook_error}"[:MESSAGE_CHARS_MAX]


def _in_hook(c: ObservedContainer) -> ContainerStateWaiting:
    if not c.started_at:
        return ContainerStateWaiting(reason="ContainerCreating")
    since = times.epoch_to_wire(c.started_at)
    return ContainerStateWaiting(
        reason="ContainerCreating",
        message=f"its postStart hook has been running since {since}",
        facts={"cause": "PostStartHook", "since": since},
    )


def _waiting(name: str, inputs: StatusInputs) -> ContainerStateWaiting:
    waiting = inputs.waiting.get(name) or WaitingReason("ContainerCreating", "")
    # 2026.12.6 would guess the facts of a message that has none.
    default = {"cause": "Other"} if waiting.message else {}
    return ContainerStateWaiting(
        reason=waiting.reason,
        message=waiting.message[:MESSAGE_CHARS_MAX] or None,
        facts=waiting.facts or default,
    )


def _terminated(c: ObservedContainer) -> ContainerStateTerminated:
    message = c.message[:MESSAGE_CHARS_MAX]
    facts = {"cause": start_errors.classify(c.message)} if c.message and not c.started_at else {}
    if c.post_start is Hook.FAILED:
        message = _hook_failure(c)
        facts = {"cause": POST_START_ERROR}
    return ContainerStateTerminated(
        exit_code=c.exit_code,
        signal=signal_of(c.exit_code),
        reason=c.reason or end_reason(c.exit_code, oom=False),
        message=message or None,
        started_at=times.from_epoch(c.started_at) if c.started_at else None,
        finished_at=times.from_epoch(c.finished_at) if c.finished_at else None,
        container_id=f"podman://{c.id}" if c.id else None,
        facts=facts,
    )


def end_reason(exit_code: int, *, oom: bool) -> str:
    if oom:
        return "OOMKilled"
    return "Completed" if exit_code == 0 else "Error"


def signal_of(exit_code: int) -> int | None:
    n = exit_code - SIGNAL_BASE
    return n if 0 < n <= 64 else None


# --- the pod -------------------------------------------------------------------------------


def _phase(
    pod: Pod,
    init: tuple[ContainerStatus, ...],
    apps: tuple[ContainerStatus, ...],
    inputs: StatusInputs,
) -> str:
    if pod.status.phase and is_final(pod):
        return pod.status.phase  # final, as Kubernetes promises
    if inputs.stopped:
        return "Succeeded"
    if inputs.finished:
        return "Succeeded" if apps and all(map(_succeeded, apps)) else "Failed"
    if _incomplete(pod, init) and not any(_begun(c) for c in apps):
        return "Pending"
    return "Running" if apps and all(map(_begun, apps)) else "Pending"


def _incomplete(pod: Pod, init: tuple[ContainerStatus, ...]) -> list[str]:
    """Return the init containers that have not completed and the sidecars that have not started."""
    sidecars = {c.name for c in pod.spec.init_containers if c.is_sidecar}
    return [c.name for c in init if not (c.started if c.name in sidecars else c.ready)]


def _succeeded(c: ContainerStatus) -> bool:
    return c.state.terminated is not None and c.state.terminated.exit_code == 0


def _begun(c: ContainerStatus) -> bool:
    """Return whether it runs or has run. As in Kubernetes, a pod in a crash loop is Running."""
    return (
        c.state.running is not None
        or c.state.terminated is not None
        or c.last_state.terminated is not None
    )


def _conditions(
    pod: Pod,
    phase: str,
    init: tuple[ContainerStatus, ...],
    apps: tuple[ContainerStatus, ...],
    inputs: StatusInputs,
) -> tuple[Condition, ...]:
    now = times.from_epoch(inputs.now)
    done = {"Succeeded": COMPLETED, "Failed": "PodFailed"}.get(phase)
    if inputs.stopped:
        done = STOPPED  # It must not count as completed when it is started.
    incomplete = _incomplete(pod, init)
    initialized = not incomplete or any(_begun(c) for c in apps)
    sidecars = {c.name for c in pod.spec.init_containers if c.is_sidecar}
    unready = [c.name for c in (*init, *apps) if not c.ready and (c in apps or c.name in sidecars)]
    ended = {c.name for c in apps if _succeeded(c) and has_ended(pod, c)}
    if ended and len(ended) == len(apps):
        done = done or COMPLETED
    else:
        unready = [name for name in unready if name not in ended]
    out = pod.status.conditions
    for new in (
        Condition(type="PodScheduled", status="True"),
        _condition(
            "Initialized",
            initialized,
            done or "ContainersNotInitialized",
            _names("incomplete", incomplete),
        ),
        _condition(
            "ContainersReady", not unready, done or "ContainersNotReady", _names("unready", unready)
        ),
        _condition("Ready", not unready, done or "ContainersNotReady", _names("unready", unready)),
    ):
        out = set_condition(out, new, now)
    out = _with_devices(out, inputs)
    if inputs.leased:
        return set_condition(out, Condition(type=LEASED, status="True"), now)
    return tuple(c for c in out if c.type != LEASED)


def _with_devices(have: tuple[Condition, ...], inputs: StatusInputs) -> tuple[Condition, ...]:
    """Set the condition for closed devices. It keeps what an earlier agent has found."""
    old = get_condition(have, DEVICES_ACCESSIBLE)
    if not inputs.closed_devices:
        return have  # No container has been checked since. A stored condition may have no facts.
    every = {**closed_by_container(old), **inputs.closed_devices}
    found = {name: closed for name, closed in sorted(every.items()) if closed.message}
    message = "; ".join(closed.message for closed in found.values())
    if not message:
        return tuple(c for c in have if c is not old)
    closed = _condition(DEVICES_ACCESSIBLE, False, "PermissionDenied", message)
    return set_condition(
        have, evolve(closed, facts=closed_facts(found)), times.from_epoch(inputs.now)
    )


def _condition(type_: str, holds: bool, reason: str, message: str) -> Condition:
    if holds:
        return Condition(type=type_, status="True")
    return Condition(type=type_, status="False", reason=reason, message=message)


def _names(word: str, names: Iterable[str]) -> str:
    return f"containers with {word} status: [{' '.join(names)}]"
