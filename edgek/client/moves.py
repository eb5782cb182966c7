"""The routes that move a project (`server/native/project_move.py`). They raise Failure."""

from __future__ import annotations

from typing import cast

from edgek.api.answers.moves import Destination, MovePlan, MoveProgress
from edgek.client.http import Client
from edgek.client.projects import call


def plan(
    client: Client, to: Destination, *, bandwidth: str = "", granted: bool = False
) -> MovePlan:
    """Say what the move would do. `granted` assumes that the node has the grants that it needs."""
    query = {"node": to["node"], "path": to["path"], "bandwidth": bandwidth, "dryRun": "All"}
    return cast("MovePlan", call(client, "POST", to["project"], "move", granted=granted, **query))


def start(client: Client, to: Destination, *, bandwidth: str = "") -> None:
    query = {"node": to["node"], "path": to["path"], "bandwidth": bandwidth}
    call(client, "POST", to["project"], "move", **query)


def progress(client: Client, to: Destination) -> MoveProgress:
    answer = call(client, "GET", to["project"], "move", node=to["node"], path=to["path"])
    return cast("MoveProgress", answer)


def cancel(client: Client, project: str, *, dry_run: bool) -> Destination:
    return cast("Destination", call(client, "DELETE", project, "move", dryRun=dry_run and "All"))
