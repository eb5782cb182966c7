"""Unusual files and damaged packs in backups, restores and rehearsals, with two real restics."""

import os
import shutil
import stat
import struct
import threading
from contextlib import chdir, contextmanager
from functools import partial

import pytest
import trio

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.errors import Conflict, Unavailable
from edgek.storage.backup import offsite
from edgek.storage.backup.hosts import Hosts
from edgek.storage.copies import ledger
from edgek.storage.offsite import layout, reader, remarks, restoring, saved_attributes, sender
from edgek.storage.offsite.sender import Access
from edgek.storage.offsite.sizes import Size
from edgek.storage.trees.limit import PATH_BYTES_MAX
from edgek.storage.worker.host import SCRATCH
from edgek.util import progress
from tests.integration.storage.backup import stored_repository
from tests.integration.storage.backup.backup_node import (
    SECRET,
    empty,
    node,
    pytestmark,
    repository,
    run,
)
from tests.support import clients
from tests.support.paths import FIXTURES
from tests.support.storage import deep_trees

__all__ = ["empty", "node", "pytestmark", "repository"]

ACL = "system.posix_acl_access"
LOGIN = 1000  # an id of the host that containers do not have
NO_NEWEST = "needs the newest restic (scripts/test installs it where micromamba is on PATH)"
long = pytest.mark.long
NEWEST = pytest.param(
    "newest", marks=pytest.mark.skipif(not clients.NEWEST_RESTIC, reason=NO_NEWEST)
)
BOTH = pytest.mark.parametrize("restic", ["installed", NEWEST], indirect=True)
IMITATIONS = (
    b"a: operation not permitted\nignoring error for /data/b",
    b"Fatal: There were 1 errors\n",
    b"wrong password, already locked: no space left on device \xff[*",
)


@pytest.fixture
def restic(request, node):
    """Have the workers find the newest restic in the place of the installed one."""
    start = node.start
    if request.param == "newest":
        swap = 'mount --bind "$0" "$1" && shift && exec "$@"'
        program = shutil.copy(clients.NEWEST_RESTIC, node.repository.with_name("restic"))
        prefix = "unshare", "--mount", "sh", "-c", swap, str(program), shutil.which("restic")
        node.start = node.context.pod_io.start_as_root = lambda argv: start([*prefix, *argv])


