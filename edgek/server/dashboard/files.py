"""Serves the page's files at /ui/. They hold nothing about the cluster, so they need no login."""

from __future__ import annotations

import gzip
import hashlib
from functools import cache
from pathlib import Path

from edgek.errors import NotFound
from edgek.server.context import Context
from edgek.server.http.messages import TEXT, Reply, Request
from edgek.server.routes import ApiRoute

FOLDER = Path(__file__).with_name("static")
TYPES = {
    ".html": "text/html; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".svg": "image/svg+xml",
}
POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; "
    "connect-src 'self'; frame-ancestors 'none'; base-uri 'none'; form-action 'none'"
)
HEADERS = (
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-cache"),
    ("vary", "accept-encoding"),
)


@cache
def _files() -> dict[str, Path]:
    """Every file by its URL path. A request's path is only looked up here, and is never opened."""
    found = {f"/ui/{p.relative_to(FOLDER)}": p for p in FOLDER.rglob("*") if p.is_file()}
    return {**found, "/ui/": FOLDER / "index.html"}


@cache
def _compressed(file: Path) -> tuple[bytes, str]:
    """The file's content with gzip, and its ETag."""
    content = file.read_bytes()
    return gzip.compress(content, 6, mtime=0), f'W/"{hashlib.sha256(content).hexdigest()[:20]}"'


async def serve(_context: Context, _route: ApiRoute, request: Request) -> Reply:
    if request.path == "/ui":
        return Reply(301, headers=(("location", "/ui/"),))
    file = _files().get(request.path)
    if file is None:
        raise NotFound("find path: the page has no such file")
    body, etag = _compressed(file)
    content_type, headers = TYPES.get(file.suffix, TEXT), (*HEADERS, ("etag", etag))
    if etag in request.header("if-none-match"):
        return Reply(304, b"", content_type, headers)
    if "gzip" in request.header("accept-encoding"):
        return Reply(200, body, content_type, (*headers, ("content-encoding", "gzip")))
    return Reply(200, gzip.decompress(body), content_type, headers)
