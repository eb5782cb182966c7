"""Reports the faults of this node's pods while their template is on probation.

Only a pod's own node judges it. It has the log and the clock of the pod's times, and a dead host
reports nothing. A report causes a rollback, so `attempts/rewind_limits.py` can forbid it.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from typing import NamedTuple

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.pod import ContainerStatus, Pod
from edgek.api.stored.update_record import FAULT_PREFIX, PROBATION, Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.history import CYCLES, Finding
from edgek.cluster.cache.node_liveness import is_unsure
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import findings, start_errors
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.types import DONE, Result
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.settled import Judge, Verdict
from edgek.controllers.start_errors import last_exit
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import blame, rewind_limits, sole_host
from edgek.util.classes import frozen

# Together they fit into an Event and into a line of a Notifier's message.
FAULT_CHARS_MAX, LOG_CHARS_MAX, LOG_LINES_MAX = 300, 500, 10
OTHERS_S = 1.0  # between two looks at the members of its group that a workload needs
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


@frozen
class Reporter:
    """What this node knows about its own pods."""

    node: str
    settled: Judge
    failure: Callable[[Pod, Snapshot, float], Verdict | None]  # of a container that stays ended
    log_end: Callable[[Pod, ContainerStatus], str]
    is_full: Callable[[str], bool]  # the disk of a volume


class _Fault(NamedTuple):
    left_s: float  # until the pod has failed
    text: str


NO_FAULT = _Fault(math.inf, "")


def report(workload: Workload, snapshot: Snapshot, now: float, host: Reporter) -> Result:
    """Write this node's report on the open attempt, or remove one whose attempt is over."""
    me = host.node
    key = FAULT_PREFIX + short_hash(me, length=10)
    update, rule = update_of(workload), probation.rule_of(workload, snapshot)
    if not (update and rule and update.is_open and update.good):
        return Result(edit(workload, with_annotations(workload, {key: None})))
    if not _is_judged(workload, update):
        return DONE
    attempt = rewind_limits.attempt_of(workload, snapshot)
    if attempt:
        noted = rewind_limits.forbid_if_due(attempt, snapshot, now, me)
        if noted or rewind_limits.why_forbidden(attempt, snapshot, now):
            return Result((*noted, *edit(workload, with_annotations(workload, {key: None}))))
    if workload.metadata.annotations.get(key, "").startswith(f"{update.number} "):
        return DONE
    needs_exits = attempt is not None and rewind_limits.only_exits_count(attempt, snapshot)
    deadline_s = math.inf if needs_exits else probation.deadline_s(workload, rule, snapshot)
    patient = now < max(update.since, snapshot.presence.changed) + 2 * deadline_s
    own = blame.failures_count_since(workload, snapshot, patient=patient)
    if own is None:
        return Result(requeue_after_s=OTHERS_S)
    waits_s = []
    for pod in probation.pods_of(as_run(workload), snapshot).new:
        if pod.spec.node_name != me or not podstate.is_active(pod):
            continue
        verdict = host.settled(pod, snapshot, now)
        fault = NO_FAULT
        if _can_be_blamed(pod, verdict, snapshot):
            closed = port_check.fault(workload, pod, snapshot)
            since = max(update.since, own.deadline)
            fault = _missed_deadline(pod, verdict, closed, since, deadline_s, snapshot, now)
            failure = _undone_image(pod) or _exits(pod, verdict, own, snapshot, now, host)
            if not (failure or needs_exits):
                failure = _flapping(pod, verdict, own)
            if failure:
                fault = _Fault(0.0, failure)
        if fault.left_s == 0:
            if noted := rewind_limits.forbid_rollback_if_disk_full(
                workload, snapshot, me, host.is_full
            ):
                return Result(noted)
            text = f"on node {me}, {_plain(fault.text)[:FAULT_CHARS_MAX]}{_log_end(pod, host)}"
            marked = with_annotations(workload, {key: f"{update.number} {text}"})
            return Result(edit(workload, marked))
        waits_s.append(min(fault.left_s, probation.RECHECK_S))
    return Result(requeue_after_s=min(waits_s, default=None))


def _is_judged(workload: Workload, update: Update) -> bool:
    if update.group:
        return update.group.phase == PROBATION and workload.metadata.uid in update.group.judged
    return probation.is_current(update, workload)


def _can_be_blamed(pod: Pod, verdict: Verdict, snapshot: Snapshot) -> bool:
    """Return whether the pod's trouble would be its template's, not its host's or a registry's."""
    statuses = podstate.container_statuses(pod)
    is_hindered = verdict.causes or verdict.topic or any(map(_is_held_up, statuses))
    return _host_works(pod, snapshot) and (any(map(_can_never_start, statuses)) or not is_hindered)


def _undone_image(pod: Pod) -> str:
    """Say which undone image keeps the pod from starting, as under a new tag, or return ""."""
    for container in podstate.container_statuses(pod):
        waiting = container.state.waiting
        if waiting and waiting.reason == podstate.IMAGE_UNDONE:
            return waiting.message or ""
    return ""


