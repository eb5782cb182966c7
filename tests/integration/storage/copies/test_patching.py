"""What a replica's pass sends and writes, and that no crash harms its complete generation."""

import io
import json
import os
import re
import shutil
import socket
import struct
import subprocess
import time
from contextlib import chdir, suppress
from pathlib import Path
from random import Random

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.layout import on_disk
from edgek.storage.worker import listing, wire
from tests.integration.storage.copies.copying import MIB, disk, put, tree
from tests.support import privileges
from tests.support.paths import FIXTURES
from tests.support.storage import deep_trees
from tests.support.storage.copy_workers import NAME, Broken, Replica, frames, mounted

pytestmark = pytest.mark.skipif(bool(privileges.lacking()), reason=privileges.lacking())
SAMPLE = FIXTURES / "copies"
# The receiver runs `{then}` in place of its write number `{count}`.
AT_WRITE = """
import itertools, os
def pwrite(*arguments, count=itertools.count(1), real=os.pwrite):
    if next(count) == {count}:
        {then}
        os._exit(9)
    return real(*arguments)
os.pwrite = pwrite
"""
FIRST_SYNC_FAILS = """
import itertools, threading
from edgek.storage.worker import host
def sync(path, count=itertools.count()):
    if not next(count) and threading.current_thread() is not threading.main_thread():
        raise host.Failed("sync: Input/output error", "")
host.sync_file_system = sync
"""


def renewed(replica, *arguments, **options):
    record = replica.renew(*arguments, **options)
    assert tree(replica.data()) == tree(replica.source)
    return record


@pytest.fixture
def replica(tmp_path):
    (tmp_path / "source").mkdir()
    return Replica(tmp_path / "source", tmp_path / "class")


def test_a_changed_page_costs_a_few_blocks_and_an_open_file_nothing(replica, tmp_path):
    with disk(tmp_path / "ext4.img", "ext4", "200M") as place:
        replica, big = Replica(replica.source, place), replica.source / "big"
        big.write_bytes(Random(0).randbytes(20 * MIB))
        (replica.source / "other").write_text("stays")
        with big.open("ab"):
            replica.renew()
            for number in range(1, 4):
                put(big, number * 5 * MIB, b"ahead")
                record = renewed(replica, lambda n=number: put(big, n * MIB, b"in the pause"))
                assert len(replica.stream) + len(replica.asked) < MIB / 4
                # The first change makes the spare version.
                assert (record["written_bytes"] < MIB / 2) == (number > 1)
            before, record = replica.data(), renewed(replica)
        assert (replica.data(), record["written_bytes"], record["atomic"]) == (before, 0, True)
        big.rename(replica.source / "renamed")
        renewed(replica)
        assert not any((replica.place / "versions").iterdir())
        assert not (replica.place / "spare/data/big").exists()


def test_a_pause_reads_an_open_file_once_and_leaves_the_copying_for_later(replica):
    (big := replica.source / "big").write_bytes(Random(0).randbytes(50 * MIB))
    counted = []

    def count():
        counted.append([])
        for pid in replica.pids:
            rows = dict(
                line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines()
            )
            counted[-1].append(int(rows["rchar"]))

    with big.open("ab"):
        replica.renew()
        renewed(replica, lambda: (put(big, MIB, b"new"), count()), count)
    assert [(after - before) // (50 * MIB) for before, after in zip(*counted, strict=True)] == [
        1,
        0,
    ]


def test_with_reflinks_a_large_file_is_read_after_the_pause_as_it_was_in_it(tmp_path):
    with disk(tmp_path / "xfs.img", "xfs", "320M") as source:
        replica, big, paused = Replica(source, tmp_path / "class"), source / "big", {}
        big.write_bytes(Random(0).randbytes(4 * MIB))

        def change():
            put(big, MIB, b"in the pause")
            paused.update(tree(source))

        record = replica.renew(change, lambda: put(big, 2 * MIB, b"afterwards"))
        assert replica.stream.index(b'"commit"') < replica.stream.index(b"in the pause")
        assert (tree(replica.data()), record["atomic"]) == (paused, True)
        assert os.listdir(source) == ["big"]


def test_holes_are_neither_read_nor_sent_nor_filled(replica):
    for offset in (1 << 30, 1 << 39, 0):
        put(sparse := replica.source / "sparse", offset, b"x" * 4096)
        replica.renew()
        assert len(replica.stream) + len(replica.asked) < 20_000
    os.truncate(sparse, 1 << 40)
    put(sparse, 1 << 30, bytes(4096))
    replica.renew()
    with (replica.data() / "sparse").open("rb") as file:
        found = os.fstat(file.fileno())
        assert (found.st_size, found.st_blocks < 64) == (1 << 40, True)
        assert os.lseek(file.fileno(), 1 << 20, os.SEEK_DATA) == 1 << 39


