"""Gives each request that may write its place in line (`cluster/turns`).

Handlers commit through `context.commit_edit` or `context.commit_admitted`, which wait for the turn.
If an object is edited meanwhile, the request starts again. So a patch or an apply is admitted and
applied against the newer version, and a resourceVersion that has passed gets 409.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import evolve

from edgek.cluster.turns.task import Superseded, Turn
from edgek.errors import EdgekError
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request
from edgek.server.http.negotiate import media_type
from edgek.server.rest.bodies import read_body, read_yaml
from edgek.server.routes import ApiRoute

# Their handlers change nothing before their one commit. Others commit what they had planned.
_REPEATABLE = ("create", "replace", "patch", "delete", "deletecollection", "eviction", "native")
_VERSION_PLACES = (("metadata",), ("preconditions",), ("deleteOptions", "preconditions"))


async def serve(
    verb: Callable[[Context, ApiRoute, Request], Awaitable[Answer]],
    context: Context,
    route: ApiRoute,
    request: Request,
) -> Answer:
    """Run the verb, and again each time that an object changes while it waits for its turn."""
    if context.turns is None or request.method == "GET":
        return await verb(context, route, request)
    turn = Turn(
        context.turns,
        can_repeat=route.verb in _REPEATABLE,
        names_version=partial(_names_version, request),
    )
    context = evolve(context, turn=turn)
    try:
        while True:
            with suppress(Superseded):
                return await verb(context, route, request)
    finally:
        turn.leave()


async def _names_version(request: Request) -> bool:
    """Return whether the body makes the write depend on a resourceVersion."""
    is_patch = "-patch+" in media_type(request)
    try:
        body = await (read_yaml(request.body) if is_patch else read_body(request))
    except EdgekError:  # It is empty, or it is no single object.
        return False
    if isinstance(body, list):  # a JSON patch
        return any(_at(step, ("path",)) == "/metadata/resourceVersion" for step in body)
    return any(_at(body, (*place, "resourceVersion")) for place in _VERSION_PLACES)


def _at(value: Any, path: tuple[str, ...]) -> Any:
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value
