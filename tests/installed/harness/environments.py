"""Ready-made environments of edgek for test hosts. Each is built once and cached.

An installation from the wheel spends most of a minute on unpacking and compiling. A test whose
subject is not the installation calls `install` instead.
"""

from __future__ import annotations

import functools
import hashlib
import shutil
import sys
from pathlib import Path

from edgek.host.install import environment
from edgek.host.install.system import VENV
from tests.installed.harness import cache
from tests.installed.harness.host import Host
from tests.support import release
from tests.support.paths import ROOT

SITE = Path(f"lib/python{cache.PYTHON}/site-packages")
INSTALL_THE_COPY = "/root/new/bin/python /root/new/bin/edgek install"


def unpack(host: Host) -> None:
    """Put the working tree's environment in its place, as the one file does."""
    host.run(f"mkdir -p {VENV.parent}")
    if not host.exists(str(VENV)):
        cache.sh("cp", "-a", current_environment(), host.path(str(VENV)))
    host.sync()  # The installer syncs only an environment that it has made.


def install(host: Host, options: str = "", stdin: str = "") -> str:
    """Run `edgek install` from that environment, and return its output."""
    unpack(host)
    return host.run(f"{VENV}/bin/edgek install {options}", stdin)


def put_a_copy(host: Host) -> None:
    """Put the working tree's environment into /root/new."""
    cache.sh("cp", "-aT", current_environment(), host.path("/root/new"))
    # With this list of the one file, the installer copies the environment and compiles nothing.
    host.run(f"dpkg-query --show > /root/new/{environment.CONTENTS}")


def install_a_copy(host: Host, options: str = "") -> None:
    """Run `edgek install` from another folder, so that it puts the environment in place itself."""
    put_a_copy(host)
    host.run(f"{INSTALL_THE_COPY} {options}", timeout_s=600)


def upgrade(host: Host) -> None:
    """Install the working tree over a release."""
    install_a_copy(host)


def released_checkout(commit: str) -> Path:
    """Return a cached checkout of a release, which borrows this environment's libraries."""
    borrowed = hashlib.sha256(sys.prefix.encode()).hexdigest()[:12]
    folder = cache.CACHE / f"checkout-{commit}-{borrowed}"
    with cache.locked("checkout"):
        if not (folder / "complete").exists():
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir()
            release.check_out(commit, folder)
            (folder / "complete").touch()
    return folder


def released_environment(commit: str = release.LAST) -> Path:
    """Return a release's /opt/edgek/venv, for a rig."""

    def build(into: Path) -> None:
        into.mkdir()
        cache.sh("git", "-C", ROOT, "archive", "-o", into / "source.tar", commit)
        _build_environment("soak-build-released", into, "python3")

    return cache._cached("released", (commit, cache.system()), build) / VENV.name


@functools.cache
def current_environment() -> Path:
    """Return the working tree's /opt/edgek/venv, for a rig."""
    digest = cache.tree_digest("edgek", "systemd", "pyproject.toml")

    def build(into: Path) -> None:
        cache.remove_old("current")
        into.mkdir()
        cache.sh("cp", "-a", _environment_with_libraries(), into)
        _renew_program(into / VENV.name)
        (into / VENV.name / environment.STAMP).write_text(digest)

    return cache._cached("current", (digest, cache.system()), build) / VENV.name


def _environment_with_libraries() -> Path:
    """Return the environment of any tree that has the same dependencies as this one."""

    def build(into: Path) -> None:
        into.mkdir()
        cache.pack_working_tree(into / "source.tar")
        _build_environment("soak-build-libraries", into, f"python{cache.PYTHON}")

    return cache._cached("libraries", (cache.dependencies(), cache.system()), build) / VENV.name


def _renew_program(venv: Path) -> None:
    """Put the working tree's edgek into an environment, compiled by the rig's Python."""
    for old in (venv / "share", *(venv / SITE).glob("edgek*")):
        shutil.rmtree(old)
    environment.add_program(venv, SITE)
    compile_all = f"python{cache.PYTHON} -IB -m compileall -q -s /mnt -p {VENV} /mnt/{SITE}/edgek"
    script = f'mount --bind "$1" "$0/mnt" && chroot "$0" {compile_all}'
    cache.sh("unshare", "--mount", "sh", "-c", script, cache.system(), venv)


def _build_environment(rig_name: str, folder: Path, python: str) -> None:
    """Replace the folder's source.tar by the environment that its installer builds in a rig."""
    rig = Host(rig_name)
    rig.down()  # A killed run may have left it.
    rig.up()
    try:
        rig.unpack(folder / "source.tar", "/root/source")
        rig.run(f"{python} -m venv v && v/bin/pip install --no-compile ./source")
        rig.run("mkdir /srv/image && v/bin/edgek install --root /srv/image")
        cache.sh("cp", "-a", rig.path(f"/srv/image{VENV}"), folder)
    finally:
        rig.down()
    (folder / "source.tar").unlink()
