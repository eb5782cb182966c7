"""Acquires and renews this node's leases, and reports when their pods must stop. Pure.

The holder tracks the state, token and expiry of each wanted identity. It only emits events, and
never controls pods or the fencer.

    want(identity, grace_s, now)   drop(identity, now): the pod is gone, so release the lease
    hold_back(yes, now)            send no requests while the fencer is down, so leases expire
    learn(epoch, now)              receive(voter, response, now)
    to_send(now) -> (voter, request), …   get_timer() -> when to call handle_timer(now)
    next_event() -> Held | Renewed | Stopping | Lost | None

The caller reads `now` for `to_send` *before* it sends anything. The lease counts from that time, so
any delay can only shorten it. Requests go out in numbered rounds, and a response counts from the
time its round was sent. A released grant (`Release`) is never counted again, even if its response
arrives late. A node that cannot get a lease releases its partial grants and retries after the wait
that the voters named plus a random delay, so two claimants cannot block each other indefinitely.
"""

from __future__ import annotations

from collections import deque
from enum import Enum

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing.claim import NEVER, Grants, deadline
from edgek.cluster.fencing.epochs import NONE, Epoch
from edgek.cluster.fencing.messages import Ruling
from edgek.cluster.fencing.times import RandomSource
from edgek.util.classes import define, field, frozen

WANTED_MAX = 1024  # identities of one node; far over pods_max
ROUNDS_MAX = 1024  # rounds awaiting responses; a lease has at most 16 * RETRIES
NEVER_AGAIN = float("inf")


class Phase(Enum):
    CLAIMING = "claiming"  # not ours: must not run
    HELD = "held"


@frozen
class Lease:
    """`deadline`: the pod must be dead by then. `stop_at`: its graceful stop begins."""

    identity: str
    token: int
    deadline: float
    stop_at: float


@frozen
class Held:
    """The lease is held, so the identity may run on this node."""

    lease: Lease


@frozen
class Renewed:
    lease: Lease


@frozen
class Stopping:
    """The lease was not renewed in time, so its pod must stop. A Renewed may still follow."""

    identity: str


@frozen
class Lost:
    """The lease has expired, so the identity must not run on this node."""

    identity: str


Event = Held | Renewed | Stopping | Lost


@define
class _LeaseState:
    identity: str
    grace_s: float
    ask_at: float
    phase: Phase = Phase.CLAIMING
    token: int = 0
    deadline: float = NEVER
    stopping: bool = False
    since_round: int = 0  # the grants of earlier rounds were released
    tries: int = 0  # consecutive failed attempts
    grants: Grants = field(factory=Grants)


@frozen
class _Round:
    sent_at: float
    epoch: int
    items: tuple[m.Item, ...]


