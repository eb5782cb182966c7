"""Waits for a project's data and services after a restore, a move or a failover."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from edgek.api.answers.projects import Unready
from edgek.client import following
from edgek.client.console import Console
from edgek.client.failure import Failure, one_line
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.client.watching import Deadline
from edgek.procedures.points import workload_title

STALLED_S = 15.0  # The agent may not have taken up the switch or a grant yet.
FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.


def await_data(client: Client, project: str, deadline: Deadline | None = None) -> None:
    """Wait until no data is being written into a folder. Raises Failure."""
    patience = Deadline(STALLED_S)
    for state in following.poll(partial(projects.readiness, client, project), deadline):
        if not state["remedy"]:
            patience = Deadline(STALLED_S)
        elif not patience.left_s:
            raise Failure(f"{project} waits: {state['awaited']}", state["remedy"])
        if not state["awaited"]:
            return
    raise Failure("timed out, but the agent goes on", "see: edgek status", reason="Timeout")


def await_services(
    read: Callable[[], list[Unready]],
    line: Callable[[Unready], str],
    console: Console,
    deadline: Deadline | None,
) -> list[Unready]:
    """Show a `line` for each service that `read` returns, until it returns none.

    Return those that are left at the deadline, or once some have been failing for too long."""
    patience = Deadline(FAILING_S)
    try:
        for unready in following.poll(read, deadline):
            if not any(service["failing"] for service in unready):
                patience = Deadline(FAILING_S)
            if not unready or not patience.left_s:
                break
            console.progress([line(service) for service in unready])
    finally:
        console.progress(())
    return unready


def require_ready(done: str, unready: Sequence[Unready]) -> None:
    """Raise Failure if a service is not ready. `done` says what has succeeded before."""
    if unready:
        reasons = "".join(f"\n  {workload_title(s)}: {one_line(s['reason'])}" for s in unready)
        raise Failure(f"{done}, but it is not ready{reasons}", "see: edgek status")
