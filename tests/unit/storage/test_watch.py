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


def advanced(watched, entries):
    """Return the next listing, after checking it against a walk."""
    settle()
    entries = list(listing.updated(entries, watched.advance()))
    assert entries == list(listing.walk(left_out=LEFT_OUT))
    return entries


@pytest.mark.parametrize("change", CHANGES)
def test_a_later_listing_has_a_change_of_files_that_were_new_in_the_one_before(change):
    os.rename("data/a", "outside")
    with watch.Watch(left_out=LEFT_OUT) as watched:
        entries = list(watched.walk())
        os.rename("outside", "data/a")
        entries = advanced(watched, entries)
        _kept_open = CHANGES[change]()
        advanced(watched, entries)


def test_a_change_is_reported_once_and_a_former_name_never_again():
    with watch.Watch() as watched:
        entries = list(watched.walk())
        os.rename("data/a", "data/c")
        os.symlink("c", "data/a")
        entries = advanced(watched, entries)
        assert list(watched.advance()) == [b"data"]
        Path("data/c/new").touch()
        assert list(watched.advance()) == [b"data", b"data/c", b"data/c/new"]


def test_a_mapped_file_is_in_every_listing():
    with watch.Watch() as watched:
        list(watched.walk())
        with mapped():
            assert all(watched.advance()[b"data/a/file"].unstable for _ in range(3))
        assert b"data/a/file" in watched.advance()


def test_the_limit_of_changes_holds_for_each_listing(monkeypatch):
    monkeypatch.setattr(watch, "CHANGES_MAX", 12)
    with watch.Watch() as watched:
        entries = list(watched.walk())
        for number in range(4):
            shutil.copytree("data/a", f"data/new{number}")
            entries = advanced(watched, entries)


def test_a_listing_whose_new_files_exceed_the_budget_is_right_and_the_last(monkeypatch):
    monkeypatch.setattr(watch, "_watches_max", lambda: 12)  # The tree takes ten.
    with watch.Watch() as watched:
        entries = list(watched.walk())
        shutil.copytree("data/a", "data/new")
        advanced(watched, entries)
        assert (watched.advance(), "watches" in watched.obstacle) == (None, True)


@pytest.mark.parametrize("is_in_walk", [True, False], ids=["walk", "later listing"])
def test_it_is_not_sure_after_a_mount_that_a_listing_may_have_entered(monkeypatch, is_in_walk):
    answers = ["", "mounted"] if is_in_walk else ["", "", "", "mounted"]
    monkeypatch.setattr(watch, "_obstacle", lambda _: answers.pop(0) if answers else "")
    with watch.Watch() as watched:
        list(watched.walk())
        assert is_in_walk or watched.advance() is not None
        assert (watched.advance(), watched.has_lost_track) == (None, True)


def test_it_is_not_sure_after_an_overflow():
    queued_max = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())
    with watch.Watch() as watched:
        list(watched.walk())
        with watched._lock:
            for _ in range(queued_max):
                os.utime("data/a.b")
        assert watched.changes() is None
        assert watched.advance() is None
        assert watched.advance() is None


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
