"""The collector during bulk work."""

from __future__ import annotations

import gc
import platform
import subprocess
import sys
import weakref
from contextlib import ExitStack

import pytest

from edgek.util import memory


class Cycle:
    def __init__(self) -> None:
        self.me = self


def test_the_last_of_overlapping_pieces_restores_the_collector():
    usual = gc.get_threshold()
    with ExitStack() as first:
        first.enter_context(memory.bulk())
        with memory.bulk():
            first.close()
            assert gc.get_threshold()[0] == memory.GC_YOUNG_IN_BULK
        assert gc.get_threshold() == usual


def test_so_does_one_that_fails():
    usual = gc.get_threshold()
    with pytest.raises(KeyError), memory.bulk():
        raise KeyError
    assert gc.get_threshold() == usual


def test_garbage_waits_but_not_without_end(monkeypatch):
    monkeypatch.setattr(memory, "GC_YOUNG_IN_BULK", 50_000)
    with memory.bulk():
        first = weakref.ref(Cycle())
        for _ in range(10_000):
            Cycle()
        assert first() is not None
        for _ in range(50_000):
            Cycle()
        assert first() is None


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="only glibc has malloc_trim")
def test_the_watchdog_returns_what_a_burst_left_free_within_the_heap():
    code = """
import trio
from edgek.util.systemd import Notifier
from edgek.util.tasks.watchdog import run_watchdog

def resident():
    return int(open("/proc/self/statm").read().split()[1])

async def beat():
    with trio.move_on_after(0.01):
        await run_watchdog(Notifier.from_environment({}), 1)

kept = [b"x" * (60_000 + n) for n in range(500)][::50]
before = resident()
trio.run(beat)
assert resident() < before * 0.75, (before, resident())
"""
    subprocess.run([sys.executable, "-c", code], check=True)


def test_old_garbage_is_freed_although_little_is_added_to_the_heap():
    code = """
import gc, weakref
from edgek.util import memory

class Cycle:
    def __init__(self):
        self.me = self

memory.prepare()
modules = [[] for _ in range(100_000)]
memory.imported()
memory.settle()
gc.set_threshold(50)  # a hundredth, to be quick
pod = Cycle()
gc.collect(1)  # It is old now.
ended = weakref.ref(pod)
del pod
for _ in range(20_000):
    Cycle()
assert ended() is None
"""
    subprocess.run([sys.executable, "-c", code], check=True)
