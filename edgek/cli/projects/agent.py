"""Calls the agent's routes for projects (`server/native/projects.py`), and follows a request."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from urllib.parse import quote, urlencode

import click

from edgek.api.document import Doc
from edgek.cli.output.live import Live
from edgek.cli.output.reports import BASE
from edgek.client.failure import INTERRUPTED, Failure, one_line
from edgek.client.http import Client
from edgek.client.watching import Deadline
from edgek.util.humanize import binary_size

POLL_S = 0.3
FAILING_S = 120.0  # A service may fail for a while, until the database beside it has started.
RECONNECT_S = 30.0  # An agent that restarts is back within this time.
_PHASES = {
    "Waiting": "waiting to begin",
    "Fetching": "copying ahead, while the services run",
    "Stopping": "saving the present data",
    "Reverting": "putting the data and versions back",
}


def call(client: Client, method: str, *segments: str, **query: str) -> Doc:
    """Send a request to a path below /projects, and return the answer. Raises Failure."""
    try:
        return client.request(method, url(*segments, **query)).json()
    except Failure as failure:
        if failure.reason == "NotFound" and not failure.hint:  # These routes always give one.
            raise Failure("this agent has no restore points", "upgrade edgek on its host") from None
        raise


def url(*segments: str, **query: str) -> str:
    """Return the address of a path below /projects. Empty values are left out of its query."""
    path = "".join(f"/{quote(segment, safe='', errors='replace')}" for segment in segments)
    stated = {key: value for key, value in query.items() if value}
    return f"{BASE}/projects{path}?{urlencode(stated, errors='replace')}"


def projects(client: Client) -> list[Doc]:
    return list(call(client, "GET")["items"])


def history(client: Client, project: str) -> Doc:
    return call(client, "GET", project, "history")


def whole_history(client: Client, project: str) -> Doc:
    """Return the history with the points of replicas and backups, and warn of unread stores."""
    answer = {
        "otherItems": [],
        "unread": [],
        **call(client, "GET", project, "history", stores="all"),
    }
    for problem in answer["unread"]:
        click.echo(f"Warning: {one_line(problem)}", err=True)
    return answer


def begin_restore(client: Client, plan: Doc, **query: str) -> Doc:
    """Ask for a planned restore, and wait while its point is fetched. Raises Failure."""
    point = plan["point"]
    project = plan["project"]
    live = Live()
    if point.get("store", "local") != "local":
        live.show([f"{project}: fetching {point['name']}"])
        query["takenAt"] = point["takenAt"]
    client.close()  # The agent may have dropped the connection while the person was asked.
    try:
        answer = call(client, "POST", project, "restore", point=point["name"], **query)
    except KeyboardInterrupt:
        hint = "run the command again; it goes on with what was fetched"
        raise Failure("interrupted", hint, code=INTERRUPTED) from None
    finally:
        live.clear()
    if "problem" in answer:
        raise Failure(f"{project} was not restored: {one_line(answer['problem'])}")
    return answer


def await_ready(project: str, states: Iterable[Doc]) -> None:
    """Wait for a state in which the services that are meant to run are ready. Raises Failure."""
    live = Live()
    patience = Deadline(FAILING_S)
    unready = list[Doc]()
    try:
        for state in states:
            unready = state["unready"]
            if not unready:
                return
            if not any(service["failing"] for service in unready):
                patience = Deadline(FAILING_S)
            elif not patience.left_s:
                break
            live.show([f"{project}: waiting for {service['workload']}" for service in unready])
    finally:
        live.clear()
    reasons = "".join(f"\n  {s['workload']}: {one_line(s['reason'])}" for s in unready)
    raise Failure(f"{project} is restored, but it is not ready{reasons}", "see: edgek status")


def get_if_allowed(client: Client, route: str, namespace: str) -> Doc:
    """Return another route's answer for a namespace, or {} if the client may not read it."""
    try:
        return client.get(f"{BASE}/{route}?{urlencode({'namespace': namespace})}")
    except Failure as failure:
        if failure.reason != "Forbidden":
            raise
        return {}


def states(client: Client, project: str, request: str, deadline: Deadline) -> Iterator[Doc]:
    """Yield a request's state again and again, until the deadline. Raises Failure."""
    return polled(client, deadline, project, "requests", request)


def polled(client: Client, deadline: Deadline, *segments: str) -> Iterator[Doc]:
    """Yield a route's answer again and again, until the deadline. Raises Failure."""
    patience = Deadline(RECONNECT_S)
    while deadline.left_s:
        try:
            yield call(client, "GET", *segments)
            patience = Deadline(RECONNECT_S)
        except Failure as failure:
            if failure.reason not in ("Disconnected", "ServiceUnavailable") or not patience.left_s:
                raise
        time.sleep(POLL_S)


def follow(client: Client, project: str, request: str, deadline: Deadline, hint: str) -> Doc:
    """Show a request's progress, and return its state once it is done. Raises Failure.

    `hint` tells a person who stops waiting how to go on."""
    live = Live()
    try:
        with suppress(KeyboardInterrupt):
            for state in states(client, project, request, deadline):
                if state["outcome"]:
                    return _require_done(state)
                live.show(_progress_lines(project, state))
            raise Failure("timed out, but the agent goes on", hint, reason="Timeout")
        raise Failure("interrupted, but the agent goes on", hint, code=INTERRUPTED)
    finally:
        live.clear()


def _require_done(state: Doc) -> Doc:
    if state["outcome"] != "Done":
        raise Failure(f"nothing was changed: {state['problem']}", state["remedy"])
    return state


def _progress_lines(project: str, state: Doc) -> list[str]:
    between_steps = _PHASES.get(state["phase"], "finishing")
    line = f"{project}: {state['awaited'] or between_steps}"
    if state["copiedBytes"]:
        line += f" ({binary_size(state['copiedBytes'])} copied)"
    return [line, f"  remedy: {state['remedy']}"] if state["remedy"] else [line]
