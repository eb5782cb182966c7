"""Measures the containers' resource usage on demand, from two samples taken WINDOW_S apart.

Concurrent requests share one measurement. The numbers come from the kernel's files (see
`host/facts/usage.py`), not from Podman.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

import trio

from edgek.host.facts.usage import Measured, Sample, between, read_container, read_host

# Long enough that one clock tick (10 ms) is 1% of a CPU, and short enough for a user to wait.
WINDOW_S = 1.0
Processes = Mapping[str, Mapping[str, int]]  # pod uid -> container name -> pid
_Samples = tuple[float, Sample, dict[int, Sample]]


class Gauge:
    def __init__(self, processes: Callable[[], Processes]) -> None:
        """`processes` returns the main process of each running container."""
        self._processes = processes
        self._lock = trio.Lock()
        self._last: Measured | None = None
        self._last_at = float("-inf")

    async def measure(self) -> Measured:
        """Return a measurement that is at most WINDOW_S old."""
        async with self._lock:
            if self._last is None or trio.current_time() - self._last_at > WINDOW_S:
                self._last = await self._measure()
                self._last_at = trio.current_time()
            return self._last

    async def look(self) -> dict[str, dict[str, Sample]]:
        """Return one immediate sample of each running container."""
        running = self._processes()
        pids = [pid for containers in running.values() for pid in containers.values()]
        _, _, found = await trio.to_thread.run_sync(_sample, pids)
        return {
            uid: {name: found[pid] for name, pid in containers.items() if pid in found}
            for uid, containers in running.items()
        }

    async def _measure(self) -> Measured:
        running = self._processes()
        pids = [pid for containers in running.values() for pid in containers.values()]
        first = await trio.to_thread.run_sync(_sample, pids)
        await trio.sleep(WINDOW_S)
        second = await trio.to_thread.run_sync(_sample, pids)
        window_s = second[0] - first[0]
        uses = {
            pid: between(first[2][pid], now, window_s)
            for pid, now in second[2].items()
            if pid in first[2]
        }
        return Measured(
            at=time.time(),
            window_s=window_s,
            node=between(first[1], second[1], window_s),
            pods={
                uid: {name: uses[pid] for name, pid in containers.items() if pid in uses}
                for uid, containers in running.items()
            },
        )


def _sample(pids: list[int]) -> _Samples:
    """Runs in a thread, because it reads about ten files for each container."""
    found = {pid: reading for pid in pids if (reading := read_container(pid)) is not None}
    return time.monotonic(), read_host(), found
