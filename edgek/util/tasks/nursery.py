"""A nursery for tasks that serve one block of code."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from edgek.errors import EdgekError, first_of


@asynccontextmanager
async def tasks() -> AsyncIterator[trio.Nursery]:
    """A nursery whose tasks end with the block, and which raises an EdgekError without a group."""
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
            nursery.cancel_scope.cancel()
    except BaseExceptionGroup as group:
        expected, others = group.split(EdgekError)
        if expected is None or others is not None:
            raise
        raise first_of(expected) from None
