"""The store on a real disk: reopening, crashing, filling up, being refused."""

from __future__ import annotations

import errno
import gc
import json
import os
import re
import shutil
import subprocess
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from itertools import pairwise
from pathlib import Path
from typing import Any

import lmdb
import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.replication.log import decode_entry, verify
from edgek.cluster.store import layout
from edgek.cluster.store.api import (
    Apply,
    Create,
    Delete,
    EventType,
    PutEvent,
    PutStatus,
    Revision,
    Scale,
)
from edgek.cluster.store.core import COMPACT_EVERY, Core
from edgek.cluster.store.disk import journal, journaled, journalfile, secretkeys, writer
from edgek.cluster.store.disk.databases import MAP_BYTES, Environment, LmdbTxn
from edgek.cluster.store.disk.journal import BLOCK_BYTES
from edgek.cluster.store.disk.journaled import Journaled
from edgek.cluster.store.disk.journalfile import JournalFile
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.cluster.store.disk.meter import WriteMeter
from edgek.cluster.store.history import GAPS_KEPT, REVISION_BLOCK, Meta
from edgek.config import Config
from edgek.errors import Compacted, EdgekError, StoreUnavailable, TooManyRequests

PAGE_BYTES = 4096  # LMDB's
WEB = ObjectKey("Deployment", "default", "web")
DOC = {"spec": {"replicas": 1, "template": {}}, "metadata": {"labels": {"a": "b"}}}


def config(folder: Path, **limits: Any) -> Config:
    return Config(node_name="n1", state_dir=folder, **limits)


@asynccontextmanager
async def opened(folder: Path, **more: Any) -> AsyncIterator[LmdbStore]:
    node = more.pop("node", "k")
    limits = {k: more.pop(k) for k in list(more) if k not in ("map_bytes", "clock")}
    async with open_store(config(folder, **limits), cluster_id="c", node_key=node, **more) as store:
        yield store


def crash(folder: Path, to: Path) -> Path:
    """The state directory as a crash at this moment would leave it."""
    (to / "store").mkdir(parents=True)
    for name in ("store/data.mdb", "store/journal", secretkeys.FILE):
        shutil.copyfile(folder / name, to / name)
    return to


def raw(folder: Path) -> dict[str, list[tuple[bytes, bytes]]]:
    recover(folder)
    env = lmdb.open(str(folder / "store"), max_dbs=16)
    try:
        with env.begin() as txn:
            return {
                name: list(txn.cursor(env.open_db(name.encode(), txn=txn)))
                for name in layout.DATABASES
            }
    finally:
        env.close()


def recover(folder: Path) -> None:
    """Carry what the journal holds into the databases, as opening does."""
    store = folder / "store"
    Journaled(Environment(store, MAP_BYTES), store).close()


def local(revision: int) -> int:
    return revision & layout.REVISION_MAX


# --- reopening --------------------------------------------------------------------------------


async def test_a_clean_close_keeps_everything_and_goes_on_counting(tmp_path):
    event = ObjectKey("Event", "default", "e")
    async with opened(tmp_path) as store:
        (w,) = await store.commit([Create(WEB, DOC)])
        await store.commit([PutStatus(WEB, {"replicas": 1}), PutEvent(event, {"reason": "x"})])
        before, doc = store.revision(), store.get(WEB)
    async with opened(tmp_path) as store:
        assert store.revision() == before
        assert store.get(WEB) == doc
        assert store.get(event)["count"] == 1
        with store.watch(since=w.revision) as watch:
            assert [e.key for e in await watch.batch()] == [WEB, event]
        (w,) = await store.commit([Scale(WEB, 3)])
        assert w.revision == before + 1
        (w,) = await store.commit([PutEvent(event, {"reason": "x"})])
        assert w.doc["count"] == 2


async def test_databases_that_are_put_back_alone_bring_no_old_records_with_them(tmp_path):
    """Further behind in the journal lie records of the generation that they name."""
    async with opened(tmp_path / "a") as store:
        await store.commit([Create(WEB, DOC)])
        for n in range(10, 20):
            await store.commit([Scale(WEB, n)])
        old = crash(tmp_path / "a", tmp_path / "old")
    async with opened(tmp_path / "a") as store:
        await store.commit([Scale(WEB, 100)])
        mixed = crash(tmp_path / "a", tmp_path / "mixed")
    shutil.copy(old / "store" / "data.mdb", mixed / "store" / "data.mdb")
    async with opened(mixed) as store:
        await store.commit([Apply(WEB, DOC)])
        await store.commit([Scale(WEB, 7)])
        after = crash(mixed, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB)["spec"]["replicas"] == 7


async def test_a_status_changes_no_file_of_the_store(tmp_path):
    def synced_times():
        times = {}
        for path in (tmp_path / "store").iterdir():
            # After a sync, a write through a mapping changes the time too. It takes another
            # process, because closing the lock file would release this one's locks.
            subprocess.run(["sync", path], check=True)
            times[path.name] = path.stat().st_mtime_ns
        return times

    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        before = synced_times()
        await trio.sleep(0.05)  # A file's time is coarse.
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        assert store.get(WEB)["status"] == {"replicas": 1}
        assert synced_times() == before


