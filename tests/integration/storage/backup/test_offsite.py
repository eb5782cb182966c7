"""What a node sends for a BackupSchedule, with the real worker and the real restic."""

import base64
import hashlib
import json
import os
import shlex
import subprocess
import sys
import time
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from edgek.api import parsed_texts
from edgek.api.duration import Duration
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.machinery import times
from edgek.api.saved_path import SavedPath
from edgek.cluster.store.api import Create, Replace, key_in
from edgek.errors import Conflict, RepositoryMissing, Unavailable
from edgek.host.mounts.folders import REPLICAS, Folder, Folders
from edgek.storage.backup import offsite
from edgek.storage.local import disks
from edgek.storage.local.directories import Directories
from edgek.storage.offsite import layout, restic, sender, unlink
from edgek.storage.offsite.volumes import Part, Sender
from edgek.util.tasks.nursery import tasks
from tests.integration.storage.backup.backup_node import (
    SECRET,
    empty,
    node,
    pytestmark,
    repository,
    run,
)
from tests.support.network import netns
from tests.support.services import gitserver
from tests.support.storage.offsitekit import writer

__all__ = ["empty", "node", "pytestmark", "repository"]

MAPPER = """import mmap, os, sys
mapped = mmap.mmap(int(sys.argv[1]), 0)
while byte := os.read(0, 1):
    mapped[:1] = byte
    os.write(1, byte)
"""


