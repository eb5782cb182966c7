#!/usr/bin/env python3.14
"""Makes the witness image from the one file, in the format of `docker save`.

Usage, by scripts/build: witness.py FILE
"""

import gzip
import hashlib
import io
import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
from datetime import UTC, datetime
from pathlib import Path

from edgek.host.install.environment import CONTENTS
from scripts.lib.onefile import write
from scripts.lib.runtime import download

USER = 65532
VENV, STATE = "opt/edgek/venv", "var/lib/edgek"
# Each has the package that holds its copyright file, and its main licence.
PACKAGES = {
    "libc6": ("libc6", "LGPL-2.1-or-later"),
    "libgcc-s1": ("gcc-12-base", "GPL-3.0-or-later WITH GCC-exception-3.1"),
}
# It names no volume: a runtime would make an anonymous one, which a new container does not get.
CONFIG = {
    "User": f"{USER}:{USER}",
    "StopSignal": "SIGINT",  # As process 1, Python ignores SIGTERM until the agent has started.
    "Cmd": [f"/{VENV}/bin/python", "-I", "-m", "edgek.cli.host.witness"],
    # /dev/shm is writable even if the root is read-only.
    "Env": [f"PATH=/{VENV}/bin", "EDGEK_WITNESS=true", "EDGEK_RUN_DIR=/dev/shm/edgek",
            "EDGEK_SOCKET=/dev/shm/edgek/edgek.sock"],
}  # fmt: skip


def fill(root, debian, file, arch):
    """Write the image's files: the environment, what it expects of a host, and the user."""
    venv, whole = root / VENV, file.read_bytes()
    for folder in (VENV, STATE, "etc/edgek"):
        (root / folder).mkdir(parents=True)
    subprocess.run(["tar", "-xzC", venv], input=whole[whole.index(b"\x1f\x8b") :], check=True)
    versions = download(arch, {*PACKAGES, *(docs for docs, _ in PACKAGES.values())}, debian)
    for libraries in debian.glob("lib*"):
        libraries.rename(root / libraries.name)
    with (venv / CONTENTS).open("a") as contents:
        for name, (docs, licence) in PACKAGES.items():
            text = f"share/licences/{name}"
            shutil.copy(debian / "usr/share/doc" / docs / "copyright", venv / text)
            print(name, versions[name], "Debian", licence, text, sep="\t", file=contents)
    (root / "etc/passwd").write_text(f"edgek:x:{USER}:{USER}::/{STATE}:\n")
    (root / "etc/group").write_text(f"edgek:x:{USER}:\n")


def owned(entry):
    """A new named volume gets the owner and the mode of its mount point."""
    entry.uid, entry.mode = (USER, 0o700) if entry.name == STATE else (0, entry.mode)
    entry.gid, entry.uname, entry.gname, entry.mtime = entry.uid, "", "", int(entry.mtime)
    return entry


def main(file):
    _, version, arch = file.name.split("-")
    with tempfile.TemporaryDirectory() as work:
        fill(root := Path(work, "root"), Path(work, "debian"), file, arch)
        contents = (root / VENV / CONTENTS).read_bytes()
        with tarfile.open(fileobj=(layer := io.BytesIO()), mode="w") as tar:
            for path in sorted(root.iterdir()):
                tar.add(path, path.name, filter=owned)
    digest = hashlib.sha256(layer.getbuffer()).hexdigest()
    made = {"created": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%SZ}"}
    image = {**made, "architecture": arch, "os": "linux", "config": CONFIG, "history": [made]}
    image["rootfs"] = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
    config = json.dumps(image).encode()
    manifest = {
        "Config": f"{hashlib.sha256(config).hexdigest()}.json",
        "RepoTags": ["edgek-witness:latest", f"edgek-witness:{version}"],
        "Layers": [f"{digest}.tar.gz"],
    }
    parts = {
        manifest["Config"]: config,
        manifest["Layers"][0]: gzip.compress(layer.getbuffer(), 4, mtime=0),
        "manifest.json": json.dumps([manifest]).encode(),
    }
    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w") as tar:
        for name, part in parts.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(part)
            tar.addfile(entry, io.BytesIO(part))
    archive = file.with_name(f"edgek-witness-{version}-{arch}.tar")
    write(archive, data.getvalue())
    write(Path(f"{archive}.contents.txt"), contents)
    print(f"{archive}: {archive.stat().st_size / 1e6:.0f} MB")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
