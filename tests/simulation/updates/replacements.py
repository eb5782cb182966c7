"""A new host is handed what a dead one has left. The checks are those of `failovers.py`.

The command's steps over SSH are left out: a trial moves the disk, and commits what the route does.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.projects import replacement
from tests.simulation.cluster_agent import Machine
from tests.simulation.cluster_stateful_trials import SEEN_S, expect
from tests.simulation.storage import drive
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import trials
from tests.simulation.updates.failovers import FailoverWorld
from tests.simulation.updates.world import FIRST


def _join_with_the_disk(world: FailoverWorld) -> Machine:
    """Remove the dead host, and let one join under another name that has its folders."""
    spare = world.spare.agent
    world.remove(world.home, spare)
    world.net.run(SEEN_S)
    world.admit(spare)
    new = world.staying[-1]
    shutil.move(world.home.drive.real(drive.FOLDERS), new.drive.real(drive.FOLDERS))
    world.await_(lambda: bool(spare.snapshot.get(Node, "", new.name)), "it does not join")
    world.net.run(SEEN_S)
    return new


def _hand_over(world: FailoverWorld, on: Machine, new: Machine) -> None:
    agent, old = on.agent, world.home.name
    agent.pump()
    names = [volume["name"] for volume in replacement.left_by(old, agent.snapshot)["volumes"]]
    if writes := list(replacement.hand_over_data(old, new.name, names, names, agent.snapshot)):
        agent.commit(*writes, who="person")


def _forget(world: FailoverWorld) -> None:
    agent, old = world.spare.agent, world.home.name
    agent.pump()
    if writes := list(replacement.forget_left_volumes(old, agent.snapshot)):
        agent.commit(*writes, who="person")
    world.net.run(SEEN_S)
    left = list(agent.snapshot.indexed(PersistentVolume, "node", old))
    expect(not left, f"the removed host still has {left}")


def surviving_disk(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """The project goes on from its folders, and lacks no write. Return the number of steps."""
    world.kill(world.home)
    new = _join_with_the_disk(world)
    steps = trials.plan_accident(world, accident, at)
    _hand_over(world, world.spare, new)
    world.net.run(trials.AWAY_S[-1] + SEEN_S)
    world.on_step = None
    world.await_(lambda: world.spare.agent is not None, "the spare does not return")
    _hand_over(world, world.spare, new)  # The person runs the command again.
    world.await_running(FIRST, new)
    began = world.wall(new)
    world.net.run(PASS_S)
    expect(not world.problems(new), f"it reports {world.problems(new)}")
    for replica in new.agent.snapshot.list(VolumeReplica):
        expect(replica.status.copy.time.timestamp() > began, "its replica is not renewed")
    world.calm()
    return len(steps)


def after_a_failover(world: FailoverWorld) -> None:
    """The folders on the disk are then stale, and the project stays with its newer data."""
    world.kill(world.home)
    world.fail_over(world.home, world.spare)
    world.write()
    new = _join_with_the_disk(world)
    left = replacement.left_by(world.home.name, world.spare.agent.snapshot)
    expect(bool(left["projects"]), "the project would get no home on the new host")
    _hand_over(world, world.spare, new)
    _forget(world)
    world.await_running(FIRST, world.spare)
    world.calm()


def failover_meanwhile(world: FailoverWorld) -> None:
    """One person hands the folders over while another, cut off, fails over. The failover wins, and
    what was written on the new host meanwhile is reported."""
    world.kill(world.home)
    new = _join_with_the_disk(world)
    world.net.cut([new.place], [m.place for m in world.staying if m is not new], both=True)
    _hand_over(world, new, new)
    world.net.run(SEEN_S)
    world.fail_over(world.home, world.spare)
    world.net.run(SEEN_S)
    world.write()
    world.calm()
    expect(world.running() == [FIRST] and bool(world.spare.containers), "it does not run on")
