"""Emits rate-limited `Conflict` Events when a user's write loses to a concurrent one.

Each node reports the conflicts that it sees. `replication/merge.py` picks the winner, and `edgek
conflicts --restore` restores the lost write.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.registers import Conflict
from edgek.cluster.store.api import Document, Store
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.types import Notice

COMPONENT = "edgek-replication"


def has_controller(doc: Document) -> bool:
    """Return whether a controller maintains the object, so that no user's write was lost.

    Examples are a Deployment's ReplicaSets and a Service's EndpointSlices.
    """
    owners = doc["metadata"].get("ownerReferences") or ()
    return any(owner.get("controller") for owner in owners)


def make(
    store: Store, host: str, wall: Callable[[], float], mono: Callable[[], float]
) -> Callable[[ObjectKey, tuple[Conflict, ...]], Awaitable[None]]:
    """Build the `on_conflict` callback of `replication.task.run`."""
    recorder = Recorder(host)

    async def report(key: ObjectKey, conflicts: tuple[Conflict, ...]) -> None:
        doc = store.get(key)
        if doc is None or has_controller(doc):
            return
        about = structure_lenient(doc)
        registers = ", ".join(sorted({c.register for c in conflicts}))
        message = (
            f"{registers}: changed on two hosts at the same time. One value is in use; "
            "to see or restore the other, run: edgek conflicts"
        )
        notice = Notice(about, "Warning", "Conflict", message)
        write = recorder.record(notice, COMPONENT, wall(), mono())
        if write is not None:
            await store.commit([write])

    return report
