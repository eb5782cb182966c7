"""Retells the causes that an upgrade or a rollback under way explains. Pure."""

from __future__ import annotations

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.pod import Pod
from edgek.api.stored.group_record import PROBATION, RESTORE, REVERTING
from edgek.api.stored.update_record import Update, update_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, WARNING, Cause, Explanation
from edgek.projects import wording
from edgek.projects.updates import port_check
from edgek.projects.updates.attempts import group_state
from edgek.projects.updates.attempts.group_state import GroupState
from edgek.status.explain.updates import rollback_words
from edgek.status.words import defaults
from edgek.util.classes import evolve


def retold(cause: Cause, snapshot: Snapshot, *, quotes_faults: bool = True) -> Cause:
    """Return the cause as it is, unless it is part of a service's open update."""
    obj = snapshot.find(cause.key)
    if not (isinstance(obj, Workload) and wording.service_of(obj, snapshot)):
        return cause
    update = update_of(obj)
    if update is None:
        return cause
    if update.is_open and _is_silent_port(cause, obj, snapshot):  # The upgrade has the next step.
        choices = [evolve(step, is_choice=True) for step in cause.steps]
        told = cause.told or defaults.for_project(cause, snapshot)
        return evolve(cause, steps=choices, told=told)
    is_open = update.group and not update.group.is_over and cause.state != WARNING
    state = group_state.state_of(obj, snapshot) if is_open else None
    if state is None or state.is_over:
        return cause
    if cause.state == SETTLING or (state.phase == REVERTING and cause.source.kind == Pod.KIND):
        told = _under_way(obj, update, state, snapshot, quotes_faults=quotes_faults)
        return evolve(cause, steps=(), told=told)
    return cause


def _is_silent_port(cause: Cause, workload: Workload, snapshot: Snapshot) -> bool:
    """Return whether the cause is in a ready pod of a new version that its ports hold up."""
    pod = snapshot.find(cause.source)
    if cause.recurring or not (isinstance(pod, Pod) and podstate.is_ready(pod)):
        return False
    return bool(port_check.fault(workload, pod, snapshot))


def _under_way(
    workload: Workload,
    update: Update,
    state: GroupState,
    snapshot: Snapshot,
    *,
    quotes_faults: bool,
) -> Explanation:
    project = workload.key.namespace
    service = wording.service_of(workload, snapshot)
    doing = state.wait.awaited and f"At the moment, {state.wait.awaited}."
    if update.group and update.group.purpose == RESTORE:
        return Explanation(
            f"Service {service} of {project} is being restored.", doing, service=service
        )
    if state.phase == REVERTING and state.cause == workload.key:
        told = rollback_words.failure(workload, state.fault, snapshot, quotes=quotes_faults)
        return evolve(told, now="The earlier version is being brought back.")
    if state.phase == REVERTING:
        happened = f"Service {service} waits until the upgrade of {project} is undone."
        return Explanation(happened, service=service)
    if update.group and update.group.is_led and update.new is None:
        happened = f"Service {service} keeps its version while {project} is upgraded."
        return Explanation(happened, service=service)
    if state.phase == PROBATION:
        doing = f"Service {service} is on probation."
    return Explanation(f"The upgrade of {project} is under way.", doing, service=service)
