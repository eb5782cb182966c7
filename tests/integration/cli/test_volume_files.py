"""`edgek volume` against a real server and the real file program, outside a user namespace."""

import json
import os
import stat
import subprocess
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from attrs import define

from edgek.api.kinds.persistentvolume import CREATED, EPOCH, NODE, PROVISIONED_BY, PersistentVolume
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, PutStatus
from edgek.controllers.storage import switch
from edgek.errors import Conflict
from edgek.storage.volumes.volumes import NodeVolumes
from tests.integration.cli.helpers import put_claim
from tests.support import privileges
from tests.support.server.command import COMMAND, Edgek
from tests.support.server.serverkit import FakePodIO, LocalSession, serving

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="it changes owners")


class Session(LocalSession):
    async def __aexit__(self, *exc):
        try:
            return await super().__aexit__(*exc)
        finally:
            with trio.CancelScope(shield=True):
                await self._process.wait()
                for pipe in (self._process.stdin, self._process.stdout, self._process.stderr):
                    await pipe.aclose()


@define
class RootPodIO(FakePodIO):
    prefix: tuple = ()

    async def start_as_root(self, argv):
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        return Session(await trio.lowlevel.open_process([*self.prefix, *argv], **pipes))


class Volumes(NodeVolumes):
    def __init__(self, world):
        adopted = SimpleNamespace(wait=trio.lowlevel.checkpoint)
        pods = SimpleNamespace(adopted=adopted, is_using=lambda claim: False)
        self._context = SimpleNamespace(snapshot=world.cache.snapshot, pods=pods)
        self._writers, self.shrunk, self.recheck = {}, set(), lambda: None

    def path_of(self, volume):
        return Path(volume.spec.host_path.path)

    async def ensure(self, volume):
        return self.path_of(volume)


async def put_volume(world, name, claim, path, node="n1"):
    key = ObjectKey("PersistentVolume", "", name)
    marks = {NODE: node, PROVISIONED_BY: "edgek.dev/local", EPOCH: "1", CREATED: "true"}
    spec = {"claimRef": claim, "hostPath": {"path": str(path)}, "capacity": {"storage": "1Gi"}}
    meta = {"name": name, "annotations": marks}
    doc = {"apiVersion": "v1", "kind": key.kind, "metadata": meta, "spec": spec}
    await world.store.commit([Create(key, doc)])


@pytest.fixture
def root(tmp_path):
    (tmp_path / "volume").mkdir()
    (tmp_path / "volume").chmod(0o755)
    return tmp_path / "volume"


@pytest.fixture
async def edgek(tmp_path, root):
    async def node_volumes():
        return edgek.volumes

    async with serving(pod_io=RootPodIO(), volumes=node_volumes) as world:
        await put_volume(world, "v1", await put_claim(world, "data", "v1"), root)
        edgek = Edgek(world, tmp_path)
        edgek.volumes = Volumes(world)
        yield edgek


def contents(top):
    def about(path):
        found = path.lstat()
        if path.is_symlink():
            return os.readlink(path)
        return found.st_mode, found.st_mtime_ns, path.is_dir() or path.read_bytes()

    return {str(path.relative_to(top)): about(path) for path in top.rglob("*")}


async def test_a_tree_goes_in_and_comes_out_the_same(edgek, root):
    site, out = edgek.home / "site", edgek.home / "out"
    (site / "a/empty").mkdir(parents=True)
    (site / "big").write_bytes(os.urandom(3_000_000))
    (site / "a/none").touch(0o600)
    (site / os.fsdecode(b"caf\xe9\n\x1b[2J")).write_text("odd")
    (site / "a/link").symlink_to("/etc/passwd")
    await edgek("volume", "cp", str(site), "data:")
    assert contents(root / "site") == contents(site)
    await edgek("volume", "cp", "pvc/data:site", str(out))
    assert contents(out) == contents(site)
    await edgek("volume", "cp", f"{site}/.", "default/data:/")
    assert (root / "big").exists()
    assert await edgek("volume", "cat", os.fsdecode(b"pv/v1:caf\xe9\n\x1b[2J")) == "odd"
    assert "caf\\xe9\\n\\x1b[2J\n" in await edgek("volume", "ls", "data")
    listed = json.loads(await edgek("volume", "ls", "data:site", "-o", "json"))["items"]
    assert [entry["name"] for entry in listed] == sorted(os.listdir(site))


