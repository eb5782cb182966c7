"""Delays the pods of replicated claims until this node knows that no replica was promoted.

That is needed after the agent has started, and after a stop (`controllers/storage/stops.py`).
Gossip is not enough: this node must have read the writes of the members that it reaches, and they
must know that the stop has ended. Running containers are left alone, except by `stop`. Nobody waits
for a host that has been declared off.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

import trio
from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import claims, hosts
from edgek.controllers.claims import replicas
from edgek.controllers.storage import stops
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle

log = logging.getLogger(__name__)

POLL_S = 0.2  # Nothing signals that a peer's writes have been read completely.


class BootGate:
    def __init__(self, context: Context, changed: Callable[[], None], *, at_start: bool) -> None:
        self._context, self._changed = context, changed
        existing = context.snapshot.list(VolumeReplica) if at_start else ()
        # For each claim that waits, the peers that have been heard.
        self.waiting = {
            k: set[str]() for k in map(replicas.claim_key, existing) if self._holders(k)
        }
        self.stopped: dict[ObjectKey, str] = {}  # why a claim's containers must not run
        self._closed = trio.Event()

    def obstacle(self, pod: Pod, obstacle: Obstacle) -> Obstacle:
        """Return `obstacle`, extended by any claim of the pod that is stopped or waits for
        peers."""
        for name in pod.claim_names():
            key = ObjectKey(PersistentVolumeClaim.KIND, pod.key.namespace, name)
            if reason := self.stopped.get(key):
                return evolve(obstacle, message=reason, stop=reason, is_urgent=True)
            if key in self.waiting:
                obstacle = evolve(obstacle, unheard=self._why_waiting(key))
            elif self._has_stop(key):
                unheard = f"this node has yet to record that it uses the claim {name} again"
                obstacle = evolve(obstacle, unheard=unheard)
        return obstacle

    def _why_waiting(self, claim: ObjectKey) -> str:
        """Say whom the claim's pods wait for, and how to go on without that node."""
        holders = sorted(self._holders(claim))
        why = (
            f"the replica of the claim {claim.name} may have been promoted while this node was "
            f"not using it; waiting to hear from {', '.join(holders)} or a majority"
        )
        presence = self._context.snapshot.presence
        away = [name for name in holders if name in presence.away or presence.unheard]
        if away:
            return f"{why}. If {away[0]} is switched off, run `edgek node failover {away[0]}`"
        resume = f"edgek volume resume {claim.namespace}/{claim.name}"
        return f"{why}. If it was not, run `{resume}` on this node"

    def stop(self, claim: ObjectKey, reason: str) -> None:
        """Stop the claim's containers and passes. An empty reason ends that."""
        self.stopped.pop(claim, None)
        if reason:
            self.stopped[claim] = reason
        self._changed()

    def close(self, claim: ObjectKey) -> None:
        """Keep the claim's pods from starting until enough peers have confirmed again."""
        self.waiting[claim] = set()
        self._closed.set()

    def open(self, claim: ObjectKey) -> None:
        """Let the claim's pods start."""
        self.waiting.pop(claim, None)
        log.info("replicas.heard claim=%s/%s", claim.namespace, claim.name)
        self._changed()

    async def run(self) -> None:
        """Listen for peers whenever a claim waits, until cancelled."""
        while True:
            await self._listen()
            self._closed = trio.Event()
            await self._closed.wait()

    async def _listen(self) -> None:
        """Open each claim's gate once enough peers have confirmed. Return when none waits."""
        context = self._context
        snapshot = context.snapshot
        me = context.config.node_name
        with context.cache.changes((Node, VolumeReplica, PersistentVolume)) as changes:
            while self.waiting:
                for key, heard in sorted(self.waiting.items()):
                    if self._has_stop(key):
                        continue
                    subject = self._volume(key) or snapshot.get(Node, "", me)
                    copies = snapshot.copies(subject) if subject is not None else replicas.NOBODY
                    heard.update(copies.confirmed)
                    await context.cache.wait_revision(context.store.revision())
                    enough = replicas.has_heard_enough(self._holders(key), heard, copies, snapshot)
                    if enough and self.waiting.get(key) is heard:
                        self.open(key)
                alone = set(snapshot.presence.away) >= hosts.members(snapshot) - {me}
                if alone or all(map(self._has_stop, self.waiting)):
                    await changes.wait()
                else:
                    await trio.sleep(POLL_S)

    def _volume(self, key: ObjectKey) -> PersistentVolume | None:
        """Return the claim's volume on this node."""
        snapshot = self._context.snapshot
        me = self._context.config.node_name
        claim = snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
        volumes = claims.volumes_of(claim, snapshot) if claim is not None else ()
        return next((volume for volume in volumes if volume.node() == me), None)

    def _has_stop(self, claim: ObjectKey) -> bool:
        """Return whether the claim's volume records that this node has stopped using it."""
        volume = self._volume(claim)
        return volume is not None and stops.of(volume) is not None

    def _holders(self, claim: ObjectKey) -> frozenset[str]:
        """Return the other nodes that may have a replica of the claim, and are not off."""
        snapshot = self._context.snapshot
        holders = replicas.holders(claim, snapshot, self._context.config.node_name)
        return holders - snapshot.presence.off
