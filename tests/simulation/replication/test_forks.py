"""Disks that are put back to an older copy while the network is cut: one log has two continuations,
and other hosts have taken some of each. All stores must become equal all the same."""

from __future__ import annotations

import copy

import pytest

from edgek.cluster.replication.snapshots import REPEAT_KEYS
from edgek.cluster.store import core, history
from edgek.cluster.store.api import Create, Delete, Scale
from tests.fakes.store import MemoryTxn
from tests.simulation.replication.clients import Clients, converge, deployment, living
from tests.simulation.replication.replicas import ReplicationWorld, StoreHost
from tests.simulation.seeds import seeds

KEPT = 16  # entries of a log: a few seconds of absence end in a snapshot
OLDER, NEWER = 5, 7  # replicas, in the continuation that was forgotten and in the other
MENDED_S = 70.0  # a snapshot may stall once, and a stream with it


@pytest.fixture
def short_logs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(core, "COMPACT_EVERY", KEPT)
    monkeypatch.setattr(history, "REPLICATION_LOG_KEPT", KEPT)
    monkeypatch.setattr(history, "FOREIGN_LOG_KEPT_MIN", KEPT)


@pytest.fixture(params=["short logs", "whole logs"])
def logs(request: pytest.FixtureRequest) -> None:
    if request.param == "short logs":
        request.getfixturevalue("short_logs")


def put_back(world: ReplicationWorld, host: StoreHost, disk: MemoryTxn | None) -> None:
    world.crash(host)
    world.restart(host, disk)


def work(clients: Clients, acts_max: int) -> None:
    for _ in range(clients.rng.randrange(acts_max)):
        clients.act()
        clients.world.run(clients.rng.expovariate(10))


def fork(seed: int) -> ReplicationWorld:
    """One host goes back, a second with it, and the two work on by themselves."""
    world = ReplicationWorld(seed, [f"n{i}" for i in range(3 + seed % 3)])
    rng, clients = world.rng, Clients(world, deletes=True)
    writer, witness = rng.sample(list(world.hosts.values()), 2)
    for name in ("deleted-before", "deleted-meanwhile", "contested"):
        writer.commit(Create(deployment(name), {"spec": {}}))
    work(clients, 60)
    older = copy.deepcopy(witness.store.disk)
    work(clients, 10)
    old = copy.deepcopy(writer.store.disk)
    work(clients, 20)
    writer.commit(Scale(deployment("contested"), OLDER))
    writer.commit(Create(deployment("forgotten"), {"spec": {}}))
    writer.commit(Delete(deployment("deleted-before")))
    world.run(2)  # everybody has these
    work(clients, rng.choice((20, 300)))
    world.partition([writer, witness])
    put_back(world, writer, old)
    put_back(world, witness, rng.choice((older, None)))
    work(clients, 20)
    writer.commit(Scale(deployment("contested"), NEWER))
    writer.commit(Create(deployment("meanwhile"), {"spec": {}}))
    writer.commit(Delete(deployment("deleted-meanwhile")))
    work(clients, rng.choice((20, 300)))
    world.heal()
    work(clients, 20)
    return world


def storm(seed: int) -> ReplicationWorld:
    """Anybody goes back, at any time, also while an earlier fork is being mended."""
    world = ReplicationWorld(seed, [f"n{i}" for i in range(3 + seed % 3)])
    rng, clients, hosts = world.rng, Clients(world, deletes=True), list(world.hosts.values())
    copies: dict[str, MemoryTxn] = {}
    for _ in range(30):
        work(clients, rng.choice((3, 30)))
        host, roll = rng.choice(hosts), rng.random()
        if roll < 0.35:
            copies[host.name] = copy.deepcopy(host.store.disk)
        elif roll < 0.65:
            put_back(world, host, copies.pop(host.name, host.store.disk))
        elif roll < 0.85:
            world.partition(rng.sample(hosts, rng.randrange(1, len(hosts))))
        else:
            world.heal()
    world.heal()
    return world


@pytest.mark.parametrize("seed", seeds(20))
def test_all_end_with_what_either_continuation_had(logs, seed):
    world = fork(seed)
    converge(world, MENDED_S)
    for names in living(world):
        assert names >= {"forgotten", "meanwhile"}
        assert not names & {"deleted-before", "deleted-meanwhile"}


@pytest.mark.parametrize("seed", seeds(20))
def test_of_what_both_continuations_wrote_the_later_stands(seed):
    world = fork(seed)
    converge(world, MENDED_S)
    assert world.hosts["n0"].store.get(deployment("contested"))["spec"]["replicas"] == NEWER


@pytest.mark.parametrize("seed", seeds(10))
def test_all_become_equal_whoever_goes_back_when(logs, seed):
    converge(storm(seed), MENDED_S)


def test_more_strays_than_one_write_holds_reach_everybody(short_logs):
    """Their writer never returns to say them again, and nobody's hashes reach back to the fork."""
    world = ReplicationWorld(2, ["writer", "witness", "third"])
    writer, witness, third = world.hosts.values()
    writer.commit(Create(deployment("first"), {"spec": {}}))
    old = copy.deepcopy(writer.store.disk)
    names = {f"stray{n}" for n in range(2 * REPEAT_KEYS + 1)}
    for n in range(len(names) + 3 * KEPT):
        writer.commit(Scale(deployment("first"), n))
        world.run(0.05)
    world.partition([third])
    put_back(world, writer, old)
    put_back(world, witness, None)
    writer.commit(*(Create(deployment(name), {"spec": {}}) for name in sorted(names)))
    world.run(5)
    world.crash(writer)
    world.cut.clear()
    world.run(MENDED_S)
    assert living(world)[1:] == [{"first", *names}] * 2


def test_a_snapshot_where_no_log_was_forked_repeats_nothing(short_logs):
    """Else every host would write anew what its side did in a long partition."""
    world = ReplicationWorld(1, ["a", "b", "c", "d"])
    clients, hosts = Clients(world, deletes=False), list(world.hosts.values())
    work(clients, 100)
    world.partition(hosts[:2])
    for _ in range(500):
        clients.act()
        world.run(0.1)
    before = [h.store.replica.position(h.store.replica.origin).seq for h in hosts]
    world.heal()
    converge(world)
    assert [h.store.replica.position(h.store.replica.origin).seq for h in hosts] == before
