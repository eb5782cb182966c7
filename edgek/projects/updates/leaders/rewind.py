"""Builds the commit in which a restore reverts the versions and reports the lost writes. Pure.

From that commit on, the restore can only go forward, and no pod runs until the data is back too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from edgek.api import parsed_texts
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RESTORED_AT, ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.stored.group_record import (
    PROBATION,
    REQUESTED,
    RESTORE,
    REVERTING,
    ROLLED_BACK,
    UNDONE,
    UNGROUPED,
    Group,
)
from edgek.api.stored.point_requests import open_requests
from edgek.api.stored.update_record import update_of, wanted
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import template_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.attempts import groups, migrations, project_attempts
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.leaders.group_leader import AHEAD, Leader
from edgek.projects.updates.points import new_points
from edgek.projects.updates.records import overtaken, versions
from edgek.util.classes import evolve

GAPS_MAX = 20  # A project remembers what this many of its last restores have taken back.


def begin(
    own: ProjectHistory,
    restore: Attempt,
    point: RestorePoint,
    snapshot: Snapshot,
    now: float,
    me: str,
) -> tuple[Write, ...]:
    """Return the writes with which the restore and the project's workloads enter Reverting.

    The point's data may itself lack writes that the current data has. Those are lost again."""
    inherited = history.gaps_in(point)
    gaps = (*inherited, f"{new_points.taken_at(point)} {now}")[-GAPS_MAX:]
    lost = [gap for gap in gaps if gap not in restore.group.gaps]
    restore = evolve(restore, group=evolve(restore.group, gaps=gaps))
    writes = [
        *project_attempts.enter(own, restore, REVERTING, now, me),
        *overtaken.restore_marks(own, point),
        *_report_losses(own, restore, lost, snapshot),
    ]
    if restore.group.rewound:  # Then all services stop, and their containers are created anew.
        writes += edit(own, with_annotations(own, {RESTORED_AT: str(now)}))
    if failed := _failed_update(restore, snapshot):
        return *writes, *Leader(failed, snapshot, now, me).revert_members()
    back = versions.put_back(point, snapshot, me)
    writes += back.writes
    for attempt in _restored_groups(restore, back, snapshot):
        with_jobs = _with_jobs(attempt, point, snapshot)
        writes += Leader(with_jobs, snapshot, now, me).revert_members()
    return tuple(writes)


def in_one_commit(
    restore: Attempt, point: RestorePoint, ahead: int, snapshot: Snapshot, now: float, me: str
) -> Iterator[Write]:
    """Yield the writes that revert the versions and end every update, for a commit that also
    replaces the data. The records' numbers are raised by `ahead`."""
    if own := history.of(restore.namespace, snapshot):
        yield from overtaken.restore_marks(own, point)
    back = versions.put_back(point, snapshot, me)
    yield from back.writes
    for attempt in _restored_groups(restore, back, snapshot):
        ended = evolve(_with_jobs(attempt, point, snapshot), number=attempt.number + ahead)
        yield from Leader(ended, snapshot, now, me).revert_members(ROLLED_BACK)


def is_confirmed(own: ProjectHistory, group: Group) -> bool:
    """Return whether a person has agreed to the open restore at a prompt, and can undo it."""
    agreed = {request.id for request in open_requests(own) if request.is_confirmed}
    return group.request in agreed and not group.discards


def _report_losses(
    own: ProjectHistory, restore: Attempt, gaps: list[str], snapshot: Snapshot
) -> Iterator[Write]:
    """Yield the writes that report the periods of lost writes on each rewound claim."""
    group = restore.group
    cause = f"it was restored to {group.target}" if group.request else parsed_texts.ROLLED_BACK
    for name, volume in restore.volumes(snapshot).items():
        claim = snapshot.get(PersistentVolumeClaim, restore.namespace, name)
        if claim is None or name not in group.rewound:
            continue
        saved = group.point_with(name)
        marks = losses.regained_from(claim, group.target)
        for gap in gaps:
            since, until = map(float, gap.split())
            loss = losses.Loss(
                cause,
                since,
                until,
                volume.node(),
                reason=losses.ROLLBACK,
                point=saved,
                is_confirmed=is_confirmed(own, group),
            )
            marks |= losses.marks(loss)
        yield from edit(claim, with_annotations(claim, marks))


def _failed_update(restore: Attempt, snapshot: Snapshot) -> Attempt | None:
    """Return the update that the restore rolls back, with its fault. Return None for a person's
    restore, and if a member has been deleted meanwhile."""
    group = restore.group
    for update in project_attempts.open_updates(restore.namespace, snapshot):
        is_complete = {part.uid for part in update.parts} == set(group.members)
        if is_complete and update.group.phase == PROBATION and not group.request:
            failed = evolve(
                update.group,
                claims=group.rewound,
                cause=group.cause,
                fault=group.fault,
                reason=group.reason,
            )
            return evolve(update, group=failed)
    return None


def _restored_groups(
    restore: Attempt, back: versions.PutBack, snapshot: Snapshot
) -> Iterator[Attempt]:
    """Yield an attempt for each group, and one for all other workloads, whose good templates are
    those of the point."""
    fault = restore.group.fault or UNDONE
    workloads = groups.workloads(restore.namespace, snapshot)
    by_policy = defaultdict[str, list[AttemptMember]](list)
    for workload in workloads:
        policy = groups.policy_of(workload, snapshot) or UNGROUPED
        by_policy[policy].append(_restored_part(workload, back, fault, snapshot))
    number = max((u.number for u in map(update_of, workloads) if u), default=0) + AHEAD
    for policy, parts in by_policy.items():
        cause = next((part.uid for part in parts if part.changes or part.fault), "")
        group = Group(
            policy=policy,
            purpose=RESTORE,
            members=tuple(part.uid for part in parts),
            claims=restore.group.rewound,
            snapshot=restore.group.target,
            cause=cause,
            fault=fault if cause else "",
            reason=restore.group.reason or REQUESTED,
        )
        yield Attempt(restore.namespace, group, parts, number)


def _restored_part(
    workload: Workload, back: versions.PutBack, fault: str, snapshot: Snapshot
) -> AttemptMember:
    """Return the workload as a member whose good template is the point's. A workload that the
    point does not know stays on the template that it runs."""
    key = workload.key
    good = back.templates.get(key) or history.running(workload, snapshot)
    edited = back.workloads.get(key, workload)
    new = wanted(edited)
    return AttemptMember(
        edited, template_hash(new), good, new, fault if key in back.other_values else ""
    )


def _with_jobs(attempt: Attempt, point: RestorePoint, snapshot: Snapshot) -> Attempt:
    """Return the attempt with the lists of awaited Jobs that are kept, and that run again.

    If a version goes back, what a Job did after the point is undone, as in any rollback."""
    staying = []
    for job in attempt.jobs(snapshot):
        ended = job.status.completion_time
        if not attempt.changed() or (ended and times.to_epoch(ended) <= new_points.taken_at(point)):
            staying.append(job.metadata.uid or "")
    again = tuple(job.key.name for job in migrations.established(attempt, snapshot))
    return evolve(attempt, group=evolve(attempt.group, jobs=tuple(staying), migrations=again))
