"""Reports the faults of this node's pods while their template is on probation.

Only a pod's own node judges it. It has the log and the clock of the pod's times, and a dead host
reports nothing. `updates/probation.py` decides what follows.
"""

from __future__ import annotations

import math
import re

from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.podspec import state as podstate
from edgek.api.updates import FAULT_PREFIX, PROBATION, Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.behaviours.base import Host
from edgek.behaviours.pod import last_exit
from edgek.behaviours.registry import settled
from edgek.cache.history import CYCLES, Finding
from edgek.cache.node_liveness import is_unsure
from edgek.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.types import DONE, Result
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.explain import findings, remedies, services
from edgek.updates import port_check, probation

# Together they fit into an Event and into a line of a Notifier's message.
FAULT_CHARS_MAX, LOG_CHARS_MAX, LOG_LINES_MAX = 300, 500, 10
LISTENS_S = 5.0  # A server without a probe is ready before it listens.
OTHERS_S = 2.0  # between two looks at the members of its group that a workload needs
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def report(workload: Workload, snapshot: Snapshot, now: float, host: Host) -> Result:
    """Write this node's report on the open attempt, or remove one whose attempt is over."""
    me = host.config.node_name
    key = FAULT_PREFIX + short_hash(me, length=10)
    update, rule = update_of(workload), probation.rule_of(workload, snapshot)
    if not (update and rule and update.is_open and update.good):
        return Result(edit(workload, with_annotations(workload, {key: None})))
    told = workload.metadata.annotations.get(key, "").startswith(f"{update.number} ")
    if told or not _is_judged(workload, update):
        return DONE
    deadline_s, waits_s, own_since = probation.deadline_s(workload, rule), [], 0.0
    if update.group:
        from edgek.updates.group_pods import ready_since

        patient = now < max(update.since, snapshot.presence.changed) + 2 * deadline_s
        if (found := ready_since(workload, snapshot, patient)) is None:
            return Result(requeue_after_s=OTHERS_S)
        own_since = found
    for pod in probation.pods_of(as_run(workload), snapshot)[0]:
        if pod.spec.node_name != me or not podstate.is_active(pod):
            continue
        closed = port_check.fault(workload, pod)
        left_s, fault = _fault(pod, closed, update.since, own_since, deadline_s, snapshot, now)
        if left_s == 0:
            text = f"on node {me}, {_plain(fault)[:FAULT_CHARS_MAX]}{_log_end(pod, host)}"
            marked = with_annotations(workload, {key: f"{update.number} {text}"})
            return Result(edit(workload, marked))
        waits_s.append(min(left_s, probation.RECHECK_S))
    return Result(requeue_after_s=min(waits_s, default=None))


def _is_judged(workload: Workload, update: Update) -> bool:
    if update.group:
        return update.group.phase == PROBATION and workload.metadata.uid in update.group.judged
    return probation.is_current(update, workload)


