"""Carries fencing requests and responses, in order, over any byte stream.

This module handles framing and timeouts and checks that a peer sends requests only in its own name.
The caller supplies an authenticated stream (mutual TLS, ALPN "edgek-fence/1").
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.wire import FRAME_BYTES_MAX, LENGTH, decode, encode
from edgek.errors import BadRequest, Unavailable

ALPN = "edgek-fence/1"
IDLE_S = 90.0  # an idle stream is closed after this time; the peer reconnects
FRAME_S = 5.0  # to send or finish receiving a frame, so a slow peer cannot hold a task
CHUNK_BYTES = 4096

Answerer = Callable[[m.Request], Awaitable[m.Response]]


async def serve(stream: trio.abc.Stream, cluster: str, peer: str, answer: Answerer) -> None:
    """Serves `peer`, the node id in its certificate, and then closes the stream. Raises BadRequest
    for a message that is invalid, from another cluster or has a false sender."""
    reader = _Frames(stream)
    async with stream:
        while True:
            body = await reader.next(IDLE_S)
            if body is None:
                return
            request = decode(cluster, body)
            if not isinstance(request, m.Request):
                raise BadRequest("answer fencing message: expected a request, got a response")
            if _sender(request) not in ("", peer):
                raise BadRequest(f"answer fencing message: {peer} claims to be {_sender(request)}")
            await _send(stream, encode(cluster, await answer(request)))


class Client:
    """Sends one request at a time. After any error, the stream cannot be used again."""

    def __init__(self, stream: trio.abc.Stream, cluster: str) -> None:
        self._stream = stream
        self._cluster = cluster
        self._frames = _Frames(stream)

    async def ask(self, request: m.Request, timeout_s: float) -> m.Response:
        """Raises Unavailable on a timeout or disconnect, and BadRequest for an invalid response.
        Close the stream after an error, or a late response would answer the next request."""
        with trio.move_on_after(timeout_s):
            await _send(self._stream, encode(self._cluster, request))
            body = await self._frames.next(timeout_s)
            if body is None:
                raise Unavailable("ask voter: it closed the connection")
            response = decode(self._cluster, body)
            if isinstance(response, m.Request):
                raise BadRequest("ask voter: expected a response, got a request")
            return response
        raise Unavailable(f"ask voter: no answer in {timeout_s:.1f} s")


class _Frames:
    def __init__(self, stream: trio.abc.ReceiveStream) -> None:
        self._stream = stream
        self._buffer = bytearray()

    async def next(self, idle_s: float) -> bytes | None:
        """Returns a frame's body, or None if the peer closed the stream or was idle for `idle_s`.
        Raises BadRequest if the frame is too long or incomplete."""
        while not self._buffer:
            if not await self._more(idle_s):
                return None
        while len(self._buffer) < LENGTH.size:
            await self._rest()
        (size,) = LENGTH.unpack_from(self._buffer)
        if size > FRAME_BYTES_MAX:
            raise BadRequest(f"read fencing message: {size} bytes exceed {FRAME_BYTES_MAX}")
        end = LENGTH.size + size
        while len(self._buffer) < end:
            await self._rest()
        body = bytes(self._buffer[LENGTH.size : end])
        del self._buffer[:end]
        return body

    async def _rest(self) -> None:
        if not await self._more(FRAME_S):
            raise BadRequest("read fencing message: it is incomplete")

    async def _more(self, within_s: float) -> bool:
        with trio.move_on_after(within_s):
            try:
                chunk = await self._stream.receive_some(CHUNK_BYTES)
            except trio.BrokenResourceError, trio.ClosedResourceError:
                return False
            self._buffer += chunk
            return bool(chunk)
        return False


async def _send(stream: trio.abc.SendStream, frame: bytes) -> None:
    with trio.move_on_after(FRAME_S) as patience:
        try:
            await stream.send_all(frame)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise Unavailable("send fencing message: the peer closed the connection") from error
    if patience.cancelled_caught:
        raise Unavailable(f"send fencing message: the peer read nothing for {FRAME_S:.0f} s")


def _sender(request: m.Request) -> str:
    """The node id that the request claims to come from, or "" if any node may send it."""
    match request:
        case m.Ask(holder=node) | m.Release(holder=node):
            return node
        case m.Prepare(ballot=ballot) | m.Accept(ballot=ballot):
            return ballot.node
        case _:
            return ""
