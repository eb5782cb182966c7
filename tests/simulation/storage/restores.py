"""Recoveries from a backup and restores into a folder, with one accident at a chosen step, and
storms of both. Each raises Broken. Most checks are in `data.py`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from edgek.api.kinds.backupschedule import SUCCEEDED
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.controllers.storage import losses
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.people import SYNCS_S
from tests.simulation.cluster.stateful_trials import SEEN_S, expect, isolate
from tests.simulation.cluster.world import small_limits
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.data import WRITING
from tests.simulation.storage.site import SCHEDULE, StorageWorld
from tests.simulation.storage.trials import FORCE, PASS_S, _do, _write

APP = "notes"
STORM_HOURS = 0.1
Action = Callable[[], object]
Step = int | str  # its number, or how its line of the trace ends


class Trial:
    """An application with a snapshot and a backup, and with later writes that neither has."""

    def __init__(self, world: StorageWorld, *, replicated: bool = False) -> None:
        self.world, owners = world, world.operators
        owners.apps = [APP]
        docs = [d for d in owners._manifests(APP) if replicated or d["kind"] != "VolumeReplica"]
        owners.apply(world.agents[0], *docs)
        world.net.run(SEEN_S, until=lambda: any(m.containers for m in world.staying))
        self.host = next(machine for machine in world.staying if machine.containers)
        self.other = world.rng.choice([m for m in world.staying if m is not self.host])
        self.struck: Machine | None = None  # the host that had the accident
        self.folder = self.host.drive.real(f"{drive.FOLDERS}/{APP}")
        self.write()
        _do(self.host, f"edgek volume snapshot {APP} monday")
        world.back_up(self.host.agent)
        world.net.run(SEEN_S)
        expect(self.host.agent.snapshot.find(SCHEDULE).status.phase == SUCCEEDED, "no backup")
        self.later = self.write()

    def write(self, then_s: float = 5.0) -> set[int]:
        """Return the writes, which clients were told are done."""
        (machine,) = (machine for machine in self.world.staying if machine.containers)
        self.world.net.run(5.0)
        first = len(self.world.data.writes)
        for _ in range(4):
            _write(self.world, machine)
        self.world.net.run(then_s)
        return set(range(first, first + 4))

    def claim(self) -> PersistentVolumeClaim:
        return self.world.agents[0].snapshot.get(PersistentVolumeClaim, "default", APP)

    def volume(self) -> PersistentVolume:
        bound = claims.volumes_of(self.claim(), self.world.agents[0].snapshot)
        expect(len(bound) == 1, f"the claim has the volumes {[v.key.name for v in bound]}")
        return bound[0]

    def content(self) -> set[int]:
        volume = self.volume()
        return drive.read(self.world.machines[volume.node()].drive.real(volume.path()))

    def from_backup(self) -> None:
        self.world.operators.keepers.go_back(self.other.agent, APP, "backup")

    def from_snapshot(self) -> None:
        terminal.run(self.other.agent, f"edgek volume recover {APP} --from monday --yes")

    def expect_named(self) -> None:
        """The claim's report must lead to the writes that it lacks."""
        named = set[int]()
        for loss in losses.of(self.claim()):
            disk = self.world.machines[loss.node].drive
            volume = self.world.agents[0].snapshot.get(PersistentVolume, "", loss.copy)
            path = volume.path() if volume else f"{drive.VOLUMES}/.edgek/trash/{loss.copy}"
            named |= drive.read(disk.real(path))
        if not self.later <= named:
            raise Broken(f"kept: the later writes are not where {losses.of(self.claim())} say")

    def fail_over(self) -> set[int]:
        """Return what the folder has, which its host keeps when it is back."""
        world = self.world
        world.net.run(PASS_S)
        self.later = self.write(then_s=0.0)
        world.stop(self.host, power=True)
        left = drive.read(self.folder)
        world.net.run(SEEN_S)
        _do(self.other, FORCE)
        world.net.run(SEEN_S)
        world.start(self.host)
        world.net.run(SEEN_S)
        return left

    def steps(self, action: Action, accident: Callable | None, at: Step) -> int:
        """The host that takes the step `at` has the accident just after it. Return their number."""
        world, taken, due = self.world, [], [accident] * bool(accident)

        def step(line: str) -> None:
            if machine := world.machines.get(line.partition(" ")[0]):
                if due and (line.endswith(at) if isinstance(at, str) else len(taken) == at):
                    self.struck = machine
                    world.net.after(0.0, partial(due.pop(), world, machine))
                taken.append(line)

        for machine in world.staying:
            machine.sync_s = SYNCS_S[0]  # Otherwise many commits would be made in one instant.
        world.on_step = step
        action()
        world.net.run(SEEN_S / 4)
        world.on_step = None
        expect(not due, f"there is no step {at}")
        world.net.run(SEEN_S)
        return len(taken)

    def end(self) -> None:
        """Whatever has happened, the claim is in its folder again if it had one."""
        self.world.calm()
        expect(self.volume().is_folder() == self.world.operators.in_folder, "it has left its place")


