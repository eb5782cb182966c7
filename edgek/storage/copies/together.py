"""Copies several volumes so that all their last passes fall into one pause."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from edgek.errors import first_of
from edgek.storage.copies.interface import Copy, Pause
from edgek.util.classes import evolve

STALE_S = 10.0  # A volume that has waited longer for the others is copied ahead once more.


class LastPasses:
    """Holds back the last passes of several transfers, until `run` lets them all go."""

    def __init__(self, count: int) -> None:
        self._ahead = count  # the transfers that are still copying ahead
        self._unfinished = count
        self._first_ready_at = float("inf")
        self.ready = trio.Event()
        self._may_run = trio.Event()
        self._finished = trio.Event()
        self._may_commit = trio.Event()
        if not count:
            self.ready.set()
            self._finished.set()

    def is_stale(self) -> bool:
        """Return whether the first transfer has waited so long that much may have changed."""
        return trio.current_time() - self._first_ready_at > STALE_S

    def begin(self) -> None:
        """Let the last passes run."""
        self._may_run.set()

    async def run(self) -> None:
        """Let the last passes run, and wait for their end. A cancellation does not stop them."""
        self.begin()
        await self._finished.wait()

    def release(self) -> None:
        """Let the transfers complete their copies."""
        self._may_run.set()
        self._may_commit.set()

    @asynccontextmanager
    async def pause(self) -> AsyncIterator[None]:
        """Block one transfer before its last pass, and again before it commits its copy."""
        self._first_ready_at = min(self._first_ready_at, trio.current_time())
        self._ahead -= 1
        if not self._ahead:
            self.ready.set()
        await self._may_run.wait()
        yield
        self._unfinished -= 1
        if not self._unfinished:
            self._finished.set()
        await self._may_commit.wait()


async def copy(
    transfers: Sequence[Callable[[Pause], Awaitable[None]]],
    pause: Callable[[LastPasses], Awaitable[bool]],
) -> bool:
    """Run the transfers, and call `pause` once only their last passes remain. Return its answer,
    which says whether it kept the volumes unchanged while it ran those.

    The copies are completed in either case, so that another round has little left to do.
    """
    passes = LastPasses(len(transfers))
    try:
        async with trio.open_nursery() as nursery:
            for transfer in transfers:
                nursery.start_soon(transfer, passes.pause)
            await passes.ready.wait()
            was_still = await pause(passes)
            passes.release()
    except BaseExceptionGroup as group:
        # A transfer may fail just as the caller is cancelled, which its next checkpoint repeats.
        errors = group.subgroup(Exception)
        if errors is None:
            raise
        raise first_of(errors) from None
    return was_still


def after(earlier: Copy | None, latest: Copy) -> Copy:
    """Return the latest round's copy, with the written bytes of earlier rounds added."""
    if earlier is None:
        return latest
    return evolve(latest, written_bytes=(earlier.written_bytes or 0) + (latest.written_bytes or 0))
