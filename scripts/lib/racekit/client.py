"""Requests to the engines and their services. TCP sockets are made only in a host's namespace."""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from racekit.commands import PATIENCE_S, RaceError
from racekit.images import PAGE
from tests.support.isolation import NETWORK, set_network

Address = tuple[str, int]
JSON = "application/json"


def socket_in(netns: str) -> socket.socket:
    with open(NETWORK) as home, open(f"/run/netns/{netns}") as there:
        set_network(there.fileno())
        try:
            return socket.socket()
        finally:
            set_network(home.fileno())


def answers(netns: str, address: Address, connect_s: float = 0.03) -> bool:
    """Return whether the page is served. A short `connect_s` does not wait for a second SYN."""
    try:
        with socket_in(netns) as connection:
            connection.settimeout(connect_s)
            connection.connect(address)
            connection.settimeout(2.0)
            connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with connection.makefile("rb") as answer:
                return answer.read().endswith(PAGE.encode())
    except OSError:
        return False


class Api:
    """JSON over HTTP, on a Unix socket or in `netns`. Each thread keeps one connection."""

    def __init__(
        self, target: Path | Address, netns: str = "", ca: Path | None = None, token: str = ""
    ) -> None:
        self._target, self._netns = target, netns
        self._tls = ssl.create_default_context(cafile=ca) if ca else None
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._kept = threading.local()

    def get(self, path: str) -> Any:
        return self.send("GET", path)[0]

    def post(self, path: str, body: object) -> Any:
        return self.send("POST", path, body)[0]

    def send(
        self, method: str, path: str, body: object = None, kind: str = JSON
    ) -> tuple[Any, http.client.HTTPMessage]:
        """Return the answer's document and headers."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        kept, self._kept.connection = getattr(self._kept, "connection", None), None
        connection = kept if kept and kept.sock else self._connect()
        try:
            connection.request(method, path, data, {"Content-Type": kind, **self._headers})
            answer = connection.getresponse()
            text = answer.read()
        except ConnectionError, ssl.SSLError:
            connection.close()
            if connection is not kept:
                raise
            return self.send(method, path, body, kind)  # The server had closed the idle one.
        self._kept.connection = connection
        if answer.status >= 400:
            raise RaceError(f"{method} {path}: {answer.status} {text[:400]!r}")
        try:
            return json.loads(text), answer.headers
        except ValueError:
            return text, answer.headers

    def stream(self, path: str) -> Iterator[Any]:
        """Yield the document on each line of an endless answer."""
        with closing(self._connect()) as connection:
            connection.request("GET", path, None, self._headers)
            answer = connection.getresponse()
            if answer.status >= 400:
                raise RaceError(f"GET {path}: {answer.status} {answer.read()[:400]!r}")
            yield from map(json.loads, answer)

    def disconnect(self) -> None:
        """Close this thread's connection, which would stay in the namespace of a former boot."""
        if connection := getattr(self._kept, "connection", None):
            connection.close()

    def _connect(self) -> http.client.HTTPConnection:
        if isinstance(self._target, Path):
            plain, target = socket.socket(socket.AF_UNIX), str(self._target)
        else:
            plain, target = socket_in(self._netns), self._target
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection = http.client.HTTPConnection("localhost")
        connection.auto_open = 0  # It would connect in this machine's own network.
        connection.sock = plain
        try:
            plain.settimeout(PATIENCE_S)
            plain.connect(target)
            if self._tls:
                connection.sock = self._tls.wrap_socket(plain, server_hostname="localhost")
        except OSError:
            connection.close()
            raise
        return connection
