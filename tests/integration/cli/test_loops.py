"""`edgek loops` and `edgek notify` against a server whose objects real controllers have made."""

import json
import re

import pytest

from edgek.api.kinds.horizontalpodautoscaler import HorizontalPodAutoscaler
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.runtime.events import event_document, put_event
from edgek.status.explain.loops import Action, ControlLoop, of_autoscaler, of_workload
from tests.integration.cli.helpers import HPA, POD, app
from tests.support.benches.controllerkit import Bench
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving
from tests.support.services.webhook import Webhook, notifier, secret

BATCH = f"""
apiVersion: batch/v1
kind: Job
metadata: {{name: once}}
spec: {{completions: 4, parallelism: 2, template: {POD % ("once", "restartPolicy: Never,")}}}
---
apiVersion: batch/v1
kind: CronJob
metadata: {{name: nightly}}
spec:
  schedule: "0 3 * * *"
  jobTemplate: {{spec: {{template: {POD % ("nightly", "restartPolicy: Never,")}}}}}
"""


@pytest.fixture
def bench():
    made = Bench()
    made.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}")
    made.apply(app("Deployment", "web", "replicas: 3,"), app("DaemonSet", "agent"))
    made.run_all()
    made.apply(app("StatefulSet", "db", "replicas: 2,", "shop"), BATCH)
    made.settle()
    return made


async def test_each_workload_is_one_loop(bench, tmp_path):
    bench.now += 60
    bench.scale("web", 2)
    bench.settle()
    web = bench.snapshot.find(ObjectKey("Deployment", "default", "web"))
    for type_, component in (("Warning", "x"), ("Normal", "edgek-settledness")):
        about = {"component": component, "host": "n1", "now": bench.now + 9}
        bench.commit(put_event(event_document(web, type_, "Other", "no action", **about)))
    async with serving(store=bench.store) as world:
        edgek = Edgek(world, tmp_path)
        items = json.loads(await edgek("loops", "-A", "-o", "json"))["items"]
        assert [(i["kind"], i["desired"], i["reading"]) for i in items] == [
            ("DaemonSet", "1 ready pod", "1 of 1 ready"),
            ("CronJob", "a run at 0 3 * * *", "0 running"),
            ("Job", "4 completions", "0 succeeded, 2 active"),
            ("Deployment", "2 ready pods", "2 of 2 ready"),
            ("StatefulSet", "2 ready pods", "0 of 1 ready"),
        ]
        assert items[1]["lastAction"] is None
        assert items[3]["controls"].startswith("ReplicaSet web-")
        assert items[3]["lastAction"]["what"].startswith("Scaled down")
        head, line = (await edgek("loops", "-n", "shop")).splitlines()
        assert head.split()[:5] == ["LOOP", "STATE", "DESIRED", "READING", "CONTROLS"]
        assert line.startswith("statefulset/db ")
        assert line.endswith("db-0")
        assert "No control loops found in namespace none" in await edgek("loops", "-n", "none")


def test_an_autoscaler_shows_its_owners_report(bench):
    bench.apply(HPA)
    (hpa,) = bench.snapshot.list(HorizontalPodAutoscaler)
    cpu = {"name": "cpu", "goal": "50% of the request", "reading": "80m", "utilization": 80}
    memory = {"name": "memory", "goal": "1Gi per replica", "reading": None, "utilization": None}
    report = {
        "replicas": 3,
        "sensors": [
            {**cpu, "failed": False, "partial": "n2 is silent"},
            {**memory, "failed": True, "partial": ""},
        ],
        "lastAction": {"message": "Scaled up", "time": "1970-01-01T00:01:00Z"},
    }
    assert of_autoscaler({hpa.key: report}, hpa, bench.snapshot, 0) == ControlLoop(
        "cpu: 50% of the request, memory: 1Gi per replica",
        "80% (partial), failed",
        "Deployment web: 3 replicas",
        Action("Scaled up", 60),
    )


async def test_an_autoscaler_whose_owner_is_silent_is_still_listed(bench, tmp_path):
    bench.apply(HPA)
    async with serving(store=bench.store) as world:
        table = await Edgek(world, tmp_path)("loops")
    assert re.search(r"horizontalpodautoscaler/web .* did not answer +Deployment web ", table)


async def test_a_test_message(tmp_path):
    async with serving() as world:
        edgek, hook = Edgek(world, tmp_path), Webhook()
        docs = (secret(url=await hook.start(world.nursery)), notifier())
        await edgek("apply", "-f", "-", stdin="\n---\n".join(map(json.dumps, docs)).encode())
        assert "node n1 sent a test message" in await edgek("notify", "phone")
        hook.status = 403
        assert "HTTP status 403" in await edgek("notify", "notifier/phone", code=1)
        assert hook.states == ["Test", "Test"]


def test_pods_on_an_unreachable_node_are_not_ready(bench):
    web = bench.deployment()
    bench.cache.present(NodeLiveness({bench.node().metadata.name: Away(bench.now)}))
    assert of_workload(web, bench.snapshot, bench.now).reading == "0 of 0 ready, 3 unreachable"
