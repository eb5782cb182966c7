"""Holds back the pods of replicated claims until this node can rule out a promotion.

That is needed after the agent has started, and after a stop (`controllers/storage/stops.py`).
Gossip is not enough: this node must have read the writes of the members that it hears, and they
must know that the stop has ended. Running containers are left alone, except by `stop`.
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
from edgek.cache import claims
from edgek.controllers.storage import replicas, stops
from edgek.storage.context import Context
from edgek.storage.obstacles import Obstacle

log = logging.getLogger(__name__)

POLL_S = 0.2  # Nothing signals that a peer's writes have been read completely.


class BootGate:
    def __init__(self, context: Context, changed: Callable[[], None], *, at_start: bool) -> None:
        self._context, self._changed = context, changed
        every = context.snapshot.list(VolumeReplica) if at_start else ()
        # For each claim that waits, the peers that have been heard.
        self.waiting = {k: set[str]() for k in map(replicas.claim_key, every) if self._holders(k)}
        self.stopped: dict[ObjectKey, str] = {}  # why a claim's containers must not run
        self._closed = trio.Event()

    def obstacle(self, pod: Pod, found: Obstacle) -> Obstacle:
        """Add to `found` what keeps the pod from running."""
        for name in pod.claim_names():
            key = ObjectKey(PersistentVolumeClaim.KIND, pod.key.namespace, name)
            if reason := self.stopped.get(key):
                return evolve(found, message=reason, stop=reason)
            if key in self.waiting:
                found = evolve(
                    found,
                    unheard=(
                        f"the replica of the claim {name} may have been promoted while this node "
                        "was not using it; waiting to hear from "
                        f"{', '.join(sorted(self._holders(key)))} "
                        f"or a majority. If it was not, run `edgek volume resume "
                        f"{key.namespace}/{name}` on this node"
                    ),
                )
            elif self._has_stop(key):
                unheard = f"this node has yet to record that it uses the claim {name} again"
                found = evolve(found, unheard=unheard)
        return found

    def stop(self, claim: ObjectKey, reason: str) -> None:
        """Stop the claim's containers and passes. An empty reason ends that."""
        self.stopped.pop(claim, None)
        if reason:
            self.stopped[claim] = reason
        self._changed()

    def close(self, claim: ObjectKey) -> None:
        self.waiting[claim] = set()
        self._closed.set()

    def open(self, claim: ObjectKey) -> None:
        self.waiting.pop(claim, None)
        log.info("replicas.heard claim=%s/%s", claim.namespace, claim.name)
        self._changed()

    async def run(self) -> None:
        while True:
            await self._listen()
            self._closed = trio.Event()
            await self._closed.wait()

    async def _listen(self) -> None:
        context = self._context
        snapshot, me = context.snapshot, context.config.node_name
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
                alone = set(snapshot.presence.away) >= replicas.members(snapshot) - {me}
                if alone or all(map(self._has_stop, self.waiting)):
                    await changes.wait()
                else:
                    await trio.sleep(POLL_S)

    def _volume(self, key: ObjectKey) -> PersistentVolume | None:
        """Return the claim's volume on this node."""
        snapshot, me = self._context.snapshot, self._context.config.node_name
        claim = snapshot.get(PersistentVolumeClaim, key.namespace, key.name)
        found = claims.volumes_of(claim, snapshot) if claim is not None else ()
        return next((volume for volume in found if volume.node() == me), None)

    def _has_stop(self, claim: ObjectKey) -> bool:
        volume = self._volume(claim)
        return volume is not None and stops.of(volume) is not None

    def _holders(self, claim: ObjectKey) -> frozenset[str]:
        return replicas.holders(claim, self._context.snapshot, self._context.config.node_name)
