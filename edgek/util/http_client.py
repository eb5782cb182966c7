"""The agent's HTTP/1.1 client, for servers that may be slow or broken.

`Connection` streams, and leaves deadlines and limits to its caller. `Client` and `fetch` read whole
answers, with a deadline and a limit on their size. Redirects are not followed, and only `fetch`
uses the setting `http_proxy`. An error's message never quotes the URL, a header or the answer,
which may hold secrets.
"""

from __future__ import annotations

import math
import os
import ssl
from collections.abc import Mapping
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, cast
from urllib.parse import urlsplit

import h11
import trio

from edgek import __version__
from edgek.errors import Unavailable
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.util.outbound import Proxy

BODY_BYTES_MAX = 1 << 20
_CHECK_LOGIN = "check the user and password in http_proxy"


class HTTPError(Unavailable):
    """There is no complete answer. The message says why."""

    def __init__(self, message: str, original: BaseException | None = None) -> None:
        super().__init__(message)
        self.original = original  # It is not the cause, because it may quote the answer.


class _Closed(HTTPError):
    """The connection ended before the answer did."""


class _TooLarge(HTTPError):
    """More bytes arrived than `Connection.bytes_left` allows."""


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
        self.bytes_left = math.inf
        self._rest = bytearray()

    async def send(self, *events: h11.Event) -> None:
        try:
            with trio.fail_after(self._silence_s):
                await self.stream.send_all(b"".join(self.state.send(e) or b"" for e in events))
        except (OSError, trio.BrokenResourceError) as error:
            raise _Closed(reason(error), error) from None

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
                    self.ended, self.bytes_left = not data, self.bytes_left - len(data)
                    if self.bytes_left < 0:
                        raise _TooLarge("the answer is too large")
                    self.state.receive_data(bytes(data))
        except (OSError, trio.BrokenResourceError) as error:
            raise _Closed(reason(error), error) from None
        except h11.RemoteProtocolError as error:
            if not self.ended:
                raise HTTPError("the answer is not valid HTTP", error) from None
            early = "the connection was closed before the answer was complete"
            raise _Closed(early, error) from None
        return event


@frozen
class Response:
    status: int
    headers: Mapping[str, str]  # The names are in lower case.
    body: bytes


class Client:
    """Makes one request at a time to one server, and keeps the connection between requests."""

    def __init__(
        self, host: str, port: int, tls: ssl.SSLContext | None = None, proxy: Proxy | None = None
    ) -> None:
        self.address = (host, port)
        self._proxy = proxy
        self._tls = tls
        self._open: Connection | None = None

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
        head = self._head(method, target, headers or {}, body)
        with trio.move_on_after(timeout_s):
            kept = self._open is not None
            try:
                return await self._exchange(head, body, body_bytes_max)
            except _Closed as error:
                if self._proxy and not self._tls and not kept:  # A reset can hide its refusal.
                    raise HTTPError(f"the proxy gave no answer: {error}; {_CHECK_LOGIN}") from None
                if not kept or method != "GET":
                    raise
            # A server may close an idle connection at any time.
            return await self._exchange(head, body, body_bytes_max)
        raise HTTPError(f"no answer within {timeout_s:g}s")

    async def aclose(self) -> None:
        was, self._open = self._open, None
        if was:
            await close(was.stream)

    def _head(
        self, method: str, target: str, headers: Mapping[str, str], body: bytes
    ) -> h11.Request:
        default_port = 443 if self._tls else 80
        fields = {
            "Host": authority(*self.address).removesuffix(f":{default_port}"),
            "User-Agent": f"edgek/{__version__}",
            "Accept-Encoding": "identity",
            **({"Content-Length": str(len(body))} if body or method != "GET" else {}),
            **headers,
        }
        if self._proxy and not self._tls:  # Most proxies allow no tunnel to port 80.
            target = f"http://{fields['Host']}{target}"
            fields |= self._proxy.headers()
        try:
            return h11.Request(method=method, target=target, headers=list(fields.items()))
        except (h11.LocalProtocolError, UnicodeError):
            raise HTTPError("the path or a header has a character that HTTP forbids") from None

    async def _exchange(self, head: h11.Request, body: bytes, body_bytes_max: int) -> Response:
        http = self._open = self._open or Connection(await self._connect())
        http.bytes_left = 2 * body_bytes_max + (64 << 10)  # with heads and the chunks' framing
        try:
            with suppress(_TooLarge):
                await http.ask(head, body)
                answer = await http.head()
                if self._proxy and answer.status_code == 407:
                    raise _proxy_refusal(answer.status_code)
                headers = _fields(answer)
                if int(headers.get("content-length", 0)) <= body_bytes_max:
                    body = await http.read(body_bytes_max + 1)
                    if len(body) <= body_bytes_max:
                        return Response(answer.status_code, headers, body)
            raise HTTPError(f"the answer is larger than {body_bytes_max >> 10} KiB")
        finally:
            if not http.reuse():
                await self.aclose()

    async def _connect(self) -> trio.abc.Stream:
        host, port = self.address
        try:
            if self._proxy:
                stream = await _open_proxy(self._proxy, authority(host, port) if self._tls else "")
            else:
                stream = await trio.open_tcp_stream(host, port)
        except (UnicodeError, h11.LocalProtocolError):
            raise HTTPError("the host's name is not valid") from None
        except OSError as error:
            raise _Closed(reason(error)) from None
        if self._tls is None:
            return stream
        return trio.SSLStream(stream, self._tls, server_hostname=host, https_compatible=True)


async def _open_proxy(proxy: Proxy, tunnel_to: str) -> trio.SocketStream:
    """Connect to the proxy, and through it to HOST:PORT if that is given. Raises HTTPError."""
    try:
        stream = await trio.open_tcp_stream(proxy.host.strip("[]"), proxy.port)
    except OSError as error:
        raise HTTPError(f"the proxy is unreachable: {reason(error)}; check http_proxy") from None
    if not tunnel_to:
        return stream
    try:
        http = Connection(stream)
        headers = [("Host", tunnel_to), *proxy.headers().items()]
        await http.ask(h11.Request(method="CONNECT", target=tunnel_to, headers=headers))
        if not 200 <= (status := (await http.head()).status_code) < 300:
            raise _proxy_refusal(status)
    except BaseException:
        await close(stream)
        raise
    return stream


def _proxy_refusal(status: int) -> HTTPError:
    remedy = "check that it may reach the server, or add the server to no_proxy"
    if status in (401, 407):  # tinyproxy answers a wrong password with 401.
        remedy = _CHECK_LOGIN
    return HTTPError(f"the proxy answered with HTTP status {status}; {remedy}")


def _fields(answer: h11.Response) -> dict[str, str]:
    """Return an answer's headers. Several challenges are joined, as if they were in one header."""
    fields: dict[str, str] = {}
    for name, value in ((n.decode(), v.decode("latin-1")) for n, v in answer.headers):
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
    from edgek.util.outbound import proxy_for  # An idle agent does not need it.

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


def _verifying() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # An intermediate can be the authority.
    return context
