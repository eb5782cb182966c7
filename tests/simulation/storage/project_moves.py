"""Moves of a whole project, with one accident at a chosen step. Each raises Broken.

All checks of `data.py` apply. Besides, no pod may start while only a part of the project has moved.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable

from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER_NODE, PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.cluster.cache import claims
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.restores import APP, Step, Trial
from tests.simulation.storage.site import StorageWorld
from tests.simulation.storage.trials import PASS_S, _do
from tests.simulation.updates.trials import blackout, power_cut

SECOND = "shop"  # has an ordinary volume, and is pinned to the project's host
MOVE = "edgek project move default {} --yes --timeout 60s"


def to_another_host(world: StorageWorld, accident: Callable | None = None, at: Step = 0) -> int:
    trial = Trial(world)
    _add_second(trial)
    target = trial.other
    _forbid_starts_on_a_part(world)
    newest = drive.read(trial.folder)

    def go() -> None:
        terminal.run(trial.host.agent, MOVE.format(target.name))

    count = trial.steps(go, accident, at)
    world.on_step = None
    if accident is None:
        expect(len(target.containers) == 2, "the target does not run both services")
        expect(newest <= drive.read(trial.folder), "the old folder has lost its files")
    world.calm()
    nodes = {volume.node() for volume in _volumes(world.agents[0])}
    expect(len(nodes) == 1, f"the project is on {nodes}")
    if accident is None or nodes == {target.name}:
        _expect_home(trial, target, newest)
        expect("default" in target.images_of, "the images were not copied")
        if accident is not blackout and (accident, trial.struck) != (power_cut, trial.host):
            expect(target.images_of["default"], "the images were not copied ahead")
    return count


def after_a_failover(world: StorageWorld, accident: Callable | None = None, at: Step = 0) -> int:
    """The data is already on the host, whose predecessor is still dead."""
    trial = Trial(world, replicated=True)
    world.net.run(PASS_S)
    world.stop(trial.host, power=True)
    world.net.run(SEEN_S)
    _do(trial.other, f"edgek volume recover {APP} --from replica --force")
    world.net.run(SEEN_S)
    target = next(m for m in world.staying if m.containers)
    newest = trial.write()
    count = trial.steps(lambda: terminal.run(target.agent, MOVE.format(target.name)), accident, at)
    if accident is None:
        expect(newest <= drive.read(_folder_on(target)), "the new folder lacks the newest writes")
    world.calm()
    if accident is None:
        _expect_home(trial, target, newest)
        world.net.run(PASS_S)
        (replica,) = target.agent.snapshot.list(VolumeReplica)
        expect(replica.status.copy.node != target.name, "the replica is beside the data")
    return count


def planned_before_the_measurement(world: StorageWorld) -> None:
    """A plan that follows a failover at once has the same sizes as a later one."""
    trial = Trial(world, replicated=True)
    world.net.run(PASS_S)
    world.stop(trial.host, power=True)
    world.net.run(SEEN_S)
    terminal.run(trial.other.agent, f"edgek volume recover {APP} --from replica --force")
    world.net.run(SEEN_S, lambda: any(m.containers for m in world.staying))
    target = next(m for m in world.staying if m.containers)

    def planned_sizes() -> list[int]:
        done = terminal.run(target.agent, f"{MOVE.format(target.name)} --dry-run -o json")
        expect(not done.failure, done.failure)
        return [claim["sizeBytes"] for claim in json.loads(done.output)["claims"]]

    first = planned_sizes()
    world.net.run(PASS_S)
    later = planned_sizes()
    expect(first == later, f"the plan has the sizes {first}, and later {later}")
    world.calm()


def into_other_files(world: StorageWorld) -> None:
    """The target's agent refuses by itself, before any pod stops."""
    trial = Trial(world)
    (box,) = trial.host.containers.values()
    folder = _folder_on(trial.other)
    os.makedirs(folder)
    with open(f"{folder}/letter", "w") as file:
        file.write("theirs")
    failure = terminal.run(trial.host.agent, MOVE.format(trial.other.name)).failure
    expect("holds other files" in failure, f"the move ends with {failure!r}")
    expect([*trial.host.containers.values()] == [box], "the pod was stopped")
    expect(os.listdir(folder) == ["letter"], "the target's folder has changed")
    world.calm()


def _add_second(trial: Trial) -> None:
    world = trial.world
    workload = manifests.deployment(SECOND, SECOND)
    workload["spec"]["template"]["spec"]["nodeName"] = trial.host.name
    world.operators.apply(trial.host.agent, manifests.claim(SECOND, SECOND), workload)
    world.net.run(SEEN_S)
    expect(len(trial.host.containers) == 2, "the second service does not run")


def _forbid_starts_on_a_part(world: StorageWorld) -> None:
    mounted = world.data.mounted

    def checked(agent: Agent, *more: object) -> None:
        volumes = _volumes(agent)
        is_arriving = any(FROM_COPY in volume.metadata.annotations for volume in volumes)
        is_split = len({volume.node() for volume in volumes}) > 1
        expect(not is_arriving and not is_split, f"{agent.name} starts a pod on a part")
        mounted(agent, *more)

    world.data.mounted = checked


def _volumes(agent: Agent) -> list[PersistentVolume]:
    every = agent.snapshot.list(PersistentVolumeClaim)
    return [volume for claim in every for volume in claims.volumes_of(claim, agent.snapshot)]


def _folder_on(machine: Machine) -> str:
    return machine.drive.real(f"{drive.FOLDERS}/{APP}")


def _expect_home(trial: Trial, target: Machine, newest: set[int]) -> None:
    expect(trial.volume().is_folder(), "the claim has no folder")
    expect(trial.claim().metadata.annotations[FOLDER_NODE] == target.name, "it names the old host")
    expect(newest <= drive.read(_folder_on(target)), "the new folder lacks the newest writes")