async def test_a_crash_loses_status_at_most_and_no_revision_comes_back(tmp_path):
    async with opened(tmp_path / "a") as store:
        (w,) = await store.commit([Create(WEB, DOC)])
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        lost = store.revision()
        after = crash(tmp_path / "a", tmp_path / "b")
    async with opened(after) as store:
        assert local(store.revision()) >= REVISION_BLOCK
        assert store.get(WEB) == w.doc
        with pytest.raises(Compacted):
            store.watch(since=lost)
        with store.watch(since=w.revision) as watch:
            (s,) = await store.commit([Scale(WEB, 2)])
            assert s.revision > lost
            assert [e.revision for e in await watch.batch()] == [s.revision]
    async with opened(after) as store:  # the gap is remembered
        with pytest.raises(Compacted):
            store.watch(since=lost)
        store.watch(since=w.revision).close()


async def test_after_many_crashes_the_oldest_gaps_become_the_floor(tmp_path):
    folder = tmp_path / "0"
    revisions = []
    async with opened(folder) as store:
        (w,) = await store.commit([Create(WEB, DOC)])
        revisions.append(w.revision)
        folder = crash(folder, tmp_path / "1")
    for i in range(2, GAPS_KEPT + 4):
        async with opened(folder) as store:
            revisions.append(store.revision())
            folder = crash(folder, tmp_path / str(i))
    async with opened(folder) as store:
        with pytest.raises(Compacted):
            store.watch(since=revisions[0])
        store.watch(since=revisions[-1]).close()


async def test_another_life_of_the_store_is_a_foreign_one(tmp_path):
    async with opened(tmp_path / "a") as store:
        await store.commit([Create(WEB, DOC)])
        since = store.revision()
    async with opened(tmp_path / "b") as store:
        await store.commit([Create(WEB, DOC)])
        with pytest.raises(Compacted):
            store.watch(since=since)


async def test_the_chain_verifies_from_its_base_and_holds_every_write(tmp_path):
    async with opened(tmp_path) as store:
        for i in range(5):
            key = ObjectKey("ConfigMap", "default", str(i))
            await store.commit([Create(key, {"data": {}}), Create(WEB, DOC), Delete(WEB)])
        await store.commit([Create(WEB, DOC)])
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        await store.flush()
    dbs = raw(tmp_path)
    meta = Meta.load(dict(dbs["meta"])[b"state"])
    entries = [(layout.from_u64(k[-8:]), decode_entry(v)) for k, v in dbs["replication"]]
    assert verify(entries, meta.base_seq, meta.base_hash) == meta.head
    assert len(entries) == meta.seq == 5 * 3 + 2


# --- being refused ----------------------------------------------------------------------------


async def test_a_second_agent_on_one_directory_is_refused(tmp_path):
    async with opened(tmp_path):
        with pytest.raises(StoreUnavailable, match="in use by another edgek"):
            async with opened(tmp_path):
                pass


@pytest.mark.skipif(os.geteuid() != 0, reason="giving a directory away needs root")
@pytest.mark.parametrize("what", [".", "store"])
async def test_a_directory_of_somebody_else_is_refused_with_the_way_out(tmp_path, what):
    async with opened(tmp_path):
        pass
    os.chown(tmp_path / what, 12345, 12345)
    with pytest.raises(StoreUnavailable, match="belongs to uid 12345") as caught:
        async with opened(tmp_path):
            pass
    assert "chown" in caught.value.hint


