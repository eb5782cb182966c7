"""The owner's laptop, which no accident reaches. It has the registry, git and the log of starts."""

import socketserver
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.soak.hosts.base import Hosts
from tests.soak.ledger.images import Images, digest
from tests.soak.observations import Start
from tests.support import isolation
from tests.support.pods.registry import MANIFEST
from tests.support.services import gitserver

PORT = 5000


@contextmanager
def on_laptop(hosts: Hosts) -> Iterator[None]:
    """Put the sockets that this thread makes into the laptop's network."""
    with open(isolation.NETWORK) as home, open(f"/run/netns/{hosts.outside_netns}") as laptop:
        isolation.set_network(laptop.fileno())
        try:
            yield
        finally:
            isolation.set_network(home.fileno())


class Laptop(socketserver.ThreadingTCPServer):
    """Serves while it is entered."""

    daemon_threads = True

    def __init__(self, hosts: Hosts, folder: Path, log: Callable[[str], None]) -> None:
        with on_laptop(hosts):
            super().__init__((hosts.outside_address, PORT), _Handler)
        self.address = f"{hosts.outside_address}:{PORT}"
        self.images = Images()
        self.git = gitserver.Repository(folder / "site")
        self.starts: list[Start] = []
        self.migrates = True  # Otherwise a version exits on another's data, as PostgreSQL does.
        self.log = log

    def __enter__(self) -> Laptop:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(gitserver.Http):
    server: Laptop

    def handle(self) -> None:
        with suppress(ConnectionError):  # A host has lost its power.
            if self.rfile.peek(1)[:1].isalpha():  # Clients of a registry try TLS first.
                super().handle()
            else:
                self.answer(400)

    def do_GET(self) -> None:
        content = self.server.images.content
        match self.path.strip("/").split("/"):
            case ["started", version, found]:
                if not self.server.migrates and found not in ("0", version):
                    self.server.log(f"version {version} refuses the data of version {found}")
                    self._send(b"refuse")
                    return
                self.server.starts.append(Start(time.time(), int(version), int(found)))
                self.server.log(f"version {version} starts on the data of version {found}")
                self.answer(200)
            case ["v2"]:
                self.answer(200)
            case ["v2", _, _, reference] if reference in content:
                self._send(content[reference])
            case _ if self.path.startswith(f"{self.server.git.path}/"):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.wfile.write(self.backend(body))
            case _:
                self.answer(404)

    def do_HEAD(self) -> None:
        self.do_GET()

    def _send(self, blob: bytes) -> None:
        self.send_response_only(200)
        self.send_header("Content-Type", MANIFEST)
        self.send_header("Content-Length", str(len(blob)))
        self.send_header("Docker-Content-Digest", digest(blob))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(blob)
