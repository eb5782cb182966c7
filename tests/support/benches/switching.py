"""Workloads on a claim, and the steps that switch it to another volume."""

from __future__ import annotations

from edgek.cluster.cache import claims
from edgek.controllers.storage import superseded, switch
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    manifest,
    pod_spec,
    pod_yaml,
    three_nodes,
    volumes,
    workload_yaml,
)

TEMPLATE = {"metadata": {"labels": {"app": "a"}}, "spec": pod_spec("data")}
ONCE = {"spec": pod_spec("data", restartPolicy="Never")}
WORKLOADS = {
    "deployment": workload_yaml(),
    "statefulset": manifest(
        "StatefulSet", "db", "apps/v1",
        spec={"selector": {"matchLabels": {"app": "a"}}, "template": TEMPLATE},
    ),
    "job": manifest("Job", "work", "batch/v1", spec={"backoffLimit": 0, "template": ONCE}),
    "pod": pod_yaml(),
    "pod that never restarts": pod_yaml(restartPolicy="Never"),
}  # fmt: skip


def running(workload="deployment"):
    bench = three_nodes(n2=500)
    bench.apply(claim_yaml(), WORKLOADS[workload])
    bench.run_all()
    assert places(bench) == ["n2"]
    return bench


def places(bench):
    return [each.spec.node_name for each in bench.live()]


def current(bench):
    return claims.volume_of(claim(bench), bench.snapshot)


def commit(bench, writes):
    bench.commit(*writes)
    bench.settle()
    dispose(bench)


def dispose(bench):
    """Play the nodes that have superseded volumes."""
    bench.advance(5)
    for volume in volumes(bench):
        if writes := superseded.dispose(volume, bench.snapshot, bench.now):
            return commit(bench, writes)
    return None


def switch_to(bench, node, *, keep=False, **how):
    new = switch.successor(current(bench), node, bench.snapshot, **how)
    commit(bench, switch.switch([new], bench.snapshot, keep=keep))
