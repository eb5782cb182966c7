"""The verdict on a workload whose new version is on probation."""

from __future__ import annotations

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROBATION, RESTORE
from edgek.api.stored.update_record import Update, as_run, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Caution, Explanation, Verdict
from edgek.projects import wording
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import groups, project_attempts, rewind_limits
from edgek.projects.updates.attempts.groups import Attempt, has_run
from edgek.projects.updates.points import timeline
from edgek.projects.updates.records import empty_points
from edgek.status.explain.updates import rollback_words

EARLY_S = 30.0  # A port that is missing for this long is Unsettled, unless a person set a deadline.


def verdict(
    workload: Workload,
    update: Update,
    attempt: Attempt,
    running: Verdict,
    snapshot: Snapshot,
    now: float,
) -> Verdict:
    """Return the verdict on a member of a project with a history. `running` is the one that it
    would have without the update."""
    pods = list(filter(podstate.is_active, probation.pods_of(as_run(workload), snapshot).new))
    if not pods or workload.metadata.uid not in attempt.group.judged:
        return running
    why_off = rewind_limits.why_forbidden(attempt, snapshot, now)
    is_left_alone = is_left_to_owner(attempt, snapshot, now)
    available = (pod for pod in pods if podstate.is_available(pod, 0, now))
    faults = (port_check.fault(workload, pod, snapshot) for pod in available)
    closed = next(filter(None, faults), "")
    since_s = max(0.0, now - attempt.since)
    if not closed and running.state == SETTLED:
        return _ready(pods, evolve(running, since_s=since_s), now, settles=is_left_alone)
    if not closed and (running.state == SETTLING or running.causes or not is_left_alone):
        return running
    if running.state != UNSETTLED or not is_left_alone:
        starting = Verdict(SETTLING, f"the update is on probation: {closed}", since_s)
        if not is_left_alone:
            return starting
        started = max(attempt.since, *map(_ready_at, pods))
        left_s = times.left_s(started, _patience_s(workload, attempt, snapshot), now)
        if left_s:
            return evolve(starting, changes_in_s=left_s)
    reason = f"it does not work since the update: {closed or running.reason}"
    if why_off:
        reason += f"; nothing is rewound, because {why_off}"
    accept, told = command("rollout accept", workload.key), None
    if service := wording.service_of(workload, snapshot):
        accept = wording.update(workload).plus("--accept")
        told = _not_working(service, attempt.namespace, closed, running.told, why_off)
    logs = _logs(workload, snapshot)
    steps = (
        _way_back(workload, update, snapshot),
        Step("it passes by itself; see", logs, condition="if it is still starting"),
        Step("run", accept, condition="to keep it as it is"),
    )
    topic = f"update {attempt.number}"
    return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=topic)


def _not_working(
    service: str, project: str, closed: str, fault: Explanation | None, why_off: str
) -> Explanation:
    """Tell of a new version that is left to its owner. `closed` is the fault of its ports."""
    happened = f"Service {service} of {project} does not work since its upgrade"
    now = f"Nothing was taken back, because {why_off or 'it may still be starting'}."
    if closed or fault is None:
        return Explanation(f"{happened}: {closed or 'it is not ready'}.", now, service=service)
    return Explanation(f"{happened}. {fault.happened}", now, fault.log, service)


