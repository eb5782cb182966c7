"""A registry on a real host, and versions of an image to push to it."""

from __future__ import annotations

import json
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.conftest import Node
from tests.installed.harness import cache
from tests.support.pods import archives

REGISTRY = "10.90.0.1:5000"  # on the first host
START = """\
mkdir -p /tmp/www/cgi-bin
install /add /tmp/www/cgi-bin
until psql -c "$MIGRATION"; do sleep 0.2; done
exec httpd -f -p 8000 -h /tmp/www
"""
ADD = """#!/bin/sh
psql -qc "insert into notes (n, note) values ($QUERY_STRING, 'kept')" && printf '\\r\\n%s' $VERSION
"""


@contextmanager
def running(node: Node, log: Path, *argv: str) -> Iterator[None]:
    with (
        log.open("w") as file,
        subprocess.Popen([*node.prefix, *argv], stdout=file, stderr=subprocess.DEVNULL) as process,
    ):
        try:
            yield
        finally:
            process.terminate()


def push(node: Node, archive: Path, name: str) -> None:
    target = f"docker://{REGISTRY}/{name}"
    node.run("skopeo", "copy", "--dest-tls-verify=false", f"docker-archive:{archive}", target)


def application(file: Path, version: str, migration: str) -> Path:
    """Write the image of PostgreSQL, for its psql and BusyBox, with the scripts on top."""
    with tarfile.open(cache.postgres()) as base:
        files = {m.name: base.extractfile(m).read() for m in base if m.isfile()}
    (entry,) = json.loads(files["manifest.json"])
    about = json.loads(files[entry["Config"]])
    layer = archives.tar({"start": START.encode(), "add": ADD.encode()})
    about["rootfs"]["diff_ids"].append(f"sha256:{archives.digest(layer)}")
    about["history"].append({"created_by": "COPY start add /"})
    about["config"] = {
        "Env": [*about["config"]["Env"], f"VERSION={version}", f"MIGRATION={migration}"],
        "Cmd": ["/bin/sh", "/start"],
        "Labels": {"org.opencontainers.image.version": version},
    }
    entry = {"Config": "app.json", "Layers": [*entry["Layers"], "app.tar"]}
    made = {"manifest.json": json.dumps([entry]).encode(), "app.json": json.dumps(about).encode()}
    file.write_bytes(archives.tar({**files, **made, "app.tar": layer}))
    return file
