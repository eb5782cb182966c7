"""Serves events.k8s.io/v1, which shows the core group's Events under other field names."""

from __future__ import annotations

from typing import Any

import orjson
from attrs import evolve

from edgek.api.presentation import present
from edgek.errors import BadRequest
from edgek.server.context import Context, fetch
from edgek.server.http.messages import JSON, Answer, Query, Request
from edgek.server.http.negotiate import APPLY, media_type
from edgek.server.rest.answers import VerbOf, converted
from edgek.server.rest.bodies import read_body, read_yaml
from edgek.server.rest.patch import patched
from edgek.server.routes import ApiRoute

VERSION = "events.k8s.io/v1"
_TO_CORE = {
    "regarding": "involvedObject",
    "note": "message",
    "reportingController": "reportingComponent",
    "deprecatedSource": "source",
    "deprecatedCount": "count",
    "deprecatedFirstTimestamp": "firstTimestamp",
    "deprecatedLastTimestamp": "lastTimestamp",
}
_FROM_CORE = {core: name for name, core in _TO_CORE.items()}


async def serve(verb_of: VerbOf, context: Context, route: ApiRoute, request: Request) -> Answer:
    if route.verb in ("create", "replace", "patch"):
        route, request = await _as_core(context, route, request)
    pairs = ((k, _selector(v) if k == "fieldSelector" else v) for k, v in request.query.pairs)
    request = evolve(request, query=Query(tuple(pairs)))
    return converted(await verb_of(route, request)(context, route, request), _from_core)


def _selector(text: str) -> str:
    terms = (t.replace("regarding.", "involvedObject.", 1) for t in text.split(","))
    return ",".join(t.replace("reportingController", "reportingComponent", 1) for t in terms)


async def _as_core(context: Context, route: ApiRoute, request: Request) -> tuple[ApiRoute, Request]:
    media = media_type(request)
    if route.verb != "patch":
        doc, media = await read_body(request), JSON
    elif media == APPLY:
        doc = await read_yaml(request.body)
    else:
        doc = await patched(None, _from_core(dict(present(fetch(context, route)))), request)
        route, media = evolve(route, verb="replace"), JSON
    if not isinstance(doc, dict) or doc.get("apiVersion", VERSION) != VERSION:
        raise BadRequest(f"read body: expected an Event of {VERSION}")
    headers = {**request.headers, "content-type": media}
    return route, evolve(request, body=orjson.dumps(_to_core(doc)), headers=headers)


def _to_core(doc: dict[str, Any]) -> dict[str, Any]:
    """The event's time and its series become the timestamps and the count."""
    core = {_TO_CORE.get(key, key): value for key, value in doc.items() if value is not None}
    if at := core.pop("eventTime", None):
        core = {"firstTimestamp": at, "lastTimestamp": at, **core}
    if isinstance(core.get("series"), dict):
        series = core.pop("series")
        core |= {"count": series.get("count"), "lastTimestamp": series.get("lastObservedTime")}
    return {**core, "apiVersion": "v1"}


def _from_core(doc: dict[str, Any]) -> dict[str, Any]:
    if doc.get("kind") != "Event":
        return {**doc, "apiVersion": VERSION} if doc.get("kind") == "EventList" else doc
    event = {_FROM_CORE.get(key, key): value for key, value in doc.items()}
    # It is required, and Go's clients accept it only with microseconds.
    if at := doc.get("firstTimestamp") or doc["metadata"].get("creationTimestamp"):
        event["eventTime"] = at.replace("Z", ".000000Z")
    return {**event, "apiVersion": VERSION}
