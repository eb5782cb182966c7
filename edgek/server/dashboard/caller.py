"""Sends further requests in the name of a request's client, inside the agent.

Each is authenticated, authorized, admitted and logged as if the client had sent it.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection
from urllib.parse import quote

import orjson
import trio

from edgek.api.document import Doc
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.errors import EdgekError
from edgek.server.context import Context
from edgek.server.http.messages import JSON, Answer, Query, Reply, Request
from edgek.server.rest.patch import STRATEGIC
from edgek.util.classes import frozen

Handle = Callable[[Context, Request], Awaitable[Answer]]


def path_of(key: ObjectKey) -> str:
    kind = KINDS.by_name[key.kind]
    base = f"/apis/{kind.api_version}" if kind.group else "/api/v1"
    where = f"/namespaces/{quote(key.namespace, safe='')}" if key.namespace else ""
    return f"{base}{where}/{kind.plural}/{quote(key.name, safe='')}"


def error_of(status: Doc) -> EdgekError:
    """An error that gives the same Status."""
    known = {"reason": status["reason"], "status": status["code"]}
    error: EdgekError = type(status["reason"], (EdgekError,), known)(status["message"])
    return error


@frozen
class Caller:
    """Makes API requests as the page's user. It also serves as a `draining.Api`."""

    handle: Handle
    context: Context
    request: Request

    async def send(self, method: str, target: str, body: object = None) -> Reply:
        """A PATCH is a strategic merge patch."""
        path, _, query = target.partition("?")
        media = STRATEGIC if method == "PATCH" else JSON
        headers = {**self.request.headers, "content-type": media, "accept": JSON}
        data = b"" if body is None else orjson.dumps(body)
        request = Request(method, path, Query.parse(query), headers, data, self.request.peer)
        await trio.lowlevel.checkpoint()
        # A write that has begun is finished and logged, even if the client leaves.
        with trio.CancelScope(shield=method != "GET"):
            reply = await self.handle(self.context, request)
        assert isinstance(reply, Reply)
        return reply

    async def ask(
        self, method: str, path: str, body: object = None, tolerated: Collection[str] = ()
    ) -> Doc:
        reply = await self.send(method, path, body)
        document: Doc = orjson.loads(reply.body)
        if reply.status >= 400 and document["reason"] not in tolerated:
            raise error_of(document)
        return document

    async def until(
        self, kind: str, meta: Doc, test: Callable[[Doc | None], bool], seconds: float
    ) -> bool:
        key = ObjectKey(kind, meta["namespace"], meta["name"])
        with self.context.cache.changes([KINDS.by_name[kind].cls]) as changes:
            deadline = trio.current_time() + seconds
            while True:
                doc = await self.ask("GET", path_of(key), tolerated=("NotFound",))
                if test(None if doc["kind"] == "Status" else doc):
                    return True
                with trio.move_on_at(deadline) as waiting:
                    while key not in await changes.wait():
                        pass
                if waiting.cancelled_caught:
                    return False
