"""Asks the nodes for what only they can measure, at most once a second for each topic."""

from __future__ import annotations

import logging
from importlib import import_module
from typing import Any

import orjson
import trio
from attrs import define, field

from edgek.api.core import Node
from edgek.autoscaling.sensors.interface import Agent
from edgek.errors import EdgekError, NotFound
from edgek.server.context import Remote
from edgek.server.streams.forward import KeptConnection

log = logging.getLogger(__name__)

TOPICS = ("connections", "ingress", "resources")  # the sensor modules that have `measure`
PATH = "/apis/edgek.dev/v1/autoscaling/measurements"
ANSWER_S = 2.0
ANSWER_BYTES_MAX = 4 << 20
SHARE_S = 0.2  # An answer that came late is still shared for this long.
UNUSED_S = 10.0  # A topic's connections are closed when nobody has asked for this long.


@define
class _Round:
    second: int
    done: trio.Event = field(factory=trio.Event)
    done_at: float = 0.0
    answers: dict[str, Any] = field(factory=dict)
    silent: tuple[str, ...] = ()


class Nodes:
    def __init__(self, agent: Agent, remote: Remote | None, nursery: trio.Nursery) -> None:
        self._agent, self._remote, self._nursery = agent, remote, nursery
        self._rounds: dict[str, _Round] = {}
        self._connections: dict[tuple[str, str], KeptConnection] = {}  # by topic and node

    async def ask(self, topic: str) -> tuple[dict[str, Any], tuple[str, ...]]:
        """The round has its own task, so that cancelling one reader does not affect the others."""
        now, last = trio.current_time(), self._rounds.get(topic)
        if last is None or (
            last.done.is_set() and last.second != int(now) and now - last.done_at > SHARE_S
        ):
            last = self._rounds[topic] = _Round(int(now))
            self._nursery.start_soon(self._collect, topic, last)
        await last.done.wait()
        return last.answers, last.silent

    def is_connected(self) -> bool:
        return bool(self._connections)

    async def close_unused(self) -> None:
        for topic, node in list(self._connections):
            last = self._rounds[topic]
            asked = node in last.answers or node in last.silent
            if last.done.is_set() and (not asked or trio.current_time() - last.done_at > UNUSED_S):
                await self._connections.pop((topic, node)).aclose()

    async def aclose(self) -> None:
        for connection in list(self._connections.values()):
            await connection.aclose()

    async def _collect(self, topic: str, round_: _Round) -> None:
        names = [node.metadata.name for node in self._agent.cache.snapshot.list(Node)]
        names = sorted({self._agent.config.node_name, *names})
        if topic == "resources":  # Only the nodes of the watched pods have anything to tell.
            from edgek.autoscaling.sensors.resources import watched_pods

            hosts = {pod.spec.node_name for pod in watched_pods(self._agent.cache.snapshot)}
            names = [name for name in names if name in hosts]
        with trio.move_on_after(ANSWER_S):
            async with trio.open_nursery() as nursery:
                for name in names:
                    if name not in self._agent.cache.presence.away:
                        nursery.start_soon(self._ask_one, topic, name, round_.answers)
        round_.silent = tuple(name for name in names if name not in round_.answers)
        round_.done_at = trio.current_time()
        round_.done.set()

    async def _ask_one(self, topic: str, node: str, answers: dict[str, Any]) -> None:
        try:
            if node == self._agent.config.node_name:
                answers[node] = await measure(self._agent, topic)
            elif self._remote is not None:
                new = KeptConnection(self._remote, node)
                connection = self._connections.setdefault((topic, node), new)
                body = await connection.get(f"{PATH}/{topic}", ANSWER_BYTES_MAX)
                answers[node] = orjson.loads(body)
        except (EdgekError, OSError, orjson.JSONDecodeError) as error:
            log.debug("autoscaler.unanswered node=%s topic=%s error=%s", node, topic, error)
        except Exception:  # A bug in a sensor must not stop the agent.
            log.exception("autoscaler.measure_bug node=%s topic=%s", node, topic)


async def measure(agent: Agent, topic: str) -> Any:
    """Return this node's measurement. Raises NotFound for an unknown topic."""
    if topic not in TOPICS:
        raise NotFound("find measurement: no such topic")
    return await import_module(f"edgek.autoscaling.sensors.{topic}").measure(agent)
