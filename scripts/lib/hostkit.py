"""Test hosts on this machine, for scripts/cluster and the benchmarks.

They are started as `edgek install` starts a host without systemd. This file adds what only tests
need: a shared image store, a disk whose power can be cut, and descriptions. It uses only the
standard library and runs as root. docs/dev/test-hosts.md says how they differ from real hosts.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import functools
import hashlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
from edgek.host.install import sample, supervised
from edgek.host.install.supervised import ENV_TOOL, agent_pid, ensure_user
from edgek.host.install.system import USER, run
from edgek.host.install.system import InstallError as HostError
from tests.support.storage import disks

ROOT = Path(__file__).resolve().parents[2]
VENV = ROOT / ".venv"
HELLO = sample.IMAGE
CLONE_NEWNS = 0x20000
# At a terminal, `mount` prints a hint about the newer fstab, which would pass for edgek's output.
MOUNT_OWN_FILES = (
    '{ mount --rbind "$0/media" /media && mount --bind "$0/fstab" /etc/fstab; } >/dev/null'
)


@dataclass(kw_only=True)
class Host(supervised.Host):
    """A test host. It runs this checkout unless it is given another `venv`."""

    venv: Path = VENV
    address: str = ""
    resolv_conf: Path | None = None  # It replaces the machine's for the agent and all it starts.

    @property
    def disk(self) -> disks.Disk:
        place = self.state_dir.parent / "disks" / self.state_dir.name
        return disks.Disk(place, place.with_suffix(".ext4"))

    @property
    def projects_dir(self) -> Path:
        """A place for users' folders, on the host's disk and outside its state directory."""
        return self.disk.place / "projects"

    @property
    def own_files(self) -> Path:
        """If a test makes this folder, its `media` and `fstab` replace the machine's."""
        return self.state_dir.parent / "own" / self.state_dir.name

    @property
    def cgroup(self) -> Path:
        """The cgroup in which `rootless-env` keeps all processes of this host."""
        checksum = run("cksum", input=str(self.state_dir)).stdout.split()[0]
        hybrid = Path("/sys/fs/cgroup/unified")
        root = hybrid if hybrid.is_dir() else hybrid.parent
        return root / f"edgek-{self.state_dir.name}-{checksum}"

    def prefix(self) -> list[str]:
        """argv prefix that runs any program inside this host as its operator."""
        inside = ["ip", "netns", "exec", self.netns] if self.netns else []
        if self.netns and self.own_files.exists():  # `ip netns exec` makes a mount namespace.
            inside += ["sh", "-c", f'{MOUNT_OWN_FILES} && exec "$@"', str(self.own_files)]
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


# --- disks and power -----------------------------------------------------------------------


def mount_file_systems(host: Host) -> None:
    """Mount the host's disk, and a tmpfs as its run directory, where they are not mounted yet.

    A state directory that the caller has prepared stays on the file system where it is.
    """
    disk = host.disk
    if not host.state_dir.exists() and not disk.image.exists() and not disks.lacking():
        disk.create()
    if disk.image.exists() and not disk.is_mounted():
        disk.mount()
    host.projects_dir.mkdir(parents=True, exist_ok=True)
    host.state_dir.mkdir(exist_ok=True)
    if disk.is_mounted() and not host.state_dir.is_mount():
        (disk.place / "state").mkdir(exist_ok=True)
        run("mount", "--bind", disk.place / "state", host.state_dir)
    if not host.run_dir.exists():
        host.run_dir.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", "mode=755,nosuid,nodev", "edgek-run", host.run_dir)


def cut_power(host: Host) -> None:
    """End all processes of the host. It loses its run directory and all that was not synced.

    Its disk can be read afterwards. The agent's log stays whole, for the reports of tests.
    """
    if host.disk.is_mounted():
        if host.cgroup.exists():
            disks.freeze(host.cgroup)
        log = host.log.read_bytes() if host.log.exists() else b""
        host.disk.cut_power()
        supervised.kill_host(host)
        disks.unmount(host.state_dir)
        host.disk.power_on()
        mount_file_systems(host)
        host.log.write_bytes(log)
    else:
        supervised.kill_host(host)
        reason = disks.lacking() or "its state directory was there before the host"
        print(f"{host.name} keeps its unsynced data: {reason}", file=sys.stderr)
    shutil.rmtree(host.run_dir, ignore_errors=True)


def remove(host: Host) -> None:
    """End all processes of the host, and remove what `mount_file_systems` has made."""
    supervised.kill_host(host)
    if host.disk.image.exists() and os.path.ismount(host.state_dir):
        disks.unmount(host.state_dir)
    host.disk.remove()
    if host.run_dir.is_mount():
        disks.unmount(host.run_dir)


# --- launch and stop -----------------------------------------------------------------------


@functools.cache
def compile_sources() -> None:
    """Byte code beside the checkout's modules. The agent's user cannot write it there, and without
    it every start would compile all of edgek again: half a second of processor."""
    folder = ROOT / "edgek"
    run(VENV / "bin" / "python", "-m", "compileall", "-q", folder, check=False)


def launch(host: Host) -> None:
    compile_sources()
    host.state_dir.chmod(0o711)  # As `edgek install` does.
    with ThreadPoolExecutor(1) as thread:
        thread.submit(_launch_with_own_files, host).result()


def _launch_with_own_files(host: Host) -> None:
    """Move this thread to a new mount namespace for good, and launch the host from there."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNS):
        raise OSError(ctypes.get_errno(), "unshare")
    run("mount", "--make-rprivate", "/")
    if host.resolv_conf:
        run("mount", "--bind", host.resolv_conf, "/etc/resolv.conf")
    if host.own_files.exists():
        run("sh", "-c", MOUNT_OWN_FILES, host.own_files)
    supervised.launch(host)


def describe(host: Host) -> dict[str, object]:
    return {
        "name": host.name,
        "address": host.address,
        "netns": host.netns,
        "socket": str(host.socket),
        "state_dir": str(host.state_dir),
        "manifests_dir": str(host.manifests_dir),
        "projects_dir": str(host.projects_dir),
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
