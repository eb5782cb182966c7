"""The agent's HTTP/1.1 client, for servers that may be slow or broken.

`Client` and `fetch` read whole answers through httpcore, with a deadline and a limit on their size.
httpcore is imported with the first request. Redirects are not followed, and only `fetch` uses the
setting `http_proxy`. `Connection` speaks HTTP over a stream that is open already, and leaves
deadlines and limits to its caller. An error's message never quotes the URL, a header or the answer,
which may hold secrets.
"""

from __future__ import annotations

import math
import os
import ssl
from collections.abc import Iterable, Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import urlsplit

import h11
import trio

from edgek import __version__
from edgek.errors import Unavailable
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.util import httpcore_parts
    from edgek.util.net.outbound import Proxy

BODY_BYTES_MAX = 1 << 20
_CHECK_LOGIN = "check the user and password in http_proxy"
_CUT_SHORT = "the connection was closed before the answer was complete"
_NOT_HTTP = "the answer is not valid HTTP"


class HTTPError(Unavailable):
    """There is no complete answer. The message says why."""

    def __init__(self, message: str, original: BaseException | None = None) -> None:
        super().__init__(message)
        self.original = original  # It is not the cause, because it may quote the answer.


class Connection:
    """Speaks HTTP over a stream that the caller opens and closes. The methods raise HTTPError, and
    trio.TooSlowError if sending, a head or a piece of a body takes longer than `silence_s`."""

    ROLE: Any = h11.CLIENT

    def __init__(
        self, stream: trio.abc.Stream, head_bytes_max: int = 16 << 10, silence_s: float = math.inf
    ) -> None:
        self.stream, self._silence_s = stream, silence_s
        self.state = h11.Connection(self.ROLE, head_bytes_max)
        self.ended = False  # The peer has closed its side.
        self._rest = bytearray()

    async def send(self, *events: h11.Event) -> None:
        try:
            with trio.fail_after(self._silence_s):
                await self.stream.send_all(b"".join(self.state.send(e) or b"" for e in events))
        except (OSError, trio.BrokenResourceError) as error:
            raise HTTPError(reason(error), error) from None

    async def ask(self, request: h11.Request, body: bytes = b"") -> None:
        await self.send(request, *([h11.Data(data=body)] if body else []), h11.EndOfMessage())

    async def head(self) -> h11.Response:
        """The head of the answer. After a 101, `state.trailing_data` begins the new protocol."""
        while (event := await self.event()).status_code < 200 and event.status_code != 101:
            await trio.lowlevel.checkpoint()
        return cast("h11.Response", event)

    async def piece(self) -> bytes:
        """The next bytes of the body as they arrive, or none at its end."""
        event = await self.event() if self.state.their_state is h11.SEND_BODY else None
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    async def read(self, size: int) -> bytes:
        """The next `size` bytes of the body, or fewer at its end. Do not mix this with `piece`."""
        while len(self._rest) < size and (data := await self.piece()):
            self._rest += data
        data, self._rest = bytes(self._rest[:size]), self._rest[size:]
        return data

    def reuse(self) -> bool:
        """Prepare for another request, if the last one ended cleanly."""
        state = self.state
        if clean := state.our_state is state.their_state is h11.DONE and not state.trailing_data[0]:
            state.start_next_cycle()
        return clean

    async def event(self) -> Any:
        try:
            with trio.fail_after(self._silence_s):
                while (event := self.state.next_event()) is h11.NEED_DATA:
                    data = await self.stream.receive_some(64 << 10)
                    self.ended = not data
                    self.state.receive_data(bytes(data))
        except (OSError, trio.BrokenResourceError) as error:
            raise HTTPError(reason(error), error) from None
        except h11.RemoteProtocolError as error:
            raise HTTPError(_CUT_SHORT if self.ended else _NOT_HTTP, error) from None
        return event


@frozen
class Response:
    status: int
    headers: Mapping[str, str]  # The names are in lower case.
    body: bytes


class _Body:
    """A request's body. httpcore's own is a generator, which it leaves open if sending fails."""

    def __init__(self, data: bytes) -> None:
        self._data = data

    def __aiter__(self) -> _Body:
        return self

    async def __anext__(self) -> bytes:
        data, self._data = self._data, b""
        if not data:
            raise StopAsyncIteration
        return data


