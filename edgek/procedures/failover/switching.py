"""Has the agents switch a dead host's projects to their replicas, and follows that."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.client import following
from edgek.client.console import Console
from edgek.client.http import Client
from edgek.client.routes import failovers
from edgek.client.watching import Deadline
from edgek.procedures.points import workload_title
from edgek.procedures.readiness import FAILING_S


def switch(
    client: Client,
    node: str,
    console: Console,
    deadline: Deadline | None = None,
    *,
    keep: Sequence[str] = (),
    homes: Sequence[str] = (),
    request_id: str = "",
    awaits_start: bool = True,
) -> Failover:
    """Say that the host is off, and return the state once the projects run or keep failing. The
    projects in `homes` start in their folders, which must be prepared. Without `awaits_start`, it
    returns once their claims are switched.

    Raises Failure if it stops waiting. The agents go on."""
    patience = Deadline(FAILING_S)
    awaited = ("Switching", "Starting") if awaits_start else ("Switching",)

    def pending(state: Failover) -> list[str]:
        nonlocal patience
        busy = [item for item in state["projects"] if item["state"] in awaited]
        if not all(any(each["failing"] for each in item["unready"]) for item in busy):
            patience = Deadline(FAILING_S)
        return list(map(_awaited, busy)) if patience.left_s else []

    started = failovers.start(client, node, keep, homes, request_id)
    if not pending(started):
        return started
    hint = f"to follow it, run again: edgek node failover {node}"
    read = partial(failovers.progress, client, node)
    state = following.follow(read, pending, console, hint, deadline)
    nodes = state.pop("claimNodes", {})
    refused = (item for item in started["projects"] if item["problem"])
    items = {item["project"]: item for item in (*state["projects"], *refused)}
    for order in (item for item in started["projects"] if item["state"] == "Switching"):
        name = order["project"]
        if name not in items or items[name]["state"] == "Stays":
            order["problem"] = items.get(name, order)["problem"]
            items[name] = _withdrawn(order, node, nodes, name in homes)
    return {**state, "projects": list(items.values())}


def _withdrawn(
    item: ProjectFailover, lost: str, nodes: Mapping[str, str], has_home: bool
) -> ProjectFailover:
    """Return the item of an order that has failed or is gone. The host's return also removes an
    order that was carried out, so only the `nodes` of the claims tell whether it was."""
    name, node = item["project"], item["node"]
    found = {nodes.get(f"{name}/{claim['name']}") for claim in item["claims"]}
    if item["problem"] or found != {node}:
        why = f"{lost} has returned" if found == {lost} else "its volumes have changed"
        return {**item, "state": "Stays", "problem": item["problem"] or f"{why} meanwhile"}
    lacks_folder = not has_home and any(claim["folder"] for claim in item["claims"])
    return {
        **item,
        "state": "Starting",
        "problem": f"{lost} returned before it was seen to run",
        "command": f"edgek project move {name} {node}" if lacks_folder else "",
    }


def _awaited(item: ProjectFailover) -> str:
    if item["state"] == "Switching":
        return f"{item['project']}: switching its data"
    names = ", ".join(map(workload_title, item["unready"]))
    return f"{item['project']}: waiting for {names or 'its services'}"
