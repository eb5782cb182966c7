"""The snapshots of restore points and the rewinds to them, with real workers."""

import os
from contextlib import asynccontextmanager

import pytest

from edgek.controllers.storage import move
from edgek.errors import Conflict, Unavailable
from edgek.storage.copies import point_snapshots, workers
from edgek.storage.copies.findings import Findings
from edgek.storage.copies.interface import copy_name
from edgek.storage.volumes import mover
from tests.integration.storage.copies.copying import fill, pair, pytestmark, successor  # noqa: F401
from tests.integration.storage.copies.point_project import Project


@pytest.fixture
async def project(pair):  # noqa: F811
    fill(pair.source)
    (pair.source / "photo").write_bytes(os.urandom(1 << 20))
    return Project(pair)


def inodes(top):
    return {path.lstat().st_ino for path in top.rglob("*")}


async def test_points_and_a_restore_write_only_what_changed(project):
    live = project.live
    (live / "table").write_bytes(os.urandom(1 << 20))
    await project.take("one")
    before = project.tree(live)
    photo = (live / "photo").stat().st_ino
    (live / "table").write_bytes(os.urandom(1 << 19))
    estimate = await project.volumes.points.bytes_to_take(project.rig.volume(), (), Findings())
    assert estimate.written_bytes == 1 << 19
    assert (await project.take("two")).written_bytes // 10000 == (1 << 19) // 10000

    await project.begin_restore("one", "two")
    await project.restored()
    assert project.tree(live) == before == project.tree(await project.path("one"))
    assert (live / "photo").stat().st_ino == photo
    assert inodes(live).isdisjoint(inodes(await project.path("one")))
    assert project.rig.volume().epoch() == 2
    assert (await project.take("three")).written_bytes < 10000


async def test_an_unsaved_edit_holds_up_a_restore_and_what_could_harm_that(project, monkeypatch):
    monkeypatch.setattr(mover, "RETRY_S", 0.5)
    await project.take("one")
    (project.live / "late").write_text("only here")
    await project.begin_restore("one", "one")
    await project.until(lambda volume: volume.status.reason == move.PROBLEM)
    assert "'late' was changed meanwhile" in move.state(project.rig.volume(), project.snapshot)[0]
    with pytest.raises(Conflict):
        await project.volumes.snapshots.remove(project.uid, "one")
    with pytest.raises(Unavailable, match="is being restored"):
        await project.volumes.snapshots.take(project.rig.volume(), "half", 0, print)
    (project.live / "late").unlink()
    await project.restored()


async def test_what_either_point_left_out_stays(project):
    live = project.live
    await project.take("one", ["dir/empty"])
    (live / "dir/empty/film").write_text("new")
    (live / "new/music").mkdir(parents=True)
    (live / "new/other").touch()
    assert (await project.take("two", ["new/music"])).left_out == ("new/music",)
    await project.begin_restore("one", "two")
    await project.restored()
    assert (live / "dir/empty/film").read_text() == "new"
    assert [path.name for path in (live / "new").iterdir()] == ["music"]


async def test_no_volume_gets_a_shared_file(project, pair):  # noqa: F811
    for name in ("one", "two", "three"):
        await project.take(name)
    volumes = project.volumes
    pair.far = pair.near  # The successors are on the same disk.
    await volumes.copies.activate(copy_name(project.uid, "two"), successor(pair, "pvc-activated"))
    await volumes.copies.discard(copy_name(project.uid, "three"))
    (entry,) = await volumes.trash()
    undeleted = await volumes.restore(entry.name, successor(pair, "pvc-undeleted"))
    for made in (undeleted, undeleted.with_name("pvc-activated")):
        assert project.tree(made) == project.tree(project.live)
        assert inodes(made).isdisjoint(inodes(await project.path("one")))
    assert await volumes.trash() == []


