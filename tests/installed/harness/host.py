"""A rig as its operator uses it: shell commands, edgek's answers, and what runs there."""

from __future__ import annotations

import json
import shlex
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

from edgek.client.destination import SOCKET_DEFAULT
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.settling import wait_settled
from tests.installed.harness import cache
from tests.installed.harness.cache import RigError
from tests.installed.harness.rig import Rig
from tests.support import agent_socket
from tests.support.polling import until

TIMEOUT_S = 240
PATIENCE_S = TIMEOUT_S // 2  # for what a test waits for on a rig
AS_EDGEK = "runuser -u edgek -- env -C / XDG_RUNTIME_DIR=/run/user/$(id -u edgek)"
UNITS = "edgek.service edgek-fencer.service user@$(id -u edgek).service"
SILENT = SimpleNamespace(is_live=False, progress=lambda lines: None)  # a console for a wait


class Host(Rig):
    def attempt(
        self, script: str, stdin: str = "", timeout_s: float = TIMEOUT_S
    ) -> subprocess.CompletedProcess[str]:
        command = self.command("bash", "-eo", "pipefail", "-c", script)
        return subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=timeout_s
        )

    def run(self, script: str, stdin: str = "", timeout_s: float = TIMEOUT_S) -> str:
        done = self.attempt(script, stdin, timeout_s)
        assert done.returncode == 0, f"{script}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout

    def exists(self, path: str) -> bool:
        return self.attempt(f"test -e {path} || test -L {path}").returncode == 0

    def shut_down(self) -> None:
        self.attempt("systemctl poweroff")
        until(lambda: not self.has_processes(), "the shutdown", PATIENCE_S)
        self.sync()  # In a container, systemd leaves this to the machine.

    def reboot(self) -> None:
        self.shut_down()
        self.boot()

    def fetch_wheel(self) -> None:
        """Install the wheel into /root/v, which no other user can read."""
        self.add_wheel()
        self.add_python()
        self.run(f"python{cache.PYTHON} -m venv --clear v")
        self.run("v/bin/pip install --no-compile /opt/wheels/edgek-*.whl")

    def add_python(self) -> None:
        """Give a bare Debian the Python that this tree needs. The other rigs have it."""
        if not self.exists(cache.PYTHON_PLACE):
            cache.add_python(self.path("/"))

    @property
    def socket(self) -> Path:
        return self.path(str(SOCKET_DEFAULT))

    def settle(self) -> None:
        """Wait as `edgek wait --settled` does."""
        with closing(Client(str(self.socket))) as client:
            wait_settled(client, SILENT, PATIENCE_S)

    def get(self, what: str) -> dict:
        """Return what `edgek get WHAT -o json` prints."""
        return agent_socket.get(self.socket, *shlex.split(what))

    def find(self, what: str) -> dict:
        """Return the same, or nothing if the object is missing or the agent does not answer."""
        try:
            return self.get(what)
        except Failure:
            return {}

    def status(self) -> dict:
        """Return the document that `edgek status -o json` prints."""
        return agent_socket.ask(self.socket, "/apis/edgek.dev/v1/status?all=true")

    def members(self) -> dict[str, str]:
        """Return the state of each member, such as "alive" or "dead"."""
        rows = agent_socket.ask(self.socket, f"{cluster.BASE}/membership")["members"]
        return {row["name"]: row["state"] for row in rows}

    def service_address(self, name: str) -> str:
        return self.get(f"service {name}")["spec"]["clusterIP"]

    def uids(self, kinds: str) -> dict[str, str]:
        items = self.get(f"{kinds} -A")["items"]
        return {f"{o['kind']}/{o['metadata']['name']}": o["metadata"]["uid"] for o in items}

    def workloads(self) -> dict[str, object]:
        """What changes when a pod is replaced, or a container is restarted or created again."""
        found: dict[str, object] = {
            pod["metadata"]["uid"]: [s["restartCount"] for s in pod["status"]["containerStatuses"]]
            for pod in self.get("pods -A")["items"]
        }
        for container in json.loads(self.run(f"{AS_EDGEK} podman ps --all --format json")):
            found[container["Id"]] = (container["State"], container["Pid"])
        assert found, "nothing runs"
        return found

    def invocations(self) -> str:
        """What changes when one of edgek's units is restarted."""
        return self.run(f"systemctl show --property Id,InvocationID {UNITS}")

    def report(self) -> str:
        if not self._init():
            return "It is not running."
        script = """set +e
            for what in status 'get pods -A -o wide' 'events -A --warnings'; do
              timeout 10 edgek $what
            done
            journalctl --no-pager -n 60 -u 'edgek*'"""
        try:
            done = self.attempt(script)
        except (RigError, subprocess.TimeoutExpired) as error:  # A test may have shut it down.
            return str(error)
        return done.stdout + done.stderr


@contextmanager
def stalled_agent(host: Host) -> Iterator[None]:
    host.run("systemctl kill --kill-who=main --signal=STOP edgek")
    try:
        yield
    finally:
        host.run("systemctl kill --kill-who=main --signal=CONT edgek")
