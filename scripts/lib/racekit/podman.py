"""The limit: a shell runs rootless Podman's commands, on the host's network."""

from __future__ import annotations

import shutil
import subprocess
from abc import abstractmethod
from collections.abc import Iterator
from pathlib import Path

import hostkit

from edgek.host.install import storage_driver
from racekit import images
from racekit.client import Address
from racekit.commands import RaceError, run
from racekit.engine import Engine
from tests.installed.harness import rig
from tests.installed.harness.host import Host

AT_ONCE = 6
RUN = "podman run --pull never --network host"
SETTINGS = """[containers]
keyring = false
[engine]
events_logger = "none"
cgroup_manager = "{}"
"""


class Podman(Engine):
    role = "limit"
    _shell: subprocess.Popen[bytes] | None = None

    @abstractmethod
    def make_host(self) -> list[str | Path]:
        """Return the command line of a shell there. Its home has the image in image.tar."""

    @abstractmethod
    def remove_host(self) -> None: ...

    def fill_home(self, home: Path, cgroup_manager: str) -> None:
        (home / "image.tar").write_bytes(images.server_archive())
        (home / ".config/containers").mkdir(parents=True, exist_ok=True)
        (home / ".config/containers/containers.conf").write_text(SETTINGS.format(cgroup_manager))

    def up(self, hosts: int) -> None:
        self._replicas: dict[str, list[int]] = {}  # Each replica is known by its port.
        self._log = self.folder / "logs" / f"{self.netns}.log"
        with self._log.open("wb") as log:
            self._shell = subprocess.Popen(
                self.make_host(),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        self._ask("podman load --quiet --input ~/image.tar")

    def down(self) -> None:
        self.remove_host()
        if self._shell:
            self._shell.communicate()
            self._shell = None

    def _ask(self, command: str) -> str:
        """Run a command that prints one line."""
        self._shell.stdin.write(f"{command} || echo\n".encode())
        if not (line := self._shell.stdout.readline().decode().strip()):
            raise RaceError(f"{command} failed: see {self._log}")
        return line

    def _start(self, commands: list[str], at_once: int) -> None:
        for lane in filter(None, (commands[first::at_once] for first in range(at_once))):
            self._shell.stdin.write(f"({'; '.join(lane)}) </dev/null &\n".encode())

    def title(self) -> str:
        version = self._ask("podman --version").split()[-1]
        return f"Podman {version.rpartition('.')[0]} alone"

    def submit(self, name: str, replicas: int | None = None) -> Address:
        self._replicas[name] = []
        self.scale(name, replicas or 1)
        return "127.0.0.1", self._replicas[name][0]

    def scale(self, name: str, replicas: int) -> None:
        ports = self._replicas[name]
        added = [next(self.ports) for _ in range(replicas - len(ports))]
        commands = [f"podman rm --force c{port} >&2" for port in ports[replicas:]]
        for port in added:
            options = f"--detach --name c{port} --env TAG={name} --env PORT={port}"
            commands.append(f"{RUN} {options} {images.IMAGE} >&2")
        self._start(commands, AT_ONCE)
        self._replicas[name] = ports[:replicas] + added

    def jobs(self, count: int, at_once: int) -> Iterator[None]:
        job = f"{RUN} --rm --entrypoint /bin/true {images.IMAGE} >&2; echo $?"
        self._start([job] * count, at_once)
        for line in self._shell.stdout:
            if line != b"0\n":
                raise RaceError(f"a job failed: see {self._log}")
            yield


class LightPodman(Podman):
    """It has the user, the storage driver and the kind of disk that a light host has."""

    def __init__(self, name: str, folder: Path) -> None:
        super().__init__(name, folder)
        self.netns = f"race-{name}"
        home = Path("/var/lib/edgek-race", name)
        self._host = hostkit.Host(
            state_dir=home, run_dir=Path("/run", self.netns), manifests_dir=home
        )
        self.groups = [self._host.cgroup]

    def prepare(self) -> str:
        return "" if shutil.which("podman") else "it needs podman"

    def make_host(self) -> list[str | Path]:
        home, runtime = self._host.state_dir, self._host.runtime
        run("ip", "netns", "add", self.netns)
        run("ip", "-n", self.netns, "link", "set", "lo", "up")
        hostkit.mount_file_systems(self._host)
        hostkit.ensure_user(home)
        storage_driver.configure(home, runtime=runtime)
        self.fill_home(home, "cgroupfs")
        run("chown", "-hR", f"{hostkit.USER}:", home)
        place = "--home", home, "--runtime", runtime, "--netns", self.netns
        return [hostkit.ENV_TOOL, "--user", hostkit.USER, *place, "--no-net-admin", "--", "sh"]

    def remove_host(self) -> None:
        hostkit.remove(self._host)
        shutil.rmtree(self._host.state_dir, ignore_errors=True)
        run("ip", "netns", "delete", self.netns, check=False)


class RigPodman(Podman):
    """It runs in a user's systemd session on a rig, as an installed edgek's Podman does."""

    def __init__(self, name: str, folder: Path) -> None:
        super().__init__(name, folder)
        self._host = Host(f"race-{name}")
        self.netns, self.groups = self._host.netns, [self._host.cgroup]

    def prepare(self) -> str:
        return rig.lacking()

    def make_host(self) -> list[str | Path]:
        self._host.up()
        self._host.run("useradd --create-home --uid 2000 racer")
        self.fill_home(self._host.path("/home/racer"), "systemd")
        self._host.run("chown -R racer: /home/racer; loginctl enable-linger racer")
        self._host.run("systemctl start user@2000.service")
        as_user = "runuser -u racer -- env -C / XDG_RUNTIME_DIR=/run/user/2000"
        return self._host.command(*f"{as_user} systemd-run --user --quiet --pipe sh".split())

    def remove_host(self) -> None:
        self._host.down()
