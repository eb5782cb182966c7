"""Copies with the container's own tar, through agents up to 2026.12.3, which have no other way.

An interrupted copy leaves half a file in the container.
"""

from __future__ import annotations

import io
import json
import os
import posixpath
import select
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import IO, cast

from edgek.api import released_texts
from edgek.cli.containers.exec import Program, open_in
from edgek.cli.containers.tar_records import FromTar, ToTar
from edgek.client.channels import CLOSE, ERROR, STDERR, STDIN, STDOUT, exit_code
from edgek.client.failure import Failure, escaped
from edgek.client.file_sessions import report_skipped
from edgek.client.http import Client
from edgek.client.volumes import Place
from edgek.storage.file_access import Records, Refused

CHUNK_BYTES = 32_768
STDERR_BYTES_MAX = 4096  # of tar's error output
NOT_FOUND = 127  # The exit code for a program that does not exist.
NO_TAR = "NoTar"  # the reason of a Failure


class ByTar:
    """A `ContainerPath`. Raises Failure if the container has no tar."""

    def __init__(self, place: Place) -> None:
        try:
            code = Remote(place, "tar", "--help").finish()
        except Failure as failure:
            if not released_texts.is_exec_without_command(failure.message):
                raise
            place = place._replace(user="")
            code = Remote(place, "tar", "--help").finish()
        if code == NOT_FOUND:
            hint = "upgrade the agents here and on its host, which then need none"
            raise Failure("the container has no program tar", hint, reason=NO_TAR)
        self._place = place
        self.is_folder = Remote(place, "test", "-d", place.path).finish() == 0

    @contextmanager
    def upload(self, name: str, *, follow: bool, keeps: Sequence[str]) -> Iterator[Records]:
        folder = self._place.path
        if not self.is_folder:
            folder, name = posixpath.split(self._path(follow))
        flags = "-xf" if "owner" in keeps and self._place.user else "-xof"
        remote = Remote(self._place, "tar", flags, "-", "-C", folder or ".", stdin=True)
        with _finishing(remote, ToTar(remote.write, name)) as records:
            yield records

    @contextmanager
    def download(self, *, follow: bool, may_skip: bool = False) -> Iterator[Records]:
        folder, name = posixpath.split(self._path(follow))
        if name in ("", ".."):
            folder, name = self._place.path, "."
        remote = Remote(self._place, "tar", "-cf", "-", "-C", folder or ".", "--", name)
        with _finishing(remote, FromTar(cast("IO[bytes]", _Stream(remote)), name)) as records:
            yield records

    def _path(self, follow: bool) -> str:
        """Return the path, or with `follow` where it leads if the container can tell."""
        path = posixpath.normpath(self._place.path)
        if not follow:
            return path
        remote = Remote(self._place, "readlink", "-f", path)
        return os.fsdecode(b"".join(iter(remote.read, b""))).removesuffix("\n") or path


@contextmanager
def _finishing(remote: Remote, records: Records) -> Iterator[Records]:
    """Yield the records of a tar, and wait for it. Raises Failure."""
    records.on_skipped = report_skipped
    try:
        yield records
    except Refused as refused:
        raise Failure(escaped(str(refused))) from None
    if remote.finish():
        raise remote.failure()


class Remote:
    """A program in the container, with its input and output as streams."""

    def __init__(self, place: Place, *argv: str, stdin: bool = False) -> None:
        query = Program(argv, stdin=stdin, user=place.user).query()
        self._socket = open_in(
            Client(), place.namespace, place.name, place.container, "exec", query
        )
        self._stderr = b""
        self._out: list[bytes] = []
        self.code: int | None = None
        self._take(self._socket.feed(self._socket.ahead))

    def write(self, data: bytes) -> int:
        """Raises Failure as soon as the program has failed."""
        while self.code is None and select.select([self._socket.raw], [], [], 0)[0]:
            self._take(self._socket.receive())
        if self.code:
            raise self.failure()
        for at in range(0, len(data), CHUNK_BYTES):
            self._send(bytes([STDIN]) + data[at : at + CHUNK_BYTES])
        return len(data)

    def _send(self, message: bytes) -> None:
        try:
            self._socket.send(message)
        except (BrokenPipeError, ConnectionResetError):
            pass  # The program has ended, and the agent's last message says how.
        except OSError as error:
            raise Failure(f"write to the container: {error.strerror}") from error

    def read(self) -> bytes:
        """The next piece of output, or b"" when the program has ended."""
        while not self._out and self.code is None:
            self._take(self._socket.receive())
        return self._out.pop(0) if self._out else b""

    def finish(self) -> int:
        """Close the program's input, and wait for its exit code."""
        if self.code is None:
            self._send(bytes([CLOSE, STDIN]))
        while self.code is None:
            self._take(self._socket.receive())
        return self.code

    def failure(self) -> Failure:
        stderr = self._stderr.decode("utf-8", "replace").strip()
        return Failure(f"tar in the container: {stderr or f'exit code {self.code}'}")

    def _take(self, messages: list[bytes]) -> None:
        for message in messages:
            channel, data = message[0], message[1:]
            if channel == STDOUT and data:
                self._out.append(data)
            elif channel == STDERR:
                self._stderr = (self._stderr + data)[:STDERR_BYTES_MAX]
            elif channel == ERROR:
                self.code = exit_code(json.loads(data))
        if self.code is None and self._socket.closed:
            raise Failure("the agent ended the session without a result")


class _Stream(io.RawIOBase):
    """A program's output as a file object."""

    def __init__(self, remote: Remote) -> None:
        self._remote = remote
        self._rest = b""

    def read(self, size: int = -1) -> bytes:
        while len(self._rest) < size and (data := self._remote.read()):
            self._rest += data
        if not self._rest and self._remote.finish():
            raise self._remote.failure()
        taken, self._rest = self._rest[:size], self._rest[size:]
        return taken
