"""Talks to `edgek.storage.file_access` on the files' node, over the WebSocket protocol of exec."""

from __future__ import annotations

import io
import json
import select
import sys
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any
from urllib.parse import quote, urlencode

from edgek.cli.containers.exec import ERROR, STDERR, STDIN, STDOUT, exit_code, open_socket
from edgek.cli.output import progress
from edgek.cli.volumes.places import BASE, Place
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client
from edgek.storage.file_access import CHUNK_BYTES, Record, Records, Refused

STDERR_BYTES_MAX = 2048
POD_FILES = "/apis/edgek.dev/v1/files"
PROGRESS = 5  # the channel of `util/progress.py`, which is slow to import
CLOSE = 255  # the channel whose messages close another one


def session(verb: str, place: Place, **arguments: Any) -> AbstractContextManager[Records]:
    """Start a verb, and yield the records of its input and output. Raises Failure."""
    if place.kind == "pod" and verb not in ("chown", "rm"):
        pod = "/".join(quote(it, safe="", errors="replace") for it in (place.namespace, place.name))
        query = urlencode({"container": place.container, "user": place.user}, errors="replace")
        return session_at(f"{POD_FILES}/{pod}/{verb}?{query}", path=place.path, **arguments)
    query = urlencode({place.kind: place.name, "namespace": place.namespace}, errors="replace")
    return session_at(f"{BASE}/{verb}?{query}", path=place.path, **arguments)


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
                progress.clear()
            self._shows_progress = channel == PROGRESS
            if channel == PROGRESS:
                progress.show(data.decode())
            elif channel == STDOUT:
                self._output += data
            elif channel == STDERR:
                self._stderr = (self._stderr + data)[-STDERR_BYTES_MAX:]
            elif channel == ERROR:
                code, stderr = exit_code(json.loads(data)), self._stderr.decode(errors="replace")
                raise Failure(f"the volume helper ended with exit code {code}", stderr.strip())
        if self._socket.closed:
            raise Failure("the agent ended the session without a result")
