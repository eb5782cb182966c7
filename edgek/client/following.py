"""The one way to wait for long work of the agent. It outlasts a restart of the agent."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence

from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.watching import Deadline, across_restart

POLL_S = 0.3


def poll[T](
    read: Callable[[], T],
    deadline: Deadline | None = None,
    *,
    every_s: float = 0,
    first: T | None = None,
) -> Iterator[T]:
    """Yield what `read` returns: at once, then again and again, and last at the deadline.

    `read` must be safe to repeat. Raises its Failure, unless the agent is only restarting. A
    command that has not reached the agent yet reads the `first` state itself, so that it fails at
    once if there is none.
    """
    yield across_restart(read, deadline) if first is None else first
    while left_s := deadline.left_s if deadline else math.inf:
        time.sleep(min(every_s or POLL_S, left_s))
        yield across_restart(read, deadline)


def follow[T](
    read: Callable[[], T],
    pending: Callable[[T], Sequence[str]],
    console: Console,
    hint: str,
    deadline: Deadline | None = None,
) -> T:
    """Show what is `pending` in each state, and return the first state in which nothing is.

    Raises Failure at the deadline and at Ctrl-C. `hint` then tells the person how to go on.
    """
    try:
        for state in poll(read, deadline):
            if not (lines := pending(state)):
                return state
            console.progress(lines)
    except KeyboardInterrupt:
        raise Failure("interrupted, but the agent goes on", hint, code=INTERRUPTED) from None
    finally:
        console.progress(())
    raise Failure("timed out, but the agent goes on", hint, reason="Timeout")
