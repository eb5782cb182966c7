"""A disk that takes nothing any more, in a simulated cluster: its pods run elsewhere, and it takes
part again when there is room."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.replication.foreign import ShowStatus
from edgek.cluster.store.api import PutEvent, PutStatus, Scale
from edgek.controllers.runtime.sharding import unable
from edgek.errors import StoreUnavailable
from edgek.host.facts.health import DISK, STORE
from tests.simulation.cluster.rest import at_rest
from tests.simulation.cluster.world import ClusterWorld

MOVED_S = 120.0
REPLICAS = 4
KEY = ObjectKey("Deployment", "default", "web")


def is_volatile(write):
    return isinstance(write, PutEvent | ShowStatus) or (
        isinstance(write, PutStatus) and not write.durable
    )


def fill(agent):
    """As the store and the disk's watch tell it; returns what makes room again."""
    commit = agent.store.commit_now

    def refuse(writes):
        if all(map(is_volatile, writes)):
            return commit(writes)
        raise StoreUnavailable("commit: the disk refuses writes: No space left on device")

    def empty():
        agent.store.commit_now = commit
        for part in (DISK, STORE):
            agent.board.report(part, ok=True)
        agent.wake()

    agent.store.commit_now = refuse
    for part in (DISK, STORE):
        agent.board.report(part, ok=False, reason="DiskIsFull", message="no space is left")
    agent.wake()
    return empty


def running(world, *, on):
    return [b for m in world.machines.values() if (m.name == on.name)
            for b in m.containers.values() if b.ready]  # fmt: skip


@pytest.mark.parametrize("seed", range(4))
def test_the_others_take_the_pods_of_a_full_host_and_it_comes_back(seed):
    world = ClusterWorld(seed, 3)
    world.net.weather = world.fair
    first = world.agents[0]
    world.people._deploy(first, "web")
    first.commit(Scale(KEY, REPLICAS), who="person")
    assert world._within(600, lambda: not at_rest(world)), at_rest(world)
    full = next(a for a in world.agents if running(world, on=a))
    others = [a for a in world.agents if a is not full]
    empty = fill(full)

    def moved():
        return (
            not running(world, on=full)
            and sum(len(running(world, on=a)) for a in others) == REPLICAS
        )

    assert world._within(MOVED_S, moved), list(world.log)
    for agent in others:
        assert unable(agent.snapshot) == {full.name}
        assert full.name not in agent.ownership.members, "who cannot write decides nothing"
    others[0].commit(Scale(KEY, REPLICAS + 1), who="person")
    assert world._within(MOVED_S, lambda: sum(len(running(world, on=a)) for a in others) == 5)
    kept = {b.uid for a in others for b in running(world, on=a)}
    empty()
    assert world._within(600, lambda: not at_rest(world)), at_rest(world)
    world.calm()
    assert {b.uid for a in others for b in running(world, on=a)} == kept, "nobody moves back"
    for agent in world.agents:
        assert agent.snapshot.get(Deployment, "default", "web").status.ready_replicas == 5
        assert not [p for p in agent.snapshot.list(Pod) if podstate.is_evicted(p)]


def test_a_full_host_without_others_keeps_its_pods():
    world = ClusterWorld(1, 1)
    (only,) = world.agents
    world.people._deploy(only, "web")
    assert world._within(600, lambda: not at_rest(world)), at_rest(world)
    before = {b.uid for b in running(world, on=only)}
    empty = fill(only)
    world.net.run(MOVED_S)
    assert {b.uid for b in running(world, on=only)} == before
    empty()
    assert world._within(600, lambda: not at_rest(world)), at_rest(world)
