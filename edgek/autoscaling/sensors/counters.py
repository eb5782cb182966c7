"""Turns the pods' counters into recent rates, and a histogram's buckets into a quantile. Pure."""

from __future__ import annotations

import math
from collections import defaultdict, deque
from collections.abc import Callable, Hashable, Mapping

from edgek.util.classes import frozen

WINDOW_S = 10.0

Labels = frozenset[tuple[str, str]]
Series = Mapping[Labels, float]
Rates = Mapping[float, float]  # increases per second, by the upper bound of a bucket


@frozen
class Scrape:
    at: float
    series: Series


class Window:
    """The mean rates of all pods together over the last `WINDOW_S` seconds.

    The pods are added up for each interval before the intervals are averaged. Otherwise the load
    that moves from an old pod to a new one would count twice.
    """

    def __init__(self, group: Callable[[Series], Rates]) -> None:
        """`group` adds up the rates of one pod's series."""
        self._group = group
        self._last: Mapping[Hashable, Scrape] = {}
        self._last_at = 0.0
        self._intervals: deque[tuple[float, float, Rates]] = deque()  # start, end, rates

    def add(self, scrapes: Mapping[Hashable, Scrape], now: float) -> tuple[Rates | None, bool]:
        """Return the rates, if there are any yet, and whether they cover all these pods."""
        each = [_rates(self._last.get(pod), scrape) for pod, scrape in scrapes.items()]
        current: defaultdict[float, float] = defaultdict(float)
        for rates in each:
            for bound, rate in self._group(rates or {}).items():
                current[bound] += rate
        if None not in each and now > self._last_at:
            self._intervals.append((self._last_at, now, current))
        self._last, self._last_at = scrapes, now
        while self._intervals and self._intervals[0][1] <= now - WINDOW_S:
            self._intervals.popleft()
        if not self._intervals:
            return (current if any(rates is not None for rates in each) else None), False
        seconds = sum(end - start for start, end, _ in self._intervals)
        mean: defaultdict[float, float] = defaultdict(float)
        for start, end, sums in self._intervals:
            for bound, rate in sums.items():
                mean[bound] += rate * (end - start) / seconds
        return mean, True


def _rates(before: Scrape | None, after: Scrape) -> Series | None:
    """Return None for a new pod or after a reset. The first value of a series is only its base."""
    if before is None or after.at <= before.at:
        return None
    rates = {
        labels: (value - before.series[labels]) / (after.at - before.at)
        for labels, value in after.series.items()
        if labels in before.series
    }
    return None if any(rate < 0 for rate in rates.values()) else rates


def total(series: Series) -> Rates:
    """Treat a plain counter as a histogram with one bucket."""
    return {math.inf: sum(series.values())}


def buckets(series: Series) -> Rates:
    """Return each bucket without the lower ones, so that pods with other bounds can be added."""
    cumulative: dict[float, float] = {}
    for labels, rate in series.items():
        bound = upper_bound(labels)
        cumulative[bound] = cumulative.get(bound, 0) + rate
    result, below = {}, 0.0
    for bound, rate in sorted(cumulative.items()):
        result[bound] = max(rate - below, 0)  # A scrape may see some buckets before an update.
        below += result[bound]
    return result


def upper_bound(labels: Labels) -> float:
    """Return NaN if the label "le" is missing or not a number."""
    try:
        return float(dict(labels)["le"])
    except KeyError, ValueError:
        return math.nan


def quantile(share: float, rates: Rates) -> float:
    """Interpolate within a bucket, like Prometheus' histogram_quantile. Without requests, 0."""
    rank, lower = share * sum(rates.values()), 0.0
    if not rank:
        return 0.0
    for bound, rate in sorted(rates.items()):
        if bound == math.inf:
            break
        if rank <= rate:
            return max(lower + (bound - lower) * rank / rate, 0)
        rank, lower = rank - rate, max(bound, 0)
    return lower
