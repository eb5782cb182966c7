"""Repeats a request whose commit has lost against a controller that edited the same objects."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from edgek.errors import Conflict
from edgek.server.context import Context, caught_up

ATTEMPTS_MAX = 5


async def with_retries[T](context: Context, attempt: Callable[[], Awaitable[T]]) -> T:
    """Run `attempt`, which plans from the cache and then commits, and return its result.

    After a Conflict it runs again, but only if the store has changed meanwhile."""
    left = ATTEMPTS_MAX
    while True:
        left -= 1
        revision = context.store.revision()
        await caught_up(context)
        try:
            return await attempt()
        except Conflict:
            if not left or context.store.revision() == revision:
                raise
