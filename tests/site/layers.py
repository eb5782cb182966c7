"""Cached, uncompressed image layers from Debian 13's packages or from a few files."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from tests.installed.harness import cache
from tests.installed.harness.cache import sh

UNUSED_FILES = (
    "./dev/* ./usr/share/doc/* ./usr/share/man/* ./usr/share/info/* ./usr/share/locale/* "
    "./var/cache/apt/* ./var/lib/apt/* ./etc/apt/* ./etc/resolv.conf ./etc/hostname"
)
EXCLUDES = [f"--exclude={pattern}" for pattern in UNUSED_FILES.split()]
UNUSED_PACKAGES = "llvm|libz3|perl|^locales|^libc-l10n|^galera|^systemd"
# Unpacks packages and their dependencies into /layer, without running their maintainer scripts.
UNPACK = f"""
rm -rf /debs /layer; mkdir /debs /layer; cd /debs
apt-get update -qq
apt-get install --simulate --no-install-recommends "$@" > plan
apt-get download -qq $(awk '/^Inst/ {{print $2}}' plan | grep -Ev '{UNUSED_PACKAGES}')
for deb in *.deb; do dpkg-deb --fsys-tarfile "$deb" | tar -C /layer -x; done
rm -r /debs
"""


@dataclass(frozen=True)
class Layer:
    archive: Path
    digest: str


def base() -> Layer:
    """Return the minimal Debian that all other layers lie on."""
    root = cache._base()
    return _layer("base", str(root), lambda archive: _pack(root, archive))


def of_packages(packages: str) -> Layer:
    """Return a layer with these packages and what they need beyond `base`."""
    debian = cache._base()

    def write(archive: Path) -> None:
        root = cache._cached("site-apt", str(debian), lambda into: sh("cp", "-a", debian, into))
        shutil.copyfile("/etc/resolv.conf", root / "etc/resolv.conf")
        shell = ["env", "TMPDIR=/tmp", "bash", "-eo", "pipefail", "-c"]
        sh("chroot", root, *shell, UNPACK, "unpack", *packages.split())
        _pack(root / "layer", archive)
        shutil.rmtree(root / "layer")

    return _layer("packages", (str(debian), packages, UNPACK), write)


def of_files(files: Mapping[str, str]) -> Layer:
    """Return a layer with a text at each path. A text that starts with `#!` is executable."""

    def write(archive: Path) -> None:
        root = archive.with_name("root")
        for name, text in files.items():
            file = root / name.lstrip("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
            file.chmod(0o755 if text.startswith("#!") else 0o644)
        sh("chmod", "-R", "a+rX", root)
        _pack(root, archive)
        shutil.rmtree(root)

    return _layer("files", sorted(files.items()), write)


def _pack(root: Path, archive: Path) -> None:
    sh("tar", "-C", root, "--numeric-owner", *EXCLUDES, "-cf", archive, ".")


def _layer(kind: str, recipe: object, write: Callable[[Path], None]) -> Layer:
    def build(into: Path) -> None:
        into.mkdir()
        write(into / "layer.tar")
        with (into / "layer.tar").open("rb") as data:
            (into / "digest").write_text(hashlib.file_digest(data, "sha256").hexdigest())

    part = cache._cached(f"site-{kind}", (recipe, UNUSED_FILES), build)
    return Layer(part / "layer.tar", f"sha256:{(part / 'digest').read_text()}")
