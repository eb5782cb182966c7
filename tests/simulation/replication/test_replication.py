"""Stores that replicate under faults: nothing acknowledged is lost, all become equal."""

from __future__ import annotations

import copy

import pytest

from edgek.cluster.store.api import Create, Delete, PutStatus, Replace, Scale
from tests.simulation.replication.clients import Clients, converge, deployment, living
from tests.simulation.replication.replicas import ReplicationWorld, StoreHost
from tests.simulation.seeds import seeds


def storm(seed: int, count: int, seconds: float, *, deletes: bool = True) -> ReplicationWorld:
    world = ReplicationWorld(seed, [f"n{i}" for i in range(count)])
    rng = world.rng
    clients = Clients(world, deletes=deletes)
    hosts = list(world.hosts.values())
    end = world.now + seconds
    while world.now < end:
        world.run(rng.expovariate(5))
        clients.act()
        roll = rng.random()
        if roll < 0.02:
            world.partition(rng.sample(hosts, rng.randrange(1, count)))
        elif roll < 0.04:
            world.cut.clear()
        elif roll < 0.07 and world.streams:
            world.disconnect(rng.choice(sorted(world.streams, key=sorted)))
        elif roll < 0.09:
            host = rng.choice(hosts)
            host.clock_s = rng.choice([0.0, 3600.0, -3600.0, 5 * 3600.0, -NOW_1970])
        elif roll < 0.10 and sum(h.up for h in hosts) > 1:
            host = rng.choice([h for h in hosts if h.up])
            world.crash(host)
            if rng.random() < 0.3 and count > 2:
                clients.lost_disk(host)
                world.restart(host, disk=None)
            else:
                world.at(rng.random() * 10, lambda host=host: _back(world, host))
    world.heal()
    converge(world)
    clients.check()
    return world


NOW_1970 = 1_790_000_000.0


def _back(world: ReplicationWorld, host: StoreHost) -> None:
    if not host.up:
        world.restart(host, disk=host.store.disk)


@pytest.mark.parametrize("seed", seeds(24))
def test_a_storm_ends_in_equality_and_nothing_is_lost(seed):
    try:
        storm(seed, 2 + seed % 4, 40.0)
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error


def test_a_mesh_of_five_gets_each_entry_about_once():
    world = ReplicationWorld(1, [f"n{i}" for i in range(5)])
    world.run(2)
    for n in range(300):
        host = world.rng.choice(list(world.hosts.values()))
        host.commit(Create(deployment(f"d{n}"), {"spec": {"n": n}}))
        world.run(0.05)
    converge(world)
    assert world.ratio() <= 1.2


@pytest.mark.long
def test_a_sparse_graph_of_twenty_gets_each_entry_about_once():
    world = ReplicationWorld(2, [f"n{i}" for i in range(20)])
    world.run(2)
    assert max(len(h.exchange.sessions) for h in world.hosts.values()) <= 6
    for n in range(300):
        host = world.rng.choice(list(world.hosts.values()))
        host.commit(Create(deployment(f"d{n}"), {"spec": {"n": n}}))
        world.run(0.1)
    converge(world)
    assert world.ratio() <= 1.5


def test_a_status_reaches_everybody_without_a_disk_and_survives_the_writers_restart():
    world = ReplicationWorld(3, [f"n{i}" for i in range(12)])
    world.run(2)
    hosts = list(world.hosts.values())
    hosts[0].commit(Create(deployment("d"), {"spec": {}}))
    world.run(5)
    commits = [h.store.statistics().commits_today for h in hosts]
    hosts[3].commit(PutStatus(deployment("d"), {"replicas": 7}))
    world.run(3)
    for host in hosts:
        doc = host.store.get(deployment("d"))
        assert doc is not None
        assert doc["status"] == {"replicas": 7}
    assert [h.store.statistics().commits_today for h in hosts] == commits
    world.crash(hosts[5])
    world.restart(hosts[5], hosts[5].store.disk)
    world.run(5)
    doc = hosts[5].store.get(deployment("d"))
    assert doc is not None
    assert doc["status"] == {"replicas": 7}


def test_a_status_does_not_go_back_when_its_writer_returns_from_a_power_cut():
    world, key = ReplicationWorld(3, ["a", "b", "c"]), deployment("d")
    world.run(2)
    writer = world.hosts["a"]
    writer.commit(Create(key, {"spec": {}}))
    writer.commit(PutStatus(key, {"replicas": 1}, durable=True))
    writer.commit(PutStatus(key, {"replicas": 7}))
    world.run(3)
    world.crash(writer)
    world.run(20)
    world.restart(writer, writer.store.disk)
    assert writer.store.get(key)["status"] == {"replicas": 1}
    world.run(5)
    assert [h.store.get(key)["status"] for h in world.hosts.values()] == [{"replicas": 7}] * 3


