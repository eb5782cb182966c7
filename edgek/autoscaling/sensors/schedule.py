"""Reads a number of replicas from the clock."""

from __future__ import annotations

import math

from edgek.api import schedule
from edgek.api.sensors import ScheduleSensor
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading, SensorError

LOOK_BACK_S = 9 * 366 * 86400  # February 29 can be eight years ago.


def reader(spec: ScheduleSensor, environment: Environment) -> Reader:
    return _Schedule(spec, environment)


class _Schedule(Reader):
    def __init__(self, spec: ScheduleSensor, environment: Environment) -> None:
        self._spec = spec
        self._environment = environment
        self._active = False
        self._since = self._until = math.inf  # `_active` holds between these times.

    async def read(self) -> Reading:
        now = self._environment.now()
        if not self._since <= now < self._until:
            self._evaluate(now)
        return Reading(self._spec.replicas if self._active else 0)

    def _evaluate(self, now: float) -> None:
        try:
            zone = schedule.time_zone(self._spec.time_zone)
        except ValueError:
            name = self._spec.time_zone
            raise SensorError(f"this host does not know time zone {name}; update tzdata") from None
        start, end = schedule.parse(self._spec.start, zone), schedule.parse(self._spec.end, zone)
        started = start.latest(now - LOOK_BACK_S, now)
        self._active = started is not None and end.next(started) > now
        self._since, self._until = now, min(start.next(now), end.next(now))
