"""Copies of volumes with the real workers, between two nodes that share a process."""

import os
import shutil
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from attrs import evolve
from trio.testing import memory_stream_pair

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.errors import BadRequest, Conflict, EdgekError, NotFound, PeerUnavailable, Unavailable
from edgek.storage.copies import relay
from tests.integration.storage.copies.copying import FAR, disks, fill, pair, pytestmark, successor
from tests.support.pods.podman_rig import NODE

__all__ = ["disks", "pair", "pytestmark"]


def rewrite(path, text):
    """Change a file but neither its size nor its mtime."""
    before = path.stat()
    path.write_text(text)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


async def test_a_copy_keeps_owners_links_holes_and_attributes_and_becomes_a_volume(pair):
    fill(pair.source)
    copies, seen = pair.far.copies, []
    copy = await pair.send(verify=True, progress=seen.append)
    await pair.assert_equal()
    assert (copy.node, copy.epoch, copy.atomic) == (FAR, 1, True)
    assert await copies.list() == [copy]
    assert (await copies.path("c") / "sparse").stat().st_blocks < 1000
    assert {each.phase for each in seen} == {"Copying", "Finishing"}
    assert seen[-1].done_bytes == seen[-1].total_bytes > 0
    assert await pair.far.volumes.orphans() == []

    for name, keep in (("pvc-kept", True), ("pvc-next", False)):
        for _ in range(2):
            await copies.activate("c", successor(pair, name), keep=keep)
        assert pair.far.tree(pair.far.rig.directory / name) == pair.near.tree(pair.source)
        assert await copies.list() == [copy] * keep
    assert [each.name for each in await pair.far.volumes.orphans()] == ["pvc-kept", "pvc-next"]
    with pytest.raises(NotFound):
        await copies.activate("c", successor(pair, "pvc-third"))


async def test_a_pass_does_not_use_the_directory_that_its_replica_has_just_left(pair, monkeypatch):
    pair.name, copies = "replica-1", pair.far.copies
    await pair.send()
    prepare = copies.prepare

    async def relocate():
        async with copies.kept_alone(pair.name):
            pass

    async def overtaken(*arguments, **options):
        pair.nursery.start_soon(relocate)
        await prepare(*arguments, **options)

    monkeypatch.setattr(copies, "prepare", overtaken)
    with pytest.raises(EdgekError, match="it was moved"):
        await pair.send()


