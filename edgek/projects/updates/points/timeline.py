"""Gives each of a project's points its standing, whichever store has it. The functions are pure.

A rollback or a restore of the whole project leaves a gap in its data, from the instant of its point
to its own. The data takes over the gaps of that point too, so undoing a restore closes its gap.
No gap is known from before the project was deleted.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from edgek.api.answers.projects import Standing
from edgek.api.copies import KnownCopy
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import BEFORE_UPDATE, RestorePoint, WorkloadVersion
from edgek.api.remedies.steps import Command, edgek
from edgek.api.stored.point_requests import REFUSED, requests_of
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.storage import losses
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.points.new_points import taken_at
from edgek.projects.updates.records import versions


class Gap(NamedTuple):
    since: float
    until: float


def standings(
    project: str,
    entries: Sequence[KnownCopy],
    snapshot: Snapshot,
    now: float,
    as_of: float = math.inf,
) -> Iterator[Standing]:
    """Yield the standing of each entry, as it was at the time `as_of`."""
    gaps = gaps_at(project, snapshot, as_of)
    doubtful = list(_doubtful(project, entries, gaps, snapshot))
    for entry in entries:
        if _is_in_gap(_second_of(entry), gaps):
            yield "TakenBack"
        elif entry in doubtful:
            yield "Doubtful"
        else:
            yield "Future" if _second_of(entry) > now else "Good"


def gaps_at(project: str, snapshot: Snapshot, moment: float = math.inf) -> Sequence[Gap]:
    """Return the gaps that the project's data had at a moment, by default the present ones."""
    present = _parse(project_attempts.gaps(project, snapshot))
    if all(gap.until < moment for gap in present):
        return present
    earlier = [gaps for gap, gaps in restores(project, snapshot).items() if gap.until < moment]
    return earlier[-1] if earlier else ()


def restores(project: str, snapshot: Snapshot) -> dict[Gap, Sequence[Gap]]:
    """Return the gap of each known restore or rollback, oldest first, with all gaps after it."""
    points = snapshot.list(RestorePoint, project)
    recorded = [_parse(history.gaps_in(point)) for point in points]
    found = {
        gap: gaps[: index + 1]
        for gaps in (*recorded, gaps_at(project, snapshot))
        for index, gap in enumerate(gaps)
        if gap.since != losses.BEGINNING  # Another cluster's data has that gap without a restore.
    }
    return {gap: found[gap] for gap in sorted(found, key=lambda gap: gap.until)}


def not_taken_back(project: str, snapshot: Snapshot) -> list[RestorePoint]:
    """Return the local points from which the present data has come, newest first."""
    gaps = gaps_at(project, snapshot)
    points = sorted(snapshot.list(RestorePoint, project), key=taken_at, reverse=True)
    return [point for point in points if not _is_in_gap(taken_at(point), gaps)]


def versions_at(project: str, snapshot: Snapshot, moment: float) -> tuple[WorkloadVersion, ...]:
    """Return what ran at a recent moment. Each change of version begins with a point."""
    later = (point for point in snapshot.list(RestorePoint, project) if taken_at(point) >= moment)
    first = min(later, key=taken_at, default=None)
    return first.spec.workloads if first else tuple(versions.present(project, snapshot).values())


def before_update(project: str, snapshot: Snapshot) -> RestorePoint | None:
    """Return the point before the newest change of version that was not rolled back.

    After a person's undo it is still that undo's point, so a repeated command goes no further."""
    own = history.of(project, snapshot)
    asked = [r.target for r in requests_of(own) if r.target and r.outcome != REFUSED] if own else []
    updating = [
        update.group.snapshot for update in project_attempts.open_updates(project, snapshot)
    ]
    return before_change(project, snapshot, also=(*asked[-1:], *updating))


def undo_command(project: str, point: str, snapshot: Snapshot) -> Command:
    """Return the command that undoes an open update, which has taken this point."""
    taken = snapshot.get(RestorePoint, project, point)
    by_name = taken and not versions.has_other_images(taken, snapshot)
    return edgek("project", "restore", project, point if by_name else "--before-update")


def before_change(
    project: str, snapshot: Snapshot, also: Sequence[str] = ()
) -> RestorePoint | None:
    """Return the newest point before an update whose restore would change an image, or that `also`
    names. A change begins when its first new image runs, which may be in `edgek compose run`."""
    points = not_taken_back(project, snapshot)
    names = {point.key.name for point in points}
    own = history.of(project, snapshot)
    before_runs = [mark.point for mark in history.overtaken(own)] if own else []
    for point in points:
        follows_run = any(mark.point in names for mark in history.overtaken(point))
        if point.spec.reason != BEFORE_UPDATE or not point.spec.next_images or follows_run:
            continue
        if point.key.name in (*also, *before_runs) or versions.has_other_images(point, snapshot):
            return point
    return None


def _doubtful(
    project: str, entries: Sequence[KnownCopy], gaps: Sequence[Gap], snapshot: Snapshot
) -> Iterator[KnownCopy]:
    """Yield the entries from after an emptying that nobody has dismissed or taken back.

    An emptying is only known to lie between two copies. Sizes tell about the entries in between."""
    for claim in snapshot.list(PersistentVolumeClaim, project):
        every = losses.of(claim)
        for loss in every:
            noticed = loss.noticed
            if not noticed or _is_in_gap(noticed, gaps):
                continue
            for entry in (entry for entry in entries if _second_of(entry) > loss.until):
                if losses.is_recovered(claim, loss, every, _second_of(entry)):
                    continue
                is_later = _second_of(entry) >= noticed
                if is_later or _has_shrunk(entry, claim.key.name, loss, entries):
                    yield entry


def _has_shrunk(
    entry: KnownCopy, claim: str, emptying: losses.Loss, entries: Sequence[KnownCopy]
) -> bool:
    """Return whether the entry has nothing of the claim, or less than half of what its store had
    before the emptying."""
    before = (e for e in entries if e.kind == entry.kind and _second_of(e) <= emptying.until)
    full = max(before, key=_second_of, default=entry).sizes.get(claim)
    size = entry.sizes.get(claim)
    return size is not None and 2 * size < (full or 1)


def _second_of(copy: KnownCopy) -> int:
    """Return the time of its data in whole seconds, as a RestorePoint has it."""
    return int(copy.time or 0)


def _is_in_gap(moment: float, gaps: Iterable[Gap]) -> bool:
    return any(gap.since < moment <= gap.until for gap in gaps)


def _parse(texts: Iterable[str]) -> list[Gap]:
    return [Gap(*map(float, text.split())) for text in texts]
