"""Forwards requests to another member's API over mutual TLS, one request per connection.

A request is never retried or forwarded twice, so it cannot loop. Logs are streamed, and WebSocket
messages are relayed unread. The other node's errors are passed on. If that node becomes
unreachable, the request fails at once.
"""

from __future__ import annotations

import base64
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

import h11
import orjson
import trio

from edgek.api import parsed_texts
from edgek.api.pod import Pod
from edgek.controllers.access.principal import PRINCIPAL_HEADER
from edgek.errors import (
    BadRequest,
    Conflict,
    EdgekError,
    Forbidden,
    NotFound,
    PeerUnavailable,
    TooManyRequests,
    Unsupported,
)
from edgek.server import statuses
from edgek.server.context import Context, Remote
from edgek.server.http.messages import (
    TEXT,
    Answer,
    Call,
    Headers,
    Reply,
    Request,
    Send,
    Socket,
    Stream,
    Upgrade,
)
from edgek.util import progress
from edgek.util.net.http_client import Connection, HTTPError, close

if TYPE_CHECKING:
    from edgek.controllers.access.authorizer import Rights

SendError = Callable[[Socket, EdgekError], Awaitable[None]]

ANSWER_TIMEOUT_S = 30.0  # to the head of the answer: a container that starts slowly
REFUSAL_BYTES_MAX = 65_536  # of a Status
SLOW_ANSWER_BYTES_MAX = 8 << 20
_ERROR_CHANNEL = 3
_HINT = "run edgek members to see the node's state"
_KINDS: dict[int, type[EdgekError]] = {
    400: BadRequest,
    403: Forbidden,
    404: NotFound,
    409: Conflict,
    415: Unsupported,
    429: TooManyRequests,
}


def elsewhere(context: Context, request: Request, pod: Pod) -> str:
    """The node to forward to, or "" for this one. Raises Conflict if the request was already
    forwarded."""
    node = pod.spec.node_name or ""
    if node == context.config.node_name or context.remote is None:
        return ""
    if request.peer.node:
        raise Conflict(
            f"reach pod {pod.metadata.name}: node {request.peer.node} expects it on "
            f"{context.config.node_name}, but it is on {node}",
            hint="try again: the cluster's nodes do not agree yet",
        )
    return node


def stream(context: Context, request: Request | Call, node: str) -> Stream:
    """Streams a log from the other node."""

    async def produce(send: Send) -> None:
        async with _connected(context, request, node) as http:
            await send(b"")
            while data := await http.piece():
                await send(data)

    return Stream(produce, TEXT, paged=True)


async def fetch(context: Context, request: Request | Call, node: str, bytes_max: int) -> bytes:
    """The body of the other node's answer, read whole. Raises PeerUnavailable, also for more than
    `bytes_max`, or what the other node's Status says."""
    async with _connected(context, request, node) as http:
        return await _whole(http, node, bytes_max)


async def slow_answer_of(context: Context, request: Request, node: str) -> Answer:
    """Pass on an answer of `slow_answer`, with its progress if the client follows that."""
    if not progress.is_followed():
        return stream(context, request, node)
    with progress.step(""):  # The client must outwait a member that hangs, to hear its name.
        return Reply(body=await fetch(context, request, node, SLOW_ANSWER_BYTES_MAX))


class KeptConnection:
    """Sends GET requests to one member over a connection that stays open, one at a time."""

    def __init__(self, remote: Remote, node: str) -> None:
        self._remote, self._node = remote, node
        self._open: Connection | None = None

    async def get(self, path: str, bytes_max: int) -> bytes:
        """Raises as `fetch`. After an error or a cancellation, the next request connects again."""
        node = self._node
        http = self._open = self._open or Connection(await self._remote(node))
        try:
            await _ask(http, Call("GET", path), node, [("connection", "keep-alive")])
            return await _whole(http, node, bytes_max)
        except HTTPError as error:
            raise _gone(node) from error
        finally:
            if not http.reuse():
                await self.aclose()

    async def aclose(self) -> None:
        was, self._open = self._open, None
        if was is not None:
            await close(was.stream)


async def _whole(http: Connection, node: str, bytes_max: int) -> bytes:
    if len(body := await http.read(bytes_max + 1)) > bytes_max:
        raise PeerUnavailable(f"ask node {node}: its answer is over {bytes_max} bytes")
    return body


async def follow(
    context: Context,
    request: Request | Call,
    node: str,
    take: Callable[[bytes], Awaitable[None]],
    line_bytes_max: int,
) -> None:
    """Each line of the other node's answer, as it comes, until it ends. Raises as `fetch`."""
    async with _connected(context, request, node) as http:
        rest = b""
        while data := await http.piece():
            *lines, rest = (rest + data).split(b"\n")
            if len(rest) > line_bytes_max:
                raise PeerUnavailable(f"ask node {node}: a line is over {line_bytes_max} bytes")
            for line in lines:
                await take(line)


def socket(
    context: Context,
    request: Request,
    node: str,
    subprotocol: str,
    send_error: SendError | None = None,
    raw: Headers = (),
) -> Upgrade:
    """Relays a WebSocket until either side closes it. An exec must end with a Status. For a
    protocol without one, `send_error` reports that the other node cannot be reached. `raw` has
    the headers of an upgrade to another protocol, whose bytes are then relayed."""

    async def serve(client: Socket) -> None:
        try:
            await _bridge(
                context, request, node, subprotocol, client, raw, needs_status=send_error is None
            )
        except EdgekError as error:
            with suppress(trio.BrokenResourceError):  # it may have left, too
                await (send_error or send_status)(client, error)

    return Upgrade(serve, subprotocol, raw)


