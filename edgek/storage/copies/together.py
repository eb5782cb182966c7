"""Copies several volumes so that all their last passes fall into one pause."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext

import trio

from edgek.errors import first_of
from edgek.storage.copies.interface import Copy, Pause
from edgek.util.classes import evolve

STALE_S = 10.0  # A volume that has waited longer for the others is copied ahead once more.

Transfer = Callable[[Pause], Awaitable[None]]


class LastPasses:
    """Holds back the last passes of several transfers, until `run` lets them all go."""

    def __init__(self, count: int) -> None:
        self._ahead = count  # the transfers that are still copying ahead
        self._unfinished = count
        self._copying_first = count
        self._all_copied_once = trio.Event()
        self.ready = trio.Event()
        self._may_run = trio.Event()
        self._finished = trio.Event()
        self._may_commit = trio.Event()
        if not count:
            self.ready.set()
            self._finished.set()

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
        self._ahead -= 1
        if not self._ahead:
            self.ready.set()
        await self._may_run.wait()
        yield
        self._unfinished -= 1
        if not self._unfinished:
            self._finished.set()
        await self._may_commit.wait()

    async def keep_fresh(self, transfer: Transfer) -> None:
        """Run a transfer. If it waits so long for the others that much may have changed, let it
        end without the pause, and run it again while they wait."""
        is_stale = False

        @asynccontextmanager
        async def pause_unless_stale() -> AsyncIterator[None]:
            nonlocal is_stale
            ready_at = trio.current_time()
            self._copying_first -= 1
            if not self._copying_first:
                self._all_copied_once.set()
            await self._all_copied_once.wait()
            is_stale = trio.current_time() - ready_at > STALE_S
            async with nullcontext() if is_stale else self.pause():
                yield

        await transfer(pause_unless_stale)
        if is_stale:
            await transfer(self.pause)


async def copy(
    transfers: Sequence[Transfer],
    pause: Callable[[LastPasses], Awaitable[bool]],
    *,
    keeps_fresh: bool = False,
) -> bool:
    """Run the transfers, and call `pause` once only their last passes remain. Return its answer,
    which says whether it kept the volumes unchanged while it ran those.

    The copies are completed in either case, so that another round has little left to do.
    """
    passes = LastPasses(len(transfers))
    try:
        async with trio.open_nursery() as nursery:
            for transfer in transfers:
                if keeps_fresh:
                    nursery.start_soon(passes.keep_fresh, transfer)
                else:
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
