"""The messages about a project's upgrade: offered, under way, waiting, or taken back. Pure.

A warning has no code, so it is recognised by asking the function that gives it.
"""

from __future__ import annotations

from edgek.api import released_texts
from edgek.api.advice import command
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.stored.group_record import PROBATION, RESTORE, REVERTING
from edgek.api.stored.update_record import Update, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, SETTLING, WARNING, Cause, Settled
from edgek.controllers.workloads import next_images
from edgek.projects import wording
from edgek.projects.project import Project
from edgek.projects.updates import port_check, probation
from edgek.projects.updates.attempts import group_state, groups, rewind_limits
from edgek.projects.updates.attempts.group_state import GroupState
from edgek.projects.updates.points import timeline
from edgek.projects.updates.records import empty_points
from edgek.projects.updates.triggers import followed_tags
from edgek.status.behaviours import published
from edgek.status.behaviours.registry import settled
from edgek.status.explain import offers, open_updates, undone
from edgek.status.explain.rewinds import caution
from edgek.status.words import general, rewinds, rollbacks
from edgek.status.words.draft import Draft
from edgek.status.words.terms import reworded
from edgek.util.classes import evolve


def draft(cause: Cause, snapshot: Snapshot, now: float) -> Draft | None:
    """Return the message, or None if the cause is not about an upgrade or a restore."""
    obj = snapshot.find(cause.key)
    if isinstance(obj, PersistentVolumeClaim):
        return rewinds.draft(cause, obj, snapshot, now)
    if cause.key.kind == "WorkloadPolicy":
        return _offered(cause, snapshot)
    if not (isinstance(obj, Workload) and wording.service_of(obj, snapshot)):
        return None
    update = update_of(obj)
    if update is None:
        return None
    if _is_silent_port(cause, obj, update, snapshot):  # The upgrade's own message has the step.
        plain = general.draft(cause, snapshot)
        choices = (plain.step, *plain.choices)
        return evolve(plain, step="", choices=choices)
    if cause.state == WARNING:
        return _warning(cause, obj, update, snapshot, now)
    verdict = settled(obj, snapshot, now)
    is_own = cause.source == cause.key
    if verdict.is_rolled_back and is_own:
        return rollbacks.draft(obj, snapshot, now)
    is_open = update.group and not update.group.is_over
    state = group_state.state_of(obj, snapshot) if is_open else None
    if state is None or state.is_over:
        return None
    if is_own and verdict.topic == f"group {state.policy}":
        return _waiting(obj, state, snapshot)
    if is_own and verdict.topic == f"update {state.number}":
        return _not_working(obj, update, snapshot, now)
    if cause.state == SETTLING or (state.phase == REVERTING and cause.source.kind == "Pod"):
        return _under_way(obj, update, state, snapshot)
    return None


def _is_silent_port(cause: Cause, workload: Workload, update: Update, snapshot: Snapshot) -> bool:
    """Return whether the cause is a published port of a new version that its ports hold up."""
    pod = snapshot.find(cause.source)
    if not (update.is_open and isinstance(pod, Pod) and port_check.fault(workload, pod, snapshot)):
        return False
    verdict = published.judged(pod, Settled(SETTLED, since_s=published.MISTAKE_S))
    return cause.reason in (verdict.reason, *(it.text for it in verdict.warnings))


def _offered(cause: Cause, snapshot: Snapshot) -> Draft | None:
    project = cause.key.namespace
    followers = followed_tags.by_policy(snapshot, project).get(cause.key, [])
    waiting = {key for key, _, _ in offers.untaken(followers)}
    members = [member for member, _ in followers if member.key in waiting]
    warnings = offers.settled(members[0], snapshot, Settled(SETTLED)).warnings if members else ()
    if not warnings or warnings[0].text != cause.reason:
        return None
    return Draft(
        f"For {project}, {reworded(cause.reason, project, snapshot)}.",
        step=f"upgrade with `{wording.update(*members)}`",
    )


def _warning(
    cause: Cause, workload: Workload, update: Update, snapshot: Snapshot, now: float
) -> Draft | None:
    quiet = Settled(SETTLED)
    restored = (caution(workload), *undone.verdict(workload, quiet, snapshot).warnings)
    if any(it.text == cause.reason for it in restored):
        return rollbacks.held_back(workload, snapshot)
    slow = open_updates.with_outage_warning(workload, update, quiet, snapshot, now).warnings
    if not any(it.text == cause.reason for it in slow):
        return None
    service = wording.service_of(workload, snapshot)
    return Draft(
        f"The new version of service {service} of {cause.key.namespace} has not come up yet.",
        f"It is undone unless it does within {probation.DEADLINE_S / 60:.0f} minutes of its start.",
        f"see what it does with `{wording.compose_command('logs', workload, snapshot)}`",
        (
            _way_back(workload, update, snapshot),
            f"Give it more time with `{wording.update(workload)} --extend`.",
        ),
        service=service,
        action="logs",
    )