async def test_a_volume_is_frozen_only_if_it_is_written_and_no_mapped_write_is_missed(
    node, repository, tmp_path
):
    file = node.source / "table"
    file.write_bytes(b"0" * 4096)
    os.chown(file, 100998, 100998)
    await trio.sleep(0.1)  # A file that has just changed counts as being written.
    first = await node.send(volume="pvc-data")
    assert node.freezes == 0
    argv = ["nsenter", f"--target={node.pause}", "--user", sys.executable, "-uIS", "-c", MAPPER]
    with file.open("r+b") as opened:
        container = subprocess.Popen(  # noqa: ASYNC220
            [*argv, str(opened.fileno())], pass_fds=[opened.fileno()], bufsize=0,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip

    def write(byte):
        container.stdin.write(byte)
        container.stdout.read(1)

    with container:
        write(b"1")  # Later writes to this page leave the file's times as they are.
        node.before_freeze = partial(write, b"2")
        second = await node.send(volume="pvc-data", parent=first, filled=True)
        assert node.freezes == 1
        write(b"3")
    await trio.sleep(0.1)
    third = await node.send(volume="pvc-data", parent=second, filled=True)
    assert run(repository, "dump", second, "/data/table")[:2] == b"20"
    run(repository, "restore", third, f"--target={tmp_path}")
    restored = tmp_path / "data/table"
    assert (restored.read_bytes()[:2], restored.stat().st_uid) == (b"30", 999)
    assert await node.volumes.copies.list() == []
    file.unlink()
    with pytest.raises(Unavailable, match="no files, but had some"):
        await node.send(volume="pvc-data", parent=third, filled=True)


async def test_a_single_file_is_saved_without_its_neighbours(node, repository):
    (project := repository.parent / "project").mkdir()
    for name in ("app.conf", ".env"):
        (project / name).write_text(name)
    node.rig.claim("conf", hostPath={"path": str(project)})
    doc = node.rig.store.get(key := node.rig.volume("pvc-conf").key)
    meta = {**doc["metadata"], "annotations": {**doc["metadata"]["annotations"], ONLY: "app.conf"}}
    node.rig.store.commit_now([Replace(key, {**doc, "metadata": meta}, base=doc)])
    await node.context.cache.wait_revision(node.rig.store.revision())
    await trio.sleep(0.1)  # A file that has just changed counts as being written.
    listed = run(repository, "ls", await node.send(volume="pvc-conf")).decode().splitlines()
    assert [line for line in listed if line.startswith("/")] == ["/data", "/data/app.conf"]


def described(top):
    """All that a restore must bring back of each file. A copied file's time is 1 ns later."""
    found = {}
    for path in (top, *top.rglob("*")):
        status = path.lstat()
        content = os.readlink(path) if path.is_symlink() else path.is_file() and path.read_bytes()
        extended = (
            {} if path.is_symlink() else {n: os.getxattr(path, n) for n in os.listxattr(path)}
        )
        links = path.is_file() and status.st_nlink
        times = not path.is_symlink() and (status.st_mtime_ns // 10**9)
        found[path.relative_to(top)] = status.st_mode, content, extended, links, times
    return found


def own(top):
    for path in (top, *top.rglob("*")):
        os.lchown(path, 100998, 100998)


async def test_a_project_is_saved_as_it_was_frozen_whatever_follows_the_thaw(
    node, repository, tmp_path
):
    db, uploads = node.source, await node.add_volume("uploads")
    (uploads / "album").mkdir(mode=0o750)
    for name in ("album/kept", "edited later", "removed later", "removed", os.fsdecode(b"\xff")):
        (uploads / name).write_bytes(os.urandom(100))
    os.setxattr(uploads / "removed later", "user.note", b"mine")
    (uploads / "link").symlink_to("album/kept")
    (uploads / "same").hardlink_to(uploads / "album/kept")
    os.mkfifo(uploads / "pipe")
    (db / "table").write_bytes(b"0" * (1 << 20))
    own(db)
    own(uploads)
    frozen = {}

    def before_freeze():
        table.write(b"1")
        table.flush()
        os.utime(db / "table", ns=(0, drafted))  # as after a write through a mapping
        (uploads / "removed").unlink()
        (uploads / "album").rename(uploads / "renamed")
        (uploads / os.fsdecode(b"new \xfe")).write_text("new")
        os.chown(uploads / os.fsdecode(b"new \xfe"), 100998, 100998)
        frozen.update({"pvc-data": described(db), "pvc-uploads": described(uploads)})

    def after_thaw():
        table.write(b"2")
        table.flush()
        (uploads / "edited later").write_text("too late")
        (uploads / "removed later").unlink()
        (uploads / "too late").touch()
        (uploads / "link").unlink()

    node.before_freeze, node.after_thaw = before_freeze, after_thaw
    drafted = (db / "table").stat().st_mtime_ns
    with node.held_open(db / "table") as table:
        ids = await node.send_project("pvc-data", "pvc-uploads")
    assert (node.freezes, node.restic_runs_frozen) == (1, 0)
    for volume, id_ in ids.items():
        run(repository, "restore", id_, f"--target={tmp_path / volume}")
        assert described(tmp_path / volume / "data") == frozen[volume]
    assert (tmp_path / "pvc-data/data/table").stat().st_uid == 999
    assert not list(db.parent.glob(".edgek/import-*"))


async def test_a_quiet_project_is_not_frozen_and_an_emptied_volume_is_saved(node, repository):
    (node.source / "table").write_text("row")
    os.utime(node.source, (1, 1))
    await node.add_volume("inbox")
    await trio.sleep(0.1)  # A file that has just changed counts as being written.
    ids = await node.send_project("pvc-data", "pvc-inbox")
    saved = {each.id: each for each in layout.parse(run(repository, "snapshots", "--json"))}
    assert node.freezes == 0
    assert node.source.stat().st_atime == 1, "reading it writes nothing"
    assert [layout.EMPTY in saved[id_].tags for id_ in ids.values()] == [False, True]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["no room", "wrong draft"])
async def test_restic_reads_a_frozen_project_if_nothing_can_be_set_aside(
    node, repository, monkeypatch, fault
):
    (node.source / "photo").write_text("photo")
    (node.source / "table").write_text("row")
    await trio.sleep(0.1)
    ask = sender.Worker.ask

    async def with_fault(worker, start, access, job, show):
        if fault == "no room" and job["do"] == "record":
            job["spare_bytes"] = 1 << 60
        elif fault == "wrong draft" and job["do"] == "view":  # restic then reads the placeholder.
            job["args"] = [a if "--parent" not in a else "--force" for a in job["args"]]
        return await ask(worker, start, access, job, show)

    monkeypatch.setattr(sender.Worker, "ask", with_fault)
    node.before_freeze = lambda: (node.source / "table").write_text("ROW")
    with node.held_open(node.source / "table"):
        (id_,) = (await node.send_project("pvc-data")).values()
    assert node.restic_runs_frozen == 1
    dumped = [run(repository, "dump", id_, f"/data/{name}") for name in ("photo", "table")]
    assert dumped == [b"photo", b"ROW"]


@pytest.mark.long
@pytest.mark.parametrize("fault", ["refused", "late"])
async def test_a_slow_volume_is_copied_in_the_same_freeze_if_it_cannot_be_set_aside(
    node, repository, monkeypatch, fault
):
    uploads = await node.add_volume("uploads")
    files = node.source / "table", uploads / "photo"
    ask = sender.Worker.ask
    frozen_at = []

    def write(text):
        for file in files:
            file.write_text(text)

    async def with_fault(worker, start, access, job, show):
        if job["do"] == "record" and job["source"] == str(node.source):
            if fault == "refused":
                raise Unavailable("it has a device file")
            if job["frozen_at"]:
                await trio.sleep_forever()
        return await ask(worker, start, access, job, show)

    @asynccontextmanager
    async def freeze(_project, limit_s):
        write("frozen")
        await trio.sleep(0.1)
        frozen_at.append(time.time())
        is_late = fault == "late" and len(frozen_at) == 1
        async with node.freeze(None, limit_s):
            with trio.move_on_after(limit_s if is_late else 600) as limit:
                yield
        if limit.cancelled_caught:
            raise Unavailable("it could not be copied in time")
        write("thawed")
        await trio.sleep(2)

    monkeypatch.setattr(sender.Worker, "ask", with_fault)
    monkeypatch.setattr(offsite, "_limit_s", lambda _: 0.01)  # Every pass of restic is then slow.
    node.volumes.freeze_project = freeze
    write("before")
    await trio.sleep(0.1)
    with node.held_open(files[0]):
        ids = await node.send_project("pvc-data", "pvc-uploads")
    assert node.restic_runs_frozen == 0
    saved = {each.id: each for each in layout.parse(run(repository, "snapshots", "--json"))}
    for id_, file in zip(ids.values(), files, strict=True):
        assert run(repository, "dump", id_, f"/data/{file.name}") == b"frozen"
        assert abs(saved[id_].time - frozen_at[-1]) < 1.5
    assert await node.volumes.copies.list() == []


async def test_a_repository_that_fails_after_the_thaw_causes_no_second_freeze(node):
    async def work(do, _part, **_):
        if do == "view":
            raise Unavailable("it has not answered").with_facts(repository="Unreachable")
        answer = {"snapshot": "1", "changed": False, "unstable": True, "changed_bytes": 0}
        return answer | {"differs": True, "walk_s": 0}

    parts, freeze = [Part(node.rig.volume(), "")], partial(node.freeze, None, 600)
    with pytest.raises(Unavailable, match="has not answered"):
        await Sender(node.volumes, parts, work, freeze, 600).send(keeps_drafts=True)
    assert node.freezes == 1


async def test_a_volume_that_cannot_be_listed_within_the_limit_is_not_frozen(node):
    async def work(_do, _part, **_):
        answer = {"snapshot": "1", "changed": False, "unstable": True, "changed_bytes": 0}
        return answer | {"differs": True, "walk_s": 40}

    parts, freeze = [Part(node.rig.volume(), "")], partial(node.freeze, None, 600)
    snapshot = node.context.cache.snapshot
    (schedule,) = snapshot.list(BackupSchedule)
    with pytest.raises(Unavailable) as refusal, offsite._advising_limit(schedule, snapshot):
        await Sender(node.volumes, parts, work, freeze, 30).send(keeps_drafts=True)
    assert node.freezes == 0
    *words, patch = shlex.split(refusal.value.hint.split("`")[1])
    assert words[:3] == ["edgek", "patch", f"backupschedule/{schedule.key.name}"]
    limit = Duration.parse(json.loads(patch)["spec"]["freezeLimit"])
    await Sender(node.volumes, parts, work, freeze, limit.seconds).send(keeps_drafts=True)
    assert node.freezes == 1


async def test_a_slow_repository_does_not_keep_a_volume_from_another(node, monkeypatch):
    (node.source / "table").write_text("row")
    ask, is_uploading = sender.Worker.ask, trio.Event()

    async def first_takes_days(*args):
        if not is_uploading.is_set():
            is_uploading.set()
            await trio.sleep_forever()
        return await ask(*args)

    monkeypatch.setattr(sender.Worker, "ask", first_takes_days)
    monkeypatch.setattr(offsite, "TURN_WAIT_S", 0.1, raising=False)
    async with tasks() as uploads:
        uploads.start_soon(node.send_project, "pvc-data")
        await is_uploading.wait()
        with trio.fail_after(60):
            (id_,) = (await node.send_project("pvc-data")).values()
    assert run(node.repository, "dump", id_, "/data/table") == b"row"


async def test_data_is_not_saved_under_other_versions_than_the_objects_have(node):
    with pytest.raises(Conflict, match="has changed during the backup"):
        await node.send_project("pvc-data", versions="other")


async def test_a_listed_path_says_which_places_restic_has_not_reached(node, repository):
    top, disk = repository.parent / "srv", repository.parent / "disk"
    for folder in (top / "plain", top / "lost+found", disk / "photos"):
        folder.mkdir(parents=True)
        (folder / folder.name).write_text("data")
    (top / "media").symlink_to(disk)
    (top / "alias").symlink_to("plain")
    names = ("plain", "alias", "media/photos", "lost+found", "absent")
    pod = writer(*(str(top / name) for name in names), nodeName=node.rig.config.node_name)
    pod["spec"]["volumes"][-1]["hostPath"]["type"] = "Directory"  # so that nothing creates it
    await node.rig.store.commit([Create(key_in(pod), pod)])
    await node.context.cache.wait_revision(node.rig.store.revision())

    async def saved(path):
        id_ = await node.send(path=str(path))
        (snapshot,) = json.loads(run(repository, "snapshots", "--json", id_))
        return SavedPath.from_tags(snapshot["tags"]), run(repository, "ls", id_).decode()

    found, listing = await saved(top)
    assert "plain/plain" in listing
    assert "photos" not in listing
    assert set(found.has) == {f"{top}/plain", f"{top}/alias"}
    assert set(found.lacks) == {f"{top}/media/photos", f"{top}/lost+found"}
    found, listing = await saved(top / "media/photos")
    assert "photos/photos" in listing
    assert found.has == (f"{top}/media/photos",)


async def test_a_listed_path_is_saved_without_protected_places(node, repository):
    top, state = repository.parent, node.rig.config.state_dir
    (top / "odd [name]*").write_text("mine")
    listed = run(repository, "ls", await node.send(path=str(top))).decode().splitlines()
    assert f"{top}/odd [name]*" in listed
    assert not [line for line in listed if line.startswith((str(state), str(repository)))]
    (top / "link").symlink_to(state)
    (top / "unmounted").mkdir()
    (top / "closed/inner").mkdir(mode=0o700, parents=True)
    os.chown(top / "closed/inner", 5, 5)
    for path, words, filled in (
        (top / "link", "holds files of edgek", ""), (node.source, "holds files of edgek", ""),
        (top / "absent", "does not exist", ""), (top / "unmounted", "no files", "true"),
        (top / "closed", "inner cannot be read", ""), (repository, "always left out", ""),
        ("/proc", "always left out", ""), ("/sys", "always left out", ""),
    ):  # fmt: skip
        with pytest.raises(Unavailable, match=words):
            await node.send(path=str(path), filled=filled)


async def test_a_granted_folder_is_saved_without_its_replicas(node, repository, monkeypatch):
    granted, view = repository.parent / "granted", repository.parent / "view"
    folder = Folder(granted, 0, (0,), (0,), "/", keeps_owners=True, has_replicas=True)
    for directory in (granted, view / REPLICAS / ".edgek"):
        directory.mkdir(parents=True)
    (view / "mine").write_text("mine")
    (view / REPLICAS / ".edgek/theirs").write_text("theirs")
    monkeypatch.setattr(Folder, "view", lambda *_: view)
    monkeypatch.setattr(Directories, "folders", lambda _: Folders([folder.grant()]))
    listed = run(repository, "ls", await node.send(path=str(granted))).decode()
    assert "/mine" in listed
    assert "theirs" not in listed


async def test_what_a_repair_has_removed_is_sent_again(node, repository):
    (file := repository.parent / "photo").write_bytes(data := os.urandom(1 << 20))
    first = await node.send(path=str(file))
    max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size).unlink()
    run(repository, "rebuild-index")
    second = await node.send(path=str(file), parent=first)
    assert run(repository, "dump", second, str(file)) == data


