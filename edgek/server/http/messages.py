"""The request and response values that the HTTP layer and the handlers exchange."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Any, NamedTuple, Protocol
from urllib.parse import parse_qsl

import orjson

from edgek.controllers.access.principal import ADMINISTRATOR, Principal
from edgek.errors import BadRequest
from edgek.util.classes import field, frozen

JSON = "application/json"
TEXT = "text/plain; charset=utf-8"
QUERY_FIELDS_MAX = 256  # `command=` of an exec repeats; a longer argv belongs in a file

Headers = tuple[tuple[str, str], ...]
Send = Callable[[bytes], Awaitable[None]]


@frozen
class Peer:
    """The client: a local process (SO_PEERCRED, -1 if unknown), a member (mutual TLS), or a
    remote client on the API's TLS port, which has an `address` and must prove who it is."""

    pid: int = -1
    uid: int = -1
    gid: int = -1
    node: str = ""
    address: str = ""
    certificate: bytes = b""  # The remote client's certificate (DER), if it sent one.


@frozen
class Query:
    """A decoded query string. Repeated names keep their order."""

    pairs: tuple[tuple[str, str], ...] = ()
    text: str = field(default="", eq=False)  # as the client sent it

    @classmethod
    def parse(cls, text: str) -> Query:
        """Raises BadRequest when there are more than QUERY_FIELDS_MAX fields."""
        if not text:
            return _NO_QUERY
        try:
            pairs = parse_qsl(text, keep_blank_values=True, max_num_fields=QUERY_FIELDS_MAX)
        except ValueError as error:
            raise BadRequest(f"read query: {error}") from error
        return cls(tuple(pairs), text)

    def get(self, name: str, default: str = "") -> str:
        return next((value for key, value in self.pairs if key == name), default)

    def all(self, name: str) -> tuple[str, ...]:
        return tuple(value for key, value in self.pairs if key == name)

    def flag(self, name: str) -> bool:
        """Kubernetes' booleans: `?follow=true`, `=1` and a bare `?follow`. Raises BadRequest."""
        text = self.get(name, "false").lower()
        if text in ("true", "1", "t", ""):
            return True
        if text in ("false", "0", "f"):
            return False
        raise BadRequest(f"read query {name}: expected true or false, got {text!r}")

    def integer(self, name: str, *, least: int = 0) -> int | None:
        """Raises BadRequest when it is not a decimal of at most 19 digits, or below `least`."""
        text = self.get(name)
        if not text:
            return None
        try:
            value = int(text) if len(text) <= 19 else least - 1
        except ValueError:
            value = least - 1
        if value < least:
            raise BadRequest(
                f"read query {name}: expected an integer >= {least}, got {text[:40]!r}"
            )
        return value


_NO_QUERY = Query()


@frozen
class Request:
    """One whole request. `path` is still percent-encoded; header names are lower case."""

    method: str
    path: str
    query: Query = _NO_QUERY
    headers: Mapping[str, str] = field(factory=dict)
    body: bytes = b""
    peer: Peer = Peer()
    # Instead of `body`, where `routes.is_upload` says so: the next bytes of it, b"" at its end.
    upload: Callable[[], Awaitable[bytes]] | None = None
    user: Principal = ADMINISTRATOR  # `app.handle` sets it before any handler runs.

    def header(self, name: str) -> str:
        return self.headers.get(name, "")


class Call(NamedTuple):
    """What this node asks of another member, if it does not forward a client's Request."""

    method: str
    path: str
    query: Query = _NO_QUERY
    body: bytes = b""  # in JSON


@frozen
class Reply:
    """A whole answer."""

    status: int = 200
    body: bytes = b""
    content_type: str = JSON
    headers: Headers = ()

    @classmethod
    def json(cls, document: Any, status: int = 200, headers: Headers = ()) -> Reply:
        return cls(status, orjson.dumps(document), JSON, headers)


@frozen
class Stream:
    """A chunked answer of unknown length. `produce` is called once with `send`; the head goes out
    with the first `send` (also of b""), so an error raised before that still becomes a Status.
    `produce` is cancelled when the client goes away, stalls, or the server stops."""

    produce: Callable[[Send], Awaitable[None]]
    content_type: str = JSON
    paged: bool = False  # A person may read it in a pager, so there is no stall timeout.
    # Called at the first `send` for the status and all headers, if they are not edgek's own.
    head: Callable[[], tuple[int, Headers]] | None = None


class Socket(Protocol):
    """The WebSocket an Upgrade handler gets: whole binary messages."""

    async def receive(self) -> bytes | None:
        """The next message; None when the client closed."""
        ...

    async def send(self, message: bytes) -> None: ...


@frozen
class Upgrade:
    """Switch to WebSocket, then run `serve` until it returns (which closes the socket)."""

    serve: Callable[[Socket], Awaitable[None]]
    subprotocol: str
    # The headers of the 101 answer for another protocol. The socket then carries plain bytes.
    raw: Headers = ()


Answer = Reply | Stream | Upgrade
Handler = Callable[[Request], Awaitable[Answer]]
