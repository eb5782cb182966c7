"""Two nodes that copy volumes with the real workers, and files to copy."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import subprocess
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial

import pytest
import trio
from attrs import evolve

from edgek.api.kinds.persistentvolume import EPOCH
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.storage.copies.node import NodeCopies
from tests.support import privileges
from tests.support.pods.podman_rig import NODE
from tests.support.pods.volume_rig import volume_rig
from tests.support.storage.copy_workers import mounted

pytestmark = [
    pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking()),
]
FAR = "far"


class Side:
    """A node whose Podman maps the containers' users to the host's from `first_id` on."""

    async def open(self, rig, zygote, nursery, first_id, name):
        argv = ["unshare", "--user", "--mount", "sh", "-c", "echo; exec sleep 600"]
        run = partial(trio.run_process, argv, stdout=subprocess.PIPE, check=False)
        process = await nursery.start(run)
        await process.stdout.receive_some()
        for which in ("uid_map", "gid_map"):
            await trio.Path(f"/proc/{process.pid}/{which}").write_text(
                f"0 0 1\n1 {first_id} 65536\n"
            )
        (rig.config.state_dir.parent / "libpod/tmp/pause.pid").write_text(str(process.pid))
        self.rig, self.first_id, self.volumes = rig, first_id, rig.pods.storage.volumes.get()
        config, self.connect = evolve(rig.config, node_name=name), None
        context = evolve(
            self.volumes._context, helper=zygote, config=config, connect=lambda n: self.connect(n)
        )
        self.copies = NodeCopies(context, self.volumes)
        return self

    def tree(self, top):
        """Describe a tree as containers see it."""
        found, first_names = {}, {}
        for path in sorted([top, *top.rglob("*")]):
            s, name = path.lstat(), str(path.relative_to(top))
            ids = [each and each - self.first_id + 1 for each in (s.st_uid, s.st_gid)]
            content = path.read_bytes() if stat.S_ISREG(s.st_mode) else None
            link = path.readlink() if path.is_symlink() else None
            names = os.listxattr(path, follow_symlinks=False)
            found[name] = (
                s.st_mode, ids, s.st_mtime_ns, content, link,
                first_names.setdefault(s.st_ino, name), {n: os.getxattr(path, n) for n in names},
            )  # fmt: skip
        return found


class Pair:
    name = "c"

    async def send(self, during=lambda: None, *, node=FAR, volume=None, **options):
        @asynccontextmanager
        async def pause():
            during()
            yield

        options.setdefault("pause", pause)
        return await self.near.copies.send(volume or self.volume, node, self.name, **options)

    async def copied(self):
        return self.far.tree(await self.far.copies.path(self.name))

    async def assert_equal(self):
        assert await self.copied() == self.near.tree(self.source)

    async def connect(self, _node):
        ours, theirs = (trio.SocketStream(each) for each in trio.socket.socketpair())
        receive = theirs.receive_some

        class Counted:
            send_all = theirs.send_all

            async def receive_some(_, size):
                data = await receive(size)
                self.sent += len(data)
                return data if self.sent < self.cut_at else b""

        async def serve():
            async with theirs:
                await self.far.copies.serve(Counted(), NODE)

        self.nursery.start_soon(serve)
        return ours


@pytest.fixture
async def pair(tmp_path, monkeypatch, nursery):
    async with (
        open_zygote() as zygote,
        volume_rig(tmp_path / "near", monkeypatch) as near,
        volume_rig(tmp_path / "far", monkeypatch) as far,
    ):
        pair = Pair()
        pair.nursery, pair.sent, pair.cut_at = nursery, 0, float("inf")
        pair.near = await Side().open(near, zygote, nursery, 100000, NODE)
        pair.far = await Side().open(far, zygote, nursery, 300000, FAR)
        near.claim()
        pair.volume = near.volume()
        pair.source = await pair.near.volumes.ensure(pair.volume)
        pair.volume = near.volume()
        pair.near.connect = pair.connect
        yield pair


def fill(top):
    (top / "dir/empty").mkdir(parents=True)
    (top / "dir/file").write_text("one")
    (top / "dir/new\nline \udcff*[").write_text("odd")
    (top / "dir.txt").write_text("sorts between")
    os.link(top / "dir/file", top / "link")
    (top / "symlink").symlink_to("/etc")
    os.mkfifo(top / "fifo")
    with (top / "sparse").open("wb") as file:
        file.write(b"start")
        file.truncate(8 << 20)
    for path in (top, top / "dir", top / "link", top / "symlink"):
        os.lchown(path, 100069, 100070)
    (top / "link").chmod(0o4710)
    os.setxattr(top / "dir/file", "user.colour", b"blue")


def successor(pair, name="pvc-next"):
    volume, path = pair.volume, str(pair.far.rig.directory / name)
    marks = {**volume.metadata.annotations, EPOCH: "2"}
    return evolve(
        volume,
        metadata=evolve(volume.metadata, name=name, annotations=marks),
        spec=evolve(volume.spec, host_path=evolve(volume.spec.host_path, path=path)),
    )


@pytest.fixture
def disks(request, tmp_path):
    """Give each node a file system of its own. Name it before `pair`."""
    kind, size = request.param
    if kind != "tmpfs" and not shutil.which(f"mkfs.{kind}"):
        pytest.skip(f"mkfs.{kind} is not installed")
    with ExitStack() as stack:
        for side in ("near", "far"):
            place, image = tmp_path / side / "state/volumes", tmp_path / f"{side}.img"
            place.mkdir(parents=True)
            mount = ["mount", "-t", kind, "-o", f"size={size},nosuid,nodev", kind, place]
            if kind != "tmpfs":
                subprocess.run(["truncate", "-s", size, image], check=True)
                subprocess.run([f"mkfs.{kind}", "-q", image], check=True)
                mount = ["mount", "-o", "loop,noatime", image, place]
            if subprocess.run(mount, check=False).returncode:
                pytest.skip(f"{kind} cannot be mounted here")
            stack.callback(subprocess.run, ["umount", "--lazy", place], check=True)
        yield


MIB = 1 << 20


def tree(top):
    found, first_names = {}, {}
    for path in sorted([top, *top.rglob("*")]):
        s, name = path.lstat(), str(path.relative_to(top))
        content = hashlib.md5(path.read_bytes()).hexdigest() if stat.S_ISREG(s.st_mode) else None
        extended = {n: os.getxattr(path, n) for n in os.listxattr(path, follow_symlinks=False)}
        found[name] = (
            s.st_mode, s.st_uid, s.st_gid, s.st_mtime_ns, content, extended,
            path.is_symlink() and path.readlink(), first_names.setdefault(s.st_ino, name),
        )  # fmt: skip
    return found


def put(path, offset, data):
    with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o644), "wb") as file:
        file.seek(offset)
        file.write(data)


@contextmanager
def disk(image, kind, size):
    with ExitStack() as stack:
        try:
            place = stack.enter_context(mounted(image, kind, size))
        except FileNotFoundError, subprocess.CalledProcessError:
            pytest.skip(f"mkfs.{kind} or loop devices are missing")
        yield place
