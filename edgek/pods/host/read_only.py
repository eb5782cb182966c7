"""Keeps the disks below a container's read-only mounts read-only (`host/mounts/read_only.py`).

That is done at each start, before the container's command runs. A disk that the host mounts later
does not appear in the container, except in a HostToContainer mount. That is watched, so the disk
is writable there only until the agent has seen it.
"""

from __future__ import annotations

import select
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

import trio

from edgek.errors import RuntimeFailed, Unavailable
from edgek.host.mounts import read_only, rootwork
from edgek.host.mounts.table import Table
from edgek.host.runtime.exec.oci import conmon_of
from edgek.pods.dependencies import Dependencies
from edgek.util.mountinfo import entries


async def before_start(id: str, places: Sequence[str], deps: Dependencies) -> None:
    """`places` are the container's read-only mounts. Raises RuntimeFailed or Unavailable."""
    pid = await deps.runtime.init(id)
    if _suspects(pid, places):
        await _apply(pid, places, deps)


async def follow(
    pid: int, places: Sequence[str], deps: Dependencies, event: Callable[[str, str, str], None]
) -> None:
    """Make each disk that appears in a running container read-only, until cancelled."""
    path, handled = f"/proc/{pid}/mountinfo", set[str]()
    ended = suppress(OSError, Unavailable)  # The mounts of an ended process cannot be read.
    with ended, open(path, "rb") as mounts, select.epoll() as poll:  # noqa: ASYNC230
        poll.register(mounts, select.EPOLLPRI)  # trio cannot wait for that directly.
        while True:
            found = _suspects(pid, places)
            if found - handled:
                try:
                    await _apply(pid, places, deps)
                except (RuntimeFailed, Unavailable) as error:
                    event("Warning", "FailedMount", error.message)
            handled = found
            if not poll.poll(0):
                await trio.lowlevel.wait_readable(poll.fileno())
            await trio.lowlevel.checkpoint()


def _suspects(pid: int, places: Sequence[str]) -> set[str]:
    try:
        table = Table(entries(str(pid)))
    except FileNotFoundError, ProcessLookupError:  # It has ended.
        return set()
    except OSError as error:
        raise Unavailable(f"read the container's mounts: {error}") from error
    return read_only.suspects(table, [Path(place) for place in places])


async def _apply(pid: int, places: Sequence[str], deps: Dependencies) -> None:
    what = f"make the disks below {', '.join(places)} read-only"
    conmon = conmon_of(pid)
    if conmon is None or deps.root is None:
        raise RuntimeFailed(f"{what}: the container cannot be entered")
    request = {"pid": pid, "bundle": str(conmon.bundle), "places": list(places)}
    answer = await deps.root.run_module(read_only.__name__, request, rootwork.TIMEOUT_S)
    if "error" in answer:
        raise RuntimeFailed(f"{what}: {answer['error']}")
