"""Finds the points that `edgek project restore` may go to, and says why others do not fit."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from edgek.api.answers.projects import History, Point
from edgek.client.failure import Failure
from edgek.procedures import local_time
from edgek.procedures.chooser import is_good
from edgek.procedures.points import STANDINGS, every_point, lacked

PASSED_OVER_MAX = 3  # that are named


def before_update(history: History) -> str:
    """Return the name of the point before the last change of version. Raises Failure."""
    project = history["project"]
    if not history["beforeUpdate"]:
        message = f"{project} has no restore point from before an update that is still in effect"
        raise Failure(message, f"`edgek project history {project}` lists its other points")
    return history["beforeUpdate"]


def up_to(history: History, moment: datetime | None) -> list[Point]:
    """Return the points without any data from after a moment, or else all, newest first."""
    return [
        point
        for point in reversed(every_point(history))
        if not moment
        or datetime.fromisoformat(point.get("newestPartAt", point["takenAt"])) <= moment
    ]


def passed_over_lines(points: list[Point], chosen: Point | None) -> Iterator[str]:
    """Say why the points that are newer than the chosen one are not taken."""
    newer = [point for point in points if not chosen or point["takenAt"] > chosen["takenAt"]]
    for point in newer[:PASSED_OVER_MAX]:
        taken = local_time.show(point["takenAt"])
        yield f"{point['name']} of {taken} is passed over: {_flaw(point)}."
    if more := len(newer[PASSED_OVER_MAX:]):
        yield f"So are {more} more." if more > 1 else "So is one more."


def _flaw(point: Point) -> str:
    if point["foreign"]:
        return "it is of another cluster"
    if not is_good(point):
        meaning = STANDINGS[point["standing"]].meaning
        return f"{meaning}, and it is damaged" if "damage" in point else meaning
    if not point["problem"] and point.get("startedByRestoreOf"):
        return "the restore of another project started it, so it may have the same mistake"
    if not point["problem"] and "damage" in point:
        return f"it is damaged {point['damage']}"
    return point["problem"] or f"it lacks {lacked(point) or 'some data'}"


def none_fits(history: History, points: list[Point]) -> Failure:
    """Return the error for a time up to which there are only these points, and none is good."""
    project = history["project"]
    if doubtful := [c for p in points if p["standing"] == "Doubtful" for c in p["claims"]]:
        hint = f"`edgek volume recover {project}/{doubtful[0]}` lists other copies"
        return Failure(f"{project} has no restore point from before its data was removed", hint)
    if points:
        hint = f"to take one all the same, run: edgek project restore {project} {points[0]['name']}"
        return Failure(f"every restore point of {project} up to that time is passed over", hint)
    hint = f"`edgek project history {project}` lists its points and snapshots"
    if later := list(filter(is_good, every_point(history))):
        hint = f"its oldest is {later[0]['name']} of {local_time.show(later[0]['takenAt'])}; {hint}"
    return Failure(f"{project} has no restore point that is so old", hint)
