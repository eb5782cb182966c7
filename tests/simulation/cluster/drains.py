"""A person who drains a simulated host from the dashboard, while the world goes on.

It is the product's drain, with its requests to the product's server, in a task of one agent. So it
needs a stateful world, and it is interrupted if that agent ends.
"""

from __future__ import annotations

from contextlib import suppress

import orjson
import trio

from edgek.errors import EdgekError
from edgek.server import app
from edgek.server.http.messages import Peer, Query, Request, Stream
from tests.simulation.cluster import volumes
from tests.simulation.cluster.agent import Agent


class Drain:
    """It begins at once, with the cordon. `states` has those of its `draining.Progress`."""

    def __init__(self, agent: Agent, node: str) -> None:
        self.agent, self.node = agent, node
        self.states: list[str] = []
        self.texts: list[str] = []
        self._has_ended = False
        self._scope = trio.CancelScope()
        agent.world.note(f"{agent.name} $ edgek drain {node}")
        agent.volumes.tasks.start(self._run)

    @property
    def is_running(self) -> bool:
        return not (self._has_ended or self.agent.gone)

    def interrupt(self) -> None:
        if self.is_running:
            with self.agent.volumes.tasks:
                self._scope.cancel()

    async def _run(self) -> None:
        path, query = f"/apis/edgek.dev/v1/drain/nodes/-/{self.node}", "ignoreDaemonsets=true"
        request = Request("POST", path, Query.parse(query), {}, b"", Peer())
        volumes.REQUEST.set("POST drain")
        with self._scope, suppress(EdgekError):
            answer = await app.handle(self.agent.volumes.api, request)
            if isinstance(answer, Stream):
                await answer.produce(self._note)
        self._has_ended = True

    async def _note(self, line: bytes) -> None:
        progress = orjson.loads(line)
        if "state" in progress:
            self.states.append(progress["state"])
            self.texts.append(progress["text"])
            self.agent.world.note(f"{self.agent.name} drain: {progress['text']}")
