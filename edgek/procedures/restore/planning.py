"""Finds the point that a restore goes to, and plans the restore. All functions raise Failure."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING

from edgek.api.answers.projects import History, Point, RestorePlan
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures import chooser, local_time, points
from edgek.procedures.move import planning as move
from edgek.procedures.restore import choice, rewind
from edgek.procedures.restore.options import RestoreOptions

if TYPE_CHECKING:
    from edgek.procedures.restore import bring_back

RETRY_S = 3600.0  # The backup that follows a restore from a replica begins within this time.


def point_name(client: Client, options: RestoreOptions) -> str:
    """Return the name of the point that the options mean, unless they name a time."""
    if options.point.startswith(("replica-", "backup-")):  # The agent looks for it.
        return options.point
    history = projects.history(client, options.project)
    return points.find_point(history, options.point or choice.before_update(history))["name"]


def _plan_at(client: Client, options: RestoreOptions, at: str, console: Console) -> RestorePlan:
    """Plan the restore to a time. Only the agent's plan tells whether the data is lost."""
    fitting = points_up_to(client, options.project, at, console)
    usual = chooser.best(fitting)
    answer = _plan_to(client, options, usual["name"])
    if "lostNodes" in answer:
        backups = [p for p in fitting if p["store"] == "backup" and not p["foreign"]]
        if answer["isDeleted"]:
            backups = _with_doubts(client, options.project, backups, console)
        chosen = chooser.choose(
            options.project,
            backups,
            partial(options.decide, console),
            lambda point: options.with_point(point["name"]),
            prefers_good=True,
        )
    elif others := instead_of_replica(usual, fitting, at):
        chosen = past_replica(usual, chooser.best(others), options, console)
    else:
        chosen = usual
    if chosen["name"] == usual["name"]:
        say_lines(console, choice.passed_over_lines(fitting, usual))
        return answer
    return _plan_to(client, options, chosen["name"])


def _with_doubts(
    client: Client, project: str, backups: list[Point], console: Console
) -> list[Point]:
    """Mark the doubtful backups of a deleted project, whose claims took their notes with them."""
    from edgek.procedures.backups import doubts  # These are slow to import.
    from edgek.procedures.backups.repository import Repository

    last = chooser.newest(backups)
    source = Repository(client, RepositoryAccess(last["schedule"]), console)
    saved = source.up_to(last["name"].removeprefix("backup-"), None)
    copies = doubts.copies(project, saved, source.contents(saved[-1]["id"]))
    names = {copy["name"] for copy in copies if copy["standing"] == "Doubtful"}
    return [{**it, "standing": "Doubtful"} if it["name"] in names else it for it in backups]


def instead_of_replica(point: Point, fitting: list[Point], at: str) -> list[Point]:
    """Return the other good points if this is a replica that may have followed a mistake, which
    it has not if the person names a time before that."""
    now = datetime.now(UTC)
    if not _follows_data(point) or local_time.parse(at, now) < now:
        return []
    others = [each for each in fitting if chooser.is_good(each) and not _follows_data(each)]
    return [each for each in others if not _repeats_replica(each, fitting)] or others


def past_replica(replica: Point, other: Point, options: RestoreOptions, console: Console) -> Point:
    """Return the chosen one of the two. Raises Undecided."""
    why = f"The replica of {options.project} follows its data, so it may have your mistake too."
    return chooser.offer(
        [why],
        {"the replica": replica, "the older copy": other},
        partial(options.decide, console),
        lambda point: options.with_point(point["name"]),
    )


def _plan_to(client: Client, options: RestoreOptions, point: str) -> RestorePlan:
    """The files that would change are counted only for a plan that a person reads."""
    files = options.dry_run or not options.yes
    return projects.plan_restore(
        client,
        options.project,
        point,
        discard=options.discards,
        files=files,
        request_id=options.request_id,
    )


def _follows_data(point: Point) -> bool:
    """A replica with a time in its name was set aside before an emptying, and no longer changes."""
    return point["store"] == "replica" and "@" not in point["name"]


def _repeats_replica(point: Point, every: list[Point]) -> bool:
    """A restore from a replica leaves a local copy and starts a backup. Both have the mistake
    that the replica had, so they are of no use for a second try."""
    fetched = (each for each in every if each["reason"] == "FromReplica")
    return any(0 <= chooser.time_of(point) - chooser.time_of(each) < RETRY_S for each in fetched)


def points_up_to(client: Client, project: str, at: str, console: Console) -> list[Point]:
    """Return the points up to the time that a text names, newest first. At least one is good.

    A time such as "3 hours ago" counts from the agent's clock."""
    now = datetime.now(UTC)
    with tolerating("NotFound"):  # A deleted project is restored on the agent's own host.
        now = _time_of(projects.history(client, project))
    moment = local_time.parse(at, now)
    limit = None if moment == now else moment  # "now" also names what a wrong clock dates later.
    history = points.whole_history(client, project, console, limit)
    say_lines(console, [f'"{at}" is {local_time.show(min(moment, _time_of(history)))}.'])
    fitting = choice.up_to(history, limit)
    if not any(map(chooser.is_good, fitting)):
        say_lines(console, choice.passed_over_lines(fitting, None))
        raise choice.none_fits(history, fitting)
    return fitting


def _time_of(history: History) -> datetime:
    """Return the agent's time."""
    return datetime.fromisoformat(history["now"])


def plan(
    stack: ExitStack, client: Client, options: RestoreOptions, console: Console
) -> rewind.PlannedRewind | bring_back.PlannedBringBack | move.ProjectMovePlan:
    """Plan the restore of the whole project. A login to its future host lasts until `stack` ends.

    If an earlier command was interrupted after the data was back, only its move is left."""
    project = options.project
    if options.at is None:
        answer = _plan_to(client, options, point_name(client, options))
    else:
        answer = _plan_at(client, options, options.at, console)
    if options.surviving == "keep" and not answer.get("isDeleted"):
        message = f"nothing was changed: {project} is not deleted, which --surviving keep is for"
        raise Failure(message, f"`edgek volume recover {project}/CLAIM` lists the trash's copies")
    if "doneRequest" in answer:
        if options.to is not None:
            hint = f"to move the project, run: edgek project move {project} NODE:PATH"
            raise Failure("--to is only for --file, or for a project whose host is lost", hint)
        return rewind.PlannedRewind(answer, options)
    if options.to and not options.to.startswith("/"):
        raise Failure("the project's new folder must be an absolute path")
    if "needsHomeOn" in answer:
        console.say(f"{project} is back from that backup already, but has no home yet.")
        to = move.MoveOptions(project, answer["needsHomeOn"], options.to or "")
        return move.plan(stack, client, to, console)
    from edgek.procedures.restore import bring_back  # It is slow to import.

    return bring_back.plan(stack, client, answer, options, console)
