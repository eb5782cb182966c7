"""Changes the voter list by proposing epochs until the requested list is in effect. Pure.

A change needs a majority of the old list, whose acceptors are each voter's `epochs.AcceptorState`.

    wish(voters, lease_s, now)      starts a change; then receive, to_send, get_timer, handle_timer
    tend(epoch, unfinished, now)    finishes a change whose proposer has died

Each step (old -> joint -> new) is one Paxos round among the old list: `Prepare`, a majority of
promises, `Accept` with an already accepted value or else our own, a majority of acceptances, and
`Learn` to everyone. A rejected ballot is retried with a higher number after a random delay. A joint
epoch moves to the new list once a majority of that list responds. Otherwise it returns to the old
list after PATIENCE_S, so that unreachable voters cannot block the cluster.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from enum import Enum

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.epochs import NOBODY, NONE, Ballot, Epoch, joined, majority, settled
from edgek.cluster.fencing.times import RandomSource
from edgek.util.classes import frozen

RETRY_S = 1.0  # an attempt without enough answers starts again
BACKOFF_S = 2.0  # the longest random delay after losing to another proposer
PATIENCE_S = 60.0  # for a majority of the new list to appear
TEND_S = 20.0  # others finish an abandoned change after one to two times this delay


@frozen
class VoterChange:
    voters: tuple[str, ...]
    lease_s: float | None = None  # None keeps the current duration
    instead_of: int = 0  # the only epoch that it may replace, or 0 for any


class Phase(Enum):
    IDLE = "idle"
    PREPARE = "prepare"
    ACCEPT = "accept"


class Proposer:
    """A node's proposer. Pass `epoch`, the newest known, to the voter and holder on a change."""

    def __init__(self, me: str, life: int, rng: RandomSource) -> None:
        self.me = me
        self._life = life
        self.epoch: Epoch = NONE
        self._rng = rng
        self._wish: VoterChange | None = None
        self._unfinished = False
        self._phase = Phase.IDLE
        self._ballot = NOBODY
        self._highest = 0
        self._value: Epoch | None = None
        self._promises: dict[str, m.Promise] = {}
        self._accepted: set[str] = set()
        self._start_at: float | None = None
        self._joint_since = 0.0
        self._out: deque[tuple[str, m.Request]] = deque()

    @property
    def busy(self) -> bool:
        """Whether a requested change is still pending."""
        return self._wish is not None

    def wish(
        self, voters: Iterable[str], lease_s: float | None, now: float, *, yields: bool = False
    ) -> VoterChange:
        """Requests this voter list. Raises ValueError if it is invalid. With `yields`, the request
        ends as soon as any other list replaces the current one."""
        wish = VoterChange(tuple(sorted(set(voters))), lease_s, self.epoch.number if yields else 0)
        joined(self.epoch, wish.voters, lease_s)
        self._wish, self._start_at = wish, now
        self._satisfied()
        return wish

    def give_up(self, wish: VoterChange) -> None:
        """Withdraws the request unless a later one replaced it. `tend` finishes a begun change."""
        if self._wish is wish:
            self._wish = None

    def tend(self, epoch: Epoch, unfinished: bool, now: float) -> None:
        """`unfinished`: a successor was accepted at this node's voter. Call when either changes."""
        self.learn(epoch, now)
        unfinished = unfinished or self.epoch.joint
        if unfinished and not self._unfinished and self._start_at is None:
            self._start_at = now + self._rng.uniform(TEND_S, 2 * TEND_S)
        self._unfinished = unfinished

    def learn(self, epoch: Epoch, now: float) -> bool:
        if epoch.number <= self.epoch.number:
            return False
        self.epoch, self._phase, self._joint_since = epoch, Phase.IDLE, now
        self._unfinished = False
        self._satisfied()
        self._start_at = now if self.busy else None
        return True

    def receive(self, voter: str, response: m.Response, now: float) -> None:
        match response:
            case m.Known(epoch):
                if epoch.number < self.epoch.number:
                    self._out.append((voter, m.Learn(self.epoch)))
                self.learn(epoch, now)
            case m.Promise(epoch, ballot) if self._current(Phase.PREPARE, epoch, ballot):
                self._promises[voter] = response
                self._choose(now)
            case m.Accepted(epoch, ballot) if self._current(Phase.ACCEPT, epoch, ballot):
                self._accepted.add(voter)
                if majority(self.epoch.voters, self._accepted):
                    self._decided(now)
            case m.BallotRefused(epoch, ballot) if epoch == self.epoch.number:
                self._highest = max(self._highest, response.promised.number)
                if ballot == self._ballot and self._phase is not Phase.IDLE:
                    pause_s = response.wait_s or self._rng.uniform(0, BACKOFF_S)
                    self._phase, self._start_at = Phase.IDLE, now + pause_s

    def to_send(self, now: float) -> list[tuple[str, m.Request]]:
        out = list(self._out)
        self._out.clear()
        return out

    def get_timer(self) -> float | None:
        return self._start_at

    def handle_timer(self, now: float) -> None:
        """Begin an attempt, if one is due. Then call `to_send`."""
        if self._start_at is None or now < self._start_at:
            return
        if not self.epoch.number or not (self.busy or self._unfinished):
            self._start_at = None
            return
        self._highest += 1
        self._ballot = Ballot(self._highest, self.me, self._life)
        self._phase, self._value = Phase.PREPARE, None
        self._promises, self._accepted = {}, set()
        self._start_at = now + RETRY_S + self._rng.uniform(0, BACKOFF_S)
        prepare = m.Prepare(self.epoch.number, self._ballot)
        self._out.extend((voter, prepare) for voter in self.epoch.everybody)

    def _current(self, phase: Phase, epoch: int, ballot: Ballot) -> bool:
        return (self._phase, self.epoch.number, self._ballot) == (phase, epoch, ballot)

    def _choose(self, now: float) -> None:
        """Once a majority has promised, proposes their latest accepted value or else our own."""
        if not majority(self.epoch.voters, self._promises.keys()):
            return
        old = [p for v, p in self._promises.items() if v in self.epoch.voters]
        newest = max(old, key=lambda p: p.under)
        value = newest.accepted or self._own_value(now)
        if value is None:
            return
        self._phase, self._value = Phase.ACCEPT, value
        accept = m.Accept(self.epoch.number, self._ballot, value)
        self._out.extend((voter, accept) for voter in self.epoch.voters)

    def _own_value(self, now: float) -> Epoch | None:
        if self.epoch.joint:
            if majority(self.epoch.joining, self._promises.keys()):
                return settled(self.epoch)
            if now >= self._joint_since + PATIENCE_S:
                return settled(self.epoch, forward=False)
            return None
        if self._wish is None:
            self._phase, self._start_at = Phase.IDLE, None  # nothing was left unfinished
            return None
        return joined(self.epoch, self._wish.voters, self._wish.lease_s)

    def _decided(self, now: float) -> None:
        assert self._value is not None, "a phase of acceptance has a value"
        news = m.Learn(self._value)
        to = {*self.epoch.everybody, *self._value.everybody}
        self._out.extend((voter, news) for voter in sorted(to))
        unfinished = self._value.joint
        self.learn(self._value, now)
        self._unfinished = unfinished
        if unfinished and self._start_at is None:
            self._start_at = now

    def _satisfied(self) -> None:
        wish, epoch = self._wish, self.epoch
        if wish is None:
            return
        overtaken = wish.instead_of not in (0, epoch.number)
        if overtaken and (epoch.joining or epoch.voters) != wish.voters:
            self._wish = None
        if epoch.joint or epoch.voters != wish.voters:
            return
        if wish.lease_s in (None, epoch.lease_s):
            self._wish = None
            self._start_at = None
