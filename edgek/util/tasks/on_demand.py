"""Starts a part of the agent on first use, so that an idle agent imports nothing for it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVarTuple

import trio

Args = TypeVarTuple("Args")


class OnDemand[T]:
    """A part that `build` makes once. `build` imports the part's module in its own body.

    Its users call `get`. If the part has a task, that task begins with `wait`."""

    def __init__(self, build: Callable[[], T]) -> None:
        self.built: T | None = None  # for users that must not start it
        self._build = build
        self._unused = trio.CancelScope()

    def get(self) -> T:
        if self.built is None:
            self.built = self._build()
            self._unused.cancel()
        return self.built

    async def wait(self, needed: Callable[[*Args], Awaitable[object]], *args: *Args) -> T:
        """Return the part once somebody has called `get`, or `needed(*args)` has returned."""
        with self._unused:
            await needed(*args)
        return self.get()
