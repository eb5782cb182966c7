"""A simulated network under virtual time: one seeded heap of (instant, order, deliver).

Nothing runs concurrently and nobody reads a clock: `run` pops the earliest delivery, sets `now`
and calls it; whatever that schedules goes back into the heap. One seed and one sequence of calls
give one history, so a failure replays from its seed. It knows nothing of what it carries: gossip
uses it, and so can replication or anything else with a pure core.

    net = SimNetwork(Random(seed), Weather(loss=0.05))
    net.send("a", "b", lambda: ...)                       # a datagram: lost, late, twice
    net.stream("a", "b", lambda: ..., lambda: ...)        # arrives whole and once, or fails
    net.after(0.5, lambda: ...)                           # a timer
    net.cut({"a"}, {"b", "c"}); net.cut({"a"}, {"b"}, both=False); net.heal()
    net.pause("a", 3.0)                                   # what is for a waits; a does not run
    net.run(60.0)

A paused host gets its datagrams and timers when it runs again, oldest first, as from a socket's
buffer. A host that is down (`net.down.add("a")`) gets nothing.
"""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Callable, Collection
from random import Random

from attrs import frozen

Deliver = Callable[[], None]


@frozen(kw_only=True)
class Weather:
    """How the network treats a datagram. Times in seconds."""

    delay_s: float = 0.0005  # shortest one-way time
    jitter_s: float = 0.001  # mean of what comes on top, exponential
    tail: float = 0.001  # share of datagrams that meet a full queue ...
    tail_s: float = 0.2  # ... and are later by up to this; so they also overtake each other
    loss: float = 0.0
    duplicate: float = 0.0
    echo: float = 0.0  # share that comes once more, long after ...
    echo_s: float = 60.0  # ... by up to this


class SimNetwork:
    def __init__(self, rng: Random, weather: Weather | None = None) -> None:
        self.rng = rng
        self.weather = weather or Weather()
        self.now = 0.0
        self.down: set[str] = set()
        self.delay_of: dict[str, float] = {}  # host -> what its own link adds, each way
        self.loss_of: dict[str, float] = {}  # host -> the share that its own link loses
        self.counts: Counter[str] = Counter()
        self._heap: list[tuple[float, int, str, Deliver]] = []  # at, order, whose, what
        self._order = 0
        self._cut: set[tuple[str, str]] = set()
        self._paused: dict[str, float] = {}  # host -> until

    # --- what hosts do ---------------------------------------------------------------------------

    def send(self, source: str, target: str, deliver: Deliver) -> None:
        """A datagram."""
        self.counts["sent"] += 1
        copies = 2 if self.rng.random() < self.weather.duplicate else 1
        for _ in range(copies):
            if self.rng.random() < self._loss(source, target):
                self.counts["lost"] += 1
            elif (source, target) not in self._cut:
                self.at(self.now + self._delay(source, target), deliver, target)
                if self.weather.echo and self.rng.random() < self.weather.echo:
                    self.at(self.now + self.rng.random() * self.weather.echo_s, deliver, target)

    def stream(self, source: str, target: str, deliver: Deliver, fail: Deliver) -> None:
        """Reliable: arrives once, or `fail` is called after a while. Loss only makes it later."""
        late = 3 * self._delay(source, target)
        while self.rng.random() < self._loss(source, target):
            late += 0.2  # a retransmission
        reachable = {(source, target), (target, source)}.isdisjoint(self._cut)
        if reachable and target not in self.down:
            self.at(self.now + late, deliver, target)
        else:
            self.at(self.now + 1.0, fail, source)

    def after(self, seconds: float, call: Deliver, host: str = "") -> None:
        """A timer, of a host if named: it waits while the host is paused, ends when it is down."""
        self.at(self.now + seconds, call, host)

    def when(self, instant: float, call: Deliver, host: str = "") -> None:
        """As `after`, at an instant to the last bit: a timer never rings a hair early."""
        self.at(max(self.now, instant), call, host)

    def at(self, instant: float, call: Deliver, host: str = "") -> None:
        self._order += 1
        heapq.heappush(self._heap, (instant, self._order, host, call))

    def reaches(self, source: str, target: str) -> bool:
        """Whether a datagram of now would get there, weather permitting."""
        return (source, target) not in self._cut and target not in self.down

    def late_s(self) -> float:
        """A one-way time of this weather, with what a stream sends again."""
        late = self._delay()
        while self.rng.random() < self.weather.loss:
            late += 0.2
        return late

    # --- what happens to them --------------------------------------------------------------------

    def cut(self, side: Collection[str], other: Collection[str], *, both: bool = True) -> None:
        """Nothing gets from `side` to `other` any more, nor back unless `both` is False."""
        self._cut |= {(a, b) for a in side for b in other}
        if both:
            self._cut |= {(b, a) for a in side for b in other}

    def heal(self) -> None:
        self._cut.clear()

    def pause(self, host: str, seconds: float) -> None:
        self._paused[host] = max(self._paused.get(host, 0.0), self.now + seconds)

    @property
    def pauses_s(self) -> float:
        """Until nobody is paused any more."""
        return max(0.0, *self._paused.values(), self.now) - self.now

    # --- time ------------------------------------------------------------------------------------

    def run(self, seconds: float, until: Callable[[], bool] | None = None) -> bool:
        """So much virtual time, or until the condition holds (asked after every delivery)."""
        end = self.now + seconds
        heap, down, paused = self._heap, self.down, self._paused
        while heap and heap[0][0] <= end:
            self.now, _, host, call = heapq.heappop(heap)
            if host in down:
                continue
            if host in paused and paused[host] > self.now:
                self.at(paused[host], call, host)
                continue
            call()
            if until is not None and until():
                return True
        self.now = end
        return until is not None and until()

    def _loss(self, source: str, target: str) -> float:
        return self.weather.loss + self.loss_of.get(source, 0.0) + self.loss_of.get(target, 0.0)

    def _delay(self, *ends: str) -> float:
        weather = self.weather
        late = weather.delay_s + self.rng.expovariate(1 / weather.jitter_s)
        if self.rng.random() < weather.tail:
            late += self.rng.random() * weather.tail_s
        for end in ends:
            if end in self.delay_of:
                late += self.delay_of[end] * self.rng.uniform(0.8, 1.2)
        return late
