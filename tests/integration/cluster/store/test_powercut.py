"""Power cuts: every legal image of the disk opens, and shows exactly what was acknowledged.

One run of commits is recorded: each write and sync of the journal, and what each LMDB commit
changed in its file. Then images are built of moments in between: what was synced is there; of
what was not, any subset of the sectors. LMDB's own order is taken from its documentation: all
data pages, a sync, then one meta page (a sector, whole or not).

EDGEK_POWERCUT_IMAGES sets how many: 200 in an ordinary run, 2,000 before a release.
"""

from __future__ import annotations

import fcntl
import os
import random
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import lmdb
import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import decode_entry, verify
from edgek.cluster.store import layout
from edgek.cluster.store.api import Apply, Delete, PutStatus, Write
from edgek.cluster.store.disk import journaled, journalfile, writer
from edgek.cluster.store.disk.databases import LmdbTxn
from edgek.cluster.store.disk.journal import BLOCK_BYTES
from edgek.cluster.store.disk.journalfile import JournalFile
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.cluster.store.history import Meta
from edgek.config import Config

IMAGES = int(os.environ.get("EDGEK_POWERCUT_IMAGES", "200"))
COMMITS = 80
SECTOR_BYTES = 512
PAGE_BYTES = 4096
META_BYTES = 2 * PAGE_BYTES  # LMDB's two meta pages
JOURNAL_BYTES = 24 * BLOCK_BYTES
CHECKPOINT_BYTES = 9 * BLOCK_BYTES
WEB = ObjectKey("Deployment", "default", "web")

Shown = dict[str, str]  # ConfigMap name -> its value


class Event(NamedTuple):
    what: str  # write, sync: the journal's; commit: LMDB's; begin, end: a client's
    at: int = 0
    data: bytes = b""
    shown: Shown | None = None


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    """A journal that comes round every few commits."""
    monkeypatch.setattr(journalfile, "JOURNAL_BYTES", JOURNAL_BYTES)
    monkeypatch.setattr(journaled, "CHECKPOINT_BYTES", CHECKPOINT_BYTES)
    monkeypatch.setattr(writer, "STRAIGHT_CHANGES", 8)


@pytest.fixture
def disks(tmp_path: Path) -> Iterator[Path]:
    """Where images are built: in memory if there is any. Their syncs prove nothing here."""
    memory = Path("/dev/shm")
    there = memory if os.access(memory, os.W_OK) else tmp_path
    with tempfile.TemporaryDirectory(dir=there, prefix="edgek-powercut-") as folder:
        yield Path(folder)


def opened(folder: Path) -> Any:
    config = Config(node_name="n", state_dir=folder, log_revisions_kept=40)
    return open_store(config, cluster_id="c", node_key="k")


# --- recording --------------------------------------------------------------------------------


class Disk:
    """The events of one run, and the files as they were when it began."""

    def __init__(self, folder: Path) -> None:
        self.store = folder / "store"
        self.data = (self.store / "data.mdb").read_bytes()
        self.journal = (self.store / "journal").read_bytes()
        self.events: list[Event] = []

    def record(self, patch: pytest.MonkeyPatch) -> None:
        write, commit = JournalFile._write, LmdbTxn.commit

        def written(file: JournalFile, data: bytes, at: int) -> None:
            assert fcntl.fcntl(file._fd, fcntl.F_GETFL) & os.O_DSYNC
            self.events.append(Event("write", at, data))
            write(file, data, at)
            self.events.append(Event("sync"))

        def committed(txn: LmdbTxn) -> None:
            commit(txn)
            self.events.append(Event("commit", 0, (self.store / "data.mdb").read_bytes()))

        patch.setattr(JournalFile, "_write", written)
        patch.setattr(LmdbTxn, "commit", committed)


def model(shown: Shown, rng: random.Random, n: int) -> tuple[list[Write], Shown]:
    """One client's next commit, and what is shown after it."""
    after = dict(shown)
    writes: list[Write] = []
    for _ in range(rng.choice((1, 1, 1, 2, 12))):
        name = rng.choice("abcdefgh")
        key = ObjectKey("ConfigMap", "default", name)
        if name in after and rng.random() < 0.25:
            writes.append(Delete(key))
            del after[name]
        else:
            value = f"{n}." + "x" * rng.randrange(4000)
            writes.append(Apply(key, {"data": {"v": value}}))
            after[name] = value
    return writes, after


async def run(folder: Path, rng: random.Random) -> Disk:
    async with opened(folder) as store:
        await store.commit([Apply(WEB, {"spec": {"replicas": 1}})])
    async with opened(folder) as store:
        disk = Disk(folder)
        with pytest.MonkeyPatch.context() as patch:
            disk.record(patch)
            shown: Shown = {}
            for n in range(COMMITS):
                writes, after = model(shown, rng, n)
                disk.events.append(Event("begin", shown=after))
                await store.commit(writes)
                disk.events.append(Event("end", shown=after))
                shown = after
                await store.commit([PutStatus(WEB, {"seen": n})])
    return disk


# --- images -----------------------------------------------------------------------------------


class Image(NamedTuple):
    data: bytes
    journal: bytes
    acknowledged: Shown
    perhaps: Shown  # the same, or what a commit in flight would show


