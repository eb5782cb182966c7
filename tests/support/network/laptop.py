"""A machine that is no node: a network namespace on the switch of a `scripts/cluster` cluster."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

KUBECTL = shutil.which("kubectl")
EDGEK = str(Path(sys.executable).with_name("edgek"))


class Laptop:
    """Its programs get a home of their own, and no environment that leads to a cluster."""

    def __init__(self, netns: str, home: Path) -> None:
        self.netns, self.home = netns, home
        path = os.environ["PATH"]
        self._prefix = ["ip", "netns", "exec", netns, "env", "-i", f"HOME={home}", f"PATH={path}"]

    def run(self, *argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [*self._prefix, *argv], capture_output=True, text=True, timeout=150, input=""
        )
        assert not (check and done.returncode), f"{argv}: {done.stdout}{done.stderr}"
        return done

    @contextmanager
    def start(self, *argv: str):
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen([*self._prefix, *argv], text=True, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    def keep(self, name: str, kubeconfig: str) -> None:
        (self.home / name).write_text(kubeconfig)

    def options(self, user: str, node: str) -> tuple[str, str]:
        return f"--kubeconfig={self.home / user}", f"--context={user}@{node}"


@contextmanager
def plugged_into(cluster: str, home: Path):
    netns, switch = f"ek-{cluster}-laptop", f"ek-{cluster}-sw"
    try:
        for command in (
            f"netns add {netns}",
            f"-n {netns} link add eth0 type veth peer name laptop netns {switch}",
            f"-n {switch} link set laptop master br0 up",
            f"-n {netns} address add 10.90.0.200/24 dev eth0",
            f"-n {netns} link set eth0 up",
            f"-n {netns} link set lo up",
        ):
            subprocess.run(["ip", *command.split()], check=True)
        yield Laptop(netns, home)
    finally:
        subprocess.run(["ip", "-n", switch, "link", "delete", "laptop"], check=False)
        subprocess.run(["ip", "netns", "delete", netns], check=False)