async def test_du_counts_what_du_counts(edgek, root):
    (root / "a/b").mkdir(parents=True)
    (root / "a/b/file").write_bytes(b"x" * 100_000)
    os.link(root / "a/b/file", root / "a/twin")
    (root / "c").write_text("c")
    for path, children in (("", ["a", "c", "."]), ("a/", ["a/b", "a/twin", "a"])):
        items = json.loads(await edgek("volume", "du", f"data:{path}", "-o", "json"))["items"]
        assert [item["path"] for item in items] == children
        real = await trio.run_process(["du", "-sB1", root / path], capture_stdout=True)
        assert items[-1]["usedBytes"] == int(real.stdout.split()[0])


async def test_bad_paths_get_clear_errors(edgek, root):
    (edgek.home / "secret").write_text("secret")
    (root / "up").symlink_to("..")
    (root / "absolute").symlink_to(edgek.home)
    os.mkfifo(root / "pipe")
    for path in ("../secret", "up/secret", "absolute/secret"):
        assert "leads outside the volume" in await edgek("volume", "cat", f"data:{path}", code=1)
    said = await edgek("volume", "cp", str(edgek.file), "data:up/new", code=1)
    assert "leads outside the volume" in said
    assert "pipe is a fifo" in await edgek("volume", "cat", "data:pipe", code=1)
    assert "none: No such file" in await edgek("volume", "ls", "data:none", code=1)
    said = await edgek("volume", "cp", "data:", str(edgek.home / "out"))
    assert said == "edgek: pipe is skipped: it is a fifo\n"


async def test_a_failed_write_keeps_the_old_file_and_says_why(edgek, root):
    (root / "file").write_text("old")
    (edgek.home / "file").write_bytes(bytes(20_000_000))
    edgek.world.pod_io.prefix = ("prlimit", "--fsize=100000")
    said = await edgek("volume", "cp", str(edgek.home / "file"), "data:", code=1)
    assert said == "edgek: file: File too large\n"
    assert {path.name: path.read_text() for path in root.iterdir()} == {"file": "old"}


async def test_a_terminal_shows_progress(edgek, root):
    (root / "file").write_bytes(bytes(2 << 20))
    ours, theirs = os.openpty()
    argv = [*COMMAND, "volume", "cp", "data:file", str(edgek.home)]
    await trio.run_process(argv, stderr=theirs, env={**edgek.environment, "TERM": "xterm"})
    os.close(theirs)
    shown = b""
    with suppress(OSError):  # One read gives only a part, and EIO marks the end.
        while part := os.read(ours, 65536):
            shown += part
    os.close(ours)
    assert b"100%  2 MiB of 2 MiB" in shown


async def test_claims_without_one_reachable_volume(edgek, root):
    await put_claim(edgek.world, "new")
    assert "not bound to a volume yet" in await edgek("volume", "ls", "new", code=1)
    twice = await put_claim(edgek.world, "twice", "left")
    await put_volume(edgek.world, "left", twice, root)
    await put_volume(edgek.world, "right", twice, root, node="n2")
    said = await edgek("volume", "ls", "twice", code=1)
    assert "pv/left on node n1" in said
    assert "pv/right on node n2" in said
    assert "node n2, which is unreachable" in await edgek("volume", "ls", "pv/right", code=1)
    assert '"none" not found' in await edgek("volume", "ls", "none", code=1)


async def test_status_joins_the_objects_and_the_nodes_report(edgek, root):
    key = ObjectKey("Node", "", "n1")
    status = {
        "volumes": [{"name": "v1", "path": str(root), "usedBytes": 1536, "locks": True}],
        "storage": [{"storageClass": "local", "path": "/ssd", "freeBytes": 5 << 30}],
    }
    doc = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}}
    await edgek.world.store.commit([Create(key, doc)])
    await edgek.world.store.commit([PutStatus(key, status)])
    rows = [line.split() for line in (await edgek("volume", "ls")).splitlines()]
    assert ["data", "Pending", "n1", "1.5", "KiB", "1", "GiB", "locks", str(root)] in rows
    assert ["n1", "local", "5", "GiB", "/ssd"] in rows
    rows = [line.split() for line in (await edgek("volume", "status", "data")).splitlines()]
    assert ["Locks:", "yes"] in rows
    assert ["Shared:", "no"] in rows


@needs_root
async def test_chown_changes_links_and_not_their_targets(edgek, root):
    (root / "link").symlink_to(edgek.file)
    (root / "file").touch()
    assert "3 files" in await edgek("volume", "chown", "data", "12:34")
    assert {(p.lstat().st_uid, p.lstat().st_gid) for p in (root, *root.iterdir())} == {(12, 34)}
    assert edgek.file.stat().st_uid == 0
    assert "is a symbolic link" in await edgek("volume", "chown", "data:link", "12", code=1)


