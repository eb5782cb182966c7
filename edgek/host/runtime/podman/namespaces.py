"""Keeps the namespaces that a light pod's containers share, without any process.

Its network and IPC namespaces are bind mounts on two files, as `ip netns add` makes them, and its
/dev/shm is a tmpfs. All three are mounted in Podman's mount namespace, in a folder of the run
directory. They outlast the agent, Podman's service and each exit of a container, and end with a
boot. To the agent they are two empty files and a directory, whose removal also unmounts them.

Source: unshare(1), and "Restrictions on mount namespaces" in mount_namespaces(7).
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from edgek.errors import RuntimeFailed
from edgek.host.mounts.rootwork import MountNamespace
from edgek.util.classes import frozen

MOUNT_TIMEOUT_S = 60.0  # It takes 5 ms, unless the host is swapping.
MESSAGE_BYTES_MAX = 500
_SHM_OPTIONS = "size=65536k,mode=1777,nosuid,nodev,noexec"  # the same as under Docker


@frozen
class Namespaces:
    folder: Path
    has_network: bool  # False: the pod uses the host's

    @property
    def network(self) -> Path:
        return self.folder / "net"

    @property
    def ipc(self) -> Path:
        return self.folder / "ipc"

    @property
    def shm(self) -> Path:
        return self.folder / "shm"

    def make_places(self) -> None:
        """Podman wants to see the paths when it creates a container. Raises OSError."""
        self.shm.mkdir(parents=True, exist_ok=True)
        self.ipc.touch()
        if not self.is_linked():
            self.network.touch()

    def link_network(self, pid: int) -> None:
        """Put a link to a process of the pod in place of the network's mount. The network then
        ends with the pod's last process, and other containers can still join it. Raises OSError."""
        link = self.network.with_suffix(".new")
        link.unlink(missing_ok=True)
        link.symlink_to(f"/proc/{pid}/ns/net")
        link.replace(self.network)

    def is_linked(self) -> bool:
        return self.network.is_symlink()

    async def mount(self, helper: MountNamespace, pause_pid: int, *, loopback: bool) -> None:
        """Make new namespaces, in place of whatever an interrupted call has left. `loopback`
        brings that device up, for an agent that gives pods no network."""
        self.unmount()
        self.make_places()
        network = [f"--net={self.network}"] if self.has_network else []
        shm = ["mount", "--no-mtab", "-t", "tmpfs", "-o", _SHM_OPTIONS, "shm", str(self.shm)]
        if loopback and self.has_network:
            shm = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh", *shm]
        done = await helper.run_in_mntns(
            pause_pid,
            ["unshare", *network, f"--ipc={self.ipc}", *shm],
            stdin=b"",
            timeout_s=MOUNT_TIMEOUT_S,
            output_bytes_max=MESSAGE_BYTES_MAX,
        )
        if done.exit_code:
            why = done.output.decode(errors="replace").strip() or f"exit code {done.exit_code}"
            raise RuntimeFailed(f"make the pod's namespaces: {why}")

    def is_mounted(self, pause_pid: int) -> bool:
        """The tmpfs tells, because it is mounted last and unmounted first."""
        if self.is_linked():
            return False
        try:
            return seen_by(pause_pid, self.shm).stat().st_dev != self.folder.stat().st_dev
        except OSError:
            return False

    def unmount(self) -> None:
        """Containers that are running keep the namespaces until they exit."""
        with suppress(FileNotFoundError):
            self.shm.rmdir()
        self.network.unlink(missing_ok=True)
        self.ipc.unlink(missing_ok=True)


def seen_by(pid: int, path: Path) -> Path:
    """Return a path that leads through the mounts of another process."""
    return Path(f"/proc/{pid}/root{os.path.realpath(path)}")
