"""Talks to `edgek.storage.file_access` on the files' node, over the WebSocket protocol of exec."""

from __future__ import annotations

import io
import json
import select
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any

from edgek.client import caller
from edgek.client.channels import CLOSE, ERROR, STDERR, STDIN, STDOUT, exit_code, open_socket
from edgek.client.failure import Failure, escaped, one_line
from edgek.client.http import Client
from edgek.storage.files.records import CHUNK_BYTES, Record, Records
from edgek.storage.trees.errors import Refused

STDERR_BYTES_MAX = 2048
PROGRESS, WARNING = 5, 6  # the channels of `util/progress.py`, which is slow to import


def is_local(text: str) -> bool:
    """Return whether an argument is a path of this machine, and not CLAIM:PATH."""
    return ":" not in text or text.startswith((".", "/"))


@contextmanager
def session_at(target: str, **arguments: Any) -> Iterator[Records]:
    """Send a request to the program behind a route, and yield its records. Raises Failure."""
    with closing(Client()) as client:
        stream = _Stream(client, target)
        source, sink = io.BufferedReader(stream), io.BufferedWriter(stream, CHUNK_BYTES)
        records = Records(source, sink)
        records.on_skipped = report_skipped
        try:
            try:
                records.send("request", **arguments)
                records.flush()
                yield records
            except _Answered:
                records.receive()
                raise Refused("the transfer was interrupted") from None
        except Refused as refused:
            raise Failure(escaped(str(refused))) from None
        finally:
            stream.close()  # What is still buffered must not be sent.


def upload(client: Client, path: str, chunks: Iterator[bytes]) -> Record:
    """Send plain bytes to a session that answers with one record, and return that."""
    stream = _Stream(client, path)
    with suppress(_Answered):
        for data in chunks:
            stream.write(data)
        stream.write(bytes([STDIN]), channel=CLOSE)
    return dict(json.loads(io.BufferedReader(stream).readline()))


def report_skipped(record: Record) -> None:
    sys.stderr.write(f"edgek: {escaped(record['path'])} is skipped: {record['reason']}\n")


class _Answered(Exception):
    """The program has answered before its input was complete, which it does only to fail."""


class _Stream(io.RawIOBase):
    """The program's stdin and stdout."""

    def __init__(self, client: Client, path: str) -> None:
        self._socket = open_socket(client, path)
        self._output = bytearray()
        self._stderr = b""
        self._shows_progress = False
        self._take(self._socket.feed(self._socket.ahead))

    def readable(self) -> bool:
        return True

    def writable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._output:
            self._take(self._socket.receive())
        count = min(len(buffer), len(self._output))
        buffer[:count] = self._output[:count]
        del self._output[:count]
        return count

    def write(self, data: Any, channel: int = STDIN) -> int:
        self._socket.post(bytes([channel]) + data)
        raw = self._socket.raw
        while True:
            unsent = [raw] if self._socket.has_unsent else []
            if select.select([raw], unsent, [], None if unsent else 0)[0]:
                self._take(self._socket.receive())
            if not self._socket.has_unsent:
                break
            self._socket.flush()
        if self._output.startswith(b'{"op": "error"'):
            raise _Answered
        return len(data)

    def _take(self, messages: list[bytes]) -> None:
        """Raises Failure if the program has ended. It does so only after its input has."""
        for message in messages:
            channel, data = message[0], message[1:]
            if self._shows_progress:
                caller.current.show_progress("")
            self._shows_progress = channel == PROGRESS
            if channel == PROGRESS:
                caller.current.show_progress(data.decode())
            elif channel == WARNING:
                caller.current.warn(one_line(data.decode()))
            elif channel == STDOUT:
                self._output += data
            elif channel == STDERR:
                self._stderr = (self._stderr + data)[-STDERR_BYTES_MAX:]
            elif channel == ERROR:
                code, stderr = exit_code(json.loads(data)), self._stderr.decode(errors="replace")
                raise Failure(f"the volume helper ended with exit code {code}", stderr.strip())
        if self._socket.closed:
            raise Failure("the agent ended the session without a result")
