"""An HTTP server on the loopback address that answers only those who know its random password.

Podman gets the password over its own socket, so other local users and pods can read nothing.
"""

from __future__ import annotations

import base64
import hmac
import secrets
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress

import h11
import trio

from edgek.errors import Unavailable
from edgek.host.runtime.credentials import Credentials
from edgek.util.classes import frozen
from edgek.util.net.http_client import Connection, HTTPError
from edgek.util.tasks.nursery import tasks

USER = "edgek"
STRANGERS_MAX = 32  # connections that have not shown the password
PASSWORD_TIMEOUT_S = 30.0


class Http(Connection):
    """The server's side of a connection."""

    ROLE = h11.SERVER

    async def write(self, data: bytes) -> None:
        await self.send(h11.Data(data=data))

    async def respond(
        self, status: int, size: int = 0, headers: Mapping[str, str] | None = None
    ) -> None:
        """Send the head of a response whose body has `size` bytes."""
        fields = {"content-length": str(size), "connection": "close", **(headers or {})}
        await self.send(h11.Response(status_code=status, headers=list(fields.items())))


Handler = Callable[[Http, str, str], Awaitable[None]]  # with the method and the path


@frozen
class Registry:
    address: str  # "127.0.0.1:PORT"
    login: Credentials


@asynccontextmanager
async def registry(handler: Handler) -> AsyncIterator[Registry]:
    """Serve during the block. An EdgekError of the handler ends the block."""
    password = secrets.token_hex(16)
    expected = b"Basic " + base64.b64encode(f"{USER}:{password}".encode())
    strangers = trio.CapacityLimiter(STRANGERS_MAX)

    async def serve(stream: trio.SocketStream) -> None:
        http = Http(stream)
        with suppress(trio.WouldBlock, trio.TooSlowError, HTTPError, h11.ProtocolError):
            strangers.acquire_nowait()
            try:
                with trio.fail_after(PASSWORD_TIMEOUT_S):
                    request = await http.event()  # h11 refuses Podman's first try, with TLS
            finally:
                strangers.release()
            if not isinstance(request, h11.Request):
                return
            if hmac.compare_digest(dict(request.headers).get(b"authorization", b""), expected):
                await handler(http, request.method.decode(), request.target.decode())
            else:
                await http.respond(401, headers={"www-authenticate": 'Basic realm="edgek"'})

    try:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    except OSError as error:
        raise Unavailable(f"listen on the loopback address: {error}") from error
    async with listener, tasks() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, [listener])
        yield Registry(f"127.0.0.1:{listener.socket.getsockname()[1]}", Credentials(USER, password))
