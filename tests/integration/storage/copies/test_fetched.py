"""Fetched files are compared while the service runs, and no later change is missed for that."""

import mmap
import os
import shutil
import subprocess
import time
from contextlib import suppress
from random import Random

import pytest

from edgek.storage.layout import on_disk
from edgek.storage.worker.transfer.damage import Damage
from tests.integration.storage.copies.copying import disk, tree
from tests.integration.storage.copies.test_sharing import DIES, SETTLE_S, change
from tests.simulation.seeds import seeds
from tests.support.storage import disks
from tests.support.storage.copy_workers import Broken, Point

pytestmark = pytest.mark.skipif(bool(disks.lacking()), reason=disks.lacking())
GOOD, BAD = b"good" * 1024, b"evil" * 1024
REFUSES_TO_READ = """
def refuse(event, arguments):
    if event == "open" and str(arguments[0]).endswith("still'"):
        raise SystemExit("it has read an equal file")
    if event == "os.listdir" and "data" in str(arguments[0]):
        raise SystemExit("it has walked")
sys.addaudithook(refuse)
"""


@pytest.fixture
def live(tmp_path):
    with disk(tmp_path / "ext4.img", "ext4", "200M") as place:
        (place / "live").mkdir()
        yield place / "live"


def fetch(live):
    """Return a copy of the volume, as a restore stages it."""
    staged = live.parent / "class/staged/data"
    staged.parent.mkdir(parents=True)
    subprocess.run(["cp", "-a", live, staged], check=True)
    return staged


def point(live, name):
    return Point(live, live.parent / "class", f"snapshot-u-{name}")


def rewind(live, first="pass"):
    time.sleep(SETTLE_S)
    point(live, "present").renew()
    point(live, "fetched").rewind(point(live, "present"), first, is_just_saved=True)


def write_unseen(path):
    """Change a file's contents, but neither its size nor its time."""
    before = path.stat()
    path.write_bytes(BAD)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def test_the_rewind_reads_only_the_files_that_may_differ(live):
    for name in ("before", "after", "mapped", "marked", "still"):
        (live / name).write_bytes(GOOD)
    with (live / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:4] = b"good"  # The page is dirty, so the next store sets no ctime.
        staged = fetch(live)
        wanted = tree(staged)
        write_unseen(live / "before")
        os.setxattr(live / "marked", "user.colour", b"red")
        time.sleep(SETTLE_S)
        point(live, "fetched").keep(staged)
        mapped[:4] = b"evil"
    assert point(live, "fetched").survey()["changes"]["first"] == {"changed": "before"}
    write_unseen(live / "after")
    rewind(live, REFUSES_TO_READ)
    assert tree(live) == wanted


def test_a_file_that_is_written_while_it_is_compared_is_restored(live):
    (live / "file").write_bytes(GOOD)
    staged = fetch(live)
    time.sleep(SETTLE_S)
    writes_after_reading = f"""
from edgek.storage.worker.folders import fetched
def compare(one, other, inner=fetched.has_same_content):
    is_same = inner(one, other)
    if one.endswith(b"file"):
        with open(one, "wb") as file:
            file.write({BAD!r})
    return is_same
fetched.has_same_content = compare
"""
    point(live, "fetched").keep(staged, writes_after_reading)
    rewind(live)
    assert (live / "file").read_bytes() == GOOD


def test_a_folder_that_was_removed_comes_back(live):
    (live / "file").write_bytes(GOOD)
    staged = fetch(live)
    shutil.rmtree(live)
    point(live, "fetched").keep(staged)
    point(live, "fetched").rewind(None)
    assert (live / "file").read_bytes() == GOOD


@pytest.mark.parametrize("seed", seeds(3))
def test_changes_before_and_after_the_comparison_are_undone(live, seed):
    rng = Random(seed)
    for _ in range(40):
        change(live, rng)
    staged = fetch(live)
    wanted = tree(staged)
    for _ in range(rng.randrange(10)):
        change(live, rng)
    time.sleep(SETTLE_S)
    fetched = point(live, "fetched")
    with suppress(Broken):
        fetched.keep(staged, DIES.format(count=rng.randrange(8)))
    if on_disk.read_copy(str(fetched.place)) is None:
        if not staged.exists():  # The restore fetches it again.
            (fetched.place / "1/data").rename(staged)
        fetched.keep(staged)
    assert not Damage(str(fetched.data().parent)).problems
    for _ in range(rng.randrange(10)):
        change(live, rng)
    rewind(live)
    assert tree(live) == wanted