async def test_a_freeze_that_does_not_last_is_followed_by_a_stop(project, monkeypatch):
    await project.take("frozen", stops=lambda _: False)
    assert not project.was_held

    @asynccontextmanager
    async def thawing(*_, **__):
        yield
        (project.live / "late").write_text("after the thaw")
        raise Unavailable("the time limit passed")

    monkeypatch.setattr(point_snapshots, "freeze_project", thawing)
    await project.take("stopped", stops=lambda _: False)
    assert project.was_held
    assert (await project.path("stopped")).parent.name == "1", "it was renewed in place"
    assert project.tree(await project.path("stopped")) == project.tree(project.live)


async def test_a_snapshot_that_lacks_a_file_is_refused_before_the_restore(project):
    await project.take("one")
    (await project.path("one") / "photo").unlink()
    (project.live / "photo").write_text("edited")
    with pytest.raises(Conflict, match="'photo' is missing"):
        await project.survey("one")


async def test_a_restore_gets_another_target_whether_its_rewind_has_ended_or_is_stuck(
    project, monkeypatch
):
    monkeypatch.setattr(mover, "RETRY_S", 0.5)
    for name in ("one", "two", "present"):
        (project.live / "table").write_text(name)
        await project.take(name)
    present = project.tree(project.live)
    await project.begin_restore("one", "present")
    await project.restored()
    await project.survey("two", request="r")
    (await project.path("two") / "table").unlink()  # The comparison is over.
    await project.begin_restore("two", "present", "r")
    await project.until(lambda volume: volume.status.reason == move.PROBLEM)
    with pytest.raises(Conflict):
        await project.volumes.snapshots.remove(project.uid, "one")
    await project.begin_restore("present", "present")
    await project.restored()
    assert project.tree(project.live) == present


async def test_an_update_that_freezes_nothing_has_no_limit(project, monkeypatch):
    monkeypatch.setattr(point_snapshots, "FREEZE_S", 0)
    await project.take("slow", stops=lambda _: True)
    assert not project.was_held


@pytest.mark.parametrize(("saved_by", "walks"), [("this", False), ("another", True)])
async def test_a_rewind_walks_unless_its_request_has_saved_the_present(
    project, monkeypatch, saved_by, walks
):
    await project.take("one")
    await project.survey("one", request="this")
    await project.take("present")
    project.volumes.findings.of(saved_by).saved.add("present")
    no_walk = "; from edgek.storage.worker import listing; del listing.walk; main()"
    monkeypatch.setattr(workers, "_START", workers._START.replace("; main()", no_walk))
    await project.begin_restore("one", "present", "this")
    if walks:
        await project.until(lambda volume: "'walk'" in (volume.status.message or ""))
    else:
        await project.restored()


@pytest.mark.parametrize("harm", ["rewritten", "opened up"])
async def test_a_file_that_is_damaged_after_its_check_replaces_no_live_one(project, harm):
    (project.live / "ledger").write_text("old")
    await project.take("one")
    (project.live / "ledger").write_text("newer")
    await project.survey("one", request="r")
    await project.take("present")
    stored = await project.path("one") / "ledger"
    if harm == "rewritten":
        stored.write_text("bad")
    else:
        stored.chmod(0o4777)
    await project.begin_restore("one", "present", "r")
    await project.until(lambda volume: volume.status.reason == move.PROBLEM)
    assert "'ledger'" in project.rig.volume().status.message
    assert (project.live / "ledger").read_text() == "newer"


async def test_the_files_that_a_restore_changes_are_counted(project):
    live = project.live
    (live / "cache").mkdir()
    for name in ("lost\n\udcff", "edited", "closed", "touched", "cache/x"):
        (live / name).write_text("old")
    await project.take("one")
    (live / "touched").touch()

    async def changes():
        return (await project.survey("one", ["cache"]))["changes"]

    assert await changes() == {"back": 0, "changed": 0, "gone": 0, "first": {}}
    (live / "lost\n\udcff").unlink()
    (live / "edited").write_text("new")
    (live / "cache/x").write_text("new")
    (live / "closed").chmod(0o400)
    (live / "added").mkdir()
    (live / "added/file").write_text("new")
    first = {"back": r"lost\n\xff", "changed": "closed", "gone": "added/file"}
    assert await changes() == {"back": 1, "changed": 2, "gone": 1, "first": first}
