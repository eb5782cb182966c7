"""People edit through the real API handlers of replicating hosts, which take turns.

The stores and their network are those of `replicas.py`. Gossip is a model: a host that cannot be
reached is suspect after SUSPECT_S and dead after DEAD_S.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.store.api import Apply
from edgek.cluster.turns.task import Turns
from edgek.config import Config
from edgek.errors import PeerUnavailable
from edgek.server import app
from edgek.server.context import Context
from edgek.server.http.messages import Query, Request
from edgek.util.tasks import timeslice
from tests.simulation.replication.replicas import NOW, ReplicationWorld, StoreHost
from tests.simulation.storage.tasks import Patched, Tasks

SUSPECT_S, DEAD_S, GOSSIP_S = 2.0, 5.0, 0.25
CONNECT_S = 5.0
RELEASED_LEVEL = 7
MAPS = "/api/v1/namespaces/default/configmaps"
CONFLICTS = "/apis/edgek.dev/v1/conflicts"
MERGE = "application/merge-patch+json"


def config_map(name: str, data: dict[str, str], **meta: Any) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "default", **meta}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


class Pipe(trio.abc.Stream):
    """One end of a TCP connection. Its bytes wait while the hosts are cut off."""

    other: Pipe

    def __init__(self, site: Site, host: Agent) -> None:
        self.site, self.host, self.life = site, host, host.life
        self._inbox, self._arrived = trio.open_memory_channel[bytes](math.inf)
        self._on_the_way: list[bytes] = []

    async def send_all(self, data) -> None:
        await trio.lowlevel.checkpoint()
        self.site.sent.append((self.host.name, self.other.host.name, bytes(data)))
        self._send(bytes(data))

    def _send(self, data: bytes) -> None:
        self._on_the_way.append(data)
        self.site.world.at(self.site.delay_s(), self._deliver)

    def _deliver(self) -> None:
        if self.host.life != self.life:
            return
        if not self.site.reaches(self.host, self.other.host):
            self.site.world.at(0.2, self._deliver)
            return
        data = self._on_the_way.pop(0)
        if self.other.host.life == self.other.life:
            self.other._inbox.send_nowait(data)
        else:  # A host that has restarted resets the connection.
            self._inbox.send_nowait(b"")

    async def receive_some(self, max_bytes=None) -> bytes:
        return await self._arrived.receive()

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def aclose(self) -> None:
        self._send(b"")
        await trio.lowlevel.checkpoint()


class Agent:
    """One host's API, turns and membership."""

    def __init__(self, site: Site, host: StoreHost, level: int) -> None:
        self.site, self.host, self.name, self.level = site, host, host.name, level
        self.view = View(me=self.name)
        self.heard: dict[str, float] = {}
        self.life = 0
        self.is_serving = False
        self._listeners: list[Callable[[View], None]] = []

    def listen(self, listener: Callable[[View], None]) -> None:
        self._listeners.append(listener)

    async def run(self) -> None:
        store, cache = self.host.store, Cache()
        self._listeners = []
        async with trio.open_nursery() as self.nursery:
            await self.nursery.start(cache.run, store)
            chance = self.site.rng.random
            self.turns = Turns(store, self, self._state_of, self._dial, self.nursery, chance)
            self.context = Context(
                Config(node_name=self.name), store, cache, None, dict,
                now=lambda: NOW + self.site.world.now,
                turns=self.turns if self.level > RELEASED_LEVEL else None,
            )  # fmt: skip
            self.is_serving = True

    def gossip(self) -> None:
        now, peers = self.site.world.now, {}
        for other in self.site.agents:
            if self.site.reaches(self, other):
                self.heard[other.name] = now
            quiet_s = now - self.heard.get(other.name, 0.0)
            state = State.ALIVE if quiet_s < SUSPECT_S else State.SUSPECT
            state = state if quiet_s < DEAD_S else State.DEAD
            peers[other.name] = Peer(
                name=other.name, node_id=other.host.id, state=state, level=other.level
            )
        if peers != self.view.peers:
            self.view = View(me=self.name, peers=peers)
            for listener in self._listeners:
                listener(self.view)

    def _state_of(self, name: str) -> HostState:
        return HostState.ALIVE if self.view.peers[name].state is State.ALIVE else HostState.SUSPECT

    async def _dial(self, peer: Peer, _protocol: str) -> Pipe:
        other = self.site.agent(peer.name)
        assert other.level > RELEASED_LEVEL, "an older member was asked"
        with trio.move_on_after(CONNECT_S):
            await trio.sleep(6 * self.site.delay_s())
            while not (self.site.reaches(self, other) and other.is_serving):  # noqa: ASYNC110
                await trio.sleep(1)
            near, far = Pipe(self.site, self), Pipe(self.site, other)
            near.other, far.other = far, near
            other.nursery.start_soon(other.turns.serve, far, self.name)
            return near
        raise PeerUnavailable(f"connect to {peer.name}: no answer")

    async def ask(
        self, method: str, target: str, body: Any = None, media: str = "application/json"
    ) -> tuple[int, Any]:
        path, _, query = target.partition("?")
        data = b"" if body is None else orjson.dumps(body)
        request = Request(method, path, Query.parse(query), {"content-type": media}, data)
        await trio.lowlevel.checkpoint()
        began = self.site.world.now
        reply = await app.handle(self.context, request)
        self.site.slowest_s = max(self.site.slowest_s, self.site.world.now - began)
        assert reply.status < 500, reply.body
        return reply.status, orjson.loads(reply.body)

    async def add_key(self, name: str, key: str) -> int:
        return (await self.ask("PATCH", f"{MAPS}/{name}", {"data": {key: "x"}}, MERGE))[0]

    def data(self, name: str) -> dict[str, str]:
        doc = self.host.store.get(ObjectKey("ConfigMap", "default", name))
        return {} if doc is None else doc.get("data") or {}


