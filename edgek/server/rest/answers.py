"""Rewrites the objects in a handler's answer: presents them, or converts their API version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import orjson
from attrs import evolve

from edgek.server.context import Context
from edgek.server.http.messages import JSON, Answer, Reply, Request, Send, Stream
from edgek.server.rest.rollouts import answered
from edgek.server.routes import ApiRoute

VerbOf = Callable[[ApiRoute, Request], Callable[[Context, ApiRoute, Request], Awaitable[Answer]]]
Convert = Callable[[dict[str, Any]], dict[str, Any]]


def presented(answer: Answer) -> Answer:
    """For the answer to a write. Reads present their objects before they encode them."""
    if not isinstance(answer, Reply) or answer.content_type != JSON:
        return answer
    doc = orjson.loads(answer.body)
    shown = {**doc, "items": list(map(answered, doc["items"]))} if "items" in doc else answered(doc)
    return answer if shown is doc else evolve(answer, body=orjson.dumps(shown))


def converted(answer: Answer, convert: Convert) -> Answer:
    """Applies `convert` to an object, to a list and its items, or to the objects of a watch."""

    def whole(doc: dict[str, Any]) -> dict[str, Any]:
        if "object" in doc:
            return {**doc, "object": convert(doc["object"])}
        return convert(
            {**doc, "items": list(map(convert, doc["items"]))} if "items" in doc else doc
        )

    if isinstance(answer, Reply) and answer.content_type.startswith(JSON):
        return evolve(answer, body=orjson.dumps(whole(orjson.loads(answer.body))))
    if not isinstance(answer, Stream) or not answer.content_type.startswith(JSON):
        return answer

    async def produce(send: Send) -> None:
        async def send_converted(data: bytes) -> None:
            events = (whole(orjson.loads(line)) for line in data.splitlines())
            await send(b"".join(orjson.dumps(event) + b"\n" for event in events))

        await answer.produce(send_converted)

    return evolve(answer, produce=produce)
