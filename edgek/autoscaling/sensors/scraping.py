"""Fetches one metric in Prometheus' text format from all ready pods of the target."""

from __future__ import annotations

import codecs
import math
import re
from collections.abc import Callable, Hashable
from itertools import islice

import trio

from edgek.api.sensors import PodMetric
from edgek.autoscaling.sensors.broker import TIMEOUT_S
from edgek.autoscaling.sensors.counters import Labels, Rates, Scrape, Series, Window
from edgek.autoscaling.sensors.interface import Environment, Reading, SensorError
from edgek.util.classes import Factory, define, frozen
from edgek.util.lazy_import import defer
from edgek.util.net.http_client import Client, HTTPError

defer("prometheus_client")  # Only its parser is used.

from prometheus_client.parser import text_string_to_metric_families

BODY_BYTES_MAX = 2 << 20
SERIES_MAX = 2000  # of the one metric, in one pod
LINE_BYTES_MAX = 2048
SCRAPES_AT_ONCE = 32
_HEADERS = {"Accept": "text/plain; version=0.0.4"}
_ANY_SAMPLE = re.compile(rb"(?m)^[ \t]*(?:#|[A-Za-z_:][\w:]*(?:[ \t]*\{|[ \t]+[-+.\dNI]))|\A\s*\Z")


@frozen
class Scrapes:
    pods: dict[Hashable, Scrape]  # those that answered
    partial: str


class Page:
    """Finds one metric in a pod's answers. Only lines of that metric that changed are parsed."""

    def __init__(self, spec: PodMetric, suffix: str, gauge: bool) -> None:
        self._name = spec.name + suffix
        self._labels = spec.labels
        self._gauge = gauge
        self._lines = re.compile(rb"\n[ \t]*(%b(?![^\s{])[^\n]*)" % self._name.encode())
        self._type = re.compile(rb"(?m)# TYPE %b[ \t]+(\w+)[ \t\r]*$" % spec.name.encode())
        self._parsed: dict[bytes, tuple[Labels, float] | None] = {}

    async def series(self, body: bytes) -> Series | None:
        """Return the series with the wanted labels, or None if there is none. Raises ValueError."""
        body = b"\n" + body.removeprefix(codecs.BOM_UTF8)
        lines = [found[1] for found in islice(self._lines.finditer(body), SERIES_MAX + 1)]
        declared = self._type.search(body)
        if len(lines) > SERIES_MAX:
            raise ValueError(f"{self._name} has more than {SERIES_MAX} series")
        if self._gauge and declared and declared[1] == b"counter":
            raise ValueError(f"{self._name} is a counter; use counter in place of gauge")
        if not lines and not _ANY_SAMPLE.search(body[:4096]):
            raise ValueError("the answer is not in Prometheus' text format; check the path")
        if not lines and declared and declared[1] in self._types():
            return {}  # A metric with labels has no series until it is first used.
        before, self._parsed = self._parsed, {}
        for n, line in enumerate(lines):
            self._parsed[line] = before[line] if line in before else self._parse(line)
            if n % 32 == 31:
                await trio.lowlevel.checkpoint()
        return dict(filter(None, self._parsed.values())) or None

    def _types(self) -> tuple[bytes, ...]:
        if self._name.endswith("_bucket"):
            return (b"histogram",)
        if self._name.endswith("_count"):
            return b"histogram", b"summary", b"counter", b"gauge"
        return b"counter", b"gauge"

    def _parse(self, line: bytes) -> tuple[Labels, float] | None:
        if len(line) > LINE_BYTES_MAX:
            raise ValueError(f"a line of {self._name} is longer than {LINE_BYTES_MAX} bytes")
        try:
            (family,) = text_string_to_metric_families(line.decode(errors="replace"))
            labels, value = family.samples[0].labels, float(family.samples[0].value)
        except ValueError, IndexError, OverflowError:
            raise ValueError(f"a line of {self._name} is not in Prometheus' text format") from None
        if any(labels.get(label.name, "") != label.value for label in self._labels):
            return None
        if not 0 <= value < math.inf:
            raise ValueError(f"{self._name} is {value:g}; expected a number of at least 0")
        return frozenset(labels.items()), value


