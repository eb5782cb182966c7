"""Decides what to do next for one pod: start order, restarts, back-off and termination.

`plan` is a pure function of the current state, not of past events, so it continues correctly after
a lost reply or a restart of the agent. A pod starts in this order:

    images ─────────────────────────┐
    address ────┬─> volumes ────────┼─> containers created ────────────┐
                └─────────────────┐ │                                  ├─> containers started
    sandbox created ──────────────┴─┴─> infra started, network attached ┘

Independent steps are planned together, so that the calls to Podman overlap. An action is not
planned while its target is in `PlanInputs.busy` or `PlanInputs.blocked`.

Init containers run one at a time, and app containers start when all have succeeded. A sidecar (an
init container with restartPolicy Always) lets the next container begin once it has started. It is
always restarted and does not keep the pod from completing. Sidecars stop after the app containers,
in reverse order. A running postStart hook delays the start of later containers.

As in kubelet, the first restart after a crash is immediate, and later ones wait 10 s, 20 s and so
on up to 300 s. Ten minutes of running reset the delay. The crash count is a container label, so it
survives a restart of the agent. If a container's image is changed in the spec, it is replaced at
once whatever the restart policy; only a running init container is left to finish.

A Compose pod keeps its containers, as Docker does. Each restart makes the checks of a creation, and
then starts the same container in the same sandbox (`options/reuse.py`, `runs.py`). Such a pod can
also be stopped: its containers end, and it lets go of everything but them and its address.
"""

from __future__ import annotations

from math import inf

from edgek.api.container import Container
from edgek.api.kinds.pod_state import (
    AWAITS,
    AWAITS_CLIENT,
    CUT_OFF,
    SIGNALLED,
    STOPPED,
    is_evicted,
    is_final,
    is_told_to_stop,
    keeps_containers,
    kept_containers,
)
from edgek.api.pod import Pod
from edgek.api.podspec import vpn_client
from edgek.api.podspec.options import RESTART, restart_rule
from edgek.api.results import recorded_end
from edgek.host.runtime.model import (
    AllocateAddress,
    CheckImage,
    ContainerKind,
    CreateContainer,
    CreateSandbox,
    Disconnect,
    Finish,
    Hook,
    KillSandbox,
    ObservedContainer,
    ObservedPod,
    Phase,
    PlanInputs,
    PodPlan,
    Prepare,
    Release,
    RemoveContainer,
    RemoveSandbox,
    ResetSandbox,
    Retire,
    RunPostStart,
    StartContainer,
    StartSandbox,
    WaitingReason,
)
from edgek.pods.options import vpn
from edgek.pods.plan_builder import PlanBuilder
from edgek.pods.termination import UNWANTED, end, grace_s
from edgek.util.backoff import backoff_s
from edgek.util.classes import evolve, frozen

# After running this long, a container's earlier crashes are forgotten, as in kubelet.
BACKOFF_RESET_S = 600.0
# A deleted pod that a Service selects keeps serving until the dataplane stops routing to it, plus
# LINGER_S for connections that were just accepted. (Kubernetes users write `preStop: sleep` for
# this.) If the routing goes on, it gets SIGTERM after DRAIN_S, because a Service's only endpoint is
# never removed and a table update can fail. That time begins again while the EndpointSlices do not
# show the deletion, as when the host that keeps them has just died. The whole wait is part of the
# grace period, and at most half of it or DRAIN_MAX_S.
# The `_FAR_` values apply while other nodes are reachable. Each updates its own table, often after
# a commit on another host; busy hosts were 160 ms apart and lost requests with LINGER_S.
DRAIN_S, DRAIN_FAR_S = 1.0, 3.0
LINGER_S, LINGER_FAR_S = 0.3, 1.5
DRAIN_MAX_S = 15.0
UNLEASED = "WaitingForLease"  # waiting reason: only the fencing lease is missing
_STARTING = ("ContainerCreating", "PodInitializing")  # waiting reasons of a normal start
_NOT_ITS_OWN = (STOPPED, CUT_OFF, "ContainerStatusUnknown", "StartError")  # reasons of an end
_NOTHING = WaitingReason("", "")


