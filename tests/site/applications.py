"""Clients that store a name in each application through its own API, and read all names back."""

from __future__ import annotations

import base64
import hashlib
import json
import xmlrpc.client
from abc import ABC, abstractmethod
from contextlib import closing
from email.message import Message
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit
from xml.parsers.expat import ExpatError

USER, PASSWORD = "owner", "owner-example"
CONNECT_TIMEOUT_S = 2


class RefusedError(Exception):
    """The application or the proxy answered with an error."""


class StatusError(RefusedError):
    def __init__(self, status: int, headers: Message) -> None:
        super().__init__(f"HTTP {status}")
        self.status = status
        self.headers = headers


# What a client raises while its application is unreachable or broken.
FAILURES = (RefusedError, OSError, HTTPException, ValueError, xmlrpc.client.Error, ExpatError)


class Application(ABC):
    host: str

    def __init__(self, hosts: Path, timeout_s: float = 120) -> None:
        """`hosts` is a file with an address on each line."""
        self.hosts = hosts
        self.last_used = ""
        self.timeout_s = timeout_s

    @abstractmethod
    def write(self, name: str) -> None:
        """Return once the application has acknowledged the name."""

    @abstractmethod
    def read(self) -> set[str]:
        """Return the names that the application has."""

    def request(
        self, path: str, body: str | None = None, headers: dict[str, str] | None = None
    ) -> str:
        with closing(self._connect()) as connection:
            method = "GET" if body is None else "POST"
            connection.request(method, path, body, {"Host": self.host, **(headers or {})})
            answer = connection.getresponse()
            if answer.status >= 300:
                raise StatusError(answer.status, answer.headers)
            return answer.read().decode(errors="replace")

    def _connect(self) -> HTTPConnection:
        """Connect to whichever host has the proxy, and try that one first from then on."""
        errors = []
        addresses = self.hosts.read_text().split()
        for address in sorted(addresses, key=lambda address: address != self.last_used):
            connection = HTTPConnection(address, timeout=CONNECT_TIMEOUT_S)
            try:
                connection.connect()
            except OSError as error:
                errors.append(f"{address}: {error}")
            else:
                self.last_used = address
                connection.sock.settimeout(self.timeout_s)
                return connection
        raise ConnectionError("; ".join(errors))


class Miniflux(Application):
    """A write is a category, which is a row in PostgreSQL."""

    host = "feeds.test"

    def write(self, name: str) -> None:
        self._categories(json.dumps({"title": name}))

    def read(self) -> set[str]:
        return {category["title"] for category in self._categories()}

    def _categories(self, body: str | None = None) -> Any:
        login = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        return json.loads(self.request("/v1/categories", body, {"Authorization": f"Basic {login}"}))


class WordPress(Application):
    """A write is an upload, which is a row in MariaDB and a file. It counts only with both."""

    host = "blog.test"

    def install(self) -> None:
        """Fill in the form that a new WordPress shows."""
        form = {
            "weblog_title": "Blog",
            "user_name": USER,
            "admin_password": PASSWORD,
            "admin_password2": PASSWORD,
            "admin_email": f"{USER}@{self.host}",
            "blog_public": "0",
        }
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        self.request("/wp-admin/install.php?step=2", urlencode(form), headers)

    def write(self, name: str) -> None:
        upload = {"name": f"{name}.txt", "type": "text/plain", "bits": name.encode()}
        self._call("wp.uploadFile", upload)

    def read(self) -> set[str]:
        rows = self._call("wp.getMediaLibrary", {"number": 1_000_000})
        links = {row["title"].removesuffix(".txt"): row["link"] for row in rows}
        return {name for name, link in links.items() if self._download(link) == name}

    def _download(self, link: str) -> str | None:
        try:
            return self.request(urlsplit(link).path)
        except StatusError as error:
            if error.status == 404:
                return None
            raise

    def _call(self, method: str, argument: dict[str, Any]) -> Any:
        call = xmlrpc.client.dumps((1, USER, PASSWORD, argument), method)
        answer = self.request("/xmlrpc.php", call, {"Content-Type": "text/xml"})
        results, _ = xmlrpc.client.loads(answer)
        return results[0]


class Transmission(Application):
    """A write is a paused private torrent without a tracker, which is a file in /config."""

    host = "torrents.test"
    SESSION = "X-Transmission-Session-Id"

    def write(self, name: str) -> None:
        info = f"d6:lengthi{len(name)}e4:name{len(name)}:{name}12:piece lengthi16384e6:pieces20:"
        piece = hashlib.sha1(name.encode()).digest()
        torrent = b"d4:info" + info.encode() + piece + b"7:privatei1eee"
        self._call("torrent-add", metainfo=base64.b64encode(torrent).decode(), paused=True)

    def read(self) -> set[str]:
        return {found["name"] for found in self._call("torrent-get", fields=["name"])["torrents"]}

    def _call(self, method: str, **arguments: object) -> Any:
        path, call = "/transmission/rpc", json.dumps({"method": method, "arguments": arguments})
        try:
            text = self.request(path, call)
        except StatusError as error:
            if error.status != 409:
                raise
            text = self.request(path, call, {self.SESSION: error.headers[self.SESSION]})
        answer = json.loads(text)
        if answer["result"] != "success":
            raise RefusedError(answer["result"])
        return answer["arguments"]


class Photos(Application):
    """A write is an upload, which is a file in the photo library."""

    host = "photos.test"

    def write(self, name: str) -> None:
        self.request(f"/cgi-bin/uploads?{name}", name)

    def read(self) -> set[str]:
        return set(self.request("/cgi-bin/uploads").split())


# Every site has these.
BY_PROJECT: dict[str, type[Application]] = {
    "feeds": Miniflux,
    "blog": WordPress,
    "torrents": Transmission,
}
CLIENTS = BY_PROJECT | {"photos": Photos}
