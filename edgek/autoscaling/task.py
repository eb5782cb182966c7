"""Runs a loop for each autoscaler that this node owns (`controllers/runtime/sharding.py`)."""

from __future__ import annotations

import logging
import math
from collections.abc import Callable
from typing import Any

import trio

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.meta import ObjectKey
from edgek.autoscaling import nodes
from edgek.autoscaling.loop import Loop
from edgek.autoscaling.sensors.interface import Agent
from edgek.cluster.store.api import Store
from edgek.controllers.runtime.events import Recorder
from edgek.server.context import Remote

log = logging.getLogger(__name__)

BUG_RETRY_S = 30.0


class Loops:
    def __init__(
        self, agent: Agent, store: Store, remote: Remote | None, clock: Callable[[], float]
    ) -> None:
        self._agent, self._store, self._remote, self._clock = agent, store, remote, clock
        self._recorder = Recorder(agent.config.node_name)
        self._loops: dict[ObjectKey, Loop] = {}

    def reports(self) -> list[dict[str, Any]]:
        """Return the state of the loops that run on this node."""
        return [loop.report(self._agent.config.node_name) for loop in self._loops.values()]

    async def measure(self, topic: str) -> Any:
        return await nodes.measure(self._agent, topic)

    async def run(self) -> None:
        """A node that owns no autoscaler sleeps until one changes, or the owners do."""
        cache = self._agent.cache
        with cache.changes(AUTOSCALERS) as changes:
            async with trio.open_nursery() as nursery:
                members = nodes.Nodes(self._agent, self._remote, nursery)
                try:
                    while True:
                        found = [a for cls in AUTOSCALERS for a in cache.snapshot.list(cls)]
                        self._follow(found, members, nursery)
                        await members.close_unused()
                        # The owner of one that has a controller depends on that object too.
                        controlled = any(each.metadata.controller_ref() for each in found)
                        looks = self._loops or members.is_connected() or controlled
                        with trio.move_on_at(int(trio.current_time()) + 1 if looks else math.inf):
                            await changes.wait()
                finally:
                    await members.aclose()

    def _follow(self, found: list[Any], members: nodes.Nodes, nursery: trio.Nursery) -> None:
        cache, old, self._loops = self._agent.cache, self._loops, {}
        for autoscaler in found:
            if autoscaler.metadata.deletion_timestamp or not cache.snapshot.owns(autoscaler):
                continue
            loop = old.get(autoscaler.key)
            if loop is not None and loop.autoscaler.metadata.uid != autoscaler.metadata.uid:
                loop = None
            if loop is None or loop.autoscaler.spec != autoscaler.spec:
                loop = Loop(
                    autoscaler, cache, self._store, members, self._recorder, self._clock, loop
                )
                nursery.start_soon(self._run_one, loop)
            loop.autoscaler = autoscaler  # Its annotations may have changed.
            self._loops[autoscaler.key] = loop
        for key, loop in old.items():
            if self._loops.get(key) is not loop:
                loop.scope.cancel()

    async def _run_one(self, loop: Loop) -> None:
        try:
            await loop.run()
        except Exception:  # A bug with one autoscaler must not stop the others.
            log.exception("autoscaler.bug key=%s", loop.autoscaler.key)
            await trio.sleep(BUG_RETRY_S)
            if self._loops.get(loop.autoscaler.key) is loop:
                del self._loops[loop.autoscaler.key]
