"""Prints the report of an autoscaler's loop (`autoscaling/report.py`) for `edgek why`."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence

from edgek.cluster.store.api import Document
from edgek.status.printers.ages import age, human

BARS = "▁▂▃▄▅▆▇█"


def lines(report: Document, now: float) -> Iterator[str]:
    for sensor in report["sensors"]:
        asks = "" if sensor["asks"] is None else f", so it asks for {sensor['asks']}"
        partial = f" (partial: {sensor['partial']})" if sensor["partial"] else ""
        yield f"{sensor['name']}: {sensor['explanation']}{asks}{partial}"
    if report["desiredReplicas"] is not None:
        verb = "would set" if report["dryRun"] or report.get("paused") else "wants"
        reason = f": {report['reason']}" if report["reason"] else ""
        has = f"it has {report['replicas']}, {report['readyReplicas']} ready"
        yield f"{verb} {report['desiredReplicas']} ({has}){reason}"
    if action := report["lastAction"]:
        yield f"last action, {age(action['time'], now)} ago: {action['message']}"
    if series := report["series"]:
        span = human(len(series) * report["stepSeconds"])
        yield f"the last {span}, as read by node {report['node']}:"
        yield f"  {plot(series)}  replicas, up to {max(series)}"
        for sensor in report["sensors"]:
            if sensor["highest"] is not None:
                yield f"  {plot(sensor['series'])}  {sensor['name']}, up to {sensor['highest']}"


def plot(series: Sequence[float | None]) -> str:
    """Return one bar for each value. Only 0 gets the lowest bar, and no reading gets a blank."""
    top = max((value for value in series if value), default=1)
    steps = len(BARS) - 1
    return "".join(" " if v is None else BARS[math.ceil(v / top * steps)] for v in series)
