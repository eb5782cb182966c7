"""`why` and `get jobs -o wide` name those ahead in the queue only to a reader who may list them."""

from tests.support.objects.memberkit import node
from tests.support.server.rolekit import NATIVE, cluster, doc, path, pod, workload

CORE = {"resources": {"requests": {"cpu": "1"}}}
TABLE = {"accept": "application/json;as=Table;v=v1;g=meta.k8s.io"}


async def test_an_editor_gets_a_count_and_an_administrator_the_names():
    async with cluster() as it:
        await it.world.store.commit([node("bench")])
        await it.put(doc("PriorityClass", "high", value=1))  # Both may be of the same second.
        await it.put(pod("audit", "bank", CORE, restartPolicy="Never", priorityClassName="high"))
        job = workload("Job", "fit", container=CORE)
        uid = (await it.create("ed", job)).json()["metadata"]["uid"]
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "fit", "uid": uid}
        meta = {"ownerReferences": [{**owner, "controller": True}]}
        await it.put(pod("fit-0", "shop", CORE, meta, restartPolicy="Never"))
        for user, ahead in (("ed", "1 Job that you may not list"), ("", "Pod bank/audit")):
            for target in ("jobs/shop/fit", "pods/shop/fit-0"):
                why = await it.ask(user, "GET", f"{NATIVE}/why/{target}")
                assert why.json()["queue"] == f"ahead in the queue: {ahead}"
                assert why.json()["queue"] in why.json()["lines"]
                assert ("audit" in str(why.json())) == (not user)
            table = (await it.ask(user, "GET", path(job, named=False), **TABLE)).json()
            assert table["columnDefinitions"][-1]["name"] == "Ahead"
            (row,) = table["rows"]
            assert (row["cells"][1], row["cells"][-1]) == ("Queued:2", ahead)
