"""The verdicts after a project has gone back to a restore point. They make one cause."""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.stored.group_record import RESTORE, REVERTING
from edgek.api.stored.update_record import ROLLED_BACK, Update
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import UNSETTLED, Cause, Caution, Settled
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Loss
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import group_state, project_attempts
from edgek.util.classes import evolve

WARNING_S = 24 * 3600  # how long a confirmed restore is a warning


def of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Settled | None:
    """Return the verdict that all rewound claims share, unless this claim has other losses."""
    project = claim.key.namespace
    rewinds = unaccepted(project, snapshot)
    if not rewinds or not all(map(Loss.is_rewind, losses.pending(claim))):
        return None
    spans = list(dict.fromkeys(map(_span, rewinds)))
    shown = " and ".join(spans[-losses.SHOWN_MAX :])
    if len(spans) > losses.SHOWN_MAX:
        shown += ", and in earlier spans"
    return Settled(
        UNSETTLED,
        f"the project {project} was rewound, so it lacks any writes {shown}",
        remedy=remedy(project, snapshot),
        topic=f"rewound at {rewinds[-1].until}",
        is_rolled_back=True,
    )


def with_confirmed(
    claim: PersistentVolumeClaim, own: Settled, snapshot: Snapshot, now: float
) -> Settled:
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
    if snapshot.get(RestorePoint, project, last.point):
        advice += f"; to undo the restore, run `edgek project restore {project} {last.point}`"
    text = f"the project {project} was restored, so it lacks any writes {_span(last)}"
    return evolve(
        own,
        warnings=(*own.warnings, Caution(text, advice, source)),
        changes_in_s=min(left_s, own.changes_in_s or left_s),
    )


def remedy(project: str, snapshot: Snapshot) -> str:
    """Say how to accept or undo the project's last rewind, or return "" if that is dismissed."""
    rewinds = unaccepted(project, snapshot)
    if not rewinds:
        return ""
    accept = f"accept the rewind with `edgek project dismiss {project}`"
    attempt = project_attempts.under_way(project, snapshot)
    if attempt and attempt.group.purpose == RESTORE:
        accept = f"let the restore finish; then {accept}"
    saved = rewinds[-1].point
    if snapshot.get(RestorePoint, project, saved) is None:
        return f"{accept}; no restore point has the rewound writes"
    return f"{accept}, or undo it with `edgek project restore {project} {saved}`"


def during_rollback(cause: Cause, snapshot: Snapshot) -> Cause:
    """Return a recurring cause with nothing to fix or dismiss, if a rollback is removing it."""
    workload = snapshot.find(cause.key)
    state = group_state.state_of(workload, snapshot) if isinstance(workload, Workload) else None
    if state is None or state.phase != REVERTING:
        return cause
    advice = "wait: its update is being rolled back"
    if state.remedy:
        advice = f"its rollback waits ({state.awaited}): {state.remedy}"
    return evolve(cause, remedy=advice, recurring=False)


def is_by_hand(update: Update) -> bool:
    """Return whether the attempt is a restore that a person asked for, and has ended."""
    group = update.group
    if group is None:
        return False
    return group.purpose == RESTORE and group.is_over and group.is_undone_by_hand


def of_workload(workload: Workload, update: Update, running: Settled) -> Settled | None:
    """Return the verdict on a workload that a person has restored, or None for any other.

    It runs what that person asked for, so the difference from its spec is only a warning."""
    is_restored = update.state == ROLLED_BACK and is_by_hand(update)
    if not (is_restored and probation.is_current(update, workload)):
        return None
    return evolve(running, warnings=(*running.warnings, caution(workload)))


def caution(workload: Workload) -> Caution:
    """Return the warning that a restored workload differs from its spec."""
    retry = wording.retry(workload)
    return Caution(
        "it runs the version and settings of a restore point, and not those that were applied last",
        f"apply the version that you want, or run the newer one again: {retry}",
    )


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