async def send_status(client: Socket, error: EdgekError) -> None:
    await client.send(bytes([_ERROR_CHANNEL]) + orjson.dumps(statuses.of_error(error)))


async def _bridge(
    context: Context,
    request: Request,
    node: str,
    subprotocol: str,
    client: Socket,
    raw: Headers,
    *,
    needs_status: bool,
) -> None:
    from edgek.server.http.websocket import RawSocket, WebSocket  # wsproto: for exec only

    async with _connected(context, request, node, raw or _upgrade_headers(subprotocol)) as http:
        if http.state.their_state is not h11.SWITCHED_PROTOCOL:
            raise PeerUnavailable(f"ask node {node}: it did not upgrade the connection")
        ahead = http.state.trailing_data[0]
        far = RawSocket(http.stream, ahead) if raw else WebSocket(http.stream, ahead, client=True)
        if not await _pump(client, far) and needs_status:
            raise _gone(node)


async def _pump(client: Socket, far: Any) -> bool:
    """Relays messages until either side ends. False if the other node sent no final Status."""
    complete = False
    async with trio.open_nursery() as nursery:

        async def outward() -> None:
            nonlocal complete
            with suppress(trio.BrokenResourceError):
                while (message := await client.receive()) is not None:
                    await far.send(message)
                complete = True  # the client left: no final Status is needed
                await far.close()  # and the other node ends the process
            nursery.cancel_scope.cancel()

        nursery.start_soon(outward)
        with suppress(trio.BrokenResourceError):
            while (message := await far.receive()) is not None:
                complete = complete or message[:1] == bytes([_ERROR_CHANNEL])
                await client.send(message)
        nursery.cancel_scope.cancel()
    return complete


# --- one request --------------------------------------------------------------------------------


@asynccontextmanager
async def _connected(
    context: Context, request: Request | Call, node: str, headers: Sequence[tuple[str, str]] = ()
) -> AsyncIterator[Connection]:
    """Sends the request, and yields the connection after the answer's head. Raises the other node's
    error, PeerRefused, and PeerUnavailable, also when the node dies meanwhile: TCP alone may wait a
    quarter of an hour for what it has sent."""
    assert context.remote is not None, "elsewhere() has looked"
    http = Connection(await context.remote(node))
    with trio.CancelScope() as scope:

        def look(_names: frozenset[str]) -> None:
            if node in context.cache.presence.away:
                scope.cancel()

        try:
            async with http.stream:
                with context.cache.attending(look):
                    await _ask(http, request, node, headers, context.rights)
                    yield http
        except HTTPError as error:
            raise _gone(node) from error
    if scope.cancelled_caught:
        raise PeerUnavailable(f"ask node {node}: it became unreachable", hint=_HINT)


async def _ask(
    http: Connection,
    request: Request | Call,
    node: str,
    headers: Sequence[tuple[str, str]],
    rights: Rights | None = None,
) -> None:
    """Returns after the head of a 200 or a 101. Any other response is raised as an error."""
    query = urlencode(request.query.pairs)
    target = request.path + (f"?{query}" if query else "")
    plain = [] if headers else [("connection", "close")]
    if rights is not None:  # The other node authorizes the client again.
        user = rights.principal
        plain.append((PRINCIPAL_HEADER, orjson.dumps([user.name, user.groups]).hex()))
    if progress.is_followed():
        plain.append((progress.HEADER, "1"))
    fields = [("host", node), *plain, *headers]
    body = request.body if isinstance(request, Call) else b""
    if body:
        fields += [("content-type", "application/json"), ("content-length", str(len(body)))]
    await http.ask(h11.Request(method=request.method, target=target, headers=fields), body)
    with trio.move_on_after(ANSWER_TIMEOUT_S) as limit:
        status = await _final_status(http, limit)
        if status in (101, 200):
            return
        raise _refusal(node, status, await http.read(REFUSAL_BYTES_MAX))
    raise PeerUnavailable(f"ask node {node}: no answer in {ANSWER_TIMEOUT_S:.0f} s")


async def _final_status(http: Connection, limit: trio.CancelScope) -> int:
    """Read up to the answer's head. Each report of progress is passed on, and renews the limit."""
    head = await http.event()
    if head.status_code == 102:
        with progress.step("") as step:
            while head.status_code == 102:
                report = orjson.loads(dict(head.headers)[progress.HEADER.encode()])
                step.phase = report["phase"]
                step.done_bytes = report["done"]
                step.total_bytes = report["total"]
                limit.deadline = trio.current_time() + ANSWER_TIMEOUT_S
                head = await http.event()
    return int(head.status_code)


def _upgrade_headers(subprotocol: str) -> list[tuple[str, str]]:
    return [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", base64.b64encode(os.urandom(16)).decode()),
        ("sec-websocket-protocol", subprotocol),
    ]


def _refusal(node: str, status: int, body: bytes) -> EdgekError:
    """The error that the other node's Status describes."""
    kind = _KINDS.get(status, PeerUnavailable)
    try:
        document = orjson.loads(body)
        message, hint = parsed_texts.message_and_hint(document)
    except ValueError, KeyError, TypeError:
        return PeerUnavailable(f"ask node {node}: it answered {status}")
    return kind(message, hint=hint).with_facts(**parsed_texts.facts_of_status(document))


def _gone(node: str) -> PeerUnavailable:
    return PeerUnavailable(f"ask node {node}: it ended the connection", hint=_HINT)
