"""Fetched files are compared while the service runs, and no later change is missed for that."""

import mmap
import os
import shutil
import subprocess
import time
from functools import partial
from random import Random

import pytest

from edgek.storage.layout import on_disk
from edgek.storage.worker.transfer.damage import Damage
from tests.integration.storage.copies.accidents import DIES, SETTLE_S, change
from tests.integration.storage.copies.copying import MIB, tree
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
def ext4(tmp_path):
    disk = disks.Disk(tmp_path / "disk", tmp_path / "image")
    disk.create(200 * MIB)
    yield disk
    disk.remove()


@pytest.fixture
def live(ext4):
    (ext4.place / "live").mkdir()
    return ext4.place / "live"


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
def test_changes_and_power_cuts_at_any_step_leave_the_fetched_files(live, ext4, seed):
    rng = Random(seed)

    def change_some(most):
        for _ in range(rng.randrange(most // 4, most)):
            change(live, rng)
        ext4.sync()
        time.sleep(SETTLE_S)

    def cut_during(job, steps):
        try:
            job(first=DIES.format(count=rng.randrange(steps)))
        except Broken as error:
            if str(error) != "code 9":
                raise
        with (ext4.place / "other").open("w") as file:
            os.fsync(file.fileno())  # This commits the names, but not the files' content.
        ext4.cut_power()
        ext4.power_on()

    change_some(60)
    staged = fetch(live)
    wanted = tree(staged)
    change_some(10)
    fetched, present = point(live, "fetched"), point(live, "present")
    cut_during(partial(fetched.keep, staged), 8)
    if on_disk.read_copy(str(fetched.place)) is None:
        if not staged.exists():  # The restore fetches it again.
            (fetched.place / "1/data").rename(staged)
        fetched.keep(staged)
    assert not Damage(str(fetched.data().parent)).problems
    change_some(10)
    saved = tree(live)
    present.renew()
    cut_during(partial(fetched.rewind, present, is_just_saved=True), 40)
    fetched.rewind(present)
    assert tree(live) == tree(fetched.data()) == wanted
    assert tree(present.data()) == saved


@pytest.mark.parametrize("seed", seeds(2))
def test_changes_before_and_after_the_comparison_are_undone_without_a_walk(live, seed):
    rng = Random(seed)
    for _ in range(40):
        change(live, rng)
    staged = fetch(live)
    wanted = tree(staged)
    for _ in range(rng.randrange(10)):
        change(live, rng)
    time.sleep(SETTLE_S)
    point(live, "fetched").keep(staged)
    for _ in range(rng.randrange(10)):
        change(live, rng)
    rewind(live, "from edgek.storage.worker import listing; del listing.walk")
    assert tree(live) == wanted
