"""The core of a controller's loop: maps changes to keys and decides when to retry.

It never waits, commits or reads a clock, so both `task.py` and the simulation can drive it. The
retry policy is:

    success                    Reset the failures. Requeue after `requeue_after_s`, if set.
    Conflict, AlreadyExists,   The snapshot was stale. Retry within milliseconds, with backoff.
      NotFound
    another EdgekError         Back off from 50 ms to one minute.
    any other exception        This is a bug. Log the traceback, report the key as "poison" and
                               back off. Other keys continue.
    a key keeps writing        After a burst, allow a few reconciles per second and report the
                               key as "flapping", so that writers do not wear out an SD card.
    the same write repeats     Another node with a different view of the members undid it. Delay
                               the key longer each time to keep the number of writes small.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from hashlib import blake2b
from typing import Any

from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Create, Write
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import OverLimit
from edgek.controllers.runtime.events import TokenBucket
from edgek.controllers.runtime.sharding import Ownership
from edgek.controllers.runtime.types import Controller, Group, Notice, Result
from edgek.controllers.runtime.workqueue import QUEUE_KEYS_MAX, Queued, WorkQueue
from edgek.errors import AlreadyExists, Conflict, EdgekError, NotFound
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import evolve, frozen

log = logging.getLogger(__name__)

STALE = (Conflict, AlreadyExists, NotFound)
STALE_BASE_S = 0.005
STALE_MAX_S = 1.0
REQUEUE_MIN_S = 0.01  # a controller that asks for less would spin
BUG_BASE_S = 1.0  # Retry slowly: only a change of the input can get past a bug.
BUG_MAX_S = 300.0
POISON_KEYS_MAX = 64  # Only this many are listed by name, but all are counted.
# This limits a key's reconciles that write. A rolling update of a hundred pods fits the burst.
WRITE_BURST = 200
WRITE_REFILL_S = 0.2
# Two owners disagree only while their views of the members differ, for a few seconds at most. A
# legitimate write that repeats within the window is merely delayed by the hold.
REPEAT_WINDOW_S = 1.0
REPEAT_HOLD_S = 0.5
REPEAT_HOLD_MAX_S = 4.0
REPEAT_DIGESTS_MAX = 8  # This many distinct writes are remembered per key.
REPEATS_MAX = 1024  # This many keys' last writes are remembered; the oldest is dropped.
WRITERS_MAX = 1024  # This many keys' write rates are tracked; the oldest is dropped.


@frozen
class LoopStatistics:
    name: str
    queue: Queued
    reconciles: int
    writes: int
    errors: int
    bugs: int
    poison: tuple[tuple[ObjectKey, str], ...]  # keys whose reconcile raised, with the exception
    flapping: tuple[ObjectKey, ...]  # keys held because they write again and again


class Repeats:
    """Detects keys that repeat the same write because another writer undoes it."""

    def __init__(self) -> None:
        # key -> digest of a write -> (end of its repeat window, the last hold in seconds)
        self._last: dict[ObjectKey, dict[bytes, tuple[float, float]]] = {}

    def note(self, key: ObjectKey, writes: Sequence[Write], now: float) -> float:
        """Record the writes and return the seconds to delay the key, which is usually 0."""
        last = {d: seen for d, seen in self._last.pop(key, {}).items() if now < seen[0]}
        digest = _digest(writes)
        hold_s = 0.0
        if digest in last:
            hold_s = next_backoff_s(last.pop(digest)[1], REPEAT_HOLD_S, REPEAT_HOLD_MAX_S)
        last[digest] = (now + hold_s + REPEAT_WINDOW_S, hold_s)
        while len(last) > REPEAT_DIGESTS_MAX:
            del last[next(iter(last))]
        self._last[key] = last
        if len(self._last) > REPEATS_MAX:
            del self._last[next(iter(self._last))]
        return hold_s


def _digest(writes: Sequence[Write]) -> bytes:
    """Hash the results of the writes, ignoring the versions that they were based on."""
    made = [(type(w).__name__, str(w.key), _content(w)) for w in writes]
    return blake2b(repr(made).encode(), digest_size=8).digest()


def _content(write: Write) -> Any:
    doc = getattr(write, "doc", None)
    if doc is None:
        return getattr(write, "status", None)
    meta = {k: v for k, v in doc["metadata"].items() if k not in ("resourceVersion", "generation")}
    return {**doc, "metadata": meta}


class Loop:
    def __init__(
        self, controller: Controller, snapshot: Snapshot, *, keys_max: int = QUEUE_KEYS_MAX
    ) -> None:
        self.controller = controller
        self.snapshot = snapshot
        self.ownership: Ownership | None = None  # None: this node owns everything
        self.queue: WorkQueue[ObjectKey | Group] = WorkQueue(keys_max=keys_max)
        self._kinds = {cls.KIND: keys_of for cls, keys_of in controller.watches.items()}
        self._sweep: list[Object] = []  # the objects that `sync` has yet to queue, in reverse
        self._writers: dict[ObjectKey, TokenBucket] = {}
        self._poison: dict[ObjectKey, str] = {}
        self._flapping: dict[ObjectKey, None] = {}
        self._repeats = Repeats()
        self._reconciles = self._writes = self._errors = self._bugs = 0

    def watches(self, kind: str) -> bool:
        return kind in self._kinds

    def observe(self, obj: Object, prev: Object | None, now: float) -> bool:
        """Queue a change's keys and return whether there were any. `obj` may be deleted."""
        ignores = self.controller.ignores
        if obj.KIND not in self._kinds or (ignores and ignores(obj, prev)):
            return False
        keys = self._keys(obj, prev)
        for key in keys:
            self.queue.add(key, now)
        return bool(keys)

    def sync(self, now: float) -> None:
        """Queue the keys of all objects while there is room. `take` queues the rest later."""
        listed = [obj for cls in self.controller.watches for obj in self.snapshot.list(cls)]
        self._sweep = listed[::-1]
        self._feed(now)

    def _feed(self, now: float) -> None:
        while self._sweep and self.queue.has_room:
            self.observe(self._sweep.pop(), None, now)

    def is_paused(self) -> bool:
        """Return whether the keys must stay queued, because the snapshot shows history."""
        behind = self.snapshot.presence.behind
        return behind is Behind.JOINING if self.controller.reports_host else behind is not None

    def take(self, now: float) -> ObjectKey | None:
        """Return the next key to reconcile. The caller must always call `finish` for it."""
        if self._sweep:
            self._feed(now)
        elif self.queue.take_overflow():
            self.sync(now)
        while (key := self.queue.take(now)) is not None and not isinstance(key, ObjectKey):
            self._add_members(key, now)
            self.queue.done(key, now)
        return key

    def has_keys(self, now: float) -> bool:
        """Return whether `take` has a key, or will have one without another change."""
        return bool(self._sweep) or self.queue.next_due(now) is not None

    def _add_members(self, group: Group, now: float) -> None:
        try:
            for key in filter(self.is_owned, group(self.snapshot)):
                self.queue.add(key, now)
        except Exception:  # A bug in one controller's mapping must not affect the others.
            self._bugs += 1
            log.exception("controller.map_bug controller=%s", self.controller.name)

    def is_owned(self, key: ObjectKey) -> bool:
        """Return False if another node owns the key, or none does while membership settles.

        The key's failures then end, because this node will not try it again.
        """
        ownership = None if self.controller.local else self.ownership
        if ownership is None or ownership.owns_key(key, self.snapshot):
            return True
        self.queue.forget(key)
        self._poison.pop(key, None)
        return False

    def reconcile(self, key: ObjectKey, wall: float, now: float) -> Result | None:
        """Run the controller and pass the objects that it creates through the admission chain.

        If either raises, nothing is written: this schedules a retry and returns None. If a quota or
        LimitRange refuses an object, the result is only an Event and a retry.
        """
        self._reconciles += 1
        try:
            if among := self.controller.reconcile_among:
                result = among(self.snapshot, key, wall, self.queue.ready)
            else:
                result = self.controller.reconcile(self.snapshot, key, wall)
            self.queue.discard(result.also_done)
            if any(isinstance(write, Create) for write in result.writes):
                admitted = chain.controller_writes(result.writes, self.snapshot)
                result = evolve(result, writes=tuple(admitted))
            return result
        except OverLimit as error:
            about = self.snapshot.find(key)
            notices = (Notice(about, "Warning", "FailedCreate", error.message),) if about else ()
            return Result(notices=notices, requeue_after_s=chain.ROOM_RETRY_S)
        except EdgekError as error:
            self.failed(key, error, now)
        except Exception as bug:  # A bug with one key must not stop the others.
            self._record_bug(key, bug, now)
        return None

    def succeeded(self, key: ObjectKey, result: Result, now: float, *, wrote: int = 0) -> None:
        """Record a committed result. `wrote` is the number of writes that changed something."""
        self.queue.forget(key)
        self._poison.pop(key, None)
        self._writes += wrote
        if wrote:
            self._throttle(key, now)
            if self.ownership is not None:
                hold_s = self._repeats.note(key, result.writes, now)
                if hold_s:
                    self.queue.hold(key, now + hold_s)
        elif key in self._flapping:
            del self._flapping[key]
        if result.requeue_after_s is not None:
            self.queue.add_after(key, max(result.requeue_after_s, REQUEUE_MIN_S), now)

    def failed(self, key: ObjectKey, error: EdgekError, now: float) -> None:
        """Schedule a retry after the reconcile, admission or the commit raised an error."""
        name = self.controller.name
        if isinstance(error, STALE):
            delay = self.queue.fail(key, now, base_s=STALE_BASE_S, max_s=STALE_MAX_S)
            log.debug("reconcile.stale controller=%s key=%s error=%s", name, key, error)
        else:
            self._errors += 1
            delay = self.queue.fail(key, now)
            log.warning(
                "reconcile.failed controller=%s key=%s retry_s=%.2f error=%s",
                name,
                key,
                delay,
                error,
            )

    def finish(self, key: ObjectKey, now: float) -> None:
        self.queue.done(key, now)

    def statistics(self) -> LoopStatistics:
        return LoopStatistics(
            name=self.controller.name,
            queue=self.queue.statistics(),
            reconciles=self._reconciles,
            writes=self._writes,
            errors=self._errors,
            bugs=self._bugs,
            poison=tuple(self._poison.items()),
            flapping=tuple(self._flapping),
        )

    def _keys(self, obj: Object, prev: Object | None) -> dict[ObjectKey | Group, None]:
        """List the keys in order, without duplicates."""
        keys_of = self._kinds[obj.KIND]
        keys: dict[ObjectKey | Group, None] = {}
        try:
            keys = dict.fromkeys(keys_of(obj, self.snapshot))
            if prev is not None:
                for key in keys_of(prev, self.snapshot):
                    keys[key] = None
        except Exception:  # A bug in one controller's mapping must not affect the others.
            self._bugs += 1
            log.exception("controller.map_bug controller=%s key=%s", self.controller.name, obj.key)
        return keys

    def _record_bug(self, key: ObjectKey, bug: Exception, now: float) -> None:
        self._bugs += 1
        if key in self._poison or len(self._poison) < POISON_KEYS_MAX:
            self._poison[key] = f"{type(bug).__name__}: {bug}"
        delay = self.queue.fail(key, now, base_s=BUG_BASE_S, max_s=BUG_MAX_S)
        log.error(
            "reconcile.bug controller=%s key=%s retry_s=%.1f",
            self.controller.name,
            key,
            delay,
            exc_info=bug,
        )

    def _throttle(self, key: ObjectKey, now: float) -> None:
        bucket = self._writers.pop(key, None) or TokenBucket(WRITE_BURST, WRITE_REFILL_S, now)
        self._writers[key] = bucket
        if len(self._writers) > WRITERS_MAX:
            del self._writers[next(iter(self._writers))]
        wait_s = bucket.charge(now)
        if wait_s:
            self.queue.hold(key, now + wait_s)
            if key not in self._flapping and len(self._flapping) < POISON_KEYS_MAX:
                self._flapping[key] = None
                log.warning("reconcile.flapping controller=%s key=%s", self.controller.name, key)
