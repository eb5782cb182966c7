"""A small image registry on loopback: the pull half of the OCI distribution API over one busybox.

Owns one image, served under every name and tag that `tags` holds. A test may hold blobs back
(`hold`: a download that stalls), refuse (`refuse`: a status and words), let in one user only
(`lock`), and read what was asked (`asked`). Source: https://github.com/opencontainers/distribution-spec/blob/main/spec.md
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import io
import json
import platform
import random
import tarfile
import threading
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

MANIFEST = "application/vnd.oci.image.manifest.v1+json"
CONFIG = "application/vnd.oci.image.config.v1+json"
LAYER = "application/vnd.oci.image.layer.v1.tar+gzip"
MACHINES = {"x86_64": "amd64", "aarch64": "arm64"}
HELD_S = 120.0  # a blob is held back at most so long: a test that fails must end
OWN_BYTES = 256 << 10  # of each layer, incompressible


class Registry:
    """Use as a context manager. `address` is "127.0.0.1:PORT"."""

    def __init__(self, archive: bytes, *names: str) -> None:
        """`archive`: a root file system as tar; `names`: "team/web:1", ..."""
        self.asked: list[str] = []  # "GET /v2/team/web/manifests/1", in order
        self.refuse: dict[str, tuple[int, str]] = {}  # repository -> status and words
        self._door = ""  # the Authorization that it asks for
        self._held: dict[str, threading.Event] = {}  # repository -> set when it may go on
        self._blobs: dict[str, bytes] = {}
        self._manifests = {name: self._make(archive, name) for name in names}
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        self._server.daemon_threads = True
        self.address = f"127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Registry:
        threading.Thread(target=self._server.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *exc: object) -> None:
        for repository in tuple(self._held):
            self.let_go(repository)
        self._server.shutdown()
        self._server.server_close()

    def lock(self, user: str, password: str) -> None:
        """From now on only this user gets anything."""
        self._door = "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()

    def hold(self, repository: str) -> None:
        """Its layer stops half way."""
        self._held[repository] = threading.Event()

    def let_go(self, repository: str) -> None:
        self._held.pop(repository).set()

    def settings(self) -> str:
        """A registries.conf by which Podman speaks plain HTTP to this one."""
        return f'[[registry]]\nlocation = "{self.address}"\ninsecure = true\n'

    def digest(self, name: str) -> str:
        """The digest of an image such as "team/web:1"."""
        return self._digest(self._manifests[name])

    def pulls(self, repository: str) -> int:
        """How often its layer was asked for."""
        layers = {self._layer(m) for n, m in self._manifests.items() if n.startswith(repository)}
        return sum(ask.rpartition("/")[2] in layers and repository in ask for ask in self.asked)

    # --- what it serves ----------------------------------------------------------------------

    def _make(self, archive: bytes, name: str) -> bytes:
        """One layer, of which some is the name's own: Podman shares what it already has."""
        archive = _with_file(archive, "etc/image", random.Random(name).randbytes(OWN_BYTES))
        layer = gzip.compress(archive, 1, mtime=0)
        config = json.dumps({
            "architecture": MACHINES.get(platform.machine(), platform.machine()),
            "os": "linux",
            "config": {"Labels": {"name": name}, "Cmd": ["/bin/sh"]},
            "rootfs": {"type": "layers", "diff_ids": [self._digest(archive)]},
        }).encode()  # fmt: skip
        return json.dumps({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": self._keep(config, CONFIG),
            "layers": [self._keep(layer, LAYER)],
        }).encode()  # fmt: skip

    def _keep(self, blob: bytes, kind: str) -> dict[str, Any]:
        digest = self._digest(blob)
        self._blobs[digest] = blob
        return {"mediaType": kind, "digest": digest, "size": len(blob)}

    @staticmethod
    def _digest(blob: bytes) -> str:
        return "sha256:" + hashlib.sha256(blob).hexdigest()

    @staticmethod
    def _layer(manifest: bytes) -> str:
        return str(json.loads(manifest)["layers"][0]["digest"])

    # --- HTTP --------------------------------------------------------------------------------

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        registry = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                registry.asked.append(f"{self.command} {self.path}")
                registry._answer(self)

            do_HEAD = do_GET

            def log_message(self, *_: object) -> None:
                """Quiet."""

        return Handler

    def _answer(self, request: BaseHTTPRequestHandler) -> None:
        """`/v2/`, `/v2/<repository>/manifests/<tag or digest>`, `.../blobs/<digest>`."""
        if self._door and request.headers.get("Authorization") != self._door:
            self._send(request, 401, b"{}", {"WWW-Authenticate": 'Basic realm="test"'})
            return
        path = request.path.removeprefix("/v2/")
        if not path:
            self._send(request, 200, b"{}", {})
            return
        repository, kind, reference = path.rsplit("/", 2)
        if repository in self.refuse:
            status, words = self.refuse[repository]
            code = "TOOMANYREQUESTS" if status == 429 else "DENIED"
            body = json.dumps({"errors": [{"code": code, "message": words}]}).encode()
            headers = {"Content-Type": "application/json", "Retry-After": "3600"}
            self._send(request, status, body, headers)
        elif kind == "manifests" and (found := self._manifest(repository, reference)):
            headers = {"Content-Type": MANIFEST, "Docker-Content-Digest": self._digest(found)}
            self._send(request, 200, found, headers)
        elif kind == "blobs" and reference in self._blobs:
            headers = {"Content-Type": "application/octet-stream"}
            self._send(request, 200, self._blobs[reference], headers, self._held.get(repository))
        else:
            error = {"code": "MANIFEST_UNKNOWN", "message": "manifest unknown"}
            body = json.dumps({"errors": [error]}).encode()
            self._send(request, 404, body, {"Content-Type": "application/json"})

    def _manifest(self, repository: str, reference: str) -> bytes | None:
        mine = {n: m for n, m in self._manifests.items() if n.partition(":")[0] == repository}
        by_digest = {self._digest(m): m for m in mine.values()}
        return mine.get(f"{repository}:{reference}") or by_digest.get(reference)

    def _send(
        self,
        request: BaseHTTPRequestHandler,
        status: int,
        body: bytes,
        headers: Mapping[str, str],
        held: threading.Event | None = None,
    ) -> None:
        try:
            request.send_response(status)
            for name, value in {**headers, "Content-Length": str(len(body))}.items():
                request.send_header(name, value)
            request.end_headers()
            if request.command == "HEAD":
                return
            half = len(body) // 2 if len(body) > OWN_BYTES else 0  # of the layer only
            request.wfile.write(body[:half])
            if half and held is not None:
                held.wait(HELD_S)
            request.wfile.write(body[half:])
        except ConnectionError:
            request.close_connection = True  # Podman gave the pull up


def _with_file(archive: bytes, name: str, content: bytes) -> bytes:
    """The tar with one more file."""
    buffer = io.BytesIO(archive)
    with tarfile.open(fileobj=buffer, mode="a") as tar:
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
