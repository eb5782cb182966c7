"""A simulated cluster with a BackupSchedule, whose application may keep its data in a folder.

All checks of `cluster/world.py` and `data.py` apply.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import SimpleNamespace

from attrs import evolve

from edgek.api.kinds.backupschedule import FOLDERS
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.server.backup.serve import Members
from edgek.storage.backup import schedules
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.manifests import Doc
from tests.simulation.cluster.operators import REPLICATED, Operators, _admit
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.storage import terminal
from tests.simulation.storage.repository import Repository, Restic
from tests.support.storage.offsitekit import ONLY_ONE, backup_schedule

SCHEDULE = ObjectKey("BackupSchedule", "", "nightly")
CLUSTER = SimpleNamespace(
    describe=lambda: {"cluster": "site"},
    authority=lambda: SimpleNamespace(certificate=b"", key=b""),
)


class Owners(Operators):
    """They run one application, and in a storm mostly make backups and go back to copies."""

    def __init__(self, world: StorageWorld, *, in_folder: bool) -> None:
        super().__init__(world)
        self.apps, self.in_folder = self.apps[:1], in_folder
        self.node = self.rng.choice(world.staying).name  # has the folder

    def act(self, agent: Agent) -> None:
        roll = self.rng.random()
        if roll < 0.15:
            self.world.back_up(agent)
        elif roll < 0.35:
            if self.rng.random() < 0.5:  # Something happens in the middle of it.
                self.world.net.after(self.rng.expovariate(0.5), self.world.people.strike)
            self.keepers.go_back(agent, self.apps[0])
        elif roll < 0.38:
            self.world.repository.is_down ^= True
        elif roll < 0.39:
            self.world.repository.is_stalled ^= True
        elif roll < 0.40:
            self.world.repository.is_full ^= True
        elif roll < 0.75:
            self.keepers.act(agent)
        else:
            super().act(agent)

    def _manifests(self, app: str) -> list[Doc]:
        docs = super()._manifests(app)
        if self.in_folder and app in REPLICATED:
            folder = manifests.folder_claim(app, app, self.node)
            docs = [folder if doc["kind"] == PersistentVolumeClaim.KIND else doc for doc in docs]
        return docs


class WithBackups(ClusterWorld):
    """Its hosts run the BackupSchedule that `schedule_backups` makes."""

    _repository: Repository | None = None

    @property
    def repository(self) -> Repository:
        self._repository = self._repository or Repository(self)
        return self._repository

    def schedule_backups(self) -> None:
        agent, meta = self.rng.choice(self.agents), {"name": "backup", "namespace": "kube-system"}
        secret = {"apiVersion": "v1", "kind": "Secret", "metadata": meta}
        schedule = backup_schedule(schedule="@every 24h", keep=ONLY_ONE | {"last": 2})
        schedule["metadata"]["annotations"] = {FOLDERS: "true"}
        for key, doc in (
            (ObjectKey("Secret", "kube-system", "backup"), secret),
            (SCHEDULE, schedule),
        ):
            agent.commit(Apply(key, _admit(agent, doc, None, apply=True)), who="person")

    def start(self, machine: Machine) -> None:
        """As the daemon's `run_backup_schedules`."""
        super().start(machine)
        agent, volumes = machine.agent, machine.agent.volumes
        restic = Restic(machine.drive, self.repository)
        api = volumes.api = evolve(volumes.api, pod_io=restic, cluster=CLUSTER)
        hosts = schedules.Hosts(api, Members(api))
        volumes.tasks.start(schedules.run, agent.name, api.store, agent.cache, hosts, agent.wall)

    def back_up(self, agent: Agent) -> None:
        run = f"edgek.dev/run={self.net.now:.3f}"
        terminal.run(agent, f"edgek annotate backupschedule/{SCHEDULE.name} {run} --overwrite")

    def calm(self) -> None:
        self.repository.mend()
        super().calm()


class StorageWorld(WithBackups):
    def __init__(self, seed: int | str, *, in_folder: bool) -> None:
        self.on_step: Callable[[str], None] | None = None  # It gets each line of the trace.
        super().__init__(seed, 3, stateful=True)
        self.net.weather, self.operators = self.fair, Owners(self, in_folder=in_folder)
        self.schedule_backups()

    def note(self, line: str) -> None:
        super().note(line)
        if self.on_step is not None:
            self.on_step(line)

    def machine(self) -> Machine:
        made = super().machine()
        made.drive.work = partial(self._work, made, made.drive.work)
        return made

    async def _work(self, machine: Machine, work: Callable) -> None:
        """Each operation on files is a step too."""
        if self.on_step is not None:
            self.note(f"{machine.name} works on its disk")
        await work()