async def test_a_listed_path_fails_without_a_disk_that_fstab_names(node, repository, monkeypatch):
    (nas := repository.parent / "mnt/nas").mkdir(parents=True)
    (nas / "stray").write_text("written while the export was not mounted")
    monkeypatch.setattr(disks, "FSTAB", fstab := repository.parent / "fstab")
    fstab.write_text(f"nas:/export {nas} nfs nofail 0 0\n")
    for path in (nas, nas / "stray", nas.parent):
        with pytest.raises(Unavailable, match=f"{nas}.* is not mounted"):
            await node.send(path=str(path))
    fstab.write_text(f"/dev/sr0 {nas} udf user,noauto 0 0\n")
    assert await node.send(path=str(nas.parent))


async def test_a_shared_volume_is_saved_as_a_listed_path(node, repository, monkeypatch):
    top = repository.parent / "nas"
    for name in ("shared/pvc-1/photo", "shared/.edgek/record", "local/pvc-2/table"):
        (top / name).parent.mkdir(parents=True)
        (top / name).write_text("data")
    classes = {str(top / "shared"): True, str(top / "local"): False}
    monkeypatch.setattr(node.volumes, "directories", lambda: classes)
    for path in (top, top / "shared/pvc-1"):
        listed = run(repository, "ls", await node.send(path=str(path))).decode().splitlines()
        assert {"photo", "record", "table"} & {*map(os.path.basename, listed)} == {"photo"}


