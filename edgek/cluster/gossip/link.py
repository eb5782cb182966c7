"""Measures the link to one member from the pings that probes send anyway. Pure.

A busy host answers every ping in the end, and a host that is off answers none. So a ping counts as
lost only when a later one is answered. A link is slow when no answer has been quick for a while,
and neither host was busy. Each fault ends at a lower threshold than it begins, so it does not flap.
"""

from __future__ import annotations

import math
from collections import deque
from itertools import groupby

from edgek.cluster.gossip.settings import WAN, Settings
from edgek.cluster.gossip.suspicion import Stalls
from edgek.cluster.membership import LinkFault
from edgek.util.classes import define

PINGS_KEPT = 60  # Among five hosts on a LAN, these are the last two minutes.
ROUND_TRIPS_KEPT = 5
# Separate runs of lost pings, among those kept. One outage is one run, however long it is.
LOSSY_RUNS, DOUBTFUL_RUNS = 6, 2
SLOW_PINGS, SLOW_S = 15, 30.0  # So many answers in a row must be late, over so long a time.
BLACKOUTS, BLACKOUTS_S = 3, 600.0  # So many are a fault, if each follows within this time.
ALLOWANCE_MAX_S = 5.0
REORDER_S = 1.0  # An ack may follow that of a later ping by so much.


@define
class _Ping:
    sent_s: float
    routine: bool  # The others are sent when there is trouble, and would skew the figures.
    answered_s: float = math.inf


class Link:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.stalls = Stalls(settings)
        self.fault: LinkFault | None = None
        self.round_trips_s: deque[float] = deque(maxlen=ROUND_TRIPS_KEPT)
        self.lost: deque[bool] = deque(maxlen=PINGS_KEPT)  # for each routine ping
        self.blackouts_s: deque[float] = deque(maxlen=BLACKOUTS)  # when each ended
        self._open: dict[int, _Ping] = {}  # not yet counted, by sequence number, oldest first
        self._late, self._late_since_s = 0, 0.0

    @property
    def rtt_s(self) -> float | None:
        """The median of the last round trips."""
        ordered = sorted(self.round_trips_s)
        return ordered[(len(ordered) - 1) // 2] if ordered else None

    @property
    def allowance_s(self) -> float:
        """How much longer than the preset says an answer may take. It is 0 on a quick link."""
        least_s = min(list(self.round_trips_s)[-3:], default=0.0)
        is_quick = least_s < self._settings.probe_timeout_s / 3
        return 0.0 if is_quick else min(ALLOWANCE_MAX_S, 2 * least_s)

    @property
    def is_doubtful(self) -> bool:
        """Whether it shows signs of a fault, which may be too few to report."""
        signs = max(self._late, self._runs())
        return bool(self.fault or self.blackouts_s or signs >= DOUBTFUL_RUNS)

    def sent(self, seq: int, now: float, *, routine: bool) -> None:
        self._open[seq] = _Ping(now, routine)
        if len(self._open) > PINGS_KEPT:
            del self._open[next(iter(self._open))]

    def forget_unanswered(self) -> None:
        """Drops the pings that were sent while the member was off."""
        self._open.clear()

    def answered(self, seq: int, now: float, *, busy: bool) -> bool:
        """Takes the member's own ack, however late it is. Returns whether `fault` has changed."""
        ping = self._open.get(seq)
        if ping is None or ping.answered_s <= now:
            return False
        ping.answered_s = now
        while any(now - each.answered_s >= REORDER_S for each in self._open.values()):
            self._count(self._open.pop(next(iter(self._open))))
        if ping.routine:
            self.round_trips_s.append(now - ping.sent_s)
            if now - ping.sent_s <= self._settings.probe_timeout_s:
                self._late = 0
            elif not busy:
                self._late += 1
            if self._late <= 1:
                self._late_since_s = now
        if self.blackouts_s and now - self.blackouts_s[-1] > BLACKOUTS_S:
            self.blackouts_s.clear()
        return self.judge(now)

    def judge(self, now: float) -> bool:
        """Updates `fault`, unless its figures are nearly the same. Returns whether it did."""
        was, rtt_s, limit_s = self.fault, self.rtt_s or 0.0, self._settings.probe_timeout_s
        if was and was.is_slow:
            is_slow = rtt_s > limit_s * 2 / 3
        else:
            is_slow = self._late >= SLOW_PINGS and now - self._late_since_s >= SLOW_S
        is_lossy = self._runs() >= (DOUBTFUL_RUNS if was and was.loss else LOSSY_RUNS)
        drops_out = len(self.blackouts_s) == BLACKOUTS
        if not (is_slow or is_lossy or drops_out):
            self.fault = None
            return was is not None
        fault = LinkFault(
            rtt_s=rtt_s,
            is_slow=is_slow,
            loss=sum(self.lost) / len(self.lost) if is_lossy else 0.0,
            drops_out=drops_out,
            wan_helps=limit_s < WAN.probe_timeout_s,
        )
        if was is None or _differ(was, fault):
            self.fault = fault
        return self.fault is not was

    def _count(self, ping: _Ping) -> None:
        is_lost = ping.answered_s == math.inf
        if ping.routine:
            self.lost.append(is_lost)
        stall_end_s = self.stalls.ended_s[1]
        if is_lost and ping.sent_s < stall_end_s and stall_end_s not in self.blackouts_s:
            self.blackouts_s.append(stall_end_s)

    def _runs(self) -> int:
        return sum(is_lost for is_lost, _ in groupby(self.lost)) if any(self.lost) else 0


def _differ(one: LinkFault, other: LinkFault) -> bool:
    return (
        one.kinds != other.kinds
        or (one.drops_out, not one.loss) != (other.drops_out, not other.loss)
        or abs(one.loss - other.loss) > 0.1
        or abs(one.rtt_s - other.rtt_s) > max(0.02, one.rtt_s / 4)
    )