class Client:
    """Makes one request at a time to one server, and keeps the connection between requests."""

    def __init__(
        self, host: str, port: int, tls: ssl.SSLContext | None = None, proxy: Proxy | None = None
    ) -> None:
        self.address = (host, port)
        self._proxy = proxy
        self._tls = tls
        self._pool: httpcore_parts.AsyncConnectionPool | None = None
        self._socket: trio.socket.SocketType | None = None

    async def request(
        self,
        method: str,
        target: str,
        *,
        timeout_s: float,
        headers: Mapping[str, str] | None = None,
        body: bytes = b"",
        body_bytes_max: int = BODY_BYTES_MAX,
    ) -> Response:
        """Return the answer, whatever its status. Raises HTTPError."""
        from edgek.util.httpcore_parts import NetworkError, ProtocolError, ProxyError

        with trio.move_on_after(timeout_s):
            while True:
                request = self._request(method, target, headers or {}, body)
                is_kept = self._pool is not None and bool(self._pool.connections)
                try:
                    return await self._exchange(request, body_bytes_max)
                except ProxyError as error:  # Its message begins with the status.
                    raise _proxy_refusal(int(str(error).split()[0])) from None
                except UnicodeError:
                    raise HTTPError("the host's name is not valid") from None
                except (NetworkError, ProtocolError) as error:
                    # A server may close an idle connection at any time.
                    if not is_kept or method != "GET":
                        raise HTTPError(self._explain(error)) from None
        raise HTTPError(f"no answer within {timeout_s:g}s")

    async def aclose(self) -> None:
        pool, self._pool = self._pool, None
        if pool:
            await pool.aclose()
        if self._socket:
            self._socket.close()

    def _request(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes
    ) -> httpcore_parts.Request:
        from edgek.util.httpcore_parts import URL, Request

        host, port = self.address
        scheme, default_port = ("https", 443) if self._tls else ("http", 80)
        fields = {
            "Host": authority(host, port).removesuffix(f":{default_port}"),
            "User-Agent": f"edgek/{__version__}",
            "Accept-Encoding": "identity",
            **({"Content-Length": str(len(body))} if body or method != "GET" else {}),
            **headers,
        }
        try:  # httpcore would notice only once it has connected.
            h11.Request(method=method, target=target, headers=list(fields.items()))
        except h11.LocalProtocolError, UnicodeError:
            raise HTTPError("the path or a header has a character that HTTP forbids") from None
        url = URL(scheme=scheme, host=host, port=port, target=target)
        request = Request(method, url, headers=list(fields.items()), content=_Body(body))
        request.extensions["trace"] = self._note_socket
        if self._proxy:
            # Set this late, it changes only what the proxy is asked. httpcore would write an IPv6
            # address there without its brackets.
            whole_url = f"http://{fields['Host']}{target}"
            request.extensions["target"] = authority(host, port) if self._tls else whole_url
        return request

    async def _note_socket(self, event: str, details: Mapping[str, Any]) -> None:
        """httpcore leaves the socket open if the TLS handshake is cancelled."""
        if event == "connection.connect_tcp.complete":
            self._socket = details["return_value"].get_extra_info("socket")

    def _new_pool(self) -> httpcore_parts.AsyncConnectionPool:
        from edgek.util.httpcore_parts import AsyncConnectionPool, Proxy

        if self._proxy is None:
            return AsyncConnectionPool(self._tls)
        headers = {"Host": authority(*self.address), **self._proxy.headers()}
        url = f"http://{self._proxy.host}:{self._proxy.port}"
        return AsyncConnectionPool(self._tls, Proxy(url, headers=list(headers.items())))

    async def _exchange(self, request: httpcore_parts.Request, body_bytes_max: int) -> Response:
        self._pool = self._pool or self._new_pool()
        try:
            answer = await self._pool.handle_async_request(request)
            if self._proxy and answer.status == 407:
                raise _proxy_refusal(answer.status)
            return await _read(answer, body_bytes_max)
        except BaseException:
            await self.aclose()
            raise

    def _explain(self, error: Exception) -> str:
        """Say what went wrong. httpcore's own message may quote the answer."""
        from edgek.util.httpcore_parts import NetworkError

        original = error.args[0]
        if self._proxy and isinstance(original, OSError):  # Only connecting raises one.
            return f"the proxy is unreachable: {reason(original)}; check http_proxy"
        if isinstance(error, NetworkError):
            why = reason(original)
        elif isinstance(original, h11.ProtocolError):
            return _NOT_HTTP
        else:
            why = _CUT_SHORT
        if self._proxy and not self._tls:  # A reset can hide its refusal.
            return f"the proxy gave no answer: {why}; {_CHECK_LOGIN}"
        return why


