"""Reads the sum of a gauge, or of a counter's rate, over the target's ready pods."""

from __future__ import annotations

from edgek.api.sensors import MetricSensor
from edgek.autoscaling.sensors import counters
from edgek.autoscaling.sensors.interface import Environment, Reader, Reading
from edgek.autoscaling.sensors.scraping import RateReader, Scraper


def reader(spec: MetricSensor, environment: Environment) -> Reader:
    if spec.gauge:
        return _Gauge(Scraper(spec.gauge, environment, gauge=True))
    assert spec.counter
    scraper = Scraper(spec.counter, environment)
    return RateReader(scraper, counters.total, lambda rates: sum(rates.values()))


class _Gauge:
    def __init__(self, scraper: Scraper) -> None:
        self._scraper = scraper

    async def read(self) -> Reading:
        scrapes = await self._scraper.scrape()
        value = sum(sum(scrape.series.values()) for scrape in scrapes.pods.values())
        return Reading(value, scrapes.partial, len(scrapes.pods))

    async def aclose(self) -> None:
        await self._scraper.aclose()