def odd_tree(top):
    for name in ("a\\[/x[1]", "*", "-rf", "#x", " ", "new\nline", "\udcff", "./.../x", "n" * 255):
        (top / name).parent.mkdir(exist_ok=True)
        (top / name).write_bytes(os.fsencode(name))
    os.link(top / "*", top / "link")
    (top / "symlink").symlink_to("/nowhere")
    os.mkfifo(top / "fifo")
    with chdir(top), socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    os.setxattr(top / "*", "user.rsync.%stat", b"100644 0,0 1:2")
    os.chown(top / "-rf", 7, 8)
    (top / "-rf").chmod(0o6750)
    put(top / "sparse", 3 * MIB, b"x")


def test_every_name_type_and_attribute_is_copied(replica):
    odd_tree(top := replica.source)
    entries = ((1, 7, -1), (2, 5, 70), (4, 5, -1), (16, 5, -1), (32, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *each) for each in entries)
    os.setxattr(top / "#x", "system.posix_acl_access", acl)
    os.setxattr(top, "system.posix_acl_default", acl)  # The older files do not inherit it.
    os.setxattr(top / " ", "security.capability", struct.pack("<5I", 0x02000000, 1, 0, 0, 0))
    for _ in range(2):
        assert renewed(replica)["atomic"]
        os.setxattr(top / "sparse", "user.new", os.urandom(4))


def change(top, rng):
    """Make one change of any kind. A few names make it likely that they meet."""
    one, two = (top / rng.choice(["a", "b", "c", "d", "d/a", "d/b", "d/d"]) for _ in range(2))
    offset, length = rng.randrange(2 * MIB), rng.choice([1, 5000, 200_000])
    steps = [
        *[lambda: put(one, offset, rng.randbytes(length))] * 6,
        lambda: put(one, offset, bytes(length)),
        lambda: one.write_bytes(rng.randbytes(offset)),
        lambda: os.truncate(one, offset),
        lambda: os.link(one, two),
        lambda: (shutil.copy2(one, top / "new"), (top / "new").rename(one)),
        lambda: one.rename(two),
        lambda: one.chmod(rng.choice([0o700, 0o755])),
        lambda: os.setxattr(one, "user.x", rng.randbytes(2)),
        lambda: shutil.rmtree(one) if one.is_dir() else one.unlink(),
        lambda: one.symlink_to("/nowhere/at/all"),
        lambda: (top / "d").mkdir(),
    ]
    with suppress(OSError):
        rng.choice(steps)()


@pytest.mark.parametrize("seed", range(int(os.environ.get("EDGEK_COPY_SEEDS", 2))))
@pytest.mark.long
def test_random_changes_and_crashes_leave_only_complete_generations(replica, seed):
    rng, top, trashed = Random(seed), replica.source, {}

    def changes():
        for _ in range(rng.randrange(8)):
            change(top, rng)

    for name in "abc":
        (top / name).write_bytes(rng.randbytes(2 * MIB))
    renewed(replica)
    for _ in range(10):
        before = tree(replica.data())
        changes()
        crash = AT_WRITE.format(count=rng.choice([0, 0, 1, 2, 5, 20]), then="pass")
        try:
            assert renewed(replica, changes, first=crash)["atomic"]
        except Broken as error:
            assert (str(error), tree(replica.data())) == ("code 9", before)  # noqa: PT017
        for entry in filter(Path.is_dir, replica.directory.glob(".edgek/trash/*")):
            assert trashed.setdefault(entry, tree(entry)) == tree(entry)
    renewed(replica)


@pytest.mark.parametrize("synced", [False, True])
def test_a_power_cut_in_the_middle_of_a_patch(replica, tmp_path, synced):
    image, rng, big = tmp_path / "ext4.img", Random(0), replica.source / "big"
    big.write_bytes(rng.randbytes(4 * MIB))
    # EXT4_IOC_SHUTDOWN with NOLOGFLUSH loses all that is not on the disk yet.
    cut = f"{'os.fsync(arguments[0]); ' * synced}import fcntl; "
    cut += "fcntl.ioctl(arguments[0], 0x8004587D, (2).to_bytes(4, sys.byteorder))"
    with disk(image, "ext4", "64M") as place:
        replica = Replica(replica.source, place)
        for _ in range(3):
            put(big, rng.randrange(4 * MIB), b"changed")
            renewed(replica)
        before, (version,) = tree(replica.source), (replica.place / "versions").iterdir()
        inode = version.stat().st_ino
        put(big, MIB, rng.randbytes(MIB))
        with pytest.raises(Broken, match="code 9"):
            replica.renew(first=AT_WRITE.format(count=8, then=cut))
        for name in ("promoted", "resumed"):
            subprocess.run(["cp", "--sparse=always", image, tmp_path / f"{name}.img"], check=True)
    with mounted(tmp_path / "promoted.img") as place:
        job = {"directory": str(place), "name": NAME, "target": f"{place}/pvc", "record": {}}
        subprocess.run(worker_command("activate", **job, keep=False, in_use=False), check=True)
        assert tree(place / "pvc") == before
        shutil.rmtree(place / on_disk.REMOVING)  # as the agent does, after the service's start
        assert (place / "pvc/big").stat().st_nlink == 1
    with mounted(tmp_path / "resumed.img") as place:
        renewed(replica := Replica(replica.source, place))
        assert not synced or (replica.data() / "big").stat().st_ino == inode


