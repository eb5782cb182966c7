"""Snapshots that share files stay as they were, whatever is taken, restored or removed later."""

import itertools
import mmap
import os
import shutil
import time
from functools import partial
from random import Random

import pytest

from tests.integration.storage.copies.accidents import DIES, SETTLE_S, change
from tests.integration.storage.copies.copying import MIB, disk, tree
from tests.support.storage import disks
from tests.support.storage.copy_workers import Broken, Point, mounted

pytestmark = pytest.mark.skipif(bool(disks.lacking()), reason=disks.lacking())


def described(top):
    """Describe a tree with its metadata and hard links, and name the files with large holes."""
    sizes = {path.relative_to(top): path.lstat() for path in top.rglob("*")}
    return tree(top), {name for name, s in sizes.items() if s.st_size - s.st_blocks * 512 > MIB}


def inodes(top):
    return {path.lstat().st_ino for path in top.rglob("*")}


class History:
    """A volume with its points, and what each of those must contain."""

    def __init__(self, place, rng, ext4=None):
        self.live = place / "live"
        self.live.mkdir()
        self.directory = place / "class"
        self.rng = rng
        self.ext4 = ext4
        self.expected = {}

    def play(self, steps):
        for step in range(steps):
            for _ in range(self.rng.randrange(12) if step else 40):
                change(self.live, self.rng)
            present = self.take(f"snapshot-{step}")
            chosen = self.rng.choice(list(self.expected))
            if self.rng.random() < 0.6:
                self.despite_accidents(self.rewinding(chosen, present))
                assert described(self.live) == self.expected[chosen]
            elif step > 1:
                del self.expected[chosen]
                chosen.remove()
            self.check()

    def rewinding(self, target, present):
        """Return a job that rewinds. As in the agent, only its first try relies on the listings."""
        tries = itertools.count()
        survives = self.rng.random() < 0.5

        def job(first):
            target.rewind(present, "pass" if survives else first, is_just_saved=not next(tries))

        return job

    def take(self, name):
        names = [point.name for point in self.expected]
        point = Point(self.live, self.directory, name, self.rng.choice(names[-2:] or [""]))
        time.sleep(SETTLE_S)
        self.despite_accidents(partial(point.renew, partial(change, self.live, self.rng)))
        self.expected[point] = described(self.live)
        return point

    def despite_accidents(self, job):
        """Repeat a job until it ends. Its worker may be killed, and the disk may lose power."""
        if self.ext4:
            self.ext4.sync()
        for count in (self.rng.randrange(15), self.rng.randrange(60), -1):
            try:
                job(first=DIES.format(count=count))
                break
            except Broken as error:
                if str(error) != "code 9":
                    raise
            self.maybe_cut_power()
            self.check()
        self.maybe_cut_power()

    def maybe_cut_power(self):
        if self.ext4 and self.rng.random() < 0.4:
            with (self.ext4.place / "other").open("w") as file:
                os.fsync(file.fileno())  # This commits the names, but not the files' content.
            self.ext4.cut_power()
            self.ext4.power_on()

    def check(self):
        for point, expected in self.expected.items():
            assert tree(point.data()) == expected[0]
        assert inodes(self.live).isdisjoint(inodes(self.directory))


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 12))]
)
@pytest.mark.long
def test_older_points_survive_later_ones_kills_and_power_cuts(tmp_path, seed):
    ext4 = disks.Disk(tmp_path / "disk", tmp_path / "image")
    ext4.create(600 * MIB)
    try:
        History(ext4.place, Random(seed), ext4).play(10 if seed else 5)
    finally:
        ext4.remove()


@pytest.mark.long
def test_older_points_survive_with_reflinks(tmp_path):
    with disk(tmp_path / "xfs.img", "xfs", "400M") as place:
        History(place, Random(0)).play(10)


@pytest.fixture
def live(tmp_path):
    (tmp_path / "live").mkdir()
    return tmp_path / "live"


def take(live, name, basis=""):
    point = Point(live, live.with_name("class"), name, basis)
    time.sleep(SETTLE_S)
    point.renew()
    return point


