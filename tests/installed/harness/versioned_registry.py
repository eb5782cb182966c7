"""Two registries on a rig's loopback, which serve the sample image under every name and tag.

Run it with edgek's Python. The images have the variable V, from the file that is its argument.
Each is an index for two architectures, and one whose name has "zstd" is compressed with that.
Port 5001 offers Bearer and Basic together, and takes only a token that it gave for ann's password.
"""

import base64
import ctypes
import gzip
import hashlib
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from edgek.host.install import sample

OCI = "application/vnd.oci.image"
OPEN, PRIVATE = 5000, 5001
LOGIN = "Basic " + base64.b64encode(b"ann:s3cret").decode()
CHALLENGES = (f'Bearer realm="http://127.0.0.1:{PRIVATE}/token",service="r"', 'Basic realm="r"')
BLOBS = {}


def zstd(data):
    out = ctypes.create_string_buffer(2 * len(data))
    sizes = ctypes.c_size_t(len(out)), ctypes.c_size_t(len(data))
    size = ctypes.CDLL("libzstd.so.1").ZSTD_compress(out, sizes[0], data, sizes[1], 1)
    return out.raw[:size]


def digest(data):
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def keep(kind, content):
    kind = f"{OCI}.{kind}"
    if isinstance(content, dict):
        content = json.dumps({"schemaVersion": 2, "mediaType": kind, **content}).encode()
    BLOBS[digest(content)] = kind, content
    return {"mediaType": kind, "digest": digest(content), "size": len(content)}


def index(repository):
    settings = {
        "Entrypoint": ["/entrypoint"],
        "StopSignal": "SIGKILL",
        "Env": [f"V={Path(sys.argv[1]).read_text().strip()}", f"REPOSITORY={repository}"],
    }
    # Only "zstd" has a layer of its own. Zeros after the end of a tar archive change its digest.
    root = ROOT + bytes(1024 * (repository == "zstd"))
    layer = keep("layer.v1.tar+zstd", zstd(root)) if "zstd" in repository else GZIP
    manifests = []
    for architecture in ("amd64", "arm64"):
        platform = {"os": "linux", "architecture": architecture}
        rootfs = {"type": "layers", "diff_ids": [digest(root)]}
        config = {**platform, "config": settings, "rootfs": rootfs, "history": [{"comment": "all"}]}
        parts = {"config": keep("config.v1+json", json.dumps(config).encode()), "layers": [layer]}
        manifests.append({**keep("manifest.v1+json", parts), "platform": platform})
    return keep("index.v1+json", {"manifests": manifests})["digest"]


class Handler(BaseHTTPRequestHandler):
    def handle(self):
        if self.rfile.peek(1).startswith(b"\x16"):  # After this answer to TLS, clients try HTTP.
            self.rfile.read1()
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        else:
            super().handle()

    def do_GET(self):
        path = self.path.partition("?")[0]
        given = self.headers["Authorization"]
        if path == "/token" and given == LOGIN:
            self.answer(200, b'{"token": "t0k"}')
        elif self.server.server_port == PRIVATE and given != "Bearer t0k":
            self.answer(401, b"{}", *(("WWW-Authenticate", each) for each in CHALLENGES))
        elif path == "/v2/":
            self.answer(200, b"{}")
        else:
            repository, _, name = path.removeprefix("/v2/").rsplit("/", 2)
            name = name if name in BLOBS else index(repository)
            kind, content = BLOBS[name]
            self.answer(200, content, ("Content-Type", kind), ("Docker-Content-Digest", name))

    do_HEAD = do_GET

    def do_POST(self):
        self.answer(404, b"{}")

    def answer(self, status, body, *headers):
        self.send_response(status)
        for name, value in (*headers, ("Content-Length", len(body))):
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)


if __name__ == "__main__":
    ROOT = sample.root_tar()
    GZIP = keep("layer.v1.tar+gzip", gzip.compress(ROOT, mtime=0))
    for port in (PRIVATE, OPEN):
        server = ThreadingHTTPServer(("127.0.0.1", port), Handler)
        threading.Thread(target=server.serve_forever).start()
    threading.Event().wait()