def test_a_sync_that_fails_while_files_arrive_fails_the_pass(replica):
    """The kernel reports a failed write only once, so the later syncs succeed."""
    odd_tree(replica.source)
    batches = "from edgek.storage.worker.transfer import patcher; patcher.BATCH = 2"
    with pytest.raises(Broken, match="Input/output error"):
        replica.renew(first=batches + FIRST_SYNC_FAILS)
    assert not (replica.place / "record.json").exists()
    shutil.rmtree(replica.directory)
    assert renewed(replica, first=batches)["atomic"]


def test_a_version_with_another_name_is_not_written(replica, tmp_path):
    (big := replica.source / "big").write_bytes(b"x" * 2 * MIB)
    for text in (b"one", b"two"):
        put(big, 0, text)
        renewed(replica)
    os.link(next((replica.place / "versions").iterdir()), tmp_path / "elsewhere")
    put(big, 0, b"new")
    renewed(replica)
    assert (tmp_path / "elsewhere").read_bytes()[:4] == b"onex"


def test_a_path_that_is_too_long_is_named_and_fails_only_while_it_exists(replica, capfd):
    with chdir(replica.source):
        os.makedirs("/".join(["x" * 203] * 20))
    with pytest.raises(Broken):
        replica.renew()
    failure = json.loads(capfd.readouterr().err.splitlines()[-1])
    assert re.fullmatch(r"'x{200}\.\.\.x{100}': .* than 4,060 bytes.* rm -r.*", failure["message"])
    subprocess.run(["rm", "-r", "x" * 203], cwd=replica.source, check=True)
    renewed(replica)


def test_the_longest_and_deepest_path_is_copied(replica):
    for text in ("first", "second", "third"):  # The third pass uses the spare tree.
        deep_trees.put(replica.source, deep_trees.DEEPEST, text)
        replica.renew()
        assert deep_trees.read(replica.data(), deep_trees.DEEPEST) == text
    deep_trees.remove(replica.source / "d", replica.place)


def test_a_tree_that_is_deeper_than_the_stack_is_deleted(tmp_path):
    subprocess.run(["mkdir", "-p", "a/" * 1100], cwd=tmp_path, check=True)
    listing.delete(os.fsencode(tmp_path / "a"))
    assert not any(tmp_path.iterdir())


def test_the_sender_reads_nothing_outside_the_volume(replica, capfd):
    ask = "from edgek.storage.worker.wire import Wire; write = Wire.write_run; "
    ask += "Wire.write_run = lambda wire, run: write(wire, run.replace(b'data', b'data/../data'))"
    with pytest.raises(Broken, match="broke off"):
        replica.renew(first=ask)
    assert "named the invalid path" in capfd.readouterr().err


@pytest.mark.parametrize("version", range(wire.OLDEST_VERSION, wire.VERSION + 1))
def test_the_recorded_stream_is_understood(replica, version):
    """EDGEK_REWRITE=1 records it anew, which only a new version of the stream may need."""
    if os.environ.get("EDGEK_REWRITE") and version == wire.VERSION:
        odd_tree(replica.source)
        put(replica.source / "sparse", MIB, b"old" * 1000)
        time.sleep(0.2)

        def changes():
            put(replica.source / "sparse", MIB, bytes(4096) + b"new")

        replica.unpaused = [lambda: (replica.source / "late").write_text("before the pause")]
        renewed(replica, changes)
        SAMPLE.mkdir(exist_ok=True)
        (SAMPLE / f"v{version}-sender").write_bytes(replica.stream)
        (SAMPLE / f"v{version}-receiver").write_bytes(replica.asked)
        (SAMPLE / f"v{version}-tree").write_text(ascii(tree(replica.source)) + "\n")
        shutil.rmtree(replica.directory)
    one_pass_ahead = (
        "from edgek.storage.worker.transfer import receiver; receiver.PASSES_AHEAD_MAX = 1; main()"
    )
    argv = [each.replace("main()", one_pass_ahead) for each in replica.receiver()]
    stream = (SAMPLE / f"v{version}-sender").read_bytes()
    said = io.BytesIO(subprocess.run(argv, input=stream, capture_output=True, check=True).stdout)
    asked = [frame for each, frame in frames(said) if each.get("do") not in ("progress", "done")]
    recorded = (SAMPLE / f"v{version}-receiver").read_bytes()
    commit = wire.message("commit", version=wire.VERSION)  # Version 4 names none, and reads none.
    assert b"".join(asked) == recorded.replace(wire.message("commit"), commit)
    assert ascii(tree(replica.data())) + "\n" == (SAMPLE / f"v{version}-tree").read_text()
