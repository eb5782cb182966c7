"""A WebSocket on a blocking socket, for exec, attach and cp. wsproto does the framing."""

from __future__ import annotations

import socket

from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping

from edgek.client.failure import Failure

READ_BYTES = 65_536


class WebSocket:
    """`send` blocks until the kernel has taken the message. A caller that must keep reading uses
    `post` instead, and calls `flush` whenever the socket is writable."""

    def __init__(self, raw: socket.socket, ahead: bytes = b"") -> None:
        self.raw = raw
        self.closed = False
        self.ahead = ahead  # Bytes read together with the handshake. Pass them to `feed` first.
        self._protocol = Connection(ConnectionType.CLIENT)
        self._unsent = bytearray()
        self._message = bytearray()

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def send(self, message: bytes) -> None:
        self._queue(BytesMessage(bytearray(message)))
        data, self._unsent = self._unsent, bytearray()
        self.raw.sendall(data)

    def post(self, message: bytes) -> None:
        self._queue(BytesMessage(bytearray(message)))
        self.flush()

    def ping(self) -> None:
        """Ask for a sign of life, which makes the socket readable and is no message."""
        self._queue(Ping())
        self.flush()

    def flush(self) -> None:
        """Send as much as possible without blocking. A closed connection is left for `receive` to
        report, because the agent's last message may give the reason."""
        try:
            while self._unsent:
                del self._unsent[: self.raw.send(self._unsent, socket.MSG_DONTWAIT)]
        except BlockingIOError:
            pass
        except BrokenPipeError, ConnectionResetError:
            self._unsent.clear()

    def receive(self) -> list[bytes]:
        """Read once and return the complete messages. Raises Failure if the agent is gone."""
        try:
            data = self.raw.recv(READ_BYTES)
        except ConnectionResetError:
            data = b""
        if not data:
            hint = "see its log: journalctl -u edgek"
            raise Failure("the agent closed the connection", hint, reason="Disconnected")
        return self.feed(data)

    def feed(self, data: bytes) -> list[bytes]:
        self._protocol.receive_data(data)
        messages = []
        for event in self._protocol.events():
            if isinstance(event, CloseConnection):
                self.closed = True
            elif isinstance(event, Ping):
                self._queue(event.response())
                self.flush()
            elif isinstance(event, BytesMessage):
                self._message += event.data
                if event.message_finished:
                    messages.append(bytes(self._message))
                    self._message.clear()
        return messages

    def _queue(self, event: Event) -> None:
        if not self.closed:  # The protocol allows no message after a close frame.
            self._unsent += self._protocol.send(event)
