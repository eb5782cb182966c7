"""What the store forgets, when, and how it says so: every limit is reached here."""

from __future__ import annotations

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import decode_entry, verify
from edgek.cluster.store import core, history, layout, reading, watch
from edgek.cluster.store.api import Apply, Create, Delete, Event, PutEvent, PutStatus, Scale
from edgek.cluster.store.core import COMPACT_EVERY, StoreLimits
from edgek.errors import Compacted
from tests.fakes.store import MemoryStore

WEB = ObjectKey("Deployment", "default", "web")


def cm(name: str) -> ObjectKey:
    return ObjectKey("ConfigMap", "default", name)


def make(**limits: int) -> MemoryStore:
    return MemoryStore(limits=StoreLimits(**limits), clock=lambda: 1_790_000_000.0)


def put(store: MemoryStore, n: int) -> None:
    for i in range(n):
        store.commit_now([Apply(cm("x"), {"data": {"n": f"{store.revision()}.{i}"}})])


def drain(watching: watch.Watch) -> list[Event]:
    out: list[Event] = []
    while events := watching.batch_nowait():
        out += events
    return out


def test_the_event_log_keeps_its_window_and_a_few_more():
    store = make(log_revisions_kept=50)
    put(store, 500)
    assert 50 <= store.disk.count(layout.LOG) <= 50 + COMPACT_EVERY


def test_what_was_removed_from_the_event_log_is_not_looked_through_again(monkeypatch):
    store = make(log_revisions_kept=50)
    starts = []
    through = store.disk.range

    def noting(db, start, stop):
        if db == layout.LOG:
            starts.append(start)
        return through(db, start, stop)

    monkeypatch.setattr(store.disk, "range", noting)
    put(store, 500)
    assert len(starts) >= 400 / (2 * COMPACT_EVERY)
    assert starts == sorted(set(starts))
    kept = [key for key, _ in through(layout.LOG, b"", b"\xff" * 16)]
    assert starts[-1] <= kept[0]


def test_events_that_wait_for_a_commit_are_cut_from_the_log_too():
    store = make(log_revisions_kept=50, events_kept_max=5)
    for i in range(300):
        store.commit_now([PutEvent(ObjectKey("Event", "default", f"e{i % 7}"), {"reason": "x"})])
        if i % 3 == 0:
            put(store, 1)
    put(store, 2 * COMPACT_EVERY)
    assert 50 <= store.disk.count(layout.LOG) <= 50 + COMPACT_EVERY


def test_a_commit_larger_than_the_window_reaches_watchers_and_is_cut_in_the_log():
    store = make(log_revisions_kept=50)
    with store.watch() as watching:
        store.commit_now([Create(cm(str(i)), {"data": {}}) for i in range(1000)])
        assert len(watching.batch_nowait()) == 1000
    assert store.disk.count(layout.LOG) == 50


def test_the_replication_log_is_compacted_and_still_verifies(monkeypatch):
    monkeypatch.setattr(history, "REPLICATION_LOG_KEPT", 10)
    store = make()
    put(store, 200)
    rows = list(store.disk.range(layout.REPLICATION, b"", b"\xff" * 32))
    assert 10 <= len(rows) <= 10 + COMPACT_EVERY
    entries = [(layout.from_u64(k[-8:]), decode_entry(v)) for k, v in rows]
    meta = store._meta
    assert verify(entries, meta.base_seq, meta.base_hash) == meta.head


def test_the_oldest_tombstones_go_and_no_uid_is_made_twice(monkeypatch):
    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 10)
    store = make()
    uids = []
    for i in range(100):
        (w, _) = store.commit_now([Create(cm(str(i)), {"data": {}}), Delete(cm(str(i)))])
        uids.append(w.doc["metadata"]["uid"])
    put(store, COMPACT_EVERY * 2)
    assert store.disk.count(layout.TOMBSTONES) == 10
    assert store.disk.count(layout.INCARNATIONS) == 10
    assert store.disk.count(layout.TOMBSTONE_INDEX) == 10
    assert not store.tombstoned(uids[0])
    assert store.tombstoned(uids[-1])
    (again,) = store.commit_now([Create(cm("0"), {"data": {}})])  # forgotten, but for the floor
    assert again.doc["metadata"]["uid"] not in uids


