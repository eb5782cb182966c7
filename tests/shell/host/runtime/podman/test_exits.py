"""Exits from conmon's files and from pidfds, with processes that are no containers."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from edgek.host.runtime.interface import Exit
from edgek.host.runtime.podman import exits as exits_module
from edgek.host.runtime.podman.exits import DIRECTORIES_MAX, Exits, wait_process


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    place = tmp_path / "exits"
    place.mkdir()
    return place


@pytest.fixture
def process():
    made = subprocess.Popen([sys.executable, "-c", "import sys; sys.stdin.read()"],
                            stdin=subprocess.PIPE)  # fmt: skip
    yield made
    made.kill()
    made.communicate()


def conmon_writes(directory: Path, id: str, text: str) -> None:
    """As conmon does: a temporary file, renamed."""
    temporary = directory / f".{id}.tmp"
    temporary.write_text(text)
    temporary.rename(directory / id)


async def test_the_exit_file_tells_the_code(directory, nursery, process):
    with Exits() as exits:
        exits.add_directory(directory)
        nursery.start_soon(exits.run)
        seen: list[Exit] = []

        async def wait() -> None:
            seen.append(await exits.wait("abc", process.pid))

        with trio.fail_after(10):
            async with trio.open_nursery() as waiting:
                waiting.start_soon(wait)
                await trio.testing.wait_all_tasks_blocked(0.01)
                conmon_writes(directory, "other", "1")
                conmon_writes(directory, "abc", "3")
        assert seen[0].code == 3
        nursery.cancel_scope.cancel()


async def test_an_expected_exit_is_kept_until_asked_for(directory, nursery, process):
    with Exits() as exits:
        exits.add_directory(directory)
        nursery.start_soon(exits.run)
        exits.expect("quick")
        conmon_writes(directory, "quick", "7")
        await trio.testing.wait_all_tasks_blocked(0.05)
        (directory / "quick").unlink()  # Podman has cleaned up
        with trio.fail_after(10):
            assert (await exits.wait("quick", process.pid)).code == 7
        nursery.cancel_scope.cancel()


async def test_a_file_that_was_there_before_is_found(directory, nursery, process):
    conmon_writes(directory, "early", "0")
    with Exits() as exits:
        exits.add_directory(directory)
        with trio.fail_after(10):
            assert (await exits.wait("early", process.pid)).code == 0
    nursery.cancel_scope.cancel()


async def test_a_process_that_ends_without_a_file_ended_unseen(
    directory, nursery, process, monkeypatch
):
    monkeypatch.setattr(exits_module, "EXIT_FILE_WAIT_S", 0.1)
    with Exits() as exits:
        exits.add_directory(directory)
        nursery.start_soon(exits.run)
        process.kill()
        with trio.fail_after(10):
            assert (await exits.wait("lost", process.pid)).code is None
        nursery.cancel_scope.cancel()


async def test_garbage_in_an_exit_file_is_no_code(directory, nursery, process, monkeypatch):
    monkeypatch.setattr(exits_module, "EXIT_FILE_WAIT_S", 0.1)
    with Exits() as exits:
        exits.add_directory(directory)
        nursery.start_soon(exits.run)
        conmon_writes(directory, "odd", "not a number")
        process.kill()
        with trio.fail_after(10):
            assert (await exits.wait("odd", process.pid)).code is None
        nursery.cancel_scope.cancel()


@pytest.fixture
def conmon(directory):
    """A process with conmon's argument, and running: Popen returns as soon as execve(2) has closed
    its pipe, which is before the kernel has set what /proc/<pid>/cmdline reads. (conmon writes its
    pid file itself, so nobody meets a real one so early.)"""
    program = "import sys; print(); sys.stdin.read()"
    made = subprocess.Popen(
        [sys.executable, "-uc", program, "--exit-dir", str(directory)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    )
    assert made.stdout is not None
    assert made.stdout.readline()
    yield made
    made.kill()
    made.communicate()


async def test_the_directory_is_learned_from_conmons_command_line(tmp_path, directory, conmon):
    pid_file = tmp_path / "conmon.pid"
    pid_file.write_text(str(conmon.pid))
    with Exits() as exits:
        exits.learn_directory(pid_file)
        exits.learn_directory(pid_file)  # again is no change
        exits.learn_directory(tmp_path / "none.pid")  # teaches nothing
        conmon_writes(directory, "abc", "5")
        with trio.fail_after(10):
            assert (await exits.wait("abc", conmon.pid)).code == 5


async def test_directories_are_bounded(tmp_path, nursery, process):
    with Exits() as exits:
        for n in range(DIRECTORIES_MAX + 1):
            place = tmp_path / f"d{n}"
            place.mkdir()
            exits.add_directory(place)
        conmon_writes(tmp_path / f"d{DIRECTORIES_MAX}", "beyond", "1")
        conmon_writes(tmp_path / "d0", "within", "1")
        with trio.fail_after(10):
            assert (await exits.wait("within", process.pid)).code == 1
        with trio.move_on_after(0.1) as scope:
            await exits.wait("beyond", process.pid)
        assert scope.cancelled_caught
    nursery.cancel_scope.cancel()


async def test_wait_process_of_nobody_returns():
    with trio.fail_after(10):
        await wait_process(0)
        await wait_process(2**22 + 1)  # beyond pid_max
    with trio.move_on_after(0.05) as scope:
        await wait_process(os.getpid())
    assert scope.cancelled_caught


async def test_the_exit_file_of_an_earlier_run_is_ignored(directory, nursery, process):
    conmon_writes(directory, "abc", "1")
    os.utime(directory / "abc", (5, 5))
    with Exits() as exits:
        exits.add_directory(directory)
        nursery.start_soon(exits.run)
        exits.expect_next("abc")
        async with trio.open_nursery() as inner:

            async def wait() -> None:
                assert (await exits.wait("abc", process.pid)).code == 2

            inner.start_soon(wait)
            await trio.testing.wait_all_tasks_blocked()
            conmon_writes(directory, "abc", "2")
        nursery.cancel_scope.cancel()
