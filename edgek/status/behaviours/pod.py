"""How the state of a pod is judged."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api import parsed_texts, results
from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import (
    DEVICES_ATTACHED,
    DEVICES_CURRENT,
    FOLDERS_WRITABLE,
    PORTS_FREE,
    PORTS_OPEN,
    PROBE_NOT_RUN,
    PROBE_REJECTED,
    PROBES_PASSING,
    VOLUMES_KEPT,
)
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS
from edgek.api.meta import Condition, ObjectKey, get_condition
from edgek.api.pod import (
    DEVICES_ACCESSIBLE,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
    PodTemplateSpec,
)
from edgek.api.podspec.hooks import POST_START_ERROR
from edgek.api.podspec.options import HEALTHCHECK, RESTART
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, sudo_edgek
from edgek.api.stored.group_record import REVERTING, SWITCHING
from edgek.api.stored.update_record import group_of
from edgek.cluster.cache.history import CYCLES, Finding
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.folders import is_removed
from edgek.controllers.findings import CRASHES, NOT_A_CRASH, top_workload, unready_since
from edgek.controllers.policies import away_message, cut_off_message
from edgek.controllers.scheduler.needs import lacking
from edgek.controllers.scheduler.priority import SCHEDULED, runs_to_end
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Verdict,
    named,
    oscillating,
    seconds_since,
)
from edgek.controllers.start_errors import (
    INPUTS_FETCHING,
    MESSAGE_CHARS_MAX,
    NO_IMAGE,
    cause_of,
    last_exit,
    waits_for_a_person,
)
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.pod_why import priority_warnings, why_lines
from edgek.status.explain import owners, remedies
from edgek.status.explain.dry_run import PodSet, pod_set
from edgek.status.explain.remedies import GRACE_S
from edgek.status.printers import describe_pods
from edgek.status.printers.pod_summary import pod_ready, pod_restarts, pod_status
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at
from edgek.util.humanize import abridged, counted

# A container is in a crash loop from this exit on, which is when its restarts begin to back off.
EXITS_SUSPECT = 2
STOP_CODES = (0, 137, 143)  # A container that is stopped from outside ends with one of these.
RESTART_QUIET_S = 600.0  # The loop is over once the container has run for this long.
EARLY_QUIET_S = 20.0  # Before its third crash, this or twice its last run is enough.
STATUS_LAG_S = 5.0  # A container's start can be this much older than the status that reports it.
# Waiting reasons that retrying alone does not fix.
STUCK_WAITING = frozenset(
    (
        "CrashLoopBackOff",
        "ImagePullBackOff",
        "ErrImagePull",
        "ErrImageNeverPull",
        "InvalidImageName",
        "CreateContainerConfigError",
        "CreateContainerError",
        "RunContainerError",
        "ContainerCannotRun",
        podstate.NO_POINT,
        podstate.OVERTAKEN,
        podstate.IMAGE_UNDONE,
    )
)
# Waiting reasons whose cause may be a folder or a device that the container cannot use.
OWN_FAILURES = ("CrashLoopBackOff", "CreateContainerError", "RunContainerError", POST_START_ERROR)


def _dry_run(pod: Pod, snapshot: Snapshot) -> PodSet:
    stored = snapshot.find(pod.key)
    active = [stored] if isinstance(stored, Pod) and podstate.is_active(stored) else []
    return pod_set(pod, PodTemplateSpec(metadata=pod.metadata, spec=pod.spec), None, active, (), 1)


def _settled(pod: Pod, snapshot: Snapshot, now: float) -> Verdict:
    """Return the pod's verdict. A one-off is always Settled, since only its client is concerned.
    It has a remedy if it cannot start without a person."""
    verdict = _with_grants(pod, snapshot, now)
    if not podstate.is_one_off(pod):
        return verdict
    is_stuck = verdict.state == UNSETTLED and not podstate.is_terminal(pod)
    remedy = verdict.steps or "see `edgek status`"
    return Verdict(SETTLED, verdict.reason, verdict.since_s, remedy=remedy if is_stuck else "")


def _with_grants(pod: Pod, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict, with the command for what the pod's host has not granted."""
    verdict, lack = _verdict(pod, snapshot, now), lacking(pod, snapshot)
    conditions = pod.status.conditions
    if late := get_condition(conditions, DEVICES_CURRENT):
        again = f"if it needs that, run: {command('delete', pod.key)}"
        step = Step("run:", remedies.restart(pod, snapshot), condition="if it needs that")
        stale = Caution(late.message or "", again, steps=step)
        verdict = evolve(verdict, warnings=(*verdict.warnings, stale))
    if not podstate.is_terminal(pod) and (lost := get_condition(conditions, VOLUMES_KEPT)):
        unkept = Caution(lost.message or "", "if the data need not last, list the path under tmpfs")
        verdict = evolve(verdict, warnings=(*verdict.warnings, unkept))
    if lack is None or podstate.is_deleting(pod) or _out_of_reach(pod, snapshot, now):
        return verdict
    if lack.required and not podstate.is_terminal(pod):
        lacks = f"its host lacks {lack.what}"
        if verdict.state == SETTLED:
            text = f"it could not start again, because its node lacks {lack.what}"
            told = owners.told(pod, snapshot, f" could not start again, because {lacks}")
            caution = Caution(text, lack.remedy, steps=lack.step(), told=told)
            return evolve(verdict, warnings=(*verdict.warnings, caution))
        told = owners.told(pod, snapshot, f" cannot start: {lacks}", owners.IS_DOWN)
        if not pod.spec.node_name and verdict.state == UNSETTLED:
            claims_ = tuple(key for key in verdict.causes if key.kind != Node.KIND)
            return evolve(verdict, remedy=lack.step(), told=told, causes=claims_)
        if any(container.state.waiting for container in podstate.container_statuses(pod)):
            reason = f"{verdict.reason}; its node lacks {lack.what}"
            return Verdict(UNSETTLED, reason, verdict.since_s, remedy=lack.step(), told=told)
    is_known = any(get_condition(conditions, it) for it in (DEVICES_ACCESSIBLE, FOLDERS_WRITABLE))
    if verdict.state != UNSETTLED or not pod.spec.node_name or is_known:
        return verdict
    return evolve(verdict, remedy=(lack.step(f"it may need {lack.what}"), *verdict.steps))


