"""Copies several volumes so that all their last passes fall into one pause."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager

import trio

from edgek.errors import first_of
from edgek.storage.copies.interface import Copy, NotPaused, Pause
from edgek.util.classes import evolve

STALE_S = 10.0  # A transfer that has waited longer for the others catches up before the pause.

Transfer = Callable[[Pause], Awaitable[None]]


class _Countdown:
    """Waits until each of several transfers has come to some point."""

    def __init__(self, count: int) -> None:
        self._missing = count
        self._complete = trio.Event()

    def arrive(self) -> None:
        self._missing -= 1
        if not self._missing:
            self._complete.set()

    async def wait(self) -> None:
        if self._missing:
            await self._complete.wait()


class _Turn:
    """One last pass of each transfer. The attributes are in the order of its steps."""

    def __init__(self, count: int) -> None:
        self.copied_ahead = _Countdown(count)
        self.ready = _Countdown(count)
        self.may_run = trio.Event()
        self.finished = _Countdown(count)
        self.ended = trio.Event()


class LastPasses:
    """Holds back the last passes of several transfers, until `run` lets them all go."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._turn = _Turn(count)

    async def wait_ready(self) -> None:
        """Wait until only the last passes remain."""
        await self._turn.ready.wait()

    def begin(self) -> None:
        """Let the last passes run."""
        self._turn.may_run.set()

    async def run(self) -> None:
        """Let the last passes run, and wait for their end. A cancellation does not stop them."""
        self.begin()
        await self._turn.finished.wait()

    async def again(self) -> None:
        """Count the last passes as passes ahead, and wait until the transfers are ready for new
        ones. They keep their workers, and so their watches and checksums."""
        await self.run()
        former = self._turn
        self._turn = _Turn(self._count)
        former.ended.set()
        await self.wait_ready()

    def release(self) -> None:
        """Let the transfers complete their copies."""
        self.begin()
        self._turn.ended.set()

    @asynccontextmanager
    async def pause(self) -> AsyncIterator[None]:
        """Block one transfer before its last pass, and again before it commits its copy."""
        turn = self._turn
        turn.ready.arrive()
        await turn.may_run.wait()
        yield
        turn.finished.arrive()
        await turn.ended.wait()
        if turn is not self._turn:
            raise NotPaused

    def fresh_pause(self) -> Pause:
        """Return a `pause` for one transfer. If that waits so long for the others that much may
        have changed, it first copies those changes while they wait."""
        caught_up: _Turn | None = None

        @asynccontextmanager
        async def pause_unless_stale() -> AsyncIterator[None]:
            nonlocal caught_up
            turn = self._turn
            if caught_up is not turn:
                caught_up = turn
                ready_at = trio.current_time()
                turn.copied_ahead.arrive()
                await turn.copied_ahead.wait()
                if trio.current_time() - ready_at > STALE_S:
                    yield
                    raise NotPaused
            async with self.pause():
                yield

        return pause_unless_stale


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
                nursery.start_soon(transfer, passes.fresh_pause() if keeps_fresh else passes.pause)
            await passes.wait_ready()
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
