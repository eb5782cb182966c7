"""Keeps the pods of volumes stopped while a snapshot is taken or their data is replaced."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress

import trio

from edgek.api.kinds.persistentvolume import FROM_COPY, HOLD, MOVE, PersistentVolume
from edgek.api.stored import holds
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders
from edgek.controllers.storage import switch
from edgek.errors import BadRequest, Conflict, EdgekError, NotFound
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies.ledger import Ledger
from edgek.storage.local.directories import Directories, directory_of


class Holds:
    def __init__(self, context: Context, volumes: Directories, ledger: Ledger) -> None:
        self._context = context
        self._volumes = volumes
        self._ledger = ledger

    @asynccontextmanager
    async def holding(
        self, volumes: Sequence[PersistentVolume], cause: holds.Cause
    ) -> AsyncIterator[Callable[[], Awaitable[None]]]:
        """Yield a function that stops the volumes' pods until the end of the block."""

        def hold() -> Sequence[Write]:
            """Return the writes that put the volumes on hold, which stops their pods."""
            current = [self.current(volume) for volume in volumes]
            for volume in current:
                if volume.metadata.annotations.keys() & {HOLD, MOVE}:
                    raise Conflict(f"{volume.title()} is being moved")
            return switch.hold(current, holds.Hold(cause).encode(), self._context.snapshot)

        async def stop() -> None:
            await commit(self._context, hold)
            for volume in volumes:
                await self._volumes.wait_stopped(volume)

        for volume in volumes:
            self.check_replaceable(volume)
        with self._ledger.using(*(volume.claim_uid() for volume in volumes)):
            try:
                yield stop
            finally:
                with trio.CancelScope(shield=True), suppress(EdgekError):
                    await self.release(volumes)

    def check_replaceable(self, volume: PersistentVolume) -> None:
        """Raise an error if edgek may not replace the volume's data, or not at present."""
        title = volume.title()
        marks = volume.metadata.annotations
        problem = folders.why_fixed(volume, self._context.snapshot)
        if not (directory_of(volume) or volume.is_folder()) or volume.is_shared() or problem:
            raise BadRequest(
                f"edgek does not replace the files of {title}: {problem or 'it is shared'}",
                hint="use a new claim, or copy the files with `edgek volume cp`",
            )
        if self._ledger.is_busy(volume.claim_uid()) or any(
            m in marks for m in (HOLD, MOVE, FROM_COPY)
        ):
            hint = "try again when that has ended"
            raise Conflict(f"{title} is being moved or replaced", hint=hint)

    def check_held(self, volumes: Sequence[PersistentVolume]) -> None:
        """Raise Conflict if the volumes' pods are no longer kept stopped."""
        if not all(_is_held(self.current(volume)) for volume in volumes):
            raise Conflict("the hold on its pods was removed")

    def current(self, volume: PersistentVolume) -> PersistentVolume:
        """Return the newest version of a volume. Raises NotFound if it or its claim is gone."""
        current = self._context.snapshot.get(PersistentVolume, "", volume.metadata.name)
        if current is None or claims.claim_of(current, self._context.snapshot) is None:
            raise NotFound(f"the volume {volume.metadata.name} has lost its claim meanwhile")
        return current

    async def release(self, volumes: Sequence[PersistentVolume]) -> None:
        """End the holds that this class has put on the volumes, so that their pods start."""

        def release() -> Sequence[Write]:
            snapshot = self._context.snapshot
            current = (snapshot.get(PersistentVolume, "", volume.key.name) for volume in volumes)
            return switch.release([v for v in current if v and _is_held(v)], snapshot)

        await commit(self._context, release)

    async def release_abandoned(self) -> None:
        """End the holds that a crash has left."""
        for volume in self._volumes.here():
            if _is_held(volume) and not self._ledger.is_busy(volume.claim_uid()):
                await self.release([volume])


def _is_held(volume: PersistentVolume) -> bool:
    """Return whether the volume's pods are kept stopped for a replacement or a snapshot."""
    return holds.of(volume).cause in (holds.Cause.REPLACEMENT, holds.Cause.SNAPSHOT)
