"""Gives each project that fails over its folder on the surviving host, at the path that it had.

That happens once the services run again, and only with the files and grants that the plan showed.
A project for which it is not possible keeps its data in ordinary volumes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

from edgek.cli.client.http import Client
from edgek.cli.client.watching import Deadline
from edgek.cli.failure import INTERRUPTED, Failure
from edgek.cli.projects import home, move
from edgek.document import Doc


class Home(NamedTuple):
    """A project's planned home, or else the reason that it gets none."""

    target: home.Target | None = None
    root: home.Plan | None = None
    problem: str = ""

    def lines(self) -> Iterator[str]:
        if self.root is None:
            yield f"its data stays in ordinary volumes: {self.problem}"
            return
        yield f"once it runs, {self.root.path} on {self.root.node} becomes its folder:"
        yield from (f"  {line}" for line in self.root.lines)


def plan(stack: ExitStack, client: Client, planned: Doc) -> dict[str, Home]:
    """Plan the home of each project whose folders fail over, by its name."""
    targets = dict[str, home.Target]()
    homes = {}
    for item in planned["projects"]:
        is_new = item["state"] in ("Planned", "Switching") and any(
            c["folder"] for c in item["claims"]
        )
        if not is_new and not (item["state"] != "Stays" and item["command"]):
            continue
        try:
            record = move.recorded_files(client, item["project"])
            if not record.folder:
                raise Failure("it was not applied from a folder")
            node = item["node"]
            targets[node] = targets.get(node) or home.reach(stack, client, node)
            root = home.plan(
                targets[node],
                record,
                "",
                home.objects(client, item["project"]),
                former_disk=home.disk_of(client, planned["node"], record.folder),
            )
            if taken := sorted(root.changed_at()):
                raise Failure(f"{taken[0]} on {node} holds other files")
            homes[item["project"]] = Home(targets[node], root)
        except Failure as failure:
            homes[item["project"]] = Home(problem=failure.message)
    return homes


def carry_out(client: Client, homes: Mapping[str, Home], deadline: Deadline) -> dict[str, Doc]:
    """Move the projects into their homes, and return what that changes in the item of each.

    The agents move them side by side, so their restarts overlap. Raises Failure if interrupted."""
    changes = dict[str, Doc]()
    started = dict[str, tuple[move.Plan, list[str]]]()
    for name, shown in homes.items():
        with _noting_failure(name, changes):
            planned = _plan_move(client, shown, [other for other, _ in started.values()])
            started[name] = planned, move.start(client, planned)
    for name, (planned, notes) in started.items():
        with _noting_failure(name, changes):
            moved = move.finish(client, planned, notes, deadline)
            changes[name] = {"home": moved["home"], "notes": moved["notes"], "command": ""}
            changes[name]["unready"] = move.unexpected(moved)
    return changes


@contextmanager
def _noting_failure(name: str, changes: dict[str, Doc]) -> Iterator[None]:
    """Keep one project's failure from ending the others' moves."""
    try:
        yield
    except Failure as failure:
        if failure.code == INTERRUPTED:
            raise
        changes[name] = {"home": None, "homeProblem": failure.message}


def _plan_move(client: Client, shown: Home, others: Sequence[move.Plan]) -> move.Plan:
    """Plan the move into a home, beside the `others` that are under way. Raises Failure."""
    assert shown.root is not None
    root = shown.root
    planned = move.plan(client, root.project, root.node, root.path, shown.target)
    if planned.root is None:  # It is under way already.
        return planned
    if any(words not in root.root_commands for words in planned.root.root_commands):
        raise Failure("it needs a grant that the plan did not show")
    answers = (each.answer for each in (planned, *others) if each.answer["node"] == root.node)
    if planned.root.found["freeBytes"] < sum(map(move.room_needed, answers)):
        raise Failure(f"{root.node} lacks the room to move it together with the other projects")
    return planned