def test_a_write_through_a_mapping_is_saved_and_undone(live, tmp_path):
    # On another disk than the snapshots, no sync cleans the page, so the kernel sees no new write.
    with disk(tmp_path / "ext4.img", "ext4", "20M") as place:
        (place / "live").mkdir()
        live.rmdir()
        live.symlink_to(place / "live")
        table = live / "table"
        table.write_bytes(b"." * 4096)
        with table.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            mapped[:3] = b"old"
            one = take(live, "one")
            ctime = table.stat().st_ctime_ns
            mapped[:3] = b"new"
        if table.stat().st_ctime_ns != ctime:
            pytest.skip("something synced the page, so the write was not hidden")
        two = take(live, "two", "one")
        one.rewind(two)
        contents = [(top / "table").read_bytes()[:3] for top in (one.data(), two.data(), live)]
        assert contents == [b"old", b"new", b"old"]


@pytest.mark.parametrize(
    ("scope", "rewound"),
    [
        ({"spared": [".env", ".git"]}, {"db/table", "db/media/film"}),
        (
            {"parts": ["", ".git/hook"], "spared": [".git"], "left_out": ["db/"]},
            {".env", ".git/hook"},
        ),
        ({"parts": ["db"], "left_out": ["db/media"]}, {"db/table"}),
        ({"parts": ["db/media"], "left_out": ["db"]}, set()),
        ({"only": ".env", "parts": [".env"], "own": [".env"]}, {".env"}),
    ],
)
def test_a_rewind_stays_in_its_scope(live, scope, rewound):
    names = [".env", ".git/HEAD", ".git/hook", "db/table", "db/media/film", ".edgek-snapshots/a"]
    for name in names:
        (live / name).parent.mkdir(exist_ok=True)
        (live / name).write_text("old")
    point = take(live, "one")
    for name in names:
        (live / name).write_text("new")
    point.rewind(None, **scope)
    assert {name for name in names if (live / name).read_text() == "old"} == rewound


def test_a_rewind_waits_for_a_writer_and_refills_a_removed_folder(live):
    (live / "log").write_bytes(bytes(MIB))
    point = take(live, "one")
    with (live / "log").open("w"), pytest.raises(Broken, match="open for writing: 'log'"):
        point.rewind(None)
    shutil.rmtree(live)
    point.rewind(None)
    assert tree(live) == tree(point.data())
    assert (live / "log").stat().st_blocks * 512 >= MIB


def test_a_disk_inside_a_volume_is_saved_and_rewound_but_never_removed(live, tmp_path):
    before = take(live, "before")
    (live / "disk.img").symlink_to(tmp_path / "disk.img")
    with mounted(live / "disk.img", "ext4", "8M") as inner:
        (inner / "rows").write_text("old")
        point = take(live, "one")
        assert (point.data() / inner.name / "rows").read_text() == "old"
        (inner / "rows").write_text("new")
        with pytest.raises(Broken, match="is a mount point"):
            before.rewind(None)
        assert (inner / "rows").read_text() == "new"
        point.rewind(None)
        assert (inner / "rows").read_text() == "old"


def test_a_point_from_before_a_disk_was_mounted_does_not_empty_it(live, tmp_path):
    (live / "disk.img").symlink_to(tmp_path / "disk.img")
    (live / "disk.mount").mkdir()
    before = take(live, "before")
    with mounted(live / "disk.img", "ext4", "8M") as inner:
        (inner / "lost+found").rmdir()
        empty = take(live, "empty")
        (inner / "film").write_text("1")
        with pytest.raises(Broken, match="would empty the disk"):
            before.survey()
        with pytest.raises(Broken, match="would empty the disk"):
            before.rewind(None)
        empty.survey()


def test_a_rewind_just_after_its_snapshot_lists_no_directory_unless_it_finds_an_edit(tmp_path):
    live = tmp_path / "live"
    (live / "photos").mkdir(parents=True)
    for number in range(900):  # The listings have several pages.
        (live / f"photos/{number}").touch()
    time.sleep(SETTLE_S)
    points = []
    for name in ("old", "new"):
        (live / "photos/500").write_text(name)
        (live / f"photos/{name}").touch()
        points.append(Point(live, tmp_path / "class", f"snapshot-{name}"))
        points[-1].renew()
    old, new = points
    never_walks = "from edgek.storage.worker import listing; del listing.walk"
    old.rewind(new, never_walks, is_just_saved=True)
    assert tree(live) == tree(old.data())

    old.renew()
    (live / "late").write_text("only here")
    with pytest.raises(Broken, match="'late' was changed meanwhile"):
        new.rewind(old, is_just_saved=True)
