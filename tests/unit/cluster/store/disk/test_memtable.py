"""The memtable over the databases: as one set of databases, and each snapshot as it was."""

from __future__ import annotations

import sys
from queue import SimpleQueue
from threading import Thread
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.store.disk.memtable import Memtable, Staging
from edgek.cluster.store.layout import KEY_BYTES_MAX, RECORDS
from tests.fakes.store import MemoryTxn

DBS = ("records", "replication")  # of the one the count is kept, of the other not
keys = st.binary(min_size=1, max_size=2)
puts = st.tuples(st.just("put"), st.sampled_from(DBS), keys, st.binary(max_size=3))
deletes = st.tuples(st.just("delete"), st.sampled_from(DBS), keys)
groups = st.lists(st.lists(puts | deletes, max_size=8), max_size=6)


class Below(MemoryTxn):
    """Databases that may be closed."""

    def close(self) -> None:
        pass


def do(txn: Any, group: list[Any]) -> None:
    for what, *arguments in group:
        getattr(txn, what)(*arguments)


def seen(reader: Any) -> Any:
    ranges = ((b"", b"\xff" * 3), (b"a", b"\x90"))
    return {db: (reader.count(db), [list(reader.range(db, *r)) for r in ranges]) for db in DBS} | {
        k: reader.get(RECORDS, k) for k in (b"a", b"b", b"\x00", b"ab")
    }


@given(st.lists(puts, max_size=20), groups)
def test_it_shows_what_plain_databases_would(stored, changes):
    model, below, memtable = MemoryTxn(), Below(), Memtable()
    do(model, stored)
    do(below, stored)
    kept = []
    for group in changes:
        staging = Staging(memtable.snapshot(below))
        do(staging, group)
        do(model, group)
        assert seen(staging) == seen(model)
        memtable.apply(staging.changes, staging.counts)
        kept.append((memtable.snapshot(below), seen(model)))
    for snapshot, then in kept:  # none saw a later group
        assert seen(snapshot) == then
    for db, items in memtable.changes().items():  # a checkpoint makes the databases the model
        for key, value in items.items():
            below.delete(db, key) if value is None else below.put(db, key, value)
    assert seen(below) == seen(model)


def test_a_snapshot_is_not_changed_by_what_is_staged_or_applied_while_it_is_read():
    below, memtable = Below(), Memtable()
    for i in range(0, 10, 2):
        below.put(RECORDS, bytes([i + 1]), b"old")
    snapshot = memtable.snapshot(below)
    rows = snapshot.range(RECORDS, b"", b"\xff")
    assert next(rows) == (b"\x01", b"old")
    staging = Staging(memtable.snapshot(below))
    staging.put(RECORDS, b"\x02", b"new")
    staging.put(RECORDS, b"\x03", b"new")
    staging.delete(RECORDS, b"\x05")
    memtable.apply(staging.changes, staging.counts)
    assert list(rows) == [(bytes([i]), b"old") for i in (3, 5, 7, 9)]
    assert snapshot.count(RECORDS) == 5
    assert memtable.snapshot(below).count(RECORDS) == 5
    assert memtable.snapshot(below).get(RECORDS, b"\x05") is None


def test_a_key_written_a_thousand_times_is_found_at_once_and_forgotten():
    below, memtable = Below(), Memtable()
    first = memtable.snapshot(below)
    for i in range(1000):
        memtable.apply({"meta": {b"state": b"%d" % i}}, {"meta": int(i == 0)})
    assert memtable.snapshot(below).get("meta", b"state") == b"999"
    assert memtable.snapshot(below).count("meta") == memtable.keys == 1
    assert first.get("meta", b"state") is None


@pytest.mark.parametrize("key", [b"", b"k" * (KEY_BYTES_MAX + 1)])
def test_a_key_no_checkpoint_could_carry_is_our_bug_at_once(key):
    with pytest.raises(ValueError, match="a key of"):
        Staging(Memtable().snapshot(Below())).put(RECORDS, key, b"")


def test_one_thread_reads_while_another_applies():
    below, memtable = Below(), Memtable()
    snapshots: SimpleQueue[tuple[int, Any]] = SimpleQueue()

    def apply() -> None:
        for i in range(1, 2001):
            key = b"%05d" % (i * 7919 % 2003)  # a new one each time, in no order
            memtable.apply({RECORDS: {key: b"%d" % i}}, {RECORDS: 1})
            if i % 20 == 0:
                snapshots.put((i, memtable.snapshot(below)))

    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-5)
    thread = Thread(target=apply)
    thread.start()
    try:
        for _ in range(100):
            i, snapshot = snapshots.get(timeout=10)
            rows = list(snapshot.range(RECORDS, b"", b"\xff"))
            assert len(rows) == snapshot.count(RECORDS) == i
            assert rows == sorted(rows)
            assert max(int(value) for _, value in rows) == i
    finally:
        sys.setswitchinterval(interval)
        thread.join()


@pytest.mark.parametrize("key", [b"", b"k" * (KEY_BYTES_MAX + 1)])
def test_to_delete_a_key_that_cannot_be_leaves_nothing_for_a_checkpoint(key):
    staging = Staging(Memtable().snapshot(Below()))
    staging.delete("replication", key)
    assert not staging.changes
