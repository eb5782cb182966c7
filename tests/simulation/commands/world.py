"""Three simulated hosts with all that the commands for Compose projects ask their agents for."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

from attrs import evolve

from edgek.api.grant import Grant
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.client import kinds
from edgek.host.mounts.folders import Folder
from tests.simulation.cluster.admin import Admin
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.pods import Container
from tests.simulation.commands import file_programs
from tests.simulation.storage import drive
from tests.simulation.storage.data import Data, Mount
from tests.simulation.storage.site import WithBackups
from tests.simulation.updates.programs import Programs


class ProjectData(Data):
    """It knows whose each write is. What a volume must hold is left to each test."""

    def __init__(self, world: CommandWorld) -> None:
        super().__init__(world)
        self.by_project = defaultdict[str, set[int]](set)
        self.given_up: set[int] = set()  # A person has asked to delete their last copy.

    def write(self, machine: Machine, box: Container) -> None:
        first = len(self.writes)
        super().write(machine, box)
        self.by_project[box.key.namespace].update(range(first, len(self.writes)))

    def mounted(self, agent: Agent, mount: Mount, volume: PersistentVolume) -> None:
        self._expected.pop(mount.volume, None)
        super().mounted(agent, mount, volume)

    def _outside(self, around: str, tree: str) -> set[int]:
        return super()._outside(around, tree) | self.given_up


class Images:
    """Every host has every image, and none has a VOLUME, a port or a health check."""

    @property
    def runtime(self) -> Images:
        return self

    async def image(self, _reference: str) -> bool:
        return True

    async def volumes(self, _image: str, *, pull: bool) -> list[str]:
        return []

    async def ports(self, _image: str) -> list[int]:
        return []

    async def inspect(self, _image: str) -> bool:
        return False

    async def list(self) -> list:
        return []


async def _images() -> Images:
    return Images()


async def _logs(*_: object, **__: object) -> AsyncIterator[bytes]:
    yield b""


def grant(path: str) -> Grant:
    return Folder(Path(path), 0, (0,), (0,), "/", keeps_owners=True).grant()


class ProjectPrograms(Programs):
    PULLS_CAN_FAIL = False  # `up` reports even a pull that fails only once.


class CommandWorld(WithBackups):
    PODS, DATA = ProjectPrograms, ProjectData
    is_offline, behaves_as = False, ""

    def __init__(self) -> None:
        kinds.served.cache_clear()  # Or the requests would depend on earlier tests.
        self.runs, self.pulled = {}, set()
        super().__init__(0, 3, stateful=True)
        self.net.weather = self.fair

    def machine(self) -> Machine:
        made = super().machine()
        made.grants = (grant(drive.FOLDERS),)
        os.makedirs(made.drive.real(drive.FOLDERS))
        return made

    def machine_called(self, name_or_address: str) -> Machine:
        return self.machines.get(name_or_address) or self._at[name_or_address]

    def start(self, machine: Machine) -> None:
        super().start(machine)
        agent, api = machine.agent, machine.agent.volumes.api
        agent.volumes.api = evolve(api, cluster=Admin(agent, api.store), images=_images)
        api.pod_io.start_as_root = partial(file_programs.start, api.pod_io.start_as_root)
        api.pod_io.logs = _logs
        publish = agent.store.publish

        def publish_to_tasks(*arguments: object) -> None:
            """The watch of a command is a task, which any commit may wake."""
            with agent.waking:
                publish(*arguments)

        agent.store.publish = publish_to_tasks

    def lacks_values(self, *_: object) -> bool:
        return False

    def check_values(self, *_: object) -> None:
        pass
