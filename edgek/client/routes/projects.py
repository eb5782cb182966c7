"""The routes of projects and their restore points (`server/native/recovery/projects.py`).

Every function raises Failure.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, cast
from urllib.parse import quote, urlencode

from edgek.client import following, records
from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure, one_line, tolerating
from edgek.client.http import Client
from edgek.client.routes import damage
from edgek.client.watching import Deadline
from edgek.util.humanize import binary_size

if TYPE_CHECKING:
    from datetime import datetime

    from edgek.api.answers import projects as answers
    from edgek.api.stored.project_record import ProjectRecord

_BASE = "/apis/edgek.dev/v1"
_PHASES = {
    "Waiting": "waiting to begin",
    "Fetching": "copying ahead, while the services run",
    "Stopping": "saving the present data",
    "Reverting": "putting the data and versions back",
}


def url(*segments: str, **query: str | bool) -> str:
    """Return the address of a path below /projects, without the empty and false parameters."""
    path = "".join(f"/{quote(segment, safe='', errors='replace')}" for segment in segments)
    stated = {key: "true" if value is True else value for key, value in query.items() if value}
    return f"{_BASE}/projects{path}?{urlencode(stated, errors='replace')}"


def call(client: Client, method: str, *segments: str, **query: str | bool) -> Any:
    """Send a request to a path below /projects. It is for the typed functions of this package."""
    return client.request(method, url(*segments, **query)).json()


def new_request_id() -> str:
    """Return the id with which a command lets its request use what its plan has found out."""
    return os.urandom(6).hex()


def listed(client: Client) -> list[answers.ListedProject]:
    return list(call(client, "GET")["items"])


def history(
    client: Client,
    project: str,
    stores: Literal["", "replica", "all"] = "",
    at: datetime | None = None,
) -> answers.History:
    """Return the local points, and with `stores` also those of replicas or of all stores. Their
    standings are the present ones, or those of the time `at`."""
    query = {"stores": stores, "at": str(max(1, int(at.timestamp()))) if at else ""}
    return cast("answers.History", call(client, "GET", project, "history", **query))


def recorded_files(client: Client, project: str) -> ProjectRecord:
    """Return the record of the project's last apply, or else one without a folder and files."""
    from edgek.api.stored import project_record

    key = project_record.key_of(project)
    with tolerating("NotFound"):
        secret = client.get(f"/api/v1/namespaces/{key.namespace}/secrets/{key.name}")
        if project_record.MARK in secret["metadata"].get("annotations", {}):
            with suppress(ValueError):
                return project_record.decode(secret.get("data"))
    return project_record.ProjectRecord(project, "", {}, {}, (), {}, {}, by_administrator=True)


def readiness(client: Client, project: str) -> answers.Readiness:
    return cast("answers.Readiness", call(client, "GET", project, "readiness"))


def point_contents(client: Client, project: str, point: str) -> answers.PointContents:
    return cast("answers.PointContents", call(client, "GET", project, "points", point))


def snapshot(
    client: Client, project: str, *, dry_run: bool = False, request_id: str = ""
) -> answers.SnapshotPlan:
    answer = call(client, "POST", project, "snapshot", dryRun=dry_run and "All", id=request_id)
    return cast("answers.SnapshotPlan", answer)


def plan_restore(
    client: Client,
    project: str,
    point: str,
    *,
    node: str = "",
    discard: bool = False,
    files: bool = False,
    request_id: str = "",
) -> answers.RestorePlan:
    """Say what a restore would do. If the project's host is lost, it would come back on `node`.
    With `files`, the agent compares the present files with those of a local point."""
    query: dict[str, str | bool] = {
        "point": point,
        "node": node,
        "dryRun": "All",
        "files": files,
        "id": request_id,
    }
    return cast(
        "answers.RestorePlan", call(client, "POST", project, "restore", discard=discard, **query)
    )


