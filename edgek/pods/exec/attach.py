"""Attaches to a container's main process through its conmon, without calling Podman.

conmon listens on a packet socket in the container's bundle. The first byte of each packet that it
sends names the stream (2 is stdout, 3 is stderr). What it receives goes unchanged to the process's
stdin. The terminal size is set through the pipe `ctl` beside the socket. Closing a session that has
stdin ends the process's input, unless the process has a terminal.
Source: conmon, src/conn_sock.c and src/ctrl.c.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import trio

from edgek.errors import BadRequest, Unavailable
from edgek.host.runtime.exec.oci import conmon_of

PACKET_BYTES_MAX = 8192 + 1  # conmon's buffer and the stream byte.
STDIN_BYTES_MAX = 8192  # conmon reads no more of one packet.
_CHANNELS = {2: 1, 3: 2}  # From conmon's stream numbers to an ExecSession's channels.
_CONTROL_RESIZE = 1


class Attached:
    """The server's `ExecSession` for a container's main process."""

    def __init__(self, connection: trio.socket.SocketType, bundle: Path, *, stdin: bool) -> None:
        self._connection = connection
        self._bundle = bundle
        self._stdin = stdin
        self.exit_code: Callable[[], Awaitable[int]] | None = None  # for a one-off's first client

    async def __aenter__(self) -> Attached:
        return self

    async def __aexit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        self._connection.close()

    async def send_stdin(self, data: bytes) -> None:
        """Raises trio.BrokenResourceError when the program is gone."""
        for at in range(0, len(data) if self._stdin else 0, STDIN_BYTES_MAX):
            try:
                await self._connection.send(data[at : at + STDIN_BYTES_MAX])
            except OSError as error:
                raise trio.BrokenResourceError from error

    async def close_stdin(self) -> None:
        if self._stdin:
            with suppress(OSError):
                self._connection.shutdown(socket.SHUT_WR)

    async def resize(self, width: int, height: int) -> None:
        with suppress(OSError):  # The container has just exited.
            pipe = os.open(self._bundle / "ctl", os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC)
            try:
                os.write(pipe, f"{_CONTROL_RESIZE} {height} {width}\n".encode())
            finally:
                os.close(pipe)

    async def receive(self) -> tuple[int, bytes] | None:
        """None when the program has ended."""
        while True:
            try:
                packet = await self._connection.recv(PACKET_BYTES_MAX)
            except ConnectionResetError:
                continue  # The program left input unread. Its last output follows this error.
            except ConnectionError:
                return None
            if not packet:
                return None
            channel = _CHANNELS.get(packet[0])
            if channel is not None and len(packet) > 1:
                return channel, packet[1:]

    async def wait(self) -> int:
        """Return a one-off's exit code to its first client, and 0 to any other."""
        return await self.exit_code() if self.exit_code else 0


class FirstClient:
    """A client that waits to be attached to a container before its program runs.

    conmon ends the program's input when any client leaves. So one that `only_starts` the program
    is not connected, and gets a session without output."""

    def __init__(self, stdin: bool, *, only_starts: bool = False) -> None:
        self._stdin = stdin
        self._only_starts = only_starts
        self.session: Attached | None = None

    async def connect(self, pid: int) -> None:
        """Attach to the container that has been set up as `pid`. Raises Unavailable."""
        conmon = conmon_of(pid)
        if conmon is None:
            raise Unavailable("attach to container: its conmon has exited")
        if self.session is None and self._only_starts:
            ended, peer = trio.socket.socketpair()
            peer.close()
            self.session = Attached(ended, conmon.bundle, stdin=False)
        elif self.session is None:  # A start may be tried again.
            self.session = await attach(conmon.bundle, stdin=self._stdin)

    def disconnect(self) -> None:
        if self.session is not None:
            self.session.close()


async def attach(bundle: Path, *, stdin: bool) -> Attached:
    """Connect to conmon, or raise Unavailable. A socket's path is limited to 108 bytes and the
    bundle's is longer, so the socket is reached through a descriptor of its directory."""
    connection = trio.socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        directory = os.open(bundle, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            await connection.connect(f"/proc/self/fd/{directory}/attach")
        finally:
            os.close(directory)
    except OSError as error:
        connection.close()
        raise Unavailable(f"attach to container: {error.strerror}") from error
    except BaseException:
        connection.close()
        raise
    return Attached(connection, bundle, stdin=stdin)


def check_stdin(wanted: bool, has: bool | None, where: str) -> None:
    """Raise BadRequest if stdin is wanted and the container has none."""
    if wanted and not has:
        raise BadRequest(
            f"attach to {where}: it has no standard input", hint="set stdin: true in its manifest"
        )
