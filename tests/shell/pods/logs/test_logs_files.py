"""podman.logs on real files: tail without reading all, follow, rotation, truncation, the end."""

import os
from contextlib import aclosing, asynccontextmanager

import pytest
import trio

from edgek.errors import NotFound, TooManyRequests
from edgek.pods.logs import reader as logs
from edgek.pods.logs.reader import LogOptions, attempts, log_path, read_log

T = b"2026-11-23T05:23:01.123456789+00:00"


def lines(*messages):
    return b"".join(b"%s stdout F %s\n" % (T, m.encode()) for m in messages)


class FakeWriter:
    """A container and its conmon."""

    def __init__(self):
        self.gone = trio.Event()
        self.process_ended = False

    async def wait_gone(self):
        await self.gone.wait()

    def ended(self):
        return self.process_ended


@pytest.fixture
def path(tmp_path):
    place = log_path(tmp_path, "u-1", "web", 0)
    place.parent.mkdir(parents=True)
    return place


def append(path, data):
    with path.open("ab") as file:
        file.write(data)


async def read(path, writer=None, **options):
    async with aclosing(read_log(path, LogOptions(**options), writer)) as chunks:
        return b"".join([chunk async for chunk in chunks])


@asynccontextmanager
async def following(path, writer, **options):
    """A channel of what a follower reads; it closes when the follower ends."""
    send, receive = trio.open_memory_channel(1000)

    async def follow():
        async with send, aclosing(read_log(path, LogOptions(**options), writer)) as chunks:
            async for chunk in chunks:
                if chunk:
                    await send.send(chunk)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow)
        yield receive
        nursery.cancel_scope.cancel()


async def expect(receive, wanted):
    got = b""
    while len(got) < len(wanted):
        got += await receive.receive()
    assert got == wanted


async def test_all_tail_since_timestamps_limit(path):
    path.write_bytes(lines("a", "b", "c"))
    assert await read(path) == b"a\nb\nc\n"
    assert await read(path, tail=2) == b"b\nc\n"
    assert await read(path, tail=0) == b""
    assert await read(path, tail=99) == b"a\nb\nc\n"
    assert await read(path, tail=1, timestamps=True) == T + b" c\n"
    assert await read(path, limit_bytes=3) == b"a\nb"
    assert await read(path, since=4e9) == b""


async def test_a_missing_log_is_said(path):
    with pytest.raises(NotFound, match="no log for this run"):
        await read(path)


async def test_a_symlink_is_not_followed(path):
    path.symlink_to("/etc/passwd")
    with pytest.raises(OSError, match="Too many levels"):
        await read(path)


async def test_a_short_tail_of_a_large_file_reads_little(path, monkeypatch):
    path.write_bytes(lines(*(f"line {i}" for i in range(100_000))))
    read_bytes = 0
    real = os.pread

    def counting(fd, length, at):
        nonlocal read_bytes
        data = real(fd, length, at)
        read_bytes += len(data)
        return data

    monkeypatch.setattr(os, "pread", counting)
    assert await read(path, tail=3) == b"line 99997\nline 99998\nline 99999\n"
    assert read_bytes < 3 * logs.CHUNK_BYTES < path.stat().st_size


async def test_follow_gives_what_is_there_and_what_comes(path):
    path.write_bytes(lines("old", "there"))
    writer = FakeWriter()
    async with following(path, writer, tail=1) as receive:
        await expect(receive, b"there\n")
        append(path, lines("new"))
        await expect(receive, b"new\n")
        append(path, b"%s stdout P prompt> \n" % T)
        await expect(receive, b"prompt> ")
        append(path, lines("last"))
        writer.gone.set()
        await expect(receive, b"last\n")
        with pytest.raises(trio.EndOfChannel):
            await receive.receive()


async def test_follow_of_a_quiet_log_begins_at_once(path):
    path.write_bytes(lines("old"))
    async with aclosing(read_log(path, LogOptions(tail=0), FakeWriter())) as chunks:
        with trio.fail_after(20):
            assert await anext(chunks) == b""


