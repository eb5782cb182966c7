"""A removed host still runs and keeps calling the addresses that it knows."""

from collections.abc import Iterator

import pytest

from edgek.agent.peers.directory import Directory
from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.topology import FULL_MESH_MAX, neighbours
from edgek.cluster.store.api import Create
from edgek.controllers.lifecycle.podgc import LEFTOVER_S
from tests.simulation.cluster.agent import Agent, Machine
from tests.simulation.cluster.backlogs import (
    BYTES_PER_S,
    create,
    create_pod,
    has_pod,
    until,
    whole_logs,
    write_much,
)
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds


@pytest.fixture(autouse=True)
def _whole_logs() -> Iterator[None]:
    with whole_logs():
        yield


def has_map(machine: Machine, name: str) -> bool:
    return machine.agent.store.get(ObjectKey("ConfigMap", "default", name)) is not None


def node_of(agent: Agent, name: str) -> Node | None:
    return agent.snapshot.get(Node, "", name)


def joins_beside_a_removed_host(seed: int) -> None:
    """The newcomer has an address that the removed host knows, and replays the removal late."""
    world = ClusterWorld(seed, 2)
    member, removed = world.staying
    write_much(member.agent, "history", 40)
    world.net.cut([member.place], [removed.place])
    member.agent.remove(removed.name)
    removed.restored = True  # Like such a host, it does not know that its addresses are gone.
    world.net.run(30.0)
    world.heal_links()
    create(member.agent, "ConfigMap", "private")
    create(removed.agent, "ConfigMap", "stale")
    world.admit(member.agent)
    new = world.staying[-1]
    new.bytes_per_s = BYTES_PER_S
    world.stop(removed, power=False)
    removed.seeds += (new.place,)
    world.start(removed)
    until(world, lambda: removed.name in new.agent.view.live)
    assert new.agent.cache.is_joining()
    until(world, lambda: not new.agent.cache.is_joining())
    world.net.run(30.0)
    assert has_map(new, "private")
    assert not any(has_map(m, "stale") for m in (member, new)), "a removed host exchanges data"
    assert not has_map(removed, "private"), "a removed host exchanges data"


def test_a_joining_host_exchanges_nothing_with_a_removed_one():
    for seed in seeds(2):
        joins_beside_a_removed_host(seed)


def test_the_trial_notices_a_joining_host_that_trusts_everybody(monkeypatch):
    monkeypatch.setattr(Directory, "must_wait", lambda *_: False)
    monkeypatch.setattr(Directory, "dialable", lambda _, peers: list(peers))
    with pytest.raises(AssertionError, match="a removed host exchanges data"):
        joins_beside_a_removed_host(0)


def test_a_joining_host_catches_up_although_all_its_neighbours_joined_later():
    world = ClusterWorld(0, 1)
    (first,) = world.agents
    world.admit(first)
    slow = world.staying[-1]
    slow.walled = True

    def is_beside_its_issuer() -> bool:
        return first.node_id in neighbours(slow.agent.node_id, (a.node_id for a in world.agents))

    while is_beside_its_issuer():
        assert len(world.agents) < 2 * FULL_MESH_MAX
        issuers = [agent for agent in world.agents if agent.machine is not slow]
        until(world, lambda: not any(a.cache.is_joining() for a in world.agents[2:]))
        world.admit(issuers[len(issuers) // 2])
    until(world, lambda: len(slow.agent.view.others()) == len(world.agents) - 1)
    assert slow.agent.cache.is_joining()
    slow.walled = False
    assert world._within(60.0, lambda: not slow.agent.cache.is_joining())
    assert world._within(60.0, lambda: len(slow.agent.links.open) > 1)


def test_a_node_that_a_removed_host_registered_again_goes_with_its_pods():
    """A member that was cut off, or that runs an older edgek, has passed the Node on."""
    world = ClusterWorld(0, 3)
    member, other, removed = world.staying
    world.remove(removed, member.agent)
    until(world, lambda: not any(node_of(a, removed.name) for a in world.agents))
    world.net.run(2 * LEFTOVER_S)
    meta = {"name": removed.name, "finalizers": ["edgek.dev/pods"]}
    doc = {"apiVersion": "v1", "kind": "Node", "metadata": meta}
    other.agent.commit(Create(ObjectKey("Node", "", removed.name), doc), who="removed host")
    create_pod(other.agent, "left", removed.name)
    world.net.run(LEFTOVER_S + 15.0)
    assert not any(node_of(a, removed.name) or has_pod(a.machine, "left") for a in world.agents)


def test_a_node_that_arrives_before_the_member_of_a_new_host_stays():
    world = ClusterWorld(0, 2)
    member, removed = world.staying
    world.remove(removed, member.agent)
    until(world, lambda: not node_of(member.agent, removed.name))
    doc = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": removed.name}}
    (made,) = member.agent.commit(Create(ObjectKey("Node", "", removed.name), doc), who="new host")
    world.net.run(LEFTOVER_S / 2)
    world.start(world.replace(removed, member.agent))
    world.net.run(2 * LEFTOVER_S)
    assert node_of(member.agent, removed.name).metadata.uid == made.doc["metadata"]["uid"]