def _under_way(workload: Workload, update: Update, state: GroupState, snapshot: Snapshot) -> Draft:
    project = workload.key.namespace
    service = wording.service_of(workload, snapshot)
    doing = reworded(state.awaited, project, snapshot)
    if update.group and update.group.purpose == RESTORE:
        return Draft(f"Service {service} of {project} is being restored.", doing, service=service)
    if state.phase == REVERTING and state.cause == workload.key:
        told = rollbacks.failure(workload, state.fault, snapshot)
        return evolve(told, now="The earlier version is being brought back.")
    if state.phase == REVERTING:
        return Draft(
            f"Service {service} waits until the upgrade of {project} is undone.", service=service
        )
    if update.group and update.group.is_led and update.new is None:
        return Draft(
            f"Service {service} keeps its version while {project} is upgraded.", service=service
        )
    if state.phase == PROBATION:
        doing = f"Service {service} is on probation."
    return Draft(f"The upgrade of {project} is under way.", doing, service=service)


def _waiting(workload: Workload, state: GroupState, snapshot: Snapshot) -> Draft:
    """Return the message for an update or a rollback that cannot go on without a person."""
    project = workload.key.namespace
    subject = f"The {'rollback' if state.phase == REVERTING else 'upgrade'} of {project} waits"
    for member in groups.workloads(project, snapshot):
        errors = map(next_images.unanswered, Project(project, snapshot).pods(member))
        if error := next((it for it in errors if it and it in state.awaited), ""):
            service = wording.service_of(member, snapshot)
            said, hint = released_texts.split_hint(error)
            return Draft(
                f"{subject}: the image of service {service} could not be pulled.",
                "The earlier version stays, and edgek keeps trying.",
                f"correct the image in the Compose file, and {rollbacks.applying(member)}",
                (hint or "If the name is right, wait for its registry.",),
                log=(said,),
                service=service,
            )
    step, *choices = reworded(state.remedy, project, snapshot).split("; or, ")
    return Draft(
        f"{subject}: {reworded(state.awaited, project, snapshot)}.",
        step=step,
        choices=tuple(choices),
    )


def _not_working(workload: Workload, update: Update, snapshot: Snapshot, now: float) -> Draft:
    """Return the message for a new version that does not work, and is left to the owner."""
    project = workload.key.namespace
    service = wording.service_of(workload, snapshot)
    pods = Project(project, snapshot).pods(workload)
    verdicts = (settled(pod, snapshot, now) for pod in pods)
    faults = [it.reason for it in verdicts if it.state != SETTLED]
    faults += filter(None, (port_check.fault(workload, pod, snapshot) for pod in pods))
    why = reworded(faults[0], project, snapshot) if faults else "it is not ready"
    attempt = rewind_limits.attempt_of(workload, snapshot)
    why_off = rewind_limits.why_forbidden(attempt, snapshot, now) if attempt else ""
    because = reworded(why_off, project, snapshot) or "it may still be starting"
    return Draft(
        f"Service {service} of {project} does not work since its upgrade: {why}.",
        f"Nothing was taken back, because {because}.",
        _way_back(workload, update, snapshot),
        (
            f"Read its log with `{wording.compose_command('logs', workload, snapshot)}`.",
            f"Keep it as it is with `{wording.update(workload)} --accept`.",
        ),
        service=service,
    )


def _way_back(workload: Workload, update: Update, snapshot: Snapshot) -> str:
    """Return the step that undoes an open update."""
    project = workload.key.namespace
    group = update.group
    members = groups.workloads(project, snapshot)
    changed = [it for it in members if (own := update_of(it)) and own.new] or [workload]
    if group and group.purpose and group.claims:
        step = f"go back with `{timeline.undo_command(project, group.snapshot, snapshot)}`"
        step += empty_points.restore_warning(project, group.snapshot, snapshot)
    elif tags := rollbacks.replaced_tags(changed):
        step = rollbacks.put_back(tags.values(), workload)
    else:
        flag = ["--with-data"] if (group.claims if group else update.data) else []
        step = f"go back with `{command('rollout undo', changed[0].key, *flag)}`"
    if group and group.lacks:
        names = ", ".join(wording.place_name(project, name, snapshot) for name in group.lacks)
        step += f", which runs the old version on the newer {names}"
    return step
