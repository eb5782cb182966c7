"""Stores with equal logs compare their objects: what they report, and what a repair does."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Absorb, Forget, SnapshotItem
from edgek.cluster.replication.registers import Register, Tombstone, WriteStamp, encode
from edgek.cluster.replication.repairs import comparisons
from edgek.cluster.replication.repairs.comparisons import FIRST_S, RECHECK_S
from edgek.cluster.store import layout
from edgek.cluster.store.api import Create, Delete, PutEvent, PutStatus, Replace, Scale
from tests.simulation.replication.replicas import ReplicationWorld

REPORTED_S = FIRST_S + RECHECK_S + 10
STRAY = WriteStamp(1_790_000_000_000, 0, "f" * 16, 1, 1)  # a write that is in no log


def key(name):
    return ObjectKey("Deployment", "default", name)


@pytest.fixture
def world(monkeypatch):
    """Three equal stores, whose objects fill several pages."""
    monkeypatch.setattr(comparisons, "SNAPSHOT_ITEMS", 3)
    world = ReplicationWorld(1, "abc")
    world.hosts["a"].commit(*(Create(key(f"d{n}"), {"spec": {"n": n}}) for n in range(10)))
    world.run(2)
    return world


def reported(world):
    found = (h.exchange.comparisons.differences.values() for h in world.hosts.values())
    return {layout.decode_key(k).name for by_peer in found for keys in by_peer for k in keys}


def plant(host, name, state):
    host.commit(Absorb((SnapshotItem(layout.encode_key(key(name)), encode(state)),)))


def label(host, name, value):
    record = host.store.replica.record(key(name))
    plant(host, name, evolve(record, registers={f"labels/{value}": Register(value, STRAY)}))


def rewrite(host, name, change):
    """Change a row behind the store's back. `change` returns None to remove it."""
    disk, row = host.store.disk, layout.encode_key(key(name))
    host.world.crash(host)
    if (value := change(disk.get(layout.RECORDS, row))) is None:
        disk.delete(layout.RECORDS, row)
    else:
        disk.put(layout.RECORDS, row, value)
    host.world.restart(host, disk)


def repair(world):
    host = next(h for h in world.hosts.values() if h.exchange.comparisons.differences)
    host.exchange.comparisons.repair(world.now)
    world.drain(host)
    world.run(RECHECK_S + 20)
    assert not reported(world)
    assert not world.broken


def commits(world):
    return [h.store.statistics().commits_today for h in world.hosts.values()]


@pytest.mark.parametrize("odd", "abc")
def test_differences_are_named_without_a_write_and_a_repair_keeps_both_sides(world, odd):
    host = world.hosts[odd]
    label(host, "d4", "mine")
    for name in ("d0", "d9"):
        rewrite(host, name, lambda _: None)
    before = commits(world)
    world.run(REPORTED_S)
    assert reported(world) == {"d0", "d4", "d9"}
    assert commits(world) == before
    repair(world)
    for each in world.hosts.values():
        assert len(each.store.list("Deployment").docs) == 10
        assert each.store.get(key("d4"))["metadata"]["labels"] == {"mine": "mine"}


def test_a_repair_restores_an_object_that_is_older_than_all_tombstones(world):
    a, b, _ = world.hosts.values()
    a.commit(Forget(1), Create(key("x"), {"spec": {}}), Replace(key("x"), {"spec": {"n": 1}}))
    a.commit(Forget(5))
    world.run(2)
    rewrite(b, "x", lambda _: None)
    world.run(REPORTED_S)
    repair(world)
    assert b.store.get(key("x"))["spec"]["n"] == 1


def test_a_repair_spreads_a_deletion_that_only_one_store_has(world):
    b = world.hosts["b"]
    plant(b, "d3", Tombstone(b.store.replica.uid(key("d3")), 0, STRAY, 0))
    world.run(REPORTED_S)
    assert reported(world) == {"d3"}
    repair(world)
    assert not any(h.store.get(key("d3")) for h in world.hosts.values())


def test_a_repair_turns_a_damaged_value_into_a_conflict(world):
    rewrite(world.hosts["b"], "d3", lambda row: row.replace(b'{"n":3}', b'{"n":33}'))
    world.run(REPORTED_S)
    assert reported(world) == {"d3"}
    repair(world)
    for host in world.hosts.values():
        versions = host.store.replica.record(key("d3")).registers["spec"].versions()
        assert {value["spec"]["n"] for value, _ in versions} == {3, 33}


def test_a_difference_that_ends_by_itself_is_not_reported(world):
    label(world.hosts["a"], "d4", "late")
    world.run(FIRST_S + RECHECK_S / 2)
    assert not reported(world)
    for name in "bc":
        label(world.hosts[name], "d4", "late")
    world.run(2 * RECHECK_S, until=lambda: bool(reported(world)))
    assert not reported(world)


def test_among_writes_statuses_and_events_only_the_real_difference_is_reported(world):
    a, b, c = world.hosts.values()
    label(b, "d8", "mine")
    b.commit(PutEvent(ObjectKey("Event", "default", "e"), {"reason": "Local"}))
    a.commit(Delete(key("d0")))
    seen = set()
    for n in range(500):
        host = world.rng.choice((a, b, c))
        host.commit(Scale(key("d1"), n), PutStatus(key("d2"), {"replicas": n}))
        host.commit(PutStatus(key("d3"), {"replicas": n}))
        world.run(world.rng.expovariate(3))
        seen |= reported(world)
    assert seen == {"d8"}
