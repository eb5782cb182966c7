"""Lists and revokes the lasting logins of all hosts. Each host stores its own, and is asked."""

from __future__ import annotations

import orjson
import trio

from edgek.api.document import Doc
from edgek.api.machinery import times
from edgek.errors import EdgekError, NotFound, PeerUnavailable
from edgek.server.context import Context
from edgek.server.dashboard import lasting
from edgek.server.dashboard.login_files import Login
from edgek.server.http.messages import Call, Reply, Request
from edgek.server.rest.events import cluster_events
from edgek.server.streams import forward

ANSWER_S = 3.0
ANSWER_BYTES_MAX = 4 << 20


async def listing(context: Context, request: Request) -> Doc:
    """Return the `logins`, oldest first, and the `silentNodes`, whose logins are unknown."""
    rows = [_row(context, login) for login in lasting.current(context)]
    silent = set(cluster_events.others(context, request))

    async def ask(node: str) -> None:
        try:
            body = await forward.fetch(context, Call("GET", request.path), node, ANSWER_BYTES_MAX)
        except EdgekError:
            return
        rows.extend(orjson.loads(body).get("logins", ()))  # A kept-out member may list none.
        silent.remove(node)

    with trio.move_on_after(ANSWER_S):
        async with trio.open_nursery() as nursery:
            for node in silent:
                nursery.start_soon(ask, node)
    return {"logins": sorted(rows, key=lambda row: row["created"]), "silentNodes": sorted(silent)}


async def revoke(context: Context, request: Request, name: str) -> Reply:
    """End the login NODE-ID. Raises NotFound and Unavailable."""
    node = name.rpartition("-")[0]
    if node in cluster_events.others(context, request):
        try:
            return Reply(body=await forward.fetch(context, request, node, ANSWER_BYTES_MAX))
        except PeerUnavailable as error:
            raise PeerUnavailable(
                f"revoke login: {error.message}; the login may still work there",
                hint=f"run this command on {node}",
            ) from error
    for login in lasting.current(context):
        row = _row(context, login)
        if row["name"] == name:
            lasting.end(context, login)
            return Reply.json(row)
    raise NotFound(f'login "{name:.300}" not found', hint="list them with: edgek user list")


def _row(context: Context, login: Login) -> Doc:
    node = context.config.node_name
    return {
        "name": f"{node}-{login.id}",
        "node": node,
        "user": login.user,
        "address": login.address,
        "created": times.epoch_to_wire(login.created),
        "expires": times.epoch_to_wire(login.expires),
    }
