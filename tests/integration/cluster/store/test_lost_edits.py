"""Lost edits on the disk: they are sealed in a Secret, and the last release reads past them."""

import json
import time

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication import digests
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.replication.registers import WriteStamp, decode_record, encode
from edgek.cluster.store.api import Apply, Delete
from edgek.cluster.store.disk.lmdb import open_store
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.authors import WRITER
from edgek.cluster.store.edits.lost_edits import LostEdit, LostEdits
from edgek.config import Config
from tests.fakes.store import MemoryStore
from tests.support import release
from tests.support.cluster.replicas import hand_over
from tests.support.paths import ROOT

KEY = ObjectKey("Secret", "default", "s")
LOST_VALUE = "bG9zdC1hbmQtc2VjcmV0"


def opened(folder):
    return open_store(Config(node_name="n1", state_dir=folder), cluster_id="c", node_key="n1")


async def adopt(source, target):
    origin = source.replica.origin
    rows = source.replica.entries(origin, 0, count_max=100, bytes_max=1 << 20)
    await target.commit([Adopt(origin, tuple(rows))])


async def lose_an_edit(store):
    """Return a store that has seen only the creation."""
    WRITER.set("client/ann")
    winner, behind = (
        MemoryStore(cluster_id="c", node_key=name, clock=lambda: time.time() + 5) for name in "ab"
    )
    await store.commit([Apply(KEY, {"data": {"k": "old"}})])
    hand_over(store, winner)
    hand_over(store, behind)
    await store.commit([Apply(KEY, {"data": {"k": LOST_VALUE}})])
    await winner.commit([Apply(KEY, {"data": {"k": "wins"}})])
    await adopt(winner, store)
    await store.commit([Apply(KEY, {"data": {"k": "later"}})])
    return behind


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_a_secrets_lost_value_is_never_on_the_disk_in_the_clear(tmp_path, is_deleted):
    async with opened(tmp_path) as store:
        behind = await lose_an_edit(store)
        if is_deleted:
            await behind.commit([Delete(KEY)])
            await adopt(behind, store)
    async with opened(tmp_path) as store:
        kept = [conflict.lost.value for conflict in store.replica.conflicts(KEY)]
        assert kept == ([] if is_deleted else [{"data": {"k": LOST_VALUE}}])
        assert len(store.replica.deleted_edits()) == (2 if is_deleted else 0)
    files = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert not any(LOST_VALUE.encode() in path.read_bytes() for path in files)


def as_the_release_sees_it(folder, origins, rows):
    from pathlib import Path

    import trio

    from edgek.api.meta import ObjectKey
    from edgek.cluster.replication import digests
    from edgek.cluster.replication.foreign import Adopt
    from edgek.cluster.store.api import Apply
    from edgek.cluster.store.disk.lmdb import open_store
    from edgek.config import Config
    from tests.fakes.store import MemoryStore

    key = ObjectKey("Secret", "default", "s")

    def seen(store):
        (body,) = store.replica.records(b"", count_max=9, bytes_max=1 << 20)[0].values()
        doc = store.get(key)
        return [sorted(doc["metadata"]), doc["data"], digests.of_record(body)]

    async def roll_back():
        config = Config(node_name="n1", state_dir=Path(folder))
        async with open_store(config, cluster_id="c", node_key="n1") as store:
            before = seen(store)
            await store.commit([Apply(key, {"data": {"k": "by the release"}})])
            return before

    member = MemoryStore(cluster_id="c", node_key="member")
    for name, entries in zip(origins, rows, strict=True):
        member.commit_now([Adopt(name, tuple((n, bytes.fromhex(row)) for n, row in entries))])
    return [trio.run(roll_back), seen(member)]


@pytest.mark.skipif(not release.is_available(), reason="needs the release's commit")
async def test_the_release_opens_such_a_store_and_follows_its_log_to_the_same_digest(tmp_path):
    (folder := tmp_path / "state").mkdir()
    async with opened(folder) as store:
        await lose_an_edit(store)
        replica, doc = store.replica, store.get(KEY)
        ours = [
            sorted(doc["metadata"]),
            doc["data"],
            digests.of_record(encode(replica.record(KEY))),
        ]
        origins = sorted(replica.positions())
        logs = [replica.entries(name, 0, count_max=100, bytes_max=1 << 20) for name in origins]
    rows = [[(seq, row.hex()) for seq, row in log] for log in logs]
    theirs = release.call(release.LAST, tmp_path, as_the_release_sees_it, folder, origins, rows)
    assert theirs == [ours, ours]
    async with opened(folder) as store:
        assert store.get(KEY)["data"] == {"k": "by the release"}


def test_the_first_format_of_lost_edits_is_read():
    data = (ROOT / "fixtures" / "store" / "lost-1.json").read_bytes()
    record, node = decode_record(data), "a" * 16
    edit = LostEdit("spec", {"data": {"k": "lost"}}, WriteStamp(1_790_000_000_000, 0, node, 1, 4))
    ended = (("scale", WriteStamp(1_789_000_000_000, 0, node, 1, 2)),)
    assert lost_edits.of(record) == LostEdits((edit,), ended, {node: 3}, {node: 1})
    assert json.loads(encode(record)) == json.loads(data)
