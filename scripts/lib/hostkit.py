"""Test hosts on this machine, for scripts/cluster and the benchmarks.

They are started as `edgek install` starts a host without systemd. This file adds what only tests
need: a shared image store and descriptions. It uses only the standard library and runs as root.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from edgek.install import sample, supervised
from edgek.install.supervised import ENV_TOOL, agent_pid, ensure_user
from edgek.install.system import USER, run
from edgek.install.system import InstallError as HostError

ROOT = Path(__file__).resolve().parents[2]
VENV = ROOT / ".venv"
HELLO = sample.IMAGE


@dataclass(kw_only=True)
class Host(supervised.Host):
    """A test host. It runs this checkout unless it is given another `venv`."""

    venv: Path = VENV
    address: str = ""

    def prefix(self) -> list[str]:
        """argv prefix that runs any program inside this host as its operator."""
        inside = ["ip", "netns", "exec", self.netns] if self.netns else []
        path = f"{self.venv / 'bin'}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        return [*inside, "env", f"EDGEK_SOCKET={self.socket}", f"PATH={path}"]


@contextlib.contextmanager
def in_turn(lock: Path) -> Iterator[None]:
    """One program at a time holds this lock file: hosts may be started at the same moment."""
    lock.parent.mkdir(parents=True, exist_ok=True)
    with lock.open("w") as turn:
        fcntl.flock(turn, fcntl.LOCK_EX)
        yield


def need_root() -> None:
    if os.geteuid() != 0:
        raise HostError("run this as root (sudo): it makes a user, namespaces and mounts")


# --- user and images -----------------------------------------------------------------------


def readable_by_user(path: Path) -> bool:
    """Whether the edgek user can read and execute what is there."""
    return (
        run(
            "setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups",
            "test", "-r", path, "-a", "-x", path, check=False,
        ).returncode
        == 0
    )  # fmt: skip


def import_hello(podman: list[str], name: str = HELLO) -> None:
    """Build the sample image with this `podman` argv prefix, unless this very one is there."""
    root = sample.root_tar()
    label = f"edgek.source={hashlib.sha256(root).hexdigest()[:16]}"
    seen = run(*podman, "images", "-q", "--filter", f"label={label}", name, check=False)
    if seen.stdout.strip():
        return
    changes = ["--change", 'ENTRYPOINT ["/entrypoint"]', "--change", "EXPOSE 8080"]
    changes += ["--change", f"LABEL {label}"]
    done = subprocess.run(
        [*podman, "import", "-q", *changes, "-", name], input=root, capture_output=True
    )
    if done.returncode != 0:
        raise HostError(f"import {name}: {done.stderr.decode(errors='replace').strip()}")


def shared_image_store(base: Path) -> Path:
    """An image store with the sample image, filled once, read by every host of every cluster."""
    store = base / "images"
    home = base / "image-home"
    ensure_user(home)
    mark = store / ".complete"
    wanted = hashlib.sha256(sample.root_tar()).hexdigest()
    with in_turn(base / "images.lock"):
        if mark.exists() and mark.read_text() == wanted:
            return store
        shutil.rmtree(store, ignore_errors=True)
        store.mkdir(parents=True)
        shutil.chown(store, USER, USER)
        import_hello(
            [
                *map(str, (ENV_TOOL, "--user", USER, "--home", home)),
                *("--runtime", f"/run/{base.name}/image-runtime", "--no-net-admin", "--"),
                *("podman", "--storage-driver", "overlay", "--root", str(store)),
            ]
        )
        run(ENV_TOOL, "--stop", "--user", USER, "--home", home)
        mark.write_text(wanted)
    return store


# --- launch and stop -----------------------------------------------------------------------


@functools.cache
def compile_sources() -> None:
    """Byte code beside the checkout's modules. The agent's user cannot write it there, and without
    it every start would compile all of edgek again: half a second of processor."""
    folder = ROOT / "edgek"
    run(VENV / "bin" / "python", "-m", "compileall", "-q", folder, check=False)


def launch(host: Host) -> None:
    compile_sources()
    supervised.launch(host)


def describe(host: Host) -> dict[str, object]:
    return {
        "name": host.name,
        "address": host.address,
        "netns": host.netns,
        "socket": str(host.socket),
        "state_dir": str(host.state_dir),
        "manifests_dir": str(host.manifests_dir),
        "log": str(host.log),
        "pid": agent_pid(host),
        "exec": host.prefix(),
    }


def fail(command: str, error: Exception) -> int:
    print(f"{command}: {error}", file=sys.stderr)
    return 1


def dump(value: dict[str, object], hosts: list[dict[str, object]]) -> None:
    """As JSON, for programs; the hosts a line each, for people."""
    if not sys.stdout.isatty():
        print(json.dumps(value, indent=2))
        return
    for host in hosts:
        state = "running" if host["pid"] else "stopped"
        print(f"{host['name']:8} {host['address']:15} {state:8} log: {host['log']}")
