"""Commits the admissions that `delegation` decides, one new member at a time.

The blocks are first reserved, then committed with a sync, and the reservation ends once the
snapshot shows the commit. No Service or other new member can get those addresses meanwhile. The
commit is atomic, even in a crash.
"""

from __future__ import annotations

import trio

from edgek.api.cluster import AddressBlocks
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Document, Store, Write
from edgek.config import Config
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations, admission, removal
from edgek.controllers.runtime.task import seen_revision
from edgek.errors import Conflict, EdgekError, StoreUnavailable, Unavailable
from edgek.util.classes import Factory, define

COMMIT_S = 30.0  # limit for a commit, which continues even if the joining host disconnects
ATTEMPTS_MAX = 5  # an attempt fails if our own Member changes meanwhile, which is rare


@define(eq=False, repr=False, slots=False)
class MemberAdmission:
    """Admits and removes members. `pending` must be shared with the controllers."""

    _config: Config
    _me: MemberSelf
    _cache: Cache
    _store: Store
    _pending: PendingAllocations
    _one: trio.Lock = Factory(trio.Lock)

    async def admit(
        self, *, name: str, node_id: str, public_key: str, witness: bool = False
    ) -> Document:
        """Commit and sync the new Member together with our own halved blocks, and return it.

        Raises AlreadyExists, StoreUnavailable, or Unavailable if no blocks are left (this node then
        requests some from other members).
        """
        try:
            return await self._admit(name, node_id, public_key, witness)
        except Unavailable:
            if self._pending.on_exhausted is not None:
                self._pending.on_exhausted()
            raise

    async def _admit(self, name: str, node_id: str, public_key: str, witness: bool) -> Document:
        async with self._one:
            for attempt in range(ATTEMPTS_MAX):
                given, writes = admission(
                    self._cache.snapshot,
                    self._config,
                    self._me,
                    self._pending,
                    name=name,
                    node_id=node_id,
                    public_key=public_key,
                    witness=witness,
                )
                try:
                    return await self._commit(name, given, writes)
                except Conflict:
                    if attempt + 1 == ATTEMPTS_MAX:
                        raise
            raise AssertionError("unreachable")

    async def remove(self, name: str) -> None:
        """Remove a member and sync. Its successor gets its blocks. Raises NotFound."""
        async with self._one:
            writes = removal(self._cache.snapshot, name, self._me.name, self._pending)
            written = await self._store.commit(writes)
            await self._cache.wait_revision(seen_revision(writes, written))

    async def _commit(self, name: str, given: AddressBlocks, writes: tuple[Write, ...]) -> Document:
        """Commit the admission. Cancelling the caller does not cancel the commit.

        If the disk hangs, the reservation stays and no other member is admitted until a restart.
        """
        self._pending.given[name] = given
        with trio.move_on_after(COMMIT_S, shield=True):
            try:
                written = await self._store.commit(writes)
            except EdgekError:
                del self._pending.given[name]
                raise
            await self._cache.wait_revision(seen_revision(writes, written))
            del self._pending.given[name]
            return written[-1].doc
        raise StoreUnavailable(f"admit node {name}: the disk did not respond in {COMMIT_S:.0f} s")
