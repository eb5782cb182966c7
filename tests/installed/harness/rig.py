"""A rig: Debian 13 with systemd and Podman, booted in namespaces on a throw-away overlay.

Its only network interface leads to a switch, which is a bridge in another network namespace. The
switch is the rig's gateway and has no way out. Rigs that name the same switch reach each other.
What it writes goes to a disk of its own, which loses unsynced data when the power is cut.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.installed.harness import bare, cache
from tests.installed.harness.board import Board
from tests.installed.harness.board import lacking as lacking_for_limits
from tests.installed.harness.cache import RigError, sh
from tests.support import privileges
from tests.support.paths import ROOT
from tests.support.storage import disks

RUNNING = cache.CACHE / "running"
SUBNET = "192.0.2"
BOOT_TIMEOUT_S = 120
ENVIRONMENT = (
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
    "HOME=/root",
    "USER=root",
    "LANG=C.UTF-8",
)
# Units that would touch the kernel that the rig shares with this machine, or take edgek's ports.
MASKED = (
    "systemd-sysctl.service systemd-modules-load.service systemd-binfmt.service "
    "systemd-remount-fs.service systemd-pstore.service systemd-random-seed.service "
    "getty@.service console-getty.service getty-static.service modprobe@.service "
    "haproxy.service nftables.service sys-kernel-config.mount sys-kernel-debug.mount "
    "sys-kernel-tracing.mount dev-hugepages.mount sys-fs-fuse-connections.mount "
    "proc-sys-fs-binfmt_misc.mount proc-sys-fs-binfmt_misc.automount "
    "apt-daily.timer apt-daily-upgrade.timer fstrim.timer"
)
FILES = {
    "etc/pip.conf": "[global]\nno-index = true\nfind-links = /opt/wheels\n",
    "etc/resolv.conf": f"nameserver {SUBNET}.1\n",
    # The rig's cgroup has no controllers.
    "etc/containers/containers.conf.d/rig.conf": "[containers]\npids_limit = 0\n",
    "etc/systemd/journald.conf.d/rig.conf": "[Journal]\nReadKMsg=no\nAudit=no\n",
}


def lacking() -> str:
    """Why this machine cannot run a rig, or nothing if it can."""
    if reason := privileges.lacking():
        return f"a rig {reason}"
    for program in ("debootstrap", "podman", "git", "ip", "unshare", "nsenter"):
        if not shutil.which(program):
            return f"a rig needs {program}"
    return "" if _cgroups() else "a rig needs a mounted cgroup2 file system"


def lacking_for_board() -> str:
    """Why this machine cannot run a rig with the limits of a small board, or nothing."""
    if reason := lacking() or lacking_for_limits():
        return reason
    return f"a board needs a disk of its own: {reason}" if (reason := disks.lacking()) else ""


def _cgroups() -> Path | None:
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return next((Path(mount[1]) for mount in mounts if mount[2] == "cgroup2"), None)


def _checked(name: str) -> str:
    if not re.fullmatch(r"[a-z0-9][a-z0-9-]{0,40}", name):
        raise RigError(f"{name!r} is not a name: use lower-case letters, digits and hyphens")
    return name


def _joining(*cgroups: Path) -> list[str]:
    """The start of a command line that runs the rest in these cgroups."""
    join = 'echo $$ > "$0/cgroup.procs" && exec "$@"'
    return [word for cgroup in cgroups for word in ("sh", "-c", join, str(cgroup))]


def _plugs() -> list[dict[str, str]]:
    return [json.loads(file.read_text()) for file in RUNNING.glob("*/plug.json")]


class Rig:
    def __init__(self, name: str, number: int = 0) -> None:
        """With `number`, its address always ends in that. Otherwise it is the lowest free one."""
        self.name = _checked(name)
        self.number = number
        self.folder = RUNNING / name
        self.disk = disks.Disk(self.folder / "disk", self.folder / "disk.ext4")
        self.netns = f"edgek-rig.{name}"
        self.cgroup = (_cgroups() or Path("/sys/fs/cgroup")) / self.netns
        self.board = Board(self.folder)

    @property
    def address(self) -> str:
        return json.loads((self.folder / "plug.json").read_text())["address"]

    @property
    def switch(self) -> str:
        return str(json.loads((self.folder / "plug.json").read_text())["switch"])

    def path(self, inside: str) -> Path:
        """Where this machine finds a file of the running rig."""
        return Path(f"/proc/{self._init()}/root{inside}")

    def up(
        self,
        switch: str = "",
        hostname: str = "",
        docker: bool = False,
        network_manager: bool = False,
        debian: int = 0,
        ssh: bool = False,
        board: bool = False,
    ) -> None:
        """Make it and boot it, with the wheels of edgek's dependencies in /opt/wheels.

        With `debian`, 12 or 13, it is a bare system of that version, as bare.py describes. With
        `board`, it has the limits in board.py until `down`."""
        if reason := lacking_for_board() if board else lacking():
            raise RigError(reason)
        if self.folder.exists():
            raise RigError(f"the rig {self.name} exists: run scripts/rig down --name {self.name}")
        root = cache.system_with_docker if docker else cache.system
        root = cache.system_with_ssh if ssh else root
        root = cache.system_with_network_manager if network_manager else root
        root = partial(bare.system, debian) if debian else root
        with ThreadPoolExecutor() as pool:
            parts = [pool.submit(part) for part in (root, cache.images, cache.dependencies)]
        system, images, dependencies = (part.result() for part in parts)
        RUNNING.mkdir(mode=0o700, exist_ok=True)
        self.folder.mkdir()
        try:
            (self.folder / "system").symlink_to(system)
            if board:
                self.board.choose_groups(self.netns)
            if not disks.lacking():
                self.disk.create()
            self._write_files(system, _checked(hostname or self.name))
            shutil.copytree(dependencies, self.disk.place / "upper/opt/wheels")
            if debian:
                (self.disk.place / "upper/etc/systemd/system/haproxy.service").unlink()
                sh("cp", "-a", system / "home", self.disk.place / "home")
            self.sync()
            self._take_address(switch or self.name)
            self._plug_in()
            self._start(system, images)
        except BaseException:
            self.down()
            raise

    def up_without_system(self, switch: str) -> None:
        """Make only its network namespace, in which this machine's programs can run."""
        RUNNING.mkdir(mode=0o700, parents=True, exist_ok=True)
        self.folder.mkdir()
        self._take_address(switch)
        self._plug_in()

    def spawn_in(self, netns: str, name: str, *argv: str) -> None:
        """Start a program of this machine that runs until `down` and writes to NAME.log."""
        detached = ["setsid", "--fork", "nsenter", f"--net=/run/netns/{netns}"]
        with (self.folder / f"{name}.log").open("a") as log:
            subprocess.run(
                [*_joining(self.cgroup), *detached, *argv],
                cwd=ROOT,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                check=True,
            )

    def _write_files(self, system: Path, hostname: str) -> None:
        upper = self.disk.place / "upper"
        own = {
            "etc/hostname": f"{hostname}\n",
            "etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {hostname}\n",
            "etc/machine-id": f"{os.urandom(16).hex()}\n",
        }
        for name, text in (FILES | own).items():
            (upper / name).parent.mkdir(parents=True, exist_ok=True)
            (upper / name).write_text(text)
        (upper / "etc/systemd/system").mkdir()
        for unit in MASKED.split():
            (upper / "etc/systemd/system" / unit).symlink_to("/dev/null")
        (self.disk.place / "work").mkdir()
        (self.disk.place / "root").mkdir()
        sh("cp", "-a", system / "var", self.disk.place / "var")

    def _take_address(self, switch_name: str) -> None:
        """Choose its switch and its address, which it keeps until `down`, also while it is off."""
        switch = f"edgek-switch.{_checked(switch_name)}"
        with cache.locked("network"):
            taken = {plug["address"] for plug in _plugs() if plug["switch"] == switch}
            free = (n for n in range(11, 255) if f"{SUBNET}.{n}" not in taken)
            plug = {"switch": switch, "address": f"{SUBNET}.{self.number or next(free)}"}
            (self.folder / "plug.json").write_text(json.dumps(plug))

    @property
    def _port(self) -> str:
        return f"port{self.address.rpartition('.')[2]}"

    def _plug_in(self) -> None:
        switch = self.switch
        with cache.locked("network"):
            if not Path("/run/netns", switch).exists():
                sh("ip", "netns", "add", switch)
                bridge = f"link add lan up type bridge\naddress add {SUBNET}.1/24 dev lan\n"
                sh("ip", "-n", switch, "-batch", "-", input=f"link set lo up\n{bridge}")
                # As a router without routes it answers "unreachable", so nobody waits in vain.
                sh("ip", "netns", "exec", switch, "sysctl", "net.ipv4.ip_forward=1")
            sh("ip", "netns", "add", self.netns)
            cable = f"link add {self._port} up master lan type veth peer eth0 netns {self.netns}"
            sh("ip", "-n", switch, *cable.split())
        inside = f"""link set lo up
            link set eth0 up
            address add {self.address}/24 dev eth0
            route add default via {SUBNET}.1\n"""
        sh("ip", "-n", self.netns, "-batch", "-", input=inside)

    def _start(self, system: Path, images: Path) -> None:
        if limits := self.board.groups_to_join():
            self.board.limit(self.disk.place)
        meminfo = [self.board.meminfo] if limits else []
        self.cgroup.mkdir()
        log = self.folder / "boot.log"
        with log.open("w") as output:
            subprocess.run(
                [*_joining(self.cgroup, *limits), "setsid", "--fork", "nsenter",
                 f"--net=/run/netns/{self.netns}", "unshare", "--mount", "--pid", "--uts", "--ipc",
                 "--cgroup", "--fork", "--kill-child", Path(__file__).with_name("boot.sh"),
                 self.disk.place, system, images, *meminfo],
                stdin=subprocess.DEVNULL, stdout=output, stderr=output, check=True,
            )  # fmt: skip
            if limits:
                self.board.report_memory(self.cgroup, output)
        deadline = time.monotonic() + BOOT_TIMEOUT_S
        while time.monotonic() < deadline:
            time.sleep(0.2)
            if not self.has_processes():
                break
            if self._init():
                ask = self.command("systemctl", "is-system-running")
                state = subprocess.run(ask, capture_output=True, text=True).stdout.strip()
                if state in ("running", "degraded"):
                    return
        raise RigError(f"the rig {self.name} did not boot:\n{log.read_text()}")

    def has_processes(self) -> bool:
        events = self.cgroup / "cgroup.events"
        return events.exists() and "populated 1" in events.read_text()

    def _init(self) -> str:
        """The id that this machine has for the rig's systemd, or nothing."""
        try:
            pids = (self.cgroup / "init.scope/cgroup.procs").read_text().split()
        except FileNotFoundError:
            return ""
        for pid in pids:
            try:
                status = Path("/proc", pid, "status").read_text()
            except OSError:
                continue
            if re.search(r"^NSpid:.*\t1$", status, re.MULTILINE):
                return pid
        return ""

    def command(self, *argv: str) -> list[str]:
        """The command line that runs `argv` in the rig as root, in /root."""
        if not (init := self._init()):
            self.require_existence()
            raise RigError(f"the rig {self.name} is off: run scripts/rig boot --name {self.name}")
        enter = ["nsenter", "--target", init, "--all", "env", "-i", "-C", "/root", *ENVIRONMENT]
        terminal = f"TERM={os.environ.get('TERM', 'dumb')}"
        cgroups = self.cgroup / "init.scope", *self.board.groups_to_join()
        return [*_joining(*cgroups), *enter, terminal, *argv]

    def require_existence(self) -> None:
        if not (self.folder / "system").exists():
            raise RigError(f"there is no rig {self.name}: run scripts/rig up --name {self.name}")

    def add_wheel(self) -> None:
        """Put the working tree's wheel into /opt/wheels."""
        shutil.copy(cache.wheel(), self.path("/opt/wheels"))

    def unpack(self, archive: Path, folder: str) -> None:
        """Unpack a tar file of this machine into a folder of the rig."""
        script = 'mkdir -p "$0" && tar -C "$0" --no-same-owner -x'
        with archive.open("rb") as data:
            sh(*self.command("sh", "-c", script, folder), stdin=data)

    def copy_working_tree(self, folder: str) -> None:
        cache.pack_working_tree(self.folder / "tree.tar")
        self.unpack(self.folder / "tree.tar", folder)

    def sync(self) -> None:
        """Write all to the rig's disk, so that a power cut loses nothing from before."""
        self.disk.sync()

    def cut_power_and_boot(self) -> None:
        self.cut_power()
        self.boot()

    def boot(self) -> None:
        """Boot it after a shutdown or a power cut, with the disk, address and switch it had."""
        self.require_existence()
        if self.has_processes():
            raise RigError(f"the rig {self.name} is running, and only one that is off can boot")
        self.board.groups_to_join()  # It refuses before anything has changed.
        if self.cgroup.exists():  # It has shut down by itself, and left its network as it was.
            self.cut_power()
        elif self.disk.image.exists() and not self.disk.is_mounted():  # This machine has booted.
            self.disk.mount()
        self._plug_in()
        self._start((self.folder / "system").resolve(), cache.images())

    def down(self) -> None:
        """End all its processes and remove all its files. It need not be running."""
        self._kill()
        self._unplug()
        self._give_up_address()
        self.disk.remove()
        self.board.remove()
        sh("rm", "-rf", "--one-file-system", self.folder)

    def cut_power(self) -> None:
        """End all its processes, unheard by other rigs, and leave it off and silent until `boot`.

        It loses all that was not synced, unless it has shut down before."""
        if self._init():
            disks.freeze(self.cgroup)
        else:
            self.sync()  # In a container, systemd leaves this to the machine.
        self._unplug()
        if self.disk.is_mounted():
            self.disk.cut_power()
            self._kill()
            self.disk.power_on()
        else:
            self._kill()
            warnings.warn(f"{self.name} keeps its unsynced data: {disks.lacking()}", stacklevel=2)

    def _kill(self) -> None:
        if self.cgroup.exists():
            (self.cgroup / "cgroup.kill").write_text("1")
            while self.has_processes():
                time.sleep(0.05)
            for folder, _, _ in os.walk(self.cgroup, topdown=False):
                os.rmdir(folder)

    def _unplug(self) -> None:
        with cache.locked("network"):
            if Path("/run/netns", self.netns).exists():
                if (self.folder / "plug.json").exists():
                    remove = ["ip", "-n", self.switch, "link", "del", self._port]
                    subprocess.run(remove, capture_output=True)
                sh("ip", "netns", "del", self.netns)

    def _give_up_address(self) -> None:
        """The last rig of a switch removes it."""
        with cache.locked("network"):
            if not (file := self.folder / "plug.json").exists():
                return
            switch = self.switch
            file.unlink()
            is_unused = all(plug["switch"] != switch for plug in _plugs())
            if is_unused and Path("/run/netns", switch).exists():
                sh("ip", "netns", "del", switch)
