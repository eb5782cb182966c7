"""Serves what the autoscalers' loops hold in memory, under /apis/edgek.dev/v1/autoscaling.

loops[?kind=&namespace=&name=]   the reports of the loops on all nodes
loops?watch=true                 the same with their oscillations, as a line for each change
measurements/TOPIC               this node's measurement, for members only

A watch sends at most one line a second. Each of an item's `oscillations` has the keys `evidence`
and `remedy`.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.findings import evidence, findings_of
from edgek.errors import EdgekError, Forbidden, UnknownRoute
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Call, Query, Reply, Request, Send, Stream
from edgek.server.rest.events.cluster_events import others
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.printers import autoscalers

LOOPS = "/apis/edgek.dev/v1/autoscaling/loops"
ANSWER_S = 2.0
WATCH_S = 1.0  # The loops read their sensors this often.
ANSWER_BYTES_MAX = 16 << 20


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    match route.rest:
        case ("loops",):
            key = ObjectKey(*(request.query.get(part) for part in ObjectKey._fields))
            if request.query.flag("watch"):
                return Stream(partial(_watch, context, request, key))
            return Reply.json({"items": await reports(context, request, key)})
        case ("measurements", topic) if context.autoscaling is not None:
            if not request.peer.node:
                raise Forbidden("read measurement: only members of the cluster may ask for it")
            return Reply.json(await (await context.autoscaling()).measure(topic))
        case _:
            raise UnknownRoute()


async def _watch(context: Context, request: Request, wanted: ObjectKey, send: Send) -> None:
    sent = b""
    while True:
        items = [
            {**report, "oscillations": _oscillations(context, report)}
            for report in await reports(context, request, wanted)
        ]
        if (line := orjson.dumps({"items": items}) + b"\n") != sent:
            await send(sent := line)
        await trio.sleep(WATCH_S)


def _oscillations(context: Context, report: Document) -> list[Document]:
    snapshot = context.cache.snapshot
    scaler = snapshot.find(ObjectKey(report["kind"], report["namespace"], report["name"]))
    found = findings_of(scaler, snapshot, context.now()) if scaler is not None else ()
    return [{"evidence": evidence(finding), "remedy": finding.remedy} for finding in found]


async def reports(context: Context, request: Request, wanted: ObjectKey) -> list[Document]:
    """Return the reports of the autoscalers that match the key's non-empty parts.

    The other members are asked until every report is there. One whose owner is silent is left out.
    """
    keys = (a.key for cls in AUTOSCALERS for a in context.cache.snapshot.list(cls))
    keys = (key for key in keys if context.may("get", key))
    missing = {k for k in keys if all(w in ("", part) for w, part in zip(wanted, k, strict=True))}
    found: dict[ObjectKey, Document] = {}
    onward = Call("GET", LOOPS, Query(tuple(zip(ObjectKey._fields, wanted, strict=True))))

    def take(items: Iterable[Document]) -> None:
        for item in items:
            if (key := ObjectKey(item["kind"], item["namespace"], item["name"])) in missing:
                missing.remove(key)
                found[key] = item
        if not missing:
            scope.cancel()

    async def ask(node: str) -> None:
        with suppress(EdgekError):
            body = await forward.fetch(context, onward, node, ANSWER_BYTES_MAX)
            take(orjson.loads(body)["items"])

    with trio.move_on_after(ANSWER_S) as scope:
        if missing and context.autoscaling is not None:
            take((await context.autoscaling()).reports())
        async with trio.open_nursery() as nursery:
            for node in others(context, request) if missing else ():
                nursery.start_soon(ask, node)
    return [found[key] for key in sorted(found)]


async def with_current_metrics(
    context: Context, request: Request, wanted: ObjectKey, docs: list[Document]
) -> list[Document]:
    """Add status.currentMetrics, which is never stored, to HorizontalPodAutoscalers."""
    found = {(r["namespace"], r["name"]): r for r in await reports(context, request, wanted)}
    shown: list[Document] = []
    for doc in docs:
        report = found.get((doc["metadata"]["namespace"], doc["metadata"]["name"]), {})
        sensors = report.get("sensors", ())
        metrics = [_metric(sensor) for sensor in sensors if sensor["value"] is not None]
        status = {**doc.get("status", {}), "currentMetrics": metrics}
        shown.append({**doc, "status": status} if metrics else doc)
    return shown


def _metric(sensor: Document) -> Document:
    mean = sensor["value"] / max(sensor["pods"], 1)
    current = {"averageValue": f"{mean * 1000:.0f}m" if sensor["name"] == "cpu" else f"{mean:.0f}"}
    if sensor["utilization"] is not None:
        current["averageUtilization"] = sensor["utilization"]
    return {"type": "Resource", "resource": {"name": sensor["name"], "current": current}}


async def add_to_why(
    context: Context, request: Request, key: ObjectKey, answer: dict[str, Any]
) -> None:
    found = await reports(context, request, key)
    answer["loop"] = found[0] if found else None
    absent = ["no readings: the node that runs its loop did not answer, or has not started it yet"]
    answer["lines"] += autoscalers.lines(found[0], context.now()) if found else absent