@needs_root
async def test_uploads_are_usable_by_the_volumes_pods(edgek, root):
    async def upload(name, *flags):
        await edgek("volume", "cp", *flags, str(edgek.file), f"data:{name}")
        found = (root / name).stat()
        return found.st_uid, found.st_gid, stat.S_IMODE(found.st_mode)

    edgek.file.chmod(0o600)
    root.chmod(0o777)
    assert await upload("fresh") == (0, 0, 0o666)
    assert await upload("chosen", "--chown", "7:8") == (7, 8, 0o600)
    os.chown(root, 999, 50)
    root.chmod(0o2770)
    assert await upload("owned") == (999, 50, 0o660)
    assert await upload("chosen") == (7, 8, 0o600)


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
async def test_a_full_disk_is_named(edgek, root):
    script = 'mount -t tmpfs -o size=1m tmpfs "$0" && exec "$@"'
    edgek.world.pod_io.prefix = ("unshare", "--mount", "sh", "-c", script, str(root))
    (edgek.home / "file").write_bytes(bytes(5_000_000))
    said = await edgek("volume", "cp", str(edgek.home / "file"), "data:", code=1)
    assert said == "edgek: file: No space left on device\n"


async def test_rm_removes_what_is_named_and_follows_no_link_out(edgek, root):
    (outside := edgek.home / "outside").mkdir()
    (outside / "kept").touch()
    (root / "logs/old").mkdir(parents=True)
    for link in ("out", "logs/old/out"):
        (root / link).symlink_to(outside)
    (root / "up").symlink_to("..")
    (root / "file").touch()
    before = contents(root)
    for path, why in {
        "": "top directory", "/": "top directory", "logs/..": "ends in", "logs/.": "ends in",
        "out/kept": "outside the volume", "up/volume": "outside the volume",
        "out/": "not a directory", "file/logs": "no such directory", "none": "none: No such file",
    }.items():  # fmt: skip
        assert why in await edgek("volume", "rm", "-r", f"data:{path}", code=1)
    assert "pass -r" in await edgek("volume", "rm", "data:logs", code=1)
    assert contents(root) == before
    await edgek("volume", "rm", "-r", "data:/logs/", "data:out")
    assert (sorted(os.listdir(root)), os.listdir(outside)) == (["file", "up"], ["kept"])


@pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
async def test_rm_enters_no_other_file_system(edgek, root):
    (root / "top/disk").mkdir(parents=True)
    script = 'mount -t tmpfs tmpfs "$0" && exec "$@"'
    edgek.world.pod_io.prefix = ("unshare", "--mount", "sh", "-c", script, str(root / "top/disk"))
    assert "top/disk is another file system" in await edgek(
        "volume", "rm", "-r", "data:top", code=1
    )


async def test_rm_is_refused_during_a_hold(edgek, root):
    (root / "file").touch()
    await edgek.world.cache.wait_revision(edgek.world.store.revision())
    snapshot = edgek.world.cache.snapshot
    volume = snapshot.get(PersistentVolume, "", "v1")
    await edgek.world.store.commit(switch.hold(volume, "a move", snapshot))
    assert "is being moved or replaced" in await edgek("volume", "rm", "data:file", code=1)
    assert os.listdir(root) == ["file"]


async def test_a_hold_ends_a_running_upload_and_leaves_no_partial_file(edgek, root, monkeypatch):
    world, snapshot = edgek.world, edgek.world.cache.snapshot
    (file := edgek.home / "large").write_bytes(bytes([1]) * (8 << 20))
    sent, stalled = [], trio.Event()

    async def stall(session, data):
        if sum(sent) > 1 << 20:
            stalled.set()
            await trio.sleep_forever()
        sent.append(len(data))
        await LocalSession.send_stdin(session, data)

    monkeypatch.setattr(Session, "send_stdin", stall)
    monkeypatch.setattr("edgek.server.volumes.sessions.CLEANUP_S", 60)

    async def upload():
        out = await edgek("volume", "cp", str(file), "data:", code=1)
        assert "is being moved or replaced" in out

    async with trio.open_nursery() as nursery:
        nursery.start_soon(upload)
        await stalled.wait()
        volume = snapshot.get(PersistentVolume, "", "v1")
        await world.store.commit(switch.hold(volume, "a move", snapshot))
        await edgek.volumes.wait_stopped(volume)
        assert not os.listdir(root)
    with pytest.raises(Conflict), edgek.volumes.writing(volume):
        pass
