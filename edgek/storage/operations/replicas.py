"""`edgek volume resume`, and the wait for a current store before a claim is switched."""

from __future__ import annotations

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Document
from edgek.errors import Conflict
from edgek.storage.operations.context import Context, node_volumes

CATCH_UP_WAIT_S = 10.0


async def require_current(cache: Cache, node: str) -> None:
    """Wait briefly for this node's store to catch up, and raise Conflict if it does not."""
    with trio.move_on_after(CATCH_UP_WAIT_S):
        await cache.wait_current()
        return
    raise Conflict(
        f"node {node} is catching up and could start no pod, so nothing was changed",
        hint=f"`edgek status` on {node} says what it waits for",
    )


async def resume(context: Context, claim: ObjectKey) -> Document:
    """Let the claim's pods start here without waiting for the nodes of its replicas."""
    await node_volumes(context)
    task = context.replicas()
    waited = task is not None and claim in task.boot.waiting
    if task is not None and waited:
        task.boot.open(claim)
    return {"node": context.config.node_name, "waited": waited}
