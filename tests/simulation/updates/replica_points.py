"""The project of `failovers.py`, with an accident in a pass of its replicas. Its host then dies,
and the failover must find one instant. The checks of that module apply.
"""

from __future__ import annotations

from collections.abc import Callable
from unittest import mock

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.controllers.settled import SETTLED, UNSETTLED, Verdict
from edgek.controllers.storage import losses, replica_points
from edgek.errors import Unavailable
from edgek.projects.updates.points import replica_holds
from edgek.status.behaviours import registry as behaviours
from edgek.storage.layout import on_disk
from edgek.storage.replicas.passes import Batch
from edgek.storage.replicas.sender import Sender
from tests.simulation.cluster import manifests
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.storage import drive, terminal
from tests.simulation.storage.trials import PASS_S
from tests.simulation.updates import trials
from tests.simulation.updates.failovers import PROJECT, SECOND, FailoverWorld
from tests.simulation.updates.world import APP, CLAIMS, FIRST


def full_disk(world: FailoverWorld, _: Machine) -> None:
    world.operators.keepers.fill(world.spare, 0)


def during_a_pass(world: FailoverWorld, accident: Callable | None = None, at: int = 0) -> int:
    """Return the number of steps of the pass."""
    struck = []

    def strike(world: FailoverWorld, machine: Machine) -> None:
        accident(world, machine)
        struck.append(machine)

    before = _point(world)
    steps = trials.plan_accident(world, accident and strike, at)
    world.net.run(PASS_S, until=lambda: bool(struck) or _point(world) != before)
    world.on_step = None
    world.net.run(1.0)
    _go_on_from_the_replicas(world)
    return len(steps)


def half_a_switch(world: FailoverWorld) -> None:
    """Both hosts lose power when only one of the copies has been switched."""

    def switch_one(path: str, points: dict[str, str]) -> None:
        on_disk.switch_copies(path, dict([min(points.items())]))
        for machine in world.staying:
            world.net.after(0.0, lambda machine=machine: world.stop(machine, power=True))

    with mock.patch.dict(on_disk.VERBS, switch_copies=switch_one):
        world.await_(lambda: world.spare.agent is None, "no pass is made")
    world.start(world.spare)
    _go_on_from_the_replicas(world)


def shutdown(world: FailoverWorld) -> None:
    """The last pass takes both claims, so nothing is lost."""
    before = _point(world)
    world.shut_down(world.home, 3600.0)
    world.await_(lambda: world.home.agent is None, "it does not shut down")
    expect(_point(world) != before, "there is no last pass")
    written = drive.read(world.home.drive.real(f"{drive.FOLDERS}/{CLAIMS[0]}"))
    _go_on_from_the_replicas(world)
    (box,) = world.spare.containers.values()
    found = set().union(*(drive.read(world.spare.drive.real(m.path)) for m in box.mounts))
    expect(written <= found, "the last pass lacks writes")


def shutdown_on_probation(world: FailoverWorld) -> None:
    """The copies stay those from before the update, and the later writes are reported."""
    _begin_long_probation(world)
    _shut_down_without_a_pass(world)
    _expect_reported_losses(world)


def shutdown_with_a_busy_claim(world: FailoverWorld) -> None:
    """The other claim does not pass alone, and the later writes to both are reported."""

    def is_busy(_: Sender, batch: Batch) -> bool:
        return any(volume.claim_key().name == CLAIMS[0] for volume in batch.volumes)

    with mock.patch.object(Sender, "_is_busy", is_busy):
        _shut_down_without_a_pass(world)
    _expect_reported_losses(world)


def _shut_down_without_a_pass(world: FailoverWorld) -> None:
    before = _point(world)
    world.write()
    world.shut_down(world.home, 3600.0)
    world.await_(lambda: world.home.agent is None, "it does not shut down")
    expect(_point(world) == before, "a last pass has replaced the point")


def _expect_reported_losses(world: FailoverWorld) -> None:
    _go_on_from_the_replicas(world)
    for claim in world.spare.agent.snapshot.list(PersistentVolumeClaim):
        expect(bool(losses.of(claim)), f"{claim.key.name} reports no loss")


