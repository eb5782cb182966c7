"""Records which copies and temporary paths use this node's disks, and removes the unwanted ones.

A key is the name of a copy, or an absolute path. It is recorded in the node's volume state before
it uses disk space, so that `sweep` finds what a crash or a deleted claim has left behind. The
snapshots of a deleted claim, and the complete copy of a move that has ended, go to the trash.
"""

from __future__ import annotations

import logging
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path

import trio

from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.controllers.storage import move, rewinds
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.interface import SNAPSHOT_PREFIX, copy_name
from edgek.storage.copies.node import NodeCopies
from edgek.storage.layout import checks
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.local.directories import Directories

log = logging.getLogger(__name__)

LINGER_S = 600.0  # for which an interrupted export or snapshot can be resumed
UNCLAIMED_S = 24 * 3600.0  # of uptime, for a move or a claim that is absent without a tombstone
RESTORE = "restore"  # the owner of a folder into which `offsite/restoring.py` fetches a backup
COMPLETE = "complete"  # a file in such a folder, which says that the fetch has finished


class Ledger:
    def __init__(self, context: Context, volumes: Directories, copies: NodeCopies) -> None:
        self._context = context
        self._volumes = volumes
        self._copies = copies
        self._noted = volumes.state.snapshots
        self._busy = list[str]()  # copies, directories and uids of claims that are in use
        self._removing = set[str]()
        self._unwanted_since: dict[str, float] = {}

    async def note(self, key: str, uid: str) -> None:
        """Record a copy or a path, so that `sweep` removes it once its owner is gone.

        `uid` is that of a claim or a move, or RESTORE. "" marks something unfinished or temporary,
        which is removed once it has not been in use for LINGER_S."""
        self._noted[key] = uid
        if uid and key.startswith(SNAPSHOT_PREFIX):
            self._volumes.lacking_digests.add(key)
        await self._volumes.state.save()
        self._volumes.recheck()

    @contextmanager
    def using(self, *keys: str) -> Iterator[None]:
        """Mark copies, paths or claim uids as in use during the block, so that `sweep` spares
        them."""
        self._busy += keys
        try:
            yield
        finally:
            for key in keys:
                self._busy.remove(key)
                self._unwanted_since.pop(key, None)

    def is_busy(self, key: str) -> bool:
        """Return whether a running command has marked this key with `using`."""
        return key in self._busy

    def is_in_use(self, key: str) -> bool:
        """Return whether a command or an unfinished rewind needs a copy or a path."""
        return key in self._busy or any(
            key == copy_name(volume.claim_uid(), name)
            for volume in self._volumes.here()
            for name in rewinds.snapshots_in_use(volume)
        )

    def is_removing(self, key: str) -> bool:
        """Return whether the files of this copy are being removed."""
        return key in self._removing

    def owner_of(self, key: str) -> str | None:
        """Return the owner that `note` has recorded, or None if the key has no note."""
        return self._noted.get(key)

    def keys_of(self, owner: str) -> list[str]:
        """Return the keys that `note` has recorded with this owner."""
        return [key for key, each in self._noted.items() if each == owner]

    @asynccontextmanager
    async def temporary(self, key: str) -> AsyncIterator[None]:
        """Remove a copy or a path at the end of the block, or else after a crash."""
        with self.using(key):
            await self.note(key, "")
            try:
                yield
            finally:
                await self.discard(key)

    @asynccontextmanager
    async def staging(self, directory: str) -> AsyncIterator[Path]:
        """Yield an unused path in a class directory. It is removed at the end of the block."""
        volumes = self._volumes
        shared = volumes.directories().get(directory, False)
        inspection = await volumes.inspect_directory(directory, shared)
        problem = checks.provisioning(inspection, shared=shared, user=volumes.user)
        if problem:
            raise Unavailable(problem)
        if not inspection.marked:
            await volumes.disks.change("prepare", directory)
        volumes.state.directories.setdefault(directory, {})
        prefix = f"{directory}/{MARKER}/import-"
        await self.discard_unused(prefix)
        path = prefix + os.urandom(8).hex()
        async with self.temporary(path):
            yield Path(path)

    @asynccontextmanager
    async def resumable(self, path: str) -> AsyncIterator[None]:
        """Reserve a path for one restore in the block. `sweep` removes it if it is not used
        again."""
        if path in self._busy:
            raise Conflict("another restore is fetching the volume", hint="wait until that ends")
        with self.using(path):
            await self.note(path, RESTORE)
            yield

    async def discard_unused(self, prefix: str) -> None:
        """Remove the unused paths with this prefix, which earlier attempts have left."""
        left = [key for key in self._noted if key.startswith(prefix) and key not in self._busy]
        with self.using(*left):
            for key in left:
                await self.discard(key)

    async def note_inherited(self, directory: str) -> None:
        """Record the snapshots that an earlier installation has left in a directory."""
        for key, record in (await self._volumes.disks.change("copies", directory)).items():
            if record and key.startswith(SNAPSHOT_PREFIX) and key not in self._noted:
                await self.note(key, record["claim_uid"])

    async def sweep(self) -> None:
        """Remove what no claim or command needs any more."""
        snapshot = self._context.snapshot
        now = trio.current_time()
        live = {claim.metadata.uid for claim in snapshot.list(PersistentVolumeClaim)}
        volumes = snapshot.list(PersistentVolume)
        live |= {moving.id for moving in map(move.move_of, volumes) if moving}
        if any(self._noted.get(key) == RESTORE for key in self._busy):
            live.add(RESTORE)  # A restore may take days.
        arriving = {volume.metadata.annotations.get(FROM_COPY) for volume in volumes}
        for key in list(self._noted):
            uid = self._noted.get(key)
            if uid is None or uid in live or key in arriving or self.is_in_use(key):
                self._unwanted_since.pop(key, None)
                continue
            waited_s = now - self._unwanted_since.setdefault(key, now)
            is_deleted = bool(uid) and self._context.store.tombstoned(uid)
            if is_deleted or waited_s >= (UNCLAIMED_S if uid else LINGER_S):
                with self.using(key):
                    await self.discard(key, trash=bool(uid))

    async def discard(self, key: str, *, trash: bool = False) -> None:
        """As `remove`, but only log a failure, after which `sweep` tries again."""
        with trio.CancelScope(shield=True):
            try:
                await self.remove(key, trash=trash)
            except EdgekError as error:
                log.warning("volumes.snapshot_not_removed name=%s error=%s", key, error)

    async def remove(self, key: str, *, trash: bool = False) -> None:
        """Remove a copy or an absolute path, and its note. With `trash`, a copy goes to the
        trash."""
        if key.startswith("/"):
            assert self._context.root is not None
            if self._noted.get(key) == RESTORE:  # A half-removed one must not look complete.
                await self._context.root.remove(Path(key, COMPLETE))
            await self._context.root.remove(Path(key))
        else:
            self._removing.add(key)
            try:
                if trash:
                    await self._copies.discard(key)
                else:
                    await self._copies.remove(key)
            finally:
                self._removing.discard(key)
        self._noted.pop(key, None)
        self._unwanted_since.pop(key, None)
        await self._volumes.state.save()
