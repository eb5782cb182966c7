"""Which files of a folder are read again, and that no change hides behind a kept digest."""

import mmap
import os
import time

import pytest

from edgek.cli.console import Terminal
from edgek.procedures.inputs import contents, known_digests
from edgek.storage.worker import listing, writers
from edgek.util import atomic
from tests.support.storage.input_trees import listing_of, rot


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(known_digests, "WORTH_FILES", 1)
    monkeypatch.setattr(writers, "has_exact_ctimes", lambda _: True)
    monkeypatch.setattr(atomic, "sync_file_system", lambda _: None)
    (folder := tmp_path / "folder").mkdir()
    for name in "abc":
        (folder / name).write_text(name)
    return folder


@pytest.fixture
def read(folder, monkeypatch):
    """A function that checks the folder's listing, and returns the names of the files it read."""
    names, opened = [], contents.opened

    def noting(found, path):
        names.append(path)
        return opened(found, path)

    def read(*, settled=True):
        newest_ns = max(file.stat().st_ctime_ns for file in folder.iterdir())
        while settled and listing._is_recent(newest_ns, time.time_ns()):
            time.sleep(0.01)
        names.clear()
        assert contents.read(folder, Terminal()).listing == listing_of(folder)
        return "".join(sorted(names))

    monkeypatch.setattr(contents, "opened", noting)
    return read


def caches(folder):
    return list(folder.parent.glob("cache/edgek/inputs/*"))


def test_only_changed_files_are_read_again_even_with_the_old_size_and_mtime(folder, read):
    assert (read(), read()) == ("abc", "")
    rot(folder / "b", "B")
    assert (read(), read()) == ("b", "")


def test_files_that_change_places_are_read_again(folder, read):
    for name in "ab":
        os.utime(folder / name, (1, 1))
    read()
    for old, new in ("ax", "ba", "xb"):
        (folder / old).rename(folder / new)
    assert read() == "ab"


def test_a_file_that_could_change_again_in_the_same_tick_is_not_kept(folder, read, monkeypatch):
    read()
    (folder / "b").write_text("B")
    monkeypatch.setattr(time, "time_ns", lambda: (folder / "b").stat().st_ctime_ns)
    assert (read(settled=False), read(settled=False)) == ("b", "b")


def test_a_file_that_is_written_through_a_mapping_is_read_again(folder, read):
    with (folder / "b").open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = b"1"
        read()
        mapped[:] = b"2"
    assert read() == "b"


def test_nothing_is_kept_on_a_file_system_whose_ctimes_may_not_tell(folder, read, monkeypatch):
    monkeypatch.setattr(writers, "has_exact_ctimes", lambda _: False)
    assert (read(), read(), caches(folder)) == ("abc", "abc", [])


def test_nothing_is_kept_of_a_few_small_files(folder, read, monkeypatch):
    monkeypatch.setattr(known_digests, "WORTH_FILES", 4)
    assert (read(), caches(folder)) == ("abc", [])


def test_a_cache_with_any_damaged_byte_gives_no_wrong_digest(folder, read):
    read()
    (cache,) = caches(folder)
    whole = cache.read_bytes()
    found = contents.read(folder, Terminal()).found
    right = known_digests.load(found)
    assert len(right) == 3
    for at in range(len(whole)):
        for damaged in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            cache.write_bytes(damaged)
            assert known_digests.load(found) in ({}, right)


@pytest.mark.parametrize("place", ["folder", "folder/a/below"])
def test_a_cache_inside_the_folder_is_not_written(folder, read, monkeypatch, place):
    monkeypatch.setenv("XDG_CACHE_HOME", str(folder.parent / place))
    assert (read(), sorted(os.listdir(folder))) == ("abc", ["a", "b", "c"])


def test_a_cache_that_cannot_be_written_is_no_error(folder, read):
    (folder.parent / "cache").touch()
    assert (read(), read()) == ("abc", "abc")


def test_the_digests_of_a_folder_that_is_no_longer_sent_are_removed(folder, read):
    read()
    (cache,) = caches(folder)
    os.utime(cache.rename(cache.with_name("other")), (1, 1))
    read()
    assert caches(folder) == [cache]
