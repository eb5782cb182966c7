"""The one way to wait for long work of the agent. It outlasts a restart of the agent."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from edgek.client.console import Console
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.watching import Deadline

T = TypeVar("T")
POLL_S = 0.3
RECONNECT_S = 30.0  # An agent that restarts is back within this time.
_AWAY = ("Disconnected", "ServiceUnavailable")


def poll(read: Callable[[], T], deadline: Deadline | None = None) -> Iterator[T]:
    """Yield what `read` returns, at once and then again and again until the deadline.

    `read` must be safe to repeat. Raises its Failure, unless the agent is only restarting.
    """
    patience = Deadline(RECONNECT_S)
    while True:
        try:
            state = read()
        except Failure as failure:
            if failure.reason not in _AWAY or not patience.left_s:
                raise
        else:
            yield state
            patience = Deadline(RECONNECT_S)
        time.sleep(POLL_S)
        if deadline and not deadline.left_s:
            return


def follow(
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
