"""A host for a peer, which runs there as root and can neither change nor reach this machine.

It has its own namespaces, cgroups and disk, and one cable to a switch with no way out.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from racekit import processes, programs
from racekit.commands import RaceError, run
from tests.support.polling import until
from tests.support.storage import disks

CONTROLLERS = ("cpu", "cpuacct", "cpuset", "memory", "devices", "freezer", "blkio", "pids")
HIERARCHIES = (*CONTROLLERS, "systemd")
COVERED = ("/var", "/run", "/tmp", "/opt", "/root", "/dev", "/etc")  # box.sh mounts over these.
STAND_INS = ("sh", "unshare", "tini-static")  # These do the work of systemd.
SERVICE_RANGE = "10.43.0.0/16"
UNSHARE = (
    "unshare --mount --propagation private --uts --ipc --cgroup --pid --fork --kill-child "
    "--mount-proc"
)


def own_groups() -> dict[str, Path]:
    """Return this process's group in each hierarchy of version 1 that has one controller."""
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    paths = {name.removeprefix("name="): path for _, name, path in lines}
    return {h: Path(f"/sys/fs/cgroup/{h}{paths[h]}") for h in HIERARCHIES if h in paths}


def lacking(folder: Path) -> str:
    """Return why this machine cannot make a box in that scratch folder, or nothing if it can."""
    if missing := sorted(set(HIERARCHIES) - set(own_groups())):
        return f"it needs a cgroup hierarchy of version 1 for each of {', '.join(missing)}"
    if any(map(folder.is_relative_to, COVERED)):
        return f"its host hides {', '.join(COVERED)}, so --folder must be elsewhere"
    return disks.lacking()


class Box:
    def __init__(self, name: str, number: int, folder: Path) -> None:
        self.name = self.netns = f"race-{name}-{number}"
        self.number, self.address = number, f"10.92.0.{number}"
        self.switch, self._port = f"race-{name}-switch", f"port{number}"
        self.disk = disks.Disk(folder / "run" / self.name, folder / "run" / f"{self.name}.ext4")
        self.var = self.disk.place / "var"
        self.groups = {hierarchy: own / self.name for hierarchy, own in own_groups().items()}
        self._folder, self._logs = folder, folder / "logs" / self.name
        self._environment = {"PATH": programs.search_path(folder), "HOME": "/root"}
        self._process: subprocess.Popen[bytes] | None = None
        self._init = 0

    def create(self) -> None:
        self.disk.create()
        shutil.rmtree(self._logs, ignore_errors=True)
        self._logs.mkdir(parents=True)
        for folder in ("var/lib", "var/log", "var/tmp", "etc", "etc-work"):
            (self.disk.place / folder).mkdir(parents=True)
        (self.var / "run").symlink_to("/run")
        etc = self.disk.place / "etc"
        (etc / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        (etc / "hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        (etc / "machine-id").write_text(f"{secrets.token_hex(16)}\n")

    def boot(self) -> None:
        self._plug_in()
        for group in self.groups.values():
            group.mkdir(exist_ok=True)
        cpuset = self.groups["cpuset"]
        for file in ("cpuset.cpus", "cpuset.mems"):
            (cpuset / file).write_text((cpuset.parent / file).read_text())
        join = "".join(f"echo $$ > {group}/cgroup.procs; " for group in self.groups.values())
        command = [
            *("sh", "-ec", f'{join} exec "$@"', "sh"),
            *("nsenter", f"--net=/run/netns/{self.netns}", *UNSHARE.split()),
            *("sh", "-c", Path(__file__).with_name("box.sh").read_text(), "box.sh"),
            *(self.name, str(self._folder), str(self.disk.place), *HIERARCHIES),
        ]
        with (self._logs / "box.log").open("ab") as log:
            self._process = process = subprocess.Popen(
                command,
                env=self._environment,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        if process.stdout.readline() != b"up\n":
            raise RaceError(f"{self.name} did not boot: {(self._logs / 'box.log').read_text()}")
        self._init = int(processes.read(process.pid, f"task/{process.pid}/children"))

    def _plug_in(self) -> None:
        if not Path("/run/netns", self.switch).exists():
            run("ip", "netns", "add", self.switch)
            run("ip", "-n", self.switch, "link", "add", "br0", "up", "type", "bridge")
        run("ip", "netns", "add", self.netns)
        inside = f"""link set lo up
            link add eth0 type veth peer name {self._port} netns {self.switch}
            address add {self.address}/24 dev eth0
            link set eth0 up
            route add {SERVICE_RANGE} dev eth0\n"""
        run("ip", "-n", self.netns, "-batch", "-", stdin=inside.encode())
        run("ip", "-n", self.switch, "link", "set", self._port, "master", "br0", "up")

    def in_background(self, script: str) -> None:
        self._process.stdin.write(f"({script}) </dev/null &\n".encode())

    def start_daemon(self, command: str) -> None:
        """It restarts as under systemd. Its log is in memory until the power goes."""
        words = command.split()
        log = f"/run/{words[0]}.log"
        self.in_background(f"while :; do {' '.join(words)} >>{log} 2>&1; sleep 1; done")

    def run(self, *argv: str, stdin: bytes = b"") -> str:
        variables = (f"{name}={value}" for name, value in self._environment.items())
        enter = "nsenter", f"--target={self._init}", "--all", "env", "-i", *variables
        return run(*enter, *argv, stdin=stdin)

    def write(self, name: str, content: object) -> None:
        """Write a file below the host's /var. All but a string is written as JSON."""
        file = self.var / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content if isinstance(content, str) else json.dumps(content))

    def power_off(self) -> None:
        """End its processes, unheard by other hosts. It need not be running."""
        run("ip", "-n", self.switch, "link", "delete", self._port, check=False)
        if self._init:
            for log in Path(f"/proc/{self._init}/root/run").glob("*.log"):
                with (self._logs / log.name).open("ab") as kept:
                    kept.write(log.read_bytes())
        until(self._remove_groups, f"the processes of {self.name} end", every_s=0.1)
        if self._process:
            self._process.communicate()
        self._process, self._init = None, 0
        run("ip", "netns", "delete", self.netns, check=False)

    def _remove_groups(self) -> bool:
        for pid in processes.pids([self.groups["cpuacct"]]):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        for group in self.groups.values():
            for folder, _, _ in os.walk(group, topdown=False):
                with suppress(OSError):  # A killed process may take a moment to leave.
                    os.rmdir(folder)
        return not any(group.exists() for group in self.groups.values())

    def remove(self) -> None:
        self.power_off()
        self.disk.remove()