async def test_a_point_is_saved_whole_and_no_directory_is_created(node, repository):
    schedule = node.context.cache.snapshot.get(BackupSchedule, "", "nightly")
    text = "größer\n" * 100_000
    point = await offsite.put(node.context, schedule, layout.OBJECTS, "edgek,point", text)
    assert run(repository, "dump", point, f"/{layout.OBJECTS}").decode() == text
    unmounted = sender.Access(str(repository / "unmounted"), SECRET)
    with pytest.raises(Unavailable, match="there is no directory"):
        await sender.run(node.context.pod_io.start_as_root, unmounted, "init")


def failure(repository, *args, **more):
    with pytest.raises(restic.Failure) as caught:
        run(repository, *args, **more)
    assert "s3cret" not in str(caught.value)
    return caught.value.reason


def test_each_failure_of_a_repository_is_named(repository, tmp_path, monkeypatch):
    def of_another_user(_pid, _signal):
        raise PermissionError

    (data := tmp_path / "file").write_bytes(os.urandom(1 << 20))
    first = layout.new_id(run(repository, "backup", "--json", "--tag=edgek", str(data)))
    assert failure(repository, "snapshots", secret={"RESTIC_PASSWORD": "no"}) == "Password"
    for secret in ({}, {"RESTIC_PASSWORD": "binary \ufffd"}):
        assert failure(tmp_path, "init", secret=secret) == "Password"
    run(repository, "list", "keys", secret={k: f"\ufeff{v.strip()}\r\n" for k, v in SECRET.items()})
    assert failure(tmp_path, "snapshots") == "Missing"

    with restic.opened(str(repository), SECRET) as program:
        argv = [*program._argv, "backup", "--stdin"]
        with subprocess.Popen(argv, env=program._env, stdin=subprocess.PIPE) as other:
            other.stdin.write(bytes(1 << 20))  # It has its lock when it reads.
            other.stdin.flush()
            assert failure(repository, "forget", first) == "Locked"
            other.kill()
    with monkeypatch.context() as patch:  # restic cannot tell that process from a dead one.
        patch.setattr(os, "kill", of_another_user)
        assert failure(repository, "check") == "Locked"
    run(repository, "check")  # The abandoned lock is removed.

    pack = max(repository.glob("data/*/*"), key=lambda path: path.stat().st_size)
    pack.write_bytes(pack.read_bytes()[:-1])
    assert failure(repository, "check") == "Damaged"
    saved = layout.parse(run(repository, "snapshots", "--json", "--no-lock"))
    assert [each.id for each in saved] == [first]


