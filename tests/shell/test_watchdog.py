"""The watchdog ends an event loop that hangs, and none that waits for a disk or the processor."""

import signal
import subprocess
import sys
from itertools import pairwise
from types import SimpleNamespace

import pytest
import trio

from edgek.util.tasks.watchdog import run_watchdog

NO_DISK = 77
AGENT = f"""
import os, resource, signal, threading, time, trio
from edgek.util.tasks import watchdog
from edgek.util.systemd import Notifier

watchdog.HANG_S, watchdog.INTERVAL_S, watchdog.TICK_S = 0.4, 0.2, 0.05

def wait_uninterruptibly():
    "The parent of a vfork is in the state of a wait for a disk, until its child has opened this."
    actions = [(os.POSIX_SPAWN_OPEN, 0, "pipe", os.O_RDONLY, 0)]
    os.posix_spawn("/bin/true", ["true"], {{}}, file_actions=actions)

def read_slowly():
    "Each read is too short for a tick to see it, and they follow each other as on a busy disk."
    file = os.open("cold", os.O_CREAT | os.O_RDWR | os.O_SYNC)
    os.write(file, bytes(4096))
    before = resource.getrusage(resource.RUSAGE_SELF).ru_inblock
    for _ in range(15):
        os.posix_fadvise(file, 0, 0, os.POSIX_FADV_DONTNEED)
        os.pread(file, 1, 0)
        if resource.getrusage(resource.RUSAGE_SELF).ru_inblock == before:
            os._exit({NO_DISK})
        time.sleep(0.1)

def starve():
    "Give the processor away for nine tenths of the time."
    for _ in range(100):
        began = time.thread_time()
        while time.thread_time() < began + 0.002: pass
        time.sleep(0.018)

async def main():
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watchdog.run_watchdog, Notifier(), 60)
        await trio.sleep(0.01)
        STEP
        await trio.sleep(0.5)
        nursery.cancel_scope.cancel()
    assert signal.getitimer(signal.ITIMER_REAL) == (0, 0)

os.mkfifo("pipe")
os.system("(sleep 2; : <> pipe) > /dev/null 2>&1 &")
trio.run(main)
"""


@pytest.mark.parametrize(
    ("step", "code"),
    [
        ("while True: pass", -signal.SIGABRT),
        ("threading.Event().wait()", -signal.SIGABRT),
        ("os.read(os.pipe()[0], 1)", -signal.SIGABRT),
        ("wait_uninterruptibly()", 0),
        ("read_slowly()", 0),
        ("starve()", 0),
    ],
)
def test_only_a_step_that_computes_or_sleeps_is_a_hang(step, code, tmp_path):
    agent = [sys.executable, "-c", AGENT.replace("STEP", step)]
    ended = subprocess.run(agent, cwd=tmp_path, timeout=100, check=False).returncode
    if ended == NO_DISK:
        pytest.skip("the kernel counts no reads of the temporary folder")
    assert ended == code


@pytest.mark.parametrize(("steps", "step_s", "is_aborted"), [(20, 1, False), (1, 20, True)])
async def test_only_one_long_step_lets_the_watchdog_expire(
    steps, step_s, is_aborted, autojump_clock, nursery
):
    times = []

    async def compute():
        autojump_clock.jump(step_s)

    notifier = SimpleNamespace(watchdog=lambda: times.append(trio.current_time()))
    nursery.start_soon(run_watchdog, notifier, 4)
    await trio.sleep(3.9)
    for _ in range(steps):
        nursery.start_soon(compute)
    await trio.sleep(60)
    assert (max(later - earlier for earlier, later in pairwise(times)) > 8) == is_aborted