async def test_a_path_that_cannot_be_made_is_refused(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(StoreUnavailable, match="open store"):
        async with opened(tmp_path / "file"):
            pass


@pytest.mark.parametrize(("cluster", "node"), [("other", "k"), ("c", "other")])
async def test_a_store_of_another_cluster_or_node_is_refused(tmp_path, cluster, node):
    async with opened(tmp_path):
        pass
    with pytest.raises(StoreUnavailable, match="belongs to another"):
        async with open_store(config(tmp_path), cluster_id=cluster, node_key=node):
            pass
    async with opened(tmp_path):  # and it let go of the lock
        pass


async def test_a_file_that_is_no_store_is_refused(tmp_path):
    (tmp_path / "store").mkdir()
    (tmp_path / "store" / "data.mdb").write_bytes(b"not lmdb" * 4096)
    with pytest.raises(StoreUnavailable, match="open store"):
        async with opened(tmp_path):
            pass


@pytest.mark.parametrize(("db", "key"), [("meta", b"identity"), ("meta", b"state")])
async def test_a_newer_format_is_refused_not_guessed_at(tmp_path, db, key):
    async with opened(tmp_path):
        pass
    rewrite(tmp_path, db, key)
    with pytest.raises(StoreUnavailable, match="format 9") as caught:
        async with opened(tmp_path):
            pass
    assert "newer" in caught.value.hint


async def test_a_newer_record_is_refused_when_read(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
    rewrite(tmp_path, "records", layout.encode_key(WEB))
    async with opened(tmp_path) as store:
        with pytest.raises(StoreUnavailable, match="format 9"):
            store.get(WEB)
        with pytest.raises(StoreUnavailable, match="format 9"):
            await store.commit([Scale(WEB, 2)])


def rewrite(folder: Path, db: str, key: bytes) -> None:
    env = lmdb.open(str(folder / "store"), max_dbs=16)
    handle = env.open_db(db.encode())
    with env.begin(write=True, db=handle) as txn:
        txn.put(key, b"\x09" + txn.get(key)[1:])
    env.close()


# --- a disk that refuses ----------------------------------------------------------------------


def blob(name: str, size: int = 100_000) -> Create:
    return Create(ObjectKey("ConfigMap", "default", name), {"data": {"k": "v" * size}})


async def fill(store: LmdbStore) -> int:
    for i in range(1000):
        try:
            await store.commit([blob(str(i))])
        except StoreUnavailable:
            return i
    raise AssertionError("the disk never filled")


async def test_a_full_disk_fails_writes_and_nothing_else(tmp_path):
    async with opened(tmp_path, map_bytes=2 << 20) as store:
        await store.commit([Create(WEB, DOC)])
        n = await fill(store)
        assert n > 0
        before = store.revision()
        assert store.statistics().read_only_reason
        assert store.get(ObjectKey("ConfigMap", "default", str(n))) is None
        assert len(store.list("ConfigMap").docs) == n
        (w,) = await store.commit([PutStatus(WEB, {"replicas": 1})])  # memory has room
        assert store.get(WEB)["status"] == {"replicas": 1}
        assert w.revision == before + 1  # the refused commits left no hole
        with pytest.raises(StoreUnavailable, match="refuses writes") as caught:
            await store.commit([blob("again")])
        assert caught.value.retryable


async def test_a_group_on_a_full_disk_keeps_its_volatile_commits(tmp_path):
    async with opened(tmp_path, map_bytes=2 << 20) as store:
        await store.commit([Create(WEB, DOC)])
        await fill(store)
        outcomes: list[Any] = []

        async def attempt(write: Any) -> None:
            try:
                outcomes.append((await store.commit([write]))[0].revision)
            except EdgekError as error:
                outcomes.append(type(error))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(attempt, PutStatus(WEB, {"replicas": 1}))
            nursery.start_soon(attempt, blob("x"))
            nursery.start_soon(attempt, PutEvent(ObjectKey("Event", "default", "e"), {}))
        assert outcomes.count(StoreUnavailable) == 1
        assert store.get(ObjectKey("Event", "default", "e")) is not None


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EIO, errno.EROFS, errno.EDQUOT])
async def test_a_disk_with_room_again_is_used_again(tmp_path, monkeypatch, number):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        with monkeypatch.context() as patch:
            refuse_all(patch, OSError(number, os.strerror(number)))
            before = store.get(WEB)
            for _ in range(2):
                with pytest.raises(StoreUnavailable):
                    await store.commit([Scale(WEB, 2)])
                assert store.get(WEB) == before
                assert os.strerror(number) in store.statistics().read_only_reason
        (w,) = await store.commit([Scale(WEB, 2)])
        assert w.doc["spec"]["replicas"] == 2
        assert store.statistics().read_only_reason == ""
        (w,) = await store.commit([Scale(WEB, 3)])
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB) == w.doc


async def test_a_store_is_opened_on_a_disk_that_refuses_and_takes_writes_later(tmp_path):
    async with opened(tmp_path) as store:
        (w,) = await store.commit([Create(WEB, DOC)])
        after = crash(tmp_path, tmp_path / "after")
    with pytest.MonkeyPatch.context() as patch:
        refuse_all(patch, OSError(errno.ENOSPC, "No space left on device"))
        with pytest.raises(StoreUnavailable, match="No space"):  # there is nothing to read
            async with opened(tmp_path / "new"):
                pass
        async with opened(after) as store:
            told: list[str] = []
            store.listen(told.append)
            assert "No space" in told[0]
            assert store.get(WEB)["spec"] == w.doc["spec"]
            with pytest.raises(StoreUnavailable, match="No space"):
                await store.commit([Scale(WEB, 2)])
            patch.undo()
            await store.commit([Scale(WEB, 2)])
            assert told[1:] == [""]
            with pytest.raises(Compacted):  # a revision of another run
                store.watch(since=w.revision)
    async with opened(after) as store:
        assert store.get(WEB)["spec"]["replicas"] == 2


def refuse_all(patch: pytest.MonkeyPatch, error: OSError) -> None:
    """No record can be appended and no transaction committed."""
    patch.setattr(JournalFile, "append", raising(error))
    patch.setattr(LmdbTxn, "commit", raising(lmdb.DiskError(f"mdb_txn_commit: {error.strerror}")))