async def test_the_last_pass_finds_changes_that_leave_size_and_time_alone(pair):
    top = pair.source
    for name in ("a", "b"):
        (top / name).mkdir()
        (top / name / "file").write_text(name)
        os.utime(top / name / "file", (1, 1))
    (top / "rewritten").write_text("old")
    (top / "mapped").write_bytes(b"old")
    # Only a process in Podman's namespace is seen, as a container's would be.
    pid = (pair.near.rig.config.state_dir.parent / "libpod/tmp/pause.pid").read_text()
    script = (
        "import mmap,os,sys; m=mmap.mmap(os.open(sys.argv[1],os.O_RDWR),0); m[:]=b'one'; "
        "print(flush=True); input(); m[:]=b'two'"
    )
    argv = ["nsenter", "-U", "-t", pid, "python3", "-c", script, top / "mapped"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as writer:  # noqa: ASYNC220
        writer.stdout.readline()
        await trio.sleep(0.2)

        def change():
            writer.communicate(b"\n")
            rewrite(top / "rewritten", "new")
            for old, new in (("a", "c"), ("b", "a"), ("c", "b")):
                (top / old).rename(top / new)

        await pair.send(change, verify=True)
    await pair.assert_equal()
    assert (await pair.copied())["mapped"][3] == b"two"


async def test_a_failed_pass_leaves_the_previous_copy_as_it_was(pair):
    top = pair.source
    fill(top)
    first = await pair.send()
    before = await pair.copied()
    (top / "dir.txt").chmod(0o600)
    os.setxattr(top / "sparse", "user.new", b"1")
    (top / "link").unlink()
    subprocess.run(["cp", "-a", top / "dir/file", top / "link"], check=True)  # noqa: ASYNC221
    (top / "dir/empty").rmdir()
    (top / "dir/empty").write_text("a file now")
    (top / "symlink").unlink()
    (top / "symlink/inside").mkdir(parents=True)

    @asynccontextmanager
    async def overrun():
        yield
        raise Unavailable("thawed early")

    with pytest.raises(Unavailable, match="thawed early"):
        await pair.send(pause=overrun)
    assert await pair.far.copies.list() == [first]
    assert await pair.copied() == before
    await pair.send(lambda: os.link(top / "dir.txt", top / "dir/again"), verify=True)
    await pair.assert_equal()
    await pair.send(lambda: (top / "dir").rename(top / "moved"))
    await pair.assert_equal()
    await pair.far.copies.remove("c")
    assert list((pair.far.rig.directory / ".edgek/copies").iterdir()) == []


async def test_an_interrupted_copy_resumes_and_distrusts_what_was_not_synced(pair):
    (pair.source / "a").write_bytes(os.urandom(1 << 20))
    (pair.source / "big").write_bytes(os.urandom(24 << 20))
    pair.cut_at = 20 << 20
    with pytest.raises(Unavailable, match="the connection ended"):
        await pair.send(bytes_per_s=20 << 20)
    assert await pair.far.copies.list() == []
    rewrite(pair.far.rig.directory / ".edgek/copies/c/1/data/a", "\0" * (1 << 20))
    pair.sent, pair.cut_at = 0, float("inf")
    await pair.send()
    await pair.assert_equal()
    assert pair.sent < 16 << 20
    pair.sent, path = 0, await pair.far.copies.path("c")
    assert not (await pair.send(pause=None)).atomic
    assert pair.sent < 2000
    assert await pair.far.copies.path("c") == path


async def test_a_directory_that_becomes_a_symlink_brings_in_no_host_file(pair, tmp_path):
    top, host = pair.source, Path("/etc")
    (top / "dir").mkdir()
    (top / "dir/passwd").write_text("mine")
    send, swapped = pair.near.copies.workers.start, []

    async def start(job):
        session = await send(job)
        pass_on = session.send_stdin

        async def swap_before_reading(data):
            if b'"fetch"' in data and not swapped:
                swapped.append((top / "dir").rename(top / "away"))
                (top / "dir").symlink_to(host)
            await pass_on(data)

        session.send_stdin = swap_before_reading
        return session

    def check():
        files = [p for p in pair.far.rig.directory.rglob("passwd") if not p.parent.is_symlink()]
        assert [p for p in files if p.read_text() != "mine"] == []

    pair.near.copies.workers.start = start
    await pair.send(check, verify=True)
    assert swapped
    await pair.assert_equal()


async def test_refusals(pair, monkeypatch):
    with pytest.raises(BadRequest, match="not a valid name"):
        await pair.far.copies.remove("../..")

    @asynccontextmanager
    async def second_send():
        with pytest.raises(Conflict, match="already being sent"):
            await pair.send()
        yield

    newer = evolve(pair.volume, metadata=successor(pair, "pvc-data").metadata)
    await pair.send(pause=second_send, volume=newer)
    with pytest.raises(Unavailable, match="taken from a newer volume"):
        await pair.send()
    monkeypatch.setattr(
        type(pair.far.rig.cache.snapshot), "list", lambda _, cls: [newer] * isinstance(newer, cls)
    )
    with pytest.raises(Conflict, match="has been replaced by"):
        await pair.send()


@pytest.mark.parametrize("version", [{}, {"version": 3}], ids=["none", "3"])
async def test_an_offer_of_an_older_stream_is_refused_and_keeps_the_copy(pair, version):
    await pair.send()
    before = await pair.far.copies.list()
    offer = {"name": "c", "claim_uid": pair.volume.claim_uid(), "epoch": 1, **version}
    with pytest.raises(Unavailable, match="too old to send copies") as refusal:
        async with pair.near.copies.peers.connect(offer, FAR) as receiver:
            await relay.await_done(receiver, "copy a volume")
    assert refusal.value.hint == f"upgrade edgek on node {NODE}"
    assert await pair.far.copies.list() == before


@pytest.mark.parametrize("disks", [("xfs", "320M"), ("tmpfs", "500M")], indirect=True, ids=str)
async def test_a_local_copy_uses_reflinks_where_there_are_any(disks, pair, request):
    fill(pair.source)
    reflinks, size = "xfs" in request.node.name, 40 << 20
    (pair.source / "big").write_bytes(b"x" * size)
    os.sync()
    free = shutil.disk_usage(pair.source).free
    await pair.send(lambda: rewrite(pair.source / "dir.txt", "SORTS between"), node=NODE)
    assert pair.near.tree(await pair.near.copies.path("c")) == pair.near.tree(pair.source)
    assert (free - shutil.disk_usage(pair.source).free < size / 2) == reflinks


@pytest.mark.parametrize("disks", [("tmpfs", "60M")], indirect=True, ids=str)
async def test_a_full_disk_keeps_the_previous_copy_and_gets_its_space_back(disks, pair):
    (pair.source / "file").write_bytes(b"x" * (1 << 20))
    await pair.send()
    before, directory = await pair.copied(), pair.far.rig.directory
    (directory / "ballast").write_bytes(b"x" * (50 << 20))
    (pair.source / "new").write_bytes(b"x" * (20 << 20))
    with pytest.raises(Unavailable, match="needs 36 MiB, and 9 MiB are free"):
        await pair.send()
    (pair.source / "new").rename(pair.source / "file")
    with pytest.raises(Unavailable, match=f"the disk of {directory} is full"):
        await pair.send()
    assert await pair.copied() == before
    assert shutil.disk_usage(directory).free > 8 << 20


async def test_a_silent_peer_ends_the_copy_when_it_is_known_to_be_away(pair):
    cache = pair.near.rig.cache

    async def connect(_node):
        pair.nursery.start_soon(declare_away)
        return memory_stream_pair()[0]

    async def declare_away():
        cache.present(NodeLiveness(away={FAR: Away(0.0)}))

    pair.near.connect = connect
    with pytest.raises(PeerUnavailable, match="node far is unreachable"):
        await pair.send()
