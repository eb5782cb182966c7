"""Finds the point that a restore goes to, and plans the restore. All functions raise Failure."""

from __future__ import annotations

from contextlib import ExitStack
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from edgek.client import projects
from edgek.client.console import Console, say_lines
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures import local_time, points
from edgek.procedures.move import planning as move
from edgek.procedures.restore import choice, rewind
from edgek.procedures.restore.options import RestoreOptions

if TYPE_CHECKING:
    from edgek.procedures.restore import bring_back


def point_name(client: Client, options: RestoreOptions, console: Console) -> str:
    """Return the name of the point that the options mean."""
    if options.point.startswith(("replica-", "backup-")):  # The agent looks for it.
        return options.point
    if options.at is None:
        history = projects.history(client, options.project)
        return points.find_point(history, options.point or choice.before_update(history))["name"]
    local_time.parse(options.at, datetime.now(UTC))  # A mistake is told before any store is asked.
    history = points.whole_history(client, options.project, console)
    moment = local_time.parse(options.at, datetime.now(UTC))
    say_lines(console, [f'"{options.at}" is {local_time.show(moment)}.'])
    chosen, passed_over = choice.newest(history, moment)
    say_lines(console, choice.passed_over_lines(passed_over))
    return chosen["name"]


def plan(
    stack: ExitStack, client: Client, options: RestoreOptions, console: Console
) -> rewind.Plan | bring_back.Plan | move.Plan:
    """Plan the restore of the whole project. A login to its future host lasts until `stack` ends.

    If an earlier command was interrupted after the data was back, only its move is left."""
    project = options.project
    point = point_name(client, options, console)
    answer = projects.plan_restore(client, project, point, discard=options.discards)
    if "doneRequest" in answer:
        if options.to is not None:
            hint = f"to move the project, run: edgek project move {project} NODE:PATH"
            raise Failure("--to is only for --file, or for a project whose host is lost", hint)
        return rewind.Plan(answer, options)
    if options.to and not options.to.startswith("/"):
        raise Failure("the project's new folder must be an absolute path")
    if "needsHomeOn" in answer:
        console.say(f"{project} is back from that backup already, but has no home yet.")
        to = move.MoveOptions(project, answer["needsHomeOn"], options.to or "")
        return move.plan(stack, client, to, console)
    from edgek.procedures.restore import bring_back  # It is slow to import.

    return bring_back.plan(stack, client, answer, options, console)