def leave_lock(repository, made_at):
    """Write a lock of another host, encrypted as restic does it, and return its file."""

    def encrypted(key, mode, data):
        return Cipher(algorithms.AES(base64.b64decode(key)), mode).encryptor().update(data)

    keys, nonce = json.loads(run(repository, "cat", "masterkey", "--no-lock")), os.urandom(16)
    lock = {"time": times.epoch_to_wire(made_at), "hostname": "lost-host", "pid": 4929}
    text = encrypted(keys["encrypt"], modes.CTR(nonce), json.dumps(lock).encode())
    mac_key = base64.b64decode(keys["mac"]["r"]) + encrypted(keys["mac"]["k"], modes.ECB(), nonce)
    content = nonce + text + Poly1305.generate_tag(mac_key, text)
    file = repository / "locks" / hashlib.sha256(content).hexdigest()
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(content)
    return file


def test_the_lock_of_another_host_stays_until_the_time_that_is_named(repository):
    now = int(time.time())
    young = leave_lock(repository, now - 1500)
    with pytest.raises(restic.Failure) as caught:
        run(repository, "check")
    assert parsed_texts.is_locked_out(caught.value.message)
    _, advice, _ = parsed_texts.backup_problem(caught.value.message)
    assert advice.endswith(f"the lock expires at {times.epoch_to_wire(now + 300)}")
    young.unlink()  # It is still there.
    expired = leave_lock(repository, now - 1801)
    run(repository, "check")
    assert not expired.exists()


