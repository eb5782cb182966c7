"""A watch gives the listing that a new walk would, or says that it cannot."""

import mmap
import os
import shutil
import time
from pathlib import Path

import pytest

from edgek.storage.worker import listing, watch

LEFT_OUT = {b"data/cache"}


@pytest.fixture(autouse=True)
def tree(tmp_path, monkeypatch):
    if watch._obstacle(os.fsencode(tmp_path)):
        pytest.skip("the temporary directory is not on a local disk")
    monkeypatch.chdir(tmp_path)
    for name in ("a/file", "a/deep/\udcff", "a.b", "b/file", "still/file"):
        Path("data", name).parent.mkdir(parents=True, exist_ok=True)
        Path("data", name).write_text("old")
    os.link("data/b/file", "data/twin")
    settle()


def settle():
    time.sleep(0.07)  # A file that has just changed is listed again in any case.


def write_through_link(name):
    os.link("data/a/file", name)
    Path(name).write_text("new")
    os.unlink(name)


def mapped():
    with open("data/a/file", "r+b") as file:
        mapping = mmap.mmap(file.fileno(), 0)
    mapping[:] = b"new"
    return mapping


def swap_directories():
    for old, new in ("ac", "ba", "cb"):
        os.rename(f"data/{old}", f"data/{new}")


CHANGES = {
    "write": lambda: Path("data/a/deep/\udcff").write_text("new"),
    "write to one of two names": lambda: Path("data/twin").write_text("new"),
    "one of two names removed": lambda: os.unlink("data/twin"),
    "passing link inside": lambda: write_through_link("data/link"),
    "passing link outside": lambda: write_through_link("link"),
    "open mapping": mapped,
    "closed mapping": lambda: mapped().close(),
    "mode of a directory": lambda: os.chmod("data/a", 0o711),
    "swapped directories": swap_directories,
    "directory moved out": lambda: os.rename("data/a", "away"),
    "directory to symlink": lambda: (shutil.rmtree("data/a"), os.symlink("b", "data/a")),
    "new tree": lambda: shutil.copytree("data/a", "data/b/new"),
    "new tree that is left out": lambda: shutil.copytree("data/a", "data/cache"),
}


@pytest.mark.parametrize("walked_first", [5, 11], ids=["during the walk", "after it"])
@pytest.mark.parametrize("change", CHANGES)
def test_the_changes_give_the_listing_of_a_new_walk(change, walked_first):
    with watch.Watch(left_out=LEFT_OUT) as watched:
        walk = watched.walk()
        entries = [next(walk) for _ in range(walked_first)]
        _kept_open = CHANGES[change]()
        entries += walk
        settle()
        changes = watched.changes()
    assert list(listing.updated(entries, changes)) == list(listing.walk(left_out=LEFT_OUT))
    assert b"data/still/file" not in changes


def test_it_is_not_sure_after_an_overflow():
    queued_max = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
    with watch.Watch() as watched:
        list(watched.walk())
        with watched._lock:
            for _ in range(queued_max):
                os.utime("data/a.b")
        assert watched.changes() is None
        assert watched.changes() is None


@pytest.mark.parametrize(
    ("name", "value"), [("_watches_max", lambda: 3), ("_LOCAL", ()), ("CHANGES_MAX", 6)]
)
def test_it_still_walks_but_is_not_sure_beyond_its_limits(monkeypatch, name, value):
    monkeypatch.setattr(watch, name, value)
    with watch.Watch() as watched:
        assert list(watched.walk()) == list(listing.walk())
        shutil.copytree("data/a", "data/b/new")
        assert watched.changes() is None


def test_all_watches_have_one_budget(monkeypatch):
    def is_sure(watched):
        assert list(watched.walk()) == list(listing.walk())
        return watched.changes() is not None

    monkeypatch.setattr(watch, "_watches_max", lambda: 25)  # The tree takes ten.
    with watch.Watch() as first, watch.Watch() as second:
        assert [is_sure(each) for each in (first, second, watch.Watch())] == [True, True, False]
        first.close()
        with watch.Watch() as later:
            assert is_sure(later)


def test_a_tree_that_is_expected_not_to_fit_gets_no_watch(monkeypatch):
    monkeypatch.setattr(watch, "_watches_max", lambda: 25)
    with watch.Watch() as large, watch.Watch() as small:
        walk = large.walk(expected=26)
        next(walk)
        assert (large._inotify, "memory" in large.obstacle) == (None, True)
        list(small.walk(expected=10))
        assert (small.changes() is None, small.obstacle) == (False, "")
