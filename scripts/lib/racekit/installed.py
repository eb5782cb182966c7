"""edgek as `edgek install` leaves it on a rig: Debian 13 with systemd and Podman 5."""

from __future__ import annotations

import time
from pathlib import Path

from edgek.host.runtime.podman.cleanups import BATCH_S
from racekit import images, processes
from racekit.client import Api
from racekit.commands import run
from racekit.manifests import Manifests
from tests.installed.harness import environments, rig
from tests.installed.harness.host import Host

OWN_UNITS = ("system.slice/edgek*", "user.slice")


class Installed(Manifests):
    """Its processor time is that of the whole rig, because systemd works for each container."""

    role = "edgek"
    cleanup_delay_s = BATCH_S
    hosts_max = 1

    def __init__(self, name: str, folder: Path) -> None:
        super().__init__(name, folder)
        self._host = Host(f"race-{name}")
        self.netns, self.groups = self._host.netns, [self._host.cgroup]

    def prepare(self) -> str:
        return rig.lacking()

    def up(self, hosts: int) -> None:
        self._host.up()
        environments.install(self._host)
        run(*self._host.command("edgek", "image", "import", "-"), stdin=images.server_archive())
        self._host.settle()
        self.api = Api(self._host.socket)

    def down(self) -> None:
        if self._host.has_processes():
            journal = self._host.attempt("journalctl --no-pager -u 'edgek*'").stdout
            (self.folder / "logs" / f"{self.netns}.log").write_text(journal)
        self._host.down()

    def title(self) -> str:
        return "edgek on Debian 13"

    def power_off(self, host: int) -> None:
        self._host.cut_power()

    def restart(self) -> tuple[float, float]:
        """Its first daemon is systemd."""
        self._host.sync()
        self.power_off(0)
        began = time.monotonic()
        self._host.boot()
        self.api = Api(self._host.socket)
        return began, 0.0  # The cgroup is new.

    def pids(self) -> set[int]:
        return processes.pids(unit for name in OWN_UNITS for unit in self._host.cgroup.glob(name))