async def test_a_refused_record_is_never_replayed_once_a_commit_followed(tmp_path, monkeypatch):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        write = JournalFile._write

        def fails_late(file: JournalFile, data: bytes, at: int) -> None:
            write(file, data, at)
            raise OSError(errno.EIO, "Input/output error")

        with monkeypatch.context() as patch:  # all of it reaches the file, and then the disk fails
            patch.setattr(JournalFile, "_write", fails_late)
            patch.setattr(LmdbTxn, "commit", raising(lmdb.DiskError("x: disk")))
            with pytest.raises(StoreUnavailable):
                await store.commit([Scale(WEB, 7)])
        other = ObjectKey("ConfigMap", "default", "a")
        (w,) = await store.commit([Create(other, {"data": {}})])
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB)["spec"]["replicas"] == 1
        assert store.get(other) == w.doc


async def test_what_the_journal_refuses_goes_into_the_databases(tmp_path, monkeypatch, caplog):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        monkeypatch.setattr(
            JournalFile, "append", raising(OSError(errno.EIO, "Input/output error"))
        )
        for i in range(20):
            (w,) = await store.commit([Scale(WEB, i + 2)])
        assert caplog.text.count("journal_refused") == journaled.FAULTS_MAX
        assert "journal_given_up" in caplog.text
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB) == w.doc


async def test_status_that_could_not_be_carried_waits_for_the_next_commit(tmp_path, monkeypatch):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        with monkeypatch.context() as patch:
            refuse_all(patch, OSError(errno.ENOSPC, "No space left on device"))
            with pytest.raises(StoreUnavailable):
                await store.flush()
            assert store.get(WEB)["status"] == {"replicas": 1}
    async with opened(tmp_path) as store:
        assert store.get(WEB)["status"] == {"replicas": 1}