def require_whole(
    client: Client,
    plan: answers.RewindPlan,
    console: Console,
    *,
    discard: bool,
    request_id: str,
    is_by_time: bool,
) -> None:
    """Raise Undecided in a dry run if the restore would ask about a damaged copy."""
    query: dict[str, str | bool] = {
        "point": plan["point"]["name"],
        "dryRun": "All",
        "damage": True,
        "id": request_id,
    }
    ask = partial(call, client, "POST", plan["project"], "restore", discard=discard, **query)
    chosen = (plan["project"], plan["point"]["name"]) if is_by_time else ()
    damage.asking(client, console, ask, point=chosen, dry_run=True)


def begin_restore(
    client: Client,
    plan: answers.RewindPlan | answers.BringBackPlan,
    console: Console,
    *,
    discard: bool = False,
    is_confirmed: bool = False,
    is_by_time: bool = False,
    path: str = "",
    files: bool = False,
    request_id: str = "",
) -> answers.RewindPlan:
    """Ask for a planned restore, wait while its point is fetched, and return it with its request.

    For a project whose host is lost, the caller has made sure that this host is off. `path` is then
    the project's future folder, and the restore is done at once, without a request."""
    point = plan["point"]
    project = plan["project"]
    query: dict[str, str | bool] = {
        "point": point["name"],
        "discard": discard,
        "confirmed": is_confirmed,
        "files": files,
        "id": request_id,
    }
    if "lostNodes" in plan:
        query.update(node=plan["node"], path=path, force=True)
    if point["store"] != "local":
        console.progress([f"{project}: fetching {point['name']}"])
        query["takenAt"] = point["takenAt"]
    try:
        ask = partial(call, client, "POST", project, "restore", **query)
        chosen = (project, point["name"]) if is_by_time else ()
        answer = damage.asking(client, console, ask, point=chosen)
    except KeyboardInterrupt:
        hint = "run the command again; it goes on with what was fetched"
        raise Failure("interrupted", hint, code=INTERRUPTED) from None
    finally:
        console.progress(())
    if "problem" in answer:
        raise Failure(f"{project} was not restored: {one_line(answer['problem'])}")
    records.show_warnings(answer)
    return cast("answers.RewindPlan", answer)


def cancel_restore(client: Client, project: str, *, dry_run: bool) -> answers.CancelledRestore:
    answer = call(client, "DELETE", project, "restore", dryRun=dry_run and "All")
    return cast("answers.CancelledRestore", answer)


def request_progress(client: Client, project: str, request: str) -> answers.RequestProgress:
    return cast("answers.RequestProgress", call(client, "GET", project, "requests", request))


def follow_request(
    client: Client,
    project: str,
    request: str,
    console: Console,
    hint: str,
    deadline: Deadline | None = None,
) -> answers.RequestProgress:
    """Show how far a snapshot or a restore is, and return its state once it is done.

    `hint` tells a person who stops waiting how to go on."""
    read = partial(request_progress, client, project, request)
    state = following.follow(read, lambda state: _pending(project, state), console, hint, deadline)
    if state["outcome"] != "Done":
        raise Failure(f"nothing was changed: {state['problem']}", state["remedy"])
    return state


def _pending(project: str, state: answers.RequestProgress) -> list[str]:
    if state["outcome"]:
        return []
    between_steps = _PHASES.get(state["phase"], "finishing")
    line = f"{project}: {state['awaited'] or between_steps}"
    if state["copiedBytes"]:
        line += f" ({binary_size(state['copiedBytes'])} copied)"
    return [line, f"  remedy: {state['remedy']}"] if state["remedy"] else [line]


def next_point(client: Client, project: str, **more: Sequence[str]) -> answers.NextPoint:
    """Return what the project's next point would cover and lack."""
    query = urlencode({"namespace": project, **more}, doseq=True, errors="replace")
    return cast("answers.NextPoint", client.get(f"{_BASE}/data/next-point?{query}"))


def point_size(
    client: Client, project: str, node: str, claims: Sequence[str], request_id: str = ""
) -> answers.PointSize:
    """Have a node measure its part of the next point."""
    query = urlencode(
        {"namespace": project, "node": node, "claim": claims, "request": request_id}, doseq=True
    )
    answer = client.get(f"{_BASE}/data/point-size?{query}")
    if "problem" in answer:
        raise Failure(answer["problem"])
    return cast("answers.PointSize", answer)