def mark_unusually(folder):
    """The ACL lets an unmapped user write, which the mode shows as a right of the group."""
    rows = (1, 6, -1), (2, 6, 1 << 20), (4, 4, -1), (0x10, 6, -1), (0x20, 4, -1)
    (folder / "scan").write_text("scan")
    os.setxattr(folder / "scan", "security.NTACL", bytes(200))
    os.setxattr(folder / "scan", ACL, b"\2\0\0\0" + b"".join(struct.pack("<HHi", *r) for r in rows))
    os.setxattr(folder / "scan", "user.DOSATTRIB", b"dos")
    os.mknod(folder / "null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    (folder / "link").symlink_to("scan")


def imitate(folder):
    for name in map(os.fsdecode, IMITATIONS):
        (file := folder / name).parent.mkdir(parents=True, exist_ok=True)
        file.write_text("text")
        os.setxattr(file, "security.NTACL", bytes(200))
        os.mknod(f"{file}2", stat.S_IFCHR | 0o666, os.makedev(1, 3))


def saved(node, id_):
    return layout.parse(run(node.repository, "snapshots", "--json", "--no-lock", id_))[0]


async def back_up(node):
    await trio.sleep(0.1)  # A file that has just changed would be read twice.
    return await node.send(volume="pvc-data")


async def restore(node, id_):
    """Return the restored folder, and what the owner is told."""

    async def fetch():
        place = "old", str(node.source.parent)
        access = Access(str(node.repository), SECRET)
        return {"name": await reader.fetch(node.start, access, node.volumes, id_, *place)}

    answer = await progress.with_warnings(fetch())
    data = node.source.parent / ".edgek" / answer["name"] / "data"
    return data, " ".join(answer.get(progress.WARNINGS, ()))


async def rehearse(node, id_, sample_bytes=0, *, tries_all=False):
    async def show(*_):
        pass

    schedule = node.context.cache.snapshot.get(BackupSchedule, "", "nightly")
    try:
        return await Hosts(node.context, None).rehearse(
            schedule, saved(node, id_), sample_bytes, show, tries_all=tries_all or not sample_bytes
        )
    finally:
        assert not (node.source.parent / ".edgek/rehearsal").exists()


def damage_largest_pack(node):
    pack = max(node.repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
    with pack.open("r+b") as file:
        file.seek(pack.stat().st_size // 2)
        file.write(bytes(100))


@BOTH
async def test_a_link_target_that_is_not_utf_8_and_the_longest_path_come_back(node, restic):
    longest = deep_trees.path_of(PATH_BYTES_MAX - 1)
    deep_trees.put(node.source, longest)
    (folder := node.source / "folder").mkdir()
    (folder / "link").symlink_to(target := os.fsdecode(b"caf\xe9\xe2\x82 \xc3\xa9"))
    os.utime(folder / "link", (5, 5), follow_symlinks=False)
    os.utime(folder, (7, 7))
    data, told = await restore(node, await back_up(node))
    assert (os.readlink(data / "folder/link"), told) == (target, "")
    assert [(data / name).lstat().st_mtime for name in ("folder/link", "folder")] == [5, 7]
    assert deep_trees.read(data, longest) == "deep"
    deep_trees.put(node.source, f"{longest}f")
    with pytest.raises(Unavailable, match=r"longer than 4,060 bytes.*volume rm -r"):
        await back_up(node)


@BOTH
async def test_metadata_is_skipped_and_named_but_a_damaged_pack_beside_it_fails(node, restic):
    mark_unusually(node.source)
    (node.source / "photo").write_bytes(photo := os.urandom(300_000))
    os.setxattr(node.source / "photo", "security.selinux", b"system_u:object_r:tmp_t:s0\0")
    id_ = await back_up(node)
    data, told = await restore(node, id_)
    assert ((data / "scan").read_text(), (data / "photo").read_bytes()) == ("scan", photo)
    assert "device node (./null), security.NTACL (./scan)" in told
    assert f"{ACL} (./scan)" in told
    assert stat.S_IMODE((data / "scan").stat().st_mode) == 0o644
    assert os.getxattr(data / "scan", "user.DOSATTRIB") == b"dos"
    shutil.rmtree(data.parent)
    damage_largest_pack(node)
    with pytest.raises(Unavailable, match=r"^\./photo could not be restored: .* is damaged"):
        await restore(node, id_)
    assert not (data.parent / "complete").exists()


@long
@BOTH
async def test_names_that_imitate_restic_neither_fail_a_restore_nor_hide_damage(node, restic):
    imitate(node.source)
    large = node.source / "wrong password: no space left: operation not permitted\n"
    large.write_bytes(content := os.urandom(300_000))
    id_ = await back_up(node)
    data, told = await restore(node, id_)
    assert [(data / os.fsdecode(name)).read_text() for name in IMITATIONS] == ["text"] * 3
    assert (data / large.name).read_bytes() == content
    assert told.isprintable()
    shutil.rmtree(data.parent)
    damage_largest_pack(node)
    with pytest.raises(Unavailable, match="could not be restored") as caught:
        await restore(node, id_)
    assert caught.value.facts == {"restore": "Damaged"}


@long
@pytest.mark.parametrize("restic", [NEWEST], indirect=True)
async def test_a_resumed_restore_is_verified_although_metadata_is_skipped(node, restic):
    mark_unusually(node.source)
    data, _ = await restore(node, id_ := await back_up(node))
    (data.parent / "complete").unlink()
    (data / "scan").write_bytes(bytes(4))
    program = node.repository.with_name("restic")
    program.rename(node.repository / "real")  # A restore sees only this folder of the test.
    calls = node.repository / "calls"
    enter = f"cd {node.repository} 2>/dev/null || cd {SCRATCH}/repository"
    run_real = './real "$@"; code=$?; echo $code "$@" >> calls; exit $code'
    program.write_text(f"#!/bin/sh\n{enter}\n{run_real}\n")
    program.chmod(0o755)
    _, told = await restore(node, id_)
    last = calls.read_text().splitlines()[-1].split()
    assert (last[0], "--verify" in last) == ("0", True)
    assert ((data / "scan").read_text(), "security.NTACL" in told) == ("scan", True)
    assert stat.S_IMODE((data / "scan").stat().st_mode) == 0o644


@long
@pytest.mark.parametrize("restic", [NEWEST], indirect=True)
async def test_an_acl_that_a_release_has_saved_leaves_no_right_that_it_denied(node, restic):
    (data := node.repository.with_name("plain") / "data").mkdir(parents=True)
    mark_unusually(data)
    with chdir(data.parent):  # A release saved no record of the attributes.
        id_ = layout.new_id(run(node.repository, "backup", "--json", "--tag=edgek", "data"))
    data, told = await restore(node, id_)
    assert ACL in told
    assert (data / "scan").stat().st_mode & 0o020 == 0


@long
@BOTH
async def test_a_rehearsal_has_the_unusual_files_and_names_a_damaged_one(node, restic):
    async def too_large(*_):
        return Size(1 << 60, 1 << 60)

    mark_unusually(node.source)
    for number in range(40):
        (node.source / f"note{number}").write_text("note")
    (node.source / "photo").write_bytes(os.urandom(300_000))
    id_ = await back_up(node)
    sample = await rehearse(node, id_, sample_bytes=5 * 4096)
    assert (sample["files"], sample["total_files"]) == (4, 43)
    assert "device node (./null), security.NTACL (./scan)" in sample["skipped"]
    assert (await rehearse(node, id_))["files"] == 43
    with pytest.MonkeyPatch.context() as patch:  # Only a sample has room.
        patch.setattr(reader, "size", too_large)
        assert (await rehearse(node, id_, 5 * 4096, tries_all=True))["files"] == 4
    damage_largest_pack(node)
    with pytest.raises(Unavailable, match=r"^\./photo could not be restored") as caught:
        await rehearse(node, id_)
    assert caught.value.facts == {"restore": "Damaged"}


@BOTH
async def test_a_backup_of_the_first_format_is_rehearsed_without_an_alarm(node, restic):
    async def show(*_):
        pass

    place = shutil.copytree(stored_repository.FIXTURE, node.repository.with_name("format-1"))
    access = Access(str(place), {"RESTIC_PASSWORD": stored_repository.PASSWORD})
    part = layout.Saved(stored_repository.VOLUME, 0, "", ())
    directory = str(node.source.parent)
    found = await reader.rehearse(node.start, access, node.volumes, directory, part, 10**8, show)
    assert found["files"] == found["total_files"] >= 2
    assert not found["skipped"]


async def test_a_rehearsal_gives_way_to_a_restore_and_is_removed_after_a_crash(node, monkeypatch):
    rehearsing = partial(restoring.rehearsing, node.volumes, str(node.source.parent))

    async def rehearse_for_ever(task_status):
        with pytest.raises(Conflict, match="a restore is running"):  # noqa: PT012
            async with rehearsing() as folder:
                folder.mkdir()
                task_status.started(folder)
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        folder = await nursery.start(rehearse_for_ever)
        noted = dict(node.volumes.state.snapshots)
        async with restoring.running(node.volumes):
            assert not folder.exists()
            with pytest.raises(Conflict, match="a restore is running"):
                await rehearsing().__aenter__()
    folder.mkdir()
    node.volumes.state.snapshots.update(noted)  # That is what a crash leaves.
    monkeypatch.setattr(ledger, "LINGER_S", 0)
    await node.volumes.ledger.sweep()
    assert not folder.exists()


@contextmanager
def uploading(path):
    """Append a hundred times a second, as a login on the host."""

    def append():
        with path.open("ab", buffering=0) as file:
            while not done.wait(0.01):
                file.write(b"frame\n")

    path.touch()
    os.chown(path, LOGIN, LOGIN)
    done = threading.Event()
    thread = threading.Thread(target=append)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


@pytest.mark.parametrize(
    "way", ["aside", pytest.param("direct", marks=long), pytest.param("copy", marks=long)]
)
async def test_an_upload_from_the_host_is_saved_as_read_and_named(node, monkeypatch, way):
    ask = sender.Worker.ask

    async def after_a_write(worker, start, access, job, show):
        if job.get("frozen_at"):  # Otherwise the freeze may fit between two writes.
            await trio.sleep(0.05)
            with (node.source / "video").open("ab") as file:
                file.write(b"frame\n")
        return await ask(worker, start, access, job, show)

    monkeypatch.setattr(sender.Worker, "ask", after_a_write)
    (node.source / "table").write_text("row")
    if way != "aside":
        os.mknod(node.source / "null", stat.S_IFCHR | 0o666, os.makedev(1, 3))
    if way == "copy":
        (node.source / "video").write_bytes(os.urandom(64 << 20))  # Its pass outlasts a write.
        monkeypatch.setattr(offsite, "_limit_s", lambda _: 0.01)  # Every pass is then slow.
    with uploading(node.source / "video"):
        (id_,) = (await node.send_project("pvc-data")).values()
    assert remarks.changing_note(saved(node, id_)).endswith("saved as read: ./video")
    assert (node.freezes, bool(node.restic_runs_frozen)) == (1, way == "direct")
    data, _ = await restore(node, id_)
    assert (data / "table").read_text() == "row"
    assert (node.source / "video").read_bytes().startswith((data / "video").read_bytes() or b"?")


async def test_a_volume_that_cannot_be_watched_is_named_with_its_freeze(node):
    (inner := node.source / "inner").mkdir()
    (log := node.source / "log").write_text("line")
    enter = "nsenter", f"--target={node.pause}", "--user", "--mount"
    await trio.run_process([*enter, "mount", "-t", "tmpfs", "tmpfs", inner])
    with node.held_open(log):
        (id_,) = (await node.send_project("pvc-data")).values()
    note = remarks.unwatched_note(saved(node, id_))
    assert "the last freeze took" in note
    assert "cannot be watched, because another file system is mounted" in note


async def test_an_open_file_of_a_login_is_saved_and_is_read_again_next_time(node):
    (log := node.source / "log").write_text("line")
    os.chown(log, LOGIN, LOGIN)
    log.chmod(0o666)
    before = log.stat()
    with node.held_open(log):
        (id_,) = (await node.send_project("pvc-data")).values()
    assert run(node.repository, "dump", id_, "/data/log") == b"line"
    assert log.stat().st_ctime_ns > before.st_ctime_ns
    assert (log.stat().st_mtime_ns, os.listxattr(log)) == (before.st_mtime_ns, [])


def test_the_recorded_list_of_attributes_is_read():
    with (FIXTURES / "backup" / layout.ATTRIBUTES).open("rb") as record:
        assert dict(saved_attributes.read(record)) == {
            b"data/scan\xff": {b"security.NTACL": b"\0\1", b"user.unreadable": None}
        }
