"""The connection on which a Job's inputs are uploaded: a WebSocket with the channels of exec."""

from __future__ import annotations

import io
import json
import select
from collections.abc import Buffer
from typing import Any
from urllib.parse import quote, urlencode

from edgek.client.channels import ERROR, STDIN, STDOUT, open_socket
from edgek.client.failure import Failure
from edgek.client.http import Client, failure_in

PATH = "/apis/edgek.dev/v1/inputs"
MESSAGE_BYTES = 60 << 10  # Both ends copy each message often, which costs more for larger ones.
SILENCE_S = 20.0  # before a ping, and then again before the connection counts as broken
_ERROR_FRAME = b'{"do": "error"'


class Refused(Exception):
    """The receiver has sent an error while the sender was writing. It is the next to be read."""


def path(namespace: str, digest: str, size_bytes: int, entries: int) -> str:
    query = urlencode({"digest": digest, "bytes": size_bytes, "entries": entries})
    return f"{PATH}/{quote(namespace, safe='')}?{query}"


class UploadStream(io.RawIOBase):
    """Its methods raise Failure, with a reason of UNREACHABLE if the connection has broken."""

    def __init__(self, client: Client, target: str) -> None:
        self.sent_bytes = 0
        self._awaits_pong = False
        self._socket = open_socket(client, target)
        self._received = bytearray()
        self._end: Failure | None = None
        self._take(self._socket.feed(self._socket.ahead))

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._received:
            self._exchange()
        count = min(len(buffer), len(self._received))
        buffer[:count] = self._received[:count]
        del self._received[:count]
        return count

    def write(self, data: Buffer) -> int:
        """Also raises Refused."""
        whole = memoryview(data)
        for start in range(0, len(whole), MESSAGE_BYTES):
            self._send(whole[start : start + MESSAGE_BYTES])
        return len(whole)

    def _send(self, part: memoryview) -> None:
        self._socket.post(bytes([STDIN]) + part)
        self.sent_bytes += len(part)
        while _ERROR_FRAME not in self._received:
            if not (self._socket.has_unsent or select.select([self._socket.raw], [], [], 0)[0]):
                return
            self._exchange()
        raise Refused

    def _exchange(self) -> None:
        """Wait until something can be received or sent, and do that."""
        if self._end is not None:
            raise self._end
        raw = self._socket.raw
        unsent = [raw] if self._socket.has_unsent else []
        try:
            readable, writable, _ = select.select([raw], unsent, [], SILENCE_S)
            is_silent = not readable and not writable
            if is_silent and self._awaits_pong:
                raise Failure("the agent does not answer", reason="Timeout")
            self._awaits_pong = is_silent
            if is_silent:
                self._socket.ping()
            if readable:
                self._take(self._socket.receive())
            self._socket.flush()
        except OSError as error:
            raise Failure(f"the connection broke: {error}", reason="Disconnected") from error

    def _take(self, messages: list[bytes]) -> None:
        """Keep an end for later, because the frames before it may be the result."""
        has_ended = self._socket.closed
        for message in messages:
            channel, data = message[0], message[1:]
            if channel == STDOUT:
                self._received += data
            elif channel == ERROR:
                has_ended = True
                if (status := json.loads(data)).get("status") != "Success":
                    self._end = failure_in(status)
        if has_ended and self._end is None:
            self._end = Failure("the agent ended the upload early", reason="Disconnected")
