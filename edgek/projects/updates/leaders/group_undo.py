"""Reopens a group's passed update when a person undoes it with its data. The functions are pure.

`admission/steps/undo.py` records the request on one member. The leader then rolls the group back as
if the update had failed, or adds its refusal to the request, so that none takes effect later.
"""

from __future__ import annotations

from attrs import evolve

from edgek.api.stored.group_record import FETCHING, PASSED, PROBATION, STOPPING, UNDO
from edgek.api.stored.update_record import wanted
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects import wording
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import group_waits, groups
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.points import point_requests, restore_plan


def requester(attempt: Attempt) -> AttemptMember | None:
    """Return the member on which a person has asked to undo this attempt, if any."""
    parts = attempt.parts if attempt.group.phase in (FETCHING, STOPPING, PROBATION, PASSED) else ()
    number = str(attempt.number)
    return next((p for p in parts if p.workload.metadata.annotations.get(UNDO) == number), None)


def earlier_templates(attempt: Attempt) -> tuple[str, ...]:
    """Return "UID HASH" of each changed member's previous template, for `Group.earlier`."""
    return tuple(f"{part.uid} {probation.template_id(part.good)}" for part in attempt.changed())


def reopened(attempt: Attempt, snapshot: Snapshot) -> Attempt | str:
    """Return the attempt as it was on probation, or why it cannot be rolled back."""
    group = attempt.group
    parts = list[AttemptMember]()
    same = {p.uid for p in attempt.parts if p.revision == template_hash(wanted(p.workload))}
    for workload in groups.workloads(attempt.namespace, snapshot):
        if workload.metadata.uid in {*group.members} - same:
            return f"{wording.title(workload, snapshot)} has changed since the update"
    before = dict(entry.split() for entry in group.earlier)
    for part in attempt.parts:
        known = probation.stored_templates(part.workload, snapshot)
        good = next((t for t in known if probation.template_id(t) == before.get(part.uid)), None)
        if part.uid in before and good is None:
            return f"{part.title(snapshot)} no longer has its revision from before the update"
        parts.append(evolve(part, good=good or part.good))
    on_probation = evolve(attempt, parts=parts, group=evolve(group, phase=PROBATION, judged=()))
    if not on_probation.changed():
        return "no member that the update changed is left"
    return next((wait.awaited for wait in group_waits.waits(on_probation, snapshot)), on_probation)


def ask_restore(
    attempt: Attempt, part: AttemptMember, snapshot: Snapshot, now: float
) -> tuple[Write, ...]:
    """Return the writes that turn the member's undo request into one to restore the attempt's
    point, or that refuse it."""
    own = history.of(attempt.namespace, snapshot)
    plan = restore_plan.named(attempt.namespace, attempt.group.snapshot, snapshot)
    if own is None or plan.refusal:
        return refuse(attempt, part, plan.refusal or "the project's history has been deleted")
    asked = point_requests.ask_restore(own, f"undo{attempt.number}", now, attempt.group.snapshot)
    return *asked, *edit(part.workload, with_annotations(part.workload, {UNDO: None}))


def refuse(attempt: Attempt, part: AttemptMember, why: str) -> tuple[Write, ...]:
    """Return the write that adds the reason for a refusal to the member's undo request."""
    return edit(part.workload, with_annotations(part.workload, {UNDO: f"{attempt.number} {why}"}))
