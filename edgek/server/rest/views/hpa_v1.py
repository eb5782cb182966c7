"""Serves autoscaling/v1 by converting requests to the stored v2, and answers back.

v1 can only show the cpu utilization. A write through it keeps the other metrics and the behavior.
"""

from __future__ import annotations

from typing import Any

import orjson
from attrs import evolve

from edgek.api.kinds.horizontalpodautoscaler import V1, V1_TARGET, HorizontalPodAutoscaler, from_v1
from edgek.errors import BadRequest
from edgek.server.context import Context, fetch, key_of, kind_of
from edgek.server.http.messages import JSON, Answer, Request
from edgek.server.http.negotiate import media_type
from edgek.server.rest.answers import VerbOf, converted
from edgek.server.rest.bodies import read_body, read_yaml
from edgek.server.rest.patch import patched
from edgek.server.routes import ApiRoute, MethodNotAllowed


async def serve(verb_of: VerbOf, context: Context, route: ApiRoute, request: Request) -> Answer:
    if route.verb in ("create", "replace", "patch"):
        route, request = await _as_v2(context, route, request)
    return converted(await verb_of(route, request)(context, route, request), _to_v1)


async def _as_v2(context: Context, route: ApiRoute, request: Request) -> tuple[ApiRoute, Request]:
    if route.subresource:
        raise MethodNotAllowed("write status: use autoscaling/v2")
    media = media_type(request)
    if route.verb != "patch":
        doc, media = await read_body(request), JSON
    elif media.startswith("application/apply-patch"):
        doc = await read_yaml(request.body)
    else:
        doc = await patched(kind_of(route), _to_v1(dict(fetch(context, route))), request)
        route, media = evolve(route, verb="replace"), JSON
    if not isinstance(doc, dict) or not isinstance(doc.get("spec"), dict):
        raise BadRequest("read body: expected a HorizontalPodAutoscaler with a spec")
    doc = from_v1({"apiVersion": V1, **doc})
    if route.name and (old := context.store.get(key_of(route))):
        kept = [m for m in old["spec"].get("metrics", ()) if _cpu([m], "target") is None]
        doc["spec"]["metrics"] = [*doc["spec"].get("metrics", ()), *kept]
        if "behavior" in old["spec"]:
            doc["spec"]["behavior"] = old["spec"]["behavior"]
    headers = {**request.headers, "content-type": media}
    return route, evolve(request, body=orjson.dumps(doc), headers=headers)


def _to_v1(doc: dict[str, Any]) -> dict[str, Any]:
    """Convert an object or the head of a list. Anything else, such as a Table, stays."""
    if doc.get("apiVersion") != HorizontalPodAutoscaler.API_VERSION:
        return doc
    if "items" in doc:
        return {**doc, "apiVersion": V1}
    spec, status = dict(doc.get("spec", {})), dict(doc.get("status", {}))
    spec.pop("behavior", None)
    status.pop("conditions", None)
    status.setdefault("currentReplicas", 0)
    if (target := _cpu(spec.pop("metrics", ()), "target")) is not None:
        spec[V1_TARGET] = target
    if (current := _cpu(status.pop("currentMetrics", ()), "current")) is not None:
        status["currentCPUUtilizationPercentage"] = current
    return {**doc, "apiVersion": V1, "spec": spec, "status": status}


def _cpu(metrics: Any, part: str) -> int | None:
    resources = (metric.get("resource", {}) for metric in metrics)
    found = (r[part].get("averageUtilization") for r in resources if r.get("name") == "cpu")
    return next((percent for percent in found if percent is not None), None)
