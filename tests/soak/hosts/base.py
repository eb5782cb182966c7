"""Two joined hosts, the owner's laptop, and the accidents that can happen to the hosts.

This file has what light and installed hosts share. edgek/docs/dev/test-hosts.md says where an
accident is milder than the real one.
"""

from __future__ import annotations

import errno
import os
import re
import signal
import subprocess
import threading
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Self

from tests.installed.harness import cache
from tests.soak.hosts import point_files
from tests.soak.hosts.usage import Usage, measure
from tests.support.polling import poll
from tests.support.storage import disks

NODES = ("node1", "node2")
FOLDERS = Path("/var/lib/edgek-soak")
DATA = "/media/data"  # Each host mounts its own data disk here.
DATA_BYTES = 2 << 30  # A claim asks for 1 GiB. The disk's file is sparse, even when it is full.
FILLER = "filler"
REGISTRY_PORT = 5000
TIMEOUT_S = 120


class HostsError(Exception):
    """The hosts could not be made, or an accident could not be staged."""


def run(*argv: str | Path, stdin: str = "") -> str:
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True)
    if done.returncode != 0:
        command = " ".join(map(str, argv))
        raise HostsError(f"{command}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def wait_for(condition: Callable[[], object], what: str) -> None:
    if not poll(condition, TIMEOUT_S):
        raise HostsError(f"waited {TIMEOUT_S} s in vain for {what}")


@contextmanager
def uninterrupted() -> Iterator[None]:
    """Ignore Ctrl-C and SIGTERM, also in the programs that are started meanwhile."""
    with ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            for number in (signal.SIGINT, signal.SIGTERM):
                stack.callback(signal.signal, number, signal.signal(number, signal.SIG_IGN))
        yield


class Hosts(ABC):
    """A context manager with node1 and node2. They begin on the commit `release`, if given.

    Entering it waits for other hosts of this name to end, and removes what a killed run left.
    """

    outside_netns: str  # The laptop reaches both hosts, also while the cable between them is cut.
    outside_address: str
    repository: str  # for a BackupSchedule
    _switch: str  # the network namespace with the bridge

    def __init__(self, name: str, release: str = "") -> None:
        if not re.fullmatch(r"[a-z0-9]{1,8}", name):
            raise HostsError(f"{name!r} is not a name: use up to 8 lower-case letters and digits")
        self.name = name
        self._folder = FOLDERS / name
        self._release = release
        self._on_release = set(NODES) if release else set()
        self._off: set[str] = set()
        self._unmounted: set[str] = set()
        # The disks stay mounted here, where only root reaches them.
        self._disks = self._folder / "disks"
        self._data = {node: self._disk(node) for node in NODES}

    def __enter__(self) -> Self:
        if reason := disks.lacking():
            raise HostsError(reason)
        with ExitStack() as stack:
            stack.enter_context(cache.locked(f"soak-{self.name}"))
            if self._folder.exists():
                self._remove()
            stack.callback(self._remove)
            self._disks.mkdir(mode=0o700, parents=True)
            for disk in self._data.values():
                disk.create(DATA_BYTES)
            self._up()
            for node in NODES:
                self.sync(node)
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *exception: object) -> None:
        self._cleanup.close()

    def _disk(self, name: str) -> disks.Disk:
        return disks.Disk(self._disks / name, self._disks / f"{name}.ext4")

    def _remove(self) -> None:
        with uninterrupted(), ExitStack() as stack:
            stack.callback(run, "rm", "-rf", "--one-file-system", self._folder)
            for image in self._disks.glob("*.ext4"):
                stack.callback(self._disk(image.stem).remove)
            self._down()

    # --- using a host --------------------------------------------------------------------------

    def command(self, node: str, *argv: str) -> list[str]:
        """Return the command line that runs `argv` on the host as root.

        A power cut ends the command. On a host that is off, it exits with 255, as ssh does.
        """
        if not self.is_on(node):
            return ["sh", "-c", f"echo {node} is off >&2; exit 255"]
        return self._command(node, *argv)

    def project_dir(self, node: str) -> str:
        """Return the project's folder. The path is the same on both hosts, but not the disk."""
        return f"{DATA}/ledger"

    def is_on(self, node: str) -> bool:
        return node not in self._off

    def sync(self, node: str) -> None:
        self._system_disk(node).sync()
        self._data[node].sync()

    def usage(self, node: str) -> Usage:
        folders = [path for path in self._data[node].place.iterdir() if path.name != FILLER]
        return measure(self._await_agent(node), [self._state_dir(node), *folders])

    def point_files(self, node: str, point: str) -> point_files.Files:
        return point_files.read(self.copies(node, f"snapshot-*-{point}"))

    def copies(self, node: str, pattern: str) -> list[Path]:
        """Return the folders with the files of the snapshots or replicas that have such a name."""
        disk = self._data[node].place  # A granted folder's snapshots are in its own directory.
        roots = (self._state_dir(node), disk, disk / ".edgek-snapshots")
        generations = f"*/.edgek/copies/{pattern}/[0-9]*/data"
        return [data for root in roots for data in root.glob(generations)]

    def _await_agent(self, node: str, other_than: int | None = None) -> int:
        if not self.is_on(node):
            raise HostsError(f"{node} is off")
        pid = None

        def is_ready() -> bool:
            nonlocal pid
            pid = self._ready_agent(node)
            return pid not in (None, other_than)

        wait_for(is_ready, f"the agent of {node}")
        assert pid is not None
        return pid

    # --- accidents -----------------------------------------------------------------------------

    def kill_agent(self, node: str) -> None:
        """Kill the agent, and wait until the one that its supervisor starts is ready."""
        pid = self._await_agent(node)
        os.kill(pid, signal.SIGKILL)
        self._await_agent(node, other_than=pid)

    def reboot(self, node: str) -> None:
        if self.is_on(node):
            self._shut_down(node)
            self.sync(node)
            self.cut_power(node)
        self.boot(node)

    def cut_power(self, node: str) -> None:
        """Turn the host off, unheard by the other. Both its disks lose what was not synced."""
        if not self.is_on(node):
            return
        self._off.add(node)
        disks.freeze(self._cgroup(node))
        run("ip", "-n", self._switch, "link", "set", self._port(node), "down")
        self._data[node].cut_power()
        self._cut_power(node)
        self._data[node].power_on()

    def boot(self, node: str) -> None:
        """Turn the host on if it is off, and wait until its agent is ready."""
        if self.is_on(node):
            return
        self._boot(node)
        self._came_on(node)

    def _came_on(self, node: str) -> None:
        self._off.discard(node)
        # Unlike a real host, it has a new MAC address.
        run("ip", "-n", self.outside_netns, "neighbour", "flush", "to", self.address(node))
        self._await_agent(node)

    def cut_cable(self) -> None:
        """Drop all frames between the hosts until `mend_cable`, also after a boot."""
        ports = ", ".join(self._port(node) for node in NODES)
        self._filter(f"""table bridge cable {{
            chain forward {{
                type filter hook forward priority 0
                iifname {{ {ports} }} oifname {{ {ports} }} drop
            }}
        }}""")

    def mend_cable(self) -> None:
        self._filter("add table bridge cable; delete table bridge cable")

    def _filter(self, rules: str) -> None:
        run("nsenter", f"--net=/run/netns/{self._switch}", "nft", "-f", "-", stdin=f"{rules}\n")

    def fill_disk(self, node: str) -> None:
        """Take every free block of the data disk, with a file outside the project."""
        with (self._data[node].place / FILLER).open("ab") as filler:
            size = DATA_BYTES
            while size >= os.fstatvfs(filler.fileno()).f_bsize:
                try:
                    os.posix_fallocate(filler.fileno(), filler.seek(0, os.SEEK_END), size)
                except OSError as error:
                    if error.errno != errno.ENOSPC:
                        raise
                    size //= 2
            os.fsync(filler.fileno())

    def free_disk(self, node: str) -> None:
        place = self._data[node].place
        (place / FILLER).unlink(missing_ok=True)
        run("sync", place)  # Otherwise a power cut would bring the file back.

    def unmount_disk(self, node: str) -> None:
        """Take the data disk away until `mount_disk`, also after a boot.

        As after `umount --lazy`, a running container keeps what it has mounted.
        """
        if self.is_on(node) and node not in self._unmounted:
            self._unmount(node)
        self._unmounted.add(node)

    def mount_disk(self, node: str) -> None:
        if self.is_on(node) and node in self._unmounted:
            self._mount(node)
        self._unmounted.discard(node)

    def upgrade(self, node: str) -> None:
        """Upgrade a running host from the release to this checkout."""
        self._await_agent(node)
        self._on_release.discard(node)
        self._upgrade(node)

    def reinstall(self, node: str, token: str) -> None:
        """Replace the host by one with empty disks and the same name, address and version."""
        self.renew(node)
        self._join(node, token)

    def renew(self, node: str, *, keeps_data_disk: bool = False) -> None:
        """Replace the host as `reinstall` does, by one that has not joined."""
        self.cut_power(node)
        if not keeps_data_disk:
            self._data[node].remove()
            self._data[node].create(DATA_BYTES)
        self._unmounted.discard(node)
        self._replace(node)
        self._came_on(node)
        self.sync(node)

    def _join(self, node: str, token: str) -> None:
        run(*self.command(node, "edgek", "join", "-"), stdin=token)
        self._await_agent(node)

    # --- what each kind of host provides -------------------------------------------------------

    @abstractmethod
    def address(self, node: str) -> str:
        """Return the host's address, which never changes."""

    @abstractmethod
    def manifests_dir(self, node: str) -> str: ...

    @abstractmethod
    def path(self, node: str, inside: str) -> Path:
        """Return where this process finds a file of the running host, until its next boot."""

    @abstractmethod
    def prepare_project(self, node: str) -> None:
        """Make the project's folder and let edgek use it, so that ./data becomes a claim.

        A light host has no grants, so its services must also declare `x-edgek: {data: ...}`.
        """

    @abstractmethod
    def report(self, node: str) -> str:
        """Return the end of the agent's log."""

    @abstractmethod
    def _up(self) -> None: ...

    @abstractmethod
    def _down(self) -> None:
        """Remove the hosts and their network, however little of them exists."""

    @abstractmethod
    def _command(self, node: str, *argv: str) -> list[str]: ...

    @abstractmethod
    def _port(self, node: str) -> str:
        """Return the name of the host's port on the switch."""

    @abstractmethod
    def _cgroup(self, node: str) -> Path: ...

    @abstractmethod
    def _system_disk(self, node: str) -> disks.Disk: ...

    @abstractmethod
    def _state_dir(self, node: str) -> Path: ...

    @abstractmethod
    def _ready_agent(self, node: str) -> int | None:
        """Return this machine's process id of the agent, if it is ready."""

    @abstractmethod
    def _shut_down(self, node: str) -> None: ...

    @abstractmethod
    def _cut_power(self, node: str) -> None: ...

    @abstractmethod
    def _boot(self, node: str) -> None: ...

    @abstractmethod
    def _unmount(self, node: str) -> None: ...

    @abstractmethod
    def _mount(self, node: str) -> None: ...

    @abstractmethod
    def _upgrade(self, node: str) -> None: ...

    @abstractmethod
    def _replace(self, node: str) -> None:
        """Start a new host with an empty system disk in the place of one that is off."""
