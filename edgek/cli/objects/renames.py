"""Tells after an apply which of its new claims have taken the place of one with data."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.cli.client.http import Client
from edgek.cli.failure import Failure
from edgek.cli.output.causes import cause_lines
from edgek.document import Doc


def lines(client: Client, claims: Sequence[Doc]) -> list[str]:
    """Return the warnings of `explain/renames.py` that name these claims."""
    try:
        causes = client.get("/apis/edgek.dev/v1/status").get("causes", ())
    except Failure:  # The objects are stored, so the command has succeeded.
        return []
    marks = [f"the new claim {claim['namespace']}/{claim['name']} " for claim in claims]
    return cause_lines([it for it in causes if any(mark in it["reason"] for mark in marks)])
