"""What probation and rollback add to a workload's verdict and to `edgek why`."""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.workloadpolicy import PolicyRollback
from edgek.api.machinery import times
from edgek.api.podspec import references
from edgek.api.remedies.steps import Step, steps_of
from edgek.api.stored import digests
from edgek.api.stored.restarts import STAMP, restarts_of
from edgek.api.stored.update_record import PASSED, ROLLED_BACK, Update, as_run
from edgek.api.workload import Workload
from edgek.cluster.cache import update_marks
from edgek.cluster.cache.node_liveness import away_since
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict
from edgek.controllers.workloads import snapshots
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import rewind_limits
from edgek.projects.updates.records import saved_config
from edgek.status.explain.updates import group_updates, open_updates, rewinds, rollback_words


def verdict(
    workload: Workload, update: Update, running: Verdict, snapshot: Snapshot, now: float
) -> Verdict:
    """`running` is the verdict on the template that the controller runs."""
    if workload.metadata.deletion_timestamp is not None:
        return running
    since_s = max(0.0, now - update.since)
    if problem := snapshots.problem(workload, snapshot):
        reason, remedy = problem
        return Verdict(UNSETTLED, reason, since_s, remedy=remedy, warnings=running.warnings)
    waiting = None if running.state == SETTLED else _not_restored(workload, snapshot)
    if waiting is not None:
        return evolve(waiting, since_s=since_s, warnings=running.warnings)
    if update.state == ROLLED_BACK:
        if not probation.is_current(update, workload):
            waits = Verdict(SETTLING, "the controller has not processed the change yet")
            return waits if running.state == SETTLED else running
        if rewinds.is_by_hand(update):  # It runs what a person asked for, so this is no fault.
            caution = rewinds.caution(workload, snapshot)
            return evolve(running, warnings=(*running.warnings, caution))
        return _rolled_back(workload, update, running, snapshot, since_s)
    own = running
    is_tried = update.is_open and update.good and probation.pods_to_update(workload)
    if attempt := rewind_limits.attempt_of(workload, snapshot):
        own = open_updates.verdict(workload, update, attempt, running, snapshot, now)
        if open_updates.is_left_to_owner(attempt, snapshot, now):
            return own
    elif running.state == SETTLED and is_tried:
        reason = f"{running.reason}; the new template is on probation"
        own = evolve(running, state=SETTLING, reason=reason, since_s=since_s)
    return open_updates.with_outage_warning(workload, update, own, snapshot, now)


def _rolled_back(
    workload: Workload, update: Update, running: Verdict, snapshot: Snapshot, since_s: float
) -> Verdict:
    own = Verdict(
        UNSETTLED,
        f"its update was rolled back: {update.fault}",
        since_s,
        warnings=running.warnings,
        topic=f"rollback {update.number} of {workload.key}",
        is_rolled_back=True,
    )
    if not wording.service_of(workload, snapshot):
        first = steps_of(_correction(workload, update, running, snapshot))
        retry = Step("try this one again:", wording.retry(workload))
        return evolve(own, remedy=(*first, Step("apply a corrected template"), retry))
    project = workload.key.namespace
    members = group_updates.rolled_back(project, update, snapshot) if update.group else []
    if not members or members[0].key != workload.key:  # The first one tells of them all.
        members = [workload]
    gaps = rewinds.unaccepted(project, snapshot)
    told, steps = rollback_words.of_failed(workload, update, members, gaps, snapshot)
    return evolve(own, remedy=steps, told=told)