async def test_a_store_whose_disk_stays_full_still_closes(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        async with opened(tmp_path) as store:
            await store.commit([Create(WEB, DOC)])
            await store.commit([PutStatus(WEB, {"replicas": 1})])
            refuse_all(patch, OSError(errno.ENOSPC, "No space left on device"))
    async with opened(tmp_path) as store:
        assert "status" not in store.get(WEB)


@pytest.mark.parametrize("what", ["append", "commit"])
async def test_an_error_that_is_not_the_disks_ends_the_agent(tmp_path, monkeypatch, what):
    async with opened(tmp_path):
        pass
    with pytest.RaisesGroup(ZeroDivisionError, allow_unwrapped=False, flatten_subgroups=True):
        async with opened(tmp_path) as store:
            owner = JournalFile if what == "append" else LmdbTxn
            monkeypatch.setattr(owner, what, raising(ZeroDivisionError("our bug")))
            monkeypatch.setattr(writer, "STRAIGHT_CHANGES", 2)
            with pytest.raises(StoreUnavailable):
                await store.commit(
                    [Create(WEB, DOC), PutStatus(WEB, {"replicas": 1})][: 1 + (what == "commit")]
                )
            await trio.sleep_forever()


def raising(error: Exception) -> Any:
    def refuse(*args: Any) -> Any:
        raise error

    return refuse


# --- a damaged disk ---------------------------------------------------------------------------


MAPS = [blob(f"{i:02}", 700) for i in range(60)]
LOST = MAPS[30].key


def damage(folder: Path, row: bytes, fill: bytes = b"\0") -> None:
    """Overwrite the page of the databases that holds `row`."""
    path = folder / "store" / "data.mdb"
    data = path.read_bytes()
    pages = range(2 * PAGE_BYTES, len(data), PAGE_BYTES)
    *_, at = (n for n in pages if row in data[n : n + PAGE_BYTES])  # a split leaves old bytes
    with path.open("r+b") as file:
        file.seek(at)
        file.write(fill * (PAGE_BYTES // len(fill)))


def record_row() -> bytes:
    return layout.encode_key(LOST) + bytes([layout.FORMAT])


def log_row() -> bytes:
    entry = layout.encode_log_entry(EventType.ADDED, 0, 0, layout.encode_key(LOST), b"")
    return entry[2:]


async def refuses_writes(store: LmdbStore) -> None:
    for name in ("00", "new"):
        with pytest.raises(StoreUnavailable, match="is damaged") as caught:
            await store.commit([Apply(ObjectKey("ConfigMap", "default", name), {"data": {}})])
        assert "dmesg" in caught.value.hint
    assert "is damaged" in store.statistics().read_only_reason


@pytest.mark.parametrize("fill", [b"\0", b"\xff"])
async def test_what_a_damaged_page_does_not_hold_is_read(tmp_path, fill):
    async with opened(tmp_path) as store:
        await store.commit(MAPS)
    async with opened(tmp_path) as store:
        damage(tmp_path, record_row(), fill)
        for _ in range(2):
            with pytest.raises(StoreUnavailable, match="is damaged"):
                store.get(LOST)
            assert store.get(MAPS[0].key) is not None
            with pytest.raises(StoreUnavailable, match="is damaged"):  # no part as if it were all
                store.list("ConfigMap")
        await refuses_writes(store)


async def cut_short(folder: Path) -> Path:
    """A store with MAPS in its databases and WEB in its journal."""
    async with opened(folder / "a") as store:
        await store.commit(MAPS)
    async with opened(folder / "a") as store:
        await store.commit([Create(WEB, DOC)])
        return crash(folder / "a", folder / "b")


@pytest.mark.parametrize("fill", [b"\0", b"\xff", bytes(range(256))])
async def test_a_store_that_cannot_show_its_objects_is_not_opened(tmp_path, fill):
    """Or the agent would take down what it does not see."""
    after = await cut_short(tmp_path)
    damage(after, record_row(), fill)
    with pytest.raises(StoreUnavailable, match="is damaged") as caught:
        async with opened(after):
            pass
    assert "restore it from a backup" in caught.value.hint


async def test_damage_to_a_log_hides_no_object(tmp_path):
    after = await cut_short(tmp_path)
    damage(after, log_row())
    async with opened(after) as store:
        assert store.get(WEB)["spec"]["replicas"] == 1  # from the journal
        assert len(store.list("ConfigMap").docs) == len(MAPS)
        with pytest.raises(StoreUnavailable, match="is damaged"):
            store.watch(since=Revision(store._prefix)).batch_nowait()
        await refuses_writes(store)


# --- the journal ------------------------------------------------------------------------------


def journal_of(store: LmdbStore) -> JournalFile:
    journal = store._journaled._journal
    assert journal is not None
    return journal


async def test_a_commit_writes_a_block_or_two_and_no_transaction(tmp_path, monkeypatch):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        data = (tmp_path / "store" / "data.mdb").read_bytes()
        before = store.statistics().bytes_written_today
        await store.commit([Scale(WEB, 2)])
        # and the eight by which the writer's thread wakes the loop
        assert store.statistics().bytes_written_today - before in (BLOCK_BYTES, BLOCK_BYTES + 8)
        assert (tmp_path / "store" / "data.mdb").read_bytes() == data


async def test_a_full_journal_is_carried_and_used_again(tmp_path, monkeypatch):
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 8 * BLOCK_BYTES)
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        used = []
        for i in range(30):
            (w,) = await store.commit([Scale(WEB, i + 2)])
            await store.flush()  # the writer has come round
            used.append(journal_of(store).used // BLOCK_BYTES)
        assert max(used) < 8
        assert used.count(0) >= 3
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB) == w.doc
        assert journal_of(store).used <= BLOCK_BYTES  # what opening wrote


async def test_many_small_changes_are_carried_by_their_number(tmp_path, monkeypatch):
    monkeypatch.setattr(journaled, "CHECKPOINT_KEYS", 40)
    async with opened(tmp_path) as store:
        most = 0
        for i in range(40):
            await store.commit([blob(str(i), 1)])
            await store.flush()
            most = max(most, store._journaled._memtable.keys)
        assert 30 < most < 40 + 4


async def test_readers_and_watches_see_through_checkpoints(tmp_path, monkeypatch):
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 5 * BLOCK_BYTES)
    async with opened(tmp_path) as store:
        (first,) = await store.commit([Create(WEB, DOC)])
        uids = []
        for i in range(25):
            (w,) = await store.commit([blob(f"{i:02}", 10)])
            if i % 3 == 0:
                uids.append(w.doc["metadata"]["uid"])
                await store.commit([Delete(ObjectKey("ConfigMap", "default", f"{i:02}"))])
            with store.watch(since=first.revision) as watch:
                events = await watch.batch()
                assert len(events) == i + 1 + len(uids)
            assert all(store.tombstoned(uid) for uid in uids)
            names = [d["metadata"]["name"] for d in store.list("ConfigMap").docs]
            assert names == [f"{n:02}" for n in range(i + 1) if n % 3]
            assert store.statistics().objects == len(names) + 1


async def test_databases_that_refuse_leave_the_journal_its_room(tmp_path, monkeypatch):
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 64 * BLOCK_BYTES)
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        refused = lmdb.MapFullError("mdb_put: full")
        with monkeypatch.context() as patch:
            patch.setattr(LmdbTxn, "commit", raising(refused))
            n = await fill(store)
            size = journalfile.JOURNAL_BYTES - BLOCK_BYTES
            assert journal_of(store).used > size - 100 * BLOCK_BYTES
            assert len(store.list("ConfigMap").docs) == n > 10
            after = crash(tmp_path, tmp_path / "after")
            async with opened(after) as full:  # opens, and shows everything
                assert len(full.list("ConfigMap").docs) == n
        await store.commit([blob("more")])
        assert journal_of(store).used < 200 * BLOCK_BYTES
    async with opened(after) as store:
        assert len(store.list("ConfigMap").docs) == n