def test_a_total_is_shown_only_once_restic_has_listed_all_files(tmp_path):
    status = {"message_type": "status", "bytes_done": 5, "total_bytes": 261}
    lines = status, {**status, "total_bytes": 900, "seconds_remaining": 3}
    script = "".join(f"echo '{json.dumps(line, separators=(',', ':'))}';" for line in lines)
    shown = []
    program = restic.Restic("fake", ["/bin/sh", "-c", script], {}, tmp_path)
    program.back_up(show=lambda *sizes: shown.append(sizes))
    assert shown == [(5, 0), (5, 900)]


def test_a_full_disk_is_named(empty, tmp_path):
    (small := tmp_path / "small").mkdir()
    (data := tmp_path / "file").write_bytes(os.urandom(1 << 20))
    script = f'mount -t tmpfs -o size=256k tmpfs {small} && cp -a {empty}/. {small} && exec "$@"'
    with restic.opened(str(small), SECRET) as program:
        program._argv[:0] = ["unshare", "--mount", "sh", "-c", script, "sh"]
        with pytest.raises(restic.Failure, match="is full"):
            program.run("backup", str(data))


def test_a_missing_bucket_is_missing_although_restic_tried_until_it_timed_out(empty):
    said = "Stat(<config/>) returned error, retrying after 1.3s: Stat: {}\n"  # 0.18
    with restic.opened(str(empty), SECRET) as program:
        explain = partial(program.failure, is_stalled=True)
        found = explain(said.format("The specified bucket does not exist").encode())
        assert found.reason == "Missing"  # The first run then creates it.
        assert explain(said.format("EOF").encode()).reason == "Unreachable"


