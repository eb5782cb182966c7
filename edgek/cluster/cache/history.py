"""What this node remembers of recent transitions, and which of them are oscillations.

`edgek.status.settledness` records the transitions, and the verdicts read them through the snapshot.
Nothing here is stored or replicated. Every node sees every change, so all reach the same findings.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Steps, remedy_of, steps_of
from edgek.util.classes import define, field, frozen

CYCLES = 3  # This many cycles within a series' window are an oscillation.
# An oscillation is over after twice its longest recent pause, but not sooner than this, and not
# later than its window.
QUIET_MIN_S = 60.0
OBJECTS_MAX = 1024  # Beyond this number, the object that changed longest ago is forgotten.
SERIES_MAX = 16  # for one object
WRITERS_MAX = 4  # for one series


@frozen
class Finding:
    """An oscillation with its evidence. Times are seconds since the epoch."""

    type: str  # ReadinessFlapping, CrashLoop, FieldFight, PodChurn, NodeFlapping, ...
    what: str  # "readiness was lost", which the count follows in a sentence
    count: int
    since: float
    until: float  # when it is over, unless it happens again
    quiet_s: float
    steps: Steps = field(alias="remedy", converter=steps_of)
    writers: tuple[str, ...] = ()

    @property
    def remedy(self) -> str:
        return remedy_of(self.steps)


@define
class Series:
    """The recent cycles of one thing, such as a pod's readiness or one field."""

    type: str
    window_s: float
    what: str = ""
    remedy: str | Steps = ""
    times: tuple[float, ...] = ()  # of the last CYCLES cycles
    count: int = 0
    since: float = 0.0
    oscillates: bool = False
    writers: tuple[str, ...] = ()
    notes: Any = None  # what the recorder needs to recognise the next cycle

    def add(self, at: float) -> None:
        """Record one cycle."""
        if self.times and abs(at - self.times[-1]) > self.window_s:
            self.reset()
        at = max((at, *self.times))
        continues = self.finding(at) is not None
        self.times = (*self.times[1 - CYCLES :], at)
        if continues:
            self.count += 1
        else:
            self.times = tuple(t for t in self.times if at - t <= self.window_s)
            self.count, self.since = len(self.times), self.times[0]
            self.oscillates = self.count == CYCLES

    def reset(self) -> None:
        self.times, self.oscillates, self.writers = (), False, ()

    def blame(self, writer: str) -> None:
        if writer and writer not in self.writers:
            self.writers = (*self.writers[1 - WRITERS_MAX :], writer)

    def finding(self, now: float) -> Finding | None:
        if not self.oscillates:
            return None
        pause_s = max(b - a for a, b in zip(self.times, self.times[1:], strict=False))
        quiet_s = min(max(2 * pause_s, QUIET_MIN_S), self.window_s)
        last = self.times[-1]
        if abs(now - last) >= quiet_s:  # The clock may have been set back.
            return None
        return Finding(
            self.type,
            self.what,
            self.count,
            self.since,
            last + quiet_s,
            quiet_s,
            self.remedy,
            self.writers,
        )


@define
class Memory:
    """What is remembered of one object."""

    series: dict[str, Series] = field(factory=dict)  # by topic
    dismissed_at: float = 0.0  # when somebody said that its fault is fixed
    # A workload's pods that were replaced before any became ready: when the first was created, and
    # when the last one ended.
    never_ready: tuple[float, float] | None = None


class History:
    def __init__(self) -> None:
        self._objects: dict[ObjectKey, Memory] = {}  # the least recently changed comes first

    def copy(self) -> History:
        """Return one for reading, which later transitions leave alone."""
        other = History()
        for key, memory in self._objects.items():
            series = {topic: copy.copy(each) for topic, each in memory.series.items()}
            other._objects[key] = Memory(series, memory.dismissed_at, memory.never_ready)
        return other

    def of(self, key: ObjectKey) -> Memory:
        """Return the object's memory for reading. It is empty if nothing is remembered."""
        return self._objects.get(key, _NOTHING)

    def findings(self, key: ObjectKey, now: float) -> Iterator[Finding]:
        for series in self.of(key).series.values():
            if (finding := series.finding(now)) is not None:
                yield finding

    def edit(self, key: ObjectKey) -> Memory:
        """Return the object's memory for writing."""
        memory = self._objects[key] = self._objects.pop(key, Memory())
        if len(self._objects) > OBJECTS_MAX:
            # A bulk change must not displace an oscillation.
            calm = (k for k, m in self._objects.items() if k != key and not _oscillated(m))
            del self._objects[next(calm, next(iter(self._objects)))]
        return memory

    def series(self, key: ObjectKey, topic: str, type_: str, window_s: float) -> Series:
        """Return a series for writing, which is created if it is missing."""
        kept = self.edit(key).series
        series = kept[topic] = kept.pop(topic, Series(type_, window_s))
        if len(kept) > SERIES_MAX:
            del kept[next(iter(kept))]
        return series

    def forget(self, key: ObjectKey, topic: str | None = None) -> None:
        """Forget one series, or everything about the object."""
        kept = self.of(key).series
        for name in [name for name in kept if topic in (None, name)]:
            kept.pop(name).reset()  # An autoscaler and its target share a series.
        if topic is None:
            self._objects.pop(key, None)

    def __len__(self) -> int:
        return len(self._objects)


def _oscillated(memory: Memory) -> bool:
    return any(series.oscillates for series in memory.series.values())


_NOTHING = Memory()
