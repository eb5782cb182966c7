"""Serves exec and attach over SPDY, by translating its streams to the channels of `pods.py`.

The client opens a stream for the final Status and one for each channel that its query names. A pod
on another node is still reached over WebSocket, which every release speaks.

Source: k8s.io/kubelet/pkg/cri/streaming/remotecommand/httpstream.go.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

import trio

from edgek.errors import BadRequest
from edgek.server.http.messages import Request, Socket, Upgrade
from edgek.server.streams import spdy
from edgek.server.streams.spdy import Accept, Data, Frame, Open, Reset
from edgek.server.streams.tunnel import Multiplexer

PROTOCOL = "v4.channel.k8s.io"  # The first with exit codes, and the last for SPDY.
CHANNELS = ("stdin", "stdout", "stderr", "error", "resize")
OPEN_TIMEOUT_S = 30.0
SIZE_BYTES_MAX = 256  # of the JSON of one terminal size


def over_spdy(upgrade: Upgrade, request: Request, streams: int) -> Upgrade:
    """`upgrade` speaks v5.channel.k8s.io, and starts when the client has opened that many streams.
    Raises BadRequest."""
    if PROTOCOL not in map(str.strip, request.header(spdy.VERSION_HEADER).split(",")):
        raise BadRequest(f"reach pod: offer {PROTOCOL} in the header {spdy.VERSION_HEADER}")

    async def serve(socket: Socket) -> None:
        await _Session(socket, streams).serve(upgrade.serve)

    return Upgrade(serve, PROTOCOL, spdy.upgrade_headers(PROTOCOL))


class _Session(Multiplexer):
    """A Socket whose messages start with their channel."""

    def __init__(self, socket: Socket, expected: int) -> None:
        super().__init__(socket)
        self._expected, self._opened = expected, trio.Event()
        self._streams: dict[str, int] = {}  # by the name of their channel
        self._inbox, self._received = trio.open_memory_channel[bytes](1)
        self._size = b""  # the part of a terminal size that has arrived

    async def serve(self, handler: Callable[[Socket], Awaitable[None]]) -> None:
        """The client closes the connection. If we did, its next ping would cause a TCP reset, and
        with it the loss of output that it has not read yet."""

        async def handle() -> None:
            await self._opened.wait()
            nursery.cancel_scope.deadline = float("inf")
            with self._received:
                await handler(self)
            for stream in self._streams.values():
                await self._outbox.send(Data(stream, last=True))

        async with trio.open_nursery() as nursery:
            nursery.cancel_scope.deadline = trio.current_time() + OPEN_TIMEOUT_S
            nursery.start_soon(handle)
            await self.run()
            nursery.cancel_scope.cancel()

    async def receive(self) -> bytes:
        return await self._received.receive()

    async def send(self, message: bytes) -> None:
        if len(message) > 1 and (stream := self._streams.get(CHANNELS[message[0]])):
            await self._outbox.send(Data(stream, message[1:]))

    async def _handle(self, frame: Frame, nursery: trio.Nursery) -> None:
        match frame:
            case Open(stream, headers):
                name = headers.get("streamtype", "")
                if name not in CHANNELS or name in self._streams:
                    await self._outbox.send(Reset(stream, spdy.REFUSED_STREAM))
                    return
                await self._outbox.send(Accept(stream))
                self._streams[name] = stream
                if len(self._streams) == self._expected:
                    self._opened.set()
            case Data(stream, data, last) if stream == self._streams.get("stdin"):
                if data:
                    await self._deliver(self._inbox, Data(stream, b"\x00" + data))
                if last:  # A reset is no end of the input, which may be incomplete.
                    await self._deliver(self._inbox, Data(stream, b"\xff\x00"))
            case Data(stream, data) if stream == self._streams.get("resize"):
                *sizes, rest = (self._size + data).split(b"}")
                self._size = rest[:SIZE_BYTES_MAX]
                if sizes:
                    await self._deliver(self._inbox, Data(stream, b"\x04" + sizes[-1] + b"}"))
