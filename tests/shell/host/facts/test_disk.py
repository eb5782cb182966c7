"""Disks are read after changes and twice a minute, and what they lack is said once."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from edgek.host.facts import disk as disks
from edgek.host.facts.disk import (
    LOOK_S,
    NEARLY_FULL,
    NEARLY_FULL_BYTES,
    POLL_S,
    SHORT_BYTES,
    Places,
    Room,
    read_room,
    run,
    short_of,
)
from edgek.host.facts.health import DISK, LASTING, ROOM, HealthRegistry

GIB = 1 << 30


@pytest.mark.parametrize(
    ("size", "free", "was_short", "short"),
    [
        (8 * GIB, 7 * GIB // 10, False, True),  # a card: a tenth
        (8 * GIB, 9 * GIB // 10, False, False),
        (8 * GIB, 9 * GIB // 10, True, True),  # not yet half as much more
        (8 * GIB, 13 * GIB // 10, True, False),
        (1000 * GIB, 2 * GIB, False, False),  # a large disk: a gigabyte
        (1000 * GIB, GIB - 1, False, True),
        (0, 0, False, False),  # a file system that does not tell
    ],
)
def test_short_of_room(size, free, was_short, short):
    assert short_of(Room(size, free), was_short=was_short) is short


@given(st.integers(0, 1 << 50), st.integers(0, 1 << 50))
def test_it_never_flaps_on_one_figure(size, free):
    room = Room(size, free)
    once = short_of(room, was_short=False)
    assert short_of(room, was_short=True) or not once


class Changing:
    """A cache that tells of a change when the test says so."""

    def __init__(self) -> None:
        self._changed = trio.Event()

    @contextmanager
    def changes(self, kinds):
        yield self

    def change(self) -> None:
        self._changed.set()

    async def wait(self) -> set:
        await self._changed.wait()
        self._changed = trio.Event()
        return set()


class Disk:
    def __init__(self, free: int) -> None:
        self.free = free
        self.looks = 0

    def read(self, path: Path) -> Room:
        self.looks += 1
        if self.free < 0:
            raise OSError(5, "Input/output error")
        return Room(100 * GIB, self.free)


STATE, STORE, FOLDER, VIEW = map(Path, ("/state", "/store", "/home/app", "/view"))


async def nobody(_):
    return "", {}


async def test_the_disk_is_looked_at_after_changes_and_twice_a_minute(autojump_clock):
    board, cache, disk = HealthRegistry(), Changing(), Disk(NEARLY_FULL_BYTES)
    async with trio.open_nursery() as nursery:
        await nursery.start(
            partial(run, read=disk.read), partial(Places, (STATE,)), cache, board, nobody
        )
        assert board.parts[DISK].ok
        reports = []
        board.listen(lambda: reports.append(1))
        await trio.sleep(3601)
        assert disk.looks <= 2 + 3600 / POLL_S
        assert not reports, "an idle disk causes no write"

        disk.free, disk.looks = SHORT_BYTES - 1, 0
        for _ in range(10):
            cache.change()
            await trio.sleep(LOOK_S / 20)
        assert disk.looks == 1, "however much is written"
        await trio.sleep(LOOK_S)
        assert not board.parts[DISK].ok
        assert "1 GiB of 100 GiB" in board.parts[DISK].message

        disk.free = SHORT_BYTES // 2
        await trio.sleep(disks.MEASURE_S + POLL_S)
        assert "512 MiB of 100 GiB" in board.parts[DISK].message

        disk.free = -1
        await trio.sleep(2 * POLL_S)
        assert not board.parts[DISK].ok, "what cannot be asked stays as it was"
        disk.free = 2 * SHORT_BYTES
        await trio.sleep(POLL_S + 2 * LOOK_S)
        assert (board.parts[DISK].ok, board.parts[DISK].reason) == (True, NEARLY_FULL)
        warned, disk.free = board.parts[DISK], NEARLY_FULL_BYTES + 1
        await trio.sleep(2 * POLL_S)
        assert board.parts[DISK] == warned, "the warning neither flaps nor is written again"
        disk.free = 2 * NEARLY_FULL_BYTES
        await trio.sleep(POLL_S + 2 * LOOK_S)
        assert (board.parts[DISK].ok, board.parts[DISK].reason) == (True, "")
        nursery.cancel_scope.cancel()


ROOMY = Room(100 * GIB, 50 * GIB, 10**6, 10**5)


@pytest.mark.parametrize("place", [STATE, STORE, VIEW])
@pytest.mark.parametrize(
    ("full", "words"),
    [(Room(GIB, 0, 100, 50), "0 B of 1 GiB"), (Room(GIB, GIB, 100, 0), "0 of 100 inodes")],
)
async def test_a_quiet_disk_that_fills_is_told_and_recovers(
    place, full, words, nursery, autojump_clock, monkeypatch
):
    async def in_place(function, *arguments, **_):
        return function(*arguments)

    async def users(lack):
        return "The largest users: a camera", {"usedBy": "Pods"}

    monkeypatch.setattr(trio.to_thread, "run_sync", in_place)
    board, rooms = HealthRegistry(), dict.fromkeys((STATE, STORE, VIEW), ROOMY)
    places = partial(Places, (STATE, STORE), lambda: {FOLDER: VIEW})
    await nursery.start(partial(run, read=rooms.get), places, Changing(), board, users)
    await trio.sleep(1000)
    rooms[place] = full
    await trio.sleep(POLL_S + 1)
    told, where = board.parts[ROOM], FOLDER if place == VIEW else place
    assert not told.ok
    assert told.message == f"{words} are free on the disk of {where}. The largest users: a camera"
    assert board.parts[DISK].ok is (place == VIEW), "a folder's disk keeps no pod from the node"
    rooms[place] = ROOMY
    await trio.sleep(POLL_S + 1)
    assert board.parts[ROOM].ok
    assert board.parts[DISK].ok


async def test_a_folder_that_hangs_or_is_read_only_hides_no_other(monkeypatch):
    monkeypatch.setattr(disks, "FOLDER_S", 0.2)
    answers, calls = threading.Event(), []

    def read(path):
        calls.append(path.name)
        if path.name == "nas":
            answers.wait()
        return Room(GIB, 0, is_read_only=path.name == "dvd")

    board = HealthRegistry()
    watch = disks.Watch(board, read)
    try:
        for _ in range(2):
            await watch.read_folders({Path(name): Path(name) for name in ("nas", "dvd", "usb")})
    finally:
        answers.set()
    watch.look(())
    assert board.parts[ROOM].facts["path"] == "usb"
    assert calls.count("nas") == 1


def test_a_real_file_system_tells(tmp_path):
    room = read_room(tmp_path)
    assert 0 < room.free <= room.size


async def test_a_place_in_memory_is_reported_until_it_is_gone():
    health = HealthRegistry()
    watch = disks.Watch(health, read_room)
    await watch.check_lasting([Path("/dev/shm/edgek/volumes")])
    report = health.parts[LASTING]
    assert (report.ok, report.blocking) == (False, False)
    assert report.message == "/dev/shm/edgek/volumes is on a tmpfs"
    await watch.check_lasting([Path("/proc")])
    assert health.parts[LASTING].ok


async def test_places_that_last_are_not_read_again_until_they_change(monkeypatch):
    asked = []
    monkeypatch.setattr(disks.volatile, "find", lambda places: asked.append(places) or "")
    watch = disks.Watch(HealthRegistry(), read_room)
    one, two = [Path("/a")], [Path("/a"), Path("/b")]
    for places in (one, one, two, two):
        await watch.check_lasting(places)
    assert asked == [one, two]
