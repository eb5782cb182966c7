"""Lets long work tell a waiting client how far it is, through any number of callers.

Whoever answers a client collects the steps with `followed`, and sends them on. Work that nobody
follows, such as a nightly backup, reports in the same way and costs nothing more.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from edgek.classes import define

# A request with this header gets the latest step in the same header of `102 Processing` answers.
HEADER = "edgek-progress"


@define(eq=False)
class Step:
    """A piece of work that is under way. One without a `phase` is not shown."""

    phase: str
    done_bytes: int = 0
    total_bytes: int = 0  # or 0 if that is unknown


_steps = ContextVar[list[Step] | None]("steps", default=None)


@contextmanager
def followed() -> Iterator[list[Step]]:
    """Yield a list that has the block's open steps at any time, oldest first."""
    steps = list[Step]()
    token = _steps.set(steps)
    try:
        yield steps
    finally:
        _steps.reset(token)


def is_followed() -> bool:
    """Return whether a client is told of this task's steps."""
    return _steps.get() is not None


@contextmanager
def step(phase: str) -> Iterator[Step]:
    """Report a step for the time of the block, which is cancelled if the client leaves.

    The client then waits without a limit, so the block needs one of its own."""
    steps = _steps.get()
    if steps is None:
        steps = []
    current = Step(phase)
    steps.append(current)
    try:
        yield current
    finally:
        steps.remove(current)