def failing_claim(world: FailoverWorld) -> None:
    """The other claim's copy stays and says why. Its remedy lets it go on alone."""
    sound, failing = CLAIMS
    copies = world.home.agent.volumes.storage.volumes.get().copies
    send = copies.send

    async def send_or_fail(volume, *arguments, **options):
        if volume.claim_key().name == failing:
            raise Unavailable("a file cannot be read")
        return await send(volume, *arguments, **options)

    with mock.patch.object(copies, "send", send_or_fail):
        world.net.run(SEEN_S)
        before = _point(world)
        world.net.run(PASS_S)
        expect(_point(world) == before, "a part of the point was renewed")
        verdict = _verdict(world, sound)
        is_named = f"the claim {failing}: the last pass failed" in verdict.reason
        expect(verdict.state == UNSETTLED and is_named, f"the verdict is {verdict}")
        terminal.run(world.home.agent, verdict.remedy.rpartition(": ")[2])
        world.net.run(PASS_S)
    expect(_verdict(world, sound).state == SETTLED, "the remedy does not help")
    point = replica_points.best(PROJECT, world.spare.agent.snapshot)
    expect(point.lacks == (failing,) and _point(world) != before, f"the point is {point}")


def _begin_long_probation(world: FailoverWorld) -> None:
    slow = {"probation": "2h", "deadline": "3h", "data": "Restore"}
    policy = manifests.policy(APP, together=True, rollback=slow)
    policy["metadata"]["name"] = "a-slow"
    world.operators.apply(world.home.agent, policy)
    last = _point(world)
    world.await_(lambda: _point(world) != last, "no pass is made")
    world.net.run(1.0)  # A pass without a change shows only by its time, in whole seconds.
    last = _point(world)
    world.apply(world.home.agent, SECOND)
    world.await_running(SECOND)
    expect(_point(world) != last, "no pass precedes the update")


def long_probation(world: FailoverWorld) -> None:
    """A pass precedes the update, and none follows until a person accepts it."""
    _begin_long_probation(world)
    kept = _point(world)
    world.net.run(replica_holds.PATIENCE_S)
    expect(_verdict(world, CLAIMS[0]).state == SETTLED, "it is stale too soon")
    world.net.run(5 * 60.0)
    verdict = _verdict(world, CLAIMS[0])
    expect(verdict.state == UNSETTLED and _point(world) == kept, f"the verdict is {verdict}")
    terminal.run(world.home.agent, verdict.remedy.rpartition(": ")[2])
    world.net.run(SEEN_S)
    expect(_point(world) != kept, "no pass follows the update")
    expect(_verdict(world, CLAIMS[0]).state == SETTLED, "the remedy does not help")


def _point(world: FailoverWorld) -> set[tuple[str, object]]:
    """Return the points and times of the last passes, as a running host knows them."""
    replicas = world.agents[0].snapshot.list(VolumeReplica) if world.agents else ()
    return {(replica.status.copy.point, replica.status.copy.time) for replica in replicas}


def _verdict(world: FailoverWorld, name: str) -> Verdict:
    agent = world.home.agent
    replica = agent.snapshot.get(VolumeReplica, PROJECT, name)
    return behaviours.settled(replica, agent.snapshot, agent.wall())


def _go_on_from_the_replicas(world: FailoverWorld) -> None:
    """Let the project's host stay off, so that no later pass mends anything, and fail over."""
    start = world.start

    def start_others(machine: Machine) -> None:
        if machine is not world.home:
            start(machine)

    with mock.patch.object(world, "start", start_others):
        if world.home.agent is None:  # Its containers may have outlived the agent.
            start(world.home)
        world.stop(world.home, power=True)
        world.spare.drive.free = drive.FREE_BYTES
        world.net.run(trials.AWAY_S[-1] + SEEN_S)
        world.fail_over(world.home, world.spare)
        world.await_running(FIRST, world.spare)
        world.write()
