"""The soak test's hosts as those of scripts/cluster, each with its own /media and /etc/fstab."""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

from edgek.host.install import supervised
from edgek.host.install.system import USER
from scripts.lib import hostkit
from tests.installed.harness import environments
from tests.soak.hosts.base import DATA, NODES, REGISTRY_PORT, Hosts, run
from tests.support.storage import disks

SUBNET = "10.90.0"


class LightHosts(Hosts):
    outside_address = f"{SUBNET}.254"

    def __init__(self, name: str, release: str = "") -> None:
        super().__init__(name, release)
        self.outside_netns = self._switch = f"ek-{name}-sw"
        self.repository = str(self._folder / "repository")

    def address(self, node: str) -> str:
        return f"{SUBNET}.{node.removeprefix('node')}"

    def manifests_dir(self, node: str) -> str:
        return str(self._host(node).manifests_dir)

    def path(self, node: str, inside: str) -> Path:
        if Path(inside).is_relative_to("/media"):
            return self._host(node).own_files / Path(inside).relative_to("/")
        return Path(inside)

    def prepare_project(self, node: str) -> None:
        """Give the folder, and root's files in it, to the user who is root in containers."""
        project = self.path(node, self.project_dir(node))
        project.mkdir(exist_ok=True)
        run("chown", "-hR", "--from=root", f"{USER}:", project)

    def report(self, node: str) -> str:
        return supervised.tail(self._host(node).log, lines=60)

    def _host(self, node: str) -> hostkit.Host:
        state_dir = Path("/var/lib/edgek-clusters", self.name, node)
        return hostkit.Host(
            name=node,
            state_dir=state_dir,
            run_dir=Path("/run/edgek-clusters", self.name, node),
            manifests_dir=state_dir / "manifests",
            netns=f"ek-{self.name}-{node.removeprefix('node')}",
            venv=state_dir.parent / "venvs" / node,
        )

    def _cluster(self, verb: str, *argv: str) -> None:
        run(hostkit.ROOT / "scripts/cluster", verb, f"--name={self.name}", *argv)

    def _up(self) -> None:
        for node in NODES:
            own_files = self._host(node).own_files
            own_files.mkdir(mode=0o700, parents=True)
            (own_files / "fstab").write_text(f"LABEL=data {DATA} ext4 nofail 0 2\n")
            self.path(node, DATA).mkdir(parents=True)
            self._attach(node)
        checkout = environments.released_checkout(self._release) if self._release else hostkit.ROOT
        self._cluster(
            "up",
            "--nodes=2",
            f"--checkout=1={checkout}",
            f"--checkout=2={checkout}",
            f"--flag=--registries-insecure={self.outside_address}:{REGISTRY_PORT}",
        )
        # A bridge without a MAC address of its own changes it when a port comes or goes.
        laptop = f"""link set lo up
            link set br0 address 02:00:00:00:00:fe
            address add {self.outside_address}/24 dev br0\n"""
        run("ip", "-n", self._switch, "-batch", "-", stdin=laptop)
        run("install", "-d", "-o", USER, "-g", USER, self.repository)

    def _down(self) -> None:
        try:
            for node in NODES:
                self._unmount(node)
        finally:
            self._cluster("down")

    def _command(self, node: str, *argv: str) -> list[str]:
        host = self._host(node)
        join = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(host.cgroup)]
        return [*join, *host.prefix(), f"HOME={host.projects_dir}", "env", "-C", "/", *argv]

    def _port(self, node: str) -> str:
        return f"port{node.removeprefix('node')}"

    def _cgroup(self, node: str) -> Path:
        return self._host(node).cgroup

    def _system_disk(self, node: str) -> disks.Disk:
        return self._host(node).disk

    def _state_dir(self, node: str) -> Path:
        return self._host(node).state_dir

    def _ready_agent(self, node: str) -> int | None:
        host = self._host(node)
        pid = supervised.agent_pid(host)
        return pid if (host.run_dir / "agent.ready").exists() else None

    def _shut_down(self, node: str) -> None:
        """Stop the agent and then the containers. Without systemd, it knows of no shutdown."""
        host = self._host(node)
        supervised.stop_agent(host)
        session = ["--user", USER, "--home", host.state_dir, "--runtime", host.runtime]
        podman = ["podman", "--cgroup-manager=cgroupfs", "stop", "--all", "--time=10"]
        run(supervised.ENV_TOOL, *session, "--netns", host.netns, "--no-net-admin", "--", *podman)

    def _cut_power(self, node: str) -> None:
        hostkit.cut_power(self._host(node))
        self._unmount(node)

    def _boot(self, node: str) -> None:
        if node not in self._unmounted:
            self._attach(node)
        self._cluster("restart", node)

    def _attach(self, node: str) -> None:
        """Mount the data disk for the host's programs that start from now on."""
        run("mount", "--bind", self._data[node].place, self.path(node, DATA))

    def _unmount(self, node: str) -> None:
        point = self.path(node, DATA)
        if os.path.ismount(point):
            run("umount", "--lazy", point)
            shutil.rmtree(point)  # The kernel detaches a removed mount point in every namespace.
            point.mkdir()

    def _mount(self, node: str) -> None:
        """Mount the disk also for the agent and Podman, which no mount of this machine reaches."""
        host = self._host(node)
        self._attach(node)
        pids = [str(supervised.supervisor_pid(host))]
        with suppress(FileNotFoundError):
            pids.append((host.runtime / "libpod/tmp/pause.pid").read_text().strip())
        device = run("findmnt", "-no", "SOURCE", self._data[node].place).strip()
        script = f"mountpoint -q {DATA} || mount -t ext4 {device} {DATA}"
        for pid in pids:
            run("nsenter", "--mount", "--target", pid, "sh", "-c", script)

    def _upgrade(self, node: str) -> None:
        self._cluster("restart", f"--checkout={hostkit.ROOT}", node)

    def _replace(self, node: str) -> None:
        host = self._host(node)
        hostkit.remove(host)
        hostkit.mount_file_systems(host)
        self._boot(node)
