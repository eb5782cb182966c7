"""Moves a folder's replica into that folder's grant, if that was prepared after the first pass.

The copy is duplicated, and the old one goes once the new one is complete. Passes are refused
meanwhile. A failover cancels the move, and takes the old copy.
"""

from __future__ import annotations

import logging
from math import inf

import trio

from edgek.cluster.cache import claims
from edgek.controllers.claims import replicas
from edgek.controllers.storage import retention
from edgek.errors import Conflict, EdgekError
from edgek.storage.context import Context
from edgek.storage.copies import folder_rename
from edgek.storage.copies.interface import Copy
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.local import room
from edgek.storage.replicas.keeper import Keeper
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.storage.worker import jobs
from edgek.util.backoff import next_backoff_s

log = logging.getLogger(__name__)

RETRY_S_MIN, RETRY_S_MAX = 30.0, 6 * 3600.0  # Each try may copy the whole volume.


class Relocation:
    def __init__(self, context: Context, volumes: NodeVolumes, keeper: Keeper) -> None:
        self._context = context
        self._volumes = volumes
        self._keeper = keeper
        self._next_try = dict[tuple[str, str], float]()  # by a copy's name and its new directory
        self._pause_s = 0.0

    async def step(self) -> float:
        """Move the copies that are due. Return when to look again."""
        await self._context.cache.wait_current()
        wanted = [(copy.name, self._home_of(copy)) for copy in self._keeper.copies.values()]
        self._next_try = {key: self._next_try.get(key, -inf) for key in wanted if key[1]}
        for name, home in self._next_try:
            if self._next_try[name, home] > trio.current_time():
                continue
            try:
                await self._relocate(name, home)
                self._next_try[name, home] = inf
            except EdgekError as error:
                log.warning("replicas.not_relocated copy=%s error=%s", name, error)
                self._pause_s = next_backoff_s(self._pause_s, RETRY_S_MIN, RETRY_S_MAX)
                self._next_try[name, home] = trio.current_time() + self._pause_s
            return trio.current_time()  # The others may no longer be due.
        return min(self._next_try.values(), default=inf)

    def _home_of(self, copy: Copy) -> str:
        """Return the directory in which the copy belongs, or "" if it stays. It stays while its
        volume is not intact on another node, because a failover may need it."""
        snapshot = self._context.snapshot
        home = folder_rename.directory_for_new(copy.claim_uid, self._volumes, self._context)
        claim = retention.claim_with(copy.claim_uid, snapshot) if home else None
        volume = claims.volume_of(claim, snapshot) if claim else None
        if volume is None or volume.node() == self._context.config.node_name:
            return ""
        return home if replicas.is_intact(volume, snapshot) else ""

    async def _relocate(self, name: str, home: str) -> None:
        """Raises EdgekError, and the copy then stays where it was."""
        volumes, copies = self._volumes, self._volumes.copies
        data = await copies.path(name)
        if data.is_relative_to(home):
            return
        what = f"move the replica {name} into its folder's grant"
        await room.require(volumes, home, data, what)
        draft = f"{home}/{MARKER}/.draft-{name}"
        job = jobs.RELOCATE(directory=str(data.parents[4]), name=name, home=home, draft=draft)
        async with volumes.ledger.temporary(draft), copies.kept_alone(name) as scope:
            await copies.workers.run(what, job)
        if scope.cancelled_caught:
            raise Conflict(f"{what}: it was needed meanwhile")
        log.info("replicas.relocated copy=%s directory=%s", name, home)