def with_outage_warning(
    workload: Workload, update: Update, own: Verdict, snapshot: Snapshot, now: float
) -> Verdict:
    """Return the verdict `own`, with a warning if a new version has not come up for a while.

    A slow start is no fault, so the state stays. Whoever has set a deadline expects one."""
    group = update.group
    is_tried = (group.phase == PROBATION and update.new) if group else digests.is_taken(workload)
    rule = probation.rule_of(workload, snapshot)
    if not (is_tried and rule and update.is_open and update.good):
        return own
    restore = project_attempts.under_way(workload.key.namespace, snapshot)
    if restore and restore.group.purpose == RESTORE:  # It is being undone already.
        return own
    if probation.deadline_s(workload, rule, snapshot) != probation.DEADLINE_S:
        return own
    pods = list(filter(podstate.is_active, probation.pods_of(as_run(workload), snapshot).new))
    ready = filter(podstate.is_ready, pods)
    works = any(not port_check.fault(workload, pod, snapshot) for pod in ready)
    if works or not any(map(has_run, pods)):
        return own
    if left_s := times.left_s(update.since, EARLY_S, now):
        return evolve(own, changes_in_s=min(left_s, own.changes_in_s or left_s))
    undo = command("rollout undo", workload.key)
    has_snapshot = group.claims if group else update.data
    if has_snapshot:
        undo = undo.plus("--with-data")
    caveat = (
        empty_points.restore_warning(workload.key.namespace, group.snapshot, snapshot)
        if group
        else ""
    )
    limit = f"{probation.DEADLINE_S / 60:.0f} minutes of its start"
    extend = command("rollout extend", workload.key)
    remedy = f"to go back now, run `{undo}`{caveat}; to give it more time, run `{extend}`"
    told = None
    if service := wording.service_of(workload, snapshot):
        extend = wording.update(workload).plus("--extend")
        version = f"The new version of service {service} of {workload.key.namespace}"
        fate = f"It is undone unless it does within {limit}."
        told = Explanation(f"{version} has not come up yet.", fate, service=service)
    steps = (
        Step("see what it does with", _logs(workload, snapshot)),
        _way_back(workload, update, snapshot),
        Step("give it more time with", extend),
    )
    text = (
        f"its new version has not come up yet, and will be undone unless it does so within {limit}"
    )
    return evolve(own, warnings=(*own.warnings, Caution(text, remedy, steps=steps, told=told)))


def is_left_to_owner(attempt: Attempt, snapshot: Snapshot, now: float) -> bool:
    """Return whether a missed deadline does not roll the attempt back."""
    is_off = bool(rewind_limits.why_forbidden(attempt, snapshot, now))
    return is_off or rewind_limits.only_exits_count(attempt, snapshot)


def _ready(pods: list[Pod], running: Verdict, now: float, *, settles: bool) -> Verdict:
    """Return the verdict on a member that works. It `settles` unless a rule asks for more."""
    ready = evolve(running, reason=f"{running.reason}; the new template is on probation")
    if not settles:
        return evolve(ready, state=SETTLING)
    left_s = times.left_s(max(map(_ready_at, pods)), probation.READY_S, now)
    return evolve(ready, state=SETTLING, changes_in_s=left_s) if left_s else ready


def _ready_at(pod: Pod) -> float:
    """Return when the pod's readiness last changed, or 0."""
    ready = podstate.ready_condition(pod)
    moment = ready.last_transition_time if ready else None
    return times.to_epoch(moment) if moment else 0.0


def _patience_s(workload: Workload, attempt: Attempt, snapshot: Snapshot) -> float:
    """Return for how long a port may be missing before the member is Unsettled."""
    rule = probation.rule_of(workload, snapshot) or attempt.group.rule()
    deadline_s = probation.deadline_s(workload, rule, snapshot)
    return EARLY_S if deadline_s == probation.DEADLINE_S else deadline_s


def _way_back(workload: Workload, update: Update, snapshot: Snapshot) -> Step:
    """Return the step that undoes an open update."""
    project, group = workload.key.namespace, update.group
    members = groups.workloads(project, snapshot) if group else []
    changed = [it for it in members if (own := update_of(it)) and own.new] or [workload]
    names = rollback_words.unsaved(project, group, snapshot) if group else ""
    risk = names and f", which runs the old version on the newer {names}"
    if group and group.purpose and group.claims:
        caveat = empty_points.restore_warning(project, group.snapshot, snapshot)
        restore = timeline.undo_command(project, group.snapshot, snapshot)
        return Step("go back with", restore, caveat + risk)
    tags = rollback_words.replaced_tags(changed) if wording.service_of(workload, snapshot) else {}
    if tags:
        return rollback_words.put_back(tags.values(), workload, risk)
    flag = ["--with-data"] if (group.claims if group else update.data) else []
    return Step("go back with", command("rollout undo", changed[0].key, *flag), risk)


def _logs(workload: Workload, snapshot: Snapshot) -> Command:
    kind, namespace, name = workload.key
    own = wording.compose_command("logs", workload, snapshot)
    return own or edgek("logs", f"{kind.lower()}/{name}", "-n", namespace)
