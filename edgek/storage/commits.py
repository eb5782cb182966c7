"""Commits writes that are planned from the cache, and plans again if the objects have changed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

import trio

from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store, Write
from edgek.errors import Conflict, NotFound

COMMITS_MAX = 10


class HasStore(Protocol):
    @property
    def store(self) -> Store: ...
    @property
    def cache(self) -> Cache: ...


async def commit(context: HasStore, plan: Callable[[], Sequence[Write]]) -> None:
    """Commit what `plan` makes of the newest objects, and wait until the cache has it."""
    store = context.store
    cache = context.cache
    with trio.CancelScope(shield=True):
        for left in reversed(range(COMMITS_MAX)):
            await cache.wait_revision(store.revision())
            writes = plan()
            if not writes:
                return
            try:
                await store.commit(writes)
            except Conflict, NotFound:
                if not left:
                    raise
            else:
                await cache.wait_revision(store.revision())
                return
