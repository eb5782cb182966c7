"""Says why the projects are not backed up, and how old their last backup is."""

from __future__ import annotations

import shlex

from edgek.api import released_texts
from edgek.api.answers.backups import outcome
from edgek.api.kinds.backupschedule import REMEDY, BackupSchedule
from edgek.api.machinery import times
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.controllers.settled import UNSETTLED, WARNING, Cause
from edgek.status.words import general, steps, terms
from edgek.status.words.draft import Draft
from edgek.status.words.terms import Terms
from edgek.util.classes import evolve


def draft(cause: Cause, schedule: BackupSchedule, projects: list[str], snapshot: Snapshot) -> Draft:
    repository, status = schedule.spec.repository, schedule.status
    words = Terms({**terms.of_site(projects, snapshot).phrases, repository: repository})
    again = f"`edgek protect --to {shlex.quote(repository)}`"
    last = "No backup there is complete yet."
    if status.last_success_time:
        last = f"The last complete backup there is of {times.to_wire(status.last_success_time)}."
    if cause.state == WARNING and schedule.spec.suspend:
        return Draft(f"The backups to {repository} are suspended", last, f"resume with {again}")
    leader, waiting = home.home_of(schedule, snapshot), home.waiting(schedule, snapshot)
    if waiting and waiting in cause.reason and leader in snapshot.presence.away:
        plain = general.in_terms(cause, words, snapshot)
        told = evolve(
            plain, happened=f"The backups to {repository} wait for host {leader}", now=last
        )
        if cause.state != WARNING:
            return told
        # No run is due yet, and the message about that host has the step.
        return evolve(told, step="", choices=(plain.step, *plain.choices))
    if cause.state != UNSETTLED or not status.problems:
        return general.in_terms(cause, words, snapshot)
    failure, advice, output = released_texts.backup_problem(status.problems[0])
    first, *choices = steps.of(evolve(cause, remedy=advice or "remove the cause"), words, snapshot)
    if status.facts.get(REMEDY):
        choices.append("`edgek status -o yaml` says how much room fewer backups would free")
    more = f" (and {len(status.problems) - 1} more)" if status.problems[1:] else ""
    told_failure = outcome(words.reworded(failure), is_complete=status.has_only_cleanup_failed())
    step = f"{first}; then back up at once with {again}"
    if all(map(released_texts.is_locked_out, status.problems)):
        step, choices = f"{advice}. edgek then goes on by itself", []
    return Draft(
        happened=f"The backup to {repository} {told_failure}{more}",
        now=f"{last} edgek keeps trying.",
        step=step,
        choices=tuple(choices),
        log=tuple(output.splitlines()),
    )
