"""How the state of a pod is judged and explained."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice

from attrs import evolve

from edgek.api import released_texts, results
from edgek.api.advice import command, namespace_flag
from edgek.api.container import Container
from edgek.api.core import Node
from edgek.api.grant import HOST_NETWORK, host_command
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.node import MULTICAST_COPIED
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import (
    CONFIG_CURRENT,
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
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS, SETTINGS
from edgek.api.meta import Condition, ObjectKey, get_condition
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import (
    DEVICES_ACCESSIBLE,
    LIMITS_ENFORCED,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
    PodTemplateSpec,
)
from edgek.api.podspec.devices import views_of_dev
from edgek.api.podspec.options import HEALTHCHECK, RESTART
from edgek.api.selectors import matches
from edgek.api.steps import Step, remedy_of, sudo_edgek
from edgek.api.stored.group_record import REVERTING, SWITCHING
from edgek.api.stored.update_record import ROLLED_BACK, group_of, update_of
from edgek.api.workload import NEXT_IMAGES, Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.history import CYCLES, Finding
from edgek.cluster.cache.node_liveness import away_since, is_back
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers import findings
from edgek.controllers.claims.folders import is_removed
from edgek.controllers.findings import CRASHES, NOT_A_CRASH, top_workload, unready_since
from edgek.controllers.policies import away_message, cut_off_message, lan_policy, policies_of
from edgek.controllers.scheduler.needs import lacking, lowest_port
from edgek.controllers.scheduler.placement import place
from edgek.controllers.scheduler.priority import SCHEDULED, is_missing, is_of_job, is_queued
from edgek.controllers.scheduling.scores import Score
from edgek.controllers.settled import (
    PATIENCE_S,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Settled,
    named,
    oscillating,
    seconds_since,
)
from edgek.controllers.start_errors import (
    MESSAGE_CHARS_MAX,
    NO_IMAGE,
    last_exit,
    waits_for_a_person,
)
from edgek.controllers.workloads.replicaset import REPLACES, SLOT
from edgek.host.runtime.pull_advice import CORRECT_NAME
from edgek.network import multicast
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.registry import settled
from edgek.status.explain import owners, remedies
from edgek.status.explain.dry_run import PodSet, pod_set
from edgek.status.explain.remedies import GRACE_S, LOCAL_IMAGE
from edgek.status.explain.why import PODS_SHOWN_MAX, ago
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
NODES_SHOWN_MAX = 5  # nodes listed with their scores or readiness
POLICIES_SHOWN_MAX = 3  # policies listed for one pod


def _dry_run(pod: Pod, snapshot: Snapshot) -> PodSet:
    stored = snapshot.find(pod.key)
    active = [stored] if isinstance(stored, Pod) and podstate.is_active(stored) else []
    return pod_set(pod, PodTemplateSpec(metadata=pod.metadata, spec=pod.spec), None, active, (), 1)


def _settled(pod: Pod, snapshot: Snapshot, now: float) -> Settled:
    """Return the pod's verdict. A one-off is always Settled, since only its client is concerned.
    It has a remedy if it cannot start without a person."""
    verdict = _with_grants(pod, snapshot, now)
    if not podstate.is_one_off(pod):
        return verdict
    is_stuck = verdict.state == UNSETTLED and not podstate.is_terminal(pod)
    remedy = verdict.steps or "see `edgek status`"
    return Settled(SETTLED, verdict.reason, verdict.since_s, remedy=remedy if is_stuck else "")


def _with_grants(pod: Pod, snapshot: Snapshot, now: float) -> Settled:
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
            return Settled(UNSETTLED, reason, verdict.since_s, remedy=lack.step(), told=told)
    is_known = any(get_condition(conditions, it) for it in (DEVICES_ACCESSIBLE, FOLDERS_WRITABLE))
    if verdict.state != UNSETTLED or not pod.spec.node_name or is_known:
        return verdict
    return evolve(verdict, remedy=(lack.step(f"it may need {lack.what}"), *verdict.steps))


def _verdict(pod: Pod, snapshot: Snapshot, now: float) -> Settled:
    ref = pod.metadata.controller_ref()
    if podstate.is_terminal(pod) and ref is not None and ref.kind == Job.KIND:
        ended_s = max(0.0, now - podstate.ended_at(pod))
        outcome = "completed" if pod.status.phase == podstate.SUCCEEDED else "failed"
        return Settled(SETTLED, f"{outcome}; its Job has the result", ended_s)
    if not pod.spec.node_name:
        return _unbound(pod, snapshot, now)
    if out_of_reach := _out_of_reach(pod, snapshot, now):
        return out_of_reach
    ended_s = max(0.0, now - podstate.ended_at(pod)) if podstate.is_terminal(pod) else 0.0
    if pod.status.phase == podstate.SUCCEEDED:
        return Settled(SETTLED, "completed", ended_s)
    if (copy := results.pending_copy(pod)) and not podstate.is_deleting(pod):
        from edgek.status.explain.results import verdict as of_copy

        return of_copy(pod, copy, now)
    for type_ in (DEVICES_ATTACHED, DEVICES_ACCESSIBLE):
        if lacks := get_condition(pod.status.conditions, type_):
            from edgek.controllers.nodes.device_moves import remedy

            since_s = seconds_since(lacks.last_transition_time, now)
            step = remedy(pod, lacks, remedies.restart(pod, snapshot), snapshot)
            return Settled(UNSETTLED, lacks.message or "", since_s, remedy=step)
    if pod.status.phase == podstate.FAILED:
        return evolve(_failed(pod, snapshot), since_s=ended_s)
    if taken := get_condition(pod.status.conditions, PORTS_FREE):
        reason, hint = released_texts.split_hint(taken.message or "")
        since_s = seconds_since(taken.last_transition_time, now)
        told = owners.told(pod, snapshot, f": {reason}", owners.IS_DOWN)
        other = remedies.change("publish another port", pod, snapshot)
        steps = (other, Step(hint)) if told else hint
        return Settled(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=reason)
    closed = get_condition(pod.status.conditions, FOLDERS_WRITABLE)
    if closed is not None and not podstate.is_deleting(pod):
        reason, hint = released_texts.split_hint(closed.message or "")
        since_s = seconds_since(closed.last_transition_time, now)
        restart = Step(f"{hint}:", remedies.restart(pod, snapshot))
        return Settled(UNSETTLED, reason, since_s, remedy=restart, causes=_removed(pod, snapshot))
    if (on_lan := get_condition(pod.status.conditions, LAN_ADDRESS)) and on_lan.status == "False":
        from edgek.status.behaviours import lan

        return lan.lacking(pod, on_lan, snapshot, now)
    verdict = _share_away(pod, snapshot) or _active(pod, snapshot, now)
    if verdict.state != SETTLED and snapshot.presence.away:
        from edgek.status.explain import failovers

        if gated := failovers.of_gated(pod, verdict, snapshot):
            return gated
        if verdict.state == UNSETTLED:
            return failovers.of_dependent(pod, verdict, snapshot)
    return verdict


def _failed(pod: Pod, snapshot: Snapshot) -> Settled:
    if pod.status.reason == "NodePorts" and (in_use := remedies.taken_port(pod, snapshot)):
        return in_use
    why = ": ".join(filter(None, (pod.status.reason, pod.status.message))) or _last_exits(pod)
    told = owners.told(pod, snapshot, " has failed", owners.IS_DOWN, why)
    step = remedies.of_failure(pod, snapshot)
    return Settled(UNSETTLED, f"failed: {why}", remedy=step, told=told)


def _removed(pod: Pod, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    """Return the pod's claims whose folder is gone. A restart does not help before that is back."""
    used = (snapshot.get(PersistentVolumeClaim, pod.key.namespace, n) for n in pod.claim_names())
    return tuple(claim.key for claim in used if claim and is_removed(claim, snapshot))


