"""Serves /apis/edgek.dev/v1/inputs/NAMESPACE, a WebSocket that takes a tree of a Job's inputs.

The query has the tree's `digest`, `bytes` and `entries`. The stream is that of
`storage/inputs/sender.py`, on the channels of exec.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from edgek.errors import EdgekError, TooLarge
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Socket, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.streams.pods import subprotocol_of
from edgek.server.volumes.answers import is_elsewhere, pacer_of
from edgek.storage.inputs import listing, rules
from edgek.storage.operations.context import node_volumes
from edgek.storage.worker import wire

_STDIN, _STDOUT = b"\x00", b"\x01"


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    subprotocol, query, snapshot = subprotocol_of(request), request.query, context.cache.snapshot
    namespace, size_bytes = route.namespace, query.integer("bytes") or 0
    try:
        listing.check_limits(size_bytes, query.integer("entries") or 0)
    except wire.Failed as error:
        raise TooLarge(error.args[0], hint=error.args[1]) from None
    rules.owner(namespace, snapshot)
    if not request.peer.node:  # The member that forwards a request has made the choice.
        node = rules.keeper(namespace, snapshot, context.config.node_name)
        if is_elsewhere(context, request, node, "the inputs' place"):
            return forward.socket(context, request, node, subprotocol)
    inputs = (await node_volumes(context)).inputs()
    pacer = pacer_of(context, request)
    sending, receiving = trio.open_memory_channel[bytes](0)

    async def answer(socket: Socket) -> None:
        try:
            with receiving:  # What arrives later is dropped.
                sender = _Client(socket, receiving)
                await inputs.upload(namespace, query.get("digest"), size_bytes, sender, pacer)
            last = wire.message("done")
        except EdgekError as error:
            last = wire.message("error", message=error.message, hint=error.hint)
        with suppress(trio.BrokenResourceError):
            await socket.send(_STDOUT + last)

    async def connect(socket: Socket) -> None:
        """The client closes the socket, because closing it here could lose the answer."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(answer, socket)
            while (message := await socket.receive()) is not None:
                if message[:1] == _STDIN and len(message) > 1:
                    with suppress(trio.BrokenResourceError):
                        await sending.send(message[1:])
            nursery.cancel_scope.cancel()

    return Upgrade(connect, subprotocol)


class _Client:
    """The sender at the other end of a WebSocket."""

    def __init__(self, socket: Socket, received: trio.MemoryReceiveChannel[bytes]) -> None:
        self._socket = socket
        self._received = received

    async def receive(self) -> bytes:
        return await self._received.receive()

    async def send(self, message: bytes) -> None:
        await self._socket.send(_STDOUT + message)
