"""A circuit breaker for calls to Podman. Times are monotonic seconds.

One call without a response opens the breaker. Calls then fail at once instead of blocking every
worker thread. While it is open, one trial is due at `retry_at`: success closes the breaker and
failure doubles the wait.

Source: Nygard, Release It!, ch. 5.
"""

from __future__ import annotations

from edgek.util.backoff import next_backoff_s

RETRY_S_MIN = 0.1  # a service that was only restarting is back within this
RETRY_S_MAX = 15.0  # more frequent trials would keep an idle machine awake


class Breaker:
    def __init__(self) -> None:
        self.open = False
        self.retry_at = 0.0
        self._wait_s = RETRY_S_MIN

    def failed(self, now: float) -> bool:
        """Record a call without a response, and return whether this opened the breaker. Further
        failures while it is open do not delay the trial."""
        if self.open:
            return False
        self.open = True
        self._wait_s = RETRY_S_MIN
        self.retry_at = now + self._wait_s
        return True

    def trial_failed(self, now: float) -> None:
        self._wait_s = next_backoff_s(self._wait_s, RETRY_S_MIN, RETRY_S_MAX)
        self.retry_at = now + self._wait_s

    def succeeded(self) -> None:
        self.open = False
