"""What the rows need of an engine, and what the adapters of the peers share."""

from __future__ import annotations

import itertools
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from pathlib import Path

from racekit import box, processes, programs
from racekit.box import Box
from racekit.client import Address, Api
from racekit.commands import RaceError, run

HOSTS_MAX = 3
FIRST_PORT = 8100


class Engine(ABC):
    """It runs containers of the image. Each has a tag, which is at first its service's name."""

    role: str  # "edgek", "peer" or "limit"
    hosts_max = 1
    cleanup_delay_s = 0.0  # It may be quiet for so long before it cleans up after an exit.
    netns: str  # Clients are in this network namespace, which is the first host's.
    groups: list[Path]  # Each host has a cgroup with all of its processes.

    def __init__(self, name: str, folder: Path) -> None:
        """Its hosts are named after `name`. `folder` is the scratch folder."""
        self.name, self.folder = name, folder
        self.ports = itertools.count(FIRST_PORT)

    @abstractmethod
    def prepare(self) -> str:
        """Fetch what it needs. Return why it cannot run here, or nothing if it can."""

    @abstractmethod
    def up(self, hosts: int) -> None:
        """Start new hosts that have the image."""

    @abstractmethod
    def down(self) -> None:
        """Remove the hosts, also those that an interrupted run has left."""

    @abstractmethod
    def title(self) -> str:
        """Return the heading of its column, with the version that runs."""

    @abstractmethod
    def submit(self, name: str, replicas: int | None = None) -> Address:
        """Ask for a service. Without `replicas`, it has one container at the returned address."""

    @abstractmethod
    def scale(self, name: str, replicas: int) -> None: ...

    @abstractmethod
    def jobs(self, count: int, at_once: int) -> Iterator[None]:
        """Run /bin/true in so many containers, and yield for each that has succeeded."""


class Orchestrator(Engine):
    hosts_max = HOSTS_MAX
    api: Api

    @abstractmethod
    def submit_typical(self, name: str) -> Address:
        """Ask for a service with a probe, a configuration file, a volume and a first step.

        That step copies the file to the volume, from which the service then serves it.
        """

    @abstractmethod
    def is_ready(self, name: str) -> bool:
        """Return whether the probe has passed. It is asked only once the service answers."""

    @abstractmethod
    def update(self, name: str, tag: str) -> None:
        """Ask for a rolling update to this tag."""

    @abstractmethod
    def addresses(self, name: str) -> Iterator[list[Address]]:
        """Yield where clients reach the service, and again whenever that may have changed."""

    @abstractmethod
    def power_off(self, host: int) -> None: ...

    @abstractmethod
    def restart(self) -> tuple[float, float]:
        """Sync the only host's disk, cut its power and boot it.

        Return when its first daemon started, by `time.monotonic`, and its processor time then.
        """

    def pids(self) -> set[int]:
        """Return the processes of the engine and of its containers."""
        return processes.pids(self.groups)


class Peer(Orchestrator):
    role = "peer"
    parts: tuple[str, ...]  # These are fetched.
    needs: tuple[str, ...] = ("/usr/bin/crun",)  # These are the machine's.
    boxes: Sequence[Box] = ()

    @abstractmethod
    def install(self) -> None:
        """Make one cluster of the booted hosts."""

    @abstractmethod
    def start(self, host: Box) -> None:
        """Start a host's daemons."""

    def prepare(self) -> str:
        if missing := [path for path in self.needs if not Path(path).exists()]:
            return f"it needs {', '.join(missing)}"
        if reason := box.lacking(self.folder):
            return reason
        try:
            for part in self.parts:
                programs.fetch(self.folder, part)
        except RaceError as error:
            return str(error)
        return ""

    def up(self, hosts: int) -> None:
        self.boxes = self._boxes(hosts)
        self.first, self.netns = self.boxes[0], self.boxes[0].netns
        self.groups = [host.groups["cpuacct"] for host in self.boxes]
        for host in self.boxes:
            host.create()
            host.boot()
        self.install()

    def down(self) -> None:
        hosts = [*self.boxes, *self._boxes(HOSTS_MAX)[len(self.boxes) :]]
        for host in hosts:
            host.remove()
        run("ip", "netns", "delete", hosts[0].switch, check=False)

    def _boxes(self, hosts: int) -> list[Box]:
        return [Box(self.name, number, self.folder) for number in range(1, hosts + 1)]

    def power_off(self, host: int) -> None:
        self.boxes[host].power_off()

    def restart(self) -> tuple[float, float]:
        self.api.disconnect()
        self.first.disk.sync()
        self.first.power_off()
        self.first.boot()
        began = time.monotonic(), processes.cpu_s(self.groups[0])
        self.start(self.first)
        return began

    def pids(self) -> set[int]:
        return {pid for pid in super().pids() if processes.program(pid) not in box.STAND_INS}
