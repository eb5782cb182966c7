"""What the loops and conflicts views of the live page get from the server."""

import orjson
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import Adopt
from edgek.cluster.store.api import Apply
from edgek.server import app, autoscaling
from edgek.server.http.messages import Query, Request
from edgek.status.settledness.fields import record_scaling
from tests.fakes.store import MemoryStore
from tests.support.server.rolekit import NATIVE, autoscaler, cluster, doc

HPA = "HorizontalPodAutoscaler"


class Loops:
    replicas = 1

    async def __call__(self):
        return self

    def reports(self):
        same = {"kind": HPA, "name": "x", "replicas": self.replicas}
        return [{**same, "namespace": namespace} for namespace in ("bank", "shop")]


async def test_a_watch_of_loops_pushes_the_changes_that_the_user_may_get(monkeypatch):
    monkeypatch.setattr(autoscaling, "WATCH_S", 0.001)
    loops, (send, lines) = Loops(), trio.open_memory_channel(0)
    query = Query((("watch", "true"),))
    request = Request("GET", autoscaling.LOOPS, query, {"impersonate-user": "vera"})

    async def receive():
        (item,) = orjson.loads(await lines.receive())["items"]
        assert item["namespace"] == "shop"
        return item

    async with cluster() as it, trio.open_nursery() as nursery:
        await it.put(autoscaler(), autoscaler("x", "bank"))
        context = it.context(autoscaling=loops)
        nursery.start_soon((await app.handle(context, request)).produce, send.send)
        assert (await receive())["oscillations"] == []
        await trio.sleep(0.02)  # Nothing changes, so the next line must not repeat the first.
        loops.replicas = 2
        assert (await receive())["replicas"] == 2

        snapshot, target = context.cache.snapshot, ObjectKey("Deployment", "shop", "x")
        scaler = snapshot.find(ObjectKey(HPA, "shop", "x"))
        for n, (old, new) in enumerate([(3, 1), (1, 3)] * 3):
            record_scaling(scaler, target, old, new, snapshot, context.now() - 10 + n)
        (found,) = (await receive())["oscillations"]
        assert "oscillate (last from 1 to 3)" in found["evidence"]
        assert "stabilization" in found["remedy"]
        nursery.cancel_scope.cancel()


async def test_conflicts_can_be_listed_without_the_values_of_secrets():
    async with cluster() as it:
        other = MemoryStore(cluster_id="c", node_key="other", clock=lambda: 1_790_000_005.0)
        for store, value in ((it.world.store, "b25l"), (other, "dHdv")):
            for kind in ("ConfigMap", "Secret"):
                document = doc(kind, "both", data={"k": value})
                await store.commit([Apply(ObjectKey(kind, "shop", "both"), document)])
        rows = other.replica.entries(other.replica.origin, 0, count_max=9, bytes_max=1 << 20)
        await it.world.store.commit([Adopt(other.replica.origin, tuple(rows))])
        for query, hidden in (("?hideSecrets=true", True), ("", False)):
            items = (await it.ask("ed", "GET", f"{NATIVE}/conflicts{query}")).json()["items"]
            shown = {i["kind"]: ["value" in v for v in (i["kept"], *i["lost"])] for i in items}
            assert shown == {"ConfigMap": [True, True], "Secret": [not hidden] * 2}
            assert {item["apiVersion"] for item in items} == {"v1"}