def _verdict(pod: Pod, snapshot: Snapshot, now: float) -> Verdict:
    ref = pod.metadata.controller_ref()
    if podstate.is_terminal(pod) and ref is not None and ref.kind == Job.KIND:
        ended_s = max(0.0, now - podstate.ended_at(pod))
        outcome = "completed" if pod.status.phase == podstate.SUCCEEDED else "failed"
        return Verdict(SETTLED, f"{outcome}; its Job has the result", ended_s)
    if podstate.is_stopped(pod):
        return Verdict(SETTLED, "stopped", max(0.0, now - podstate.ended_at(pod)))
    if not pod.spec.node_name:
        return _unbound(pod, snapshot, now)
    if out_of_reach := _out_of_reach(pod, snapshot, now):
        return out_of_reach
    ended_s = max(0.0, now - podstate.ended_at(pod)) if podstate.is_terminal(pod) else 0.0
    if podstate.is_waking(pod):
        return Verdict(SETTLING, "starting", 0.0)
    if pod.status.phase == podstate.SUCCEEDED:
        return Verdict(SETTLED, "completed", ended_s)
    if copy := results.pending_copy(pod):
        from edgek.status.explain.results import verdict as of_copy

        return of_copy(pod, copy, now)
    detached = get_condition(pod.status.conditions, DEVICES_ATTACHED)
    if lacks := detached or _of_present_run(pod, DEVICES_ACCESSIBLE):
        from edgek.controllers.nodes.device_moves import remedy

        since_s = seconds_since(lacks.last_transition_time, now)
        step = remedy(pod, lacks, remedies.restart(pod, snapshot), snapshot)
        return Verdict(UNSETTLED, lacks.message or "", since_s, remedy=step)
    if pod.status.phase == podstate.FAILED:
        return evolve(_failed(pod, snapshot), since_s=ended_s)
    if taken := get_condition(pod.status.conditions, PORTS_FREE):
        reason, hint = parsed_texts.split_hint(taken.message or "")
        since_s = seconds_since(taken.last_transition_time, now)
        told = owners.told(pod, snapshot, f": {reason}", owners.IS_DOWN)
        other = remedies.change("publish another port", pod, snapshot)
        steps = (other, Step(hint)) if told else hint
        return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=reason)
    closed = _of_present_run(pod, FOLDERS_WRITABLE)
    if closed is not None and not podstate.is_deleting(pod):
        reason, hint = parsed_texts.split_hint(closed.message or "")
        since_s = seconds_since(closed.last_transition_time, now)
        restart = Step(f"{hint}:", remedies.restart(pod, snapshot))
        return Verdict(UNSETTLED, reason, since_s, remedy=restart, causes=_removed(pod, snapshot))
    if (on_lan := get_condition(pod.status.conditions, LAN_ADDRESS)) and on_lan.status == "False":
        from edgek.status.behaviours import lan

        return lan.lacking(pod, on_lan, snapshot, now)
    verdict = _share_away(pod, snapshot) or _active(pod, snapshot, now)
    if verdict.state != SETTLED and snapshot.presence.away:
        from edgek.status.explain.volumes import failovers

        if gated := failovers.of_gated(pod, verdict, snapshot):
            return gated
        if verdict.state == UNSETTLED:
            return failovers.of_dependent(pod, verdict, snapshot)
    return verdict


