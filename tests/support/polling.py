"""The pause between two questions to a real host."""

import time


def pause(waiting_since: float) -> None:
    """Each question starts a command, which takes processor time from the hosts that are to
    answer. So the pause grows with the wait, from 0.4 to 1.5 seconds."""
    time.sleep(min(1.5, max(0.4, (time.monotonic() - waiting_since) / 5)))
