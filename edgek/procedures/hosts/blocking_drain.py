"""Lets a command run the steps of `controllers/nodes/draining.py` without an event loop."""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Coroutine
from typing import Any

from edgek.api.document import Doc
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.watching import Deadline, across_restart, until
from edgek.controllers.nodes import draining


class Api:
    """A `draining.Api` whose methods block. They outlast a restart of the agent, because every
    request of a drain is safe to repeat."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def ask(
        self, method: str, path: str, body: object = None, tolerated: Collection[str] = ()
    ) -> Doc:
        data = None if body is None else json.dumps(body).encode()
        try:
            return across_restart(lambda: self._client.request(method, path, data).json())
        except Failure as failure:
            if failure.reason not in tolerated:
                raise
            status = {"kind": "Status", "metadata": {}, "details": {"facts": failure.facts}}
            return {**status, "reason": failure.reason, "message": failure.message}

    async def until(
        self, kind: str, meta: Doc, test: Callable[[Doc | None], bool], seconds: float
    ) -> bool:
        deadline = Deadline(max(seconds, 0.001))  # 0 would mean never.
        where = kinds.find(kind), meta["namespace"], meta["name"]
        return across_restart(lambda: until(self._client, *where, test, deadline), deadline)


def run[T](step: Coroutine[Any, Any, T]) -> T:
    """Raises Failure where the step raises Stopped."""
    try:
        step.send(None)
    except StopIteration as done:
        result: T = done.value
        return result
    except draining.Stopped as stopped:
        raise Failure(stopped.message, stopped.hint, reason=stopped.reason) from None
    raise AssertionError("only the Api could have suspended it")
