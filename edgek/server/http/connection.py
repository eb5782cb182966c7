"""Serves one HTTP/1.1 connection with h11: framing, limits and timeouts.

    idle --first byte--> head --h11.Request--> body --EndOfMessage--> handler --answer--> idle

Every read and write has a deadline, and every buffer a limit (`ConnectionLimits`). A malformed
request gets a Status, and the connection lingers briefly so that a client that is still sending can
read it. Pipelined requests are answered in order. While a stream or WebSocket runs, a second task
detects that the client has left. A client that asks for it gets `102 Processing` with the progress
of a handler's long work (`util/progress.py`), so that it need not give up on a slow answer.

h11 reads every request and frames every stream. A whole answer needs only its length, so h11 just
checks its fields. h11 does not see that answer end, and so each request gets a new parser.

Source: RFC 9112.
"""

from __future__ import annotations

import logging
import math
import os
from collections.abc import Callable
from typing import Any

import h11
import trio
from attrs import define, evolve, frozen

from edgek.errors import BadRequest, EdgekError
from edgek.server import routes, statuses
from edgek.server.http import heads
from edgek.server.http.messages import Answer, Handler, Peer, Reply, Request, Stream, Upgrade
from edgek.util import progress

log = logging.getLogger(__name__)

READ_BYTES = 65_536
WRITE_BYTES = 262_144  # one send_all, and so one stall deadline
PIPELINE_BYTES_MAX = 65_536  # read ahead while a stream runs; then the client must wait


@frozen(kw_only=True)
class ConnectionLimits:
    body_bytes_max: int = 8 << 20
    header_bytes_max: int = 32 << 10  # nginx: 4 x 8 kB; long label selectors need some
    bodies_bytes_max: int = 64 << 20  # all bodies being read together; then 503
    idle_timeout_s: float = 60.0  # between requests, and before the first
    header_timeout_s: float = 10.0  # from the first byte of a head to its last
    body_timeout_s: float = 60.0  # a whole body; 8 MB in that is 130 kB/s
    stall_timeout_s: float = 30.0  # a client that takes no byte of an answer for so long is cut
    linger_timeout_s: float = 2.0  # reading what a refused client still sends


@define
class Counters:
    """Counters that all connections of a server share."""

    accepted: int = 0
    evicted: int = 0  # idle ones that made room
    refused: int = 0  # got 503 because all were busy
    requests: int = 0
    failures: int = 0  # answers of 400 and above
    protocol_errors: int = 0
    timeouts: int = 0
    body_bytes: int = 0  # held right now


