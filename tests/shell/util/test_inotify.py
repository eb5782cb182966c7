"""The inotify shell against the real kernel, in a temporary directory."""

import os
from pathlib import Path

import pytest
import trio
import trio.testing

from edgek.util import inotify
from edgek.util.inotify import Inotify, InotifyEvent

WRITES = inotify.IN_CLOSE_WRITE | inotify.IN_MOVED_TO | inotify.IN_DELETE


async def test_a_written_file_is_one_event_with_its_name(tmp_path: Path):
    with Inotify() as watch:
        wd = watch.add(tmp_path, WRITES)
        (tmp_path / "a.yaml").write_text("x")
        assert await watch.events() == [InotifyEvent(wd, inotify.IN_CLOSE_WRITE, "a.yaml")]


async def test_all_ready_events_come_at_once_and_in_order(tmp_path: Path):
    with Inotify() as watch:
        watch.add(tmp_path, WRITES)
        (tmp_path / "a").write_text("x")
        os.rename(tmp_path / "a", tmp_path / "b")
        os.unlink(tmp_path / "b")
        got = await watch.events()
        assert [(e.mask, e.name) for e in got] == [
            (inotify.IN_CLOSE_WRITE, "a"),
            (inotify.IN_MOVED_TO, "b"),
            (inotify.IN_DELETE, "b"),
        ]


async def test_a_rename_inside_pairs_by_cookie(tmp_path: Path):
    (tmp_path / "a").write_text("x")
    with Inotify() as watch:
        watch.add(tmp_path, inotify.IN_MOVED_FROM | inotify.IN_MOVED_TO)
        os.rename(tmp_path / "a", tmp_path / "b")
        out, back = await watch.events()
        assert (out.name, back.name) == ("a", "b")
        assert out.cookie == back.cookie != 0


async def test_waits_until_something_happens(tmp_path: Path):
    with Inotify() as watch:
        watch.add(tmp_path, WRITES)
        got: list[InotifyEvent] = []
        async with trio.open_nursery() as nursery:

            async def wait() -> None:
                got.extend(await watch.events())

            nursery.start_soon(wait)
            await trio.testing.wait_all_tasks_blocked()
            assert got == []
            (tmp_path / "late").write_text("x")
        assert [e.name for e in got] == ["late"]


async def test_waiting_is_cancellable(tmp_path: Path):
    with Inotify() as watch:
        watch.add(tmp_path, WRITES)
        with trio.CancelScope() as scope:
            scope.cancel()
            await watch.events()
        assert scope.cancelled_caught


async def test_close_wakes_the_waiter(tmp_path: Path):
    watch = Inotify()
    watch.add(tmp_path, WRITES)
    async with trio.open_nursery() as nursery:

        async def wait() -> None:
            with pytest.raises(trio.ClosedResourceError):
                await watch.events()

        nursery.start_soon(wait)
        await trio.testing.wait_all_tasks_blocked()
        watch.close()
    watch.close()  # idempotent
    with pytest.raises(trio.ClosedResourceError):
        await watch.events()


async def test_a_burst_larger_than_one_read_loses_nothing(tmp_path: Path):
    count = inotify.READ_BYTES_MAX // 272 * 3
    count = min(count, 2000)
    names = {f"{i:05d}".ljust(240, "n") for i in range(count)}
    with Inotify() as watch:
        watch.add(tmp_path, inotify.IN_CREATE)
        for name in names:
            os.close(os.open(tmp_path / name, os.O_CREAT | os.O_WRONLY))
        reads, seen = 0, set()
        while seen != names:
            seen |= {e.name for e in await watch.events()}
            reads += 1
        assert reads > 1


async def test_rm_ends_with_ignored_and_twice_is_harmless(tmp_path: Path):
    with Inotify() as watch:
        wd = watch.add(tmp_path, WRITES)
        watch.rm(wd)
        assert [e.mask for e in await watch.events()] == [inotify.IN_IGNORED]
        watch.rm(wd)


async def test_names_that_are_not_utf8_survive(tmp_path: Path):
    raw = b"\xff\xfe.yaml"
    with Inotify() as watch:
        watch.add(tmp_path, WRITES)
        fd = os.open(os.fsencode(tmp_path) + b"/" + raw, os.O_CREAT | os.O_WRONLY)
        os.close(fd)
        (event,) = await watch.events()
        assert os.fsencode(event.name) == raw


async def test_a_missing_path_names_itself(tmp_path: Path):
    with Inotify() as watch, pytest.raises(FileNotFoundError, match="nowhere"):
        watch.add(tmp_path / "nowhere", WRITES)


QUEUE_EVENTS_MAX = int(Path("/proc/sys/fs/inotify/max_queued_events").read_text())


async def test_an_overflow_is_an_event(tmp_path: Path):
    kernel_max = QUEUE_EVENTS_MAX
    if kernel_max > 50_000:
        pytest.skip(f"fs.inotify.max_queued_events is {kernel_max}: filling it takes too long")
    with Inotify() as watch:
        watch.add(tmp_path, 0x20 | 0x10)  # IN_OPEN | IN_CLOSE_NOWRITE
        probe, other = tmp_path / "a", tmp_path / "b"
        probe.touch()
        other.touch()
        for _ in range(kernel_max // 2 + 8):  # equal neighbours are merged: alternate names
            os.close(os.open(probe, os.O_RDONLY))
            os.close(os.open(other, os.O_RDONLY))
        seen: list[InotifyEvent] = []
        while not (seen and seen[-1].overflow):
            seen = await watch.events()
        assert seen[-1].wd == -1
