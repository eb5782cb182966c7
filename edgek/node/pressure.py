"""Reports the Node's MemoryPressure and PIDPressure. `pods/eviction` acts on them.

The figures are read when a PSI trigger reports a stall on memory or CPU. Before Linux 6.4 only root
can set triggers, so the figures are polled every LOOK_S instead. They are also polled during
pressure. The amount left is the minimum over the machine and the pods' cgroups.

Sources: Documentation/accounting/psi.rst; kubelet's memory.available and pid.available.
"""

from __future__ import annotations

import os
import select
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import Path

import trio

from edgek.classes import frozen
from edgek.node.facts import pod_cgroups
from edgek.node.health import MEMORY, PIDS, HealthRegistry
from edgek.node.usage import read_text, working_set
from edgek.util.humanize import binary_size

# Work waited for 200 ms in 2 s. The window is the one that the kernel allows to users other than
# root.
TRIGGER = b"some 200000 2000000\0"
LOOK_S = 10.0  # without triggers; one look costs half a millisecond
AGAIN_S = 1.0  # while something is short
PIDS_MIN = 500  # a fork bomb is near, and programs start to fail; a busy host uses a few hundred
# Room again: half as much more, and for so long. kubelet waits for five minutes, in which a lone
# host would run none of its evicted pods.
RELIEF = 1.5
RELIEF_S = 60.0
UNKNOWN = 1 << 62  # of a limit that cannot be read: there is enough


@frozen
class Left:
    memory: int  # bytes that pods may still take
    pids: int


@frozen
class NodePressure:
    """A shortage, and the monotonic time at which it ended, or None while it lasts."""

    short: bool = False
    eased_at: float | None = None

    @property
    def urgent(self) -> bool:
        return self.short and self.eased_at is None

    def then(self, left: int, least: int, now: float) -> NodePressure:
        if left < least:
            return NodePressure(short=True)
        if not self.short:
            return self
        if left < least * RELIEF:
            return NodePressure(short=True)
        eased_at = self.eased_at if self.eased_at is not None else now
        return NodePressure() if now - eased_at >= RELIEF_S else NodePressure(True, eased_at)


def read_left(root: Path = Path("/"), uid: int | None = None) -> Left:
    """`uid`: the user whose Podman runs the pods (default: this process')."""
    groups = pod_cgroups(root, os.getuid() if uid is None else uid)
    threads = read_text(root / "proc/loadavg").split()[3:4]
    running = int(threads[0].partition("/")[2]) if threads else 0
    kernel = root / "proc/sys/kernel"
    limits = [_number(kernel / name, UNKNOWN) for name in ("pid_max", "threads-max")]
    return Left(
        memory=min([_available(root), *_unused(groups, "memory", working_set)]),
        pids=min([*(limit - running for limit in limits), *_unused(groups, "pids", _processes)]),
    )


async def run(
    health: HealthRegistry,
    memory_min: int,
    relieve: Callable[[str], Awaitable[None]],
    *,
    read: Callable[[], Left] = read_left,
    root: Path = Path("/"),
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Report memory and PID pressure until cancelled, and call `relieve(part)` repeatedly during
    pressure. `memory_min` is the number of bytes that should stay available."""
    memory, pids = NodePressure(), NodePressure()
    with Triggers(root) as triggers:
        while True:
            left, now = read(), trio.current_time()
            memory = memory.then(left.memory, memory_min, now)
            pids = pids.then(left.pids, PIDS_MIN, now)
            _report(
                health,
                MEMORY,
                memory,
                "MemoryIsShort",
                f"less than {binary_size(memory_min)} are left",
            )
            _report(health, PIDS, pids, "ProcessesAreMany", f"fewer than {PIDS_MIN} PIDs are free")
            task_status.started()
            task_status = trio.TASK_STATUS_IGNORED
            if memory.urgent or pids.urgent:
                await relieve(MEMORY if memory.urgent else PIDS)
            if memory.short or pids.short:
                await trio.sleep(AGAIN_S)
            else:
                await triggers.wait()


def _report(
    health: HealthRegistry, part: str, pressure: NodePressure, reason: str, message: str
) -> None:
    if pressure.short:
        health.report(part, ok=False, reason=reason, message=message)
    else:
        health.report(part, ok=True)


class Triggers:
    """Waits for a PSI trigger, or for LOOK_S if the kernel offers none."""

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
        if self._files:
            await trio.lowlevel.wait_readable(self._epoll.fileno())  # trio itself knows no POLLPRI
            self._epoll.poll(0)
        else:
            await trio.sleep(LOOK_S)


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


def _available(root: Path) -> int:
    for line in read_text(root / "proc/meminfo").splitlines():
        if line.startswith("MemAvailable:"):
            return int(line.split()[1]) * 1024
    return UNKNOWN


def _unused(groups: Iterable[Path], what: str, used: Callable[[Path], int | None]) -> Iterator[int]:
    """Of each cgroup that has a limit."""
    for group in groups:
        limit = read_text(group / f"{what}.max")
        if limit.isdigit():
            yield int(limit) - (used(group) or 0)


def _processes(group: Path) -> int:
    return _number(group / "pids.current", 0)


def _number(path: Path, otherwise: int) -> int:
    text = read_text(path)
    return int(text) if text.isdigit() else otherwise