def _share_away(pod: Pod, snapshot: Snapshot) -> Settled | None:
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
        return Settled(UNSETTLED, reason, remedy=problem, told=told, topic=reason)
    return None


def _out_of_reach(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    if (away := away_since(pod, snapshot.presence)) is not None:
        node = ObjectKey(Node.KIND, "", pod.spec.node_name or "")
        message, since_s = away_message(pod, snapshot, now) or "", max(0.0, now - away.since)
        steps = remedies.of_absence(node.name, snapshot)
        return Settled(UNSETTLED, message, since_s, remedy=steps, causes=(node,))
    stopped, cut_off = cut_off_message(pod, snapshot, now), snapshot.presence.cut_off
    if stopped is None or cut_off is None:
        return None
    others = tuple(ObjectKey(Node.KIND, "", name) for name in sorted(snapshot.presence.away))
    remedy = "connect this host to the others again"
    return Settled(UNSETTLED, stopped, max(0.0, now - cut_off.since), remedy=remedy, causes=others)


def _active(pod: Pod, snapshot: Snapshot, now: float) -> Settled:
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
        lacks = waits_for_a_person(waiting)
        if waiting.reason in STUCK_WAITING or (lacks and since_s >= GRACE_S):
            verdict = remedies.waiting(pod, container, snapshot)
            return evolve(verdict, reason=_stuck(container), since_s=since_s, findings=loops)
        if lacks:
            left_s = GRACE_S - since_s
            return Settled(SETTLING, _waiting_reason(container), since_s, changes_in_s=left_s)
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
                return Settled(UNSETTLED, breach.reason, remedy=breach.remedy)
        ready = Settled(SETTLED, "running and ready", since_s, warnings=_warnings(pod, snapshot))
        if get_condition(pod.status.conditions, PORTS_OPEN):
            from edgek.status.behaviours import published

            return published.judged(pod, ready)
        return ready
    return _unready(pod, since_s, snapshot, now)


def _unchecked(pod: Pod, snapshot: Snapshot, now: float) -> Settled | None:
    """Return the verdict of a pod whose probe edgek cannot run, so that its health is unknown."""
    probes = get_condition(pod.status.conditions, PROBES_PASSING)
    if probes is None or probes.reason != PROBE_NOT_RUN:
        return None
    host = pod.spec.node_name or ""
    doctor = Step("run", sudo_edgek("doctor"), host=host, condition="if that does not help")
    return Settled(
        UNSETTLED,
        f"its health is not checked: {probes.message}",
        seconds_since(probes.last_transition_time, now),
        remedy=(Step("restart it with", remedies.restart(pod, snapshot)), doctor),
    )


def _unready(pod: Pod, since_s: float, snapshot: Snapshot, now: float) -> Settled:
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
            return Settled(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s)
        remedy = remedies.of_unready(pod, snapshot)
        return Settled(UNSETTLED, reason, since_s, remedy=remedy, told=told)
    if probes is not None and probes.reason == PROBE_REJECTED:
        slow = Step("add a startupProbe", condition="if it only starts slowly")
        steps = (*remedies.of_unready(pod, snapshot), slow)
        return Settled(UNSETTLED, reason, since_s, remedy=steps, told=told)
    if start := remedies.of_stopped_dependency(pod, snapshot):
        if since_s < GRACE_S:
            return Settled(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s)
        return Settled(UNSETTLED, reason, since_s, remedy=start, told=told)
    if (first := unready_since(pod, snapshot)) < podstate.created_at(pod):
        since_s = max(since_s, now - first)
        group = group_of(top_workload(pod, snapshot))  # Its update replaces pods that never ran.
        if not (group and group.is_led):
            reason += "; the pods that it replaces were not ready either"
    if since_s <= PATIENCE_S:
        return Settled(SETTLING, reason, since_s)
    causes = remedies.unmountable(pod, snapshot)
    if podstate.is_one_off(pod) and not causes:  # Its client waits for a pull of any length.
        return Settled(SETTLING, reason, since_s)
    remedy = remedies.of_unready(pod, snapshot)
    return Settled(UNSETTLED, reason, since_s, remedy=remedy, told=told, causes=causes)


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


def _warnings(pod: Pod, snapshot: Snapshot) -> tuple[Caution, ...]:
    if not is_missing(pod, snapshot):
        return ()
    text = f"PriorityClass {pod.spec.priority_class_name} does not exist, so the priority is 0"
    steps = Step("create it"), remedies.change("correct the name", pod, snapshot)
    released = "create it, or correct the name: edit the Compose file"
    is_service = wording.service_of(pod, snapshot)
    return (Caution(text, released if is_service else remedy_of(steps), steps=steps),)


def _unbound(pod: Pod, snapshot: Snapshot, now: float) -> Settled:
    condition = get_condition(pod.status.conditions, SCHEDULED)
    group = group_of(top_workload(pod, snapshot))
    if group and group.phase in (SWITCHING, REVERTING):  # Its predecessor may still have its ports.
        return Settled(SETTLING, "its group is being updated")
    if is_of_job(pod) or (condition is not None and snapshot.has(Job)):
        from edgek.status.explain import queued

        if waits := queued.verdict(pod, snapshot, now):
            return waits
    if condition is not None and condition.status == "False":
        return evolve(
            remedies.unschedulable(pod, condition, snapshot),
            since_s=seconds_since(condition.last_transition_time, now),
        )
    return Settled(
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
        message = released_texts.split_hint(message)[0]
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


def worst_pod(
    pods: Iterable[Pod], snapshot: Snapshot, now: float
) -> tuple[ObjectKey, Settled] | None:
    """Return the least settled pod: Unsettled before Settling, then the longest in that state.

    Last comes a pod that waits for a part-time host. It is given as Unsettled because of itself, so
    that an owner which passes that on waits for the same host."""
    answers = [(pod.key, settled(pod, snapshot, now)) for pod in pods]
    bad = [a for a in answers if a[1].state != SETTLED] or [
        (key, Settled(UNSETTLED, its.reason, its.since_s, causes=(key,)))
        for key, its in answers
        if its.awaited_hosts
    ]
    return min(bad, key=lambda a: (a[1].state != UNSETTLED, -a[1].since_s, a[0]), default=None)


def because_of(key: ObjectKey, verdict: Settled, snapshot: Snapshot) -> Settled:
    """Return the verdict of an owner that passes on that of what it owns."""
    owned = snapshot.find(key)
    is_service = owned is not None and wording.service_of(owned, snapshot)
    return Settled(
        verdict.state,
        verdict.reason if is_service else f"{key}: {verdict.reason}",
        verdict.since_s,
        remedy=verdict.steps,
        told=verdict.told if is_service else None,
        causes=verdict.causes,
        quotes=(key, *verdict.quotes),
    )


def awaited_images(workload: Workload, pods: Iterable[Pod], snapshot: Snapshot) -> Settled | None:
    """Return the verdict of a workload whose old pods run until their nodes have the new images."""
    asking = [pod for pod in pods if NEXT_IMAGES in pod.metadata.annotations]
    if not asking:
        return None
    from edgek.controllers.workloads.next_images import pending

    waits = [(error, pod) for pod in asking if (error := pending(pod, snapshot)) is not None]
    if not waits:
        return None
    error, pod = max(waits, key=lambda wait: wait[0])
    old = "the old version" if wording.service_of(pod, snapshot) else pod.key
    reason = f"{old} keeps running until node {pod.spec.node_name} has the new images"
    if not error:
        return Settled(SETTLING, reason, quotes=(pod.key,))
    running = {spec.image for spec in pod.spec.every_container}
    wanted = (spec.image for spec in workload.template().spec.every_container)
    image = next((name for name in wanted if name and name not in running), "")
    steps = remedies.of_failed_pull(pod, image, error, wording.edit(CORRECT_NAME, workload))
    reason += f": {released_texts.split_hint(error)[0][:MESSAGE_CHARS_MAX]}"
    now, said = "The old version keeps running.", released_texts.pull_error(error)
    told = owners.told(workload, snapshot, " cannot get its new image", now, said)
    return Settled(UNSETTLED, reason, remedy=steps, told=told, quotes=(pod.key,))


def if_placed(
    workload: Workload, reason: str, ready_s: float, snapshot: Snapshot, now: float
) -> Settled:
    """Return the verdict of a workload whose pods are all ready: Settled, if its rules hold."""
    # An idle agent does not need its memory.
    from edgek.controllers.workloads.placement_rules import broken_rule

    is_top = workload_of(workload, snapshot) is None
    breach = broken_rule(workload, snapshot, now) if is_top else None
    if breach is None:
        return Settled(SETTLED, reason, ready_s)
    if breach.move is None:
        return Settled(UNSETTLED, breach.reason, remedy=breach.remedy)
    return Settled(SETTLING, breach.reason)


def refused(key: ObjectKey, reason: str, quota: str, since_s: float = 0.0) -> Settled:
    """Return the verdict of a workload that admission does not let create something."""
    return Settled(UNSETTLED, reason, since_s, remedy=remedies.of_refusal(quota, key))


def all_ready_s(pods: Iterable[Pod], now: float) -> float:
    """Return the seconds for which all the pods have been ready."""
    conditions = [c for pod in pods if (c := podstate.ready_condition(pod)) is not None]
    return min((seconds_since(c.last_transition_time, now) for c in conditions), default=0.0)


def _why(pod: Pod, snapshot: Snapshot, now: float) -> Iterator[str]:
    yield from _partition_state(pod, snapshot, now)
    yield from _placement(pod, snapshot)
    yield from _grants(pod, snapshot)
    yield from _claims(pod, snapshot)
    if folder := results.copied_to(pod):
        yield f"its files and log are in the volume {results.claim_key(pod).name}, under {folder}"
    elif path := results.recorded_end(pod).get("path"):
        yield f"until they arrive, its results are kept in {path} on host {pod.spec.node_name}"
    yield from (warning.text for warning in _warnings(pod, snapshot))
    yield from _policies(pod, snapshot)
    yield from _multicast(pod, snapshot)
    annotations = pod.metadata.annotations
    if SLOT in annotations:
        yield f"holds replica slot {annotations[SLOT]}"
    if REPLACES in annotations:
        yield from _replaced_pod(annotations[REPLACES], pod, snapshot)
    if pod.status.reason or pod.status.message:
        yield f"{pod.status.phase}: {pod.status.reason or ''} {pod.status.message or ''}".rstrip()
    specs = {c.name: c for c in (*pod.spec.init_containers, *pod.spec.containers)}
    for container in podstate.container_statuses(pod):
        yield from _container(container, now)
        if container.name in specs:
            yield from _advice(pod, specs[container.name], container, snapshot)
    yield from _messages((pod,), PROBES_PASSING)
    yield from _messages((pod,), LIMITS_ENFORCED)
    yield from _older_values((pod,), snapshot)
    ready = podstate.ready_condition(pod)
    if ready is not None and ready.status != "True" and (ready.reason or ready.message):
        yield f"not ready: {ready.reason or ''} {ready.message or ''}".rstrip()
    if ready is None or ready.status != "True":
        yield f"to see its events: edgek events --for pod/{pod.key.name}{namespace_flag(pod.key)}"


def _messages(pods: Iterable[Pod], type_: str) -> Iterable[str]:
    """Return the distinct messages of one condition of the pods."""
    found = (get_condition(pod.status.conditions, type_) for pod in pods)
    return dict.fromkeys(c.message for c in found if c is not None and c.message)


def _older_values(pods: tuple[Pod, ...], snapshot: Snapshot) -> Iterable[str]:
    lines = []
    for pod in filter(podstate.is_active, pods):
        for line in _messages((pod,), CONFIG_CURRENT):
            top = top_workload(pod, snapshot)
            is_undone = top and (update := update_of(top)) and update.state == ROLLED_BACK
            if isinstance(top, Workload) and top.REVISIONED and not is_undone:
                lines.append(f"{line}; to restart it, run: {command('rollout restart', top.key)}")
            else:
                lines.append(line)
    return dict.fromkeys(lines)


def _partition_state(pod: Pod, snapshot: Snapshot, now: float) -> Iterator[str]:
    message = away_message(pod, snapshot, now) or cut_off_message(pod, snapshot, now)
    if message is not None:
        yield message
    elif is_back(pod, snapshot.presence):
        yield f"node {pod.spec.node_name} has just reconnected; the pod's status may be out of date"
    for policy in policies_of(pod, snapshot)[:POLICIES_SHOWN_MAX]:
        detail = []
        if policy.spec.lost_after is not None:
            detail.append(f"lostAfter {policy.spec.lost_after}")
        if policy.spec.on_partition is not None:
            detail.append(f"onPartition {policy.spec.on_partition}")
        if policy.spec.lan is not None:
            detail.append(f"lan {policy.spec.lan.address}")
        detail += (
            w
            for w in ("rollback", "restartOnChange", "rebalance", "images", "together")
            if getattr(policy.spec, SETTINGS[w])
        )
        yield f"WorkloadPolicy {policy.metadata.name} applies: {', '.join(detail)}"
    if giver := lan_policy(pod, snapshot):
        from edgek.status.behaviours import lan

        yield from lan.why(pod, giver, snapshot)


def _grants(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    node = snapshot.get(Node, "", pod.spec.node_name or "")
    if node and any(views_of_dev(pod.spec, c) for c in pod.spec.every_container):
        yield (
            "of the host's devices, only granted ones open for every user; "
            f"`edgek get devices {node.key.name}` shows what to grant"
        )
    if lack := lacking(pod, snapshot):
        yield f"it {'needs' if lack.required else 'may need'} {lack.what}: {lack.remedy}"
    elif pod.spec.host_network and node and node.grant(HOST_NETWORK) and lowest_port(node):
        lower = host_command(HOST_NETWORK, "--lowest-port", "PORT")
        yield f"it can listen on ports from {lowest_port(node)}; for lower ones, run `{lower}`"


def _claims(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Say where the data of each bound claim is."""
    for name, claim in claims.claims_of(pod, snapshot).items():
        volume = claims.volume_of(claim, snapshot) if claim is not None else None
        if volume is not None and volume.node():
            yield f"claim {name} has its volume on node {volume.node()}, which ties the pod to it"
        elif volume is not None:
            yield f"claim {name} has the shared volume {volume.metadata.name}"


def _policies(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Describe which traffic is allowed to and from the pod."""
    mine = [
        p
        for p in snapshot.list(NetworkPolicy, pod.metadata.namespace or "")
        if matches(p.spec.pod_selector, pod.metadata.labels)
    ]
    for type_ in ("Ingress", "Egress"):
        names = [p.metadata.name for p in mine if type_ in p.spec.policy_types]
        if names:
            shown = ", ".join(names[:POLICIES_SHOWN_MAX])
            if len(names) > POLICIES_SHOWN_MAX:
                shown += f" and {len(names) - POLICIES_SHOWN_MAX} more"
            yield f"isolated for {type_.lower()} by NetworkPolicy {shown}"


def _multicast(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    """Name the pod's groups that have other pods, and whatever limits them."""
    every = multicast.groups(snapshot.list(Pod), snapshot)
    peers: dict[ObjectKey, Pod] = {}
    for name in multicast.groups((pod,), snapshot):
        if len(group := every.get(name, [])) > multicast.PODS_MAX:
            yield f"no multicast in the {name}: it has more than {multicast.PODS_MAX} pods"
        elif len(group) > 1:
            peers |= {p.key: p for p in group if p.key != pod.key}
            limits = f"only UDP over IPv4, and {multicast.RATE_MAX} packets a second from each pod"
            yield f"shares multicast and broadcast with the {name}: {limits}"
    guard = multicast.policies(snapshot)
    if cut := [key.name for key, p in peers.items() if len([*guard.udp_pairs((pod, p))]) < 2]:
        cause = "NetworkPolicies do not allow every UDP port"
        yield f"multicast does not pass both ways with {named('pod', cut)}: {cause}"
    hosts = {p.spec.node_name or "" for peer in peers.values() for p in (pod, peer)}
    for name in sorted(hosts):
        node = snapshot.get(Node, "", name)
        if node and (problem := get_condition(node.status.conditions, MULTICAST_COPIED)):
            yield f"multicast is limited on node {name}: {problem.message}"


def _replaced_pod(uid: str, pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    ref = pod.metadata.controller_ref()
    siblings = snapshot.owned(Pod, ref.uid) if ref is not None else ()
    lost = next((p for p in siblings if p.metadata.uid == uid), None)
    if lost is not None:
        where = f"Pod {lost.metadata.name} on node {lost.spec.node_name}"
        yield f"replaces {where}, and is deleted first if the original becomes ready again"


def _advice(
    pod: Pod, spec: Container, container: ContainerStatus, snapshot: Snapshot
) -> Iterator[str]:
    """Suggest what the user can check next."""
    state = container.state
    ended = state.terminated or container.last_state.terminated
    if ended is not None and ended.exit_code and ended.started_at is not None:
        logs = wording.logs(pod, spec.name, snapshot, previous=state.terminated is None)
        yield f"to see the log of its last run: {logs}"
    if state.running is not None and not container.ready and spec.readiness_probe is not None:
        when = remedies.probe_condition(spec.readiness_probe)
        yield f"container {spec.name} becomes ready when {when}"
    waits = state.waiting.reason if state.waiting is not None else ""
    if waits in NO_IMAGE and (spec.image or "").startswith(LOCAL_IMAGE):
        yield (
            f"{spec.image} is not in any registry: copy it to the node with `edgek image push` "
            "or `edgek image import`"
        )


def _placement(pod: Pod, snapshot: Snapshot) -> Iterator[str]:
    decision, here = place(pod, snapshot), pod.spec.node_name
    if here:
        yield f"runs on {here}{_scores_text(here, decision.scores)}"
    elif is_queued(pod):
        yield "earlier pods go first; `edgek get jobs -A` shows the places in the queue"
    elif decision.node is None:
        yield f"cannot be scheduled: {decision.message}"
    else:
        yield f"will be scheduled on {decision.node}{_scores_text(decision.node, decision.scores)}"
    refused: dict[tuple[str, ...], list[str]] = {}  # reasons -> nodes
    for node, reasons in decision.refused.items():
        refused.setdefault(reasons, []).append(node)
    for reasons, nodes in refused.items():
        verb = "would reject" if here else "reject" if len(nodes) > 1 else "rejects"
        yield f"{named('node', nodes)} {verb} it: {', '.join(reasons)}"
    if not here:
        for node in islice(decision.refused, NODES_SHOWN_MAX):
            yield from _node_not_ready(node, snapshot)
        condition = get_condition(pod.status.conditions, SCHEDULED)
        if condition is not None and condition.message:
            yield f"last scheduling attempt: {condition.message}"


def _node_not_ready(name: str, snapshot: Snapshot) -> Iterator[str]:
    """Explain why the node is not ready. Yield nothing if it is ready."""
    node = snapshot.get(Node, "", name)
    ready = get_condition(node.status.conditions, "Ready") if node is not None else None
    if ready is not None and ready.status != "True":
        yield f"node {name} is not ready: {ready.reason}: {ready.message or ''}".rstrip()


def _scores_text(node: str, scores: tuple[Score, ...]) -> str:
    """List the scores of the best nodes and of the pod's own node."""
    if len(scores) == 1 and scores[0].node == node:
        return ", the only node that can run it"
    if all(s.node != node for s in scores):
        return ""
    shown = [s for n, s in enumerate(scores) if n < NODES_SHOWN_MAX or s.node == node]
    more = f", and {len(scores) - len(shown)} more" if len(shown) < len(scores) else ""
    return f"; current scores: {', '.join(map(str, shown))}{more}"


def _container(container: ContainerStatus, now: float) -> Iterator[str]:
    name = container.name
    state = container.state
    if state.waiting is not None:
        message = (state.waiting.reason or "waiting", state.waiting.message)
        yield f"container {name} is waiting: {': '.join(w for w in message if w)}"
    if container.restart_count:
        ended = state.terminated or container.last_state.terminated
        when = ago(ended.finished_at, now) if ended is not None else ""
        count = container.restart_count
        yield f"container {name} restarted {counted(count, 'time')}; {last_exit(container)}{when}"
    elif state.terminated is not None:
        when = ago(state.terminated.finished_at, now)
        yield f"container {name} terminated: {last_exit(container)}{when}"
    if state.running is not None and not container.ready:
        begun = ago(state.running.started_at, now).lstrip(", ")
        yield f"container {name} is running but not ready (started {begun or 'at an unknown time'})"


def waited_for(pods: tuple[Pod, ...], snapshot: Snapshot, now: float) -> Iterator[str]:
    """List the pods that are not settled, with the reason for each."""
    yield from _messages(pods, VOLUMES_KEPT)
    yield from _older_values(pods, snapshot)
    answers = [(pod, settled(pod, snapshot, now)) for pod in pods]
    waiting = [(pod, answer) for pod, answer in answers if answer.state != SETTLED]
    for pod, answer in waiting[:PODS_SHOWN_MAX]:
        yield f"waiting for Pod {pod.metadata.name}: {answer.reason} (for {answer.since_s:.0f}s)"
    if len(waiting) > PODS_SHOWN_MAX:
        yield f"and for {counted(len(waiting) - PODS_SHOWN_MAX, 'more pod')}"
    for pod, answer in [w for w in waiting if w[1].findings][:1]:
        yield from findings.lines(answer.findings, (top_workload(pod, snapshot) or pod).key)


POD = Behaviour(
    kind=Pod,
    settled=_settled,
    why=_why,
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
