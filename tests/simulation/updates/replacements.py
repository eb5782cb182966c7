"""A new host replaces the dead one of the project of `stores.py`, whose checks all apply."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.client.failure import Failure
from edgek.cluster.cache import claims
from edgek.procedures.replace.succession import Succession
from edgek.projects.compose.host import SOURCE
from edgek.projects.recovery import replacement
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.controllers.host import Broken
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.data import Data
from tests.simulation.storage.tasks import Patched
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import trials
from tests.simulation.updates.new_host import NewHost
from tests.simulation.updates.stores import ATTEMPTS_MAX, StoresWorld
from tests.simulation.updates.world import CLAIMS, FIRST

DATABASE, UPLOADS = CLAIMS


def _die(world: StoresWorld, *surviving: str, takes_name: bool) -> tuple[NewHost, set[int]]:
    """Return the new host, and the last writes, which no replica has."""
    for claim in CLAIMS:
        terminal.run(world.home.agent, f"edgek annotate pvc/{claim} {SOURCE}={claim}")
    world.net.run(2.0)
    later = world.write_more()
    world.kill(world.home)
    new = NewHost(world, takes_name=takes_name)
    new.take_folders(*surviving)
    return new, later


def _stop_replicas(world: StoresWorld, *names: str) -> None:
    for name in names:
        terminal.run(world.spare.agent, f"edgek delete volumereplica {name}")


def _replace(world: StoresWorld, new: NewHost, attempts: int = 1) -> str:
    """Run the command until it succeeds, and return its output. The project is then at home."""
    for _ in range(attempts):
        world.await_(lambda: world.spare.agent is not None, "the spare does not return")
        result = new.add()
        if not result.failure:
            break
        world.net.run(SEEN_S)
    else:
        raise Broken(f"trial: the replacement fails: {result}")
    world.after_accident()
    world.await_running(FIRST, new.machine)
    snapshot = world.spare.agent.snapshot
    for claim in snapshot.list(PersistentVolumeClaim):
        volume = claims.volume_of(claim, snapshot)
        expect((volume.node(), volume.is_folder()) == (new.name, True), f"it has {volume}")
    nodes = {volume.node() for volume in snapshot.list(PersistentVolume)}
    expect(nodes <= {m.name for m in world.staying}, f"there are volumes on {nodes}")
    expect("nothing to replace" in new.add().output, "another run finds more to do")
    return result.output


def surviving_disk(
    world: StoresWorld, takes_name: bool, accident: Callable | None = None, at: int = 0
) -> int:
    """The project goes on from its folders, and lacks no write. Return the number of steps."""
    new, later = _die(world, *CLAIMS, takes_name=takes_name)
    steps = trials.plan_accident(world, accident, at)
    _replace(world, new, ATTEMPTS_MAX if accident else 1)
    began = world.wall(new.machine)
    world.net.run(PASS_S)
    expect(later <= world.content(), "it lacks the last writes")
    expect(not world.problems(new.machine), f"it reports {world.problems(new.machine)}")
    for replica in new.machine.agent.snapshot.list(VolumeReplica):
        expect(replica.status.copy.time.timestamp() > began, "its replica is not renewed")
    world.calm()
    return len(steps)


def from_the_replica(
    world: StoresWorld, takes_name: bool, accident: Callable | None = None, at: int = 0
) -> int:
    new, _ = _die(world, takes_name=takes_name)
    steps = trials.plan_accident(world, accident, at)
    _replace(world, new, ATTEMPTS_MAX if accident else 1)
    expect(world.saved <= world.content(), "it lacks writes that the replica had")
    world.calm()
    return len(steps)


def after_a_failover(world: StoresWorld, takes_name: bool) -> None:
    """The folders on the disk are then stale, and are kept beside the project's newer data."""
    new, later = _die(world, *CLAIMS, takes_name=takes_name)
    world.fail_over(world.home, world.spare)
    newest = world.write_more()
    _replace(world, new)
    expect(newest <= world.content(), "it lacks what was written after the failover")
    kept = {n for claim in CLAIMS for n in drive.read(f"{new.folder(claim)}.before-edgek")}
    expect(later <= kept, "the writes that the failover has lost are gone")
    world.calm()


def from_the_backup(world: StoresWorld, takes_name: bool) -> None:
    """The project must not start on the empty folders that somebody has made."""
    _stop_replicas(world, *CLAIMS)
    new, later = _die(world, takes_name=takes_name)
    for claim in CLAIMS:
        os.makedirs(new.folder(claim))
    _replace(world, new)
    world.expect_backup(later)
    world.calm()


def disk_and_backup(world: StoresWorld, takes_name: bool) -> None:
    _stop_replicas(world, *CLAIMS)
    new, _ = _die(world, DATABASE, takes_name=takes_name)
    kept = drive.read(new.folder(DATABASE))
    _expect_two_moments(world, new)
    expect(kept <= drive.read(new.folder(DATABASE)), "the backup has replaced the disk's files")
    world.calm()


def replica_and_backup(world: StoresWorld, takes_name: bool) -> None:
    _stop_replicas(world, UPLOADS)
    new, _ = _die(world, takes_name=takes_name)
    _expect_two_moments(world, new)
    _stop_replicas(world, DATABASE)  # A project with only some replicas is Unsettled.
    world.calm()


def _expect_two_moments(world: StoresWorld, new: NewHost) -> None:
    world.data.write = partial(Data.write, world.data)  # It does not check for one instant.
    world.data.mounted = partial(Data.mounted, world.data)
    expect("of different moments" in _replace(world, new), "the plan does not warn")
    expect(world.saved <= world.content(), "it lacks writes that the backup has")


def failover_meanwhile(world: StoresWorld) -> None:
    """One person hands the folders over while another, cut off, fails over. The failover wins, and
    what was written on the new host meanwhile is reported."""
    new, _ = _die(world, *CLAIMS, takes_name=False)
    with Patched([(Succession, "take_over", _interrupt)]):
        new.add()
    world.net.run(SEEN_S)
    agent, old = new.machine.agent, world.home.name
    others = [machine.place for machine in world.staying if machine is not new.machine]
    world.net.cut([new.machine.place], others, both=True)
    names = [volume["name"] for volume in replacement.inventory(old, agent.snapshot)["volumes"]]
    writes = replacement.hand_over_data(old, new.name, names, names, agent.snapshot)
    agent.commit(*writes, who="person")
    world.net.run(SEEN_S)
    world.fail_over(world.home, world.spare)
    world.net.run(SEEN_S)
    world.write()
    world.calm()
    expect(world.running() == [FIRST] and bool(world.spare.containers), "it does not run on")


def _interrupt(*_: object) -> None:
    raise Failure("interrupted")
