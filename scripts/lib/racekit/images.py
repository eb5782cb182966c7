"""The image that every engine runs, and the one for the sandboxes of Kubernetes."""

from __future__ import annotations

import io
import shutil
import tarfile
from pathlib import Path

from edgek.host.install.sample import as_image
from tests.support.pods.podman_host import root_archive

IMAGE = "localhost/race:1"
PAUSE = "localhost/pause:1"
PORT = 8080
PAGE = "hello\n"
COPY_PAGE = "cat /config/index.html > /data/index.html"  # the first step of a typical service
# The realm shows in httpd's command line, which is how the rows tell services and versions apart.
REALM = "race-"
ENTRYPOINT = f"""#!/bin/sh
trap 'exit 0' TERM INT
httpd -f -p "${{PORT:-{PORT}}}" -h "${{ROOT:-/www}}" -r "{REALM}$TAG" &
wait
"""


def server_archive() -> bytes:
    files = {"entrypoint": ENTRYPOINT.encode(), "www/index.html": PAGE.encode()}
    layer = _with_files(root_archive(), files)
    return as_image(IMAGE, layer, {"Entrypoint": ["/entrypoint"], "Env": ["PATH=/bin"]})


def pause_archive() -> bytes:
    program = Path(shutil.which("catatonit") or "/usr/bin/catatonit").read_bytes()
    layer = _with_files(bytes(tarfile.RECORDSIZE), {"pause": program})
    return as_image(PAUSE, layer, {"Entrypoint": ["/pause", "-P"]})


def _with_files(layer: bytes, files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO(layer)
    with tarfile.open(fileobj=buffer, mode="a") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode, entry.size = 0o755, len(content)
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
