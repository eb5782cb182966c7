"""Disks that really refuse, full or read-only: a small tmpfs in a mount namespace of our own."""

from __future__ import annotations

import subprocess
import sys

import pytest

from tests.support import privileges
from tests.support.paths import ROOT

SCRIPT = r"""
import subprocess, sys
from pathlib import Path
import trio
from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.errors import StoreUnavailable
from edgek.cluster.store.api import Apply, PutStatus, Create
from edgek.cluster.store.disk.lmdb import open_store

disk = Path(sys.argv[1])
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "none", disk], check=True)
web = ObjectKey("Deployment", "default", "web")


def cm(i):
    doc = {"data": {"k": "v" * 50_000}}
    return Apply(ObjectKey("ConfigMap", "default", f"c{i:04}"), doc)


async def main():
    filler = disk / "filler"
    filler.write_bytes(b"x" * (1 << 20))
    async with open_store(Config(node_name="n", state_dir=disk), cluster_id="c", node_key="k") as s:
        await s.commit([Create(web, {"spec": {"replicas": 1}})])
        n = 0
        try:
            while n < 1000:
                await s.commit([cm(n)])
                n += 1
        except StoreUnavailable as error:
            print(error)
        assert 0 < n < 1000
        before, count = s.revision(), len(s.list("ConfigMap").docs)
        assert count == n
        assert "No space" in s.statistics().read_only_reason
        await s.commit([PutStatus(web, {"replicas": 1})])
        assert s.get(web)["status"] == {"replicas": 1}
        for _ in range(3):
            try:
                await s.commit([cm(n)])
            except StoreUnavailable:
                continue
            raise AssertionError("written to a full disk")
        well = trio.Event()
        s.listen(lambda refusal: None if refusal else well.set())
        assert not well.is_set()
        filler.unlink()
        with trio.fail_after(30):  # it tries again by itself: nothing is written meanwhile
            await well.wait()
        (w,) = await s.commit([cm(n)])
        assert w.revision == before + 2
        assert s.statistics().read_only_reason == ""
        n += 1
    async with open_store(Config(node_name="n", state_dir=disk), cluster_id="c", node_key="k") as s:
        assert len(s.list("ConfigMap").docs) == n
        assert s.get(web)["status"] == {"replicas": 1}
        assert all(len(d["data"]["k"]) == 50_000 for d in s.list("ConfigMap").docs)
    print("recovered")


trio.run(main)
"""


READ_ONLY = r"""
import shutil, subprocess, sys, traceback
from pathlib import Path
import trio
from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.errors import StoreUnavailable
from edgek.cluster.store.api import Apply, PutStatus, Create
from edgek.cluster.store.disk.lmdb import open_store

disk = Path(sys.argv[1])
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=80m", "none", disk], check=True)
web = ObjectKey("Deployment", "default", "web")
password = Apply(ObjectKey("Secret", "default", "db"), {"data": {"k": "v"}})


def opened(folder):
    return open_store(Config(node_name="n", state_dir=folder), cluster_id="c", node_key="k")


def remount(how):
    subprocess.run(["mount", "-o", f"remount,{how}", disk], check=True)


async def refuses(store, words):
    told = []
    store.listen(told.append)
    assert words in told[0] and words in store.statistics().read_only_reason
    assert store.get(web)["spec"] == {"replicas": 1}
    assert len(store.list("Secret").docs) == 1
    try:
        await store.commit([Create(ObjectKey("ConfigMap", "default", "c"), {"data": {}})])
    except StoreUnavailable as error:
        assert words in str(error)
    else:
        raise AssertionError("written")
    (w,) = await store.commit([PutStatus(web, {"replicas": 1})])
    assert store.get(web) == w.doc
    return w


async def read_only(crashed):
    remount("ro")
    for _ in range(2):  # and again: the second run knows nothing of the first
        async with opened(crashed) as store:
            given = await refuses(store, "Read-only file system")
            last = store.revision()
    try:
        async with opened(crashed) as store:
            assert store.revision() != last
            remount("rw")
            with trio.fail_after(60):
                await trio.sleep_forever()
    except* StoreUnavailable as group:  # the agent's next start uses it
        assert "is writable again" in "".join(traceback.format_exception(group))
    async with opened(crashed) as store:
        assert store.statistics().read_only_reason == ""
        await store.commit([Create(ObjectKey("ConfigMap", "default", "c"), {"data": {}})])


async def main():
    async with opened(disk) as store:
        await store.commit([Create(web, {"spec": {"replicas": 1}})])
        await store.commit([password])
        shutil.copytree(disk / "store", disk / "crashed" / "store")
        shutil.copy(disk / "secrets.key", disk / "crashed")
    await read_only(disk / "crashed")
    print("recovered")


trio.run(main)
"""