def test_a_restored_disk_opens_a_new_epoch_by_itself():
    world = ReplicationWorld(4, ["a", "b", "c"])
    world.run(1)
    a, b, _ = world.hosts.values()
    a.commit(Create(deployment("old"), {"spec": {}}))
    world.run(1)
    disk = copy.deepcopy(a.store.disk)
    a.commit(Create(deployment("known"), {"spec": {}}))
    world.run(1)
    world.crash(a)
    world.restart(a, disk)
    origin = a.store.replica.origin
    a.commit(Create(deployment("mine"), {"spec": {}}))
    converge(world)
    assert a.store.replica.origin != origin
    assert a.exchange.reopens == 1
    names = {d["metadata"]["name"] for d in b.store.list("Deployment").docs}
    assert names == {"old", "known", "mine"}


@pytest.mark.parametrize("alone", [1, 500])  # further than the copy that others have, too
def test_a_disk_from_before_all_that_others_keep_of_its_log_revives_nothing(monkeypatch, alone):
    """Their hashes do not reach back to where the two part."""
    from edgek.cluster.store import core, history

    monkeypatch.setattr(core, "COMPACT_EVERY", 64)
    monkeypatch.setattr(history, "REPLICATION_LOG_KEPT", 16)
    world = ReplicationWorld(8, ["a", "b", "c"])
    world.run(1)
    a, b, _ = world.hosts.values()
    for name in ("old", "gone", "edited"):
        a.commit(Create(deployment(name), {"spec": {"n": 1}}))
        world.run(1)
    disk = copy.deepcopy(a.store.disk)
    a.commit(Delete(deployment("gone")))
    a.commit(Replace(deployment("edited"), {"spec": {"n": 2}}))
    for n in range(400):
        a.commit(Replace(deployment("old"), {"spec": {"n": n}}))
        world.run(0.01)
    world.run(1)
    world.crash(a)
    world.restart(a, disk)
    world.cut = {frozenset((a.id, h.id)) for h in world.hosts.values() if h is not a}
    a.commit(Create(deployment("mine"), {"spec": {}}))
    for n in range(alone):
        a.commit(Replace(deployment("mine"), {"spec": {"n": n}}))
        world.run(0.01)
    world.run(1)
    world.crash(a)  # what it wrote in an earlier life counts as well
    world.restart(a, a.store.disk)
    world.cut.clear()
    converge(world)
    docs = {d["metadata"]["name"]: d for d in b.store.list("Deployment").docs}
    assert docs.keys() == {"old", "edited", "mine"}
    assert docs["edited"]["spec"]["n"] == 2
    assert not a.conflicts | b.conflicts


def test_two_clusters_never_merge():
    world = ReplicationWorld(5, ["a", "b"])
    a, b = world.hosts.values()
    b.exchange.cluster = "other"
    a.commit(Create(deployment("x"), {"spec": {}}))
    world.run(5)
    assert b.store.list("Deployment").docs == ()
    assert world.broken


def test_a_newcomer_of_a_compacted_cluster_gets_a_snapshot(monkeypatch):
    from edgek.cluster.store import history

    monkeypatch.setattr(history, "REPLICATION_LOG_KEPT", 16)
    monkeypatch.setattr(history, "FOREIGN_LOG_KEPT_MIN", 16)
    world = ReplicationWorld(6, ["a", "b", "c"])
    a, _, c = world.hosts.values()
    world.crash(c)
    for n in range(400):
        a.commit(Create(deployment(f"d{n}"), {"spec": {"n": n}}))
        world.run(0.01)
    a.commit(Delete(deployment("d7")))
    world.restart(c, None)
    converge(world)
    assert len(c.store.list("Deployment").docs) == 399
    # and a snapshot that breaks off starts over
    world.crash(c)
    world.restart(c, None)
    for _ in range(5):
        world.run(0.3)
        for pair in [p for p in world.streams if c.id in p]:
            world.disconnect(pair)
    converge(world)


