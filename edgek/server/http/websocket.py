"""Sends and receives whole WebSocket messages over a trio stream, with wsproto for the framing.

A message above MESSAGE_BYTES_MAX closes the socket with code 1009. There is no stall timeout,
because a program may read its input late and a person may use a pager.

Source: RFC 6455.
"""

from __future__ import annotations

import base64
from collections import deque
from contextlib import suppress

import trio
from wsproto.connection import Connection, ConnectionState, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, Pong, TextMessage
from wsproto.utilities import LocalProtocolError, RemoteProtocolError, generate_accept_token

MESSAGE_BYTES_MAX = 1 << 20  # kubectl sends stdin in 32 kB pieces
READ_BYTES = 65_536
HEARTBEAT_S = 5.0  # while nobody reads; a client that left is noticed after one or two


def accept_headers(key: str, subprotocol: str) -> list[tuple[str, str]]:
    """Headers of the 101 answer to a client's Sec-WebSocket-Key."""
    return [
        ("upgrade", "websocket"),
        ("connection", "Upgrade"),
        ("sec-websocket-accept", generate_accept_token(key.encode("latin-1")).decode("ascii")),
        *([("sec-websocket-protocol", subprotocol)] if subprotocol else []),
    ]


class RawSocket:
    """A connection that was upgraded to another protocol, with the interface of a WebSocket."""

    def __init__(self, stream: trio.abc.Stream, ahead: bytes) -> None:
        self._stream, self._ahead = stream, ahead

    async def receive(self) -> bytes | None:
        ahead, self._ahead = self._ahead, b""
        try:
            return ahead or bytes(await self._stream.receive_some(READ_BYTES)) or None
        except trio.BrokenResourceError:
            return None

    async def send(self, message: bytes) -> None:
        await self._stream.send_all(message)

    async def close(self) -> None:
        """It has no closing frame. The owner of the stream closes that."""


class WebSocket:
    """One open WebSocket. `receive` and `send` may run in two tasks at once."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        ahead: bytes = b"",
        *,
        client: bool = False,
        text: bool = False,
    ) -> None:
        """`ahead`: what was read after the handshake. `client`: we asked for it. `text`: messages
        are sent as text, in base64."""
        self._stream, self._text = stream, text
        side = ConnectionType.CLIENT if client else ConnectionType.SERVER
        self._protocol = Connection(side, trailing_data=ahead)
        self._events: deque[Event] = deque(self._protocol.events())
        self._fragments = bytearray()
        self._sending = trio.Lock()
        self._closed = False
        self._has_input = False  # The peer has sent a message.
        self._listening = False  # somebody waits for its bytes, and would see their end

    async def receive(self) -> bytes | None:
        """The next whole message (text as UTF-8); None once the client closed or broke rules."""
        while not self._closed:
            event = await self._next_event()
            if isinstance(event, BytesMessage | TextMessage):
                self._has_input = True
                data = event.data
                self._fragments += data.encode() if isinstance(data, str) else data
                if len(self._fragments) > MESSAGE_BYTES_MAX:
                    await self._finish(CloseConnection(code=1009, reason="message too big"))
                elif event.message_finished:
                    message = bytes(self._fragments)
                    self._fragments.clear()
                    return message
            elif isinstance(event, Ping):
                await self._write(self._protocol.send(event.response()))
            elif isinstance(event, CloseConnection):
                await self._finish(event.response())
            elif event is None:
                self._closed = True
        return None

    async def send(self, message: bytes) -> None:
        """Raises BrokenResourceError when the client is gone."""
        if self._protocol.state is not ConnectionState.OPEN:
            raise trio.BrokenResourceError("the client closed")
        as_text = self._text and TextMessage(data=base64.b64encode(message).decode())
        await self._write(self._protocol.send(as_text or BytesMessage(data=message)))

    async def close(self, linger_s: float = 0) -> None:
        """Send the closing frame, and drop input for up to `linger_s`. It may be called twice."""
        if self._protocol.state is ConnectionState.OPEN:
            await self._finish(CloseConnection(code=1000))
            if linger_s:  # Without it, another task may be receiving.
                with trio.move_on_after(linger_s):
                    await self._discard_input()
        self._closed = True

    async def _discard_input(self) -> None:
        """Drop what the peer still sends after `close`, until it has closed too.

        Unread input would reset the connection, and the peer would lose the last messages."""
        while self._has_input and self._protocol.state is ConnectionState.LOCAL_CLOSING:
            if await self._next_event() is None:
                return

    async def wait_abandoned(self) -> None:
        """Returns when the peer has left while nothing is reading. The end of the stream is hidden
        behind unread data, so this probes with unsolicited Pong frames (RFC 6455 §5.5.3)."""
        with suppress(trio.BrokenResourceError):
            while True:
                await trio.sleep(HEARTBEAT_S)
                if not self._listening and self._protocol.state is ConnectionState.OPEN:
                    await self._write(self._protocol.send(Pong()))

    async def _next_event(self) -> Event | None:
        """None at the end of the stream."""
        while not self._events:
            self._listening = True
            try:
                data = await self._stream.receive_some(READ_BYTES)
            except trio.BrokenResourceError:
                return None
            finally:
                self._listening = False
            if not data:
                return None
            try:
                self._protocol.receive_data(bytes(data))
                self._events.extend(self._protocol.events())
            except LocalProtocolError, RemoteProtocolError:
                return None
        return self._events.popleft()

    async def _finish(self, event: CloseConnection) -> None:
        self._closed = True
        try:
            await self._write(self._protocol.send(event))
        except LocalProtocolError, trio.BrokenResourceError:
            return  # closing both ways at once, or already gone

    async def _write(self, data: bytes) -> None:
        async with self._sending:
            await self._stream.send_all(data)
