"""An interrupted restore continues, with the real programs and the restic that is installed."""

import errno
import os
import shutil
from functools import partial

import pytest
import trio
from attrs import evolve

from edgek.errors import Conflict, NoRoom, Unavailable
from edgek.storage import archive
from edgek.storage.backup import repository as repositories
from edgek.storage.backup import volumes
from edgek.storage.copies import ledger
from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.local import room
from edgek.storage.offsite import layout, reader, restoring, sender
from edgek.storage.offsite.sender import Access
from edgek.storage.offsite.sizes import Size
from tests.integration.storage.backup import backup_node
from tests.integration.storage.backup.backup_node import SECRET, empty, node, repository  # noqa: F401
from tests.integration.storage.backup.stored_repository import FIXTURE, PASSWORD, VOLUME

pytestmark = backup_node.pytestmark
# ruff: noqa: F811


class Restore:
    def __init__(self, node):
        self.node, self.directory = node, str(node.source.parent)
        self.name, self.fills = restoring.name_of("pvc-old", "monday"), 0
        self.folder = node.source.parent / ".edgek" / self.name

    async def fill(self, data):
        self.fills += 1
        await volumes.run(self.node.context, ["sh", "-c", 'mkdir -p "$0"; touch "$0/a"', str(data)])

    async def stage(self, fill=None, name=None):
        name = name or self.name
        await restoring.stage(self.node.volumes, self.directory, name, fill or self.fill)

    async def begun(self, backup="monday"):
        asked = {"pvc-old": self.directory}, {"pvc-old": backup}
        return await volumes.staged(self.node.volumes, *asked)


async def test_a_cut_off_archive_is_kept_and_completed(node):
    (node.source / "table").write_bytes(table := os.urandom(4 << 20))
    whole, restore = b"".join(archive.pack(str(node.source))), Restore(node)
    unpack = partial(volumes.unpack, node.context, "pvc-old", "monday", restore.directory)
    with pytest.raises(Unavailable, match="truncated"):
        await unpack(lambda send: send(whole[: 2 << 20]))
    assert await restore.begun() == {"pvc-old": ""}
    assert await restore.begun("tuesday") == {}
    with pytest.raises(Conflict):
        async with restoring.taken(node.volumes, restore.directory, restore.name):
            pass
    inode = (restore.folder / "data/table").stat().st_ino
    assert await unpack(lambda send: send(whole)) == restore.name
    assert await restore.begun() == {"pvc-old": restore.name}
    async with restoring.taken(node.volumes, restore.directory, restore.name) as data:
        assert ((data / "table").read_bytes(), (data / "table").stat().st_ino) == (table, inode)
    assert not restore.folder.exists()
    assert not node.volumes.state.snapshots


async def test_restic_fetches_nothing_twice_that_it_can_keep(node, repository):
    """The packs of the first file are gone when the restore continues."""
    (node.source / "first").write_bytes(first := os.urandom(2 << 20))
    os.link(node.source / "first", node.source / "hard")
    (node.source / "link").symlink_to("first")
    await node.send(volume=node.rig.volume().key.name)
    pack = max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
    (node.source / "second").write_bytes(second := os.urandom(1 << 20))
    snapshot, restore = await node.send(volume=node.rig.volume().key.name), Restore(node)
    fetch = partial(
        repositories.fetch, node.context, Access(str(repository), SECRET), snapshot, "pvc-old",
        restore.directory,
    )  # fmt: skip
    folder = restore.folder.with_name(await fetch())
    intact = pack.read_bytes()
    pack.write_bytes(b"")
    assert await fetch() == folder.name  # It is complete.
    if b"--overwrite" not in backup_node.run(repository, "restore", "--help"):
        pack.write_bytes(intact)
    (folder / "complete").unlink()
    (folder / "data/second").write_bytes(bytes(len(second)))
    await fetch()
    found = {path.name: path.read_bytes() for path in (folder / "data").iterdir()}
    assert found == {"first": first, "hard": first, "link": first, "second": second}
    assert (folder / "data/first").stat().st_nlink == 2


async def test_a_volume_of_a_listed_size_takes_one_read(node, repository, monkeypatch):
    async def work(start, access, job, *more, **options):
        commands.append(job["args"])
        return await real(start, access, job, *more, **options)

    (node.source / "rows").write_bytes(b"row")
    snapshot = await node.send(volume=node.rig.volume().key.name)
    saved = layout.parse(backup_node.run(repository, "snapshots", "--json", snapshot))[0]
    commands, real, restore = [], sender.work, Restore(node)
    monkeypatch.setattr(sender, "work", work)
    access, place = Access(str(repository), SECRET), ("pvc-old", restore.directory)
    name = await repositories.fetch(node.context, access, snapshot, *place, saved.get("size"))
    assert (restore.folder.with_name(name) / "data/rows").read_bytes() == b"row"
    assert [args[0] for args in commands if "--help" not in args] == ["restore"]


async def test_only_a_whole_volume_of_format_1_with_room_is_fetched(node, repository, monkeypatch):
    async def no_room(*_, **__):
        raise Unavailable("no room")

    restore, place = Restore(node), repository.with_name("format-1")
    access = Access(str(place), {"RESTIC_PASSWORD": PASSWORD})
    fetch = partial(repositories.fetch, node.context, access, VOLUME, "pvc-old", restore.directory)
    for pack in shutil.copytree(FIXTURE, place).glob("data/*/*"):
        pack.write_bytes(bytes(pack.stat().st_size))
    with pytest.raises(Unavailable, match="is damaged"):
        await fetch()
    shutil.copytree(FIXTURE, place, dirs_exist_ok=True)
    with monkeypatch.context() as patch:
        patch.setattr(room, "require", no_room)
        with pytest.raises(Unavailable, match="no room"):
            await fetch()
    assert await restore.begun(VOLUME) == {}
    data = restore.folder.with_name(await fetch()) / "data"
    assert (data / "rows").read_text() == "row\n"
    assert (data / "rows").samefile(data / "link")


