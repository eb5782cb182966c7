"""Serves the live page on loopback, and passes its requests to the agent as the command's user.

The sessions are kept here, so they outlast a restart of the agent. Each connection carries one
request, so none passes unchecked, and is closed when its session ends. Without a session, a client
gets only the page's files.
"""

from __future__ import annotations

import html
import math
import os
import re
import socket
import tempfile
import threading
import time
import webbrowser
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from pathlib import Path

import click
import h11
import orjson
import trio

from edgek.cli.host.proxy import listen
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.controllers.access.principal import Principal
from edgek.errors import BadRequest, EdgekError, Forbidden, Unavailable
from edgek.server.dashboard.sessions import (
    CODE_S,
    LOGIN_BYTES_MAX,
    LOGIN_PATH,
    RELAYED_HEADER,
    Sessions,
    token_of,
)
from edgek.util.net.http_client import Connection, HTTPError

HEAD_TIMEOUT_S = 10.0
READ_BYTES = 65_536
# A refresh by <meta> would not load an address that has a fragment.
_UNTIL_BACK = (
    "<p>The dashboard opens once it is back.</p>"
    "<script>setTimeout(() => location.reload(), 2000)</script>"
)
_USER = Principal("local")  # The agent knows the real user from the socket or the kubeconfig.
_LOCAL = re.compile(r"(localhost|127\.0\.0\.1|\[::1\])(:\d+)?")  # A tunnel may change the port.
_FILE = re.compile(r"/ui(/[\w-][\w.-]*)*/?(\?.*)?", re.ASCII)
_FOR_FILES = ("accept-encoding", "if-none-match")
_FOR_API = (
    *("accept", "content-type", "content-length", "transfer-encoding", "user-agent"),
    *("upgrade", "sec-websocket-key", "sec-websocket-version"),
)


async def serve(client: Client, port: int, open_browser: bool) -> None:
    listeners, port = await listen(port)
    gateway = Gateway(client)

    def link() -> str:
        return f"http://127.0.0.1:{port}/ui/#login={gateway.sessions.new_code(_USER)}"

    click.echo(link())
    more = " Press Enter for another, and Ctrl-C to stop." if os.isatty(0) else ""
    click.echo(f"The link works once, within two minutes.{more}", err=True)
    async with trio.open_nursery() as nursery:
        if open_browser:
            nursery.start_soon(_open, link())
        if more:
            nursery.start_soon(_link_for_each_line, link)
        await trio.serve_listeners(gateway.attend, listeners)


async def _open(link: str) -> None:
    """Every user can read a browser's arguments, so it gets a private file that redirects."""
    with suppress(OSError), tempfile.NamedTemporaryFile("w", prefix="edgek-", suffix=".html") as f:
        f.write(f'<!doctype html><meta http-equiv="refresh" content="0;url={link}">\n')
        f.flush()
        threading.Thread(target=webbrowser.open, args=(Path(f.name).as_uri(),), daemon=True).start()
        await trio.sleep(CODE_S)


async def _link_for_each_line(link: Callable[[], str]) -> None:
    with suppress(OSError):
        while True:
            await trio.lowlevel.wait_readable(0)
            if os.tcgetpgrp(0) != os.getpgrp():  # Reading would stop a background job.
                await trio.sleep(1)
            elif os.read(0, READ_BYTES):
                click.echo(link())
            else:
                return


class _Http(Connection):
    ROLE = h11.SERVER


