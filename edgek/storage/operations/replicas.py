"""`edgek volume promote` and `resume`: asks this node's replica task."""

from __future__ import annotations

import trio

from edgek.api.kinds.persistentvolume import FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Document
from edgek.errors import Conflict
from edgek.storage.operations.context import Context, node_volumes

ACTIVATE_WAIT_S = 10.0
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


async def promote(
    context: Context, claim: PersistentVolumeClaim, replica: VolumeReplica, *, force: bool
) -> Document:
    """Switch the claim to this node's replica, wait briefly until the data is in place, and return
    the outcome. Raises Conflict if the promotion is refused."""
    snapshot = context.cache.snapshot
    node = context.config.node_name
    await require_current(context.cache, node)
    await node_volumes(context)  # It waits until the agent has started.
    task = context.replicas()
    if task is None:
        raise Conflict(f"node {node} has not started its replicas yet", hint="try again")
    answer = await task.promote(replica, force=force)
    # Let the user's next command find the data in place.
    with trio.move_on_after(ACTIVATE_WAIT_S), context.cache.changes((PersistentVolume,)) as changes:
        while any(FROM_COPY in v.metadata.annotations for v in claims.volumes_of(claim, snapshot)):
            await changes.wait()
    return answer


async def resume(context: Context, claim: ObjectKey) -> Document:
    """Let the claim's pods start here without waiting for the nodes of its replicas."""
    await node_volumes(context)
    task = context.replicas()
    waited = task is not None and claim in task.boot.waiting
    if task is not None and waited:
        task.boot.open(claim)
    return {"node": context.config.node_name, "waited": waited}
