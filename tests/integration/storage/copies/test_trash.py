"""What goes to the trash instead of away, and the check for room, with real workers and disks."""

import errno
import json
import os
import shutil
import subprocess
from functools import partial

import pytest
import trio
from attrs import evolve

from edgek.api.kinds.persistentvolume import MOVED
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import losses
from edgek.errors import NotFound, Unavailable
from edgek.storage import archive
from edgek.storage.copies import workers
from edgek.storage.layout import on_disk
from edgek.storage.programs import python_module
from tests.integration.storage.copies.copying import disks, fill, pair, pytestmark, successor  # noqa: F401
from tests.support.paths import FIXTURES
from tests.support.pods.podman_rig import NODE

# ruff: noqa: F811
CLAIM, MIB = ObjectKey("PersistentVolumeClaim", "default", "data"), 1 << 20


def later(pair, **marks):
    """Return the volume with the epoch 2."""
    volume = evolve(pair.volume, metadata=successor(pair, "pvc-data").metadata)
    return with_annotations(volume, marks)


def inodes(top):
    return {path.lstat().st_ino for path in top.rglob("*")}


async def replicated(pair, node="far"):
    pair.name = "replica-r"
    for name in "abcde":
        (pair.source / name).write_text(name * (1000 if name == "e" else 10))
    return await pair.send(node=node)


async def test_a_discarded_copy_is_in_the_trash_with_its_claim(pair):
    fill(pair.source)
    pair.name, near = "snapshot-s", pair.near
    copy = await pair.send(node=NODE)
    near.rig.store.commit_now([Delete(CLAIM)])
    near.rig.delete_volume()
    before = near.tree(await near.copies.path(pair.name))
    for _ in range(2):
        await near.copies.discard(pair.name)
    (entry,) = [each for each in await near.volumes.trash() if each.kind == "snapshot"]
    assert (entry.claim.key, entry.claim_uid) == (CLAIM, copy.claim_uid)
    assert (entry.epoch, entry.time, entry.kept) == (1, copy.taken_at, "")
    assert near.tree(entry.path) == before
    assert list((near.rig.directory / ".edgek/copies").iterdir()) == []


def lose_disk():
    raise Unavailable("the disk is gone")


async def half_replicated(pair, volume=None):
    pair.name = "replica-r"
    (pair.source / "photo").write_text("the only one")
    with pytest.raises(Unavailable, match="is gone"):
        await pair.send(lose_disk, volume=volume)


@pytest.mark.parametrize("since", ["edited", "emptied", "replaced"])
async def test_only_its_intact_volume_overwrites_an_unfinished_first_pass(pair, since):
    await half_replicated(pair, None if since == "replaced" else later(pair))
    (pair.source / "photo").write_text("another photo")
    if since == "emptied":
        (pair.source / "photo").unlink()
    await pair.send(volume=later(pair))
    await pair.assert_equal()
    trash = await pair.far.volumes.trash()
    kept = [(entry.path / "photo").read_text() for entry in trash]
    assert kept == ([] if since == "edited" else ["the only one"])
    assert all(entry.left_out and entry.epoch == 0 for entry in trash)


@pytest.mark.parametrize("epoch", [1, 2])
async def test_a_stored_origin_lets_only_its_epoch_go_on_with_a_first_pass(pair, epoch):
    await half_replicated(pair)
    (origin,) = (pair.far.rig.directory / on_disk.COPIES).glob("*/1/origin.json")
    origin.write_bytes((FIXTURES / "copies/origin.json").read_bytes())  # It names epoch 2.
    await pair.send(volume=later(pair) if epoch == 2 else None)
    await pair.assert_equal()
    assert len(await pair.far.volumes.trash()) == (0 if epoch == 2 else 1)


@pytest.mark.long
@pytest.mark.parametrize("disks", [("tmpfs", "32M")], indirect=True, ids=str)
async def test_an_unfinished_first_pass_stays_if_the_trash_has_no_room(disks, pair):
    await half_replicated(pair)
    ballast = pair.far.rig.directory / "ballast"
    ballast.write_bytes(bytes(shutil.disk_usage(ballast.parent).free))
    with pytest.raises(Unavailable, match="to the trash: No space"):
        await pair.send(volume=later(pair))
    ballast.unlink()
    await pair.send(volume=later(pair))
    (entry,) = await pair.far.volumes.trash()
    assert (entry.path / "photo").read_text() == "the only one"


async def test_an_unfinished_first_pass_goes_to_the_trash_as_incomplete(pair):
    pair.name, near = "replica-r", pair.near
    (pair.source / "photo").write_text("the only one")
    for _ in range(2):
        with pytest.raises(Unavailable):
            await pair.send(lose_disk, node=NODE)
        await near.copies.discard(pair.name, near.volumes.record(pair.volume))
    trash = await near.volumes.trash()
    assert [(entry.path / "photo").read_text() for entry in trash] == ["the only one"] * 2
    assert all(entry.left_out and entry.claim.key == CLAIM for entry in trash)