def test_a_failed_write_over_sftp_is_named(empty):
    said = 'Fatal: unable to save snapshot: Write: sftp: "Failure" (SSH_FX_FAILURE)'  # a full disk
    with restic.opened(str(empty), SECRET) as program:
        assert "is probably full" in program.failure(said.encode()).message


@pytest.mark.netns
@gitserver.needs_sshd
def test_sftp_works_and_names_an_unknown_or_absent_server(repository, tmp_path):
    netns.skip_unless_possible()
    server = "/usr/lib/openssh/sftp-server; exit 255"  # ssh also ends so with rclone's server.
    with netns.Namespace("sftp") as net:
        with gitserver.ssh_server(net, "127.0.0.1", tmp_path, server) as (url, keys):
            address = f"{url.replace('ssh:', 'sftp:')}/{repository}"
            secret = SECRET | {name: value.decode() for name, value in keys.items()}
            with net.entered():
                assert layout.parse(run(address, "snapshots", "--json", secret=secret)) == []
                assert failure(f"{address}/no", "snapshots", secret=secret) == "Missing"
                unknown = secret | {"known_hosts": ""}
                assert failure(address, "snapshots", secret=unknown) == "Denied"
                assert failure(f"{address}/new", "init", secret=unknown) == "Denied"
                run(f"{address}/new", "init", secret=secret)
                assert (repository / "new/config").exists()
        with net.entered():
            assert failure(address, "snapshots", secret=secret) == "Unreachable"


@pytest.mark.long
@pytest.mark.netns
@gitserver.needs_sshd
def test_a_snapshot_is_removed_over_sftp_without_a_lock(repository, tmp_path):
    netns.skip_unless_possible()
    (file := tmp_path / "file").write_text("row")
    old, kept = (layout.new_id(run(repository, "backup", "--json", str(file))) for _ in range(2))
    server = "/usr/lib/openssh/sftp-server"
    with (
        netns.Namespace("sftp") as net,
        gitserver.ssh_server(net, "127.0.0.1", tmp_path, server) as (url, keys),
    ):
        address = f"{url.replace('ssh:', 'sftp:')}/{repository}"
        secret = SECRET | {name: value.decode() for name, value in keys.items()}
        with net.entered(), restic.opened(address, secret) as program:
            unlink.snapshots(program, address, [old])
    assert [path.name[:8] for path in repository.glob("snapshots/*")] == [kept]


async def test_only_a_missing_repository_is_reported_as_missing(node, repository):
    with pytest.raises(RepositoryMissing, match=restic.MISSING):
        await sender.listing(node.start, sender.Access(f"{repository}-absent", SECRET))
    with pytest.raises(Unavailable, match="password") as refused:
        await sender.listing(node.start, sender.Access(str(repository), {"RESTIC_PASSWORD": "no"}))
    assert not isinstance(refused.value, RepositoryMissing)