def nothing(world: StorageWorld, machine: Machine) -> None:
    """With it, a trial leaves all checks to `data.py`."""


def power_off(world: StorageWorld, machine: Machine) -> None:
    world.stop(machine, power=True)


def full_disk(world: StorageWorld, machine: Machine) -> None:
    world.operators.keepers.fill(machine, 0)


def from_a_backup(world: StorageWorld, accident: Callable | None = None, at: Step = 0) -> int:
    trial = Trial(world)
    count = trial.steps(trial.from_backup, accident, at)
    if accident is None:
        expect(bool(trial.content()) and not trial.later & trial.content(), "it is not the backup")
        trial.expect_named()
    trial.end()
    return count


def from_a_snapshot(world: StorageWorld, accident: Callable | None = None, at: Step = 0) -> int:
    trial = Trial(world)
    count = trial.steps(trial.from_snapshot, accident, at)
    expect(bool(accident) or not trial.later & trial.content(), "it is not the snapshot")
    trial.end()
    return count


def back_after_a_failover(
    world: StorageWorld, accident: Callable | None = None, at: Step = 0
) -> int:
    """The folder stays as it was, until a person moves the claim back into it."""
    trial = Trial(world, replicated=True)
    left = trial.fail_over()
    expect(trial.volume().is_provisioned(), "the claim has no ordinary volume")
    expect(not trial.later & trial.content(), "the replica had the last writes")
    expect(drive.read(trial.folder) == left, "the stale folder has changed")
    trial.expect_named()
    newest, move = trial.write(), f"edgek volume move {APP} {trial.host.name} --no-wait"

    def go() -> None:
        terminal.run(trial.other.agent, move)
        world.net.run(SEEN_S, until=lambda: bool(trial.host.containers))

    count = trial.steps(go, accident, at)
    if accident is None:
        expect(newest <= drive.read(trial.folder), "the folder lacks the newest writes")
        trial.expect_named()
    world.calm()
    return count


def dead_disk(world: StorageWorld) -> None:
    """The backup is all that is left, and people follow the advice."""
    trial = Trial(world)
    world.operators.keepers.kill_disk(trial.host)
    world.net.run(PASS_S)
    world.calm()
    expect(0 in trial.content(), "the claim lacks what the backup has")


def dead_host(world: StorageWorld) -> None:
    """The claim goes on from the backup on another host, and then the first one returns."""
    trial = Trial(world)
    world.stop(trial.host, power=True)
    world.net.run(SEEN_S)
    trial.from_backup()
    world.net.run(SEEN_S)
    expect(bool(trial.other.containers), "the other host does not run the pod")
    world.start(trial.host)
    world.net.run(SEEN_S)
    trial.expect_named()
    world.calm()


def deleted_project(world: StorageWorld) -> None:
    """The folder outlives its claim, and the next one finds the files."""
    trial = Trial(world)
    _do(trial.host, f"edgek delete deployment/{APP} pvc/{APP} --wait=false")
    world.calm()
    claim = manifests.folder_claim(APP, APP, trial.host.name)
    world.operators.apply(world.agents[0], claim, manifests.deployment(APP, APP))
    world.calm()
    expect(trial.later <= trial.content(), "the folder has lost its files")


