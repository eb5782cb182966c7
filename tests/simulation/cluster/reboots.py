"""Simulated hosts that have boot ids, and a person who runs the real `edgek node reboot` on one.

Checked throughout
    one at a time   no host is told to reboot while another is still down from its reboot
    served          every Deployment of `moving` has a ready pod on a host that is not shutting down
"""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Callable
from functools import partial

from attrs import evolve

from edgek.api import levels
from edgek.api.core import Node
from edgek.api.stored import reboots
from edgek.client.failure import Failure
from edgek.procedures.hosts import ssh
from tests.simulation.cluster import agent as agent_module
from tests.simulation.cluster.admin import Admin
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import terminal
from tests.simulation.storage.tasks import Patched
from tests.support.benches.controllerkit import facts

LOOK_S = 0.1
SHUTDOWN_S = (1.0, 8.0)  # from the order until the host is off
BOOT_S = (2.0, 40.0)


class Killed(BaseException):
    """The command ends without running its handlers, as after SIGKILL or a lost terminal."""


class _Admin(Admin):
    def members(self, monotonic: float) -> dict:
        listed, older = super().members(monotonic), self._membership.world.levels
        for row in listed["members"]:
            row["featureLevel"] = older.get(row["name"], levels.LEVEL)
        return listed


class RebootWorld(ClusterWorld):
    def __init__(self, seed: int, size: int = 3) -> None:
        self.boots = Counter[str]()  # after the first, by host
        self.ordered: list[str] = []  # the hosts that were told to reboot
        self.logins = 0
        self.stopping: set[str] = set()
        self.rebooting: set[str] = set()
        self.refusing: set[str] = set()  # `systemctl reboot` fails there.
        self.staying_off: set[str] = set()  # They do not come back from a reboot.
        self.moving: set[str] = set()
        self.levels: dict[str, int] = {}  # of the hosts that pass for an older edgek
        super().__init__(seed, size, stateful=True)
        self.stormy = self.net.weather = self.fair
        self._look_often()

    def start(self, machine: Machine) -> None:
        self.boots[machine.name] += machine.place in self.net.down
        self.rebooting.discard(machine.name)
        usual = facts()
        info = evolve(usual.info, boot_id=f"{machine.name}-{self.boots[machine.name]}")
        with Patched([(agent_module, "facts", lambda: evolve(usual, info=info))]):
            super().start(machine)
        agent = machine.agent
        api = agent.volumes.api
        agent.volumes.api = evolve(api, cluster=_Admin(agent, api.store))
        publish = agent.store.publish

        def publish_to_tasks(*arguments: object) -> None:
            with agent.waking:
                publish(*arguments)

        agent.store.publish = publish_to_tasks

    def reboot(self, machine: Machine) -> None:
        def switch_off() -> None:
            self.stopping.discard(machine.name)
            self.stop(machine, power=True)
            if machine.name not in self.staying_off:
                self.start_later(machine, self.rng.uniform(*BOOT_S))

        if self.rebooting:
            raise Broken(f"one at a time: {machine.name} reboots beside {sorted(self.rebooting)}")
        self.ordered.append(machine.name)
        self.stopping.add(machine.name)
        self.rebooting.add(machine.name)
        self.net.after(self.rng.uniform(*SHUTDOWN_S), switch_off)

    def _look_often(self) -> None:
        up = (machine for machine in self.staying if machine.name not in self.stopping)
        boxes = (box for machine in up for box in machine.containers.values() if box.ready)
        if down := self.moving - {box.pod.metadata.labels["app"] for box in boxes}:
            raise Broken(f"served: {sorted(down)} have no ready pod")
        self.net.after(LOOK_S, self._look_often)

    def cordoned(self) -> set[str]:
        return {node.key.name for node in self._nodes() if node.spec.unschedulable}

    def _nodes(self) -> tuple[Node, ...]:
        self.agents[0].pump()
        return self.agents[0].snapshot.list(Node)

    def records(self) -> list[str]:
        marks = (node.metadata.annotations for node in self._nodes())
        return [key for each in marks for key in each if key in (reboots.CORDON, reboots.ORDERED)]

    def run(
        self,
        command: str,
        stdin: io.StringIO | None = None,
        meanwhile: Callable[[], None] = lambda: None,
    ) -> terminal.Result:
        """Run a command on n1. `meanwhile` is called before each of its requests, and may raise."""
        send = terminal.Client.send

        def sending(*arguments, **more):
            meanwhile()
            return send(*arguments, **more)

        here = self.machines["n1"]
        with Patched([(ssh, "Host", partial(Login, self)), (terminal.Client, "send", sending)]):
            return terminal.run(here.agent, command, stdin)


class Login:
    """A fake `ssh.Host`. Without a destination, it is n1."""

    def __init__(self, world: RebootWorld, _stack, destination: str | None, *_: object) -> None:
        self._world, self.name = world, destination or "n1"
        host = self.name.rpartition("@")[2].removeprefix("alias-of-")
        self._machine = world.machines.get(host)
        if self._machine is None or self._machine.place in world.net.down:
            raise Failure(f"cannot log in to {self.name}", reason="Unreachable")
        world.logins += 1

    def ask(self, _verb: str) -> dict:
        return {"nodeID": self._machine.agent.node_id}

    def output(self, *argv: str) -> str:
        if argv == ("cat", "/proc/sys/kernel/random/boot_id"):
            return f"{self._machine.name}-{self._world.boots[self._machine.name]}\n"
        assert argv == ("systemctl", "is-system-running")
        return "stopping\n" if self._machine.name in self._world.stopping else "running\n"

    def show(self, *argv: str, say=None) -> bool:
        if argv != ("systemctl", "reboot"):
            return argv == ("test", "-d", "/run/systemd/system")
        if self._machine.name in self._world.refusing:
            return False
        self._world.reboot(self._machine)
        return True