@frozen
class RestartBackoff:
    """The first delay after the immediate first restart, and the longest delay, in seconds."""

    restart_backoff_s: float = 10.0
    restart_backoff_max_s: float = 300.0


def plan(
    pod: Pod, observed: ObservedPod, inputs: PlanInputs, backoff: RestartBackoff | None = None
) -> PodPlan:
    """Return the pod's next actions, why containers are waiting, and when to plan again."""
    draft = PlanBuilder(pod, inputs)
    backoff = backoff or RestartBackoff()
    if inputs.hold_at is not None:
        draft.wakes.append(inputs.hold_at)
    if vpn.must_disconnect(pod, observed, inputs):
        draft.do(Disconnect())
    if inputs.gone or pod.metadata.deletion_timestamp is not None:
        _terminate(draft, pod, observed)
    elif finished(pod, observed):
        _finish(draft, pod, observed)
    elif is_told_to_stop(pod) or Release.target in inputs.busy:
        _stop(draft, pod, observed)
    elif inputs.held:
        _hold(draft, pod, observed)
    elif _has_lost_sandbox(pod, observed):
        _abandon_sandbox(draft, observed, "the pod's infra container exited")
    elif inputs.no_lan and _lacks_process(observed):
        _abandon_sandbox(draft, observed, "a LAN address needs an infra container")
    elif _must_rerun_init(pod, observed):
        _abandon_sandbox(draft, observed, "the host rebooted, so init containers run again")
    elif vpn.has_left(pod, observed):
        _replace_network(draft, pod, observed, backoff)
    elif _is_rebooted(observed) and vpn_client.client_of(pod) and not keeps_containers(pod):
        # A resumed client could pass its health check with what it wrote before.
        _abandon_sandbox(draft, observed, "the host rebooted, so the containers are created again")
    else:
        _run(draft, pod, observed, backoff)
    for container in pod.spec.containers:
        if _stays_ended(pod, container, observed):
            draft.waiting.pop(container.name, None)
    return draft.done()


def restart_delay_s(crashes: int, backoff: RestartBackoff) -> float:
    """Return the delay after `crashes` consecutive exits: 0, 10, 20, 40 s and so on."""
    if crashes <= 1:
        return 0.0
    return backoff_s(crashes - 1, backoff.restart_backoff_s, backoff.restart_backoff_max_s)


def crashes_after(c: ObservedContainer) -> int:
    """Count the consecutive exits up to and including `c`. A long run resets the count, and a stop
    because of a partition or shutdown is not counted. A person's stop resets it too."""
    if c.reason == STOPPED:
        return 0
    before = 0 if c.ran_s >= BACKOFF_RESET_S else c.crashes
    return before if c.reason == CUT_OFF else before + 1


