"""Detects that this host is cut off from all other members. Pure.

Suspicion is too slow for this, because Lifeguard extends its timeouts on a host whose probes fail.
This module never changes the state of a member.

Every ack or TCP response proves that a round trip works. After `silence_s` without one, a few
members are pinged at once, newly chosen for each of `silence_rounds` rounds. If none answers, the
host counts as isolated until the next answer. An unplugged cable is therefore detected after
these rounds, regardless of the local health score. A member whose agent is restarting cannot answer
and is not asked, so the result says nothing about the way to its pods.

If this process itself was paused, `restart` begins the whole measurement again. A host that already
counts as isolated stays so until a member answers.
"""

from __future__ import annotations

from edgek.cluster.gossip.events import Changed
from edgek.cluster.gossip.probe import Prober
from edgek.cluster.gossip.rng import Rng
from edgek.cluster.gossip.roster import Roster
from edgek.cluster.gossip.settings import Settings
from edgek.cluster.gossip.timers import Key, Timers
from edgek.util.classes import define

TIMER: Key = ("silence", "")


@define(eq=False, repr=False, slots=False)
class Silence:
    _settings: Settings
    _roster: Roster
    _timers: Timers
    _prober: Prober
    _rng: Rng
    _answered_s: float  # at first, the time of the start
    alone: bool = False
    unasked: frozenset[str] = frozenset()  # names of members that the last round left out
    _rounds: int = 0

    def answered(self, now: float) -> None:
        """A member has answered something that we said."""
        self._answered_s, self._rounds = now, 0
        if self.alone:
            self.alone = False
            self._roster.events.append(Changed(live=False))
            self._timers.cancel(TIMER)
        elif TIMER in self._timers:  # It would wake the agent only to be set again.
            self._timers.set(TIMER, now + self._settings.silence_s)

    def restart(self, now: float) -> None:
        """Restarts the measurement, which proves nothing after this process was paused."""
        self._answered_s, self._rounds = now, 0

    def arm(self, now: float) -> None:
        """Sets the timer if there are other live members and this host is not yet isolated."""
        if self.alone or TIMER in self._timers or self._roster.live_count < 2:
            return
        self.restart(now)  # nobody was listened for until now
        self._timers.set(TIMER, now + self._settings.silence_s)

    def fire(self, now: float) -> None:
        """Handles the timer: waits longer, pings another round, or marks this host as isolated."""
        if self.alone or not any(m.reachable for m in self._roster.members.values()):
            return
        silent_until = self._answered_s + self._settings.silence_s
        if now < silent_until:
            self._timers.set(TIMER, silent_until)
        elif self._rounds < self._settings.silence_rounds:
            self._rounds += 1
            members = self._roster.members.values()
            self.unasked = frozenset(m.alive.name for m in members if m.live and not m.reachable)
            is_explained = self._rounds == 1 and self._prober.awaits_slow_answer(now)
            others = [] if is_explained else self._roster.reachable_others()
            for member in self._rng.sample(others, min(self._settings.silence_asked, len(others))):
                self._prober.warn(member, member.claim)
            self._timers.set(TIMER, now + self._settings.probe_interval_s)
        else:
            self.alone = True
            self._roster.events.append(Changed(live=False))
