"""Reports on this host's Node that its store differs from another, and starts the repair when a
person asks for it with an annotation. `repairs/comparisons.py` does both jobs."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

import trio

from edgek.api.core import Node
from edgek.api.meta import Object
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store
from edgek.cluster.store.layout import decode_key
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from edgek.host.facts.health import COMPARISON, HealthRegistry

log = logging.getLogger(__name__)

REPAIR = "edgek.dev/repair-store"
NAMED_MAX = 10  # objects in the message


def report(health: HealthRegistry, node: str, differences: Mapping[str, Collection[bytes]]) -> None:
    """`differences` has the encoded keys of the objects that differ, by the peer's name.

    A restart of the agent ends the report, until a comparison finds the difference again."""
    keys = sorted({key for keys in differences.values() for key in keys})
    if not keys:
        health.report(COMPARISON, ok=True)
        return
    objects = ", ".join(str(decode_key(key)) for key in keys[:NAMED_MAX])
    if len(keys) > NAMED_MAX:
        objects += f" and {len(keys) - NAMED_MAX} more"
    peers = ", ".join(sorted(differences))
    log.warning("replication.differs peers=%r objects=%r", peers, objects)
    message = (
        f"the store of {node} differs from that of {peers} in {objects}. To merge the versions, "
        f"run `edgek annotate node/{node} {REPAIR}=now --overwrite`"
    )
    health.report(COMPARISON, ok=False, reason="StoresDiffer", message=message, blocking=False)


async def repair_on_request(
    cache: Cache, store: Store, name: str, repair: Callable[[], None]
) -> None:
    """Call `repair` whenever this host's Node has the annotation, and remove that."""
    changed = trio.Event()

    def observe(obj: Object, _: Object | None) -> None:
        if isinstance(obj, Node) and REPAIR in obj.metadata.annotations:
            changed.set()

    cache.observe(observe)
    while True:
        changed = trio.Event()
        node = cache.snapshot.get(Node, "", name)
        if node is not None and REPAIR in node.metadata.annotations:
            repair()
            done = with_annotations(node, {REPAIR: None})
            with suppress(EdgekError):  # The Node changes again when the disk accepts writes.
                await store.commit(edit(node, done))
        await changed.wait()
