"""The sample image: this host's busybox and a shell script that serves the pod's name."""

from __future__ import annotations

import hashlib
import io
import json
import platform
import re
import tarfile
from collections.abc import Collection, Mapping
from pathlib import Path

from edgek.host.install import packages
from edgek.host.install.system import InstallError, run

IMAGE = "localhost/edgek-hello:1"
SECOND_IMAGE = "localhost/edgek-hello:2"
FILES = Path(__file__).parent / "hello"
_SETTINGS = {"Entrypoint": ["/entrypoint"], "ExposedPorts": {"8080/tcp": {}}}
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def archive() -> bytes:
    """Return the image as a docker archive. The same busybox always gives the same bytes."""
    return as_image(IMAGE, root_tar(), _SETTINGS)


def second_version() -> bytes:
    """Return the image that the sample project is upgraded to. Only its environment differs."""
    return as_image(SECOND_IMAGE, root_tar(), {**_SETTINGS, "Env": ["VERSION=2"]})


def as_image(name: str, layer: bytes, settings: Mapping[str, object]) -> bytes:
    """Return the docker archive of an image with one layer, for this host's processor."""
    config = {
        "architecture": _ARCHITECTURES.get(platform.machine(), platform.machine()),
        "os": "linux",
        "config": settings,
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"]}]
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        _add(tar, "manifest.json", 0o644, json.dumps(manifest).encode())
        _add(tar, "config.json", 0o644, json.dumps(config).encode())
        _add(tar, "layer.tar", 0o644, layer)
    return out.getvalue()


def root_tar() -> bytes:
    """Return the image's root file system as a tar archive."""
    busybox = packages.locate(packages.BUSYBOX)
    if busybox is None:
        raise InstallError(f"busybox is missing: {packages.install_command([packages.BUSYBOX])}")
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for directory, mode in (
            ("bin", 0o755),
            ("etc", 0o755),
            ("tmp", 0o1777),
            ("www", 0o1777),
            ("proc", 0o755),
            ("sys", 0o755),
            ("dev", 0o755),
            ("root", 0o700),
            ("run", 0o755),
        ):
            _add(tar, directory, mode, kind=tarfile.DIRTYPE)
        _add(tar, "bin/busybox", 0o755, Path(busybox).read_bytes())
        for applet in run(busybox, "--list").stdout.split():
            if applet != "busybox":
                _add(tar, f"bin/{applet}", 0o777, kind=tarfile.SYMTYPE, link="busybox")
        # Raspberry Pi OS comes with a busybox that is linked dynamically.
        for library in _libraries(busybox):
            _add(tar, library.lstrip("/"), 0o755, Path(library).read_bytes())
        _add(tar, "etc/passwd", 0o644, b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/:\n")
        _add(tar, "etc/group", 0o644, b"root:x:0:\nnogroup:x:65534:\n")
        _add(tar, "entrypoint", 0o755, (FILES / "entrypoint").read_bytes())
    return out.getvalue()


def programs_tar(programs: Collection[str]) -> bytes:
    """Return a root file system with these programs of the host in /bin, and their libraries."""
    files = {f"bin/{Path(program).name}": program for program in programs}
    files |= {path.lstrip("/"): path for program in programs for path in _libraries(program)}
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as tar:
        for name, path in files.items():
            _add(tar, name, 0o755, Path(path).read_bytes())
    return out.getvalue()


def _libraries(program: str) -> list[str]:
    """Return the paths of the shared libraries that a program needs."""
    return re.findall(r"(/\S+) \(0x", run("ldd", program, check=False).stdout)


def _add(
    tar: tarfile.TarFile,
    name: str,
    mode: int,
    data: bytes = b"",
    kind: bytes = tarfile.REGTYPE,
    link: str = "",
) -> None:
    info = tarfile.TarInfo(name)
    info.mode, info.size, info.type, info.linkname = mode, len(data), kind, link
    tar.addfile(info, io.BytesIO(data))
