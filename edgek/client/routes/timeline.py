"""Asks the agent what has happened."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast
from urllib.parse import quote, urlencode

from edgek.api.answers.timeline import PATH, Timeline
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target


def of(client: Client, target: Target | None, namespace: str, query: Mapping[str, str]) -> Timeline:
    """Return the timeline of an object, or without one that of the site. Raises Failure."""
    path = PATH
    if target is not None:
        where = namespace if target.kind.namespaced else "-"
        path += "".join(f"/{quote(p, safe='')}" for p in (target.kind.plural, where, target.name))
    try:
        return cast("Timeline", client.get(f"{path}?{urlencode(query)}"))
    except Failure as failure:
        # An agent that has the route answers NotFound only with a cause.
        if failure.reason == "NotFound" and failure.facts.get("cause") != "NoHistory":
            hint = "upgrade it, or ask a newer member; `edgek events` lists the recent events"
            raise Failure("the agent is too old for --since: it keeps no history", hint) from None
        raise
