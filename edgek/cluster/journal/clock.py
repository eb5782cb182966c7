"""The journal's three kinds of time, none of which follows a jump of the wall clock. Pure.

The stamp gives the order. It is the store's hybrid clock, raised above the journal's last stamp.
The running time gives ages. It adds up the host's boots, so an event lasts longer on a host that
is often off. The latest time runs on when the wall clock is set back, so that a question about a
later time still finds what happened then.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.cluster.journal.records import Mark
from edgek.cluster.replication.hlc import RATE, ZERO, Hlc, Stamp

WRITE_EVERY_S = 60
BUSY_WRITE_EVERY_S = 150  # A synced write costs a card 16 kB, which is 24 MB at one a minute.
KEEP_MS = 14 * 86_400_000
MARGIN_MS = RATE * BUSY_WRITE_EVERY_S * 1000  # How far stamps run between two writes.
AHEAD_MS = 10_000  # The wall clock makes up a smaller lead while the host starts.


class Reading(NamedTuple):
    """What the host's clocks show."""

    wall_ms: int
    uptime_ms: int  # since the boot


def _is_ahead(mark: Mark) -> bool:
    return mark.stamp_ms > mark.wall_ms + AHEAD_MS


class Clock:
    def __init__(self, mark: Mark, boot_id: str, now: Reading) -> None:
        is_same_boot = mark.boot_id == boot_id and mark.boot_ms + now.uptime_ms >= mark.running_ms
        self.boot_id = boot_id
        self.boot_ms = mark.boot_ms if is_same_boot else mark.running_ms + 1
        self.last = Stamp(mark.stamp_ms, mark.counter)
        if not mark.is_clean and (now.wall_ms <= mark.stamp_ms or _is_ahead(mark)):
            # Another host may have a copy of events from after the last write.
            self.last = Stamp(mark.stamp_ms + MARGIN_MS, 0)
        self._hlc = Hlc(self.last, *now)  # The store's advances only with a commit.
        self._booted_at_ms = now.wall_ms - now.uptime_ms  # the latest that the clock has implied

    def running_ms(self, now: Reading) -> int:
        return self.boot_ms + now.uptime_ms

    def stamp(self, now: Reading, hybrid: Stamp = ZERO) -> Stamp:
        self._hlc.advance(*now)
        self.last = max(hybrid, self._hlc.last, Stamp(self.last.wall_ms, self.last.counter + 1))
        return self.last

    def has_leapt(self, mark: Mark, now: Reading) -> bool:
        """Return whether a start from `mark` could give stamps below the last one."""
        if self.last.wall_ms >= mark.stamp_ms + MARGIN_MS:
            return True
        steady_ms = mark.wall_ms + self.running_ms(now) - mark.running_ms  # if it had not jumped
        return self.last.wall_ms > min(now.wall_ms, steady_ms) + AHEAD_MS and not _is_ahead(mark)

    def observe(self, remote: Stamp, now: Reading) -> None:
        """Order what comes later after another host's event, even if this wall clock is behind."""
        self._hlc.observe(remote, *now)

    def latest_ms(self, now: Reading) -> int:
        self._booted_at_ms = max(self._booted_at_ms, now.wall_ms - now.uptime_ms)
        return max(self._booted_at_ms + now.uptime_ms, self.last.wall_ms)