def _began_before(pod: Pod, moment: float) -> bool:
    """Return whether runs of the pod's containers have ended, and all began before `moment`."""
    statuses = podstate.container_statuses(pod)
    ends = filter(None, (c.state.terminated or c.last_state.terminated for c in statuses))
    starts = [times.to_epoch(end.started_at) for end in ends if end.started_at]
    return bool(starts) and max(starts) < moment


def _exits(
    pod: Pod, verdict: Verdict, own: blame.Since, snapshot: Snapshot, now: float, host: Reporter
) -> str:
    """Describe the exits with which the pod has failed, or return ""."""
    if _began_before(pod, own.anything):
        return ""
    if failed := host.failure(pod, snapshot, now):
        return failed.reason
    if _began_before(pod, own.crashes):
        return ""
    for finding in verdict.findings:
        if _has_crashed_twice(pod, finding, snapshot):
            return findings.evidence(finding)
    for slow in filter(_crashes_slowly, podstate.container_statuses(pod)):
        return f"container {slow.name} restarted {slow.restart_count} times, {last_exit(slow)}"
    return ""


def _flapping(pod: Pod, verdict: Verdict, own: blame.Since) -> str:
    """Describe how the pod keeps losing its readiness, or return ""."""
    if _began_before(pod, own.crashes):
        return ""
    for finding in verdict.findings:
        if finding.type == "ReadinessFlapping" and finding.since >= own.anything:
            return findings.evidence(finding)
    return ""


def _missed_deadline(
    pod: Pod,
    verdict: Verdict,
    closed: str,
    since: float,
    deadline_s: float,
    snapshot: Snapshot,
    now: float,
) -> _Fault:
    """Return when and how the pod misses its deadline. `closed` is the fault of its ports."""
    statuses = podstate.container_statuses(pod)
    stuck = any(map(_can_never_start, statuses))
    if not any(c.state.running or c.state.terminated for c in statuses):
        closed = ""  # It may still wait for a migration.
    unready = [c.name for c in statuses if c.state.running and not c.ready]
    waits = filter(None, (c.state.waiting for c in statuses))
    hooks = [wait.fact("since") for wait in waits if wait.fact("cause") == "PostStartHook"]
    if not closed and (podstate.is_ready(pod) or not (stuck or unready or hooks)):
        return NO_FAULT
    ready = podstate.ready_condition(pod)
    moments = [c.state.running.started_at for c in statuses if c.state.running]
    moments += map(times.from_wire, hooks)
    moments.append(ready.last_transition_time if ready else None)
    since = max(since, snapshot.presence.changed, snapshot.presence.clock_set)
    since = max([since, *map(times.to_epoch, filter(None, moments))])
    what = f"container {unready[0]} runs, but is not ready" if unready else closed
    what = verdict.reason if stuck or hooks else what
    left_s = deadline_s - (now - since)  # A clock that was set back blames nothing.
    return _Fault(max(0.0, left_s), f"a pod missed its deadline of {deadline_s:.0f}s: {what}")


def _host_works(pod: Pod, snapshot: Snapshot) -> bool:
    node, presence = snapshot.get(Node, "", pod.spec.node_name or ""), snapshot.presence
    holds = {c.type for c in node.status.conditions if c.status == "True"} if node else set()
    is_well = "Ready" in holds and "DiskPressure" not in holds
    is_judge = presence.cut_off is None or sole_host.may_lead(pod.key.namespace, snapshot)
    return is_well and is_judge and not is_unsure(pod, presence)


def _can_never_start(container: ContainerStatus) -> bool:
    """Return whether the template names something that does not exist."""
    if (waiting := container.state.waiting) is None:
        return False
    is_unknown = waiting.fact("cause") == "UnknownManifest"
    wrong = waiting.reason in ("CreateContainerConfigError", "InvalidImageName")
    return wrong or is_unknown or start_errors.waits_for_a_person(waiting)


def _is_held_up(container: ContainerStatus) -> bool:
    """Return whether it waits for a registry or for Podman."""
    waiting = container.state.waiting
    reasons = (*start_errors.NO_IMAGE, "CreateContainerError")
    return waiting is not None and waiting.reason in reasons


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


def _log_end(pod: Pod, host: Reporter) -> str:
    """Return the last lines of the container that is most likely at fault, as one line."""
    ran = (c for c in podstate.container_statuses(pod) if c.container_id or c.restart_count)
    worst = max(ran, key=lambda c: (not c.ready, c.restart_count), default=None)
    lines = host.log_end(pod, worst).splitlines() if worst else []
    text = " | ".join([_plain(line) for line in lines if line.strip()][-LOG_LINES_MAX:])
    return f"; the log ends: {text[-LOG_CHARS_MAX:]}" if text else ""


def _plain(text: str) -> str:
    return "".join(c if c.isprintable() else " " for c in _COLOUR.sub("", text)).strip()
