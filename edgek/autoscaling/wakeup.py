"""Scales a workload from zero to one because a client is waiting for it.

The node that sees the connection writes this itself, so waking needs no other node.
"""

from __future__ import annotations

import logging
import time

from edgek.api.meta import ObjectKey
from edgek.api.workload import Workload
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Revision, Scale, Store
from edgek.controllers.runtime.events import event_document, put_event

log = logging.getLogger(__name__)


async def wake(store: Store, cache: Cache, node: str, key: ObjectKey, service: ObjectKey) -> None:
    """Do nothing if the workload has replicas by now. Raises EdgekError if the write fails."""
    await cache.wait_revision(store.revision())
    workload = cache.snapshot.find(key)
    if not isinstance(workload, Workload) or workload.desired() != 0:
        return
    meta = workload.metadata
    await store.commit([Scale(key, 1, meta.uid, Revision(int(meta.resource_version or 0)))])
    log.info("autoscaler.woke key=%s service=%s", key, service.name)
    message = f"Scaled from 0 to 1 for a connection to Service {service.name} on node {node}"
    event = event_document(
        workload, "Normal", "WokenUp", message, component="autoscaler", host=node, now=time.time()
    )
    await store.commit([put_event(event)])
