"""Only a tombstone moves data, only into the trash, and the trash can be restored."""

import shutil
import subprocess
import time

import pytest
import trio
from attrs import evolve

from edgek.api.meta import ObjectKey
from edgek.api.volume import HostPathVolumeSource
from edgek.cluster.store.api import Delete, Replace
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.admission.steps import storage
from edgek.errors import NotFound, Unavailable
from edgek.storage.layout import on_disk
from tests.fakes.store import MemoryStore
from tests.support.storage.replica_tasks import filled, listed

HOUR = 3600


def delete_claim(rig, name="data"):
    rig.store.commit_now([Delete(ObjectKey("PersistentVolumeClaim", "default", name))])
    rig.delete_volume(f"pvc-{name}")


def renamed(volume, path):
    spec = evolve(volume.spec, host_path=HostPathVolumeSource(path=str(path)))
    return evolve(volume, metadata=evolve(volume.metadata, name=path.name), spec=spec)


async def test_the_trash_empties_after_a_day_of_uptime_across_restarts(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        path = await filled(rig)
        rig.store.commit_now([Delete(ObjectKey("PersistentVolumeClaim", "default", "data"))])
        await trio.sleep(5)
        rig.delete_volume()
        await trio.sleep(10.5 * HOUR)
        (entry,) = await listed(rig, "trash")
        assert (entry.claim_namespace, entry.claim_name, path.exists()) == (
            "default",
            "data",
            False,
        )
        assert entry.claim.requested_bytes() == 1 << 30
        assert entry.used_bytes > 0
        rig.stop()
        await trio.sleep(100 * HOUR)
        year_ahead = time.time() + 365 * 24 * HOUR
        monkeypatch.setattr(time, "time", lambda: year_ahead)
        await rig.restart()
        await trio.sleep(13.4 * HOUR)
        assert (entry.path / "rows").read_text() == "data"
        await trio.sleep(HOUR)
        assert list(rig.directory.rglob("*")) == [rig.directory / ".edgek", entry.path.parent]
        calls = len(rig.root.asked)
        await trio.sleep(HOUR)
        assert len(rig.root.asked) == calls, "nothing is checked once nothing is left"


async def test_a_tombstone_that_came_while_the_agent_was_down_counts(node, autojump_clock):
    async with node() as rig:
        path = await filled(rig)
        rig.stop()
        await trio.sleep(1)
        rig.delete_volume()
        await rig.restart()
        await rig.until(lambda: not path.exists())
        assert len(await listed(rig, "trash")) == 1


@pytest.mark.parametrize("how", ["another store", "retained", "retained at the last moment"])
async def test_an_orphan_is_never_removed(node, autojump_clock, how):
    async with node() as rig:
        path = await filled(rig, policy="Retain" if how == "retained" else "Delete")
        if how == "another store":
            rig.store = MemoryStore(rig.config)
        else:
            rig.bind("pvc-data", "data", policy="Retain")
            rig.delete_volume()
            await trio.sleep(5)
        rig.root.free = 0
        await rig.restart()
        await trio.sleep(HOUR)  # A full disk would empty the trash at once.
        (entry,) = await listed(rig, "orphans")
        assert (entry.path, entry.claim_name, entry.seconds_left) == (path, "data", None)
        assert (path / "rows").exists()


async def test_a_volume_that_is_retained_and_deleted_while_the_agent_is_down_stays(
    node, autojump_clock
):
    async with node() as rig:
        path, key = await filled(rig), rig.volume().key
        rig.stop()
        await trio.sleep(1)
        old = rig.store.get(key)
        new = {**old, "spec": {**old["spec"], "persistentVolumeReclaimPolicy": "Retain"}}
        admitted = storage.await_retention(AdmissionRequest(new, old, None, rig.config))
        rig.store.commit_now([Replace(key, admitted.doc), Delete(key)])
        rig.root.free = 0
        await rig.restart()
        await rig.until(lambda: rig.store.get(key) is None)
        await rig.restart()
        await trio.sleep(HOUR)
        assert (path / "rows").exists()


async def test_a_directory_that_a_static_volume_names_stays(node, autojump_clock):
    async with node() as rig:
        path = await filled(rig)
        rig.claim("again", local={"path": str(path)})
        rig.delete_volume()
        await trio.sleep(HOUR)
        assert (path / "rows").exists()
        assert await listed(rig, "orphans") == []


async def test_the_move_waits_until_nothing_has_the_volume_mounted(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        path = await filled(rig)
        monkeypatch.setattr(on_disk, "_is_mounted", lambda name: True)
        rig.delete_volume()
        await trio.sleep(60)
        assert path.exists()
        monkeypatch.setattr(on_disk, "_is_mounted", lambda name: False)
        await rig.until(lambda: not path.exists())


def test_a_bind_mount_in_another_namespace_is_seen(tmp_path):
    (tmp_path / "pvc-held" / "part").mkdir(parents=True)
    (tmp_path / "target").mkdir()
    script = "mount --bind pvc-held/part target && echo mounted && cat"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(["unshare", "-rm", "sh", "-c", script], cwd=tmp_path, **pipes) as holder:
        if not holder.stdout.readline():
            pytest.skip("needs a mount namespace")
        assert on_disk._is_mounted("pvc-held")
        assert not on_disk._is_mounted("pvc-hel")
    assert not on_disk._is_mounted("pvc-held")


async def test_a_short_disk_loses_the_oldest_entry_first(node, autojump_clock, monkeypatch):
    async with node() as rig:
        for name in ("z-older", "a-newer"):
            await filled(rig, name)
            delete_claim(rig, name)
            await trio.sleep(600)
        await trio.sleep(HOUR)
        older = rig.directory / ".edgek" / "trash" / "pvc-z-older"
        short = property(lambda _: 1 << 20 if older.exists() else 1 << 39)
        monkeypatch.setattr(type(rig.root), "free", short, raising=False)
        await trio.sleep(600)
        assert [entry.claim_name for entry in await listed(rig, "trash")] == ["a-newer"]
        (message,) = rig.events("TrashEmptiedEarly")
        assert "default/z-older" in message


@pytest.mark.parametrize("policy", ["Delete", "Retain"])
async def test_restored_data_is_safe_even_if_its_volume_is_never_created(
    node, autojump_clock, policy
):
    async with node() as rig:
        await filled(rig, policy=policy)
        new = renamed(rig.volume(), rig.directory / "pvc-new")
        rig.delete_volume()
        await trio.sleep(5)
        volumes = rig.pods.storage.volumes.get()
        with pytest.raises(NotFound):
            await volumes.restore("../pvc-data", new)
        path = await volumes.restore("pvc-data", new)
        await trio.sleep(48 * HOUR)
        assert [entry.path for entry in await volumes.orphans()] == [path]
        assert rig.claim("new") == path
        await rig.use(claim="new")
        assert (path / "rows").read_text() == "data"
        assert await volumes.orphans() == await volumes.trash() == []
        rig.delete_volume("pvc-new")
        await rig.until(lambda: not path.exists())


async def test_a_restore_replaces_no_data(node, autojump_clock):
    async with node() as rig:
        await filled(rig)
        other = await filled(rig, "other")
        rig.delete_volume()
        await trio.sleep(5)
        with pytest.raises(Unavailable, match="not empty"):
            await rig.pods.storage.volumes.get().restore("pvc-data", rig.volume("pvc-other"))
        assert (other / "rows").read_text() == "other"
        assert len(await listed(rig, "trash")) == 1


async def test_an_entry_stays_an_hour_on_a_full_disk(node, autojump_clock):
    async with node() as rig:
        await filled(rig)
        rig.root.free = 0
        delete_claim(rig)
        await trio.sleep(0.95 * HOUR)
        (entry,) = await listed(rig, "trash")
        assert (entry.kind, entry.epoch, entry.kept) == ("volume", 1, "")
        assert entry.time == (entry.path / "rows").stat().st_mtime
        await trio.sleep(0.1 * HOUR)
        assert await listed(rig, "trash") == []


async def test_the_last_copy_of_a_claim_stays_until_an_hour_after_its_deletion(
    node, autojump_clock
):
    async with node() as rig:
        await filled(rig)
        rig.root.free = 0
        rig.delete_volume()
        await trio.sleep(2 * HOUR)
        (entry,) = await listed(rig, "trash")
        assert entry.kept == "its claim has no intact volume"
        rig.store.commit_now([Delete(ObjectKey("PersistentVolumeClaim", "default", "data"))])
        await trio.sleep(0.9 * HOUR)
        assert entry.path.exists()
        await trio.sleep(0.2 * HOUR)
        assert not entry.path.exists()


async def test_a_damaged_record_makes_an_orphan(node, autojump_clock):
    async with node() as rig:
        path = await filled(rig)
        shutil.copytree(path, rig.directory / "pvc-copy")
        (rig.directory / ".edgek" / "pvc-copy.json").write_text('{"volume": [1]}')
        (rig.directory / "photos").mkdir()
        assert [(e.name, e.volume) for e in await listed(rig, "orphans")] == [("pvc-copy", None)]
