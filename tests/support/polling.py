"""The pause between two questions to a real host."""

import time
from collections.abc import Callable


def pause(waiting_since: float) -> None:
    """Each question starts a command, which takes processor time from the hosts that are to
    answer. So the pause grows with the wait, from 0.4 to 1.5 seconds."""
    time.sleep(min(1.5, max(0.4, (time.monotonic() - waiting_since) / 5)))


def until(condition: Callable[[], object], what: str, timeout_s: float = 60) -> None:
    """Ask until the condition holds, and fail with `what` after the time."""
    began = time.monotonic()
    while not condition():
        assert time.monotonic() < began + timeout_s, f"not in {timeout_s} s: {what}"
        pause(began)