class Holder:
    """The lease holder of a node. `life` must increase with every start of the process."""

    def __init__(self, me: str, life: int, now: float, rng: RandomSource) -> None:
        self.me = me
        self.epoch: Epoch = NONE
        self._started_at = now
        self._life = life
        self._rng = rng
        self._states: dict[str, _LeaseState] = {}
        self._rounds: dict[int, _Round] = {}
        self._round = 0
        self._out: deque[tuple[str, m.Request]] = deque()
        self._events: deque[Event] = deque()
        self._held_back = False

    # --- what this node wants ----------------------------------------------------------------

    def want(self, identity: str, grace_s: float, now: float) -> bool:
        """Get and keep the lease. False when there is no room (WANTED_MAX)."""
        found = self._states.get(identity)
        if found is not None:
            found.grace_s = grace_s
            return True
        if len(self._states) >= WANTED_MAX:
            return False
        self._states[identity] = _LeaseState(identity, grace_s, now, since_round=self._round)
        return True

    def drop(self, identity: str, now: float) -> None:
        """Releases the lease at once. Nothing of that identity may still run here."""
        state = self._states.pop(identity, None)
        if state is not None:
            self._release(state)

    def hold_back(self, yes: bool, now: float) -> None:
        if self._held_back and not yes:
            self.hurry(now)
        self._held_back = yes

    def hurry(self, now: float) -> None:
        """Requests all leases now, ahead of schedule."""
        for state in self._states.values():
            state.ask_at = min(state.ask_at, now)

    def learn(self, epoch: Epoch, now: float) -> bool:
        """Adopts a decided epoch. Leases of the previous one stay valid until they expire."""
        if epoch.number <= self.epoch.number:
            return False
        self.epoch = epoch
        for state in self._states.values():
            state.grants = Grants()  # what was granted in another epoch does not count in this
            state.ask_at = min(state.ask_at, now)
            if state.phase is Phase.CLAIMING:
                state.token = 0
        return True

    # --- what it has ---------------------------------------------------------------------------

    def wanted(self) -> tuple[str, ...]:
        return tuple(self._states)

    def lease(self, identity: str, now: float) -> Lease | None:
        state = self._states.get(identity)
        if state is None or state.phase is not Phase.HELD or state.deadline <= now:
            return None
        return self._lease(state)

    def waiting(self, identity: str, now: float) -> dict[str, float]:
        """Maps each voter to the number of seconds for which it said it will refuse."""
        state = self._states.get(identity)
        waits = state.grants.waits if state is not None else {}
        return {v: until - now for v, until in waits.items() if until > now}

    def granting(self, identity: str) -> frozenset[str]:
        """Voters that have granted it to this node lately."""
        state = self._states.get(identity)
        return frozenset(state.grants.sent) if state is not None else frozenset()

    # --- input and output ----------------------------------------------------------------------

    def receive(self, voter: str, response: m.Response, now: float) -> None:
        self._expire(now)  # First, so that a late response cannot revive a lease.
        if isinstance(response, m.Known):
            if response.epoch.number < self.epoch.number:
                self._out.append((voter, m.Learn(self.epoch)))
            else:
                self.learn(response.epoch, now)
        elif isinstance(response, m.Answer):
            self._answer(voter, response, now)

    def to_send(self, now: float) -> list[tuple[str, m.Request]]:
        """(voter's node id, request). Send at once: rounds are counted from `now`."""
        self._ask(now)
        out = list(self._out)
        self._out.clear()
        return out

    def get_timer(self) -> float | None:
        times = [
            at
            for t in self._states.values()
            for at in (
                NEVER_AGAIN if self._held_back or not self.epoch.number else t.ask_at,
                t.deadline if t.phase is Phase.HELD else NEVER_AGAIN,
                self._stop_at(t) if t.phase is Phase.HELD and not t.stopping else NEVER_AGAIN,
            )
            if at != NEVER_AGAIN
        ]
        return min(times, default=None)

    def handle_timer(self, now: float) -> None:
        """Then call `to_send` and `next_event`."""
        self._expire(now)

    def next_event(self) -> Event | None:
        return self._events.popleft() if self._events else None

    # --- asking --------------------------------------------------------------------------------

    def _ask(self, now: float) -> None:
        if self._held_back or not self.epoch.number:
            return
        due = [t for t in self._states.values() if t.ask_at <= now]
        if due:  # Include the leases that are due soon, so that one round renews all.
            soon = now + self.epoch.lengths.retry_s
            due = [
                t
                for t in self._states.values()
                if t.ask_at <= now or (t.phase is Phase.HELD and t.ask_at <= soon)
            ]
        for start in range(0, len(due), m.ITEMS_MAX):
            self._ask_some(due[start : start + m.ITEMS_MAX], now)

    def _ask_some(self, due: list[_LeaseState], now: float) -> None:
        self._round += 1
        items = tuple(m.Item(t.identity, t.token) for t in due)
        self._rounds[self._round] = _Round(now, self.epoch.number, items)
        if len(self._rounds) > ROUNDS_MAX:
            del self._rounds[next(iter(self._rounds))]
        ask = m.Ask(self.me, self._life, self._round, self.epoch.number, items)
        self._out.extend((voter, ask) for voter in self.epoch.everybody)
        for state in due:
            state.ask_at = now + self.epoch.lengths.retry_s

    def _release(self, state: _LeaseState) -> None:
        release = m.Release(self.me, self._life, self._round, (state.identity,))
        self._out.extend((voter, release) for voter in self.epoch.everybody)

    # --- counting ------------------------------------------------------------------------------

    def _answer(self, voter: str, answer: m.Answer, now: float) -> None:
        round_ = self._rounds.get(answer.round)
        if (
            round_ is None
            or answer.life != self._life
            or answer.epoch != round_.epoch
            or round_.epoch != self.epoch.number
            or len(answer.replies) != len(round_.items)
        ):
            return
        for item, reply in zip(round_.items, answer.replies, strict=True):
            state = self._states.get(item.identity)
            if state is None or answer.round <= state.since_round:
                continue
            if reply.verdict is Ruling.GRANTED:
                state.grants.granted(voter, round_.sent_at, item.token, reply.high)
            else:
                wait_s = reply.wait_s or self.epoch.lengths.retry_s
                state.grants.refused(voter, now + wait_s)
            self._evaluate(state, now)

    def _evaluate(self, state: _LeaseState, now: float) -> None:
        grants, epoch = state.grants, self.epoch
        if state.phase is Phase.HELD:
            self._extend(state, deadline(epoch, grants.sent))
            return
        token = grants.token(epoch, state.token)
        if token != state.token:
            state.token, state.ask_at = token, now  # the next round makes it known
            return
        until = deadline(epoch, grants.sealed)
        if until > now:
            state.phase, state.tries, state.stopping = Phase.HELD, 0, False
            state.deadline = until
            state.ask_at = until - epoch.lengths.holds_s + epoch.lengths.renew_s
            self._events.append(Held(self._lease(state)))
            return
        possible_at = grants.hopeless(epoch, now)
        if possible_at is not None:
            self._back_off(state, possible_at, now)

    def _extend(self, state: _LeaseState, until: float) -> None:
        if until <= state.deadline:
            return
        state.deadline, state.stopping = until, False
        lengths = self.epoch.lengths
        state.ask_at = until - lengths.holds_s + lengths.renew_s
        self._events.append(Renewed(self._lease(state)))

    def _back_off(self, state: _LeaseState, possible_at: float, now: float) -> None:
        # Grants to the previous agent run may still cover pods that survived the restart, so they
        # are not released until that run's leases have expired.
        if state.grants.sent and now >= self._started_at + self.epoch.quiet_s:
            self._release(state)
        lengths = self.epoch.lengths
        # A lease may be released early without notice, so retry before it expires.
        possible_at = min(possible_at, now + lengths.renew_s)
        state.tries = min(state.tries + 1, 4)
        jitter_s = self._rng.uniform(0, lengths.retry_s * state.tries)
        waits = state.grants.waits
        self._start_over(state, possible_at + jitter_s)
        state.grants.waits = waits  # kept for `waiting`

    def _start_over(self, state: _LeaseState, ask_at: float) -> None:
        state.phase, state.token, state.deadline = Phase.CLAIMING, 0, NEVER
        state.grants = Grants()
        state.since_round = self._round
        state.ask_at = ask_at

    def _expire(self, now: float) -> None:
        for state in self._states.values():
            if state.phase is not Phase.HELD:
                continue
            if not state.stopping and self._stop_at(state) <= now:
                state.stopping = True
                self._events.append(Stopping(state.identity))
            if state.deadline <= now:
                self._start_over(state, now)
                self._events.append(Lost(state.identity))

    def _stop_at(self, state: _LeaseState) -> float:
        return state.deadline - self.epoch.lengths.grace(state.grace_s)

    def _lease(self, state: _LeaseState) -> Lease:
        return Lease(state.identity, state.token, state.deadline, self._stop_at(state))
