"""The messages about writes that a rollback or a restore has taken back. Pure."""

from __future__ import annotations

from datetime import datetime

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.stored.group_record import RESTORE
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLED, Cause, Settled
from edgek.controllers.storage import losses
from edgek.controllers.storage.losses import Loss
from edgek.projects.updates.attempts import project_attempts
from edgek.status.explain import rewinds
from edgek.status.words.draft import Draft
from edgek.util.humanize import counted

_UNITS_S = {"day": 86400, "hour": 3600, "minute": 60}


def draft(
    cause: Cause, claim: PersistentVolumeClaim, snapshot: Snapshot, now: float
) -> Draft | None:
    """Return the message for a cause in this claim, or None if it is not about a rewind."""
    project = claim.key.namespace
    verdict = rewinds.of_claim(claim, snapshot)
    confirmed = rewinds.with_confirmed(claim, Settled(SETTLED), snapshot, now).warnings
    if verdict and verdict.reason == cause.reason:
        gaps = rewinds.unaccepted(project, snapshot)
    elif any(it.text == cause.reason for it in confirmed):
        agreed = (it for it in losses.of(claim) if it.is_confirmed)
        last = max(agreed, key=lambda it: (it.until, it.since))
        return Draft(
            f"The project {project} was restored to its data of {moment(last.since, now)}.",
            f"{taken_back([last], now)} This warning ends after a day.",
            choices=ways_forward(project, last, snapshot),
        )
    else:
        return None
    data = f"its data of {moment(gaps[-1].since, now)}"
    attempt = project_attempts.under_way(project, snapshot)
    if attempt and attempt.group.purpose == RESTORE:
        return Draft(f"The project {project} is going back to an earlier restore point.")
    choices = ways_forward(project, gaps[-1], snapshot)
    keeper = f"The restore point {gaps[-1].point}" if choices else "No restore point"
    return Draft(
        f"The project {project} went back to {data}.",
        f"{taken_back(gaps, now)} {keeper} has the data that was replaced.",
        f"accept that with `edgek project dismiss {project}`",
        choices,
        action="dismiss",
    )


def taken_back(gaps: list[Loss], now: float) -> str:
    """Say which writes are missing. It follows a sentence with the time of the last gap's start."""
    *earlier, (since, until) = dict.fromkeys((gap.since, gap.until) for gap in gaps)
    text = f"Writes of the {_length(until - since)} since then were taken back."
    spans = [f"from {moment(start, now)} to {moment(end, now)}" for start, end in earlier]
    if len(spans) > losses.SHOWN_MAX:
        spans = [*spans[-losses.SHOWN_MAX :], "of earlier periods"]
    return f"{text} So were those {' and '.join(spans)}." if spans else text


def ways_forward(project: str, gap: Loss, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the choice that brings back the writes of a gap, if a point has them."""
    if snapshot.get(RestorePoint, project, gap.point) is None:
        return ()
    restore = f"edgek project restore {project} {gap.point}"
    return (f"Return to the replaced data and its version with `{restore}`.",)


def moment(at: float, now: float) -> str:
    """Return a time in this host's zone, with the date unless that is today's."""
    then, today = (datetime.fromtimestamp(each).astimezone() for each in (at, now))
    return f"{then:%H:%M:%S %Z}" if then.date() == today.date() else f"{then:%Y-%m-%d %H:%M:%S %Z}"


def _length(seconds: float) -> str:
    for unit, length_s in _UNITS_S.items():
        if seconds >= 2 * length_s:
            return counted(round(seconds / length_s), unit)
    return counted(max(1, round(seconds)), "second")
