"""The connection that uploads a Job's inputs, as `server/volumes/inputs.py` describes it."""

from __future__ import annotations

import io
import json
import select
import socket
import time
from collections.abc import Buffer
from contextlib import suppress
from typing import Any
from urllib.parse import quote, urlencode

from edgek.client.failure import Failure
from edgek.client.http import READ_BYTES, Client, failure_in, failure_of
from edgek.storage.inputs.sender import UPGRADE
from edgek.storage.worker import wire

PATH = "/apis/edgek.dev/v1/inputs"
SILENCE_S = 40.0  # after which the connection counts as broken


class Refused(Exception):
    """The receiver has sent an error while the sender was writing. It is the next to be read."""


def path(namespace: str, digest: str, size_bytes: int, entries: int) -> str:
    query = urlencode({"digest": digest, "bytes": size_bytes, "entries": entries})
    return f"{PATH}/{quote(namespace, safe='')}?{query}"


class UploadStream(io.RawIOBase):
    """Its methods raise Failure, with a reason of UNREACHABLE if the connection has broken."""

    def __init__(self, client: Client, target: str) -> None:
        self.sent_bytes = 0
        answer = client.send("GET", target, None, dict(UPGRADE))
        if answer.status != 101:
            raise failure_of(answer)
        self._socket, ahead = client.raw()
        self._socket.settimeout(None)
        self._incomplete = bytearray()  # the start of a frame
        self._received = bytearray()
        self._is_refused = False
        self._arrived_bytes = 0  # as the agent has last reported them
        self._silent_s = 0.0  # spent waiting since the last sign that both directions work
        self._end: Failure | None = None  # It is raised later, because a result may precede it.
        self._take(ahead)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._received:
            self._exchange(memoryview(b""))
        count = min(len(buffer), len(self._received))
        buffer[:count] = self._received[:count]
        del self._received[:count]
        return count

    def write(self, data: Buffer) -> int:
        """Also raises Refused."""
        whole, done = memoryview(data), 0
        while done < len(whole):
            if self._is_refused:
                raise Refused
            done += self._exchange(whole[done:])
        return done

    def _exchange(self, unsent: memoryview) -> int:
        """Wait until something can be received or sent, and do that. Return the bytes sent."""
        if self._end is not None:
            raise self._end
        if self._silent_s >= SILENCE_S:
            raise Failure("the agent does not answer", reason="Timeout")
        count, ours, began = 0, [self._socket], time.monotonic()
        try:
            left_s = SILENCE_S - self._silent_s
            readable, writable, _ = select.select(ours, ours if unsent else [], [], left_s)
            self._silent_s += time.monotonic() - began
            if readable:
                self._receive()
            elif writable:
                # If the agent has closed the connection, its last message may say why.
                with suppress(BlockingIOError, ConnectionError):
                    count = self._socket.send(unsent, socket.MSG_DONTWAIT)
                    self._silent_s = 0.0
        except OSError as error:
            raise Failure(f"the connection broke: {error}", reason="Disconnected") from error
        self.sent_bytes += count
        return count

    def _receive(self) -> None:
        if data := self._socket.recv(READ_BYTES):
            self._take(data)
        else:
            self._end = Failure("the agent ended the upload early", reason="Disconnected")

    def _take(self, data: bytes) -> None:
        self._incomplete += data
        while frame := wire.take_frame(self._incomplete):
            is_message, _ = wire.HEAD.unpack_from(frame)
            match json.loads(frame[wire.HEAD.size :]) if is_message else {}:
                case {"do": "wait", "has": has}:
                    self._note_heartbeat(has)
                    continue
                case {"do": "failed", "status": status}:
                    self._end = failure_in(status)
                    continue
                case {"do": "error"}:
                    self._is_refused = True
            self._received += frame
            self._silent_s = 0.0

    def _note_heartbeat(self, has: int | None) -> None:
        """An agent that keeps waiting for bytes that were sent is as good as silent."""
        if has is None or has == self.sent_bytes or has > self._arrived_bytes:
            self._silent_s = 0.0
        self._arrived_bytes = max(self._arrived_bytes, has or 0)
