"""edgek with its default settings, on the light hosts of scripts/cluster."""

from __future__ import annotations

import json
import shutil
import time
from pathlib import Path

import hostkit
import usagekit

from edgek.host.runtime.podman.cleanups import BATCH_S
from racekit import images
from racekit.client import Api
from racekit.commands import run
from racekit.manifests import Manifests


class Light(Manifests):
    role = "edgek"
    cleanup_delay_s = BATCH_S

    def __init__(self, name: str, folder: Path, checkout: Path = hostkit.ROOT) -> None:
        super().__init__(name, folder)
        self._checkout = checkout
        self._hosts: list[dict] = []

    def _cluster(self, verb: str, *arguments: str) -> str:
        return run(hostkit.ROOT / "scripts/cluster", verb, f"--name={self.name}", *arguments)

    def prepare(self) -> str:
        python = self._checkout / ".venv/bin/python"
        if not python.exists():
            return f"{python} is missing: run scripts/test in that checkout"
        # The agent's user cannot write byte code, and would compile edgek at each start.
        run(python, "-m", "compileall", "-q", self._checkout / "edgek")
        return ""

    def up(self, hosts: int) -> None:
        checkouts = (f"--checkout={number + 1}={self._checkout}" for number in range(hosts))
        self._hosts = json.loads(self._cluster("up", f"--nodes={hosts}", *checkouts))["nodes"]
        for host in self._hosts:
            run(*host["exec"], "edgek", "image", "import", "-", stdin=images.server_archive())
        self.groups = [usagekit.cgroup_of(host["pid"]) for host in self._hosts]
        self.netns, self.api = self._hosts[0]["netns"], Api(Path(self._hosts[0]["socket"]))

    def down(self) -> None:
        for host in self._hosts:
            shutil.copy(host["log"], self.folder / "logs" / f"{host['netns']}.log")
        self._hosts = []
        self._cluster("down")

    def title(self) -> str:
        return "edgek" if self._checkout == hostkit.ROOT else f"edgek in {self._checkout.name}"

    def power_off(self, host: int) -> None:
        # Without this, the host's kernel would still refuse connections.
        run("ip", "-n", self._hosts[host]["netns"], "link", "set", "eth0", "down")
        self._cluster("kill", self._hosts[host]["name"])

    def restart(self) -> tuple[float, float]:
        host = self._hosts[0]
        run("sync", "--file-system", host["state_dir"])
        self._cluster("kill", host["name"])
        self._cluster("restart", host["name"])
        first_daemon = Path(host["socket"]).with_name("fencer-supervisor.pid")
        age_s = time.time() - first_daemon.stat().st_mtime
        return time.monotonic() - age_s, 0.0  # The cgroup is new.
