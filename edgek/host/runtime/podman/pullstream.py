"""Pulls one image through Podman's service and reports progress. Cancelling stops the pull.

It uses the Docker-compatible route, which reports progress every second; libpod's own route is
silent while a layer downloads. The route gets the full image name, because it would match a short
name to any stored image that ends with it. The response is a stream of JSON lines. Podman stops the
pull when the connection closes, which is why this uses trio and not a worker thread.

A layer is "complete" only once it is unpacked, and its last bytes are seldom reported. So the
stream cannot tell unpacking from a stalled download, and only Podman's process for unpacking can.

Source: Podman 4.3.1, pkg/api/handlers/compat/images.go.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

import h11
import trio

from edgek.errors import RuntimeFailed, RuntimeUnavailable
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.image_names import full
from edgek.host.runtime.podman.responses import MESSAGE_CHARS_MAX, refusal
from edgek.util.net.http_client import Connection, HTTPError

API_VERSION = "1.41"
LINE_BYTES_MAX = 1 << 20  # a line is about 200 bytes; more than this is garbage
LOOK_S = 5.0  # between looks for that process while the stream is silent
_UNPACKERS = (b"storage-untar\0", b"storage-applyLayer\0")  # chrootarchive of containers/storage
_HERE_BEFORE = "Already exists"
_HERE = ("Download complete", _HERE_BEFORE, "Pull complete")

OnProgress = Callable[[bool], None]  # reports progress; True while there is more to download


async def pull(
    socket: Path, reference: str, progress: OnProgress, credentials: Credentials | None = None
) -> None:
    """Pull the image. Raises RuntimeFailed with the error of Podman or the registry, or
    RuntimeUnavailable."""
    layers, rest = _Progress(progress), b""
    target = f"/v{API_VERSION}/images/create?fromImage={quote(full(reference), safe='')}"
    headers = [("Host", "podman"), ("Content-Length", "0"), ("Connection", "close")]
    if credentials is not None:
        headers.append(("X-Registry-Auth", credentials.header()))
    try:
        async with await trio.open_unix_socket(str(socket)) as stream:
            http = Connection(stream)
            await http.ask(h11.Request(method="POST", target=target, headers=headers))
            if (status := (await http.head()).status_code) >= 400:
                raise RuntimeFailed(refusal(status, await http.read(LINE_BYTES_MAX)))
            while data := await layers.next_piece(http):
                *lines, rest = (rest + data).split(b"\n")
                if len(rest) > LINE_BYTES_MAX:
                    raise RuntimeUnavailable("a line in Podman's response is too long")
                for line in lines:
                    layers.take(line)
            layers.take(rest)
    except (OSError, HTTPError) as error:
        raise RuntimeUnavailable(str(getattr(error, "original", error))) from error


class _Progress:
    """Tracks which layers are still downloading."""

    def __init__(self, progress: OnProgress) -> None:
        self._on_progress = progress
        self._coming: set[str] = set()
        self._came = False  # a layer was downloaded; until then, more layers may be announced

    async def next_piece(self, http: Connection) -> bytes:
        while True:
            with trio.move_on_after(LOOK_S):
                return await http.piece()
            is_unpacking: bool = await trio.to_thread.run_sync(_is_unpacking)
            if is_unpacking and self._coming:
                self._on_progress(True)

    def take(self, line: bytes) -> None:
        if not line.strip():
            return
        entry = _parse(line)
        if entry.get("error"):
            raise RuntimeFailed(str(entry["error"])[:MESSAGE_CHARS_MAX])
        layer = str(entry.get("id", ""))
        if entry.get("status") in _HERE:
            self._coming.discard(layer)
            self._came = self._came or entry["status"] != _HERE_BEFORE
        else:
            self._coming.add(layer)
        self._on_progress(bool(self._coming) or not self._came)


def _is_unpacking() -> bool:
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if (process / "cmdline").read_bytes().startswith(_UNPACKERS):
                return True
    return False


def _parse(line: bytes) -> dict[str, Any]:
    try:
        entry = json.loads(line)
    except ValueError:
        entry = None
    if not isinstance(entry, dict):
        raise RuntimeUnavailable(f"unexpected response to a pull: {line[:60]!r}")
    return entry