@define
class Scraper:
    """Keeps a connection to each pod."""

    _spec: PodMetric
    _environment: Environment
    _suffix: str = ""
    _gauge: bool = False
    _pods: dict[tuple[str, str], tuple[Client, Page]] = Factory(dict)  # by name and address

    async def scrape(self) -> Scrapes:
        """Raises SensorError if there are pods and none of them gives the metric."""
        ready = [(p.metadata.name or "", p.status.pod_ip or "") for p in self._environment.pods()]
        for gone in self._pods.keys() - set(ready):
            await self._pods.pop(gone)[0].aclose()
        scrapes: dict[Hashable, Scrape] = {}
        problems = dict.fromkeys(ready, f"no answer within {TIMEOUT_S:g}s")
        absent = []
        limiter = trio.CapacityLimiter(SCRAPES_AT_ONCE)

        async def one(pod: tuple[str, str]) -> None:
            try:
                async with limiter:
                    scrapes[pod] = await self._fetch(pod)
                del problems[pod]
            except (HTTPError, ValueError) as error:
                problems[pod] = str(error)
            except _Absent:
                problems[pod] = self._absence()
                absent.append(pod)

        with trio.move_on_after(TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                for pod in ready:
                    nursery.start_soon(one, pod)
        if scrapes and not self._gauge:  # Such a pod has not counted anything yet.
            for pod in absent:
                scrapes[pod] = Scrape(trio.current_time(), {})
                del problems[pod]
        if not problems:
            return Scrapes(scrapes, "")
        pod = min(problems)
        others = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        problem = f"port {self._spec.port} of pod {pod[0]}{others}: {problems[pod]}"
        if not scrapes:
            raise SensorError(problem).with_facts(pod=pod[0])
        return Scrapes(scrapes, problem)

    async def aclose(self) -> None:
        while self._pods:
            await self._pods.popitem()[1][0].aclose()

    async def _fetch(self, pod: tuple[str, str]) -> Scrape:
        if not pod[1]:
            raise ValueError("it has no address")
        if pod not in self._pods:
            page = Page(self._spec, self._suffix, self._gauge)
            self._pods[pod] = Client(pod[1], self._spec.port), page
        client, page = self._pods[pod]
        path = self._spec.path or "/metrics"
        answer = await client.request(
            "GET", path, headers=_HEADERS, timeout_s=TIMEOUT_S, body_bytes_max=BODY_BYTES_MAX
        )
        at = trio.current_time()
        if answer.status != 200:
            raise ValueError(f"the status of {path.partition('?')[0]} is {answer.status}")
        series = await page.series(answer.body)
        if series is None:
            raise _Absent
        return Scrape(at, series)

    def _absence(self) -> str:
        labels = " with these labels" if self._spec.labels else ""
        return f"it does not export {self._spec.name}{self._suffix}{labels}; check the spelling"


class _Absent(Exception):
    """The pod answered without the metric."""


class RateReader:
    """Reads a value that is computed from the recent rates of the pods' counters."""

    def __init__(
        self, scraper: Scraper, group: Callable[[Series], Rates], value: Callable[[Rates], float]
    ) -> None:
        self._scraper = scraper
        self._group = group
        self._value = value
        self._window = Window(group)

    async def read(self) -> Reading | None:
        scrapes = await self._scraper.scrape()
        if not scrapes.pods:
            self._window = Window(self._group)
            return Reading(0, pods=0)
        rates, complete = self._window.add(scrapes.pods, trio.current_time())
        if rates is None:
            return None
        partial = scrapes.partial or ("" if complete else "a pod's counters have just begun")
        return Reading(self._value(rates), partial, len(scrapes.pods))

    async def aclose(self) -> None:
        await self._scraper.aclose()
