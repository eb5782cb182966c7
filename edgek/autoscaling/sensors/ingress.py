"""Reads an Ingress's request rate or latency from the counters of every node's HAProxy.

Latency leaves out requests that waited for a sleeping Service, and the proxy's own 502, 503 and 504
answers. While no request is answered, there is no reading.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Mapping

import trio

from edgek.api.ingress import Ingress
from edgek.api.sensors import RequestRateSensor, ResponseLatencySensor
from edgek.autoscaling.sensors.counters import quantile
from edgek.autoscaling.sensors.interface import Agent, Environment, Reader, Reading, SensorError
from edgek.network.ingress.counters import BOUNDS_MS, REQUESTS, TABLE, parse
from edgek.network.ingress.proxy import Proxy
from edgek.network.ingress.task import directory
from edgek.network.routes.ingress import is_ours

RATE_WINDOW_S = 10.0
LATENCY_WINDOW_S = 5.0  # Shorter, so that slow responses stop counting soon after a scale-up.
DEFAULT_QUANTILE = 0.9

Counts = Mapping[str, int]  # REQUESTS or a bucket's bound -> count


def reader(spec: RequestRateSensor | ResponseLatencySensor, environment: Environment) -> Reader:
    return _Reader(spec, environment)


async def measure(agent: Agent) -> Mapping[str, Counts]:
    """Return this node's counts by "namespace/name". Raises Unavailable."""
    return parse(await Proxy(directory(agent.config), spawn=False).table(TABLE))


class _Reader(Reader):
    def __init__(
        self, spec: RequestRateSensor | ResponseLatencySensor, environment: Environment
    ) -> None:
        self._spec = spec
        self._environment = environment
        self._window_s = RATE_WINDOW_S if isinstance(spec, RequestRateSensor) else LATENCY_WINDOW_S
        self._last: dict[str, Counts] = {}  # by node
        self._increases: deque[tuple[float, Counter[str]]] = deque()  # The first marks the start.

    async def read(self) -> Reading | None:
        namespace, name = self._environment.namespace, self._spec.ingress or ""
        ingress = self._environment.snapshot.get(Ingress, namespace, name)
        if ingress is None:
            raise SensorError(f"there is no Ingress {name}")
        if not is_ours(ingress, self._environment.snapshot):
            raise SensorError(f"edgek does not serve Ingress {name}; check its ingressClassName")
        answers, silent = await self._environment.ask_nodes("ingress")
        now = trio.current_time()
        self._add({node: a.get(f"{namespace}/{name}", {}) for node, a in answers.items()}, now)
        (start, _), *increases = self._increases
        if now <= start:
            return None
        value = self._value(sum((counts for _, counts in increases), Counter()), now - start)
        partial = f"no answer from {', '.join(silent)}" if silent else ""
        return None if value is None else Reading(value, partial, silent=tuple(silent))

    def _add(self, by_node: dict[str, Counts], now: float) -> None:
        """A node's first answer, also after a silence, is only the base for its next one."""
        total: Counter[str] = Counter()
        for node in by_node.keys() & self._last.keys():
            before, counts = self._last[node], by_node[node]
            reloaded = any(counts.get(bucket, 0) < count for bucket, count in before.items())
            total += Counter(counts) - Counter({} if reloaded else before)
        self._last = by_node
        self._increases.append((now, total))
        while len(self._increases) > 2 and self._increases[1][0] <= now - self._window_s:
            self._increases.popleft()

    def _value(self, counts: Counter[str], seconds: float) -> float | None:
        if isinstance(self._spec, RequestRateSensor):
            return counts[REQUESTS] / seconds
        buckets = {bound / 1000: float(counts[str(bound)]) for bound in BOUNDS_MS}
        if counts[REQUESTS] and not any(buckets.values()):
            return None  # Requests without responses are no reason to scale down.
        share = self._spec.quantile
        return quantile(float(share.value) if share else DEFAULT_QUANTILE, buckets)