def forget_soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stores keep few old entries and tombstones, and look for them often."""
    from edgek.cluster.store import core, history

    monkeypatch.setattr(core, "COMPACT_EVERY", 64)
    monkeypatch.setattr(history, "REPLICATION_LOG_KEPT", 16)
    monkeypatch.setattr(history, "FOREIGN_LOG_KEPT_MIN", 16)
    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 5)


def test_who_was_away_longer_than_tombstones_are_kept_reseeds(monkeypatch):
    forget_soon(monkeypatch)
    world = ReplicationWorld(7, ["a", "b", "c"])
    a, b, c = world.hosts.values()
    world.run(1)
    for name in ("gone", "edited", "stays"):
        a.commit(Create(deployment(name), {"spec": {}}))
    world.run(2)
    world.partition([c])
    world.run(25)
    c.commit(Scale(deployment("edited"), 9))
    a.commit(Delete(deployment("gone")), Delete(deployment("edited")))
    for n in range(300):
        a.commit(Create(deployment(f"d{n}"), {"spec": {}}))
        a.commit(Delete(deployment(f"d{n}")))
        world.run(0.01)
    assert a.store.replica.collected()
    world.cut = {frozenset((b.id, c.id))}  # b still keeps them
    world.run(10)
    world.heal()
    world.run(10)
    assert c.exchange.reseeds == 1
    names = {d["metadata"]["name"] for d in c.store.list("Deployment").docs}
    assert names == {"stays"}
    assert c.store.replica.parked() == [deployment("edited")]
    for host in world.hosts.values():
        assert {d["metadata"]["name"] for d in host.store.list("Deployment").docs} == names


def test_a_reseed_that_breaks_off_is_one_with_the_next_peer_as_well(monkeypatch):
    from edgek.cluster.store import history

    forget_soon(monkeypatch)
    monkeypatch.setattr(history, "TOMBSTONES_KEPT_MAX", 10)
    world = ReplicationWorld(9, ["a", "b", "c"])
    a, b, c = world.hosts.values()
    world.run(1)
    many = {f"stays{n}" for n in range(1000)}  # so that it takes a while
    for name in ("gone", *many):
        a.commit(Create(deployment(name), {"spec": {}}))
    world.run(5)
    world.partition([c])
    world.run(25)
    a.commit(Delete(deployment("gone")))
    for n in range(300):
        a.commit(Create(deployment(f"d{n}"), {"spec": {}}))
        a.commit(Delete(deployment(f"d{n}")))
        world.run(0.01)
    assert a.store.replica.collected()
    assert b.store.replica.collected()
    world.heal()
    while not (c.exchange.reseeding and all(s.ready for s in c.exchange.sessions.values())):
        world.run(0.01)
    assert len(c.exchange.sessions) == 2
    pair = frozenset((c.id, c.exchange.reseeding))
    world.cut.add(pair)
    world.disconnect(pair)
    world.run(60)
    assert {d["metadata"]["name"] for d in c.store.list("Deployment").docs} == many


def forgetful(monkeypatch: pytest.MonkeyPatch) -> ReplicationWorld:
    """`a` has forgotten that there was a Deployment x; `b` has not."""
    forget_soon(monkeypatch)
    world = ReplicationWorld(8, ["a", "b", "c"])
    a, b, c = world.hosts.values()
    world.run(1)
    for name in ["x", *(f"d{n}" for n in range(60))]:
        uid = a.commit(Create(deployment(name), {"spec": {}}))[0].doc["metadata"]["uid"]
        a.commit(Delete(deployment(name)))
        world.run(0.2)
        if name == "x":
            buried = uid
    assert not a.store.tombstoned(buried)
    assert b.store.tombstoned(buried)
    world.crash(c)
    return world


def test_a_newcomer_gives_no_number_again_of_which_the_tombstone_is_forgotten(monkeypatch):
    world = forgetful(monkeypatch)
    c = world.hosts["c"]
    world.restart(c, None)
    world.run(5)
    c.commit(Create(deployment("x"), {"spec": {}}))
    world.run(5)
    assert living(world) == [{"x"}] * 3


def test_what_a_wiped_host_makes_before_it_meets_anybody_lives_everywhere(monkeypatch):
    world = forgetful(monkeypatch)
    c = world.hosts["c"]
    world.partition([c])
    world.restart(c, None)
    world.run(60)
    c.commit(Create(deployment("x"), {"spec": {}}), Create(deployment("y"), {"spec": {}}))
    world.run(5)
    world.heal()
    world.run(10)
    assert living(world) == [{"x", "y"}] * 3  # the x of before stays dead: this is another


def test_an_edit_of_what_was_deleted_long_ago_is_kept_aside_nowhere(monkeypatch):
    forget_soon(monkeypatch)
    world = ReplicationWorld(9, ["a", "b", "c"])
    a, b, c = world.hosts.values()
    a.commit(Create(deployment("x"), {"spec": {}}))
    world.run(5)
    world.partition([c])
    a.commit(Delete(deployment("x")))
    c.commit(Scale(deployment("x"), 9))
    for n in range(60):
        a.commit(Create(deployment(f"d{n}"), {"spec": {}}))
        a.commit(Delete(deployment(f"d{n}")))
        world.run(1.5)
    assert a.store.replica.collected()
    assert not b.store.replica.collected()
    world.heal()
    world.run(20)
    assert living(world) == [set()] * 3
    assert [h.store.replica.parked() for h in world.hosts.values()] == [[]] * 3


def test_statuses_in_memory_are_shown_again_after_a_new_epoch():
    world = ReplicationWorld(10, ["a", "b", "c"])
    a, b, _ = world.hosts.values()
    world.run(1)
    a.commit(Create(deployment("d"), {"spec": {}}))
    world.run(1)
    disk = copy.deepcopy(a.store.disk)
    a.commit(Create(deployment("known"), {"spec": {}}))
    world.run(1)
    b.commit(PutStatus(deployment("d"), {"replicas": 7}))
    world.run(1)
    world.crash(a)
    world.restart(a, disk)
    world.run(10)
    assert a.exchange.reopens == 1
    doc = a.store.get(deployment("d"))
    assert doc is not None
    assert doc.get("status") == {"replicas": 7}
