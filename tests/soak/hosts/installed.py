"""The soak test's hosts as rigs on which `edgek install` has run, with real grants."""

from __future__ import annotations

import os
import re
import shutil
import stat
from contextlib import ExitStack, suppress
from pathlib import Path

from edgek.host.install.system import MANIFESTS, PREFIX, STATE, USER, VENV
from tests.installed.harness import environments
from tests.installed.harness.host import Host
from tests.installed.harness.rig import SUBNET, Rig
from tests.soak.hosts.base import DATA, NODES, REGISTRY_PORT, Hosts, HostsError, run
from tests.support.storage import disks

LAPTOP = 10
BACKUPS = "/media/backups"
# In a container, systemd ignores the lines of /etc/fstab whose device is below /dev.
DATA_DEVICE, BACKUPS_DEVICE = "/var/data-disk", "/var/backups-disk"
FSTAB = f"{DATA_DEVICE} {DATA} ext4 nofail 0 0\n{BACKUPS_DEVICE} {BACKUPS} ext4 nofail 0 0\n"


class InstalledHosts(Hosts):
    outside_address = f"{SUBNET}.{LAPTOP}"
    repository = f"{BACKUPS}/repository"

    def __init__(self, name: str, release: str = "") -> None:
        super().__init__(name, release)
        self._lan = f"soak-{name}"
        self._switch = f"edgek-switch.{self._lan}"
        self._laptop = Rig(f"{self._lan}-laptop", LAPTOP)
        self._rigs = {
            node: Host(f"{self._lan}-{node}", number)
            for number, node in enumerate(NODES, LAPTOP + 1)
        }
        self._backups = self._disk("backups")
        self.outside_netns = self._laptop.netns

    def address(self, node: str) -> str:
        return f"{SUBNET}.{self._rigs[node].number}"

    def manifests_dir(self, node: str) -> str:
        return str(MANIFESTS)

    def path(self, node: str, inside: str) -> Path:
        if not self.is_on(node):
            raise HostsError(f"{node} is off")
        return self._rigs[node].path(inside)

    def prepare_project(self, node: str) -> None:
        project = self.project_dir(node)
        self._run(node, f"edgek host folder {project} --keep-owners --trust-edgek")

    def report(self, node: str) -> str:
        if not self.is_on(node):
            return f"{node} is off"
        return self._rigs[node].attempt("journalctl --no-pager -n 60 -u 'edgek*'").stdout

    def login(self, node: str, target: str) -> str:
        """Let root on a host log in to the other as pi, who may use sudo. Return USER@HOST."""
        make_key = "test -e .ssh/id_ed25519 || ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519"
        key = self._run(node, f"mkdir -p .ssh; {make_key}; cat .ssh/id_ed25519.pub")
        self._run(
            target,
            "id pi || useradd -m pi; echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi; "
            f"mkdir -p ~pi/.ssh; echo '{key}' > ~pi/.ssh/authorized_keys",
        )
        known = f"{self.address(target)} {self._run(target, 'cat /etc/ssh/*ed25519_key.pub')}"
        self.path(node, "/root/.ssh/known_hosts").write_text(known)
        return f"pi@{self.address(target)}"

    def _run(self, node: str, script: str) -> str:
        return run(*self._command(node, "sh", "-ec", script))

    def _up(self) -> None:
        self._backups.create()
        self._laptop.up_without_system(self._lan)
        for node in NODES:
            self._install(node)
        first, second = NODES
        self._join(second, self._run(first, "edgek token create"))
        self._run(first, f"install -d -o {USER} -g {USER} {self.repository}")
        self._run(first, "edgek wait --settled --timeout=120s")

    def _install(self, node: str) -> None:
        """Boot a new rig and install edgek, from an environment that is already in its place."""
        restic = shutil.which("restic")
        if not restic:
            raise HostsError("restic is not installed")
        if node in self._on_release:
            environment = environments.released_environment(self._release)
        else:
            environment = environments.current_environment()
        rig = self._rigs[node]
        rig.up(switch=self._lan, hostname=node, ssh=True)
        self._run(node, f"mkdir -p {PREFIX} /etc/edgek {DATA} {BACKUPS}")
        shutil.copy(restic, rig.path("/usr/bin/restic"))
        run("cp", "-a", environment, rig.path(str(VENV)))
        registry = f"{self.outside_address}:{REGISTRY_PORT}"
        rig.path("/etc/edgek/agent.toml").write_text(f'registries_insecure = ["{registry}"]\n')
        rig.path("/etc/fstab").write_text(FSTAB)
        self._plug_disk(node, DATA_DEVICE, self._data[node])
        self._plug_disk(node, BACKUPS_DEVICE, self._backups)
        self._run(node, f"mount --all; {VENV}/bin/edgek install")

    def _down(self) -> None:
        with ExitStack() as stack:
            for rig in (self._laptop, *self._rigs.values()):
                stack.callback(rig.down)

    def _command(self, node: str, *argv: str) -> list[str]:
        return self._rigs[node].command(*argv)

    def _port(self, node: str) -> str:
        return f"port{self._rigs[node].number}"

    def _cgroup(self, node: str) -> Path:
        return self._rigs[node].cgroup

    def _system_disk(self, node: str) -> disks.Disk:
        return self._rigs[node].disk

    def _state_dir(self, node: str) -> Path:
        return self._in_var(node, STATE)

    def _in_var(self, node: str, inside: str | Path) -> Path:
        """Return where this process finds a file below /var, also while the host is off."""
        return self._system_disk(node).place / Path(inside).relative_to("/")

    def _ready_agent(self, node: str) -> int | None:
        shown = self._run(node, "systemctl show --property=MainPID,SubState edgek")
        unit = dict(line.split("=") for line in shown.splitlines())
        if unit["SubState"] != "running":
            return None
        processes = self._cgroup(node) / "system.slice/edgek.service/cgroup.procs"
        with suppress(OSError):  # A process has just ended.
            for pid in processes.read_text().split():
                status = Path("/proc", pid, "status").read_text()
                if re.search(rf"^NSpid:.*\t{unit['MainPID']}$", status, re.MULTILINE):
                    return int(pid)
        return None

    def _shut_down(self, node: str) -> None:
        self._rigs[node].shut_down()

    def _cut_power(self, node: str) -> None:
        self._rigs[node].cut_power()
        # The data disk is about to get another loop device.
        self._in_var(node, DATA_DEVICE).unlink(missing_ok=True)

    def _boot(self, node: str) -> None:
        if node not in self._unmounted:
            self._plug_disk(node, DATA_DEVICE, self._data[node])
        self._rigs[node].boot()

    def _plug_disk(self, node: str, device: str, disk: disks.Disk) -> None:
        os.mknod(self._in_var(node, device), stat.S_IFBLK | 0o600, disk.place.stat().st_dev)

    def _unmount(self, node: str) -> None:
        self._in_var(node, DATA_DEVICE).unlink()
        self._run(node, f"systemctl stop {DATA} || umount --lazy {DATA}; ! mountpoint {DATA}")

    def _mount(self, node: str) -> None:
        self._plug_disk(node, DATA_DEVICE, self._data[node])
        self._run(node, f"mount {DATA}")

    def _upgrade(self, node: str) -> None:
        environments.upgrade(self._rigs[node])

    def _replace(self, node: str) -> None:
        self._rigs[node].down()
        self._install(node)
