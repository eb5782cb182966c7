"""Workloads in a namespace with a ResourceQuota or a LimitRange."""

import json

import pytest

from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.controllers.policies import LOST_AFTER_S
from edgek.status.behaviours.registry import explain, settled
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.support.objects.quotakit import claim, container, limits, pod, quota

LABELS = {"app": "web"}
TEMPLATE = {"metadata": {"labels": LABELS}, "spec": {"containers": [container()]}}
SELECTING = {"selector": {"matchLabels": LABELS}, "template": TEMPLATE}
ONCE = {"template": {"spec": {**TEMPLATE["spec"], "restartPolicy": "Never"}}}
SPECS = {
    "Deployment": {**SELECTING, "replicas": 3},
    "StatefulSet": {**SELECTING, "replicas": 3, "podManagementPolicy": "Parallel"},
    "DaemonSet": SELECTING,
    "Job": {**ONCE, "parallelism": 3, "completions": 3},
    "CronJob": {"schedule": "* * * * *", "jobTemplate": {"spec": ONCE}},
}


def workload(kind, **spec):
    version = "batch/v1" if "Job" in kind else "apps/v1"
    meta = {"name": "web"}
    return {"apiVersion": version, "kind": kind, "metadata": meta, "spec": SPECS[kind] | spec}


def apply(bench, *documents):
    bench.apply(*map(json.dumps, documents))
    bench.run_all()


def verdict(bench, kind, name="web"):
    return settled(bench.snapshot.find(ObjectKey(kind, "default", name)), bench.snapshot, bench.now)


@pytest.mark.parametrize(
    ("kind", "resource", "room", "wanted"),
    [("Deployment", "pods", 2, 3), ("StatefulSet", "pods", 2, 3), ("Job", "pods", 2, 3),
     ("DaemonSet", "pods", 0, 1), ("Deployment", "count/replicasets.apps", 0, 3),
     ("CronJob", "count/jobs.batch", 0, 1)],
)  # fmt: skip
def test_a_workload_takes_the_room_reports_the_rest_and_retries(kind, resource, room, wanted):
    bench = Bench()
    apply(bench, quota({resource: room}), workload(kind))
    bench.advance(61)
    assert len(bench.pods()) == room
    found = verdict(bench, kind)
    assert found.state == "Unsettled"
    assert f"exceeded quota: q, requested: {resource}=1, used: {resource}={room}" in found.reason
    assert any("FailedCreate" in str(e) and "exceeded quota" in str(e) for e in bench.events())
    apply(bench, quota({resource: wanted}))
    if resource != "pods":
        bench.advance(15)
        bench.run_all()
    assert len(bench.pods()) == wanted
    assert verdict(bench, kind).state == "Settled"


def test_a_pod_that_ends_makes_room():
    bench = Bench()
    apply(bench, quota({"pods": 3}), pod("bare"), workload("Deployment"))
    assert len(bench.live()) == 3
    bench.fail_pod(bench.snapshot.get(Pod, "default", "bare"))
    bench.run_all()
    assert bench.deployment().status.available_replicas == 3


def test_a_stateful_set_creates_no_pod_whose_claim_does_not_fit():
    bench = Bench()
    templates = [claim("data", "1Gi")]
    apply(bench, quota({"requests.storage": "2Gi"}))
    apply(bench, workload("StatefulSet", volumeClaimTemplates=templates))
    assert len(bench.pods()) == 2
    assert "used: requests.storage=2Gi" in verdict(bench, "StatefulSet").reason


def test_pods_get_defaults_and_an_exceeded_quota_shows():
    bench = Bench()
    apply(bench, limits(default={"memory": "512Mi"}))
    bench.apply(deployment_yaml(replicas=3))
    bench.run_all()
    apply(bench, quota({"limits.memory": "1Gi", "count/deployments.apps": 5}))
    used = bench.doc(ResourceQuota, "q")["status"]["used"]
    assert used == {"limits.memory": "1536Mi", "count/deployments.apps": "1"}
    found = verdict(bench, "ResourceQuota", "q")
    assert found.state == "Unsettled"
    assert "used: limits.memory=1536Mi, limited: limits.memory=1Gi" in found.reason
    (stored,) = bench.snapshot.list(ResourceQuota)
    assert "limits.memory: 1536Mi of 1Gi used" in explain(stored, bench.snapshot, bench.now)
    bench.scale("web", 2)
    bench.run_all()
    assert verdict(bench, "ResourceQuota", "q").state == "Settled"


def test_a_full_quota_does_not_block_a_failover():
    cluster = Cluster()
    cluster.apply(json.dumps(quota({"pods": 3})), deployment_yaml(replicas=3))
    cluster.serve()
    assert len(cluster.on("n2")) == 1
    cluster.away("n2")
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    assert len(cluster.on("n1", "n3")) == 3
    assert cluster.doc(ResourceQuota, "q")["status"]["used"] == {"pods": "3"}
    cluster.scale("web", 4)
    cluster.serve()
    assert len(cluster.on("n1", "n3")) == 3