def deleted_while_writing(world: StorageWorld) -> None:
    """People give up a restore that a power cut has interrupted, and apply the project again."""
    trial = Trial(world)
    trial.steps(trial.from_snapshot, power_off, WRITING)
    staged = trial.volume()
    _do(trial.other, f"edgek delete deployment/{APP} pvc/{APP} --wait=false")
    for pod in trial.other.agent.snapshot.list(Pod):
        _do(trial.other, f"edgek delete pod/{pod.key.name} --force --grace-period=0 --wait=false")
    _do(trial.other, f"edgek delete pv {staged.key.name} --wait=false")
    world.net.run(SEEN_S)
    world.operators.keepers.fill(trial.host, 0)  # Otherwise it might end the restore first.
    world.start(trial.host)
    world.net.run(SEEN_S)
    trial.host.drive.free = drive.FREE_BYTES
    claim = manifests.folder_claim(APP, APP, trial.host.name)
    world.operators.apply(trial.other.agent, claim, manifests.deployment(APP, APP))
    world.net.run(SEEN_S)
    world.calm()


def failover_while_writing(world: StorageWorld) -> None:
    """The host dies with half a folder, and the claim goes on elsewhere until it is moved back."""
    trial = Trial(world, replicated=True)
    world.net.run(PASS_S)
    trial.steps(trial.from_snapshot, power_off, WRITING)
    world.operators.keepers.go_back(trial.other.agent, APP, "replica")
    world.net.run(SEEN_S)
    newest = trial.write()
    world.start(trial.host)
    isolate(world, trial.host.agent)  # It ends the restore before it hears of the failover.
    world.net.run(SEEN_S)
    world.heal_links()
    world.net.run(SEEN_S)
    expect(newest <= trial.content(), "the claim lacks the newest writes")
    _do(trial.other, f"edgek volume move {APP} {trial.host.name} --no-wait")
    world.net.run(PASS_S)
    expect(newest <= drive.read(trial.folder), "the folder lacks the newest writes")
    world.calm()


def stalled_repository(world: StorageWorld) -> None:
    """It stalls once the run has begun. Every host says so in time, and the run goes on later."""
    trial = Trial(world)
    repository = world.repository
    count = len(repository.snapshots)
    wanted = trial.content()  # A run that goes on keeps the snapshots that it has sent.
    world.back_up(trial.other.agent)
    world.net.run(SEEN_S, until=lambda: len(repository.snapshots) > count)
    repository.is_stalled = True
    world.net.run(600, until=lambda: all(map(_problems, world.agents)))
    expect(all("has not answered" in _problems(a) for a in world.agents), "the stall is not told")
    repository.mend()
    _await_backup(world, wanted)


def full_repository(world: StorageWorld) -> None:
    """Not even a lock fits. Nothing is removed until the owner keeps less."""
    trial = Trial(world)
    repository = world.repository
    world.back_up(trial.host.agent)
    _await_backup(world, trial.content())
    before = repository.points()
    repository.is_full = True
    trial.write()
    world.back_up(trial.other.agent)
    world.net.run(SEEN_S)
    expect("is full" in _problems(trial.other.agent), "it is not told that it is full")
    expect(repository.points() == before, "lack of room has removed a backup")
    lower = """-p '{"spec": {"keep": {"last": 1}}}'"""
    _do(trial.other, f"edgek patch backupschedule/{SCHEDULE.name} {lower}")
    _await_backup(world, trial.content())


def _problems(agent: Agent) -> str:
    return " ".join(agent.snapshot.find(SCHEDULE).status.problems)


def _await_backup(world: StorageWorld, wanted: set[int]) -> None:
    def is_saved() -> bool:
        (part,) = world.repository.points()[-1].parts or (None,)
        has_all = part and wanted <= drive.read(f"{world.repository.directory}/{part.id}")
        return bool(has_all) and world.agents[0].snapshot.find(SCHEDULE).status.phase == SUCCEEDED

    world.net.run(SEEN_S)
    world.net.run(600, until=is_saved)
    expect(is_saved(), f"there is no new backup: {_problems(world.agents[0])}")


def storm(world: StorageWorld) -> None:
    world.live(STORM_HOURS)


def run(seed: int, place: str, trial: Callable, *arguments: object) -> str:
    """Return the violation and the end of the trace, or "" if there is none."""
    with small_limits():
        world = StorageWorld(seed, in_folder=place == "folder")
        try:
            trial(world, *arguments)
        except Broken as error:
            return "\n".join((str(error), *world.log))
    return ""
