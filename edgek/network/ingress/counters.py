"""Makes HAProxy count the requests and response times of an Ingress, and reads the counts. Pure.

Only Ingresses that an Autoscaler's sensor names are counted. The counts are entries of one stick
table, so the agent does no work for a request. They start from zero at each reload.

    shop/web/requests    requests that arrived
    shop/web/250         responses whose headers took more than 200 and at most 250 ms

Source: HAProxy 2.6 configuration manual, §4.2 (track-sc0, stick-table) and §8.4 (timers).
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.api.ingress import Ingress
from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.ingress.text import Put

TABLE = "counters"
REQUESTS = "requests"
# The buckets' upper bounds. Above 10 ms, each is at most a third larger than the one before.
BOUNDS_MS = (
    1,
    2,
    3,
    5,
    7,
    *(n * 10**e for e in range(4) for n in (10, 12, 15, 20, 25, 30, 40, 50, 60, 80)),
)
WAITED_MS = 900  # A connection that took this long had to repeat its SYN.
# A key holds a namespace (63), a name (253) and a bucket. Entries are allocated on use.
SECTION = f"backend {TABLE}\n  stick-table type string len 328 size 64k store http_req_cnt\n"
_ENTRY = re.compile(r"key=(\S+)/(\w+) .*http_req_cnt=(\d+)")


def measured(snapshot: Snapshot) -> frozenset[ObjectKey]:
    """Return the Ingresses that a sensor names."""
    return frozenset(
        ObjectKey(Ingress.KIND, scaler.key.namespace, source.ingress)
        for scaler in snapshot.list(Autoscaler)
        for sensor in scaler.spec.sensors
        for source in (sensor.request_rate, sensor.response_latency)
        if source is not None and source.ingress
    )


def backend_rules(ingress: ObjectKey, put: Put, *, sleeps: bool) -> Iterator[str]:
    """If the Service `sleeps`, the response to a request that waited for it is not counted. Such
    requests all reach the first pod at once, and their times say nothing about the load."""
    name = f"{ingress.namespace}/{ingress.name}"
    lows = (0, *(bound + 1 for bound in BOUNDS_MS))
    ranges = "".join(f"{a}:{b} {name}/{b}\n" for a, b in zip(lows, BOUNDS_MS, strict=False))
    yield f"http-request track-sc0 str({name}/{REQUESTS}) table {TABLE}"
    for variable, timer in (("queue", "Tw"), ("connect", "Tc"), ("response", "Tr")):
        yield f"http-response set-var-fmt(txn.{variable}_ms) %{timer}"
    waited = "var(txn.queue_ms),add(txn.connect_ms)"
    bucket = f"map_int({put('exact', ranges)},{name}/{BOUNDS_MS[-1]})"
    unless = f" unless {{ {waited} ge {WAITED_MS} }}" if sleeps else ""
    yield f"http-response track-sc1 {waited},add(txn.response_ms),{bucket} table {TABLE}{unless}"


def parse(text: str) -> dict[str, dict[str, int]]:
    """Read the output of `show table` as "namespace/name" -> REQUESTS or a bound -> count."""
    counts: dict[str, dict[str, int]] = {}
    for ingress, bucket, count in _ENTRY.findall(text):
        counts.setdefault(ingress, {})[bucket] = int(count)
    return counts
