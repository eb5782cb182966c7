"""Computes suspicion timeouts and this host's local health score. Pure.

As in Lifeguard, the timeout starts long and shrinks with each independent confirmation, because a
single reporter often has a bad link itself, and a slow host waits longer for its probes. In
addition, a member that was falsely suspected or reports poor health gets a longer timeout. A
healthy cluster thus detects failures quickly without declaring busy hosts dead.
"""

from __future__ import annotations

import math

from attrs import define, field

from edgek.cluster.gossip.settings import Settings


@define
class Suspicion:
    """A suspicion of one member. Times are in seconds."""

    started_s: float
    min_s: float
    max_s: float
    needed: int  # confirmations that make it shortest; 0: it is at once
    accusers: set[str] = field(factory=set)  # the first one included
    accepted_s: float = math.inf  # when the member's host first accepted a connection meanwhile

    def confirm(self, accuser: str) -> bool:
        """True if this accuser is new and one was still needed."""
        if accuser in self.accusers or len(self.accusers) > self.needed:
            return False
        self.accusers.add(accuser)
        return True

    @property
    def ends_s(self) -> float:
        return self.started_s + timeout_s(
            self.min_s, self.max_s, len(self.accusers) - 1, self.needed
        )


def timeout_s(min_s: float, max_s: float, confirmations: int, needed: int) -> float:
    """Lifeguard §IV.B: falls with the logarithm, so that the first confirmation counts most."""
    if needed <= 0:
        return min_s
    share = math.log(confirmations + 1) / math.log(needed + 1)
    return max(min_s, max_s - (max_s - min_s) * share)


@define
class Awareness:
    """Lifeguard's local health multiplier: 0 is well."""

    score_max: int
    score: int = 0
    busy_until_s: float = -math.inf  # Its timers have lately been late, if only a little.

    def change(self, delta: int) -> None:
        self.score = min(self.score_max, max(0, self.score + delta))

    @property
    def factor(self) -> int:
        return self.score + 1


@define
class Grudge:
    """Counts a member's recent false suspicions. The count halves every `half_s`.

    A higher count gives the member a longer suspicion timeout.
    """

    half_s: float
    _amount: float = 0.0
    _as_of_s: float = 0.0

    def add(self, now: float) -> None:
        self._amount = self.amount(now) + 1.0
        self._as_of_s = now

    def amount(self, now: float) -> float:
        return self._amount * math.exp2(-(now - self._as_of_s) / self.half_s)


@define
class Stalls:
    """Remembers when the last two stalls ended."""

    settings: Settings
    ended_s: tuple[float, float] = (-math.inf, -math.inf)

    def add(self, since_s: float, now: float) -> None:
        """Counts a false suspicion, unless it was too short or too long or overlaps the last."""
        fits = self.settings.suspicion_s(1) <= now - since_s <= self.settings.stall_s
        if fits and since_s > self.ended_s[1]:
            self.ended_s = self.ended_s[1], now

    def expected(self, now: float) -> bool:
        """A single stall may be a cable that was replugged, so it is soon forgotten."""
        is_recent = now - self.ended_s[1] < self.settings.stall_kept_s
        return is_recent or now - self.ended_s[0] < self.settings.stalls_kept_s


def patience(settings: Settings, grudge: float, their_score: int, our_score: int) -> float:
    """The multiplier for a suspicion timeout, from 1 to patience_max."""
    return min(settings.patience_max, 1.0 + max(grudge, their_score, our_score))
