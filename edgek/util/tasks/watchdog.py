"""Ends an agent whose event loop hangs, and spares one that is only slow.

The agent aborts itself when one step of a task has computed or slept for about HANG_S. Waiting for
the processor or a busy disk is no hang, and a restart would need more of both. The manager cannot
tell these apart, so its own watchdog has a far longer limit, for a process that cannot act at all.

Sources: sd_watchdog_enabled(3), setitimer(2), getrusage(2), proc_pid_stat(5).
"""

from __future__ import annotations

import os
import resource
import signal
import time
from contextlib import suppress
from pathlib import Path
from typing import NoReturn

import trio

from edgek.util import memory
from edgek.util.systemd import Notifier

HANG_S = 8.0  # With the second that its start takes, a new agent answers within ten.
INTERVAL_S = HANG_S / 2
TICK_S = 0.5
WORKING_SHARE = 0.01  # of the processor; a thread that gets less is asleep, and not just starved


class _Alarm:
    """Interrupts the loop's thread at each tick, once the loop has stopped turning. A wait for a
    disk cannot be interrupted, so this thread's own waits show only in the process's counters."""

    def __init__(self) -> None:
        self._began_s = 0.0  # This and the next are the thread's processor time.
        self._rang_s = 0.0
        self._slept_s = 0.0
        self._disk_uses = 0

    def postpone(self) -> None:
        self._began_s = self._rang_s = time.thread_time()
        self._slept_s = INTERVAL_S
        self._disk_uses = _disk_uses()
        signal.setitimer(signal.ITIMER_REAL, INTERVAL_S + TICK_S, TICK_S)

    def ring(self, *_: object) -> None:
        is_working = time.thread_time() - self._rang_s > WORKING_SHARE * TICK_S
        if _disk_uses() > self._disk_uses or _waits_for_disk():
            self._slept_s = 0.0
        elif not is_working:
            self._slept_s += TICK_S
        self._disk_uses = _disk_uses()
        self._rang_s = time.thread_time()
        if max(self._slept_s, self._rang_s - self._began_s) >= HANG_S:
            os.abort()  # faulthandler writes the stacks.


def _disk_uses() -> int:
    """Return a count that rises whenever the process reads from a disk or writes to one."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_majflt + usage.ru_inblock + usage.ru_oublock


def _waits_for_disk() -> bool:
    """Return whether any thread does. The loop may be waiting for a lock that this one holds."""
    for thread in Path("/proc/self/task").iterdir():
        with suppress(OSError):
            if (thread / "stat").read_bytes().rpartition(b") ")[2].startswith(b"D"):
                return True
    return False


class _Progress(trio.abc.Instrument):
    """Gives proof of life between the steps of any tasks."""

    def __init__(self, notifier: Notifier, alarm: _Alarm, interval_s: float) -> None:
        self._notifier, self._alarm, self._interval_s = notifier, alarm, interval_s
        self._due = 0.0

    def notify(self) -> None:
        self._notifier.watchdog()
        self._alarm.postpone()
        self._due = trio.current_time() + self._interval_s

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        if trio.current_time() >= self._due:
            self.notify()


async def run_watchdog(notifier: Notifier, interval_s: float) -> NoReturn:
    """Notify the manager at least at that interval while tasks run, and abort if they hang.

    A timer alone would wait behind all other tasks, so a slow and busy host would seem stuck."""
    interval_s = min(interval_s, INTERVAL_S)
    alarm = _Alarm()
    progress = _Progress(notifier, alarm, interval_s / 2)
    previous = signal.signal(signal.SIGALRM, alarm.ring)
    trio.lowlevel.add_instrument(progress)
    try:
        while True:
            progress.notify()
            memory.trim()  # here, so that it needs no timer of its own
            await trio.sleep(interval_s)
    finally:
        trio.lowlevel.remove_instrument(progress)
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, previous)
