"""Lets long work tell a waiting client how far it is, through any number of callers.

Whoever answers a client collects the steps with `followed`, and sends them on. Work that nobody
follows, such as a nightly backup, reports in the same way and costs nothing more.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from edgek.util.classes import define

# A request with this header gets the latest step in the same header of `102 Processing` answers.
HEADER = "edgek-progress"
CHANNEL = 5  # A WebSocket gets it on this channel.
WARNING_CHANNEL = 6
INTERVAL_S = 1.0
WARNINGS = "workWarnings"  # in the answer of such work


@define(eq=False)
class WorkStep:
    """A piece of work that is under way. One without a `phase` is not shown."""

    phase: str
    done_bytes: int = 0
    total_bytes: int = 0  # or 0 if that is unknown

    def report(self) -> str:
        """Return it as one line of JSON in ASCII."""
        return json.dumps({"phase": self.phase, "done": self.done_bytes, "total": self.total_bytes})


@define
class _Follower:
    steps: list[WorkStep]
    on_change: Callable[[], None]


_followers = ContextVar[tuple[_Follower, ...]]("followers", default=())
_warnings = ContextVar[list[str]]("warnings")


def warn(text: str) -> None:
    """Have the client told of something beside the result, if its answer has room for that."""
    _warnings.get([]).append(text)


@contextmanager
def warnings() -> Iterator[list[str]]:
    """Yield a list that gets what the block warns of."""
    token = _warnings.set([])
    try:
        yield _warnings.get()
    finally:
        _warnings.reset(token)


async def with_warnings(work: Awaitable[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the answer of `work`, with what it has warned of under WARNINGS."""
    with warnings() as told:
        answer = dict(await work)
    return answer | {WARNINGS: told} if told else answer


@contextmanager
def followed(on_change: Callable[[], None] = lambda: None) -> Iterator[list[WorkStep]]:
    """Yield a list that has the block's open steps at any time, oldest first."""
    follower = _Follower([], on_change)
    token = _followers.set((*_followers.get(), follower))
    try:
        yield follower.steps
    finally:
        _followers.reset(token)


def is_followed() -> bool:
    """Return whether anyone is told of this task's steps."""
    return bool(_followers.get())


@contextmanager
def step(phase: str) -> Iterator[WorkStep]:
    """Report a step for the time of the block, which is cancelled if the client leaves.

    The client then waits without a limit, so the block needs one of its own."""
    followers = _followers.get()
    current = WorkStep(phase)
    for follower in followers:
        follower.steps.append(current)
        follower.on_change()
    try:
        yield current
    finally:
        for follower in followers:
            follower.steps.remove(current)
            follower.on_change()
