"""Takes, lists, opens and removes the snapshots on this node.

A snapshot is the copy `snapshot-CLAIM_UID-NAME`. The ledger has it without an owner while it is
temporary or being taken, and with its claim's uid once it is complete.
"""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.stored import holds
from edgek.cluster.cache import update_marks
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict, EdgekError, NotFound
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.holding import Holds
from edgek.storage.copies.interface import TEMPORARY, Copy, Progress, copy_name
from edgek.storage.copies.ledger import Ledger
from edgek.storage.copies.node import NodeCopies
from edgek.storage.local.directories import Directories
from edgek.util.classes import frozen


@frozen
class Snapshots:
    _context: Context
    _volumes: Directories
    _copies: NodeCopies
    _ledger: Ledger
    _holds: Holds

    async def kept(self) -> list[tuple[str, Copy]]:
        """Return the permanent snapshots on this node, with their names."""
        me = self._context.config.node_name
        return [
            (copy.name.removeprefix(copy_name(copy.claim_uid, "")), copy)
            for copy in await self._copies.list()
            if copy.node == me and self.is_kept(copy)
        ]

    def names(self, uid: str) -> list[str]:
        """Return the names of the claim's complete snapshots, without touching a disk."""
        prefix = copy_name(uid, "")
        keys = self._ledger.keys_of(uid)
        return [key.removeprefix(prefix) for key in keys if key.startswith(prefix)]

    def is_kept(self, copy: Copy) -> bool:
        """Return whether a copy is a snapshot that is neither temporary nor still being taken."""
        is_snapshot = copy.name.startswith(copy_name(copy.claim_uid, ""))
        return is_snapshot and self._ledger.owner_of(copy.name) != ""

    async def take(
        self,
        volume: PersistentVolume,
        name: str,
        limit_s: float,
        progress: Callable[[Progress], None],
    ) -> tuple[str, Copy]:
        """Take a snapshot of a volume, and return its name and its copy.

        Without a name, the snapshot is temporary. With `limit_s` 0, nothing is frozen.
        """
        uid = volume.claim_uid()
        copies = self._copies
        name = name or TEMPORARY + os.urandom(4).hex()
        key = copy_name(uid, name)
        temporary = name.startswith(TEMPORARY)
        if self._ledger.is_busy(key):
            raise Conflict(f"the snapshot {name} already exists", hint="choose another name")
        with self._ledger.using(key):
            if name in await self._by_name(uid) and self._ledger.owner_of(key) != "":
                raise Conflict(f"the snapshot {name} already exists", hint="choose another name")
            await self._volumes.ensure(volume)
            await self._ledger.note(key, "")
            freezes = bool(limit_s) and not volume.is_shared()
            pause = partial(copies.freeze, volume, limit_s) if freezes else None
            me = self._context.config.node_name
            try:
                copy = await copies.send(volume, me, key, pause=pause, progress=progress)
            except EdgekError:
                await self._ledger.discard(key)
                raise
            if not temporary:
                await self._ledger.note(key, uid)
        return name, copy

    async def take_stopped(
        self,
        volumes: Sequence[PersistentVolume],
        names: Mapping[str, str],
        record: Callable[[], Sequence[Write]],
    ) -> None:
        """Take or renew a snapshot of each volume, named by its claim's uid, all in one stop of
        their pods. `record` is committed before that ends, and may raise to give up. The caller
        has checked the room."""
        me = self._context.config.node_name
        keys = [copy_name(volume.claim_uid(), names[volume.claim_uid()]) for volume in volumes]

        @asynccontextmanager
        async def paused(index: int) -> AsyncIterator[None]:
            """Serve as the previous volume's pause: copy the volume at `index`, or after the last
            volume stop the pods. Every volume is thus copied ahead before the pods stop."""
            if index < len(volumes):
                await send(index)
            else:
                record()
                await stop()
            yield

        async def send(index: int) -> None:
            """Copy the volume at `index`, and the later volumes before its last pass."""
            await self._ledger.note(keys[index], "")
            pause = partial(paused, index + 1)
            if not (await self._copies.send(volumes[index], me, keys[index], pause=pause)).atomic:
                raise Conflict("its files changed although its pods were stopped")

        def checked() -> Sequence[Write]:
            """Return the writes of `record`, or raise Conflict if the pods are no longer held."""
            self._holds.check_held(volumes)
            return record()

        with self._ledger.using(*keys):
            try:
                async with self._holds.holding(volumes, holds.Cause.SNAPSHOT) as stop:
                    await send(0)
                    for key, volume in zip(keys, volumes, strict=True):
                        await self._ledger.note(key, volume.claim_uid())
                    await commit(self._context, checked)
            except EdgekError:
                for key in keys:
                    await self._ledger.discard(key)
                raise

    @asynccontextmanager
    async def opened(self, uid: str, name: str) -> AsyncIterator[Copy]:
        """Yield a snapshot, which cannot be removed during the block. Raises NotFound."""
        self.check_not_removing(uid, name)
        with self._ledger.using(copy_name(uid, name)):
            yield await self._find(uid, name)

    def check_not_removing(self, uid: str, name: str) -> None:
        """Raise NotFound if a snapshot is being removed. A reader would silently lack files."""
        if self._ledger.is_removing(copy_name(uid, name)):
            raise NotFound(f"the snapshot {name} is being deleted")

    async def remove(self, uid: str, name: str) -> None:
        """Remove a claim's snapshot for good.

        It is first removed from its volume's record, so no rollback relies on a missing snapshot.
        """
        key = copy_name(uid, name)

        def forget() -> Sequence[Write]:
            """Return the writes that take the snapshot out of its volume's update annotations."""
            writes = list[Write]()
            for volume in self._volumes.here():
                if volume.claim_uid() == uid:
                    new = with_annotations(volume, update_marks.without(volume, name))
                    writes += edit(volume, new, expected=True)
            return () if self._ledger.is_in_use(key) else writes

        with suppress(EdgekError):  # A full disk may take no commit yet.
            await commit(self._context, forget)
        await self._find(uid, name)
        if self._ledger.is_in_use(key):
            raise Conflict(f"the snapshot {name} is being read", hint="try again afterwards")
        with self._ledger.using(key):
            await self._ledger.remove(key)
        await commit(self._context, forget)

    async def discard_unfinished(self, uid: str) -> None:
        """Remove the leftovers of the claim's interrupted snapshots, to free disk space."""
        for key in [key for key in self._ledger.keys_of("") if key.startswith(copy_name(uid, ""))]:
            if self._ledger.owner_of(key) == "" and not self._ledger.is_in_use(key):
                with self._ledger.using(key):
                    await self._ledger.discard(key)

    async def drop_temporary(self, uid: str, name: str) -> None:
        """Remove a snapshot if it is temporary and nothing is using it."""
        if name.startswith(TEMPORARY) and not self._ledger.is_busy(copy_name(uid, name)):
            await self._ledger.discard(copy_name(uid, name))

    async def _find(self, uid: str, name: str) -> Copy:
        """Return a claim's snapshot by name. Raises NotFound."""
        copy = (await self._by_name(uid)).get(name)
        if copy is None:
            node = self._context.config.node_name
            hint = "`edgek volume snapshots` lists them"
            raise NotFound(f"the claim has no snapshot {name} on node {node}", hint=hint)
        return copy

    async def _by_name(self, uid: str) -> dict[str, Copy]:
        """Return the snapshots of a claim, including temporary ones."""
        prefix = copy_name(uid, "")
        me = self._context.config.node_name
        copies = [copy for copy in await self._copies.list() if copy.node == me]
        return {c.name.removeprefix(prefix): c for c in copies if c.name.startswith(prefix)}
