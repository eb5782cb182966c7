"""Listens on the API's unix socket and manages its connections.

File permissions decide who may connect: the socket has mode 0660 and the group
`config.socket_group`. A socket left by a crash is removed, unless another agent answers on it.

At `connections_max`, the longest idle connection is closed to make room. If none is idle, the new
client gets 503. On shutdown, idle connections and streams end at once, and running requests have
DRAIN_TIMEOUT_S to finish.
"""

from __future__ import annotations

import errno
import grp
import logging
import os
import socket
import stat
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from edgek.config import Config
from edgek.errors import Unavailable
from edgek.server import statuses
from edgek.server.http.connection import Connection, ConnectionLimits, Counters
from edgek.server.http.messages import Handler, Peer, Request
from edgek.util.classes import Factory, define

log = logging.getLogger(__name__)

BACKLOG = 256  # connections the kernel holds while the loop is busy
DRAIN_TIMEOUT_S = 3.0
DESCRIPTORS_RETRY_S = 0.1  # after EMFILE, as trio's serve_listeners
SOCKET_PATH_BYTES_MAX = 107  # sun_path
_SHORT_OF_DESCRIPTORS = {errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}


def limits_of(config: Config) -> ConnectionLimits:
    return ConnectionLimits(
        body_bytes_max=config.body_bytes_max, idle_timeout_s=config.idle_timeout_s
    )


@define(eq=False, slots=False)
class Server:
    """All connections of one listener."""

    _handler: Handler
    _limits: ConnectionLimits
    _connections_max: int
    _screen: Callable[[Request], None] | None = None
    counters: Counters = Factory(Counters)
    _open: set[Connection] = Factory(set)
    _idle: dict[Connection, None] = Factory(dict)  # oldest first
    _attended: set[Connection] = Factory(set)  # They never count against the socket's clients.

    def counts(self) -> dict[str, int]:
        """The `api` section of the agent's status."""
        names = ("requests", "failures", "refused", "evicted", "timeouts")
        return {"connections": len(self._open), **{n: getattr(self.counters, n) for n in names}}

    async def serve(self, listener: trio.SocketListener) -> None:
        """Accepts until cancelled, then drains."""
        async with trio.open_nursery() as nursery:
            try:
                while True:
                    stream = await self._accept(listener)
                    if stream is not None:
                        self._admit(stream, nursery)
            finally:
                listener.socket.close()
                self.drain()

    def open(self, stream: trio.abc.Stream, peer: Peer) -> Connection:
        """Registers a connection. It is shielded, so only `finish` and timeouts end it."""
        connection = Connection(
            stream,
            self._handler,
            self._limits,
            self.counters,
            peer=peer,
            on_idle=self._note_idle,
            screen=self._screen,
        )
        connection.scope.shield = True
        self._open.add(connection)
        return connection

    async def serve_connection(self, connection: Connection) -> None:
        try:
            await connection.serve()
        finally:
            self._open.discard(connection)
            self._attended.discard(connection)
            self._idle.pop(connection, None)

    async def attend(self, stream: trio.abc.Stream, peer: Peer, *, shielded: bool = False) -> None:
        """Serves a TLS connection that the caller accepted, and may cancel unless it is `shielded`.
        The connection limit applies to it too."""
        if len(self._open) >= self._connections_max and not self._evict():
            self.counters.refused += 1
            await stream.send_all(_refusal())
            return
        connection = self.open(stream, peer)
        connection.scope.shield = shielded
        self._attended.add(connection)
        await self.serve_connection(connection)

    async def _accept(self, listener: trio.SocketListener) -> trio.SocketStream | None:
        try:
            stream = await listener.accept()
        except OSError as error:
            if error.errno not in _SHORT_OF_DESCRIPTORS:
                raise
            log.warning("accept failed: %s", error)
            self._evict()
            await trio.sleep(DESCRIPTORS_RETRY_S)
            return None
        self.counters.accepted += 1
        return stream

    def _admit(self, stream: trio.SocketStream, nursery: trio.Nursery) -> None:
        local = len(self._open) - len(self._attended)
        has_room = len(self._open) < self._connections_max or self._evict()
        if not has_room and local >= self._connections_max:
            self.counters.refused += 1
            _refuse(stream)
            return
        nursery.start_soon(self.serve_connection, self.open(stream, peer_of(stream)))

    def _evict(self) -> bool:
        """Ends the connection that has been idle longest. False when none is idle."""
        oldest = next(iter(self._idle), None)
        if oldest is None:
            return False
        self.counters.evicted += 1
        del self._idle[oldest]
        self._open.discard(oldest)
        self._attended.discard(oldest)
        oldest.finish()
        return True

    def _note_idle(self, connection: Connection, idle: bool) -> None:
        if idle:
            self._idle[connection] = None
        else:
            self._idle.pop(connection, None)

    def drain(self) -> None:
        """Ends all connections. Running requests have DRAIN_TIMEOUT_S to finish."""
        for connection in list(self._open):
            connection.scope.deadline = trio.current_time() + DRAIN_TIMEOUT_S
            connection.finish()


