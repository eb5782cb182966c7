"""Prepares a project's new home, and follows the agents' move. All functions raise Failure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from functools import partial

from edgek.api.answers.moves import Destination, MoveProgress
from edgek.api.answers.projects import Unready
from edgek.client import following
from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure, one_line
from edgek.client.http import Client
from edgek.client.routes import moves
from edgek.client.watching import Deadline
from edgek.procedures import readiness
from edgek.procedures.homes import home
from edgek.procedures.move import renaming, report
from edgek.procedures.move.planning import ProjectMovePlan
from edgek.procedures.move.report import MoveResult

ARRIVAL_S = 15.0  # for this agent to hear all of a switch


def run(
    client: Client, plan: ProjectMovePlan, console: Console, deadline: Deadline | None = None
) -> MoveResult:
    """Prepare the home, move the project, and wait for its services. It can be repeated.

    It returns once the project has moved. `require_ready` then judges the services."""
    return finish(client, plan, start(client, plan), console, deadline)


def start(client: Client, plan: ProjectMovePlan) -> list[str]:
    """Prepare the home and ask for the move. Return the notes for `finish`."""
    if plan.rename:
        return renaming.run(client, plan.rename)
    notes = list(plan.notes)
    if plan.root and plan.target:
        notes += home.prepare(plan.target, plan.root, client)
    if plan.answer["state"] != "UnderWay":
        moves.start(client, plan.answer, bandwidth=plan.bandwidth)
    return notes


def finish(
    client: Client,
    plan: ProjectMovePlan,
    notes: list[str],
    console: Console,
    deadline: Deadline | None,
) -> MoveResult:
    """Follow a move that has started, and wait for the services that can run."""
    state = _follow(client, plan.answer, console, deadline)
    copied_nothing = plan.answer["state"] == "Done" or plan.rename is not None
    result: MoveResult = {
        **plan.document(),
        "notes": notes if copied_nothing else [*notes, *state["notes"]],
        "oldFolders": [] if copied_nothing else state["oldFolders"],
        "unready": [],
    }

    def read_awaited() -> list[Unready]:
        result["unready"] = moves.progress(client, plan.answer)["unready"]
        return unexpected(result)

    line = partial(report.waiting_line, result["project"])
    readiness.await_services(read_awaited, line, console, deadline)
    return result


def unexpected(result: MoveResult) -> list[Unready]:
    """Return the services that are not ready, without those that the plan said would wait."""
    return [each for each in result["unready"] if not report.is_left_waiting(result, each)]


def require_ready(result: MoveResult) -> None:
    readiness.require_ready(f"{result['project']} has moved", unexpected(result))


def cancel(client: Client, project: str, console: Console, *, dry_run: bool) -> Destination:
    """Withdraw the project's move, and wait until its source has given it up."""
    to = moves.cancel(client, project, dry_run=dry_run)
    for state in () if dry_run else _shown_states(client, to, console, None):
        if state["done"]:
            raise Failure(f"it was too late to cancel, and {project} is on {to['node']} now")
        if not state["progress"]:
            break
    return to


def _follow(
    client: Client, to: Destination, console: Console, deadline: Deadline | None
) -> MoveProgress:
    """Return the state once the data is in place."""
    project = to["project"]
    command = f"edgek project move {shlex.quote(project)} --cancel"
    hint = f"to follow it, run this again; to give it up: {command}"
    patience = Deadline(ARRIVAL_S)
    try:
        for state in _shown_states(client, to, console, deadline):
            if state["done"]:
                return state
            if state["progress"]:
                patience = Deadline(ARRIVAL_S)
            elif state["failure"] or not patience.left_s:
                why = state["failure"] or "the move was withdrawn"
                raise Failure(f"{project} did not move: {why}", "it stays where it was")
    except KeyboardInterrupt:
        raise Failure("interrupted, but the agents go on", hint, code=INTERRUPTED) from None
    raise Failure("timed out, but the agents go on", hint, reason="Timeout")


def _shown_states(
    client: Client, to: Destination, console: Console, deadline: Deadline | None
) -> Iterator[MoveProgress]:
    """Yield the state of the move again and again, and show its progress meanwhile."""
    try:
        for state in following.poll(partial(moves.progress, client, to), deadline):
            if state["progress"]:
                console.progress([f"{to['project']}: {one_line(state['progress'])}"])
            yield state
    finally:
        console.progress(())
