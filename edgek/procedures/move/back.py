"""Moves all projects back to the host that they left while it was down, one after the other."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from edgek.api.document import annotations_of
from edgek.api.kinds.persistentvolume import EPOCH, NODE
from edgek.client import kinds
from edgek.client.console import Console, say_lines
from edgek.client.failure import INTERRUPTED, Failure, one_line
from edgek.client.http import Client
from edgek.client.losses import lost_spans
from edgek.client.routes import failovers, projects
from edgek.client.watching import Deadline
from edgek.procedures import readiness
from edgek.procedures.homes import home
from edgek.procedures.move import planning, report, running


class MoveBackPlan(NamedTuple):
    node: str
    moves: list[planning.ProjectMovePlan]
    problems: dict[str, str]  # by project, why it cannot move

    @property
    def is_new(self) -> bool:
        return any(move.is_new for move in self.moves)

    def lines(self) -> Iterator[str]:
        for move in self.moves:
            yield from move.lines()
        yield from (f"{name} stays where it is: {why}" for name, why in self.problems.items())
        if not (self.moves or self.problems):
            yield f"No project has to move back to {self.node}."

    def document(self) -> dict[str, object]:
        items = [move.document() for move in self.moves]
        return {"node": self.node, "items": items, "problems": self.problems}


class MoveBackResult(NamedTuple):
    node: str
    items: list[report.MoveResult]
    problems: dict[str, str]  # by project

    def require_done(self) -> None:
        if self.problems:
            lines = (f"{name}: {why}" for name, why in self.problems.items())
            raise Failure("; ".join(lines), "see: edgek status")


def plan(
    stack: ExitStack, client: Client, node: str, login: str, bandwidth: str, console: Console
) -> MoveBackPlan:
    """Plan each move, with one login that lasts until `stack` ends. Raises Failure."""
    state = failovers.progress(client, node)
    if not state["hasReturned"]:
        hint = "run this again when `edgek status` names it"
        why = f"{node} has not returned, or this host is still catching up"
        raise Failure(f"nothing was changed: {why}", hint)
    planned, target = MoveBackPlan(node, [], {}), None
    for name in state["displaced"]:
        options = planning.MoveOptions(name, node, bandwidth=bandwidth)
        needs_folder = False
        with _noting_failure(name, planned.problems):
            needs_folder = bool(planning.plan_on(client, options, None).answer["path"])
        if needs_folder and target is None:
            target = home.reach(stack, client, console, node, login)
        if name not in planned.problems:
            with _noting_failure(name, planned.problems):
                move = planning.plan_on(client, options, target)
                planned.moves.append(planning.with_dropped_metadata(client, move))
    if not state["displaced"]:
        _note_unready(client, node, planned.problems)
    return planned


def _note_unready(client: Client, node: str, problems: dict[str, str]) -> None:
    """Note the projects whose data has come to the node and that do not run, as after an
    interrupted move."""
    volumes = client.get(kinds.find("PersistentVolume").path(""))["items"]
    there = (it for it in volumes if annotations_of(it).get(NODE) == node)
    moved = (it for it in there if annotations_of(it).get(EPOCH, "1") != "1")
    owners = {it["spec"].get("claimRef", {}).get("namespace") for it in moved}
    for name in (it["name"] for it in projects.listed(client) if it["name"] in owners):
        with _noting_failure(name, problems):
            unready = projects.readiness(client, name)["unready"]
            readiness.require_ready(f"it is on {node}", unready)


def run(client: Client, plan: MoveBackPlan, console: Console, deadline: Deadline) -> MoveBackResult:
    """Move the projects, and say what became of each. Raises Failure if it stops waiting."""
    result = MoveBackResult(plan.node, [], dict(plan.problems))
    for move in plan.moves:
        with _noting_failure(move.answer["project"], result.problems):
            moved = running.run(client, move, console, deadline)
            result.items.append(moved)
            say_lines(console, report.arrival_lines(moved))
            running.require_ready(moved)
    if lacking := [it["project"] for it in result.items if _lacks_writes(client, it["project"])]:
        console.say(f"`edgek status` still reports the lost writes of {', '.join(lacking)}.")
    left = [old for moved in result.items for old in moved["oldFolders"]]
    say_lines(console, report.old_home_lines(left))
    return result


def _lacks_writes(client: Client, project: str) -> bool:
    claims = client.get(kinds.find("PersistentVolumeClaim").path(project))["items"]
    return any(map(lost_spans, claims))


@contextmanager
def _noting_failure(project: str, problems: dict[str, str]) -> Iterator[None]:
    """Keep one project's failure from holding up the others."""
    try:
        yield
    except Failure as failure:
        if failure.code == INTERRUPTED or failure.reason == "Timeout":
            raise
        problems[project] = one_line("; ".join(filter(None, (failure.message, failure.hint))))
