"""Serves Gateway API's v1beta1, which has the fields of the stored v1."""

from __future__ import annotations

from typing import Any

import orjson
from attrs import evolve

from edgek.api.kinds.gateway import GROUP, to_v1
from edgek.server.context import Context
from edgek.server.http.messages import JSON, Answer, Request
from edgek.server.http.negotiate import media_type
from edgek.server.rest.answers import VerbOf, converted
from edgek.server.rest.bodies import read_body, read_yaml
from edgek.server.routes import ApiRoute


async def serve(verb_of: VerbOf, context: Context, route: ApiRoute, request: Request) -> Answer:
    is_apply = media_type(request).startswith("application/apply-patch")
    if is_apply or route.verb in ("create", "replace"):
        doc = await (read_yaml(request.body) if is_apply else read_body(request))
        body = orjson.dumps(to_v1(doc) if isinstance(doc, dict) else doc)
        headers = request.headers if is_apply else {**request.headers, "content-type": JSON}
        request = evolve(request, body=body, headers=headers)
    return converted(await verb_of(route, request)(context, route, request), _to_v1beta1)


def _to_v1beta1(doc: dict[str, Any]) -> dict[str, Any]:
    is_stored = doc.get("apiVersion") == f"{GROUP}/v1"
    return {**doc, "apiVersion": f"{GROUP}/v1beta1"} if is_stored else doc