class Site:
    """The last `released` hosts run the release, which neither asks nor answers."""

    def __init__(self, seed: int, count: int = 3, *, released: int = 0, delay_s: float = 0.002):
        self.world = ReplicationWorld(seed, [f"n{n}" for n in range(count)], delay_s=delay_s)
        self.rng = self.world.rng
        self.sent: list[tuple[str, str, bytes]] = []  # frames about turns: from, to, bytes
        self.slowest_s = 0.0
        self.agents = [
            Agent(self, host, RELEASED_LEVEL if n >= count - released else levels.LEVEL)
            for n, host in enumerate(self.world.hosts.values())
        ]
        self._alarm_at = math.inf
        unhurried = Patched([(timeslice, "TURN_S", math.inf)])  # It reads the real clock.
        self.tasks = Tasks(lambda: self.world.now, self, self.rng, unhurried)
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}
        self.agents[0].host.commit(Apply(ObjectKey("Namespace", "", "default"), namespace))
        for agent in self.agents:
            self.record_level(agent)
            self.tasks.start(agent.run)
        self._gossip()
        self.run(1)

    def __enter__(self) -> Site:
        return self

    def __exit__(self, *_: object) -> None:
        self.tasks.kill()

    def set(self, time: float) -> None:
        """The alarm of `tasks`."""
        self._alarm_at = time

    def agent(self, name: str) -> Agent:
        return next(agent for agent in self.agents if agent.name == name)

    def record_level(self, agent: Agent) -> None:
        meta = {"name": agent.name, "annotations": {levels.ANNOTATION: str(agent.level)}}
        member = {"metadata": meta, "spec": {"nodeID": agent.host.id}}
        with self.tasks:
            agent.host.commit(Apply(ObjectKey("Member", "", agent.name), member))

    def delay_s(self) -> float:
        return self.world.delay_s * (0.5 + self.rng.random())

    def reaches(self, a: Agent, b: Agent) -> bool:
        return a.host.up and b.host.up and frozenset((a.host.id, b.host.id)) not in self.world.cut

    def _gossip(self) -> None:
        for agent in self.agents:
            if agent.host.up:
                agent.gossip()
        self.world.at(GOSSIP_S, self._gossip)

    def run(self, seconds: float, until: Callable[[], bool] = bool) -> None:
        world, end = self.world, self.world.now + seconds
        while world.now < end and not until():
            due = min(end, self._alarm_at, world.next_s())
            with self.tasks:
                world.run(max(0.0, due - world.now))
                world.now = max(world.now, due)
            self.tasks.run()
            for host in world.hosts.values():
                if host.up:
                    world.drain(host)

    def do(self, *jobs: Callable[[], Awaitable[Any]], seconds: float = 120) -> list[Any]:
        """Run the jobs at once, and return their results."""
        results: dict[int, Any] = {}

        async def note(number: int) -> None:
            results[number] = await jobs[number]()

        for number in range(len(jobs)):
            self.tasks.start(note, number)
        self.run(seconds, until=lambda: len(results) == len(jobs))
        return [results[number] for number in range(len(jobs))]

    def ask(self, agent: Agent, *request: Any) -> tuple[int, Any]:
        return self.do(partial(agent.ask, *request))[0]

    def create(self, *names: str) -> None:
        for name in names:
            assert self.ask(self.agents[0], "POST", MAPS, config_map(name, {}))[0] == 201
        self.run(1)

    def crash(self, agent: Agent) -> None:
        with self.tasks:
            agent.is_serving = False
            agent.life += 1
            agent.nursery.cancel_scope.cancel()
            self.world.crash(agent.host)
        self.tasks.run()

    def restart(self, agent: Agent) -> None:
        self.world.restart(agent.host, agent.host.store.disk)
        self.tasks.start(agent.run)
        self.tasks.run()

    def heal(self) -> None:
        self.world.cut.clear()
        for agent in self.agents:
            if not agent.host.up:
                self.restart(agent)
        self.run(30)
