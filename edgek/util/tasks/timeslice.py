"""Keeps long computations from blocking the event loop for more than a few milliseconds.

`TimeSlice` yields between items by elapsed time, because the cost of an item varies a hundredfold.
`offload` moves work on one large document to a thread.
"""

from __future__ import annotations

from collections.abc import Callable
from time import perf_counter, thread_time
from typing import Any, cast

import trio

from edgek.util import limits as extent
from edgek.util.tasks.sliced import Sliced

# Several tasks may work at length at once, and a request waits for a turn of each, two or three
# times over. Longer: everybody waits longer. Shorter: a bulk spends more on changing over (applying
# 10,000 objects takes as long with 1 ms as with 4).
TURN_S = 0.001
# Documents of so few values are worked on at once: to check a value takes 2 to 15 us, and a
# Deployment has 50. Fewer: more go through a thread, which costs 150 us each.
BRIEF_VALUES_MAX = 300
PAUSE_FACTOR = 10  # The pause after a pass over all objects is this many times its processor time.
_OFFLOAD_LIMITER = trio.CapacityLimiter(1)  # two that compute would only take turns


class TimeSlice:
    """One task's, while it goes through many pieces."""

    def __init__(self) -> None:
        self._ends_at = perf_counter() + TURN_S

    async def rest(self) -> None:
        """To be called between two pieces: lets others run once the turn has lasted its time."""
        if perf_counter() >= self._ends_at:
            await trio.lowlevel.checkpoint()
            self._ends_at = perf_counter() + TURN_S


async def in_turns[T](work: Sliced[T]) -> T:
    """Return the result, and let others run meanwhile. They must not change what it reads."""
    turn = TimeSlice()
    while True:
        try:
            next(work)
        except StopIteration as end:
            return cast("T", end.value)
        await turn.rest()


def pause_after(began_s: float, least_s: float, most_s: float) -> float:
    """Return the pause for a task that goes through all objects after each change, and began at
    `time.thread_time()` `began_s`. Many objects change for longer, so a fixed pause would make its
    work grow with the square of their number."""
    return max(least_s, min(PAUSE_FACTOR * (thread_time() - began_s), most_s))


async def offload[T](work: Callable[[], T], *about: Any) -> T:
    """Return the result of the pure function `work`, in a thread if a document is large."""
    for doc in about:
        if extent.excess(doc, BRIEF_VALUES_MAX):
            return await trio.to_thread.run_sync(work, limiter=_OFFLOAD_LIMITER)
    return work()
