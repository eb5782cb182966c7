"""Where a person's write loses, an Event says so: once, however often it is met."""

from __future__ import annotations

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply, Scale
from edgek.controllers.runtime import conflict_events
from tests.fakes.store import MemoryStore

WEB = ObjectKey("Deployment", "default", "web")


async def test_the_loser_of_a_concurrent_write_is_reported():
    stores = [MemoryStore(cluster_id="c", node_key=n, clock=lambda: 1_790_000_000.0) for n in "ab"]
    for n, store in enumerate(stores):
        await store.commit([Apply(WEB, {"spec": {"template": {}}})])
        await store.commit([Scale(WEB, n + 1)])
    a, b = stores
    rows = b.replica.entries(b.replica.origin, 0, count_max=9, bytes_max=1 << 20)
    (adopted,) = await a.commit([Adopt(b.replica.origin, tuple(rows))])
    assert adopted.conflicts == (WEB,)
    notify = conflict_events.make(a, "a", lambda: 1_790_000_001.0, lambda: 5.0)
    for _ in range(3):
        await notify(WEB, a.replica.conflicts(WEB))
    (event,) = a.list("Event").docs
    assert event["reason"] == "Conflict"
    assert event["type"] == "Warning"
    assert event["count"] == 3
    assert "scale" in event["message"]
    await notify(ObjectKey("Deployment", "default", "gone"), ())


def test_concurrent_writes_to_a_controllers_object_are_not_reported():
    def doc(**owner):
        return {"metadata": {"name": "web-1", "ownerReferences": [{"kind": "Deployment", **owner}]}}

    assert conflict_events.has_controller(doc(controller=True))
    assert not conflict_events.has_controller(doc())
    assert not conflict_events.has_controller({"metadata": {"name": "web"}})
