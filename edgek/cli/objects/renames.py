"""Tells after an apply which of its claims have taken the place of one with data."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.document import Doc
from edgek.client.causes import message_lines
from edgek.client.failure import Failure
from edgek.client.http import Client


def after(client: Client, outcomes: Sequence[Doc]) -> list[str]:
    """Return the warnings about the claims that an apply with these outcomes has created, or may
    have mounted at another path."""
    workloads = (it for it in outcomes if it["kind"] == "Deployment")
    changed = {it["namespace"] for it in workloads if it["outcome"] != "unchanged"}
    claims = [it for it in outcomes if it["kind"] == "PersistentVolumeClaim"]
    claims = [it for it in claims if it["outcome"] == "created" or it["namespace"] in changed]
    return lines(client, claims) if claims else []


def lines(client: Client, claims: Sequence[Doc]) -> list[str]:
    """Return the warnings of `explain/volumes/renames.py` that name these claims."""
    try:
        causes = client.get("/apis/edgek.dev/v1/status")["causes"]
    except Failure:  # The objects are stored, so the command has succeeded.
        return []
    warnings = (it for it in causes if any(_is_successor(new, it) for new in claims))
    return [line for warning in warnings for line in message_lines(warning)]


def _is_successor(claim: Doc, cause: Doc) -> bool:
    """Return whether the cause warns that this claim has taken the place of another."""
    new = cause["successor"]
    return bool(new) and (new["namespace"], new["name"]) == (claim["namespace"], claim["name"])