def peer_of(stream: trio.SocketStream) -> Peer:
    """The client's process, user and group, from the kernel."""
    if stream.socket.family != socket.AF_UNIX:
        return Peer()
    size = struct.calcsize("3i")
    raw = stream.socket.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, size)
    return Peer(*struct.unpack("3i", raw))


def _refusal() -> bytes:
    status = statuses.failure(503, "serve connection: all connections are busy, retry later")
    reply = statuses.reply(status)
    head = (
        "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\nretry-after: 1\r\n"
        f"content-type: {reply.content_type}\r\ncontent-length: {len(reply.body)}\r\n\r\n"
    )
    return head.encode() + reply.body


def _refuse(stream: trio.SocketStream) -> None:
    """Sends 503 without waiting. A new unix socket always has room for it."""
    try:
        os.write(stream.socket.fileno(), _refusal())
    except OSError as error:
        log.debug("refusal not delivered: %s", error)
    stream.socket.close()


@contextmanager
def listening(path: Path, group: str) -> Iterator[trio.SocketListener]:
    """The socket at `path`, 0660 and of `group`, from the first moment it can be seen.

    Raises Unavailable when another agent answers there, or the place cannot be used.
    """
    if len(os.fsencode(path)) + 8 > SOCKET_PATH_BYTES_MAX:
        raise Unavailable(
            f"listen on {path}: path too long for a unix socket",
            hint=f"choose a run_dir so that it stays below {SOCKET_PATH_BYTES_MAX - 8} bytes",
        )
    raw = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
    made: os.stat_result | None = None
    try:
        try:
            remove_stale(path)
            _bind(raw, path, group)
            made = path.stat()
        except OSError as error:
            raise Unavailable(
                f"listen on {path}: {error.strerror or error}",
                hint=f"run_dir {path.parent} must belong to uid {os.geteuid()}, which edgek runs "
                "as, and its disk must not be full",
            ) from error
        yield trio.SocketListener(trio.socket.from_stdlib_socket(raw))
    finally:
        raw.close()
        if made is not None and _same_file(path, made):
            path.unlink()


def remove_stale(path: Path) -> None:
    """Removes a socket that nothing listens on. Raises Unavailable if it is in use or is not a
    socket."""
    try:
        mode = path.lstat().st_mode
    except FileNotFoundError:
        return
    if not stat.S_ISSOCK(mode):
        raise Unavailable(f"listen on {path}: not a socket", hint=f"move {path} away")
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as probe:
        probe.setblocking(False)
        try:
            probe.connect(os.fspath(path))
        except ConnectionRefusedError, FileNotFoundError:
            path.unlink(missing_ok=True)
            return
        except BlockingIOError:
            pass  # a full backlog: somebody is there
    raise Unavailable(
        f"listen on {path}: another agent is already listening",
        hint="stop it first, or give this agent a different run_dir",
    )


def _bind(raw: socket.socket, path: Path, group: str) -> None:
    """Binds under another name and renames: nobody can connect before the mode is right."""
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{os.getpid() % 10**6}.s")
    draft.unlink(missing_ok=True)
    raw.bind(os.fspath(draft))
    try:
        draft.chmod(0o660)
        _give_to_group(draft, group)
        raw.listen(BACKLOG)
        draft.rename(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise


def _give_to_group(path: Path, group: str) -> None:
    """If the group cannot be set, only the agent's own user can use the API."""
    try:
        os.chown(path, -1, grp.getgrnam(group).gr_gid)
    except KeyError:
        log.warning("no group %s: only the agent's own user may use %s", group, path)
    except PermissionError:
        log.warning("not a member of group %s: only the agent's own user may use it", group)


def _same_file(path: Path, made: os.stat_result) -> bool:
    try:
        return os.path.samestat(path.lstat(), made)
    except FileNotFoundError:
        return False
