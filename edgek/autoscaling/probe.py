"""Reads one sensor once a second. Each sensor has its own task, so a slow one delays no other."""

from __future__ import annotations

import logging
import math
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

import trio

from edgek.autoscaling.demand import Sample
from edgek.autoscaling.policy import SensorSource
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading, SensorError
from edgek.errors import EdgekError

log = logging.getLogger(__name__)

READ_S = 4.0  # the deadline of one read
CLOSE_S = 1.0
_IMPORTS = trio.CapacityLimiter(1)


async def next_second() -> None:
    """All sensors read at the same moment, so they share the nodes' answers and one wake-up."""
    await trio.sleep_until(math.floor(trio.current_time()) + 1)


class Probe:
    def __init__(self, source: SensorSource, environment: Environment) -> None:
        self.sample = Sample(trio.current_time())
        self._source, self._environment = source, environment
        self._readers: list[Reader] = []

    async def run(self, on_sample: Callable[[], None]) -> None:
        try:
            while True:
                self.sample = await self._sample()
                on_sample()
                if self.sample.error:
                    await self._close()
                await next_second()
        finally:
            await self._close()

    async def _sample(self) -> Sample:
        try:
            if self._source.of_pods and not self._environment.pods():
                return Sample(trio.current_time())
            self._readers = self._readers or await self._open()
            with trio.move_on_after(READ_S):
                return self._of([await reader.read() for reader in self._readers])
            error = f"it did not answer within {READ_S:g}s"
        except EdgekError as failure:
            return Sample(trio.current_time(), error=failure.message, facts=failure.facts)
        except Exception as bug:  # A bug in a sensor or its library must not stop the agent.
            error = f"it failed with {type(bug).__name__}; the agent's log has the details"
            if error != self.sample.error:
                log.exception("autoscaler.sensor_bug sensor=%s", self._source.name)
        return Sample(trio.current_time(), error=error)

    def _of(self, readings: list[Reading | None]) -> Sample:
        now, first, rate = trio.current_time(), readings[0], readings[-1]
        if first is None or rate is None:  # The last sample stays until it is stale.
            return Sample(now) if self.sample.error else self.sample
        beside = float(rate.value) if self._source.rate_spec else 0.0
        facts = {"silent": " ".join(first.silent)} if first.silent else {}
        return Sample(now, float(first.value), "", first.partial, first.pods, beside, facts)

    async def _open(self) -> list[Reader]:
        source = self._source
        if not source.module:
            raise SensorError("this agent is too old to read it")
        name = f"edgek.autoscaling.sensors.{source.module}"
        module: Any = sys.modules.get(name)
        if not hasattr(module, "reader"):  # A client library can take a second to load.
            module = await trio.to_thread.run_sync(import_module, name, limiter=_IMPORTS)
        specs = (source.spec, source.rate_spec) if source.rate_spec else (source.spec,)
        return [module.reader(spec, self._environment) for spec in specs]

    async def _close(self) -> None:
        readers, self._readers = self._readers, []
        for reader in readers:
            with trio.move_on_after(CLOSE_S, shield=True):
                try:
                    await reader.aclose()
                except Exception as error:  # The connection is of no further use anyway.
                    log.debug("autoscaler.close sensor=%s error=%r", self._source.name, error)
