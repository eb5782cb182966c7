"""Notes which members were unreachable while pods used a volume on this node.

Such a member may have replaced the volume while the pods wrote on. If the volume's disk then dies,
only this note shows that those writes were lost (`mover.py`), so it is kept in the state directory.
It ends once the member is back and has had time to tell of a replacement.
"""

from __future__ import annotations

import logging
from math import inf

import trio

from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.controllers.storage import superseded
from edgek.errors import EdgekError
from edgek.storage.context import Context
from edgek.storage.local.state import VolumeState

log = logging.getLogger(__name__)


class Absences:
    def __init__(self, context: Context, state: VolumeState) -> None:
        self._context, self._state = context, state
        self._me = context.config.node_name
        self._woken = trio.Event()

    async def run(self) -> None:
        """Keep the notes up to date, until cancelled."""
        self._context.cache.observe(self._observe)
        while True:
            await self._context.cache.wait_current()
            self._woken = trio.Event()
            may_end = self._state.used_without and self._context.snapshot.presence.unsure()
            await self._update()
            with trio.move_on_after(BACK_S if may_end else inf):
                await self._woken.wait()

    def _observe(self, obj: Object, _: Object | None) -> None:
        if not (self._context.snapshot.presence.away or self._state.used_without):
            return
        is_user = isinstance(obj, Pod) and obj.spec.node_name == self._me and obj.claim_names()
        if is_user or isinstance(obj, Node | PersistentVolume):
            self._woken.set()

    async def _update(self) -> None:
        volumes = self._context.snapshot.indexed(PersistentVolume, "node", self._me)
        notes = {v.key.name: sorted(names) for v in volumes if (names := self._missed_by(v))}
        if notes == self._state.used_without:
            return
        self._state.used_without = notes
        try:
            await self._state.save()
        except EdgekError as error:
            log.warning("volumes.state_unsaved error=%s", error)

    def _missed_by(self, volume: PersistentVolume) -> set[str]:
        """Return the members that the volume's note must name now."""
        snapshot = self._context.snapshot
        noted = set(self._state.used_without.get(volume.key.name, ()))
        if claims.is_superseded(volume, snapshot):
            return noted if superseded.is_unexamined(volume, snapshot) else set()
        away, key = set(snapshot.presence.away), volume.claim_key()
        noted &= away | snapshot.presence.unsure()
        if away - noted and key is not None and self._context.pods.is_using(key):
            return noted | away
        return noted