async def test_nobody_takes_half_of_what_was_being_removed(node, monkeypatch):
    restore, root = Restore(node), node.volumes._context.root
    remove = root.remove

    async def interrupted(path):
        if path == restore.folder:
            (path / "data/a").unlink()
            raise Unavailable("killed")
        await remove(path)

    await restore.stage()
    with monkeypatch.context() as patch:
        patch.setattr(type(root), "remove", staticmethod(interrupted))
        await restore.stage(name=(other := restoring.name_of("pvc-old", "tuesday")))
    assert await restore.begun() == {"pvc-old": ""}
    await restore.stage()
    assert (restore.folder / "data/a").exists()
    assert not restore.folder.with_name(other).exists()


async def test_a_full_disk_gets_its_room_back_and_two_restores_do_not_mix(node):
    async def fill(data):
        await restore.fill(data)
        with pytest.raises(Conflict, match="another restore"):
            await restore.stage()
        raise Unavailable(os.strerror(errno.ENOSPC))

    restore = Restore(node)
    with pytest.raises(Unavailable, match="is full"):
        await restore.stage(fill)
    assert (restore.fills, restore.folder.exists()) == (1, False)


async def test_what_is_given_up_expires_but_not_while_a_restore_goes_on(node, monkeypatch):
    async def slowly(data):
        await node.volumes.ledger.sweep()
        assert restore.folder.exists()
        await restore.fill(data)

    restore = Restore(node)
    await restore.stage()
    monkeypatch.setattr(ledger, "LINGER_S", 0)
    await node.volumes.ledger.sweep()
    monkeypatch.setattr(ledger, "UNCLAIMED_S", 0)
    await restore.stage(slowly, restoring.name_of("pvc-next", "monday"))
    await node.volumes.ledger.sweep()
    assert not [*restore.folder.parent.glob(".restoring-*")]


def with_free_bytes(monkeypatch, node, free_bytes):
    """Have the checks for room find only so much on the disk of the volumes."""
    inspect = node.volumes.inspect_directory

    async def small(*args, **more):
        return evolve(await inspect(*args, **more), free=free_bytes)

    monkeypatch.setattr(node.volumes, "inspect_directory", small)


@pytest.mark.parametrize("is_of_release", [False, True])
async def test_a_sparse_file_needs_no_room_for_its_holes(
    node, repository, monkeypatch, is_of_release
):
    with (node.source / "disk.img").open("wb") as image:
        image.seek(200 << 20)
        image.write(b"end")
    snapshot = await node.send(volume=node.rig.volume().key.name)
    if is_of_release:  # It recorded no size.
        backup_node.run(repository, "tag", "--set=edgek", snapshot)
        snapshot = layout.parse(backup_node.run(repository, "snapshots", "--json"))[-1].id
    with_free_bytes(monkeypatch, node, 100 << 20)
    restore, access = Restore(node), Access(str(repository), SECRET)
    fetch = partial(repositories.fetch, node.context, access, snapshot, "old", restore.directory)
    if b"--sparse" not in backup_node.run(repository, "restore", "--help"):
        with pytest.raises(NoRoom, match=r"fills the holes of sparse files, which 0\.15"):
            await fetch()
        return
    status = (restore.folder.with_name(await fetch()) / "data/disk.img").stat()
    assert status.st_size == (200 << 20) + 3
    assert status.st_blocks * 512 < 10 << 20


async def test_a_restore_is_stopped_before_it_has_filled_the_disk(node, repository, monkeypatch):
    async def too_low(*_):
        return Size(1, 1)

    (node.source / "video").write_bytes(os.urandom(48 << 20))
    snapshot = await node.send(volume=node.rig.volume().key.name)
    monkeypatch.setattr(reader, "size", too_low)
    with_free_bytes(monkeypatch, node, SPARE_BYTES + (1 << 20))
    restore, access = Restore(node), Access(str(repository), SECRET, bytes_per_s=8 << 20)
    with pytest.raises(NoRoom, match="is full"):
        await repositories.fetch(node.context, access, snapshot, "old", restore.directory)
    assert not [*restore.folder.parent.glob(".restoring-*")]


async def test_a_slow_transfer_outlasts_the_limit_on_a_stall(node, repository):
    (node.source / "video").write_bytes(video := os.urandom(1 << 20))
    snapshot = await node.send(volume=node.rig.volume().key.name)
    restore, slow = Restore(node), Access(str(repository), SECRET, 100 << 10, stall_s=5)
    name = await repositories.fetch(node.context, slow, snapshot, "old", restore.directory)
    assert (restore.folder.with_name(name) / "data/video").read_bytes() == video


async def test_a_slow_source_is_not_taken_for_a_stalled_repository(node, repository):
    async def source(send):
        await trio.sleep(9)
        await send(b"image")

    access = Access(str(repository), SECRET, stall_s=5)
    saved = await sender.run(node.start, access, "backup", "--json", "--stdin", source=source)
    assert backup_node.run(repository, "dump", layout.new_id(saved), "/stdin") == b"image"
