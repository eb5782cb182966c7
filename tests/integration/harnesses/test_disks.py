"""The disk whose power the tests cut."""

import fcntl
from contextlib import ExitStack

import pytest

from edgek.util import atomic
from tests.support.storage import disks


@pytest.fixture
def disk(tmp_path):
    if reason := disks.lacking():
        pytest.skip(reason)
    made = disks.Disk(tmp_path / "place", tmp_path / "image")
    made.create()
    yield made
    made.remove()


@pytest.mark.parametrize("held_open", [False, True])
def test_a_power_cut_keeps_only_what_was_synced(disk, held_open):
    synced, unsynced = disk.place / "synced", disk.place / "unsynced"
    atomic.write(synced, b"kept")
    with ExitStack() as files:
        if held_open:
            files.enter_context(synced.open())
        unsynced.write_text("lost")
        disk.cut_power()
        disk.power_on()
    assert synced.read_text() == "kept"
    assert not unsynced.exists() or unsynced.read_text() == ""
    atomic.write(unsynced, b"It takes writes again.")


def test_no_other_file_system_is_shut_down(disk, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(fcntl, "ioctl", lambda *_: pytest.fail("It asked for the shutdown."))
        for wrong in (disks.Disk(tmp_path, disk.image), disks.Disk(disk.place, tmp_path / "other")):
            with pytest.raises(disks.DiskError, match="is not the file system in"):
                wrong.cut_power()
