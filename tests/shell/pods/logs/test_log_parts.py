"""Replaced files of a log are kept, bounded, and read as one with the file written now."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path

import pytest
import trio

from edgek.pods.logs import rotation
from edgek.pods.logs.reader import LogOptions, attempts, log_path, read_log
from edgek.pods.logs.rotation import LogKeeper, numbered, remove

T = b"2026-11-23T05:23:01.123456789+00:00"


class Writer:
    async def wait_gone(self) -> None:
        await trio.sleep_forever()

    def ended(self) -> bool:
        return False


@pytest.fixture
def path(tmp_path: Path) -> Path:
    place = log_path(tmp_path, "u-1", "web", 0)
    place.parent.mkdir(parents=True)
    return place


def replace(path: Path, *messages: str) -> None:
    """As conmon does it: a new file, renamed over the old one."""
    fresh = path.with_name(path.name + ".tmp")
    fresh.write_bytes(b"".join(b"%s stdout F %s\n" % (T, m.encode()) for m in messages))
    fresh.rename(path)


async def read(path: Path, **options: int) -> bytes:
    async with aclosing(read_log(path, LogOptions(**options))) as chunks:
        return b"".join([chunk async for chunk in chunks])


def keep(path: Path, files_max: int) -> None:
    for old in rotation.keep(path, files_max):
        old.unlink()


def is_kept(path: Path) -> bool:
    return bool(numbered(path)) and numbered(path)[-1][1].samefile(path)


async def until(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 (nobody tells when it is done)
        await trio.sleep(0.01)


async def test_the_newest_files_are_kept_and_read_as_one(path, tmp_path):
    for number in range(5):
        replace(path, f"{number}a", f"{number}b")
        keep(path, 3)
        keep(path, 3)  # again changes nothing
    assert [n for n, _ in numbered(path)] == [3, 4, 5]
    assert await read(path) == b"2a\n2b\n3a\n3b\n4a\n4b\n"
    assert await read(path, tail=3) == b"3b\n4a\n4b\n"
    assert await read(path, tail=1) == b"4b\n"
    assert attempts(tmp_path, "u-1", "web") == (0,), "they are no attempts of their own"
    remove(path)
    assert list(path.parent.iterdir()) == []


async def test_a_file_that_has_no_second_name_yet_is_read_last(path):
    replace(path, "old")
    keep(path, 3)
    replace(path, "new")
    assert await read(path) == b"old\nnew\n"


async def test_a_slow_follower_misses_nothing_that_is_kept(path):
    replace(path, "0")
    keep(path, 9)
    async with aclosing(read_log(path, LogOptions(), Writer())) as chunks:
        got = await anext(chunks)
        for number in range(1, 6):
            replace(path, str(number))
            keep(path, 9)
        with trio.fail_after(20):
            while not got.endswith(b"5\n"):
                got += await anext(chunks)
    assert got == b"0\n1\n2\n3\n4\n5\n"


async def test_the_keeper_is_woken_by_a_replacement(path):
    replace(path, "0")
    with LogKeeper(2) as keeper:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(keeper.run)
            keeper.follow(path)
            with trio.fail_after(20):
                for number in range(1, 5):
                    await until(lambda: is_kept(path))
                    replace(path, str(number))
                await until(lambda: is_kept(path) and len(numbered(path)) == 2)
            assert await read(path) == b"3\n4\n"
            nursery.cancel_scope.cancel()


def test_a_log_that_is_gone_is_none(path):
    keep(path, 3)
    remove(path)
    assert numbered(path) == []
    assert numbered(path.parent / "nowhere" / "0.log") == []