def finished(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether the pod has finished, so that none of its containers may start again."""
    if is_final(pod) or recorded_end(pod):
        return True
    policy = _policy(pod)
    if policy == "Always" or not pod.spec.containers:
        return False
    once = [c for c in pod.spec.init_containers if not c.is_sidecar]
    if policy == "Never" and any(_failed(observed.newest(c.name)) for c in once):
        return True
    return all(_ended_for_good(c, observed.newest(c.name), policy) for c in pod.spec.containers)


def has_ended(pod: Pod, c: ObservedContainer) -> bool:
    """Apply Docker's rule in the restart annotation. It is only for a program's own exit."""
    if c.phase is not Phase.EXITED or c.kind is not ContainerKind.APP:
        return False
    if c.reason == SIGNALLED:
        return True
    rule, _, limit = restart_rule(pod.metadata.annotations, c.name).partition(":")
    if rule == "always" or c.probe_failed or c.reason in _NOT_ITS_OWN:
        return False
    if rule == "unset" and c.exit_code and _is_resumed(c):  # Its peers may not have been there.
        return c.ran_s >= BACKOFF_RESET_S
    return rule in ("no", "unset") or not c.exit_code or c.crashes >= float(limit or inf)


def awaits_its_turn(pod: Pod, c: ObservedContainer | None) -> bool:
    """Return whether dependencies delay the container without a limit: at its first start, and at
    each one if it may not be restarted after failing without them."""
    if c is None or c.reason == STOPPED or not (_is_resumed(c) or c.started_at):
        return True
    rule = restart_rule(pod.metadata.annotations, c.name)
    return c.phase is Phase.CREATED and rule in ("no", "unset")


def _is_resumed(c: ObservedContainer) -> bool:
    """Return whether the attempt is neither the first nor one that a person has started."""
    return c.attempt > 0 and (c.earlier is None or c.earlier.reason != STOPPED)


def should_restart(policy: str, kind: ContainerKind, c: ObservedContainer) -> bool:
    """Apply restartPolicy. Init containers restart only on failure, sidecars always restart, and
    ephemeral containers never do."""
    if kind in (ContainerKind.SIDECAR, ContainerKind.EPHEMERAL):
        return kind is ContainerKind.SIDECAR
    if kind is ContainerKind.INIT:
        return policy != "Never" and not _succeeded(c)
    return policy == "Always" or (policy == "OnFailure" and not _succeeded(c))


# --- a pod that should run -----------------------------------------------------------------


def _run(draft: PlanBuilder, pod: Pod, observed: ObservedPod, backoff: RestartBackoff) -> None:
    inputs = draft.inputs
    if inputs.network and (inputs.incomplete or not inputs.address):
        draft.do(AllocateAddress())
    addressed = bool(inputs.address) or not inputs.network
    if addressed and not inputs.prepared:
        draft.do(Prepare())
    sandbox = observed.sandbox
    if sandbox is None:
        draft.do(CreateSandbox())
    elif not vpn.awaits_new_client(pod, observed) and (
        sandbox.phase is not Phase.RUNNING
        or (inputs.network and inputs.address and not sandbox.attached)
    ):
        draft.do(StartSandbox())
    if _init_containers(draft, pod, observed, backoff):
        for container in pod.spec.containers:
            _container(draft, pod, container, ContainerKind.APP, observed, backoff)
    else:
        for container in pod.spec.containers:
            if container.image is not None and not _running(observed, container.name):
                draft.waiting.setdefault(container.name, WaitingReason("PodInitializing", ""))
    for container in pod.spec.ephemeral_containers:  # these can debug an init container, too
        _container(draft, pod, container, ContainerKind.EPHEMERAL, observed, backoff)


def _init_containers(
    draft: PlanBuilder, pod: Pod, observed: ObservedPod, backoff: RestartBackoff
) -> bool:
    """Plan the init containers, and return whether the app containers may start. If a later
    container exists, the ones before it have completed."""
    sandbox_id = observed.sandbox.id if observed.sandbox else ""
    here = {c.name for c in observed.containers if sandbox_id and c.sandbox == sandbox_id}
    every = (*pod.spec.init_containers, *pod.spec.containers)
    for index, container in enumerate(pod.spec.init_containers):
        later = every[index + 1 :]
        passed = any(c.name in here for c in later)
        newest = observed.newest(container.name) if container.name in here else None
        if container.is_sidecar:
            _container(draft, pod, container, ContainerKind.SIDECAR, observed, backoff)
            passed = passed or _has_started(draft, container, newest)
        elif not passed:
            passed = newest is not None and _is_done(newest, _policy(pod))
            if not passed:
                _container(draft, pod, container, ContainerKind.INIT, observed, backoff)
        if not passed:
            for waits in pod.spec.init_containers[index + 1 :]:
                draft.waiting[waits.name] = WaitingReason("PodInitializing", "")
            return False
    return True


def _is_done(c: ObservedContainer, policy: str) -> bool:
    """Return whether an init container has completed. If it was interrupted and may not be
    restarted, its exit code of 0 is accepted."""
    return c.phase is Phase.EXITED and not c.exit_code and (_succeeded(c) or policy == "Never")


def _has_started(
    draft: PlanBuilder, container: Container, newest: ObservedContainer | None
) -> bool:
    """Return whether a sidecar runs and has passed its postStart hook and startup probe."""
    if newest is None or newest.phase is not Phase.RUNNING or newest.post_start is not Hook.DONE:
        return False
    probe = draft.inputs.probes.get(container.name)
    return container.startup_probe is None if probe is None else probe.started


def _container(
    draft: PlanBuilder,
    pod: Pod,
    container: Container,
    kind: ContainerKind,
    observed: ObservedPod,
    backoff: RestartBackoff,
) -> None:
    name = container.name
    newest = observed.newest(name)
    sandbox = observed.sandbox
    if _stays_ended(pod, container, observed):
        return
    # An attempt in a removed sandbox counts as a restart, but cannot be started or stopped.
    here = newest is not None and sandbox is not None and newest.sandbox == sandbox.id
    if newest is None or not here:
        is_init = kind in (ContainerKind.INIT, ContainerKind.SIDECAR)  # These run in each sandbox.
        if newest and not is_init and not should_restart(_policy(pod), kind, _ended(newest)):
            return
        attempt, crashes = (newest.attempt + 1, _counted(pod, _ended(newest))) if newest else (0, 0)
        _create(draft, container, kind, observed, attempt, crashes)
    elif newest.phase is Phase.CREATED and keeps_containers(pod) and not newest.is_prepared:
        _create(draft, container, kind, observed, newest.attempt + 1, newest.crashes, newest)
    elif newest.phase is Phase.CREATED:
        _start(draft, newest, observed)
    elif newest.phase is Phase.RUNNING:
        _check_running(draft, pod, container, newest, observed)
    elif _is_outdated(container, newest) or should_restart(_policy(pod), kind, newest):
        _restart(draft, container, kind, newest, observed, backoff)


def _create(
    draft: PlanBuilder,
    container: Container,
    kind: ContainerKind,
    observed: ObservedPod,
    attempt: int,
    crashes: int,
    old: ObservedContainer | None = None,
) -> None:
    """`old` is the container of the last attempt, if that was in the present sandbox."""
    inputs, name = draft.inputs, container.name
    image = container.image or ""
    action = CreateContainer(name, kind, attempt, crashes, image)
    if old is not None and name in kept_containers(draft.pod) and not old.removed:
        action = evolve(action, reuse=old.id)
    initializing = kind is ContainerKind.APP and attempt == 0 and _has_init(observed)
    policy = container.image_pull_policy or "IfNotPresent"
    if policy == "Always" and attempt and RESTART in draft.pod.metadata.annotations:
        policy = "IfNotPresent"  # As in Docker, a restart asks no registry.
    check = CheckImage(image, policy)
    draft.waiting[name] = (
        inputs.blocked.get(action.target)
        or inputs.blocked.get(check.target)
        or inputs.blocked.get("prepare")
        or inputs.blocked.get("sandbox")
        or WaitingReason("PodInitializing" if initializing else "ContainerCreating", "")
    )
    if image not in inputs.images:
        draft.do(check)
    elif awaited := vpn.awaited(draft.pod, name, observed, inputs):
        draft.waiting[name] = WaitingReason(AWAITS, awaited)
    elif inputs.prepared and observed.sandbox is not None:
        draft.do(action)


def _start(draft: PlanBuilder, newest: ObservedContainer, observed: ObservedPod) -> None:
    inputs, sandbox = draft.inputs, observed.sandbox
    action = StartContainer(newest.name, newest.id)
    draft.waiting[newest.name] = (
        inputs.blocked.get(action.target)
        or inputs.blocked.get("prepare")
        or inputs.blocked.get("sandbox")
        or WaitingReason("ContainerCreating", "")
    )
    ready = sandbox is not None and sandbox.phase is Phase.RUNNING and inputs.prepared
    if not ready or sandbox is None or (inputs.network and not sandbox.attached):
        return
    if newest.kind is ContainerKind.APP and _is_behind_a_hook(draft, newest.name):
        return
    if inputs.unheard:
        draft.waiting[newest.name] = WaitingReason(CUT_OFF, inputs.unheard)
    elif inputs.unleased:
        draft.waiting[newest.name] = WaitingReason(UNLEASED, inputs.unleased)
    elif inputs.no_port:
        draft.waiting[newest.name] = WaitingReason("WaitingForPort", inputs.no_port)
    elif inputs.no_lan:
        draft.waiting[newest.name] = WaitingReason("WaitingForLanAddress", inputs.no_lan)
    elif newest.name in inputs.unmet and awaits_its_turn(draft.pod, newest):
        draft.waiting[newest.name] = WaitingReason(AWAITS, inputs.unmet[newest.name])
    elif inputs.awaits_client:
        draft.waiting[newest.name] = WaitingReason(AWAITS_CLIENT, "it starts when it is attached")
    elif newest.name in inputs.resumes_after:
        draft.waiting[newest.name] = WaitingReason(AWAITS, inputs.resumes_after[newest.name])
    elif awaited := vpn.awaited(draft.pod, newest.name, observed, inputs):
        draft.waiting[newest.name] = WaitingReason(AWAITS, awaited)
    else:
        draft.do(action)


def _is_behind_a_hook(draft: PlanBuilder, name: str) -> bool:
    """Return whether an earlier app container with a postStart hook is still starting. Users rely
    on this to start a proxy first. A container that fails or backs off delays no others."""
    for before in draft.pod.spec.containers:
        if before.name == name:
            return False
        starting = draft.waiting.get(before.name, _NOTHING).reason in _STARTING
        if starting and before.lifecycle is not None and before.lifecycle.post_start is not None:
            return True
    return False


def _check_running(
    draft: PlanBuilder,
    pod: Pod,
    container: Container,
    newest: ObservedContainer,
    observed: ObservedPod,
) -> None:
    """Stop a running container if its image or a device changed, or its hook or a probe failed."""
    inputs = draft.inputs
    probe = inputs.probes.get(newest.name)
    grace = probe.grace_s if probe is not None and probe.grace_s is not None else grace_s(pod)
    if newest.id in inputs.stopping:
        end(draft, newest, inputs.stopping[newest.id].reason, grace, 0.0)
    elif newest.name in inputs.stale:
        end(draft, newest, CUT_OFF, grace_s(pod), 0.0)
    elif _is_outdated(container, newest) and newest.kind is not ContainerKind.INIT:
        end(draft, newest, "its image was changed", grace_s(pod), 0.0)
    elif newest.post_start is Hook.FAILED:
        end(draft, newest, "its postStart hook failed", grace_s(pod), 0.0)
    elif newest.post_start is Hook.DUE:
        draft.waiting[newest.name] = WaitingReason("ContainerCreating", "")
        draft.do(RunPostStart(newest.name, newest.id))
    elif probe is not None and probe.failed:
        end(draft, newest, probe.failed, grace, 0.0)
    else:
        _remove_old_attempts(draft, newest, observed)


def _restart(
    draft: PlanBuilder,
    container: Container,
    kind: ContainerKind,
    newest: ObservedContainer,
    observed: ObservedPod,
    backoff: RestartBackoff,
) -> None:
    if _backs_off(draft, container, newest, backoff):
        _remove_old_attempts(draft, newest, observed)
    else:
        crashes = 0 if _is_outdated(container, newest) else _counted(draft.pod, newest)
        _create(draft, container, kind, observed, newest.attempt + 1, crashes, newest)


def _backs_off(
    draft: PlanBuilder, container: Container, newest: ObservedContainer, backoff: RestartBackoff
) -> bool:
    """Return whether the restart of an exited container is not due yet, and if so plan the wait."""
    crashes = 0 if _is_outdated(container, newest) else crashes_after(newest)
    delay = restart_delay_s(crashes, backoff)
    if newest.since + delay <= draft.inputs.now:
        return False
    draft.waiting[container.name] = WaitingReason(
        "CrashLoopBackOff", f"back-off {delay:.0f}s restarting failed container"
    )
    draft.wakes.append(newest.since + delay)
    return True


def _replace_network(
    draft: PlanBuilder, pod: Pod, observed: ObservedPod, backoff: RestartBackoff
) -> None:
    """Stop the containers behind a VPN client that has ended. When its restart is due, end the
    sandbox, so that the next plan makes a new network."""
    client, *others = pod.spec.containers
    alive = _end_all(draft, pod, observed, grace_s(pod), 0.0, CUT_OFF)
    for other in (other for other in others if not _running(observed, other.name)):
        awaited = vpn.awaited(pod, other.name, observed, draft.inputs)
        draft.waiting[other.name] = WaitingReason(AWAITS, awaited)
    newest = observed.newest(client.name)
    if newest is None or newest.phase is not Phase.EXITED or _stays_ended(pod, client, observed):
        return
    if _backs_off(draft, client, newest, backoff):
        return
    draft.waiting[client.name] = WaitingReason("ContainerCreating", "it gets a new network")
    if not alive and not draft.is_busy("container "):
        draft.do(ResetSandbox() if keeps_containers(pod) else RemoveSandbox())


def _remove_old_attempts(
    draft: PlanBuilder, newest: ObservedContainer, observed: ObservedPod
) -> None:
    """Remove all but the last two attempts (`logs --previous` needs one). This is only called when
    nothing is urgent, because a removal takes Podman as long as a creation."""
    for old in observed.containers:
        if old.name == newest.name and old.attempt < newest.attempt - 1 and not old.removed:
            draft.do(RemoveContainer(old.name, old.id))


# --- a pod that must not run for now ---------------------------------------------------------


def _hold(draft: PlanBuilder, pod: Pod, observed: ObservedPod) -> None:
    """Stop the containers within their grace period, but keep the pod to resume it later."""
    _end_all(draft, pod, observed, grace_s(pod), 0.0, CUT_OFF)
    reason = draft.inputs.held_reason or CUT_OFF
    for container in (*pod.spec.init_containers, *pod.spec.containers):
        draft.waiting[container.name] = WaitingReason(reason, draft.inputs.held)


def _stop(draft: PlanBuilder, pod: Pod, observed: ObservedPod) -> None:
    """End the containers as for a deletion, and then release what the pod holds."""
    alive = _end_all(draft, pod, observed, grace_s(pod), 0.0, STOPPED)
    if not (alive or draft.is_busy("container ", "sandbox", "prepare") or draft.inputs.released):
        draft.do(Release())


# --- a pod that should end -----------------------------------------------------------------


def _terminate(draft: PlanBuilder, pod: Pod, observed: ObservedPod) -> None:
    inputs = draft.inputs
    grace = 0.0 if inputs.gone else grace_s(pod)
    began = inputs.deleting_since if inputs.deleting_since is not None else inputs.now
    signal_at = began if inputs.gone or not inputs.serving else drained_at(inputs, began, grace)
    alive = _end_all(draft, pod, observed, grace, signal_at)
    if alive or draft.is_busy("container ", "sandbox"):
        return  # a call in progress may still start something; plan again after it
    if observed.sandbox is not None:
        draft.do(RemoveSandbox())
    elif not inputs.has_unsent:
        draft.do(Finish())


def _end_all(
    draft: PlanBuilder,
    pod: Pod,
    observed: ObservedPod,
    grace: float,
    not_before: float,
    reason: str = UNWANTED,
) -> bool:
    """Stop the app containers, then the sidecars in reverse order. Return whether any runs."""
    order = {c.name: n for n, c in enumerate(pod.spec.init_containers)}
    running = [c for c in observed.containers if c.phase is Phase.RUNNING]
    last = len(order)
    turn = max((order.get(c.name, last) for c in running), default=last)
    for c in running:
        its_turn = order.get(c.name, last) == turn
        end(draft, c, reason, grace, not_before if its_turn else inf)
    return bool(running)


def drained_at(inputs: PlanInputs, began: float, grace: float) -> float:
    """Return the monotonic time at which a deleted pod no longer has to serve."""
    if inputs.out_since is not None:
        due = inputs.out_since + (LINGER_FAR_S if inputs.shared else LINGER_S)
    else:
        since = began if inputs.listed_at is None else inputs.listed_at
        due = since + (DRAIN_FAR_S if inputs.shared else DRAIN_S)
    return min(due, began + min(DRAIN_MAX_S, grace / 2))


def _finish(draft: PlanBuilder, pod: Pod, observed: ObservedPod) -> None:
    """Stop a finished pod's sandbox. Its containers are kept, unless the node has too many of
    them (`finished.py`), or the pod was evicted and the node needs the space."""
    evicted = is_evicted(pod)
    alive = _end_all(draft, pod, observed, grace_s(pod), 0.0)  # only sidecars can still run
    sandbox = observed.sandbox
    if evicted and sandbox is not None:  # This comes first, because it needs no room on the disk.
        if not alive and not draft.is_busy("container ", "sandbox"):
            draft.do(RemoveSandbox())
    elif draft.inputs.retires:
        if not alive and not draft.is_busy("container ", "sandbox", "prepare"):
            draft.do(Retire())
    elif sandbox is not None and sandbox.phase is Phase.RUNNING and not alive:
        draft.do(KillSandbox())


def _has_lost_sandbox(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether the sandbox has exited, and cannot be started again as things are."""
    sandbox = observed.sandbox
    if sandbox is None or sandbox.phase is not Phase.EXITED:
        return False
    runs = any(c.phase is Phase.RUNNING for c in observed.containers)
    return runs or not keeps_containers(pod)


def _must_rerun_init(pod: Pod, observed: ObservedPod) -> bool:
    """Return whether init containers must run again after a reboot, because their results in memory
    are lost. Other pods restart their existing containers, which is faster and needs no registry.
    """
    once = any(not c.is_sidecar for c in pod.spec.init_containers)
    return _is_rebooted(observed) and once and _policy(pod) != "Never"


def _lacks_process(observed: ObservedPod) -> bool:
    """Return whether the sandbox is running as a light one, without any container."""
    sandbox = observed.sandbox
    if sandbox is None or sandbox.phase is not Phase.RUNNING or sandbox.pid:
        return False
    return all(c.phase is not Phase.RUNNING for c in observed.containers)


def _is_rebooted(observed: ObservedPod) -> bool:
    """Return whether the sandbox ran before a reboot, and has not been started since."""
    sandbox = observed.sandbox
    return sandbox is not None and sandbox.before_reboot and sandbox.phase is Phase.CREATED


def _abandon_sandbox(draft: PlanBuilder, observed: ObservedPod, reason: str) -> None:
    """Kill the containers and remove the sandbox, so that the next plan creates a new one. A pod
    that keeps its containers only gets here until they have ended, unless its sandbox is broken."""
    alive = False
    for c in observed.containers:
        if c.phase is Phase.RUNNING:
            alive = True
            end(draft, c, reason, 0.0, 0.0)
        draft.waiting.setdefault(c.name, WaitingReason("ContainerCreating", reason))
    if not alive and not draft.is_busy("container "):
        draft.do(RemoveSandbox())


# --- helpers --- ---------------------------------------------------------------------------


def _policy(pod: Pod) -> str:
    return pod.spec.restart_policy or "Always"


def _stays_ended(pod: Pod, container: Container, observed: ObservedPod) -> bool:
    c = observed.newest(container.name)
    return c is not None and has_ended(pod, c) and not _is_outdated(container, c)


def _counted(pod: Pod, c: ObservedContainer) -> int:
    """As `crashes_after`, but a limit on restarts also counts the failures after long runs."""
    is_limited = ":" in restart_rule(pod.metadata.annotations, c.name)
    return crashes_after(evolve(c, ran_s=0.0) if is_limited else c)


def _running(observed: ObservedPod, name: str) -> bool:
    newest = observed.newest(name)
    return newest is not None and newest.phase is Phase.RUNNING


def _has_init(observed: ObservedPod) -> bool:
    return any(c.kind is ContainerKind.INIT for c in observed.containers)


def _ended(c: ObservedContainer) -> ObservedContainer:
    """Treat an attempt whose sandbox is gone as exited. It counts as a crash unless the host
    rebooted."""
    if c.phase is Phase.EXITED:
        return c
    before_reboot = c.phase is Phase.CREATED and c.started_at > 0
    reason = CUT_OFF if before_reboot else "ContainerStatusUnknown"
    return evolve(c, phase=Phase.EXITED, exit_code=137, reason=reason)


def _failed(c: ObservedContainer | None) -> bool:
    return c is not None and c.phase is Phase.EXITED and c.exit_code != 0


def _is_outdated(container: Container, c: ObservedContainer) -> bool:
    """Return whether the container was created from another image than the spec now has."""
    return c.image not in ("", container.image)


def _ended_for_good(container: Container, c: ObservedContainer | None, policy: str) -> bool:
    if c is None or c.phase is not Phase.EXITED or _is_outdated(container, c):
        return False
    return policy == "Never" or _succeeded(c)


def _succeeded(c: ObservedContainer) -> bool:
    """Exit code 0 is not success if a probe, a partition or a shutdown stopped the container."""
    return c.exit_code == 0 and not c.probe_failed and c.reason != CUT_OFF