UPGRADED = r"""
import subprocess, sys
from pathlib import Path
import trio
from edgek.api.meta import ObjectKey
from edgek.config import Config
from edgek.errors import StoreUnavailable
from edgek.cluster.store.disk import encryption as sealed, lmdb
from edgek.cluster.store.api import Apply

disk = Path(sys.argv[1])
subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "none", disk], check=True)
key, web = disk / "secrets.key", ObjectKey("ConfigMap", "default", "web")
password = ObjectKey("Secret", "default", "db")
doc = {"data": {"k": "dg=="}}


def opened():
    config = Config(node_name="n", state_dir=disk)
    return lmdb.open_store(config, cluster_id="c", node_key="k")


async def main():
    seal, reseal = sealed.Seal.close, lmdb.reseal
    sealed.Seal.close, lmdb.reseal = lambda self, db, key, value: value, lambda txn, seal: False
    async with opened() as store:
        await store.commit([Apply(password, doc), Apply(web, {"data": {}})])
    sealed.Seal.close, lmdb.reseal = seal, reseal
    key.unlink()  # as an edgek leaves it that knew of no keys
    filler = disk / "filler"
    with filler.open("wb", buffering=0) as file:
        try:
            while file.write(bytes(4096)):
                pass
        except OSError:
            print("full")
    async with opened() as store:
        assert store.get(password)["data"] == doc["data"]
        assert "secrets.key" in store.statistics().read_only_reason
        try:
            await store.commit([Apply(web, {"data": {"a": "b"}})])
        except StoreUnavailable as error:
            print(error, error.hint)
        else:
            raise AssertionError("written without a key")
        assert not key.exists()
        well = trio.Event()
        store.listen(lambda refusal: None if refusal else well.set())
        filler.unlink()
        with trio.fail_after(30):
            await well.wait()
        assert key.exists()
        await store.commit([Apply(web, {"data": {"a": "b"}})])
    async with opened() as store:
        assert store.get(password)["data"] == doc["data"]
        assert store.get(web)["data"] == {"a": "b"}
        assert store.statistics().read_only_reason == ""
    print("recovered")


trio.run(main)
"""


def run(script: str, *argv: str) -> str:
    done = subprocess.run(
        ["unshare", "-m", sys.executable, "-c", script, *argv],
        capture_output=True,
        text=True,
        timeout=150,
        cwd=ROOT,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_a_full_disk_is_survived_and_left_again(tmp_path):
    reasons = run(SCRIPT, str(tmp_path))
    assert "No space left on device" in reasons
    assert reasons.endswith("recovered\n")


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_a_store_on_a_read_only_disk_is_read_and_used_again_later(tmp_path):
    assert run(READ_ONLY, str(tmp_path)).endswith("recovered\n")


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
def test_an_older_store_on_a_full_disk_is_read_until_there_is_room_for_a_key(tmp_path):
    reasons = run(UPGRADED, str(tmp_path))
    assert reasons.startswith("full\n")
    assert "No space left on device" in reasons
    assert reasons.endswith("recovered\n")
