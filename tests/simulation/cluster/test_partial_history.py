"""Hosts that have the same part of a backlog do not take it for the present.

One host makes an edit and a deletion while the others are off, and undoes both. It dies when they
have received the first half.
"""

from collections.abc import Iterator

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Delete
from edgek.errors import Conflict
from edgek.server.partial_history import check_removal
from tests.simulation.cluster.agent import Machine
from tests.simulation.cluster.backlogs import (
    BYTES_PER_S,
    create,
    create_pod,
    delete_pod,
    has_pod,
    has_received,
    until,
    whole_logs,
    write_much,
)
from tests.simulation.cluster.world import ClusterWorld
from tests.simulation.seeds import seeds

LONG_S = 120.0  # Every host has given up on a dead one by then.


@pytest.fixture(autouse=True)
def _whole_logs() -> Iterator[None]:
    with whole_logs():
        yield


class BackloggedCluster:
    """The `source` has the whole backlog, and the `others` are off."""

    def __init__(self, seed: int, size: int = 3) -> None:
        world = self.world = ClusterWorld(seed, size)
        self.source, *self.others = world.rng.sample(world.staying, size)
        writer = self.source.agent
        self.before = {create_pod(writer, f"old-{m.name}", m.name) for m in self.others}
        until(world, lambda: self.running() == self.before)
        for machine in self.others:
            world.stop(machine, power=False)
            machine.bytes_per_s = BYTES_PER_S
        for machine in self.others:
            delete_pod(writer, f"old-{machine.name}")
            create_pod(writer, f"undone-{machine.name}", machine.name)
        write_much(writer, "between", 90)
        for machine in self.others:
            delete_pod(writer, f"undone-{machine.name}")
        self.after = {create_pod(writer, f"old-{m.name}", m.name) for m in self.others}

    def running(self) -> set[str]:
        return {uid for machine in self.others for uid in machine.containers}

    def interrupt(self, *returning: Machine) -> None:
        """Start those hosts, and cut the source's power when they have the first half."""
        for machine in returning:
            self.world.start(machine)
        last = f"undone-{self.others[-1].name}"
        until(self.world, lambda: all(has_pod(machine, last) for machine in returning))
        self.world.stop(self.source, power=True)

    def check_waiting(self) -> None:
        self.world.net.run(LONG_S)
        ran = {uid for machine in self.others for uid in machine.ran}
        assert ran == self.before, "they run what was undone"
        for machine in self.others:
            assert machine.agent.cache.presence.behind is Behind.INTERRUPTED


def test_hosts_with_half_a_backlog_wait_for_the_rest():
    """Some of four hosts get their half only from the others, and any of them may restart."""
    for seed in seeds(4):
        site = BackloggedCluster(seed, size=3 + seed % 2)
        world, (first, second, *late) = site.world, site.others
        site.interrupt(first, second)
        for machine in late:
            world.start(machine)
        site.check_waiting()
        assert site.running() == site.before, "they carry out a deletion that was undone"
        for machine in world.rng.sample(site.others, world.rng.randint(1, len(site.others))):
            world.stop(machine, power=world.rng.random() < 0.5)
            world.start(machine)
        site.check_waiting()

        world.start(site.source)
        until(world, lambda site=site: site.running() == site.after)
        assert {uid for m in site.others for uid in m.ran} == site.before | site.after


def test_removing_the_dead_host_ends_the_wait_on_all_hosts():
    site = BackloggedCluster(0)
    world, (first, second) = site.world, site.others
    mounts = [{"name": "data", "mountPath": "/data"}]
    spec = {
        "nodeName": second.name,
        "containers": [{"name": "c", "image": "img:1", "volumeMounts": mounts}],
        "volumes": [{"name": "data", "hostPath": {"path": "/srv/data"}}],
    }
    site.interrupt(first, second)
    site.check_waiting()
    writer = create(first.agent, "Pod", "writer", spec=spec)
    world.net.run(5.0)

    with pytest.raises(Conflict) as refusal:
        check_removal(site.source.name, first.name, first.agent.snapshot)
    assert "`edgek delete pod/writer --no-wait`" in refusal.value.hint
    check_removal(second.name, first.name, first.agent.snapshot)
    delete_pod(first.agent, "writer")
    world.net.run(5.0)
    check_removal(site.source.name, first.name, first.agent.snapshot)
    world.remove(site.source, first.agent)

    wanted = {create_pod(first.agent, f"wanted-{m.name}", m.name) for m in site.others}
    until(world, lambda: wanted <= site.running())
    assert writer not in second.ran


def test_a_deletion_is_not_stored_without_the_rest_of_its_backlog():
    world = ClusterWorld(0, 2)
    other, away = world.staying
    key = ObjectKey("ConfigMap", "default", "settings")
    create(other.agent, key.kind, key.name)
    until(world, lambda: away.agent.store.get(key))
    world.stop(away, power=False)
    other.agent.commit(Delete(key), who="person")
    write_much(other.agent, "routine", 90, other.agent.snapshot.find(ObjectKey("Node", "", "n1")))
    create(other.agent, key.kind, key.name)
    away.bytes_per_s = BYTES_PER_S
    world.start(away)
    until(world, lambda: has_received(away))
    world.net.run(20.0)
    world.stop(other, power=True)
    world.net.run(LONG_S)
    assert away.agent.cache.presence.behind is None
    assert away.agent.store.get(key)