async def test_a_refused_checkpoint_is_not_tried_at_every_commit(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 16 * BLOCK_BYTES)
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        with monkeypatch.context() as patch:
            patch.setattr(LmdbTxn, "commit", raising(lmdb.MapFullError("mdb_put: full")))
            for i in range(40):
                await store.commit([Scale(WEB, i + 2)])
            await store.flush()
        tries = caplog.text.count("checkpoint_refused")
        assert 8 <= tries <= 40 / (16 / journaled.RETRY_SHARE)


async def test_a_group_too_large_for_a_record_goes_into_the_databases(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        (w,) = await store.commit([blob("big", journal.RECORD_BYTES_MAX)])
        assert journal_of(store).used == 0  # with all that was there
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(ObjectKey("ConfigMap", "default", "big")) == w.doc


async def test_a_journal_that_changes_an_unknown_database_is_refused(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        held = store._journaled
        journal_of(store).append(
            journal.encode_record(held._generation, held._n + 1, {"later": {b"k": b"v"}})
        )
        after = crash(tmp_path, tmp_path / "after")
    with pytest.raises(StoreUnavailable, match="changes later") as caught:
        async with opened(after):
            pass
    assert "newer" in caught.value.hint


async def test_a_journal_of_a_newer_edgek_is_refused(tmp_path):
    async with opened(tmp_path):
        pass
    path = tmp_path / "store" / "journal"
    path.write_bytes(newer(path.read_bytes()))
    with pytest.raises(StoreUnavailable, match="journal has version 9") as caught:
        async with opened(tmp_path):
            pass
    assert "newer" in caught.value.hint


def newer(file: bytes) -> bytes:
    head = journal.MAGIC + b"\x09"
    return (head + journal._digest(head)).ljust(BLOCK_BYTES, b"\0") + file[BLOCK_BYTES:]


@pytest.mark.parametrize("damage", [b"", b"not a journal", bytes(BLOCK_BYTES)])
async def test_a_journal_that_is_none_is_refused_with_the_way_out(tmp_path, damage):
    async with opened(tmp_path):
        pass
    (tmp_path / "store" / "journal").write_bytes(damage)
    with pytest.raises(StoreUnavailable, match="journal is damaged") as caught:
        async with opened(tmp_path):
            pass
    assert "journal out of the store" in caught.value.hint


async def test_a_journal_is_dropped_when_the_databases_went_on_without_it(tmp_path, caplog):
    """An older edgek after a crash, or a restored copy of data.mdb."""
    async with opened(tmp_path / "a") as store:
        await store.commit([Create(WEB, DOC)])
        await store.commit([Scale(WEB, 2)])
        after = crash(tmp_path / "a", tmp_path / "b")
    env = lmdb.open(str(after / "store"), max_dbs=16)
    with env.begin(write=True, db=env.open_db(b"meta")) as txn:
        meta = Meta.load(txn.get(b"state"))
        txn.put(b"state", meta._replace(revision=meta.revision + 5).dump())
    env.close()
    async with opened(after) as store:
        assert store.get(WEB) is None
        assert "journal_dropped" in caplog.text
        await store.commit([Create(WEB, DOC)])
    async with opened(after) as store:
        assert store.get(WEB)["spec"]["replicas"] == 1


async def test_a_disk_with_little_left_gets_no_journal(tmp_path, monkeypatch):
    monkeypatch.setattr(journalfile, "ROOM_FACTOR", 1 << 40)
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        (w,) = await store.commit([Scale(WEB, 2)])
        assert store._journaled._journal is None
        (tmp_path / "copy" / "store").mkdir(parents=True)
        shutil.copy(tmp_path / "store" / "data.mdb", tmp_path / "copy" / "store")
    async with opened(tmp_path / "copy") as store:
        assert store.get(WEB) == w.doc


async def test_a_torn_beginning_of_a_journal_is_made_again(tmp_path):
    (tmp_path / "store").mkdir()
    (tmp_path / "store" / ".journal.new").write_bytes(b"half")
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        assert not (tmp_path / "store" / ".journal.new").exists()


# --- limits and quiet -------------------------------------------------------------------------


async def test_the_writers_queue_is_bounded(tmp_path):
    async with opened(tmp_path, write_queue_max=5) as store:
        outcomes: list[Any] = []

        async def attempt(i: int) -> None:
            try:
                outcomes.append((await store.commit([blob(str(i), 10)]))[0])
            except TooManyRequests as error:
                outcomes.append(error)

        async with trio.open_nursery() as nursery:
            for i in range(12):
                nursery.start_soon(attempt, i)
        refusals = [o for o in outcomes if isinstance(o, TooManyRequests)]
        assert len(refusals) in (6, 7)  # the first may have been carried before the second came
        assert refusals[0].hint
        assert len(store.list("ConfigMap").docs) == 12 - len(refusals)
        await store.commit([blob("later")])


async def test_a_group_is_bounded_and_order_is_kept(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "GROUP_WRITES_MAX", 2)
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        async with trio.open_nursery() as nursery:
            for i in range(2, 9):
                nursery.start_soon(store.commit, [Scale(WEB, i)])
        assert store.statistics().commits_today == 1 + 4  # 7 in groups of two


async def test_volatile_state_is_flushed_in_time_and_idle_means_no_commit(tmp_path, monkeypatch):
    async with opened(tmp_path, status_flush_s=0.05) as store:
        await store.commit([Create(WEB, DOC)])
        commits = store.statistics().commits_today
        flushed, flush = trio.Event(), store.flush

        async def noticed() -> None:
            await flush()
            flushed.set()

        monkeypatch.setattr(store, "flush", noticed)
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        with trio.fail_after(5):
            await flushed.wait()
        assert store.statistics().commits_today == commits + 1
        await flush()  # nothing to carry: nothing written
        assert store.statistics().commits_today == commits + 1
        status = dict(raw_copy(tmp_path)["records"])[layout.encode_key(WEB)]
        assert b'"replicas":1' in status


async def test_flushes_grow_rarer_while_nothing_but_status_changes(tmp_path, monkeypatch):
    async with opened(tmp_path, status_flush_s=0.02) as store:
        await store.commit([Create(WEB, DOC)])
        times: list[float] = []
        flush = store.flush

        async def noticed() -> None:
            await flush()
            times.append(trio.current_time())
            await store.commit([PutStatus(WEB, {"replicas": len(times)})])

        monkeypatch.setattr(store, "flush", noticed)
        start = trio.current_time()
        await store.commit([PutStatus(WEB, {"replicas": 0})])
        with trio.fail_after(10):
            while len(times) < 5:
                with store.watch() as watch:
                    await watch.batch()
        waits = [b - a for a, b in pairwise([start, *times])]
        assert [w >= n for w, n in zip(waits, [0.02, 0.04, 0.08, 0.08, 0.08], strict=True)] == [
            True
        ] * 5


def raw_copy(folder: Path) -> dict[str, list[tuple[bytes, bytes]]]:
    return raw(crash(folder, folder / "copy"))


async def test_a_durable_status_that_is_known_only_in_memory_is_synced(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        await store.commit([PutStatus(WEB, {"replicas": 1})])
        (w,) = await store.commit([PutStatus(WEB, {"replicas": 1}, durable=True)])
        assert not w.changed
        after = crash(tmp_path, tmp_path / "after")
    async with opened(after) as store:
        assert store.get(WEB)["status"] == {"replicas": 1}


async def test_many_status_changes_cost_one_log_entry(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Create(WEB, DOC)])
        for i in range(50):
            await store.commit([PutStatus(WEB, {"replicas": i})])
    assert len(raw(tmp_path)["log"]) == 2


async def test_bytes_written_are_counted_by_day(tmp_path):
    now = [1_790_000_000.0]
    async with opened(tmp_path, clock=lambda: now[0]) as store:
        await store.commit([Create(WEB, DOC)])
        first = store.statistics()
        assert first.bytes_written_today >= 4096
        assert first.commits_today == 1
        now[0] += 86400
        assert store.statistics().bytes_written_today == 0
        await store.commit([Scale(WEB, 2)])
        assert store.statistics().commits_today == 1


async def test_a_bulk_commit_leaves_the_collector_as_it_was(tmp_path, monkeypatch):
    monkeypatch.setattr(writer, "BULK_WRITES", 10)
    monkeypatch.setattr(writer, "STRAIGHT_CHANGES", 1)
    seen: list[bool] = []
    commit, usual = LmdbTxn.commit, gc.get_threshold()

    def look(txn: LmdbTxn) -> None:
        seen.append(gc.get_threshold() == usual)
        commit(txn)

    async with opened(tmp_path) as store:
        monkeypatch.setattr(LmdbTxn, "commit", look)
        await store.commit([blob(str(i), 10) for i in range(20)])
        await store.commit([blob("one", 10)])
    assert seen == [False, True, True]


async def test_a_commit_after_close_is_refused(tmp_path):
    async with opened(tmp_path) as store:
        watch = store.watch()
    with pytest.raises(StoreUnavailable, match="closed"):
        await store.commit([Create(WEB, DOC)])
    with pytest.raises(StoreUnavailable, match="closing"):
        await watch.batch()


async def test_a_block_of_revisions_used_up_by_status_alone_is_renewed(tmp_path, monkeypatch):
    monkeypatch.setattr("edgek.cluster.store.history.REVISION_BLOCK", 10)
    monkeypatch.setattr("edgek.cluster.store.core.REVISION_BLOCK", 10)
    async with opened(tmp_path / "a") as store:
        await store.commit([Create(WEB, DOC)])
        for i in range(25):
            (w,) = await store.commit([PutStatus(WEB, {"replicas": i})])
        assert 1 < store.statistics().commits_today < 5
        after = crash(tmp_path / "a", tmp_path / "b")
    async with opened(after) as store:
        assert store.revision() > w.revision


def test_meta_survives_its_bytes():
    meta = Meta(revision=5, ceiling=9, gaps=((1, 2), (3, 4)), day=(1, 2, 3), head=b"\1" * 32)
    assert Meta.load(meta.dump()) == meta
    assert json.loads(meta.dump()[1:])["revision"] == 5


async def test_a_bug_in_publishing_ends_the_agent(tmp_path, monkeypatch):
    """It happens where trio would only log it."""
    answered = False

    def broken(*_: object) -> None:
        raise ZeroDivisionError("a bug")

    with pytest.RaisesGroup(ZeroDivisionError, allow_unwrapped=False, flatten_subgroups=True):
        async with opened(tmp_path) as store:
            await store.commit([blob("before")])
            monkeypatch.setattr(LmdbStore, "publish", broken)
            with pytest.raises(StoreUnavailable):
                await store.commit([blob("after")])
            answered = True  # also who cannot be cancelled, as the commit that closes the store
            await trio.sleep_forever()
    assert answered
    monkeypatch.undo()
    async with opened(tmp_path) as store:
        assert store.get(ObjectKey("ConfigMap", "default", "after")) is not None


@pytest.mark.parametrize("writes", [1, COMPACT_EVERY])
async def test_a_bug_in_planning_ends_the_agent(tmp_path, monkeypatch, writes):
    """Whichever thread plans: the loop's a small group, the writer's a large one."""

    def broken(*_: object) -> None:
        raise ZeroDivisionError("a bug")

    with pytest.RaisesGroup(ZeroDivisionError, allow_unwrapped=False, flatten_subgroups=True):
        async with opened(tmp_path) as store:
            monkeypatch.setattr(Core, "plan", broken)
            with pytest.raises(StoreUnavailable):
                await store.commit([blob(str(n), 10) for n in range(writes)])
            await trio.sleep_forever()
    monkeypatch.undo()
    async with opened(tmp_path) as store:
        assert store.list("ConfigMap").docs == ()


async def test_the_loop_never_waits_for_the_disk(tmp_path, monkeypatch):
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", 8 * BLOCK_BYTES)
    seen: set[tuple[str, str]] = set()

    def watched(owner: type, name: str) -> None:
        real = getattr(owner, name)

        def called(*args: Any) -> Any:
            seen.add((name, threading.current_thread().name))
            return real(*args)

        monkeypatch.setattr(owner, name, called)

    async with opened(tmp_path) as store:
        watched(JournalFile, "append")
        watched(Environment, "commit")
        for n in range(20):  # and checkpoints between them
            await store.commit([blob(str(n), 10)])
        await store.commit([blob(f"more-{n}", 10) for n in range(500)])
        await store.flush()
    assert seen == {("append", "edgek-store-writer"), ("commit", "edgek-store-writer")}


async def test_the_last_commit_is_counted_before_the_meter_closes(tmp_path, monkeypatch):
    """The loop counts it while the writer's thread ends: only the loop knows when it is done."""
    closed: list[str] = []
    close = WriteMeter.close

    def noted(meter: WriteMeter) -> None:
        closed.append(threading.current_thread().name)
        close(meter)

    monkeypatch.setattr(WriteMeter, "close", noted)
    async with opened(tmp_path) as store:
        await store.commit([blob("one")])
    assert closed == [threading.main_thread().name]


async def test_what_peers_send_in_bulk_is_planned_beside_the_loop(tmp_path, monkeypatch):
    seen: list[str] = []
    plan = Core.plan

    def noted(core: Core, *args: Any) -> Any:
        seen.append(threading.current_thread().name)
        return plan(core, *args)

    async with opened(tmp_path / "one") as one, opened(tmp_path / "two", node="k2") as two:
        await one.commit([blob(str(n), 10) for n in range(COMPACT_EVERY)])
        origin = one.replica.origin
        entries = tuple(one.replica.entries(origin, 0, count_max=500, bytes_max=1 << 20))
        monkeypatch.setattr(Core, "plan", noted)
        await two.commit([Adopt(origin, entries)])
        monkeypatch.undo()
        assert len(two.list("ConfigMap").docs) == COMPACT_EVERY
    assert seen == ["edgek-store-writer"]


def test_pages_that_were_read_do_not_stay_resident(tmp_path):
    def resident_kb() -> int:
        mapping = re.escape(str(tmp_path / "data.mdb")) + r"\n.*?Rss:\s+(\d+)"
        return int(re.findall(mapping, Path("/proc/self/smaps").read_text(), re.DOTALL)[0])

    def read_all() -> list[tuple[bytes, bytes]]:
        with closing(environment.read()) as reader:
            return list(reader.range(layout.LOG, b"", b"\xff"))

    rows = [(layout.u64(n), bytes([n % 256]) * 1500) for n in range(2000)]
    with closing(Environment(tmp_path, MAP_BYTES)) as environment:
        environment.commit(lambda txn: txn.put_many(layout.LOG, rows)).close()
        assert read_all() == rows
        assert resident_kb() > 3000
        environment.commit(lambda txn: txn.put(layout.META, b"next", b"1")).close()
        assert resident_kb() < 300
        assert read_all() == rows
