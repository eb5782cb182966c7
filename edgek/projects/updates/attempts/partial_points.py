"""Handles an update for which no complete restore point can be taken. It is pure.

The update waits until the cause is gone, or its owner has left that data out. Without room, it
checks again every two minutes. If a snapshot fails for another reason, it ends until it is retried.
No failure rewinds an update from which data was left out once (`rewind_limits.py`).
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.remedies.steps import Command, Step, Steps, edgek
from edgek.api.stored.group_record import Group
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.storage import places
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, data_kinds, groups
from edgek.projects.updates.attempts.groups import Attempt


def omissions(attempt: Attempt, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the places that the owner has left out of this update alone."""
    if not history.of(attempt.namespace, snapshot) or attempt.keeps_images():
        return ()
    lacks = coverage.of(attempt.namespace, snapshot).lacks
    return tuple(sorted({lack.name for lack in lacks if lack.is_once}))


def unsaved(namespace: str, group: Group, snapshot: Snapshot) -> list[str]:
    """Return the data that an update may migrate, and that its undo would not bring back.

    An image's volume does not count, because each version has its own. Neither does a media
    library, nor a sub-folder without a database."""
    covered = coverage.of(namespace, snapshot)
    point = snapshot.get(RestorePoint, namespace, group.snapshot)
    names = list(point.spec.lacks if point else covered.omitted_names())
    for place in (lack.place for lack in covered.lacks if lack.name in names):
        if place.kind == places.IMAGE or data_kinds.is_library(place, snapshot):
            names = [name for name in names if name != place.name]
    for claim in covered.claims:
        folders = (it for it in claim.left_out if data_kinds.is_database(claim.place, snapshot, it))
        names += (f"{claim.name}/{folder}" for folder in folders)
    return names


def failure(attempt: Attempt, snapshot: Snapshot) -> str:
    """Return why a node could not take the attempt's snapshots, or ""."""
    failed = _failed_volumes(attempt, snapshot)
    if not failed:
        return ""
    problem = groups.problem_of(next(iter(failed.values())), attempt.group)
    if not attempt.group.purpose:
        return problem
    once = leave_out_command(attempt.namespace, failed).plus("--once")
    return f"{problem}; to go on once with no way back for that data, run `{once}` and retry"


def lacks_only_room(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether each snapshot that has failed did so for lack of disk space."""
    failed = _failed_volumes(attempt, snapshot).values()
    return all(groups.marks_of(volume, attempt.group).lacks_room for volume in failed)


def _failed_volumes(attempt: Attempt, snapshot: Snapshot) -> dict[str, PersistentVolume]:
    volumes = attempt.volumes(snapshot).items()
    return {name: volume for name, volume in volumes if groups.problem_of(volume, attempt.group)}


def left_out(attempt: Attempt, snapshot: Snapshot) -> set[str]:
    """Return the places and sub-folders that the attempt's point leaves out.

    A restore does not touch the sub-folders that its target lacks, so it need not save them."""
    names = coverage.left_out(attempt.namespace, snapshot).union(attempt.group.without)
    if target := snapshot.get(RestorePoint, attempt.namespace, attempt.group.target):
        for claim in target.spec.claims:
            names.update(f"{claim.name}/{folder}" for folder in claim.left_out)
    return names


def coverage_id(namespace: str, snapshot: Snapshot) -> str:
    """Return an id of the project's next restore point and of what it covers.

    A report of too little space has it, and so expires with a new setting or another update."""
    claims = [(claim.name, claim.left_out) for claim in coverage.of(namespace, snapshot).claims]
    return short_hash(coverage.next_point_id(namespace, snapshot), claims, length=10)


def awaits_space(attempt: Attempt, volume: PersistentVolume, snapshot: Snapshot) -> bool:
    """Return whether the update waits because the volume's node lacks disk space for its point."""
    marks = groups.marks_of(volume, attempt.group)
    if not (marks.lacks_room and attempt.parts):
        return False
    return marks.scope == coverage_id(attempt.namespace, snapshot)


def no_space_step(attempt: Attempt, volume: PersistentVolume) -> Step:
    """Return the advice for an update that lacks space. Only a sub-folder is left out for good."""
    names = groups.marks_of(volume, attempt.group).fits_without or attempt.group.claims
    if all("/" in name for name in names):
        command = leave_out_command(attempt.namespace, names)
        return Step("run", command, condition="to leave the largest folder out of restore points")
    return once_step(attempt.namespace, names)


def once_step(namespace: str, names: Iterable[str]) -> Step:
    """Return the step that lets the waiting change go on without a copy of these places."""
    once = leave_out_command(namespace, names).plus("--once")
    return Step("run", once, condition="to go on once with no way back for that data")


def lack_steps(namespace: str, lacks: Iterable[coverage.OmittedPlace]) -> Steps:
    """Return the steps that leave these places out of the next point, and out of all."""
    names = list(dict.fromkeys(lack.name for lack in lacks))
    always = leave_out_command(namespace, names)
    return once_step(namespace, names), Step("run", always, condition="to always leave it out")


def leave_out_command(namespace: str, names: Iterable[str]) -> Command:
    """Return the command that leaves these places out of the project's points."""
    return edgek("data", "-n", namespace, *(w for name in names for w in ("--leave-out", name)))
