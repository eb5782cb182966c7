"""Drains a node for the page: POST drain/nodes/-/NAME?force=true&ignoreDaemonsets=true.

The answer has one line of JSON with the `pods` to evict, and one for each `draining.Progress`. The
last has the state Drained, Away or Stopped. The drain ends when the client leaves.
"""

from __future__ import annotations

from collections.abc import Sequence

import orjson
import trio

from edgek.api.document import Doc
from edgek.api.stored import reboots
from edgek.controllers.nodes import draining
from edgek.errors import BadRequest, EdgekError
from edgek.server.context import Context, named
from edgek.server.dashboard.caller import Caller, Handle, path_of
from edgek.server.http.messages import Query, Request, Send, Stream
from edgek.server.routes import ApiRoute

TIMEOUT_S = 300.0  # the default of `edgek drain`


class _Deadline:
    def __init__(self, whole_s: float) -> None:
        self.whole_s, self._end = whole_s, trio.current_time() + whole_s

    @property
    def left_s(self) -> float:
        return max(0.0, self._end - trio.current_time())

    def extend(self, by_s: float) -> None:
        self._end += by_s


async def serve(handle: Handle, context: Context, route: ApiRoute, request: Request) -> Stream:
    kind, key = named(route)
    if kind.name != "Node":
        raise BadRequest(f"drain node: expected a Node, got a {kind.name}")
    caller, node = Caller(handle, context, request), key.name
    await planned(caller, node, request.query)  # A bad query or a lacking role cordons nothing.
    await caller.ask("PATCH", path_of(key), reboots.cordon_patch(is_on=True))
    pods, refused = await planned(caller, node, request.query)
    if refused:
        raise BadRequest(refused[0], hint=refused[1])

    async def produce(send: Send) -> None:
        async def report(progress: draining.Progress) -> None:
            await send(orjson.dumps(progress._asdict()) + b"\n")

        await send(orjson.dumps({"pods": await described(caller, node, pods)}) + b"\n")
        try:
            drain, force = draining.Drain(caller, report), request.query.flag("force")
            await drain.run(node, pods, None, _Deadline(TIMEOUT_S), force=force)
        except (draining.Stopped, EdgekError) as error:
            await report(draining.Progress("Stopped", f"{error.message}\n{error.hint}".strip()))

    return Stream(produce)


async def planned(
    caller: Caller, node: str, query: Query
) -> tuple[list[Doc], tuple[str, str] | None]:
    """The pods to evict, and the message and hint if the drain is refused."""
    pods = await draining.pods_on(caller, node)
    force, ignore = query.flag("force"), query.flag("ignoreDaemonsets")
    refused = draining.refusal(node, pods, force=force, ignore_daemonsets=ignore)
    return draining.evictable(pods), refused


async def described(caller: Caller, node: str, pods: Sequence[Doc]) -> list[Doc]:
    return [
        {
            **{field: pod["metadata"][field] for field in ("namespace", "name", "uid")},
            "pinned": await draining.is_pinned(caller, pod, node),
        }
        for pod in pods
    ]