async def _read(answer: httpcore_parts.Response, body_bytes_max: int) -> Response:
    from edgek.util.httpcore_parts import ProtocolError

    headers = _fields(answer.headers)
    too_large = f"the answer is larger than {body_bytes_max >> 10} KiB"
    if int(headers.get("content-length", 0)) > body_bytes_max:
        raise HTTPError(too_large)
    body = bytearray()
    try:
        with trio.CancelScope() as reading:  # A `break` would leave httpcore's generators open.
            async for piece in answer.aiter_stream():
                body += piece
                if len(body) > body_bytes_max:
                    reading.cancel()
    except ProtocolError:
        is_chunked = "transfer-encoding" in headers
        raise HTTPError(f"{_CUT_SHORT}, or {_NOT_HTTP}" if is_chunked else _CUT_SHORT) from None
    if len(body) > body_bytes_max:
        raise HTTPError(too_large)
    await answer.aclose()
    return Response(answer.status, headers, bytes(body))


def _proxy_refusal(status: int) -> HTTPError:
    remedy = "check that it may reach the server, or add the server to no_proxy"
    if status in (401, 407):  # tinyproxy answers a wrong password with 401.
        remedy = _CHECK_LOGIN
    return HTTPError(f"the proxy answered with HTTP status {status}; {remedy}")


def _fields(headers: Iterable[tuple[bytes, bytes]]) -> dict[str, str]:
    """Return an answer's headers. Several challenges are joined, as if they were in one header."""
    fields: dict[str, str] = {}
    for name, value in ((n.decode().lower(), v.decode("latin-1")) for n, v in headers):
        is_further = name == "www-authenticate" and name in fields
        fields[name] = f"{fields[name]}, {value}" if is_further else value
    return fields


async def fetch(
    method: str,
    url: str,
    *,
    timeout_s: float,
    headers: Mapping[str, str] | None = None,
    body: bytes = b"",
    body_bytes_max: int = BODY_BYTES_MAX,
    tls: ssl.SSLContext | None = None,
) -> Response:
    """Make one request. By default, https trusts the host's authorities. Raises HTTPError."""
    from edgek.util.net.outbound import proxy_for  # An idle agent does not need it.

    try:
        parts = urlsplit(url)
        port = parts.port
    except ValueError:
        raise HTTPError("the URL is not valid") from None
    if parts.scheme not in ("http", "https") or not parts.hostname or "@" in parts.netloc:
        raise HTTPError("expected a URL that begins with http:// or https:// and has no user name")
    secure = parts.scheme == "https"
    context = (tls or await trio.to_thread.run_sync(_default_tls)) if secure else None
    client = Client(
        parts.hostname, port or (443 if secure else 80), context, proxy_for(parts.hostname)
    )
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    try:
        return await client.request(
            method,
            target,
            timeout_s=timeout_s,
            headers=headers,
            body=body,
            body_bytes_max=body_bytes_max,
        )
    finally:
        await client.aclose()


def authority(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def reason(error: BaseException) -> str:
    """Return what the kernel or TLS said about a failed connection, without trio's wrapping."""
    while True:
        if isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        elif error.__cause__ is not None:
            error = error.__cause__
        else:
            break
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the server's certificate is not trusted: {error.verify_message}"
    if isinstance(error, ssl.SSLError):
        return f"TLS failed: {error.reason}"
    if isinstance(error, OSError) and error.errno:
        return (os.strerror(error.errno) if error.errno > 0 else str(error.strerror)).lower()
    return "the connection failed"


async def close(stream: trio.abc.Stream) -> None:
    """Close without waiting for the peer, also in a task that is cancelled."""
    with trio.CancelScope(shield=True):
        await trio.aclose_forcefully(stream)


@cache
def unverified_tls() -> ssl.SSLContext:
    """For pods. As in Kubernetes, any certificate is accepted: no name or issuer is known."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def verified_tls(authority: str = "") -> ssl.SSLContext:
    """Trust these PEM certificates, or else the host's. Raises ssl.SSLError, and may block.

    It accepts what curl accepts. Since Python 3.13, `ssl.create_default_context` refuses an
    authority without a key usage, which is what `openssl req -x509` makes.
    """
    if not authority:
        return _default_tls()
    context = _verifying()
    # The comments between certificates may have any characters, but ssl takes only ASCII.
    context.load_verify_locations(cadata=authority.encode("ascii", "ignore").decode())
    return context


@cache
def _default_tls() -> ssl.SSLContext:
    context = _verifying()
    context.load_default_certs()
    return context


class _WithoutALPN(ssl.SSLContext):
    def set_alpn_protocols(self, alpn_protocols: Iterable[str]) -> None:
        """Mail shares these contexts, and must not offer the HTTP/1.1 that httpcore sets here."""


def _verifying() -> ssl.SSLContext:
    context = _WithoutALPN(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # An intermediate can be the authority.
    return context
