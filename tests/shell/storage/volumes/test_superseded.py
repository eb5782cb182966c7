"""A node disposes of its own superseded volumes, and reports their late writes."""

import os
import time

import pytest
import trio

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolumeclaim import LOSS_PREFIX, PersistentVolumeClaim
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses
from edgek.storage.volumes import mover  # noqa: F401  (An import would let virtual time pass.)
from tests.support.storage.replica_tasks import filled, listed, supersede


@pytest.mark.parametrize("later_s", [-100, 100])
async def test_writes_that_a_promotion_did_not_know_are_reported(node, autojump_clock, later_s):
    async with node() as rig:
        path, promoted_at = await filled(rig), int(time.time()) + 1000
        (path / "deep").mkdir()
        (path / "deep/rows").touch()
        os.utime(path / "deep/rows", (0, promoted_at + later_s))
        await supersede(rig, {pv.ACCOUNTED_UNTIL: str(promoted_at)})
        assert rig.volume().time(pv.WRITTEN_AT) == promoted_at + later_s
        found = losses.of(rig.cache.snapshot.get(PersistentVolumeClaim, "default", "data"))
        expected = [(promoted_at, promoted_at + later_s, "pvc-data")] if later_s > 0 else []
        assert [(loss.since, loss.until, loss.copy) for loss in found] == expected


@pytest.mark.parametrize(
    ("was_used", "files", "reported"),
    [
        pytest.param(False, [], [], id="made-on-a-new-host"),
        pytest.param(False, [".gitkeep"], [], id="cloned-on-a-new-host"),
        pytest.param(False, ["deep/rows"], ["pvc-data"], id="old-disk-in-a-new-host"),
        pytest.param(True, [], ["pvc-data"], id="emptied-by-its-pods"),
    ],
)
async def test_a_new_empty_folder_is_no_late_write(
    node, autojump_clock, tmp_path, was_used, files, reported
):
    folder = tmp_path / "folder"
    (folder / "deep").mkdir(parents=True)
    for name in files:
        (folder / name).touch()
    async with node() as rig:
        rig.claim(policy="Retain", hostPath={"path": str(folder)})
        if was_used:
            await rig.use()
        await supersede(rig, {pv.CREATED: "true", pv.ACCOUNTED_UNTIL: "1000"})
        assert pv.WRITTEN_AT in rig.volume().metadata.annotations
        found = losses.of(rig.cache.snapshot.get(PersistentVolumeClaim, "default", "data"))
        assert [loss.copy for loss in found] == reported


async def test_the_source_of_a_confirmed_move_goes_to_the_trash(node, autojump_clock):
    async with node() as rig:
        await filled(rig, policy="Retain")
        await supersede(rig, {pv.DISCARD: "true"})
        (entry,) = await listed(rig, "trash")
        assert (entry.path / "rows").read_text() == "data"


@pytest.mark.parametrize("policy", ["Delete", "Retain"])
async def test_a_volume_that_was_deleted_meanwhile_is_reported_once(node, autojump_clock, policy):
    def claim():
        return rig.cache.snapshot.get(PersistentVolumeClaim, "default", "data")

    async with node() as rig:
        os.utime(await filled(rig, policy=policy) / "rows", (0, time.time() + 1000))
        rig.stop()
        await trio.sleep(1)
        rig.delete_volume()
        rig.bind("pvc-next", "data", node="other")
        new = rig.volume("pvc-next")
        rig.store.commit_now(edit(new, with_annotations(new, {pv.EPOCH: "2"})))
        await rig.restart()
        await trio.sleep(5)
        (loss,) = losses.of(claim())
        assert loss.copy == "pvc-data"
        dismissed = {n: None for n in claim().metadata.annotations if n.startswith(LOSS_PREFIX)}
        rig.store.commit_now(edit(claim(), with_annotations(claim(), dismissed)))
        await rig.restart()
        await trio.sleep(70)
        assert losses.of(claim()) == []
