"""Gives each project that fails over its folder on the surviving host, at the path that it had.

A project starts in its folder, which gets only the files and grants that the plan showed. If the
folder has another path there, or its disk is short of room, the project first starts on its
replica, and is then moved. Without a folder, its data stays in ordinary volumes.

The agent fills the folders by itself if `edgek protect --replicas` has prepared them.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import product
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.api.document import Doc
from edgek.client.console import Console, say_lines
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.watching import Deadline
from edgek.procedures.homes import home
from edgek.procedures.move import planning as move
from edgek.procedures.move import running


class Home(NamedTuple):
    """A project's planned home, or else the reason that it gets none."""

    target: home.HomeHost | None = None
    root: home.HomePlan | None = None
    problem: str = ""
    is_first: bool = False  # The data goes there before the services start.
    only_renames: bool = False

    def lines(self) -> Iterator[str]:
        if self.root is None and self.is_first:
            yield f"its data goes into its folders there, but not its other files: {self.problem}"
            yield "to get those afterwards, run `edgek project move` for it on that host"
            return
        if self.root is None:
            yield f"it gets no folder there, and edgek keeps its data: {self.problem}"
            return
        folder = f"{self.root.path} on {self.root.node} becomes its folder"
        yield f"{folder}:" if self.is_first else f"once it runs, {folder}, with another restart:"
        if self.only_renames:
            yield "  Its replica lies there already, so nothing is copied."
        yield from (f"  {line}" for line in self.root.lines)
        for path in sorted(self.root.changed_at()):
            yield f"  What {path} on {self.root.node} holds from before goes to the trash."
        if self.root.changed_at():
            yield "  The trash keeps that for a day, or until the project's losses are dismissed."
        yield "  Edits that were never applied, and any other files in the old folder, stay behind."


def plan(stack: ExitStack, client: Client, planned: Failover, console: Console) -> dict[str, Home]:
    """Plan the home of each project whose folders fail over, by its name."""
    targets = dict[str, home.HomeHost]()
    homes = dict[str, Home]()
    needed_bytes = 0.0  # by those that are first
    for item in planned["projects"]:
        folders = [claim["folder"] for claim in item["claims"] if claim["folder"]]
        is_new = item["state"] in ("Planned", "Switching") and folders
        if not is_new and not (item["state"] != "Stays" and item["command"]):
            continue
        fills_folders = item.get("fillsFolders", False)
        try:
            node = item["node"]
            record = projects.recorded_files(client, item["project"])
            if not record.trusted_folder():
                raise Failure("no administrator has applied it from a folder")
            targets[node] = targets.get(node) or home.reach(stack, client, console, node)
            root = home.plan_from(client, planned["node"], targets[node], record, folders)
            _refuse_other_files(root, item)
            _refuse_shared(root, homes.values())
        except Failure as failure:
            homes[item["project"]] = Home(problem=failure.message, is_first=fills_folders)
            continue
        only_renames = item.get("onlyRenames", False)
        size = 0 if only_renames else item.get("sizeBytes", math.inf)
        # Small files take more room than their sizes, and the services would wait if it ran out.
        fits = size <= root.found["freeBytes"] / 2 - needed_bytes
        is_first = fills_folders or (fits and root.path == record.folder)
        needed_bytes += size if is_first else 0
        homes[item["project"]] = Home(
            targets[node], root, is_first=is_first, only_renames=only_renames
        )
    return homes


def _refuse_other_files(root: home.HomePlan, item: ProjectFailover) -> None:
    """Raise Failure if data would go into a folder with files that were never the claim's."""
    own = {claim["folder"] for claim in item["claims"] if claim["returns"]}
    if taken := sorted(root.changed_at().keys() - own):
        raise Failure(f"{taken[0]} on {root.node} holds other files")


def _refuse_shared(root: home.HomePlan, homes: Iterable[Home]) -> None:
    """Raise Failure if another project's data would go into one of this one's folders too."""
    for other in (each.root for each in homes if each.root and each.root.node == root.node):
        for own, theirs in product(_data_paths(root), _data_paths(other)):
            if own.is_relative_to(theirs) or theirs.is_relative_to(own):
                raise Failure(f"{own} overlaps a folder of {other.project}")


def _data_paths(root: home.HomePlan) -> list[PurePosixPath]:
    return [PurePosixPath(root.path, name) for name in root.found["changedAt"]]


def prepare(client: Client, homes: Mapping[str, Home]) -> dict[str, tuple[Doc, list[str]]]:
    """Prepare the homes that get their data first, and return the document and the notes of each.

    If that fails, the project starts in ordinary volumes, and its move tries again."""
    prepared = {}
    for name, shown in homes.items():
        if shown.is_first and shown.target and shown.root:
            with suppress(Failure):
                notes = home.prepare(shown.target, shown.root, client)
                prepared[name] = shown.root.document(), notes
    return prepared


def move_in(
    client: Client,
    homes: Mapping[str, Home],
    items: Sequence[ProjectFailover],
    console: Console,
    deadline: Deadline,
) -> None:
    """Move the projects that run in ordinary volumes into their homes, and update their items.

    The agents move them side by side, so their restarts overlap. Raises Failure if interrupted."""
    homeless = {i["project"]: i for i in items if i["state"] == "Done" and i["command"]}
    due = [name for name, shown in homes.items() if shown.root and name in homeless]
    if due:
        names = ", ".join(due)
        say_lines(console, [f"Running again: {names}. The data now goes into the folders."])
    started = list[tuple[ProjectFailover, move.ProjectMovePlan, list[str]]]()
    for name in due:
        with _noting_failure(homeless[name]):
            planned = _plan_move(client, homes[name], [other for _, other, _ in started])
            started.append((homeless[name], planned, running.start(client, planned)))
    for item, planned, notes in started:
        with _noting_failure(item):
            moved = running.finish(client, planned, notes, console, deadline)
            item.update({"home": moved["home"], "notes": moved["notes"], "command": ""})
            item["unready"] = running.unexpected(moved)


@contextmanager
def _noting_failure(item: ProjectFailover) -> Iterator[None]:
    """Keep one project's failure from ending the others' moves."""
    try:
        yield
    except Failure as failure:
        if failure.code == INTERRUPTED:
            raise
        item.update({"home": None, "homeProblem": failure.message})


def _plan_move(
    client: Client, shown: Home, others: Sequence[move.ProjectMovePlan]
) -> move.ProjectMovePlan:
    """Plan the move into a home, beside the `others` that are under way. Raises Failure."""
    assert shown.root is not None
    root = shown.root
    planned = move.plan_on(
        client, move.MoveOptions(root.project, root.node, root.path), shown.target
    )
    if planned.root is None:  # It is under way already.
        return planned
    if any(words not in root.root_commands for words in planned.root.root_commands):
        raise Failure("it needs a grant that the plan did not show")
    answers = (each.answer for each in (planned, *others) if each.answer["node"] == root.node)
    if planned.root.found["freeBytes"] < sum(map(move.room_needed, answers)):
        raise Failure(f"{root.node} lacks the room to move it together with the other projects")
    return planned
