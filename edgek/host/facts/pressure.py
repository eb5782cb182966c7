"""Reports the Node's MemoryPressure and PIDPressure. `pods/eviction` acts on them.

The figures are read every LOOK_S, when a PSI trigger reports a stall on memory or CPU, and every
second during a shortage. The amount left is the minimum over the machine and the pods' cgroups.
A shortage is reported after REPORT_S, and pods may be evicted after EVICT_S.

Sources: Documentation/accounting/psi.rst; kubelet's memory.available and pid.available.
"""

from __future__ import annotations

import os
import select
from collections.abc import Callable, Iterable, Iterator
from math import inf
from pathlib import Path
from typing import Protocol

import trio

from edgek.host.facts.facts import cgroup_ofs
from edgek.host.facts.health import MEMORY, PIDS, HealthRegistry, Shortage
from edgek.host.facts.usage import memory_info, read_number, read_text, working_set
from edgek.util.classes import frozen
from edgek.util.humanize import binary_size

# Work waited for 200 ms in 2 s. The window is the one that the kernel allows to users other than
# root.
TRIGGER = b"some 200000 2000000\0"
LOOK_S = 30.0  # Memory can run short without a stall. One look costs half a millisecond.
AGAIN_S = 1.0  # while something is short
PIDS_MIN = 500  # a fork bomb is near, and programs start to fail; a busy host uses a few hundred
REPORT_S = 10.0  # A shorter dip, as when an image is unpacked, is not reported.
EVICT_S = 30.0  # How long a shortage lasts without a break before a pod may be evicted.
RELIEF_S = 60.0  # How long there must be enough before the report is withdrawn.
RELIEVE_S = 10.0  # between two measurements of the pods
DESCRIBE_S = 300.0  # between two changes of the report's text
UNKNOWN = 1 << 62  # of a limit that cannot be read: there is enough


@frozen
class Left:
    memory: int  # bytes that pods may still take
    pids: int
    memory_used: int = 0  # by everything that shares the tightest limit
    pids_used: int = 0
    swap: int = 0  # free bytes


class Relief(Protocol):
    """What `run` needs from the pods."""

    async def describe(self, shortage: Shortage) -> tuple[str, dict[str, str]]:
        """Return a sentence that names the largest users, and the condition's facts."""

    async def relieve(self, shortage: Shortage) -> None:
        """Evict one pod, if that helps."""


@frozen
class NodePressure:
    """The history of one resource. Times are monotonic."""

    short: bool = False  # whether the shortage is reported
    below: bool = False  # whether too little was left at the last look
    since: float = 0.0  # when `below` last changed

    def then(self, left: int, least: int, now: float) -> NodePressure:
        below = left < least
        since = self.since if below == self.below else now
        has_lasted = now - since >= (REPORT_S if below else RELIEF_S)
        return NodePressure(below if has_lasted else self.short, below, since)

    def is_lasting(self, now: float) -> bool:
        """Return whether the shortage has lasted long enough for an eviction."""
        return self.below and now - self.since >= EVICT_S


def read_left(root: Path = Path("/"), uid: int | None = None) -> Left:
    """`uid`: the user whose Podman runs the pods (default: this process')."""
    groups = cgroup_ofs(root, os.getuid() if uid is None else uid)
    threads = read_text(root / "proc/loadavg").split()[3:4]
    running = int(threads[0].partition("/")[2]) if threads else 0
    kernel = root / "proc/sys/kernel"
    limits = [read_number(kernel / name) or UNKNOWN for name in ("pid_max", "threads-max")]
    info = memory_info(root)
    available = info.get("MemAvailable", UNKNOWN)
    machine = (available, max(0, info.get("MemTotal", 0) - available))
    memory, memory_used = min([machine, *_unused(groups, "memory", working_set)])
    pids, pids_used = min([(min(limits) - running, running), *_unused(groups, "pids", _processes)])
    return Left(memory, pids, memory_used, pids_used, swap=info.get("SwapFree", 0))


async def run(
    health: HealthRegistry,
    memory_min: int,
    relief: Relief,
    *,
    read: Callable[[], Left] = read_left,
    root: Path = Path("/"),
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Report memory and PID pressure until cancelled, and ask for relief while it lasts.

    `memory_min` is the number of bytes that should stay available."""
    memory = _Watch(
        health, relief, "MemoryIsShort", f"less than {binary_size(memory_min)} are left"
    )
    pids = _Watch(health, relief, "ProcessesAreMany", f"fewer than {PIDS_MIN} PIDs are free")
    with Triggers(root) as triggers:
        while True:
            left = read()
            await memory.look(
                Shortage(MEMORY, memory_min, left.memory, left.memory_used, left.swap)
            )
            await pids.look(Shortage(PIDS, PIDS_MIN, left.pids, left.pids_used))
            task_status.started()
            task_status = trio.TASK_STATUS_IGNORED
            if memory.is_calm() and pids.is_calm():
                await triggers.wait()
            else:
                await trio.sleep(AGAIN_S)


class _Watch:
    """Reports one resource's shortage, and paces the work that it causes."""

    def __init__(self, health: HealthRegistry, relief: Relief, reason: str, message: str) -> None:
        self._health = health
        self._relief = relief
        self._reason = reason
        self._message = message
        self._pressure = NodePressure()
        self._describe_at = self._relieve_at = -inf

    def is_calm(self) -> bool:
        return not (self._pressure.short or self._pressure.below)

    async def look(self, found: Shortage) -> None:
        now = trio.current_time()
        pressure = self._pressure = self._pressure.then(found.left, found.least, now)
        if not pressure.short:
            self._health.report(found.part, ok=True)
            self._describe_at = -inf
        elif pressure.below and now >= self._describe_at:
            users, facts = await self._relief.describe(found)
            message = f"{self._message}. {users}"
            self._health.report(
                found.part, ok=False, reason=self._reason, message=message, facts=facts
            )
            self._describe_at = now + DESCRIBE_S
        if pressure.is_lasting(now) and now >= self._relieve_at:
            await self._relief.relieve(found)
            self._relieve_at = trio.current_time() + RELIEVE_S


class Triggers:
    """Waits for a PSI trigger, but at most LOOK_S. Before Linux 6.4, only root can set one."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._epoll = select.epoll()
        self._files = [fd for name in ("memory", "cpu") if (fd := _trigger(root, name)) is not None]
        for fd in self._files:
            self._epoll.register(fd, select.EPOLLPRI)

    def __enter__(self) -> Triggers:
        return self

    def __exit__(self, *exc: object) -> None:
        self._epoll.close()
        for fd in self._files:
            os.close(fd)

    async def wait(self) -> None:
        with trio.move_on_after(LOOK_S):
            await trio.lowlevel.wait_readable(self._epoll.fileno())  # trio itself knows no POLLPRI
            self._epoll.poll(0)


def _trigger(root: Path, name: str) -> int | None:
    """None: this kernel has none, or has none for us."""
    try:
        fd = os.open(root / "proc/pressure" / name, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    except OSError:
        return None
    try:
        os.write(fd, TRIGGER)
    except OSError:
        os.close(fd)
        return None
    return fd


# --- figures -------------------------------------------------------------------------------


def _unused(
    groups: Iterable[Path], what: str, used: Callable[[Path], int | None]
) -> Iterator[tuple[int, int]]:
    """Yield what is left and what is used in each cgroup that has a limit."""
    for group in groups:
        if (limit := read_number(group / f"{what}.max")) is not None:
            taken = used(group) or 0
            yield limit - taken, taken


def _processes(group: Path) -> int | None:
    return read_number(group / "pids.current")
