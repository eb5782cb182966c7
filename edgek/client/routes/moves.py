"""The routes that move a project (`server/native/recovery/project_move.py`). They raise Failure."""

from __future__ import annotations

from typing import cast

from edgek.api.answers.moves import Destination, MovePlan, MoveProgress
from edgek.client.http import Client
from edgek.client.routes.projects import call


def plan(
    client: Client, to: Destination, *, bandwidth: str = "", granted: bool = False
) -> MovePlan:
    """Say what the move would do. `granted` assumes that the node has the grants that it needs."""
    query = {"node": to["node"], "path": to["path"], "bandwidth": bandwidth, "dryRun": "All"}
    return cast("MovePlan", call(client, "POST", to["project"], "move", granted=granted, **query))


def start(client: Client, to: Destination, *, bandwidth: str = "") -> None:
    query = {"node": to["node"], "path": to["path"], "bandwidth": bandwidth}
    call(client, "POST", to["project"], "move", **query)


def outline(client: Client, to: Destination) -> MovePlan:
    """Say what would move, without checking that it can."""
    query = {"node": to["node"], "path": to["path"], "dryRun": "All"}
    return cast("MovePlan", call(client, "POST", to["project"], "move", outline=True, **query))


def in_place(
    client: Client, to: Destination, *, is_found: bool = False, dry_run: bool = False
) -> MovePlan:
    """Tell the agent that the folder has a new path. Its `outline` must have `inPlace`."""
    query = {"node": to["node"], "path": to["path"], "dryRun": "All" if dry_run else ""}
    query["inPlace"] = "found" if is_found else "renamed"
    return cast("MovePlan", call(client, "POST", to["project"], "move", **query))


def follow_link(client: Client, project: str, claim: str, target: str, *, dry_run: bool) -> None:
    """Tell the agent that a claim's folder is now where the link in its place leads."""
    call(client, "POST", project, "move", claim=claim, target=target, dryRun=dry_run and "All")


def progress(client: Client, to: Destination) -> MoveProgress:
    answer = call(client, "GET", to["project"], "move", node=to["node"], path=to["path"])
    return cast("MoveProgress", answer)


def cancel(client: Client, project: str, *, dry_run: bool) -> Destination:
    return cast("Destination", call(client, "DELETE", project, "move", dryRun=dry_run and "All"))
