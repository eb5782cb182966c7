"""A rootless Podman for tests: one per test module, in its own cgroup, HOME and runtime.

Owns /var/lib/edgek-test-<name>-<pid> and the same in /run; ends everything in them afterwards. The
agent side of a test runs as the edgek user in a child process (see `podman_child.py`), as the
agent does: with CAP_NET_ADMIN and nothing else.
"""

from __future__ import annotations

import io
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from edgek.host.install import storage_driver
from tests.support import privileges
from tests.support.paths import ROOT

LAUNCHER = ROOT / "edgek/host/install/rootless-env"
USER = "edgek"
IMAGE = "localhost/edgek-test:1"
OTHER_IMAGE = "localhost/edgek-test-other:1"  # runs as user 1000 and is stopped by SIGQUIT
NEEDED = ("podman", "crun", "conmon", "catatonit", "busybox", "setpriv", "newuidmap", "nsenter")
APPLETS = ("sh", "sleep", "cat", "echo", "true", "false", "id", "kill", "ls", "httpd", "wget")


def missing() -> str:
    """Why a real Podman cannot be had here; "" when it can."""
    if reason := privileges.lacking():
        return reason
    path = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    lost = [name for name in NEEDED if shutil.which(name, path=path) is None]
    return f"not installed: {', '.join(lost)}" if lost else ""


class PodmanHost:
    """One host. `with PodmanHost("name")`; skips the test by name when it cannot be had."""

    def __init__(self, name: str) -> None:
        why = missing()
        if why:
            pytest.skip(f"rootless Podman: {why}")
        self._stem = f"edgek-test-{name}"
        own = f"{self._stem}-{os.getpid()}"  # two runs of the tests may share a machine
        self.home, self.runtime = Path("/var/lib") / own, Path("/run") / own
        self.state = self.home / "state"
        self.socket = self.runtime / "podman/podman.sock"

    def __enter__(self) -> PodmanHost:
        self._sweep()
        self.run("mkdir", "-p", str(self.state), str(self.socket.parent))
        storage_driver.configure(self.home)
        archive = self.home / "root.tar"
        archive.write_bytes(root_archive())
        self.podman("import", str(archive), IMAGE)
        changes = ("--change", "USER=1000", "--change", "STOPSIGNAL=SIGQUIT")
        self.podman("import", *changes, str(archive), OTHER_IMAGE)
        return self

    def __exit__(self, *exc: object) -> None:
        end(self.home, self.runtime)

    def prefix(self, *, net_admin: bool = True) -> list[str]:
        """argv prefix that runs a program as the agent runs on this host."""
        bare = [] if net_admin else ["--no-net-admin"]
        return [
            str(LAUNCHER), "--user", USER, "--home", str(self.home),
            "--runtime", str(self.runtime), *bare, "--",
        ]  # fmt: skip

    def run(self, *argv: str, check: bool = True) -> str:
        done = subprocess.run(
            [*self.prefix(net_admin=False), *argv],
            stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=120,
        )  # fmt: skip
        if check and done.returncode:
            raise AssertionError(f"{argv}: {done.returncode}\n{done.stdout}\n{done.stderr}")
        return done.stdout

    def podman(self, *argv: str, check: bool = True) -> str:
        return self.run("podman", "--cgroup-manager=cgroupfs", *argv, check=check)

    def _sweep(self) -> None:
        """End what runs that were killed have left."""
        for home in Path("/var/lib").glob(f"{self._stem}-*"):
            pid = home.name.rpartition("-")[2]
            if pid.isdigit() and not Path("/proc", pid).exists():
                end(home, Path("/run", home.name))


def end(home: Path, runtime: Path) -> None:
    """End every process of a host and remove its files."""
    stop = [str(LAUNCHER), "--stop", "--user", USER, "--home", str(home)]
    subprocess.run(stop, check=True, timeout=60)
    for place in (home, runtime):
        shutil.rmtree(place, ignore_errors=True)


def root_archive() -> bytes:
    """A root file system of one static busybox, as a tar."""
    busybox = Path(shutil.which("busybox") or "/bin/busybox").read_bytes()
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for folder in ("bin", "etc", "tmp", "root", "proc", "sys", "dev", "www"):
            entry = tarfile.TarInfo(folder)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o1777 if folder == "tmp" else 0o755
            tar.addfile(entry)
        entry = tarfile.TarInfo("bin/busybox")
        entry.mode, entry.size = 0o755, len(busybox)
        tar.addfile(entry, io.BytesIO(busybox))
        for name in APPLETS:
            link = tarfile.TarInfo(f"bin/{name}")
            link.type, link.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(link)
        users = b"root:x:0:0::/root:/bin/sh\nweb:x:1000:1000::/tmp:/bin/sh\n"
        passwd = tarfile.TarInfo("etc/passwd")
        passwd.size = len(users)
        tar.addfile(passwd, io.BytesIO(users))
    return buffer.getvalue()