async def test_follow_ends_with_the_close_of_an_ended_container(path):
    path.write_bytes(b"")
    writer = FakeWriter()
    async with following(path, writer) as receive:
        for message in ("a", "b"):  # closes too, but the container runs
            append(path, lines(message))
            await expect(receive, f"{message}\n".encode())
        writer.process_ended = True
        append(path, lines("c"))
        await expect(receive, b"c\n")
        with pytest.raises(trio.EndOfChannel):
            await receive.receive()


async def test_follow_of_an_ended_container_reads_all_and_ends(path):
    path.write_bytes(lines("a"))
    writer = FakeWriter()
    writer.gone.set()
    assert await read(path, writer) == b"a\n"


async def test_follow_goes_on_through_conmons_rotation(path):
    path.write_bytes(lines("1"))
    async with following(path, FakeWriter()) as receive:
        await expect(receive, b"1\n")
        append(path, lines("2"))
        fresh = path.with_name(path.name + ".tmp")
        fresh.write_bytes(b"")
        fresh.rename(path)
        append(path, lines("3"))
        await expect(receive, b"2\n3\n")
        fresh.write_bytes(lines("4"))
        fresh.rename(path)
        await expect(receive, b"4\n")


async def test_follow_goes_on_when_the_file_is_cut_in_place(path):
    path.write_bytes(lines("1", "2", "3"))
    async with following(path, FakeWriter()) as receive:
        await expect(receive, b"1\n2\n3\n")
        path.write_bytes(lines("4"))
        await expect(receive, b"4\n")


async def test_a_torn_line_before_a_rotation_does_not_spoil_the_next(path):
    path.write_bytes(lines("1") + T + b" stdout F to")
    async with following(path, FakeWriter()) as receive:
        await expect(receive, b"1\n")
        fresh = path.with_name("fresh")
        fresh.write_bytes(lines("2"))
        fresh.rename(path)
        await expect(receive, b"2\n")


async def test_follow_ends_when_the_pods_directory_goes(path):
    path.write_bytes(lines("1"))
    async with following(path, FakeWriter()) as receive:
        await expect(receive, b"1\n")
        path.unlink()
        path.parent.rmdir()
        with pytest.raises(trio.EndOfChannel):
            await receive.receive()


async def test_other_attempts_in_the_directory_do_not_disturb(path):
    path.write_bytes(b"")
    async with following(path, FakeWriter()) as receive:
        other = path.with_name("1.log")
        append(other, lines("other"))
        append(path, lines("mine"))
        await expect(receive, b"mine\n")


async def test_a_limit_ends_a_follower(path):
    path.write_bytes(lines("abc"))
    async with following(path, FakeWriter(), limit_bytes=6) as receive:
        await expect(receive, b"abc\n")
        append(path, lines("def"))
        await expect(receive, b"de")
        with pytest.raises(trio.EndOfChannel):
            await receive.receive()


async def test_followers_are_bounded(path, monkeypatch):
    monkeypatch.setattr(logs, "FOLLOWERS_MAX", 2)
    path.write_bytes(lines("a"))
    async with following(path, FakeWriter()) as one, following(path, FakeWriter()) as two:
        await expect(one, b"a\n")
        await expect(two, b"a\n")
        append(path, lines("b"))  # both are past their backlog now: they follow
        await expect(one, b"b\n")
        await expect(two, b"b\n")
        with pytest.raises(TooManyRequests, match="2 followers"):
            await read(path, FakeWriter())
    done = FakeWriter()
    done.gone.set()
    assert await read(path, done) == b"a\nb\n"


def test_attempts_are_those_on_the_disk(path, tmp_path):
    for name in ("0.log", "11.log", "2.log", "2.log.tmp", "x.log"):
        (path.parent / name).touch()
    assert attempts(tmp_path, "u-1", "web") == (0, 2, 11)
    assert attempts(tmp_path, "u-1", "other") == ()


def test_lines_that_are_written_just_before_a_rotation_are_followed(tmp_path, monkeypatch):
    path, pread = tmp_path / "0.log", os.pread
    path.touch()

    def then_rotate(*args):
        monkeypatch.undo()
        data = pread(*args)
        path.write_bytes(b"last\n")
        (tmp_path / "new").write_bytes(b"first\n")
        (tmp_path / "new").replace(path)
        return data

    with logs.LogFile(path) as file:
        monkeypatch.setattr(os, "pread", then_rotate)
        assert list(iter(file.news, None)) == [(b"last\n", False), (b"first\n", True)]
