"""Tells a BackupSchedule when a rollback or a restore has reverted data. It is pure.

The schedule's newest point may then contain data that the owner has rejected, so it makes another.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import parsed_texts
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.machinery import times
from edgek.api.workload import WORKLOADS
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage import losses
from edgek.projects.updates.attempts import project_attempts
from edgek.storage.backup import projects

# The answers depend on the objects of these kinds.
KINDS = (ProjectHistory, PersistentVolume, PersistentVolumeClaim, *WORKLOADS.values())
COVERED = "rewoundAt"  # in the status's facts: the `latest` when the last run began


def latest(schedule: BackupSchedule, snapshot: Snapshot, now: float) -> float:
    """Return when the last rollback or restore of a project in the schedule began, or 0."""
    return max((time for _, time in _rewinds(schedule, snapshot, now)), default=0.0)


def need_run(schedule: BackupSchedule, snapshot: Snapshot, now: float) -> bool:
    """Return whether a rollback or restore has ended that began after the schedule's last run."""
    rewound = since_last_run(schedule, snapshot, now)
    return any(not projects.is_reverting(project, snapshot) for project in rewound)


def since_last_run(schedule: BackupSchedule, snapshot: Snapshot, now: float) -> set[str]:
    """Return the projects whose rollback or restore began after the schedule's last run."""
    status = schedule.status
    if COVERED in status.facts:  # Unlike the run's time, this is by the rewinding host's clock.
        covered = float(status.facts[COVERED])
    else:
        covered = times.to_epoch(status.start_time) if status.start_time else now
    return {project for project, time in _rewinds(schedule, snapshot, now) if time > covered}


def _rewinds(
    schedule: BackupSchedule, snapshot: Snapshot, now: float
) -> Iterator[tuple[str, float]]:
    """Yield the project and the time of each known rollback or restore. One that a wrong clock has
    dated ahead is left out, since it would hide all later ones."""
    found = list[tuple[str, float]]()
    for history in snapshot.list(ProjectHistory):
        project = history.key.namespace
        if attempt := project_attempts.last(project, snapshot):
            found += ((project, float(gap.split()[1])) for gap in attempt.group.gaps)
    for claim in snapshot.list(PersistentVolumeClaim):  # Its project may have no history.
        for loss in losses.of(claim):
            if loss.is_rollback() or parsed_texts.is_restore(loss.cause):
                found.append((claim.key.namespace, loss.until))
    asked = schedule.spec.namespaces
    for project, time in found:
        if (not asked or project in asked) and time <= now + times.SKEW_S:
            yield project, round(time, 3)  # The two records differ in their last digits.
