"""Builds the ledger's images from this machine's BusyBox and SQLite, as a registry serves them."""

import functools
import gzip
import hashlib
import io
import json
import platform
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.support.pods.registry import CONFIG, LAYER, MACHINES, MANIFEST

GOOD = "good"
CRASHING = "crashing"  # damages every row and exits
DEAD = "dead"  # its supervisor runs, and the application does not
DAMAGING = "damaging"  # damages every row and serves

PROGRAMS = ("busybox", "sqlite3")
APPLETS = "cat chown cp find grep httpd ln mkdir rm sed sh sleep stat sync timeout wget"
SCRIPTS = {
    "start": "start.sh",
    "load": "load.sh",
    "www/cgi-bin/write": "write.sh",
    "www/cgi-bin/read": "read.sh",
}


class Images:
    """The versions that were published. They are numbered from 1, and share one layer."""

    def __init__(self) -> None:
        self.kinds: dict[int, str] = {}
        self.tags: dict[str, int] = {}
        self.content: dict[str, bytes] = {}  # manifests and blobs, by tag or digest
        self._layer = self._store(gzip.compress(_layer(), 1, mtime=0), LAYER)

    def publish(self, kind: str, tag: str) -> int:
        """Point the tag at a new version, and return its number."""
        version = len(self.kinds) + 1
        config = {
            "architecture": MACHINES[platform.machine()],
            "os": "linux",
            "config": {
                "Cmd": ["/start"],
                "Env": ["PATH=/bin", f"VERSION={version}", f"KIND={kind}"],
                "Labels": {"org.opencontainers.image.version": str(version)},
            },
            "rootfs": {"type": "layers", "diff_ids": [digest(_layer())]},
        }
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": self._store(json.dumps(config).encode(), CONFIG),
            "layers": [self._layer],
        }
        self.kinds[version] = kind
        self.tags[tag] = version
        self.content[tag] = json.dumps(manifest).encode()
        self._store(self.content[tag], MANIFEST)
        return version

    @contextmanager
    def withdrawn(self) -> Iterator[None]:
        """Have the registry lack every image meanwhile."""
        published = self.content
        self.content = {}
        try:
            yield
        finally:
            self.content = published

    def _store(self, blob: bytes, media_type: str) -> dict[str, object]:
        self.content[digest(blob)] = blob
        return {"mediaType": media_type, "digest": digest(blob), "size": len(blob)}


def digest(blob: bytes) -> str:
    return f"sha256:{hashlib.sha256(blob).hexdigest()}"


@functools.cache
def _layer() -> bytes:
    files = {name: Path(__file__).with_name(script) for name, script in SCRIPTS.items()}
    files["www/index.html"] = files["tmp/index.html"] = Path("/dev/null")
    for program in PROGRAMS:
        path = Path(shutil.which(program) or program)
        files[f"bin/{program}"] = path
        libraries = subprocess.run(["ldd", path], capture_output=True, text=True).stdout
        files |= {name[1:]: Path(name) for name in re.findall(r"/\S+", libraries)}
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for name, source in files.items():
            content = source.read_bytes()
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            entry.mode = 0o755
            tar.addfile(entry, io.BytesIO(content))
        for applet in APPLETS.split():
            link = tarfile.TarInfo(f"bin/{applet}")
            link.type = tarfile.SYMTYPE
            link.linkname = "busybox"
            tar.addfile(link)
    return buffer.getvalue()