class Connection:
    """Serves one stream until it ends. `scope` ends it from outside at any time."""

    def __init__(
        self,
        stream: trio.abc.Stream,
        handler: Handler,
        limits: ConnectionLimits,
        counters: Counters,
        *,
        peer: Peer = Peer(),  # noqa: B008 (frozen)
        on_idle: Any = None,  # called with (self, idle: bool)
        screen: Callable[[Request], None] | None = None,  # may raise before a body is read
    ) -> None:
        self._screen = screen
        self.scope = trio.CancelScope()  # its deadline: of a wait for a request
        self.idle = False
        self.streaming = False
        self.draining = False  # answer what is under way, then close
        self._stream = stream
        self._handler = handler
        self._limits = limits
        self._counters = counters
        self._peer = peer
        self._on_idle = on_idle or (lambda _connection, _idle: None)
        self._torn = False
        self._begin_request(b"")

    def _begin_request(self, ahead: bytes) -> None:
        """`ahead` is what the client has already sent of it."""
        self._http = h11.Connection(h11.SERVER, self._limits.header_bytes_max)
        self._method = ""
        if ahead:
            self._http.receive_data(ahead)

    def finish(self) -> None:
        """Closes the connection: now if it is idle or streaming, otherwise after the response."""
        self.draining = True
        if self.streaming or self.idle:
            self.scope.cancel()

    async def serve(self) -> None:
        """Returns when the connection is closed, by whichever side."""
        with self.scope:
            try:
                while await self._cycle() and not self.draining:
                    pass
            except Exception as error:
                if not _client_left(error):  # a bug, in a stream: it costs this client only
                    log.exception("connection failed: peer=%s", self._peer)
            finally:
                if self.scope.deadline <= trio.current_time() and not self.draining:
                    self._counters.timeouts += 1
                await trio.aclose_forcefully(self._stream)

    async def _cycle(self) -> bool:
        """One request and its answer. True when the connection may be used again."""
        body = bytearray()
        try:
            request = await self._read(body)
        except _Refused as refused:
            self._release(body)
            await self._refuse(refused)
            return False
        try:
            if request is None:
                return False
            if request.header(progress.HEADER):
                answer = await self._answer_with_progress(request)
            else:
                answer = await self._answer(request)
        finally:
            self._release(body)
        if request.upload is not None and self._http.their_state is not h11.DONE:
            self.draining = True  # the rest of its body is still on the way
        return await self._give(request, answer)

    def _release(self, body: bytearray) -> None:
        self._counters.body_bytes -= len(body)
        body.clear()

    async def _give(self, request: Request, answer: Answer) -> bool:
        if isinstance(answer, Reply):
            await self._send_reply(answer)
        elif isinstance(answer, Stream):
            await self._send_stream(answer)
        else:
            await self._upgrade(request, answer)
            return False
        if self._http.their_state is not h11.DONE:
            return False
        self._begin_request(self._http.trailing_data[0])
        return True

    # --- reading ---------------------------------------------------------------------------

    async def _read(self, body: bytearray) -> Request | None:
        """The next whole request; None when the client is done. Fills `body`, counting it."""
        head = await self._read_head()
        if head is None:
            return None
        self._method = head.method.decode("ascii")
        upload = routes.is_upload(self._method, head.target.decode("ascii"))
        fields = heads.fields(head)
        length = int(fields.get("content-length", 0))
        try:
            if self._screen is not None and (length or "transfer-encoding" in fields):
                self._screen(heads.request(head, fields, b"", self._peer))
            if not upload:
                await self._read_body(length, body)
            request = heads.request(head, fields, bytes(body), self._peer)
        except EdgekError as error:
            raise _Refused(error.status, error.message) from error
        return evolve(request, upload=self._read_upload) if upload else request

    async def _read_upload(self) -> bytes:
        """The next bytes of a body of any size; b"" at its end. Raises BadRequest."""
        try:
            event = await self._event(trio.current_time() + self._limits.body_timeout_s)
        except _Refused as refused:
            raise BadRequest(refused.message) from refused
        except trio.BrokenResourceError as error:
            raise BadRequest("read body: the client left") from error
        return bytes(event.data) if isinstance(event, h11.Data) else b""

    async def _read_head(self) -> h11.Request | None:
        """The next request's head, or None to close. The connection counts as idle until the head
        is complete, so that clients that send half a head cannot occupy every slot."""
        pipelined = bool(self._http.trailing_data[0])
        self._set_idle(not pipelined)
        try:
            if pipelined:
                await trio.lowlevel.checkpoint()  # Pipelining must not starve other clients.
            else:
                self.scope.deadline = trio.current_time() + self._limits.idle_timeout_s
                data = await self._receive()
                self.scope.deadline = math.inf
                if not data:
                    return None
                self._http.receive_data(data)
            event = await self._event(trio.current_time() + self._limits.header_timeout_s)
            return event if isinstance(event, h11.Request) else None  # ConnectionClosed
        finally:
            self._set_idle(False)

    async def _receive(self) -> bytes:
        """The next bytes from the client, or b"" at the end. It waits before it reads, because data
        is rarely there already."""
        if not isinstance(self._stream, trio.SocketStream):
            return bytes(await self._stream.receive_some(READ_BYTES))
        descriptor = self._stream.socket.fileno()
        while True:
            await trio.lowlevel.wait_readable(descriptor)
            try:
                return os.read(descriptor, READ_BYTES)
            except BlockingIOError:
                continue
            except OSError as error:
                raise trio.BrokenResourceError(f"the client left: {error}") from error

    async def _read_body(self, declared_length: int, body: bytearray) -> None:
        if declared_length > self._limits.body_bytes_max:
            raise self._too_large()
        deadline = trio.current_time() + self._limits.body_timeout_s
        while True:
            event = await self._event(deadline)
            if isinstance(event, h11.EndOfMessage):
                return
            if not isinstance(event, h11.Data):
                raise trio.BrokenResourceError("the client left in the middle of a body")
            if len(body) + len(event.data) > self._limits.body_bytes_max:
                raise self._too_large()
            if self._counters.body_bytes + len(event.data) > self._limits.bodies_bytes_max:
                raise _Refused(503, "read body: too many large requests at once, retry later")
            body += event.data
            self._counters.body_bytes += len(event.data)

    async def _event(self, deadline: float) -> Any:
        """h11's next event, reading as much as it takes until then."""
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                if self._http.they_are_waiting_for_100_continue:
                    head = h11.InformationalResponse(status_code=100, headers=[], reason="Continue")
                    await self._send(self._encode(head))
                with trio.move_on_at(deadline) as waiting:
                    data = await self._receive()
                if waiting.cancelled_caught:
                    self._counters.timeouts += 1
                    raise _Refused(408, "read request: it did not arrive in time")
                self._http.receive_data(data)
            return event
        except h11.RemoteProtocolError as error:
            self._counters.protocol_errors += 1
            raise _Refused(error.error_status_hint, f"read request: {error}") from error

    def _too_large(self) -> _Refused:
        return _Refused(
            413,
            f"read body: larger than {self._limits.body_bytes_max} bytes (hint: send fewer objects "
            "at a time, or raise body_bytes_max of the agent)",
        )

    def _set_idle(self, idle: bool) -> None:
        self.idle = idle
        self._on_idle(self, idle)

    # --- answering -------------------------------------------------------------------------

    async def _answer(self, request: Request) -> Answer:
        self._counters.requests += 1
        try:
            return await self._handler(request)
        except EdgekError as error:
            return statuses.reply(statuses.of_error(error))

    async def _answer_with_progress(self, request: Request) -> Answer:
        """Raises BrokenResourceError, and so cancels the handler, if the client has left."""
        answered = trio.Event()

        async def report(steps: list[progress.WorkStep]) -> None:
            while True:
                with trio.move_on_after(progress.INTERVAL_S):
                    await answered.wait()
                    return
                self.streaming = bool(steps)  # A server that stops does not wait for long work.
                if steps:
                    await self._send(_processing(steps[-1]))

        with progress.followed() as steps:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(report, steps)
                answer = await self._answer(request)
                answered.set()
        self.streaming = False
        return answer

    async def _send_reply(self, reply: Reply) -> None:
        if reply.status >= 400:
            self._counters.failures += 1
        if self._http.their_state is not h11.DONE:  # After a refused upgrade, h11 may then go on.
            self._http.send(heads.response(reply.status, reply.content_type, ()))
        closing = self.draining or self._http.their_state is not h11.DONE
        head = heads.of_reply(reply, closing=closing)
        await self._send(head if self._is_head() else head + reply.body)

    async def _send_stream(self, stream: Stream) -> None:
        started = False
        stall_s = math.inf if stream.paged else self._limits.stall_timeout_s

        async def send(data: bytes) -> None:
            nonlocal started
            out = b""
            if not started:
                started = True
                out = self._stream_head(stream)
            if data and not self._is_head():
                out += self._encode(h11.Data(data=data))
            await self._send(out, stall_s)
            await trio.lowlevel.checkpoint()

        try:
            await self._while_connected(stream, send)
        except EdgekError as error:
            if started:  # too late for a Status: an unterminated body tells the client
                log.info("stream cut: %s", error)
                raise trio.BrokenResourceError("stream failed") from error
            await self._send_reply(statuses.reply(statuses.of_error(error)))
            return
        if not started:
            await send(b"")
        await self._send(self._encode(h11.EndOfMessage()), stall_s)

    async def _while_connected(self, stream: Stream, send: Any) -> None:
        """Runs the producer; raises BrokenResourceError as soon as the client is gone."""
        gone = False

        async def watch_client(scope: trio.CancelScope) -> None:
            nonlocal gone
            while len(self._http.trailing_data[0]) < PIPELINE_BYTES_MAX:
                try:
                    data = await self._stream.receive_some(READ_BYTES)
                except trio.BrokenResourceError:
                    data = b""
                if not data:
                    gone = True
                    scope.cancel()
                    return
                self._http.receive_data(bytes(data))

        self.streaming = True
        failure: EdgekError | None = None
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(watch_client, nursery.cancel_scope)
                try:
                    await stream.produce(send)
                except EdgekError as error:
                    failure = error
                except trio.BrokenResourceError:
                    gone = True
                nursery.cancel_scope.cancel()
        finally:
            self.streaming = False
        if gone:
            raise trio.BrokenResourceError("the client left")
        if failure is not None:
            raise failure

    async def _upgrade(self, request: Request, upgrade: Upgrade) -> None:
        from edgek.server.http import websocket  # wsproto: for exec only

        key = request.header("sec-websocket-key")
        head = h11.InformationalResponse(
            status_code=101,
            headers=list(upgrade.raw) or websocket.accept_headers(key, upgrade.subprotocol),
            reason=b"Switching Protocols",
        )
        await self._send(self._encode(head))
        ahead, _closed = self._http.trailing_data
        self.streaming = True
        if upgrade.raw:
            await upgrade.serve(websocket.RawSocket(self._stream, bytes(ahead)))
            return
        text = upgrade.subprotocol.startswith("base64.")
        socket = websocket.WebSocket(self._stream, bytes(ahead), text=text)

        async def watch_client(scope: trio.CancelScope) -> None:
            await socket.wait_abandoned()
            scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch_client, nursery.cancel_scope)
            await upgrade.serve(socket)
            await socket.close(self._limits.linger_timeout_s)
            nursery.cancel_scope.cancel()

    async def _refuse(self, refused: _Refused) -> None:
        """Sends the error, then briefly discards input so that the connection is not reset."""
        self.draining = True
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            await self._send_reply(
                statuses.reply(statuses.failure(refused.status, refused.message))
            )
        with trio.move_on_after(self._limits.linger_timeout_s):
            if isinstance(self._stream, trio.abc.HalfCloseableStream):
                await self._stream.send_eof()
            while await self._stream.receive_some(READ_BYTES):
                pass

    # --- bytes -----------------------------------------------------------------------------

    def _stream_head(self, stream: Stream) -> bytes:
        fields = [("date", heads.date())]
        if stream.head is not None:
            status, headers = stream.head()
            return self._encode(h11.Response(status_code=status, headers=[*fields, *headers]))
        fields.append(("transfer-encoding", "chunked"))
        if self.draining:
            fields.append(("connection", "close"))
        return self._encode(heads.response(200, stream.content_type, tuple(fields)))

    def _encode(self, event: Any) -> bytes:
        return self._http.send(event) or b""

    def _is_head(self) -> bool:
        return self._method == "HEAD"

    async def _send(self, data: bytes, stall_s: float | None = None) -> None:
        """Raises BrokenResourceError when the client leaves or takes nothing for too long."""
        if self._torn:
            raise trio.BrokenResourceError("an answer was cut in the middle")
        self._torn = True  # until all of it is out: nothing may follow half a chunk
        view = memoryview(data)
        stall_s = stall_s or self._limits.stall_timeout_s
        for at in range(self._send_now(data), len(data), WRITE_BYTES):
            with trio.move_on_after(stall_s) as scope:
                await self._stream.send_all(view[at : at + WRITE_BYTES])
            if scope.cancelled_caught:
                self._counters.timeouts += 1
                raise trio.BrokenResourceError("the client stopped reading")
        self._torn = False

    def _send_now(self, data: bytes) -> int:
        """Writes what the kernel accepts without blocking, which is nearly always everything."""
        if not isinstance(self._stream, trio.SocketStream):
            return 0
        try:
            return os.write(self._stream.socket.fileno(), data)
        except BlockingIOError:
            return 0
        except OSError as error:
            raise trio.BrokenResourceError(f"the client left: {error}") from error


class _Refused(Exception):
    """The request broke a rule of HTTP or a limit: answer, then close."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message


def _processing(step: progress.WorkStep) -> bytes:
    return f"HTTP/1.1 102 Processing\r\n{progress.HEADER}: {step.report()}\r\n\r\n".encode()


def _client_left(error: Exception) -> bool:
    left = (trio.BrokenResourceError, trio.ClosedResourceError)
    if isinstance(error, ExceptionGroup):
        return error.split(left)[1] is None
    return isinstance(error, left)