def image(disk: Disk, upto: int, rng: random.Random) -> Image:
    """A cut after event `upto` began: it may be there in part."""
    data, journal = disk.data, bytearray(disk.journal)
    unsynced: list[Event] = []
    acknowledged: Shown = {}
    perhaps: Shown = {}
    for i, event in enumerate(disk.events[: upto + 1]):
        if event.what == "write":
            unsynced.append(event)
        elif event.what == "sync" and i < upto:
            for done in unsynced:
                journal[done.at : done.at + len(done.data)] = done.data
            unsynced.clear()
        elif event.what == "commit":
            data = event.data if i < upto else commit_cut(data, event.data, rng)
        elif event.what == "begin":
            assert event.shown is not None
            perhaps = event.shown
        elif event.what == "end":
            assert event.shown is not None
            acknowledged = perhaps = event.shown
    for torn in unsynced:
        tear(journal, torn.at, torn.data, rng)
    return Image(data, bytes(journal), acknowledged, perhaps)


def tear(file: bytearray, at: int, data: bytes, rng: random.Random) -> None:
    """Some sectors of `data` arrive, perhaps all or none."""
    share = rng.choice((0.0, 0.5, 0.9, 1.0))
    for start in range(0, len(data), SECTOR_BYTES):
        if rng.random() < share:
            part = data[start : start + SECTOR_BYTES]
            file[at + start : at + start + len(part)] = part


def commit_cut(before: bytes, after: bytes, rng: random.Random) -> bytes:
    """Data pages in part with the old meta pages, or all of them with or without the new one."""
    size = max(len(before), len(after))
    out = bytearray(before.ljust(size, b"\0"))
    if rng.random() < 0.7:
        for at in range(META_BYTES, size, PAGE_BYTES):
            tear(out, at, after[at : at + PAGE_BYTES], rng)
        return bytes(out)
    out[META_BYTES:] = after[META_BYTES:].ljust(size - META_BYTES, b"\0")
    if rng.random() < 0.5:
        out[:META_BYTES] = after[:META_BYTES]
    return bytes(out)


# --- what must hold ---------------------------------------------------------------------------


def shown_by(store: LmdbStore) -> Shown:
    return {d["metadata"]["name"]: d["data"]["v"] for d in store.list("ConfigMap").docs}


async def check(folder: Path, cut: Image, again: bool) -> None:
    (folder / "store").mkdir(parents=True)
    (folder / "store" / "data.mdb").write_bytes(cut.data)
    (folder / "store" / "journal").write_bytes(cut.journal)
    last = ObjectKey("ConfigMap", "default", "last")
    async with opened(folder) as store:
        now = shown_by(store)
        assert now in (cut.acknowledged, cut.perhaps)
        await store.commit([Apply(last, {"data": {"v": "here"}})])
        if again:  # and a second cut, right after
            data, journal = ((folder / "store" / f).read_bytes() for f in ("data.mdb", "journal"))
    check_chain(folder)
    if again:
        shown = {**now, "last": "here"}
        await check(folder / "again", Image(data, journal, shown, shown), False)


def check_chain(folder: Path) -> None:
    env = lmdb.open(str(folder / "store"), max_dbs=16)
    try:
        with env.begin() as txn:
            rows = {
                name: list(txn.cursor(env.open_db(name.encode(), txn=txn)))
                for name in layout.DATABASES
            }
    finally:
        env.close()
    meta = Meta.load(dict(rows["meta"])[b"state"])
    entries = [(layout.from_u64(k[-8:]), decode_entry(v)) for k, v in rows["replication"]]
    assert verify(entries, meta.base_seq, meta.base_hash) == meta.head
    assert entries[-1][0] == meta.seq
    for _, value in rows["records"]:
        assert layout.decode_record_value(value)[0] <= meta.revision


@pytest.mark.timeout(180 + IMAGES)  # a tenth of a second each; more on a loaded machine
def test_nothing_acknowledged_is_lost_to_a_power_cut(disks, tmp_path):
    seed = 20261125
    rng = random.Random(seed)
    disk = trio.run(run, tmp_path / "run", rng)
    kinds = [e.what for e in disk.events]
    assert kinds.count("sync") > COMMITS // 2
    assert kinds.count("commit") > 10  # checkpoints and large groups
    torn = 0
    for n in range(IMAGES):
        upto = rng.randrange(len(disk.events))
        cut = image(disk, upto, rng)
        torn += cut.acknowledged != cut.perhaps
        try:
            trio.run(check, disks / f"{n}", cut, n % 10 == 0)
        except BaseException:
            print(f"seed {seed}, image {n}, cut at event {upto}: {disk.events[upto].what}")
            raise
        shutil.rmtree(disks / f"{n}")
    assert torn > IMAGES // 10


async def _forgets(folder: Path, rng: random.Random) -> Disk:
    """A run whose journal never syncs."""
    disk = await run(folder, rng)
    disk.events = [e for e in disk.events if e.what != "sync"]
    return disk


async def _reuses_early(folder: Path, rng: random.Random) -> Disk:
    """A run whose checkpoints start the journal anew before the databases are synced."""
    disk = await run(folder, rng)
    events = disk.events
    for i in [i for i, e in enumerate(events) if e.what == "commit"]:
        later = next((n for n in range(i, len(events)) if events[n].what == "sync"), i)
        events.insert(later, events.pop(i))
    return disk


@pytest.mark.parametrize("planted", [_forgets, _reuses_early])
def test_the_images_find_a_store_that_lies(disks, planted):
    """The check itself: planted bugs are seen within a few hundred images."""
    rng = random.Random(1)
    disk = trio.run(planted, disks / "run", rng)
    with pytest.RaisesGroup(AssertionError, allow_unwrapped=True, flatten_subgroups=True):
        for n in range(300):
            cut = image(disk, rng.randrange(len(disk.events)), rng)
            trio.run(check, disks / f"{n}", cut, False)