def _of_present_run(pod: Pod, type_: str) -> Condition | None:
    """Return a condition on what containers cannot use, unless all of those are between two runs.

    Their host looks again only as it starts one, so until then it tells of the run before."""
    found = get_condition(pod.status.conditions, type_)
    if found is None or not found.facts:
        return found
    between = {c.name for c in podstate.container_statuses(pod) if _is_between_runs(c)}
    return None if between.issuperset(found.facts) else found


def _is_between_runs(container: ContainerStatus) -> bool:
    """Return whether the container is yet to start, and not because of a failure of its own."""
    if waiting := container.state.waiting:
        return waiting.reason not in OWN_FAILURES
    ended = container.state.terminated
    return ended is not None and ended.reason in NOT_A_CRASH


def _failed(pod: Pod, snapshot: Snapshot) -> Verdict:
    if pod.status.reason == "NodePorts" and (in_use := remedies.taken_port(pod, snapshot)):
        return in_use
    why = ": ".join(filter(None, (pod.status.reason, pod.status.message))) or _last_exits(pod)
    told = owners.told(pod, snapshot, " has failed", owners.IS_DOWN, why)
    step = remedies.of_failure(pod, snapshot)
    return Verdict(UNSETTLED, f"failed: {why}", remedy=step, told=told)


