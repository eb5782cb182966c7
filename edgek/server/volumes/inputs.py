"""Serves /apis/edgek.dev/v1/inputs/NAMESPACE, which takes a tree of a Job's inputs.

The query has the tree's `digest`, `bytes` and `entries`. The request upgrades the connection to the
plain stream of `storage/inputs/sender.py`, because a WebSocket's mask costs more than its TLS. Two
more messages may come between any two of the receiver's frames:

wait    says that the agent is alive. If it is waiting for more bytes, `has` is how many it got.
failed  has the `status` of an attempt to reach the host that keeps the inputs

A client that has vanished must not keep the namespace's turn. The receiver limits its wait for
the client's bytes (`storage/inputs/program.py`), and this module limits the wait to send to it.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from edgek.errors import BadRequest, EdgekError, TooLarge
from edgek.server import statuses
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Socket, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.volumes.answers import is_elsewhere, pacer_of
from edgek.storage.inputs import listing, rules
from edgek.storage.inputs.sender import PROTOCOL, STALL_S, UPGRADE
from edgek.storage.operations.context import node_volumes
from edgek.storage.worker import wire
from edgek.util.tasks.nursery import tasks

HEARTBEAT_S = 5.0
_PART_BYTES = 16 << 10  # of a frame; each has its own time limit, so that a slow link is no stall


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    if request.header("upgrade").lower() != PROTOCOL:
        raise BadRequest(f"send the inputs: the request must upgrade to {PROTOCOL}")
    query, snapshot = request.query, context.cache.snapshot
    namespace, size_bytes = route.namespace, query.integer("bytes") or 0
    try:
        listing.check_limits(size_bytes, query.integer("entries") or 0)
    except wire.Failed as error:
        raise TooLarge(error.args[0], hint=error.args[1]) from None
    rules.owner(namespace, snapshot)
    if not request.peer.node:  # The member that forwards a request has made the choice.
        node = rules.keeper(namespace, snapshot, context.config.node_name)
        if is_elsewhere(context, request, node, "the inputs' place"):
            return _upgrade(forward.socket(context, request, node, "", _fail, raw=UPGRADE).serve)
    inputs = (await node_volumes(context)).inputs()
    digest, pacer = query.get("digest"), pacer_of(context, request)
    return _taking(lambda client: inputs.upload(namespace, digest, size_bytes, client, pacer))


def _taking(upload: Callable[[Socket], Awaitable[None]]) -> Upgrade:
    """Return the answer that runs `upload` on this host, and tells the client its result."""

    async def take(client: Socket) -> None:
        try:
            await upload(client)
            last = wire.message("done")
        except EdgekError as error:
            last = wire.message("error", message=error.message, hint=error.hint)
        with suppress(trio.BrokenResourceError), trio.move_on_after(STALL_S):
            await client.send(last)
            while await client.receive():  # To close the connection here could lose the answer.
                pass

    return _upgrade(take, STALL_S)


def _upgrade(attend: Callable[[Socket], Awaitable[None]], stall_s: float = math.inf) -> Upgrade:
    """Return the answer that runs `attend` until it ends, or until the client has left. A client
    that takes nothing of what `attend` sends for `stall_s` has left."""

    async def connect(socket: Socket) -> None:
        async def beat() -> None:
            with suppress(trio.BrokenResourceError):
                while True:
                    await trio.sleep(HEARTBEAT_S)
                    await client.interject(wire.message("wait", has=client.waiting_at))
            nursery.cancel_scope.cancel()

        async with tasks() as nursery:
            client = _Client(socket, nursery.cancel_scope, stall_s)
            nursery.start_soon(beat)
            await attend(client)

    return Upgrade(connect, "", UPGRADE)


async def _fail(client: Socket, error: EdgekError) -> None:
    assert isinstance(client, _Client)
    await client.interject(wire.message("failed", status=statuses.of_error(error)))


class _Client:
    """The sender. It is sent only whole frames, so that a message fits between any two sends."""

    def __init__(self, socket: Socket, connection: trio.CancelScope, stall_s: float) -> None:
        self._socket = socket
        self._connection = connection
        self._stall_s = stall_s
        self._incomplete = bytearray()
        self._sending = trio.Lock()
        self._received_bytes = 0
        self.waiting_at: int | None = None  # the received bytes, while `receive` waits for more

    async def receive(self) -> bytes | None:
        self.waiting_at = self._received_bytes
        try:
            data = await self._socket.receive()
        finally:
            self.waiting_at = None
        self._received_bytes += len(data or b"")
        return data

    async def send(self, message: bytes) -> None:
        self._incomplete += message
        while frame := wire.take_frame(self._incomplete):
            await self._send_frame(frame)

    async def _send_frame(self, frame: bytes) -> None:
        """End the connection if the frame stalls, also behind a heartbeat. No message can follow
        a part of a frame."""
        with trio.move_on_after(self._stall_s) as waiting:
            async with self._sending:
                for at in range(0, len(frame), _PART_BYTES):
                    await self._socket.send(frame[at : at + _PART_BYTES])
                    waiting.relative_deadline = self._stall_s
        if waiting.cancelled_caught:
            self._connection.cancel()
            await trio.lowlevel.checkpoint()

    async def interject(self, frame: bytes) -> None:
        """This has no time limit, because a client reads nothing while it compares a file."""
        async with self._sending:
            await self._socket.send(frame)
