"""Delays the response to a Service write until the Service has its addresses.

Kubernetes allocates them before it answers. In edgek a controller, perhaps on another host,
allocates them a few milliseconds after the commit.
"""

from __future__ import annotations

from collections.abc import Collection

import trio

from edgek.api.core import Service
from edgek.api.kinds.service import OWN_ADDRESS
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.admission.steps.service_addresses import NODE_PORT_TYPES
from edgek.server.context import Context

# After this the response has no address: the range may be full, or its owner unreachable.
ALLOCATION_WAIT_S = 1.0


async def addressed(context: Context, doc: Document) -> Document:
    """A written Service once it has its addresses. Other documents are returned unchanged."""
    if not _waits(doc):
        return doc
    meta = doc["metadata"]
    key = ObjectKey(Service.KIND, meta["namespace"], meta["name"])
    await all_addressed(context, [key])
    now = context.store.get(key)
    return now if now is not None and now["metadata"]["uid"] == meta["uid"] else doc


async def all_addressed(context: Context, keys: Collection[ObjectKey]) -> None:
    """Waits until the Services have their addresses, for at most ALLOCATION_WAIT_S."""
    left = [key for key in keys if _waits(context.store.get(key))]
    if not left:
        return
    with trio.move_on_after(ALLOCATION_WAIT_S), context.cache.changes((Service,)) as changes:
        while left := [key for key in left if _waits(context.store.get(key))]:
            await changes.wait()


def _waits(doc: Document | None) -> bool:
    if doc is None or doc["kind"] != Service.KIND:
        return False
    spec = doc["spec"]
    if spec.get("type") == "ExternalName":
        return False
    has_own_address = OWN_ADDRESS in (doc["metadata"].get("annotations") or {})
    with_ports = spec.get("type") in NODE_PORT_TYPES and not has_own_address
    return not spec.get("clusterIP") or (
        with_ports and not all(port.get("nodePort") for port in spec["ports"])
    )
