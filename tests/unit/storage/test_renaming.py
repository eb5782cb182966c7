"""A replica becomes its folder by renames alone, and a crash at any of them loses nothing."""

import errno
import itertools
import os
import shutil
from contextlib import suppress
from pathlib import Path

import pytest

from edgek.storage.copies.staged import _hide_older_twins
from edgek.storage.layout import on_disk
from edgek.storage.worker import host
from edgek.storage.worker.folders import renaming
from edgek.storage.worker.transfer import stored
from edgek.storage.worker.wire import Failed

NAME, VOLUME, ENTRY = "replica-1", "pvc-1", "old-replaced"


class Crash(BaseException):
    pass


class Spare:
    """A view with a replica that has spare links, and with a stale folder."""

    def __init__(self, view):
        self.view, self.folder = view, view / "site/data"
        self.directory = view / ".edgek-snapshots/replicas"
        self.place = self.directory / on_disk.COPIES / NAME
        for tree in (self.place / "2/data", self.place / "spare/data", self.folder):
            tree.mkdir(parents=True)
        (self.place / "2/data/rows").write_text("new")
        os.link(self.place / "2/data/rows", self.place / "spare/data/rows")
        on_disk.write(str(self.place / on_disk.COPY_RECORD), {"generation": 2, "taken_at": 1})
        (self.folder / "rows").write_text("old")
        self.inode = (self.place / "2/data/rows").stat().st_ino
        self.job = {"directory": str(self.directory), "name": VOLUME}
        self.job |= {"view": str(view), "part": "site/data"}

    def activate(self):
        target = str(self.directory / VOLUME)
        stored.activate(str(self.directory), NAME, target, {}, keep=False, in_use=False)

    def fail_over(self):
        """Take the steps of the agent."""
        if not os.path.exists(renaming.note_path(str(self.directory), VOLUME)):
            self.activate()
        assert renaming.trash_folder(**self.job, entry=ENTRY, record={}) == "Trashed"
        assert renaming.into_folder(**self.job)

    def texts(self):
        usable = (p for p in self.view.rglob("rows") if on_disk.REMOVING not in str(p))
        return {str(path.relative_to(self.view)): path.read_text() for path in usable}


@pytest.fixture(autouse=True)
def programs(monkeypatch):
    """No program may copy or delete anything. A worker's locks would end with its process."""
    monkeypatch.setattr(host, "run", lambda program, *_: program == "sync" or pytest.fail(program))
    monkeypatch.setattr(stored.fcntl, "flock", lambda *_: None)
    monkeypatch.setattr(os, "umask", lambda _: 0)


def test_a_crash_before_or_after_any_change_is_made_good(tmp_path, monkeypatch):
    for at in itertools.count():
        spare = Spare(tmp_path / str(at))
        calls = itertools.count()

        def crashing(function, at=at, calls=calls):
            def call(*arguments):
                if next(calls) == at:
                    raise Crash
                return function(*arguments)

            return call

        with monkeypatch.context() as patch, suppress(Crash):
            for name in ("rename", "unlink", "mkdir", "fsync"):
                patch.setattr(os, name, crashing(getattr(os, name)))
            spare.fail_over()
        assert set(spare.texts().values()) == {"old", "new"}

        spare.fail_over()

        trashed = f".edgek-snapshots/replicas/{on_disk.TRASH}/{ENTRY}/rows"
        assert spare.texts() == {"site/data/rows": "new", trashed: "old"}
        assert (spare.folder / "rows").stat().st_ino == spare.inode
        if next(calls) <= at:
            break
    assert at > 20


def test_a_folder_with_files_is_not_replaced(tmp_path):
    spare = Spare(tmp_path)
    spare.activate()
    assert not renaming.into_folder(**spare.job)
    assert (spare.folder / "rows").read_text() == "old"
    assert (spare.directory / VOLUME / "rows").read_text() == "new"


def test_another_folder_does_not_pass_for_a_volume_that_is_gone(tmp_path):
    spare = Spare(tmp_path)
    spare.activate()
    assert not renaming.into_folder(**spare.job)
    shutil.rmtree(spare.directory / VOLUME)
    with pytest.raises(Failed, match="neither"):
        renaming.into_folder(**spare.job)


def test_no_link_is_followed(tmp_path):
    spare = Spare(tmp_path)
    spare.activate()
    (tmp_path / "site").rename(tmp_path / "theirs")
    (tmp_path / "site").symlink_to("theirs")
    assert renaming.trash_folder(**spare.job, entry=ENTRY, record={}) == "Untouched"
    (tmp_path / "theirs/data/rows").unlink()
    assert not renaming.into_folder(**spare.job)
    assert not list((tmp_path / "theirs/data").iterdir())


def test_a_folder_that_the_kernel_does_not_rename_is_left_to_a_copy(tmp_path, monkeypatch):
    spare = Spare(tmp_path)
    spare.activate()
    rename = os.rename

    def refusing(source, target):
        if spare.folder in (Path(source), Path(target)):
            raise OSError(errno.EXDEV, "another subvolume")
        rename(source, target)

    monkeypatch.setattr(os, "rename", refusing)
    assert renaming.trash_folder(**spare.job, entry=ENTRY, record={}) == "Untouched"
    assert not renaming.into_folder(**spare.job)
    assert (spare.folder / "rows").read_text() == "old"


@pytest.mark.parametrize(("second_time", "shown"), [(1, "a"), (2, "a"), (3, "b")])
def test_only_one_of_two_copies_of_a_name_counts(second_time, shown):
    first, second = ({"epoch": 1, "taken_at": time} for time in (2, second_time))
    found = {"a": {NAME: first, "other": dict(first)}, "b": {NAME: second}, "c": {NAME: None}}
    _hide_older_twins(found)
    assert [directory for directory, copies in found.items() if copies[NAME]] == [shown]
    assert found["a"]["other"]