def _fault(
    pod: Pod,
    closed: str,
    since: float,
    own_since: float,
    deadline_s: float,
    snapshot: Snapshot,
    now: float,
) -> tuple[float, str]:
    """Return the seconds until the pod has failed by its template's fault, and that fault.
    `closed` says that it has no health check, and that its published ports do not answer. A run
    that began before `own_since` may have ended because another member of its group was down."""
    verdict, statuses = settled(pod, snapshot, now), podstate.container_statuses(pod)
    stuck = any(map(_can_never_start, statuses))
    if not _host_works(pod, snapshot) or (
        not stuck and (verdict.causes or verdict.topic or any(map(_is_held_up, statuses)))
    ):
        return math.inf, ""
    if failed := services.failure(pod, snapshot, now):
        return 0.0, failed.reason
    ends = filter(None, (c.state.terminated or c.last_state.terminated for c in statuses))
    runs = [times.to_epoch(end.started_at) for end in ends if end.started_at]
    is_excused = bool(runs) and max(runs) < own_since + LISTENS_S
    for finding in () if is_excused else verdict.findings:
        if finding.type == "ReadinessFlapping" or _has_crashed_twice(pod, finding, snapshot):
            return 0.0, findings.evidence(finding)
    if not is_excused and (slow := next(filter(_crashes_slowly, statuses), None)) is not None:
        return 0.0, f"container {slow.name} restarted {slow.restart_count} times, {last_exit(slow)}"
    unready = [c.name for c in statuses if c.state.running and not c.ready]
    waits = filter(None, (c.state.waiting for c in statuses))
    hooks = [wait.fact("since") for wait in waits if wait.fact("cause") == "PostStartHook"]
    if not closed and (podstate.is_ready(pod) or not (stuck or unready or hooks)):
        return math.inf, ""
    ready = podstate.ready_condition(pod)
    moments = [c.state.running.started_at for c in statuses if c.state.running]
    moments += map(times.from_wire, hooks)
    moments.append(ready.last_transition_time if ready else None)
    since = max(since, own_since, snapshot.presence.changed, snapshot.presence.clock_set)
    since = max([since, *map(times.to_epoch, filter(None, moments))])
    what = f"container {unready[0]} runs, but is not ready" if unready else closed
    what = verdict.reason if stuck or hooks else what
    left_s = deadline_s - (now - since)  # A clock that was set back blames nothing.
    return max(0.0, left_s), f"a pod missed its deadline of {deadline_s:.0f}s: {what}"


def _host_works(pod: Pod, snapshot: Snapshot) -> bool:
    node, presence = snapshot.get(Node, "", pod.spec.node_name or ""), snapshot.presence
    holds = {c.type for c in node.status.conditions if c.status == "True"} if node else set()
    is_well = "Ready" in holds and "DiskPressure" not in holds
    return is_well and presence.cut_off is None and not is_unsure(pod, presence)


def _can_never_start(container: ContainerStatus) -> bool:
    """Return whether the template names something that does not exist."""
    if (waiting := container.state.waiting) is None:
        return False
    is_unknown = waiting.fact("cause") == "UnknownManifest"
    wrong = waiting.reason in ("CreateContainerConfigError", "InvalidImageName")
    return wrong or is_unknown or remedies.waits_for_a_person(waiting)


def _is_held_up(container: ContainerStatus) -> bool:
    """Return whether it waits for a registry or for Podman."""
    waiting = container.state.waiting
    return waiting is not None and waiting.reason in (*remedies.NO_IMAGE, "CreateContainerError")


def _has_crashed_twice(pod: Pod, finding: Finding, snapshot: Snapshot) -> bool:
    """A reboot adds to the restart count, so up to CYCLES only the crashes that were seen count."""
    seen = snapshot.history.of(pod.key).series.get(findings.CRASHES)
    is_down = any(
        c.restart_count and podstate.has_exited(c) for c in podstate.container_statuses(pod)
    )
    crashes = (seen.count if seen else 0) + is_down
    return finding.type == "CrashLoop" and (crashes >= 2 or finding.count >= CYCLES)


def _crashes_slowly(container: ContainerStatus) -> bool:
    """After long runs, the verdict sees no crash loop, but a longer probation would never end."""
    ended = container.state.terminated or container.last_state.terminated
    has_crashed = ended and ended.exit_code and ended.reason not in findings.NOT_A_CRASH
    return bool(has_crashed) and container.restart_count >= CYCLES


def _log_end(pod: Pod, host: Host) -> str:
    """Return the last lines of the container that is most likely at fault, as one line."""
    ran = (c for c in podstate.container_statuses(pod) if c.container_id or c.restart_count)
    worst = max(ran, key=lambda c: (not c.ready, c.restart_count), default=None)
    lines = host.log_end(pod, worst).splitlines() if worst else []
    text = " | ".join([_plain(line) for line in lines if line.strip()][-LOG_LINES_MAX:])
    return f"; the log ends: {text[-LOG_CHARS_MAX:]}" if text else ""


def _plain(text: str) -> str:
    return "".join(c if c.isprintable() else " " for c in _COLOUR.sub("", text)).strip()