@pytest.mark.parametrize(("removed", "kept"), [("ab", 0), ("abc", 1), ("e", 1), ("abcde", 1)])
async def test_a_pass_that_removes_most_keeps_the_previous_generation(pair, removed, kept):
    first, near = await replicated(pair, NODE), pair.near
    before = near.tree(pair.source)
    await pair.send(lambda: [(pair.source / name).unlink() for name in removed], node=NODE)
    current, trash = await near.copies.path(pair.name), await near.volumes.trash()
    assert near.tree(current) == near.tree(pair.source)
    assert [near.tree(entry.path) for entry in trash] == [before] * kept
    if kept:
        assert inodes(current).isdisjoint(inodes(trash[0].path))
        reported = lambda: losses.of(near.rig.cache.snapshot.find(CLAIM))  # noqa: E731
        await near.rig.until(reported)
        (loss,) = reported()
        assert (loss.copy, loss.node) == (trash[0].name, NODE)
        assert loss.until == pytest.approx(first.taken_at, abs=1)
        assert "lacks any writes until 20" in losses.sentence(loss, near.rig.cache.snapshot)
        record = trash[0].path.with_name(f"{trash[0].name}.json")
        await near.rig.until(lambda: "unreported" not in record.read_text())


def sparse(path, length, data=4096):
    """Write a file that is a hole after its first `data` bytes."""
    with open(path, "wb") as file:
        file.write(b"x" * data)
        file.truncate(length)


SMALL_MARIADB = {"ibdata1": (12 * MIB, MIB), "ib_logfile0": (96 * MIB, 4096), "t.ibd": (9, 9)}
SQLITE = {"app.db": (4096, 4096), "app.db-wal": (MIB, MIB), "app.db-shm": (4096, 4096)}


@pytest.mark.parametrize(
    ("files", "removed", "kept"),
    [
        ({**SMALL_MARIADB, "ibtmp1": (12 * MIB, 12 * MIB)}, ["ibtmp1"], 0),
        ({**SMALL_MARIADB, "scratch": (12 * MIB, 12 * MIB)}, ["scratch"], 0),
        (SQLITE, ["app.db-wal", "app.db-shm"], 0),
        (SMALL_MARIADB, ["ibdata1", "t.ibd"], 1),
        (SQLITE, ["app.db"], 1),
        ({"disk.img": (1024 * MIB, 4096), "film": (65 * MIB, 65 * MIB)}, ["film"], 1),
    ],
    ids=["mariadb-stops", "any-name", "sqlite-stops", "tables", "database", "beside-holes"],
)
async def test_a_database_that_stops_has_not_been_emptied(pair, files, removed, kept):
    pair.name = "replica-r"
    for name, (length, data) in files.items():
        sparse(pair.source / name, length, data)
    await pair.send(node=NODE)
    for name in removed:
        (pair.source / name).unlink()
    await pair.send(node=NODE)
    assert len(await pair.near.volumes.trash()) == kept


@pytest.mark.parametrize(("length", "kept"), [(70 * MIB, 0), (4096, 1)])
async def test_a_file_loses_data_by_getting_shorter_and_not_by_getting_holes(pair, length, kept):
    pair.name = "replica-r"
    (pair.source / "log").write_bytes(bytes(70 * MIB))
    await pair.send(node=NODE)
    sparse(pair.source / "log", length)
    await pair.send(node=NODE)
    assert len(await pair.near.volumes.trash()) == kept


async def test_a_pass_is_void_if_its_volume_is_taken_away_meanwhile(pair):
    await replicated(pair)
    before = await pair.copied()

    def destroy():
        for path in pair.source.rename(pair.source.with_name(".dead")).iterdir():
            path.unlink()

    with pytest.raises(Unavailable, match="is missing"):
        await pair.send(destroy)
    assert await pair.copied() == before
    assert await pair.far.volumes.trash() == []


@pytest.mark.parametrize(("moved", "kept"), [("", 1), ("0-2", 1), ("1-2", 0)])
async def test_only_the_volume_of_a_move_overwrites_an_earlier_epoch(pair, moved, kept):
    await replicated(pair)
    before = await pair.copied()
    (pair.source / "a").write_text("older data")
    await pair.send(volume=later(pair, **{MOVED: moved}))
    await pair.assert_equal()
    trash = await pair.far.volumes.trash()
    assert [(entry.epoch, pair.far.tree(entry.path)) for entry in trash] == [(1, before)] * kept
    current = inodes(await pair.far.copies.path(pair.name))
    assert all(current.isdisjoint(inodes(entry.path)) for entry in trash)


