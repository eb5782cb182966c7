"""Decides which snapshots of one BackupSchedule have expired. It is pure.

`keep` is counted for each project and path over the points that have all of it, and once more for
the cluster. A point stays, with all its parts, if any of these counts covers it. So a source that
fails for months loses none of its backups, and those of the others still expire. Days, weeks and
months are counted in UTC, whatever the schedule's time zone is.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import NamedTuple

from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Point, Saved

DRAFT_S = 86400.0  # A younger draft may belong to a run on the other side of a partition.
_PERIODS = {"daily": "%F", "weekly": "%G-%V", "monthly": "%Y-%m"}

Keep = Mapping[str, int]  # the fields of `spec.keep`


class Present(NamedTuple):
    """What the schedule still saves. Anything else has no `keep` of its own, and so expires."""

    projects: Collection[str] = ()
    paths: Collection[str] = ()  # the tag of each
    claims: Collection[str] = ()  # as NAMESPACE/NAME
    emptied: Collection[tuple[str, float]] = ()  # a claim, and when it last had its files
    sent: Collection[str] = ()  # the snapshots with which an unfinished run will go on
    wanted: Collection[str] = ()  # the tag of each volume, path and image


def expired(saved: Sequence[Saved], now: float, keep: Keep, present: Present) -> list[Saved]:
    """Return the snapshots that can be removed. A point that is dated after `now` stays, and does
    not count towards `keep`."""
    points = layout.points(saved)
    past = [point for point in points if point.saved.time <= now]
    kept = [*points[len(past) :], *_kept_for_cluster(past, keep), *_last_copies(past, now, present)]
    for project in present.projects:
        kept += _kept_for_source(past, keep, partial(_project_in, project))
        kept += [point for point in past if _is_consistent(project, point)][-1:]
    for path in present.paths:
        kept += _kept_for_source(past, keep, partial(_path_in, path))
    needed = {each.id for point in kept for each in (point.saved, *point.parts)}
    needed.update(present.sent, _parents(saved, past, present))
    named = [each for point in points for each in (point.saved, *point.parts)]
    used = {*(each.id for each in named), *(each.get("draft") for each in named)}
    finished = {point.saved.get("run") for point in past if point.complete}
    return [
        each
        for each in saved
        if each.id not in needed
        and (each.id in used or each.get("run") in finished or each.time < now - DRAFT_S)
    ]


def lower_counts(keep: Keep) -> Iterator[Keep]:
    """Yield ever lower counts, each half of the one before, down to the last point alone."""
    while sum(keep.values()) > 1:
        keep = {name: max(count // 2, int(name == "last")) for name, count in keep.items()}
        yield keep


def _kept_for_cluster(points: Sequence[Point], keep: Keep) -> list[Point]:
    """Return the newest point, which has the cluster's objects, and the complete ones that `keep`
    covers. A period without a complete point keeps a partial one."""
    regular = [point for point in points if not point.is_extra()]
    return [
        *points[-1:],
        *_latest_extras(points),
        *[point for point in points if point.complete][-1:],
        *[point for point in regular if point.complete][-keep["last"] :],
        *_of_periods(sorted(regular, key=lambda point: point.complete), keep),
    ]


def _kept_for_source(
    points: Sequence[Point], keep: Keep, parts_in: Callable[[Point], Sequence[Saved]]
) -> list[Point]:
    """Return the points that `keep` covers for one project or path. `parts_in` returns its
    snapshots in a point that has all of it. The retries of a run share those, and count once."""
    by_parts = {frozenset(parts): point for point in points if (parts := parts_in(point))}
    whole = sorted(by_parts.values(), key=lambda point: point.saved.time)
    regular = [point for point in whole if not point.is_extra()]
    return [*_latest_extras(whole), *regular[-keep["last"] :], *_of_periods(regular, keep)]


def _project_in(project: str, point: Point) -> Sequence[Saved]:
    """Return the project's volumes if the point has all of them, or the point's own snapshot if the
    project has no data."""
    parts = point.parts_in(project)
    if project in point.saved.all("project") and point.has_named_parts():
        return parts or [point.saved]
    return parts if point.complete else []


def _is_consistent(project: str, point: Point) -> bool:
    """Return whether the point has all of the project, and no file that changed in the freeze."""
    parts = _project_in(project, point)
    return bool(parts) and not any(part.get(layout.CHANGING) for part in parts)


def _path_in(tag: str, point: Point) -> Sequence[Saved]:
    """Return the point's snapshot of a path, if it has one."""
    return [part for part in point.parts if tag in part.tags]


def _latest_extras(points: Sequence[Point]) -> Sequence[Point]:
    """Return the extra points that no regular one has followed yet."""
    regular = (index for index, point in enumerate(points) if not point.is_extra())
    return points[max(regular, default=-1) + 1 :]


def _of_periods(points: Sequence[Point], keep: Keep) -> Iterator[Point]:
    """Yield a point of each day, week and month that `keep` covers: the last one in this order."""
    for name, form in _PERIODS.items():
        best = {f"{datetime.fromtimestamp(p.saved.time, UTC):{form}}": p for p in points}
        yield from (best[period] for period in sorted(best, reverse=True)[: keep[name]])


def _last_copies(points: Sequence[Point], now: float, present: Present) -> Iterator[Point]:
    """Yield the newest point with each claim and each wanted source. For an emptied claim, also
    yield the last point with files from before that, and the last one with files at all."""
    by_tag = {tag: point for point in points for part in point.parts for tag in part.tags}
    yield from (by_tag[tag] for tag in present.wanted if tag in by_tag)
    newest = {part.get("claim"): point for point in points for part in point.parts}
    yield from (point for claim, point in newest.items() if claim in present.claims)
    for claim, time in present.emptied:
        for before in (time, now):
            yield from [point for point in points if _has_files(point, claim, before)][-1:]


def _has_files(point: Point, claim: str, before: float) -> bool:
    """Return whether the point has files of the claim from before that time."""
    parts = (part for part in point.parts if part.get("claim") == claim)
    return any(part.time < before and layout.EMPTY not in part.tags for part in parts)


def _parents(saved: Sequence[Saved], points: Sequence[Point], present: Present) -> set[str]:
    """Return the drafts that the next run uses as parents, to skip unchanged files."""
    newest = {part.get("claim"): part for point in points for part in point.parts}
    parts = [part for claim, part in newest.items() if claim in present.claims]
    parts += (part for point in points[-1:] for part in point.parts)
    parts += (each for each in saved if each.id in present.sent)
    return {part.get("draft") for part in parts}
