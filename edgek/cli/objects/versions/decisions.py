"""Sends a person's decision to accept an open update, or to extend its deadline."""

from __future__ import annotations

import math

from edgek.api.document import Doc
from edgek.api.parsed_texts import blames_role
from edgek.api.stored.decisions import ACCEPT, EXTEND
from edgek.cli.objects.versions.rollout_progress import update_of
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.util.humanize import ago


def accept(client: Client, target: Target, doc: Doc, title: str = "") -> str:
    """End the probation of the update that `doc` shows, and return a line that says so."""
    _ask(client, target, doc, ACCEPT, str(_open_number(target, doc, title)), title)
    return f"the update of {title or target} is accepted, and is not rolled back any more"


def extend(client: Client, target: Target, doc: Doc, by_s: float, title: str = "") -> str:
    """Move the deadline of the update that `doc` shows, and return a line that says so."""
    _ask(
        client, target, doc, EXTEND, f"{_open_number(target, doc, title)} {math.ceil(by_s)}", title
    )
    return f"the update of {title or target} has {ago(by_s)} more to become ready"


def _open_number(target: Target, doc: Doc, title: str) -> int:
    """Return the number of the workload's open attempt. Raises Failure if it has none."""
    update = update_of(doc)
    if update is None or not update.is_open:
        project = doc["metadata"]["namespace"]
        hint = f"see: edgek why {project if title else target.at(project)}"
        raise Failure(f"{title or target} has no update on probation", hint)
    return update.number


def _ask(client: Client, target: Target, doc: Doc, annotation: str, value: str, title: str) -> None:
    """Send the request, as an annotation of the workload."""
    path = target.kind.path(doc["metadata"]["namespace"], target.name)
    patch = {"metadata": {"annotations": {annotation: value}}}
    try:
        client.patch(path, patch)
    except Failure as failure:
        if failure.reason == "Forbidden" and title and blames_role(failure.message):
            failure.message = f"your role does not allow a decision about the update of {title}"
            failure.hint = "ask an administrator to decide"
        raise