class Gateway:
    def __init__(self, client: Client) -> None:
        self._client = client
        self.sessions = Sessions(time.time, math.inf)
        self._open: dict[trio.CancelScope, Principal] = {}  # the connections of sessions

    async def attend(self, browser: trio.SocketStream) -> None:
        gone = (trio.BrokenResourceError, trio.TooSlowError, HTTPError, OSError)
        with suppress(*gone):
            http = _Http(browser, silence_s=HEAD_TIMEOUT_S)
            request = await http.event()
            if not isinstance(request, h11.Request):
                return
            try:
                await self._serve(browser, http, request)
            except EdgekError as error:
                await _refuse(browser, request, error)

    async def _serve(self, browser: trio.SocketStream, http: _Http, request: h11.Request) -> None:
        method, target = request.method.decode(), request.target.decode("latin-1")
        headers = {name.decode(): value.decode("latin-1") for name, value in request.headers}
        host = headers.get("host", "")
        if not _LOCAL.fullmatch(host) or headers.get("origin") not in (None, f"http://{host}"):
            raise Forbidden("serve request: requests from other sites are not allowed")
        if (method, target) == ("POST", LOGIN_PATH):
            body = await http.read(LOGIN_BYTES_MAX + 1)
            if len(body) > LOGIN_BYTES_MAX:
                raise BadRequest("read body: it is too long for a login")
            login = self.sessions.login(body)
            self._close_ended()  # The oldest session may have made room.
            await _reply(browser, 200, login)
            return
        if (method, target) == ("DELETE", LOGIN_PATH):
            self.sessions.end(token_of(headers))
            self._close_ended()
            await _reply(browser, 200, {})
            return
        is_file = method in ("GET", "HEAD") and bool(_FILE.fullmatch(target))
        head = self._head(f"{method} {target}", headers, is_file)
        if is_file:
            await self._relay(browser, head, is_two_way=False)
            return
        with trio.CancelScope() as connection:
            self._open[connection] = self.sessions.user_of(token_of(headers))
            try:
                await self._relay(browser, head + http.state.trailing_data[0], is_two_way=True)
            finally:
                del self._open[connection]

    async def _relay(self, browser: trio.SocketStream, start: bytes, *, is_two_way: bool) -> None:
        async with await self._connect() as agent:
            await agent.send_all(start)
            async with trio.open_nursery() as nursery:
                if is_two_way:
                    nursery.start_soon(_copy, browser, agent, nursery.cancel_scope)
                await _copy(agent, browser, nursery.cancel_scope)

    def _close_ended(self) -> None:
        """A session here has no expiry, so only a login or a logout ends one."""
        for connection, user in self._open.items():
            if not user.valid():
                connection.cancel()

    def _head(self, line: str, headers: dict[str, str], is_file: bool) -> bytes:
        """The request for the agent, with the command's credential in place of the session's."""
        sent = {n: headers[n] for n in (_FOR_FILES if is_file else _FOR_API) if n in headers}
        sent |= {"host": "edgek", "connection": "upgrade, close" if "upgrade" in sent else "close"}
        sent[RELAYED_HEADER] = "1"
        if "upgrade" in sent:
            offered = map(str.strip, headers.get("sec-websocket-protocol", "").split(","))
            sent["sec-websocket-protocol"] = ", ".join(p for p in offered if p != token_of(headers))
        if self._client.remote and self._client.remote.token:
            sent["authorization"] = f"Bearer {self._client.remote.token}"
        fields = "".join(f"{name}: {value}\r\n" for name, value in sent.items())
        return f"{line} HTTP/1.1\r\n{fields}\r\n".encode("latin-1")

    async def _connect(self) -> trio.SocketStream:
        def connect() -> socket.socket:
            return self._client.another().raw()[0]

        try:
            connected = await trio.to_thread.run_sync(connect, abandon_on_cancel=True)
        except Failure as failure:
            raise Unavailable(failure.message) from failure
        return trio.SocketStream(trio.socket.from_stdlib_socket(connected))


async def _refuse(browser: trio.SocketStream, request: h11.Request, error: EdgekError) -> None:
    """A tab gets a page, which reloads itself while the agent is down. A script gets a Status."""
    message = error.message + (f" (hint: {error.hint})" if error.hint else "")
    if not any(name == b"accept" and b"text/html" in value for name, value in request.headers):
        status = {"kind": "Status", "status": "Failure", "reason": error.reason}
        await _reply(browser, error.status, {**status, "message": message, "code": error.status})
        return
    heading, more = "This page cannot be shown", '<p><a href="/ui/">Go to the dashboard</a></p>'
    if isinstance(error, Unavailable):
        heading, more = "The agent does not answer", _UNTIL_BACK
    page = (
        '<!doctype html><html lang="en"><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width">'
        '<meta name="color-scheme" content="light dark"><title>edgek</title>'
        f"<h1>{heading}</h1><p>{html.escape(message)}</p>{more}"
    )
    await _send(browser, error.status, "text/html", page.encode())


async def _reply(browser: trio.SocketStream, status: int, document: object) -> None:
    await _send(browser, status, "application/json", orjson.dumps(document))


async def _send(browser: trio.SocketStream, status: int, content_type: str, body: bytes) -> None:
    head = (
        f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\ncontent-type: {content_type}\r\n"
        f"cache-control: no-store\r\nconnection: close\r\ncontent-length: {len(body)}\r\n\r\n"
    )
    await browser.send_all(head.encode() + body)
    await browser.send_eof()
    with trio.move_on_after(1):  # Closing with an unread body would reset the connection.
        while await browser.receive_some(READ_BYTES):
            pass


async def _copy(source: trio.SocketStream, sink: trio.SocketStream, both: trio.CancelScope) -> None:
    with suppress(trio.BrokenResourceError):
        while data := await source.receive_some(READ_BYTES):
            await sink.send_all(data)
    both.cancel()
