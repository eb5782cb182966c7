"""Reads the request rate or the latency from a histogram of seconds that the pods export."""

from __future__ import annotations

import math

from edgek.api.sensors import RequestRateSensor, ResponseLatencySensor
from edgek.autoscaling.sensors import counters
from edgek.autoscaling.sensors.interface import Environment, Reader, SensorError
from edgek.autoscaling.sensors.scraping import RateReader, Scraper

DEFAULT_QUANTILE = 0.9


def reader(spec: RequestRateSensor | ResponseLatencySensor, environment: Environment) -> Reader:
    assert spec.histogram
    if isinstance(spec, RequestRateSensor):
        scraper = Scraper(spec.histogram, environment, "_count")
        return RateReader(scraper, counters.total, lambda rates: sum(rates.values()))
    name, below = spec.histogram.name, spec.below
    share = float(spec.quantile.value) if spec.quantile else DEFAULT_QUANTILE

    def latency(rates: counters.Rates) -> float:
        if any(map(math.isnan, rates)):
            raise SensorError(f"a series of {name}_bucket has no number in its label le")
        if rates and not any(below.seconds < bound < math.inf for bound in rates):
            raise SensorError(
                f"histogram {name} has no bucket above {below}, so it cannot show slower "
                "responses; add a bucket or lower the target"
            )
        return counters.quantile(share, rates)

    return RateReader(Scraper(spec.histogram, environment, "_bucket"), counters.buckets, latency)
