"""Chooses the point that `edgek project restore` goes to, among all stores."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.cli.projects import agent, common
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures import local_time

_DEAREST_FIRST = ("backup", "replica", "local")
PASSED_OVER_MAX = 3  # that are named


class Wishes(NamedTuple):
    """The options of a restore of the whole project."""

    path: str  # the project's new folder, or ""
    force: bool
    yes: bool
    dry_run: bool
    timeout_s: float
    form: str


def point(client: Client, project: str, name: str, at: str | None, form: str) -> str:
    """Return the name of the point: the given one, the newest up to a time, or else the one before
    the last update. Raises Failure."""
    if name.startswith(("replica-", "backup-")):  # The agent looks for it.
        return name
    if at is None:
        history = agent.history(client, project)
        return str(common.find_point(history, name or _before_update(history))["name"])
    local_time.parse(at, datetime.now(UTC))  # A mistake is reported before any store is asked.
    history = agent.whole_history(client, project)
    moment = local_time.parse(at, datetime.now(UTC))
    common.say([f'"{at}" is {local_time.show(moment)}.'], form)
    chosen, passed_over = newest(history, moment)
    common.say(_passed_over_lines(passed_over), form)
    return str(chosen["name"])


def _before_update(history: Doc) -> str:
    """Return the name of the point before the last change of version. Raises Failure."""
    project = history["project"]
    if not history["beforeUpdate"]:
        hint = f"`edgek project history {project}` lists its other points and snapshots"
        raise Failure(f"{project} has no restore point from before an update", hint)
    return str(history["beforeUpdate"])


def newest(history: Doc, moment: datetime) -> tuple[Doc, list[Doc]]:
    """Return the best point without any data from after a moment, and the newer ones that were
    passed over. Raises Failure. Of one instant, the best is that which is cheapest to reach."""
    points = [
        each
        for each in common.every_point(history)
        if datetime.fromisoformat(each.get("newestPartAt") or each["takenAt"]) <= moment
    ]
    points.sort(key=lambda each: (each["takenAt"], _DEAREST_FIRST.index(common.store(each))))
    own = [each for each in points if not each.get("foreign")]
    usable = [each for each in own if not each["problem"]]
    whole = [each for each in usable if not each.get("partial")]
    wanted = [each for each in whole if not _was_rewound(each, history, moment)]
    if not own:
        project = history["project"]
        hint = f"`edgek project history {project}` lists its points and snapshots"
        if later := [each for each in common.every_point(history) if not each.get("foreign")]:
            taken = local_time.show(later[0]["takenAt"])
            hint = f"its oldest is {later[0]['name']} of {taken}; {hint}"
        if points:
            command = f"edgek project restore {project} {points[-1]['name']}"
            hint = f"for the data of another cluster's {project}, run: {command}"
        raise Failure(f"{project} has no restore point that is so old", hint)
    chosen = (wanted or whole or usable or own)[-1]
    return chosen, [each for each in points if each["takenAt"] > chosen["takenAt"]]


def _was_rewound(point: Doc, history: Doc, moment: datetime) -> bool:
    """Return whether a point has what a restore or a rollback took back before the moment.

    It has not if the last restore up to then went to that point, and so undid the other one."""
    if point.get("reason") != "BeforeRestore" or datetime.fromisoformat(point["takenAt"]) >= moment:
        return False
    restores = history.get("restores", ())
    targets = [each["to"] for each in restores if datetime.fromisoformat(each["at"]) <= moment]
    return point["takenAt"] not in targets[-1:]


def _passed_over_lines(points: list[Doc]) -> Iterator[str]:
    for each in points[-PASSED_OVER_MAX:]:
        taken = local_time.show(each["takenAt"])
        yield f"{each['name']} of {taken} is newer, but is passed over: {_flaw(each)}."


def _flaw(point: Doc) -> str:
    """Return why a point is passed over."""
    if point.get("foreign"):
        return "it is of another cluster"
    if point["problem"]:
        return str(point["problem"])
    if point.get("partial"):
        return f"it lacks {common.lacked(point) or 'some data'}"
    return "it has what a restore or a rollback took back"