@pytest.mark.parametrize("step", ["receiver.Build.commit", "on_disk.trash_copy"])
async def test_a_crash_around_the_commit_loses_no_generation(pair, monkeypatch, step):
    await replicated(pair)
    before = await pair.copied()
    for name in "abcd":
        (pair.source / name).unlink()
    crash = (
        "import os; from edgek.storage.worker.transfer import receiver; "
        f"from edgek.storage.layout import on_disk; {step} = lambda *_: os._exit(9); main()"
    )
    with monkeypatch.context() as patch:
        patch.setattr(workers, "_START", workers._START.replace("main()", crash))
        with pytest.raises(Unavailable, match="code 9"):
            await pair.send()
    copied = await pair.copied()
    trash = [pair.far.tree(entry.path) for entry in await pair.far.volumes.trash()]
    after = pair.near.tree(pair.source)
    assert (copied, trash) == ((before, []) if "commit" in step else (after, [before]))
    await pair.send()
    await pair.assert_equal()
    assert [pair.far.tree(entry.path) for entry in await pair.far.volumes.trash()] == [before]


def measured(side):
    """Let the node see the real size of its disk."""
    run = side.rig.root.run_in_mntns

    async def real(pid, argv, *, stdin, **limits):
        done = await run(pid, argv, stdin=stdin, **limits)
        if argv[-1] == on_disk.__file__ and (request := json.loads(stdin)[0])["do"] == "inspect":
            return type(done)(json.dumps([on_disk.answer(request)]).encode())
        return done

    side.rig.root.run_in_mntns = real


@pytest.mark.parametrize("disks", [("tmpfs", "300M")], indirect=True, ids=str)
async def test_a_restore_on_a_disk_that_is_62_percent_full_is_refused(disks, pair):
    near, pair.name = pair.near, "snapshot-s"
    measured(near)
    (pair.source / "rows").write_bytes(b"x" * 93 * MIB)
    await pair.send(node=NODE)
    restore = partial(near.copies.activate, pair.name, keep=True, trashes=True)
    figures = "needs 93 MiB, but .* has 11. MiB free, of which 30 MiB must stay free, or the trash"
    with pytest.raises(Unavailable, match=figures) as refusal:
        await near.volumes.replacement.replace(pair.volume, restore)
    assert "edgek volume purge" in refusal.value.hint
    assert sorted(os.listdir(near.rig.directory)) == [".edgek", "pvc-data"]
    pair.name = "snapshot-t"
    await pair.send(node=NODE)  # It takes no room that the trash needs.
    pair.name = "snapshot-u"
    with pytest.raises(Unavailable, match=r"take a snapshot .* needs 93 MiB"):
        await pair.send(node=NODE)


@pytest.mark.parametrize("disks", [("xfs", "320M")], indirect=True, ids=str)
async def test_reflinks_need_no_room(disks, pair):
    near, pair.name = pair.near, "snapshot-s"
    measured(near)
    (pair.source / "rows").write_bytes(b"x" * 150 * MIB)
    await pair.send(node=NODE)
    restore = partial(near.copies.activate, pair.name, keep=True, trashes=True)
    await near.volumes.replacement.replace(pair.volume, restore)
    (new,) = near.rig.directory.glob("pvc-*-e2-*/rows")
    assert new.stat().st_size == 150 * MIB


@pytest.mark.parametrize("disks", [("tmpfs", "8M"), ("ext4", "16M")], indirect=True, ids=str)
@pytest.mark.parametrize("trashed", [True, False])
async def test_a_purge_frees_a_full_disk_at_once(disks, pair, trashed):
    near, directory = pair.near, pair.near.rig.directory
    # A volume is in use while any process mounts one of its name, as other tests do with pvc-data.
    name = near.rig.claim(f"purged-{os.getpid()}").name
    source = await near.volumes.ensure(near.rig.volume(name))
    (source / "rows").write_bytes(b"x" * 4 * MIB)
    with pytest.raises(NotFound):
        await near.volumes.purge(str(directory), name)
    if trashed:
        near.rig.delete_volume(name)
        await near.rig.until(lambda: not source.exists())
    fill_up = "cat /dev/zero > ballast; i=0; while [ $i -lt 999 ] && mkdir .$i; do i=$((i+1)); done"
    await trio.run_process(["sh", "-c", fill_up], cwd=directory, stderr=subprocess.DEVNULL)
    if not trashed:
        near.rig.delete_volume(name)
        await near.rig.until(lambda: all(each.key.name != name for each in near.volumes.here()))
    assert shutil.disk_usage(directory).free == 0
    await near.volumes.purge(str(directory), name)
    assert shutil.disk_usage(directory).free > 2 * MIB
    assert await near.volumes.trash() == await near.volumes.orphans() == []


def test_an_import_stops_before_the_file_that_has_no_room(tmp_path):
    (tmp_path / "source").mkdir()
    (tmp_path / "source/rows").write_bytes(b"x" * 1000)
    data = b"".join(archive.pack(str(tmp_path / "source")))
    for limit, code in ((999, errno.ENOSPC), (1000, 0)):
        argv = [*python_module(archive.__name__), "unpack", tmp_path / str(limit), str(limit)]
        done = subprocess.run(argv, input=data, capture_output=True, check=False)
        assert (done.returncode, b"No space left" in done.stderr) == (code, bool(code))
        assert (tmp_path / str(limit) / "rows").exists() != code
