"""A simulated agent's storage and API: the product's own tasks, wired as the daemon wires them.

`storage/` has what is modelled beneath them: the disk, the workers that copy, and the connections.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import trio

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.grant import Grant
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write, Written
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError, PeerUnavailable
from edgek.server import app
from edgek.server import context as server
from edgek.server.http.connection import Connection, ConnectionLimits, Counters
from edgek.server.http.messages import Answer, Peer, Request
from edgek.storage import obstacles
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle
from edgek.storage.task import Storage
from edgek.storage.volumes.volumes import NodeVolumes
from tests.simulation.cluster import released
from tests.simulation.cluster.leases import LEASE_S
from tests.simulation.storage.data import REQUEST, Mount
from tests.simulation.storage.streams import End
from tests.simulation.storage.tasks import Tasks
from tests.simulation.storage.workers import Workers

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent, Alarm

CONNECT_S = 5.0
SEIZE_AGAIN_S = 2.0
LAST_PASS_S = 30.0


class Store:
    """The agent's store, for its tasks. A commit waits for the disk, and the ledger sees it."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent

    def __getattr__(self, name: str) -> Any:
        return getattr(self._agent.store, name)

    async def commit(self, writes: Sequence[Write]) -> list[Written]:
        agent, synced = self._agent, trio.Event()

        def done() -> None:
            with agent.volumes.tasks:
                synced.set()

        await trio.lowlevel.checkpoint()
        if agent.disk.is_slow:
            agent.disk.later(done)
            with trio.CancelScope(shield=True):
                await synced.wait()
        if agent.gone:
            await trio.sleep_forever()
        return agent.commit(*writes, who="person" if REQUEST.get() else "storage")


class FolderGrants:
    """The grants with replicas that a machine has when its agent starts. The storage is not
    told of others, because only `granted_replicas.py` models views."""

    def __init__(self, grants: Sequence[Grant]) -> None:
        self.all = tuple(grant for grant in grants if "replicas" in grant.options)

    def of(self, type_: str) -> tuple[Grant, ...]:
        return tuple(grant for grant in self.all if grant.type == type_)

    def listen(self, changed: Callable[[], None]) -> None:
        pass


