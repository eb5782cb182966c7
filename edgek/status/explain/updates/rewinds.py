"""The verdicts after a project has gone back to a restore point. They make one cause."""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.remedies.steps import Step, Steps, edgek, remedy_of
from edgek.api.stored.group_record import RESTORE, REVERTING
from edgek.api.stored.update_record import Update
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import UNSETTLED, Cause, Caution, Explanation, Verdict
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Loss
from edgek.projects import wording
from edgek.projects.updates.attempts import group_state, project_attempts
from edgek.projects.updates.records.empty_points import restore_command
from edgek.status.explain.updates.rollback_words import moment, of_held_back, outermost, taken_back
from edgek.util.classes import evolve

WARNING_S = 24 * 3600  # how long a confirmed restore is a warning


def of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Verdict | None:
    """Return the verdict that all rewound claims share, unless this claim has other losses."""
    project = claim.key.namespace
    rewinds = unaccepted(project, snapshot)
    if not rewinds or not all(map(Loss.is_rewind, losses.pending(claim))):
        return None
    spans = list(dict.fromkeys(map(_span, outermost(rewinds))))
    shown = " and ".join(spans[-losses.SHOWN_MAX :])
    if len(spans) > losses.SHOWN_MAX:
        shown += ", and in earlier spans"
    last = rewinds[-1]
    now = taken_back(rewinds)
    if _ways_forward(project, last, snapshot):
        now += f" The restore point {last.point} has the data that was replaced."
    told = Explanation(f"The project {project} went back to its data of {moment(last.since)}.", now)
    if _is_restoring(project, snapshot):
        told = Explanation(f"The project {project} is going back to an earlier restore point.")
    return Verdict(
        UNSETTLED,
        f"the project {project} was rewound, so it lacks any writes {shown}",
        remedy=steps(project, snapshot),
        told=told,
        topic=f"rewound at {last.until}",
        is_rolled_back=True,
    )


def with_confirmed(
    claim: PersistentVolumeClaim, own: Verdict, snapshot: Snapshot, now: float
) -> Verdict:
    """Return the verdict `own`, with the project's one warning of its last confirmed restore."""
    project = claim.key.namespace
    claims = snapshot.list(PersistentVolumeClaim, project)
    confirmed = [(loss, it.key) for it in claims for loss in losses.of(it) if loss.is_confirmed]
    if not confirmed:
        return own
    last, source = max(confirmed, key=lambda it: (it[0].until, it[0].point, it[1]))
    left_s = last.until + WARNING_S - now
    if left_s <= 0:
        return own
    advice = "nothing needs to be done, and this warning ends after a day"
    if choices := _ways_forward(project, last, snapshot):
        advice += f"; to undo the restore, run `edgek project restore {project} {last.point}`"
    text = f"the project {project} was restored, so it lacks any writes {_span(last)}"
    told = Explanation(
        f"The project {project} was restored to its data of {moment(last.since)}.",
        f"{taken_back([last])} This warning ends after a day.",
    )
    choices = choices or (Step("nothing needs to be done", is_choice=True),)
    return evolve(
        own,
        warnings=(*own.warnings, Caution(text, advice, source, steps=choices, told=told)),
        changes_in_s=min(left_s, own.changes_in_s or left_s),
    )


def steps(project: str, snapshot: Snapshot) -> Steps:
    """Return how to accept or undo the project's last rewind, unless that is dismissed."""
    rewinds = unaccepted(project, snapshot)
    if not rewinds:
        return ()
    choices = _ways_forward(project, rewinds[-1], snapshot)
    lost = "" if choices else "; no restore point has the rewound writes"
    accept = Step("accept the rewind with", edgek("project", "dismiss", project), lost)
    if _is_restoring(project, snapshot):
        accept = Step("let the restore finish", then=accept)
    return accept, *choices


def _is_restoring(project: str, snapshot: Snapshot) -> bool:
    attempt = project_attempts.under_way(project, snapshot)
    return attempt is not None and attempt.group.purpose == RESTORE


def _ways_forward(project: str, gap: Loss, snapshot: Snapshot) -> Steps:
    """Return the choice that brings back the writes of a gap, if a point has them."""
    if snapshot.get(RestorePoint, project, gap.point) is None:
        return ()
    restore = restore_command(project, gap.point)
    return (Step("return to the replaced data and its version with", restore, is_choice=True),)


def during_rollback(cause: Cause, snapshot: Snapshot) -> Cause:
    """Return a recurring cause with nothing to fix or dismiss, if a rollback is removing it."""
    workload = snapshot.find(cause.key)
    state = group_state.state_of(workload, snapshot) if isinstance(workload, Workload) else None
    if state is None or state.phase != REVERTING:
        return cause
    advice: Steps = (Step("wait: its update is being rolled back"),)
    if state.wait.steps:
        advice = because(f"its rollback waits ({state.wait.awaited})", state.wait.steps)
    return evolve(cause, remedy=remedy_of(advice), steps=advice, recurring=False)


def because(fact: str, steps: Steps) -> Steps:
    """Return the steps, with the fact that calls for them before the first."""
    condition = ", ".join(filter(None, (f"as {fact}", steps[0].condition)))
    return evolve(steps[0], condition=condition), *steps[1:]


def is_by_hand(update: Update) -> bool:
    """Return whether the attempt is a restore that a person asked for, and has ended."""
    group = update.group
    if group is None:
        return False
    return group.purpose == RESTORE and group.is_over and group.is_undone_by_hand


def caution(workload: Workload, snapshot: Snapshot) -> Caution:
    """Return the warning that a restored workload differs from its spec."""
    retry = wording.retry(workload)
    warning = Caution(
        "it runs the version and settings of a restore point, and not those that were applied last",
        f"apply the version that you want, or run the newer one again: {retry}",
        steps=(Step("apply the version that you want"), Step("run the newer one again:", retry)),
    )
    if not wording.service_of(workload, snapshot):
        return warning
    told, choices = of_held_back(workload, snapshot)
    return evolve(warning, told=told, steps=choices)


def unaccepted(project: str, snapshot: Snapshot) -> list[Loss]:
    """Return the losses from going back to restore points, the latest last, if one is pending. Of
    one rewind, those whose writes are in a point come last."""
    if not snapshot.has(ProjectHistory, project):
        return []
    claims = snapshot.list(PersistentVolumeClaim, project)
    if not any(loss.is_rewind() for claim in claims for loss in losses.pending(claim)):
        return []
    every_loss = (loss for claim in claims for loss in losses.of(claim))
    return sorted(filter(Loss.is_rewind, every_loss), key=lambda it: (it.until, it.since, it.point))


def _span(loss: Loss) -> str:
    return f"from {times.epoch_to_wire(loss.since)} to {times.epoch_to_wire(loss.until)}"
