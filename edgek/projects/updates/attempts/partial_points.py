"""Handles an update for which no complete restore point can be taken. It is pure.

The update waits for its owner's answer, unless `groups.is_best_effort` says that it is a mere edit.
That one leaves out as little as it can, and no failure rewinds it (`rewind_limits.py`).

Without room, an edit leaves out the largest sub-folders that hold no database, or else the largest
claims, while any other update checks again every two minutes. If a snapshot fails, an edit leaves
out that host's claims, and any other update ends until it is retried. An edit waits a minute for an
unreachable host with claims, and without limit if that host leads the update, may be leading the
project (`sole_host.py`) or has a changed service's data.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.steps import Command, Step, edgek
from edgek.api.stored.group_record import Group
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.storage import places
from edgek.projects.updates import history
from edgek.projects.updates.attempts import coverage, groups
from edgek.projects.updates.attempts.groups import Attempt
from edgek.util.classes import evolve


def omissions(attempt: Attempt, snapshot: Snapshot) -> tuple[str, ...]:
    """Return what the update's point will omit although no permanent setting leaves it out.

    An image's volume does not count, because each version has its own."""
    group = attempt.group
    if not history.of(attempt.namespace, snapshot) or attempt.keeps_images():
        return ()
    covered = coverage.of(attempt.namespace, snapshot)
    names = {lack.name for lack in covered.lacks if lack.is_once}
    if groups.is_best_effort(attempt, snapshot):
        names.update(lack.name for lack in covered.unanswered() if lack.place.kind != places.IMAGE)
    if group.purpose:
        names.update(claim.name for claim in covered.claims if claim.name not in group.claims)
    return tuple(sorted({*names, *group.without}))


def after_failure(plan: Attempt, failed: Attempt, snapshot: Snapshot) -> Attempt | None:
    """Return the attempt to begin after a node's snapshot has failed, or None if the update must
    end. An attempt that lacks disk space then waits in Fetching, where all pods run."""
    group = failed.group
    volumes = {n: v for n, v in failed.volumes(snapshot).items() if groups.problem_of(v, group)}
    marks = {name: groups.marks_of(volume, group) for name, volume in volumes.items()}
    if not groups.is_best_effort(plan, snapshot):
        return plan if all(own.lacks_room for own in marks.values()) else None
    without = set(group.without)
    for name, own in marks.items():
        untried = set(own.fits_without or ()).difference(group.without)
        without.update(untried or (name,))
    why = groups.problem_of(next(iter(volumes.values())), group)
    smaller = evolve(plan.group, without=tuple(sorted(without)), why_without=why)
    return evolve(plan, group=groups.without_claims(smaller, without))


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
    if not (marks.lacks_room and attempt.parts) or groups.is_best_effort(attempt, snapshot):
        return False
    return marks.scope == coverage_id(attempt.namespace, snapshot)


def no_space_step(attempt: Attempt, volume: PersistentVolume) -> Step:
    """Return the advice for an update that lacks space. Only a sub-folder is left out for good."""
    names = groups.marks_of(volume, attempt.group).fits_without or attempt.group.claims
    command = leave_out_command(attempt.namespace, names)
    if all("/" in name for name in names):
        return Step("run", command, condition="to leave the largest folder out of restore points")
    once = command.plus("--once")
    return Step("run", once, condition="to go on once with no way back for that data")


def unaccepted_omissions(namespace: str, group: Group, snapshot: Snapshot) -> list[str]:
    """Return what the update's point omitted, except what its owner has left out since."""
    if not group.lacks:
        return []
    accepted = {lack.name for lack in coverage.of(namespace, snapshot).lacks if lack.is_accepted}
    accepted |= coverage.left_out(namespace, snapshot)
    return [name for name in group.lacks if name not in accepted]


def leave_out_command(namespace: str, names: Iterable[str]) -> Command:
    """Return the command that leaves these places out of the project's points."""
    return edgek("data", "-n", namespace, *(w for name in names for w in ("--leave-out", name)))