def _not_restored(workload: Workload, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict if a pod waits for data that edgek cannot restore."""
    for pod in filter(podstate.is_active, probation.pods_of(as_run(workload), snapshot)[0]):
        for waiting in filter(None, (c.state.waiting for c in podstate.container_statuses(pod))):
            if waiting.fact("cause") == "NotRestored":
                why = f"{wording.title(pod, snapshot)} cannot start: {waiting.fact('why')}"
                return Verdict(UNSETTLED, why, remedy=waiting.fact("remedy"), quotes=(pod.key,))
    return None


def _correction(workload: Workload, update: Update, running: Verdict, snapshot: Snapshot) -> str:
    """Return what helps after a rollback, other than a retry or another template, or ""."""
    before = update.good.metadata.annotations.get(STAMP, "") if update.good else ""
    if restarts_of(workload).stamp != before:
        return "correct the changed ConfigMap or Secret"
    good = probation.pods_of(as_run(workload), snapshot)[0] if running.state == UNSETTLED else ()
    fails = any(not (podstate.is_ready(p) or away_since(p, snapshot.presence)) for p in good)
    if fails and (names := _unsaved(workload, snapshot)):
        return f"put back {names} if it changed too"
    if digests.has_record(workload):
        from edgek.status.explain.updates import offers

        if failed := offers.undone(workload, snapshot):
            return f"wait for a newer image than {failed}"
    return ""


def _unsaved(workload: Workload, snapshot: Snapshot) -> str:
    template = as_run(workload).template()
    used = {(ref.kind, ref.name) for ref in references.of_pod(template.spec)}
    used -= {
        (key.kind, key.name) for key in saved_config.copies_in_use(workload, template, snapshot)
    }
    return " or ".join(map(" ".join, sorted(used)))


def _saved(workload: Workload, update: Update, snapshot: Snapshot) -> Iterator[str]:
    template = update.good or as_run(workload).template()
    copies = saved_config.copies_in_use(workload, template, snapshot).items()
    if keys := sorted(key for key, copy in copies if saved_config.differs(copy, snapshot)):
        names = " and ".join(f"{key.kind} {key.name}" for key in keys)
        yield f"the last good template's pods get the saved values of {names}, not the stored ones"
    is_tried = update.is_open and update.good and saved_config.is_saving(workload, snapshot)
    if is_tried and (keys := saved_config.unsaved(workload, template, snapshot)):
        names = " or ".join(f"{key.kind} {key.name}" for key in keys)
        yield f"a rollback would not undo a change of {names}: its earlier values were not saved"


def _restores(workload: Workload, update: Update, snapshot: Snapshot) -> Iterator[str]:
    spec = as_run(workload).template().spec
    for claim, volume in update_marks.volumes_of(workload, spec, snapshot.find):
        marks = update_marks.marks_of(volume, workload.metadata.uid or "")
        owed = next(filter(marks.has_left, update_marks.ordered(workload, update, marks)), None)
        if owed and not update_marks.why_not_restorable(claim, volume, owed):
            yield f"the claim {claim} gets the data of its snapshot {owed.name} before a pod starts"


def _what_rolls_back(
    workload: Workload, rule: PolicyRollback, snapshot: Snapshot, now: float
) -> str:
    """Describe the failures of a pod that would roll the open update back."""
    if attempt := rewind_limits.attempt_of(workload, snapshot):
        if why_off := rewind_limits.why_forbidden(attempt, snapshot, now):
            return f"no failure rolls it back, because {why_off}"
        if rewind_limits.only_exits_count(attempt, snapshot):
            return "it is rolled back only if one crashes"
    deadline_s = probation.deadline_s(workload, rule, snapshot)
    return f"it is rolled back if one crashes, flaps or is not ready after {deadline_s:.0f}s"


def lines(workload: Workload, update: Update, snapshot: Snapshot, now: float) -> Iterator[str]:
    yield from _restores(workload, update, snapshot)
    yield from _saved(workload, update, snapshot)
    at, rule = times.epoch_to_wire(update.since), probation.rule_of(workload, snapshot)
    if update.state == ROLLED_BACK:
        yield f"since {at} it runs the last good template, and not the one in its spec"
        if names := _unsaved(workload, snapshot):
            yield f"a rollback does not undo a change of {names}: every pod that starts gets it"
    elif update.state == PASSED and (update.group or rule):
        yield f"its template passed its probation at {at}, and is not rolled back any more"
    elif rule is None:
        return
    elif obstacle := probation.why_no_rollback(
        workload, probation.adjusted_to_rule(rule, update), snapshot
    ):
        yield f"this template cannot be rolled back: {obstacle}"
    else:
        yield (
            f"its template is on probation until its pods have been ready for {rule.probation}; "
            f"{_what_rolls_back(workload, rule, snapshot, now)}"
        )
        if probation.adjusted_to_rule(rule, update).data:
            yield "its claims get a snapshot before the new pods start, which a rollback restores"