def test_a_name_that_died_often_keeps_its_newest_incarnation(monkeypatch):
    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 5)
    store = make()
    uids = set()
    for _ in range(60):
        (w, _) = store.commit_now([Create(cm("a"), {"data": {}}), Delete(cm("a"))])
        uids.add(w.doc["metadata"]["uid"])
    assert len(uids) == 60
    assert store.disk.count(layout.INCARNATIONS) == 1


def test_the_document_cache_is_bounded(monkeypatch):
    monkeypatch.setattr(reading, "DOCUMENTS_CACHED", 5)
    store = make()
    store.commit_now([Create(cm(str(i)), {"data": {}}) for i in range(20)])
    docs = [store.get(cm(str(i))) for i in range(20)]
    assert len(store._cache) == 5
    assert [store.get(cm(str(i))) for i in range(20)] == docs
    store.commit_now([Apply(cm("19"), {"data": {"new": "1"}})])
    assert store.get(cm("19"))["data"] == {"new": "1"}
    store.commit_now([Delete(cm("19"))])
    assert store.get(cm("19")) is None


def test_a_long_past_is_replayed_in_chunks(monkeypatch):
    monkeypatch.setattr(watch, "REPLAY_CHUNK", 10)
    store = make()
    put(store, 1)
    since = store.revision()
    put(store, 35)
    watching = store.watch(["ConfigMap"], since=since)
    put(store, 5)
    sizes = []
    while events := watching.batch_nowait():
        sizes.append(len(events))
    assert sizes == [10, 10, 10, 5, 5]
    assert watching.revision == store.revision()


def test_a_past_of_other_kinds_does_not_look_like_silence(monkeypatch):
    monkeypatch.setattr(watch, "REPLAY_CHUNK", 10)
    store = make()
    put(store, 1)
    since = store.revision()
    put(store, 35)
    store.commit_now([Create(WEB, {"spec": {}})])
    watching = store.watch(["Deployment"], since=since)
    assert [e.key for e in drain(watching)] == [WEB]

    async def wait_for_it() -> list[Event]:
        with store.watch(["Deployment"], since=since) as waiting, trio.fail_after(30):
            return await waiting.batch()

    assert [e.key for e in trio.run(wait_for_it)] == [WEB]


def test_a_replay_that_compaction_overtakes_is_compacted(monkeypatch):
    monkeypatch.setattr(watch, "REPLAY_CHUNK", 10)
    store = make(log_revisions_kept=50)
    put(store, 1)
    since = store.revision()
    put(store, 40)
    watching = store.watch(["ConfigMap"], since=since)
    assert len(watching.batch_nowait()) == 10
    put(store, 400)
    with pytest.raises(Compacted):
        drain(watching)


def test_a_status_that_was_overtaken_is_shown_once():
    store = make()
    store.commit_now([Create(WEB, {"spec": {"replicas": 1}})])
    since = store.revision()
    store.commit_now([PutStatus(WEB, {"replicas": 1})])
    store.flush()  # a reference in the log
    store.commit_now([PutStatus(WEB, {"replicas": 2})])
    store.flush()  # another one: the first shows nothing now
    store.commit_now([Scale(WEB, 5)])
    seen = drain(store.watch(since=since))
    assert [e.doc["spec"]["replicas"] for e in seen] == [5]


def test_volatile_changes_in_memory_are_bounded(monkeypatch):
    monkeypatch.setattr(core, "PENDING_MAX", 20)
    store = make(events_kept_max=5)
    for i in range(300):
        store.commit_now([PutEvent(ObjectKey("Event", "default", f"e{i}"), {"reason": "x"})])
        assert len(store._pending) < 22
        assert len(store._core.pending) < 22
    assert 10 < store.statistics().commits_today < 50
    assert len(store.list("Event").docs) == 5


def test_an_event_made_between_two_carries_is_added_then_modified():
    key = ObjectKey("Event", "default", "e")
    store = make()
    store.commit_now([Create(WEB, {"spec": {}})])
    since = store.revision()
    store.commit_now([PutEvent(key, {"reason": "x"})])
    store.flush()
    assert [e.type.name for e in drain(store.watch(since=since))] == ["ADDED"]
    middle = store.revision()
    store.commit_now([PutEvent(key, {"reason": "x"})])
    store.flush()
    assert [e.type.name for e in drain(store.watch(since=since))] == ["ADDED"]
    assert [e.type.name for e in drain(store.watch(since=middle))] == ["MODIFIED"]
