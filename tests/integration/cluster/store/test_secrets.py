"""Secrets on a real disk: sealed in the databases and in the journal, whatever happened before."""

from __future__ import annotations

import base64
import json
import shutil
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import log
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply, Delete
from edgek.cluster.store.disk import secretkeys
from edgek.cluster.store.disk.encryption import Seal
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.config import Config
from edgek.errors import StoreUnavailable

CANARY = "canary-3f9a1c"
DOC = {"data": {"password": CANARY}}
DB = ObjectKey("Secret", "default", "db")
OPEN = ObjectKey("ConfigMap", "default", "open")


def opened(folder: Path, node: str = "k") -> AbstractAsyncContextManager[LmdbStore]:
    config = Config(node_name="n1", state_dir=folder)
    return open_store(config, cluster_id="c", node_key=node)


def shows(folder: Path, text: str = CANARY) -> list[str]:
    """The store's files that hold `text`."""
    files = (f for f in (folder / "store").iterdir() if f.is_file())
    return sorted(f.name for f in files if text.encode() in f.read_bytes())


def copied(folder: Path, to: Path) -> Path:
    """The state directory as it is now: what a crash leaves, or a thief takes."""
    shutil.copytree(folder, to, ignore=shutil.ignore_patterns("edgek.lock", "lock.mdb"))
    return to


async def test_no_file_of_the_store_holds_one(tmp_path):
    here = tmp_path / "here"
    async with opened(here) as store:
        await store.commit([Apply(OPEN, {"data": {"k": "legible"}}), Apply(DB, DOC)])
        await store.commit([Apply(DB, {"data": {"password": CANARY, "n": "2"}})])
        crashed = copied(here, tmp_path / "crashed")
        assert shows(here, "legible") == ["journal"]  # this test can see what is not sealed
        assert shows(here) == []
    assert shows(here, "legible") == ["data.mdb", "journal"]
    assert shows(here) == []
    async with opened(crashed) as store:
        assert store.get(DB)["data"] == {"password": CANARY, "n": "2"}
        assert len(store.list("Secret").docs) == 1
        await store.commit([Delete(DB)])
    assert shows(crashed) == []


async def test_peers_get_the_log_whole_and_seal_it_with_their_own_key(tmp_path):
    here, there = tmp_path / "here", tmp_path / "there"
    async with opened(here) as store, opened(there, "other") as peer:
        await store.commit([Apply(DB, DOC)])
        await store.commit([Apply(OPEN, {"data": {}})])
        origin = store.replica.origin
        entries = store.replica.entries(origin, 0, count_max=9, bytes_max=1 << 20)
        chain = [(seq, log.decode_entry(data)) for seq, data in entries]
        assert log.verify(chain, 0, log.GENESIS) == store.replica.position(origin).head
        await peer.commit([Adopt(origin, tuple(entries))])
        assert peer.get(DB)["data"] == DOC["data"]
        assert peer.replica.position(origin).head == store.replica.position(origin).head
        assert shows(there) == []
    assert (here / secretkeys.FILE).read_bytes() != (there / secretkeys.FILE).read_bytes()


async def test_what_an_older_edgek_wrote_is_sealed_at_the_next_start(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(Seal, "close", lambda self, db, key, value: value)
        patch.setattr("edgek.cluster.store.disk.lmdb.reseal", lambda txn, seal: False)
        async with opened(tmp_path) as store:
            await store.commit([Apply(DB, DOC)])
    assert "data.mdb" in shows(tmp_path)
    async with opened(tmp_path) as store:
        assert store.get(DB)["data"] == DOC["data"]
    assert sealed_rows(tmp_path) == 3


async def test_the_key_can_be_changed_and_the_old_one_thrown_away(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Apply(DB, DOC)])
    file = tmp_path / secretkeys.FILE
    new = base64.b64encode(b"n" * 32) + b"\n"
    file.write_bytes(new + file.read_bytes())
    async with opened(tmp_path):
        pass
    file.write_bytes(new)
    async with opened(tmp_path) as store:
        assert store.get(DB)["data"] == DOC["data"]


async def test_a_lost_key_keeps_the_store_shut_and_says_what_to_restore(tmp_path):
    async with opened(tmp_path) as store:
        await store.commit([Apply(DB, DOC)])
    file = tmp_path / secretkeys.FILE
    kept = file.read_bytes()
    file.unlink()
    with pytest.raises(StoreUnavailable, match="encrypts its Secrets is missing") as caught:
        async with opened(tmp_path):
            pass
    assert secretkeys.FILE in caught.value.hint
    file.write_bytes(kept)
    async with opened(tmp_path) as store:
        assert store.get(DB)["data"] == DOC["data"]


def sealed_rows(folder: Path) -> int:
    import lmdb

    env = lmdb.open(str(folder / "store"), max_dbs=16, readonly=True)
    with env.begin() as txn:
        dbs = [env.open_db(n, txn=txn) for n in (b"records", b"log", b"replication")]
        values = [bytes(value) for db in dbs for _, value in txn.cursor(db)]
    env.close()
    assert not any(CANARY in json.dumps(str(value)) for value in values)
    return sum(value.startswith(b"\x80") for value in values)
