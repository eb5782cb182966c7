"""A deduplicating queue of keys to reconcile, modelled on client-go's workqueue.

A key is never processed twice concurrently. The queue reads no clock: callers pass `now` in
monotonic seconds, so setting the wall clock back delays nothing. A key is in one of three states:

    add ──▶ ready ──take──▶ in flight ──done──▶ gone
             ▲                  │ add while in flight marks it dirty: done makes it ready again
             └── waiting ◀──────┘ add_after, fail: a heap by due time; the earlier time wins

`hold` prevents a key from being taken before a given time, which throttles a key that keeps
writing.

The queue holds at most `keys_max` keys. If a key does not fit, `overflowed` becomes true, and the
caller must add all keys again once `take_overflow` reports that there is room.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Container, Hashable
from itertools import takewhile

from edgek.util.backoff import backoff_s
from edgek.util.classes import frozen

# A key takes a few hundred bytes. This is twice the largest measured load (30,000 Services).
QUEUE_KEYS_MAX = 65_536
# A first failure is usually a race that settles in milliseconds; a lasting one must not spin.
BACKOFF_BASE_S = 0.05
BACKOFF_MAX_S = 60.0


@frozen
class Queued:
    """The number of keys in each state of one queue."""

    ready: int
    waiting: int
    in_flight: int
    failing: int
    overflowed: bool


class WorkQueue[K: Hashable]:
    def __init__(self, *, keys_max: int = QUEUE_KEYS_MAX) -> None:
        self._keys_max = keys_max
        self._ready: deque[K] = deque()
        self._queued: set[K] = set()  # members of _ready
        self._heap: list[tuple[float, int, K]] = []  # due, sequence, key; may hold stale entries
        self._due: dict[K, float] = {}  # the one valid due time of a waiting key
        self._in_flight: set[K] = set()
        self._dirty: set[K] = set()  # added again while in flight
        self._failures: dict[K, int] = {}
        self._held: dict[K, float] = {}  # not to be taken before; the oldest hold is first
        self._sequence = 0
        self._overflowed = False

    def add(self, key: K, now: float) -> None:
        """Make the key ready now. This has no effect if it is already ready or dirty."""
        until = self._held.get(key, now)
        if key in self._in_flight:
            self._dirty.add(key)
        elif until > now:
            self.add_after(key, until - now, now)
        elif key not in self._queued and self._room(key):
            self._due.pop(key, None)
            self._queued.add(key)
            self._ready.append(key)

    def add_after(self, key: K, delay_s: float, now: float) -> None:
        """Make the key ready in `delay_s`, unless it is already due earlier."""
        if delay_s <= 0:
            self.add(key, now)
            return
        due = now + delay_s
        if key in self._queued or self._due.get(key, due + 1) <= due or not self._room(key):
            return
        self._due[key] = due
        self._sequence += 1
        heapq.heappush(self._heap, (due, self._sequence, key))

    def take(self, now: float) -> K | None:
        """The next key, now in flight until `done`; None if none is due."""
        self._promote(now)
        if not self._ready:
            return None
        key = self._ready.popleft()
        self._queued.discard(key)
        self._in_flight.add(key)
        return key

    def done(self, key: K, now: float) -> None:
        """Record that the reconcile of `key` has ended, successfully or not."""
        self._in_flight.discard(key)
        self._drop_ended_holds(now)
        if key in self._dirty:
            self._dirty.discard(key)
            self.add(key, now)

    @property
    def ready(self) -> Container[object]:
        return self._queued

    def discard(self, keys: frozenset[K]) -> None:
        """Drop those of the keys that are ready."""
        if not self._queued.isdisjoint(keys):
            self._queued -= keys
            self._ready = deque(key for key in self._ready if key in self._queued)

    def hold(self, key: K, until: float) -> None:
        """Do not give `key` out before `until`."""
        self._held.pop(key, None)
        self._held[key] = until

    def fail(
        self, key: K, now: float, *, base_s: float = BACKOFF_BASE_S, max_s: float = BACKOFF_MAX_S
    ) -> float:
        """Count a failure and schedule a retry; returns the delay in seconds."""
        failures = self._failures.get(key, 0)
        self._failures[key] = failures + 1
        delay = backoff_s(failures + 1, base_s, max_s)
        self._dirty.discard(key)  # The retry sees any change, and this avoids a busy loop.
        self.add_after(key, delay, now)
        return delay

    def forget(self, key: K) -> None:
        """Reset the key's backoff after a success."""
        self._failures.pop(key, None)

    def next_due(self, now: float) -> float | None:
        """When `take` will next have a key (`now`, if it has one already); None if never."""
        self._promote(now)
        if self._ready:
            return now
        self._drop_stale()
        return self._heap[0][0] if self._heap else None

    def is_due(self, now: float) -> bool:
        """Return cheaply whether a key may be due. `take` can still return None."""
        return bool(self._ready) or (bool(self._heap) and self._heap[0][0] <= now)

    def take_overflow(self) -> bool:
        """Return True once after an overflow, when the queue is half empty again."""
        if not self._overflowed or self._size() * 2 > self._keys_max:
            return False
        self._overflowed = False
        return True

    @property
    def has_room(self) -> bool:
        return self._size() < self._keys_max

    def statistics(self) -> Queued:
        return Queued(
            ready=len(self._ready),
            waiting=len(self._due),
            in_flight=len(self._in_flight),
            failing=len(self._failures),
            overflowed=self._overflowed,
        )

    def _drop_ended_holds(self, now: float) -> None:
        """Forget them here, because the key of a deleted object is never added again."""
        for key in list(takewhile(lambda key: self._held[key] <= now, self._held)):
            del self._held[key]

    def _promote(self, now: float) -> None:
        while self._heap and self._heap[0][0] <= now:
            due, _, key = heapq.heappop(self._heap)
            if self._due.get(key) == due:
                del self._due[key]
                self.add(key, now)

    def _drop_stale(self) -> None:
        while self._heap and self._due.get(self._heap[0][2]) != self._heap[0][0]:
            heapq.heappop(self._heap)

    def _room(self, key: K) -> bool:
        if key in self._due or self._size() < self._keys_max:
            return True
        self._overflowed = True
        return False

    def _size(self) -> int:
        return len(self._queued) + len(self._due)
