"""Fetches the agent's messages about a Compose project, with which a command explains its end."""

from __future__ import annotations

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client


def of_project(client: Client, project: str) -> list[Doc]:
    """Return the project's Unsettled causes that have a message, as far as the agent tells them."""
    try:
        causes = client.get("/apis/edgek.dev/v1/status")["causes"]
    except Failure:  # The command has an outcome of its own to report.
        return []
    unsettled = (it for it in causes if it["state"] == "Unsettled" and "message" in it)
    return [it for it in unsettled if project in it["message"]["projects"]]


def of_service(client: Client, project: str, kind: str, name: str) -> list[Doc]:
    """Return those that affect one workload. A workload's own come before those of its pods."""
    key = {"kind": kind, "namespace": project, "name": name}
    causes = of_project(client, project)
    own = (it for it in causes if key.items() <= it.items() or key in it["affects"])
    return sorted(own, key=lambda it: it["source"]["kind"] != kind)
