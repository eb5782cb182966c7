"""The hybrid logical clock (HLC): a timestamp `(wall_ms, counter)` that only increases.

It orders this node's writes, and takes wall and monotonic milliseconds as arguments. It decides
only between *concurrent* values, because causality (`merge.py`) takes precedence.

It tolerates the unreliable clocks of small boards:

- A board that boots in 1970 starts from its persisted floor and advances by monotonic time until
  its wall clock becomes plausible.
- If the clock is set back, the wall part stays and the counter increases.
- If a local or remote clock jumps far ahead, a token bucket limits how fast the timestamp follows:
  over any span T of monotonic time it advances by at most BURST + RATE * T.
- A node can overwrite any register it has seen: `stamp(replaced)` is greater than the timestamp it
  replaces, but does not move this clock to a far-future value.

Source: Kulkarni et al., "Logical Physical Clocks", 2014. The rate limit is edgek's addition.
"""

from __future__ import annotations

from typing import NamedTuple

BURST_MS = 86_400_000  # a day: smaller corrections of the clock are followed at once
RATE = 2  # and beyond it the stamp runs at most twice as fast as monotonic time
FAR_FUTURE_MS = 3_600_000  # an hour ahead of our own plausible clock: flagged as ClockSkew
PLAUSIBLE_MS = 1_767_225_600_000  # 2026-01-01: an earlier wall clock has not been set


class Stamp(NamedTuple):
    """Milliseconds since the epoch, and a count within (or beyond) that millisecond."""

    wall_ms: int
    counter: int


ZERO = Stamp(0, 0)


class Hlc:
    """One node's clock. It is mutable, and callers pass in the current time."""

    __slots__ = ("_last", "_mono_ms", "_tokens_ms")

    def __init__(self, floor: Stamp, wall_ms: int, mono_ms: int) -> None:
        """`floor`: the newest stamp this node is known to have given (persisted)."""
        self._last = max(floor, Stamp(wall_ms, 0))
        self._mono_ms = mono_ms
        self._tokens_ms = BURST_MS

    @property
    def last(self) -> Stamp:
        """The newest stamp given or observed: the floor to persist."""
        return self._last

    def stamp(self, replaced: Stamp = ZERO) -> Stamp:
        """A stamp above `replaced` and all earlier ones. Call `advance` first, once a batch."""
        wall_ms, counter = last = self._last
        self._last = Stamp(wall_ms, counter + 1)
        if replaced < last:
            return last
        return Stamp(replaced.wall_ms, replaced.counter + 1)

    def observe(self, remote: Stamp, wall_ms: int, mono_ms: int) -> bool:
        """Take note of a peer's stamp. True when it is far in the future (flag it)."""
        self.advance(max(wall_ms, remote.wall_ms), mono_ms)
        if self._last.wall_ms == remote.wall_ms:
            self._last = max(self._last, remote._replace(counter=remote.counter + 1))
        return is_far_future(remote, wall_ms)

    def advance(self, wall_ms: int, mono_ms: int) -> None:
        """Advance the clock towards the wall time, within the rate limit."""
        elapsed = max(0, mono_ms - self._mono_ms)
        self._mono_ms = mono_ms
        self._tokens_ms = min(BURST_MS, self._tokens_ms + elapsed * (RATE - 1))
        last = self._last.wall_ms
        target = wall_ms if wall_ms >= PLAUSIBLE_MS else max(wall_ms, last + elapsed)
        if target <= last:
            return
        if last >= PLAUSIBLE_MS:  # an unset clock may jump to the real time
            target = min(target, last + elapsed + self._tokens_ms)
            self._tokens_ms -= max(0, target - last - elapsed)
        if target > last:
            self._last = Stamp(target, 0)


def is_far_future(stamp: Stamp, wall_ms: int) -> bool:
    """Whether that stamp is far ahead of `wall_ms`. False if the wall clock is unset."""
    return wall_ms >= PLAUSIBLE_MS and stamp.wall_ms > wall_ms + FAR_FUTURE_MS
