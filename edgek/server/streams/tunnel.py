"""Carries many TCP connections into one pod over SPDY, as `kubectl port-forward` expects.

For each connection the client opens an error stream and then a data stream with the same request
id. kubectl exits when it reads anything on an error stream, so that is used only when the pod is
gone. If a port refuses the connection, the data stream is reset, which kubectl reports and
survives.

The client ignores flow control. While a pod does not read, the whole tunnel therefore waits.

Source: k8s.io/client-go/tools/portforward; KEP-4006.
"""

from __future__ import annotations

import logging
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio
from attrs import Factory, define

from edgek.errors import BadRequest, EdgekError, NotFound
from edgek.server.http.messages import Socket
from edgek.server.streams import spdy
from edgek.server.streams.spdy import Accept, Data, Frame, Open, Ping, Reset

log = logging.getLogger(__name__)

Dial = Callable[[int], Awaitable[trio.abc.HalfCloseableStream]]  # NotFound: the pod is gone

CONNECTIONS_MAX = 256  # of one tunnel
DIALS_MAX = 4  # at once, because each starts a process
READ_BYTES = 65_536
PROBE_INTERVAL_S = 5.0


@define
class _Connection:
    errors: int  # the id of its error stream
    inbox: trio.MemorySendChannel[bytes]
    scope: trio.CancelScope = Factory(trio.CancelScope)


class Multiplexer(ABC):
    """The server's end of a SPDY connection, for port-forward and for exec."""

    def __init__(self, socket: Socket) -> None:
        self._socket = socket
        self._outbox, self._queued = trio.open_memory_channel[Frame](0)

    async def run(self) -> None:
        """Returns when the client has left or broken the protocol."""
        parser = spdy.Parser()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write, nursery.cancel_scope)
            try:
                while (data := await self._socket.receive()) is not None:
                    for frame in parser.feed(data):
                        if isinstance(frame, Ping) and frame.number % 2:
                            with suppress(trio.WouldBlock):  # Data also shows that we are alive.
                                self._outbox.send_nowait(frame)
                        else:
                            await self._handle(frame, nursery)
                        await trio.lowlevel.checkpoint()
            except BadRequest as error:
                log.info("SPDY session ended: %s", error)
            nursery.cancel_scope.cancel()

    async def _write(self, scope: trio.CancelScope) -> None:
        """Only this task writes, so that a cancelled connection never leaves half a frame."""
        encoder = spdy.Encoder()
        with suppress(trio.BrokenResourceError):
            async for frame in self._queued:
                await self._socket.send(encoder.encode(frame))
        scope.cancel()

    async def _deliver(self, inbox: trio.MemorySendChannel[bytes], frame: Data) -> None:
        """Waits until the pod reads. Meanwhile only a write can show that the client has left."""
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            while frame.data:
                with trio.move_on_after(PROBE_INTERVAL_S):
                    await inbox.send(frame.data)
                    break
                await self._outbox.send(Ping(2))
        if frame.last:
            inbox.close()

    @abstractmethod
    async def _handle(self, frame: Frame, nursery: trio.Nursery) -> None:
        """Raises BadRequest to end the connection."""


class Tunnel(Multiplexer):
    def __init__(self, socket: Socket, dial: Dial) -> None:
        super().__init__(socket)
        self._dial = dial
        self._unpaired: dict[str, int] = {}  # error streams by request id
        self._connections: dict[int, _Connection] = {}  # by data stream
        self._dialing = trio.CapacityLimiter(DIALS_MAX)
        self._last_stream = 0

    async def _handle(self, frame: Frame, nursery: trio.Nursery) -> None:
        match frame:
            case Open():
                await self._open(frame, nursery)
            case Data(stream) if stream in self._connections:
                await self._deliver(self._connections[stream].inbox, frame)
            case Reset(stream) if stream in self._connections:
                self._connections[stream].scope.cancel()
            case Reset(stream):
                self._unpaired = {key: s for key, s in self._unpaired.items() if s != stream}

    async def _open(self, frame: Open, nursery: trio.Nursery) -> None:
        if frame.stream <= self._last_stream:
            raise BadRequest("read SPDY: stream ids must increase")
        self._last_stream = frame.stream
        type_, request = frame.headers.get("streamtype"), frame.headers.get("requestid", "")
        port = port_number(frame.headers.get("port", ""))
        room = len(self._unpaired) + len(self._connections) < CONNECTIONS_MAX
        if type_ == "error" and port and room and request not in self._unpaired:
            self._unpaired[request] = frame.stream
            await self._outbox.send(Accept(frame.stream))
        elif type_ == "data" and port and request in self._unpaired:
            inbox, received = trio.open_memory_channel[bytes](1)
            self._connections[frame.stream] = _Connection(self._unpaired.pop(request), inbox)
            nursery.start_soon(self._serve, frame.stream, port, received)
        else:
            await self._outbox.send(Reset(frame.stream, spdy.REFUSED_STREAM))

    async def _serve(self, id_: int, port: int, received: trio.MemoryReceiveChannel[bytes]) -> None:
        connection = self._connections[id_]
        ending: list[Frame] = [Data(connection.errors, last=True)]
        with received, connection.scope:
            try:
                async with self._dialing:
                    stream = await self._dial(port)
            except NotFound as error:
                message = Data(connection.errors, str(error).encode(), last=True)
                ending = [Accept(id_), Data(id_, last=True), message]
            except EdgekError as error:
                log.info("port-forward: %s", error)
                ending.insert(0, Reset(id_, spdy.REFUSED_STREAM))
            else:
                async with stream, trio.open_nursery() as nursery:
                    await self._outbox.send(Accept(id_))
                    nursery.start_soon(_copy_to_pod, received, stream)
                    with suppress(trio.BrokenResourceError):
                        while data := await stream.receive_some(READ_BYTES):
                            await self._outbox.send(Data(id_, bytes(data)))
                    await self._outbox.send(Data(id_, last=True))
                    await self._outbox.send(ending[0])  # kubectl waits for this before it closes.
                    ending.clear()
        for frame in ending:
            await self._outbox.send(frame)
        del self._connections[id_]


async def _copy_to_pod(
    received: trio.MemoryReceiveChannel[bytes], stream: trio.abc.HalfCloseableStream
) -> None:
    with received, suppress(trio.BrokenResourceError):
        async for data in received:
            await stream.send_all(data)
        await stream.send_eof()


def port_number(text: str) -> int:
    """Returns 0 for anything but a number from 1 to 65535."""
    valid = text.isascii() and text.isdigit() and len(text) <= 5 and int(text) <= 65_535
    return int(text) if valid else 0
