"""Chooses the point that `edgek project restore` goes to, among all stores. It is pure."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from edgek.api.answers.projects import History, Point
from edgek.client.failure import Failure
from edgek.procedures import local_time
from edgek.procedures.points import every_point, lacked

_SLOWEST_FIRST = ("backup", "replica", "local")
PASSED_OVER_MAX = 3  # that are named


def before_update(history: History) -> str:
    """Return the name of the point before the last change of version. Raises Failure."""
    project = history["project"]
    if not history["beforeUpdate"]:
        hint = f"`edgek project history {project}` lists its other points and snapshots"
        raise Failure(f"{project} has no restore point from before an update", hint)
    return history["beforeUpdate"]


def newest(history: History, moment: datetime) -> tuple[Point, list[Point]]:
    """Return the best point without any data from after a moment, and the newer ones that were
    passed over. Raises Failure. Of one instant, the best is that which is fastest to reach."""
    points = [
        each
        for each in every_point(history)
        if datetime.fromisoformat(each.get("newestPartAt") or each["takenAt"]) <= moment
    ]
    points.sort(key=lambda each: (each["takenAt"], _SLOWEST_FIRST.index(each["store"])))
    own = [each for each in points if not each["foreign"]]
    usable = [each for each in own if not each["problem"]]
    whole = [each for each in usable if not each["partial"]]
    wanted = [each for each in whole if not _was_rewound(each, history, moment)]
    if not own:
        project = history["project"]
        hint = f"`edgek project history {project}` lists its points and snapshots"
        if later := [each for each in every_point(history) if not each["foreign"]]:
            taken = local_time.show(later[0]["takenAt"])
            hint = f"its oldest is {later[0]['name']} of {taken}; {hint}"
        if points:
            command = f"edgek project restore {project} {points[-1]['name']}"
            hint = f"for the data of another cluster's {project}, run: {command}"
        raise Failure(f"{project} has no restore point that is so old", hint)
    chosen = (wanted or whole or usable or own)[-1]
    return chosen, [each for each in points if each["takenAt"] > chosen["takenAt"]]


def _was_rewound(point: Point, history: History, moment: datetime) -> bool:
    """Return whether a point has what a restore or a rollback took back before the moment.

    It has not if the last restore up to then went to that point, and so undid the other one."""
    if point["reason"] != "BeforeRestore" or datetime.fromisoformat(point["takenAt"]) >= moment:
        return False
    restores = history["restores"]
    targets = [each["to"] for each in restores if datetime.fromisoformat(each["at"]) <= moment]
    return point["takenAt"] not in targets[-1:]


def passed_over_lines(points: list[Point]) -> Iterator[str]:
    for each in points[-PASSED_OVER_MAX:]:
        taken = local_time.show(each["takenAt"])
        yield f"{each['name']} of {taken} is newer, but is passed over: {_flaw(each)}."


def _flaw(point: Point) -> str:
    """Return why a point is passed over."""
    if point["foreign"]:
        return "it is of another cluster"
    if point["problem"]:
        return point["problem"]
    if point["partial"]:
        return f"it lacks {lacked(point) or 'some data'}"
    return "it has what a restore or a rollback took back"