def _removed(pod: Pod, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    """Return the pod's claims whose folder is gone. A restart does not help before that is back."""
    used = (snapshot.get(PersistentVolumeClaim, pod.key.namespace, n) for n in pod.claim_names())
    return tuple(claim.key for claim in used if claim and is_removed(claim, snapshot))


def _share_away(pod: Pod, snapshot: Snapshot) -> Verdict | None:
    if not any(volume.nfs or volume.host_path for volume in pod.spec.volumes):
        return None  # A verdict that reads the Node is judged again at each of its changes.
    node = snapshot.get(Node, "", pod.spec.node_name or "")
    if node is None or not node.status.share_problems:
        return None
    from edgek.api import share

    used = (share.name_at(share.path_of(v, node.grants(share.TYPE))) for v in pod.spec.volumes)
    for name in (name for name in used if name in node.status.share_problems):
        reason = f"node {node.key.name} cannot use the share {name}"
        told = owners.told(pod, snapshot, f" cannot use the share {name} on host {node.key.name}")
        problem = node.status.share_problems[name]
        return Verdict(UNSETTLED, reason, remedy=problem, told=told, topic=reason)
    return None


def _out_of_reach(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    if (away := away_since(pod, snapshot.presence)) is not None:
        node = ObjectKey(Node.KIND, "", pod.spec.node_name or "")
        message, since_s = away_message(pod, snapshot, now) or "", max(0.0, now - away.since)
        steps = remedies.of_absence(node.name, snapshot)
        return Verdict(UNSETTLED, message, since_s, remedy=steps, causes=(node,))
    stopped, cut_off = cut_off_message(pod, snapshot, now), snapshot.presence.cut_off
    if stopped is None or cut_off is None:
        return None
    others = tuple(ObjectKey(Node.KIND, "", name) for name in sorted(snapshot.presence.away))
    remedy = "connect this host to the others again"
    return Verdict(UNSETTLED, stopped, max(0.0, now - cut_off.since), remedy=remedy, causes=others)


def _active(pod: Pod, snapshot: Snapshot, now: float) -> Verdict:
    if not pod.metadata.annotations.keys().isdisjoint((RESTART, HEALTHCHECK)):
        from edgek.status.explain import services

        if found := services.verdict(pod, snapshot, now):
            return found
    condition = podstate.ready_condition(pod)
    moved = condition.last_transition_time if condition is not None else None
    since_s = seconds_since(moved or pod.metadata.creation_timestamp, now)
    crashes = list(_crash_loops(pod, snapshot, now))
    loops = tuple(finding for _, finding in crashes)
    for container in podstate.container_statuses(pod):
        if (waiting := container.state.waiting) is None:
            continue
        if cause_of(waiting) == INPUTS_FETCHING:  # It may take any time, and fails if it stalls.
            return Verdict(SETTLING, waiting.message or "", since_s)
        lacks = waits_for_a_person(waiting)
        if waiting.reason in STUCK_WAITING or (lacks and since_s >= GRACE_S):
            verdict = remedies.waiting(pod, container, snapshot)
            return evolve(verdict, reason=_stuck(container), since_s=since_s, findings=loops)
        if lacks:
            left_s = GRACE_S - since_s
            return Verdict(SETTLING, _waiting_reason(container), since_s, changes_in_s=left_s)
    if loops:
        return evolve(oscillating(loops, now), told=owners.of_exit(pod, crashes[0][0], snapshot))
    if unchecked := _unchecked(pod, snapshot, now):
        return unchecked
    if podstate.is_ready(pod):
        has_rules = pod.spec.node_selector or pod.spec.affinity
        is_bare = pod.metadata.controller_ref() is None  # A workload judges its pods together.
        if has_rules and is_bare:
            from edgek.controllers.workloads.placement_rules import broken_affinity

            if breach := broken_affinity((pod,), snapshot):
                return Verdict(UNSETTLED, breach.reason, remedy=breach.remedy)
        ready = Verdict(
            SETTLED, "running and ready", since_s, warnings=priority_warnings(pod, snapshot)
        )
        if get_condition(pod.status.conditions, PORTS_OPEN):
            from edgek.status.behaviours import published

            return published.judged(pod, ready)
        return ready
    return _unready(pod, since_s, snapshot, now)


def _unchecked(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict of a pod whose probe edgek cannot run, so that its health is unknown."""
    probes = get_condition(pod.status.conditions, PROBES_PASSING)
    if probes is None or probes.reason != PROBE_NOT_RUN:
        return None
    host = pod.spec.node_name or ""
    # The doctor comes first: a container whose OCI runtime is gone would not start again.
    doctor = Step("run", sudo_edgek("doctor"), host=host)
    restart = Step(
        "restart it with", remedies.restart(pod, snapshot), condition="if that finds nothing"
    )
    return Verdict(
        UNSETTLED,
        f"its health is not checked: {probes.message}",
        seconds_since(probes.last_transition_time, now),
        remedy=(doctor, restart),
    )


def _unready(pod: Pod, since_s: float, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict of a pod that is not ready, although no container is stuck or crashes."""
    probes = get_condition(pod.status.conditions, PROBES_PASSING)
    answer = f": {probes.message}" if probes is not None else ""
    reason = _not_ready(pod, podstate.ready_condition(pod)) + answer
    waits = (c.state.waiting.message for c in podstate.container_statuses(pod) if c.state.waiting)
    said = (probes and probes.message) or next(filter(None, waits), "")
    told = owners.told(pod, snapshot, " is not ready", log=said)
    if failing := _no_longer_ready(pod, since_s, now):
        reason = f"{named('container', failing)} stopped passing the readiness probe{answer}"
        if since_s < GRACE_S:
            return Verdict(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s)
        remedy = remedies.of_unready(pod, snapshot)
        return Verdict(UNSETTLED, reason, since_s, remedy=remedy, told=told)
    if probes is not None and probes.reason == PROBE_REJECTED:
        slow = Step("add a startupProbe", condition="if it only starts slowly")
        steps = (*remedies.of_unready(pod, snapshot), slow)
        return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told)
    if start := remedies.of_stopped_dependency(pod, snapshot):
        if since_s < GRACE_S:
            return Verdict(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s)
        return Verdict(UNSETTLED, reason, since_s, remedy=start, told=told)
    if (first := unready_since(pod, snapshot)) < podstate.created_at(pod):
        since_s = max(since_s, now - first)
        group = group_of(top_workload(pod, snapshot))  # Its update replaces pods that never ran.
        if not (group and group.is_led):
            reason += "; the pods that it replaces were not ready either"
    if since_s <= PATIENCE_S:
        return Verdict(SETTLING, reason, since_s)
    causes = remedies.unmountable(pod, snapshot)
    if podstate.is_one_off(pod) and not causes:  # Its client waits for a pull of any length.
        return Verdict(SETTLING, reason, since_s)
    remedy = remedies.of_unready(pod, snapshot)
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy, told=told, causes=causes)


def _no_longer_ready(pod: Pod, unready_s: float, now: float) -> list[str]:
    """Name the unready containers, if the pod was ready after the last of its containers began.

    Such a pod needs none of the patience that a slow start gets.
    """
    statuses = pod.status.container_statuses
    for container in statuses:
        running = container.state.running
        if running is None or seconds_since(running.started_at, now) < unready_s + STATUS_LAG_S:
            return []
    return [container.name for container in statuses if container.started and not container.ready]


def _unbound(pod: Pod, snapshot: Snapshot, now: float) -> Verdict:
    condition = get_condition(pod.status.conditions, SCHEDULED)
    group = group_of(top_workload(pod, snapshot))
    if group and group.phase in (SWITCHING, REVERTING):  # Its predecessor may still have its ports.
        return Verdict(SETTLING, "its group is being updated")
    if runs_to_end(pod) or (condition is not None and snapshot.has(Job)):
        from edgek.status.explain import queued

        if waits := queued.verdict(pod, snapshot, now):
            return waits
    if condition is not None and condition.status == "False":
        return evolve(
            remedies.unschedulable(pod, condition, snapshot),
            since_s=seconds_since(condition.last_transition_time, now),
        )
    return Verdict(
        SETTLING, "waiting for a node", seconds_since(pod.metadata.creation_timestamp, now)
    )


def _stuck(container: ContainerStatus) -> str:
    if not container.restart_count:
        return _waiting_reason(container)
    restarts = counted(container.restart_count, "restart")
    return f"{_waiting_reason(container)}: {restarts}, {last_exit(container)}"


def _waiting_reason(container: ContainerStatus) -> str:
    waiting = container.state.waiting or ContainerStateWaiting()
    message = waiting.message or ""
    if waiting.reason in NO_IMAGE:  # The hint is in the remedy.
        message = parsed_texts.split_hint(message)[0]
    detail = f": {abridged(message, MESSAGE_CHARS_MAX)}" if message else ""
    return f"container {container.name} is in {waiting.reason or 'waiting'}{detail}"


def _crash_loops(
    pod: Pod, snapshot: Snapshot, now: float
) -> Iterator[tuple[ContainerStatus, Finding]]:
    """Find the containers whose last run began with a restart and soon ended.

    The status says enough, so an agent that has just started finds them too.
    """
    for container in podstate.container_statuses(pod):
        state, restarts = container.state, container.restart_count
        ended = state.terminated or container.last_state.terminated
        if ended is None or ended.reason in NOT_A_CRASH or _is_done(container, pod):
            continue
        if ended.started_at and not ended.finished_at:  # Its host lost power.
            continue
        exits = restarts + podstate.has_exited(container)
        ended_s = seconds_since(ended.finished_at, now)
        ran_s = seconds_since(ended.started_at, now) - ended_s if ended.started_at else 0.0
        if exits < EXITS_SUSPECT or ran_s >= RESTART_QUIET_S:
            continue
        quiet_s = RESTART_QUIET_S
        crashes = snapshot.history.of(pod.key).series.get(CRASHES)
        was_stopped = ended.exit_code in STOP_CODES and ended.reason != "OOMKilled"
        is_unproven = exits < CYCLES and (crashes is None or crashes.count < EXITS_SUSPECT)
        if container.ready and was_stopped and is_unproven:  # as after a reinstallation
            continue
        if crashes is None or not crashes.oscillates:  # It may only have waited for a service.
            quiet_s = min(max(2 * ran_s, EARLY_QUIET_S), RESTART_QUIET_S)
        up_s = seconds_since(state.running.started_at, now) if state.running else 0.0
        if up_s >= quiet_s or now - ended_s < snapshot.history.of(pod.key).dismissed_at:
            continue
        remedy = remedies.of_exit(pod, container, snapshot)
        # The first of two exits may have been a reboot's.
        how = "keeps crashing" if exits >= CYCLES else "exited soon after a restart"
        title = wording.container_title(pod, container.name, snapshot)
        what = f"{title} {how}, {last_exit(container)}: counting any reboots, it restarted"
        since = podstate.created_at(pod)
        until = now + quiet_s - up_s
        yield container, Finding("CrashLoop", what, restarts, since, until, quiet_s, remedy)


def _is_done(container: ContainerStatus, pod: Pod) -> bool:
    """Return whether the container has succeeded and will not run again."""
    ended = container.state.terminated
    once = container.ready or pod.spec.restart_policy in ("OnFailure", "Never")
    once = once or podstate.has_ended(pod, container)
    return ended is not None and not ended.exit_code and once


def _last_exits(pod: Pod) -> str:
    ended = [c for c in podstate.container_statuses(pod) if c.state.terminated is not None]
    return ", ".join(f"{c.name} {last_exit(c)}" for c in ended) or "no reason given"


def _not_ready(pod: Pod, condition: Condition | None) -> str:
    starting = [c for c in podstate.container_statuses(pod) if c.state.waiting is not None]
    if starting:
        return _initializing(pod, starting[0]) or _waiting_reason(starting[0])
    unready = [c.name for c in pod.status.container_statuses if not c.ready]
    if unready:
        return f"waiting for {named('container', unready)} to become ready"
    if condition is not None and condition.message:
        return condition.message
    return f"waiting for node {pod.spec.node_name} to start it"


def _initializing(pod: Pod, first: ContainerStatus) -> str | None:
    """Name the running init container, if the first waiting container only waits for its turn."""
    waiting = first.state.waiting or ContainerStateWaiting()
    if waiting.reason != "PodInitializing" or waiting.message:
        return None
    sidecars = {spec.name for spec in pod.spec.init_containers if spec.is_sidecar}
    for container in pod.status.init_container_statuses:
        if container.state.running is not None and container.name not in sidecars:
            return f"waiting for init container {container.name} to finish"
    return None


POD = Behaviour(
    kind=Pod,
    settled=_settled,
    why=why_lines,
    describe=lambda page, doc, _, now: describe_pods.pod(page, doc, now),
    dry_run=_dry_run,
    columns=(
        NAME,
        Column("Ready", lambda d, _: pod_ready(d)),
        Column("Status", lambda d, _: pod_status(d)),
        Column("Restarts", pod_restarts),
        AGE,
        Column("IP", at("status", "podIP"), priority=1),
        Column("Node", at("spec", "nodeName"), priority=1),
        Column("Nominated Node", at("status", "nominatedNodeName"), priority=1),
        Column("Readiness Gates", lambda _d, _n: NONE, priority=1),
    ),
)
