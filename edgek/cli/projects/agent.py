"""Calls the agent's routes for projects (`server/native/projects.py`), and follows a request."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from urllib.parse import quote, urlencode

from edgek.cli.client.http import Client
from edgek.cli.client.watching import Deadline
from edgek.cli.cluster.common import BASE
from edgek.cli.failure import INTERRUPTED, Failure
from edgek.cli.output.live import Live
from edgek.document import Doc
from edgek.util.humanize import binary_size

POLL_S = 0.3
RECONNECT_S = 30.0  # An agent that restarts is back within this time.


def call(client: Client, method: str, *segments: str, **query: str) -> Doc:
    """Send a request to a path below /projects, and return the answer. Raises Failure."""
    path = "".join(f"/{quote(segment, safe='', errors='replace')}" for segment in segments)
    stated = urlencode({key: value for key, value in query.items() if value}, errors="replace")
    try:
        return client.request(method, f"{BASE}/projects{path}?{stated}").json()
    except Failure as failure:
        if failure.reason == "NotFound" and not failure.hint:  # These routes always give one.
            raise Failure("this agent has no restore points", "upgrade edgek on its host") from None
        raise


def projects(client: Client) -> list[Doc]:
    return list(call(client, "GET")["items"])


def history(client: Client, project: str) -> Doc:
    return call(client, "GET", project, "history")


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
    patience = Deadline(RECONNECT_S)
    while deadline.left_s:
        try:
            yield call(client, "GET", project, "requests", request)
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
    between_steps = "waiting to begin" if state["phase"] == "Waiting" else "in progress"
    line = f"{project}: {state['awaited'] or between_steps}"
    if state["copiedBytes"]:
        line += f" ({binary_size(state['copiedBytes'])} copied)"
    return [line, f"  remedy: {state['remedy']}"] if state["remedy"] else [line]