class Volumes:
    """It is also the `LocalPods` and the `Leases` of its storage."""

    def __init__(self, agent: Agent, alarm: Callable[[Callable[[], None]], Alarm]) -> None:
        self.agent, self._drive = agent, agent.machine.drive
        rng, store = Random(agent.world.rng.random()), Store(agent)
        self.tasks = Tasks(lambda: agent.now, alarm(lambda: self.tasks.run()), rng, self._drive)
        self.adopted = trio.Event()
        self.adopted.set()
        self.closing = False  # The host is shutting down, so no pod starts.
        self._seized: dict[str, list[str]] = {}
        self._listeners = list[Callable[[], None]]()
        self.storage = Storage(Context(
            config=agent.config, store=store, cache=agent.cache, health=agent.board,
            emit=self._emit, pods=self, connect=partial(self._connect, Volumes._serve_copy),
            root=self._drive, helper=Workers(self._drive), leases=self,
            copy_images=self._copy_images, grants=FolderGrants(agent.machine.grants),
        ))  # fmt: skip
        self.api = server.Context(
            agent.config, store, agent.cache, None, dict, now=agent.wall,
            remote=partial(self._connect, Volumes._serve_member), volumes=self._node_volumes,
            replicas=lambda: self.storage.replicas.built,
        )  # fmt: skip
        agent.cache.observe(self._observe)
        for volume in agent.snapshot.list(PersistentVolume):
            self._observe(volume, None)
        self.tasks.start(self.storage.run)

    def follow(self) -> None:
        """Record the agent's feature level, as `peers/levels.py` does."""
        agent = self.agent
        member = agent.snapshot.get(Member, "", agent.name)
        # Only in a world with a queue does a host run the scheduler of its release.
        level = released.level(agent.machine) if agent.world.queue else levels.LEVEL
        if member is not None and levels.advertised(member.metadata.annotations) != level:
            marked = with_annotations(member, {levels.ANNOTATION: str(level)})
            with suppress(EdgekError):
                agent.commit(*edit(member, marked, expected=True), who="levels")

    def _observe(self, obj: Object, _: Object | None) -> None:
        if isinstance(obj, PersistentVolume):
            self.agent.world.data.seen(self.agent, obj)

    def _emit(self, subject: Object, type_: str, reason: str, message: str) -> None:
        self.agent.world.note(f"{self.agent.name} {reason} {subject.key}: {message}")

    async def _node_volumes(self) -> NodeVolumes:
        return self.storage.volumes.get()

    def shut_down(self, then: Callable[[], None]) -> None:
        """As the daemon does when its host shuts down."""
        agent, self.closing = self.agent, True

        async def last_pass() -> None:
            if (replicas := self.storage.replicas.built) is not None:
                await replicas.shut_down(LAST_PASS_S)
            agent.world.net.after(0.1, lambda: agent.gone or then())

        agent.pods.close()
        self.tasks.start(last_pass)

    # --- pods ------------------------------------------------------------------------------------

    def obstacle(self, pod: Pod) -> Obstacle:
        if self.closing:
            return Obstacle(message="the host is shutting down")
        boxes = self.agent.machine.containers.values()
        others = (box.pod for box in boxes if box.uid != pod.metadata.uid)
        with self.tasks:  # It may begin a snapshot or a restore.
            return self.storage.obstacle(pod, [o for o in others if obstacles.may_conflict(pod, o)])

    def prepare(self, pod: Pod, then: Callable[[tuple[Mount, ...] | None], None]) -> None:
        """Call `then` with the pod's mounts, or with None if a volume cannot be used."""
        agent = self.agent

        async def unprotected() -> Any:
            return SimpleNamespace(check=bool)

        async def prepare() -> None:
            try:
                sources = await self.storage.sources(pod, unprotected, first=True)
            except EdgekError:  # A pod's worker tries again too.
                agent.world.net.after(0.0, lambda: agent.gone or then(None), agent.place)
                return
            paths = {
                pod.claim_name(entry): getattr(sources[entry.name], "path", None)
                for entry in pod.spec.volumes
            }
            agent.world.net.after(0.0, lambda: agent.gone or finish(paths), agent.place)

        def finish(paths: dict[str, Any]) -> None:
            agent.pump()
            mounts = []
            for name, claim in claims.claims_of(pod, agent.snapshot).items():
                volume = claim and claims.volume_of(claim, agent.snapshot)
                if volume is None or volume.spec.host_path.path != str(paths[name]):
                    return then(None)
                mounts.append(
                    Mount(claim.key, claim.metadata.uid, volume.key.name, str(paths[name]))
                )
            return then(tuple(mounts))

        self.tasks.start(prepare)

    def wake(self) -> None:
        self.agent.wake()

    async def _copy_images(self, namespace: str) -> None:
        boxes = (box for m in self.agent.world.staying for box in m.containers.values())
        runs = any(box.key.namespace == namespace and box.mounts for box in boxes)
        copied = self.agent.machine.images_of
        copied[namespace] = runs or copied.get(namespace, False)

    def check_folders(self) -> None:
        pass  # Its containers have no mount tables.

    def retry_claims(self) -> None:
        pass

    async def check_mounts(self) -> None:
        pass

    def is_using(self, claim: ObjectKey) -> bool:
        boxes = self.agent.machine.containers.values()
        return any(mount.claim == claim for box in boxes for mount in box.mounts)

    def active_in(self, namespace: str) -> list[Pod]:
        boxes = self.agent.machine.containers.values()
        return [box.pod for box in boxes if box.key.namespace == namespace]

    def containers_in(self, namespace: str) -> dict[str, int]:
        return {}

    def to_freeze(self, claim: ObjectKey, volume: str) -> tuple[dict[str, int], list[int]]:
        return {}, []  # A worker reads a volume in one instant.

    # --- leases ----------------------------------------------------------------------------------

    def outlook(self) -> float | None:
        agent = self.agent
        return LEASE_S + 1.0 if 2 * len(agent.view.live) > len(agent.world.staying) else None

    def seize(self, owner: str, identities: Collection[str]) -> float:
        leases, uid = self.agent.world.leases, f"{self.agent.name} {owner}"
        for identity in self._seized.pop(owner, ()):
            leases.release(identity, uid)
        self._seized[owner] = sorted(identities)
        held = [leases.grant(self.agent.place, each, uid) for each in self._seized[owner]]
        return 0.0 if all(held) else SEIZE_AGAIN_S

    def listen(self, changed: Callable[[], None]) -> None:
        self._listeners.append(changed)

    def view_changed(self) -> None:
        with self.tasks:
            for changed in self._listeners:
                changed()

    # --- connections -----------------------------------------------------------------------------

    async def _connect(self, serve: Callable[..., Any], node: str) -> End:
        agent, net = self.agent, self.agent.world.net
        if node in agent.view.live:
            await trio.sleep(3 * net.late_s())
            other = agent.world.machines[node].agent
            if (
                other
                and net.reaches(agent.place, other.place)
                and net.reaches(other.place, agent.place)
            ):
                end = End(agent).joined(End(other))
                start = partial(
                    other.volumes.tasks.start, serve, other.volumes, end.other, agent.name
                )
                net.after(0.0, lambda: other.gone or start(), other.place)
                return end
            await trio.sleep(CONNECT_S)
        raise PeerUnavailable(f"node {node} is unreachable")

    async def _serve_copy(self, stream: End, node: str) -> None:
        async with stream:
            await self.storage.volumes.get().copies.serve(stream, node)

    async def _serve_member(self, stream: End, node: str) -> None:
        await self.serve_api(stream, Peer(node=node))

    async def serve_api(self, stream: End, peer: Peer) -> None:
        async def handle(request: Request) -> Answer:
            REQUEST.set(f"{request.method} {request.path.rpartition('/')[2]}")
            return await app.handle(self.api, request)

        await Connection(stream, handle, ConnectionLimits(), Counters(), peer=peer).serve()
