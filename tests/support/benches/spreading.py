"""Workloads that are spread over hosts, and rebalanced between them."""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.workload import MOVED_FROM
from edgek.cluster.cache.node_liveness import BACK_S
from edgek.controllers.policies import LOST_AFTER_S
from tests.support.objects.storagekit import manifest, three_nodes, workload_yaml

HOST = "kubernetes.io/hostname"
WEB = {"matchLabels": {"app": "web"}}
RULE = {"maxSkew": 1, "topologyKey": HOST, "whenUnsatisfiable": "DoNotSchedule"}
WITNESS = {"targets": {"selector": WEB}, "onPartition": "witness"}
FENCE = manifest("WorkloadPolicy", "f", "edgek.dev/v1", spec=WITNESS)


def web(replicas=3, claims=(), **spec):
    return workload_yaml(claims=claims, replicas=replicas, **spec)


def budget(least):
    spec = {"selector": {}, "minAvailable": least}
    return manifest("PodDisruptionBudget", "b", "policy/v1", spec=spec)


def places(cluster):
    return sorted(p.spec.node_name for p in cluster.live() if podstate.is_active(p))


def newcomers(cluster):
    moved = (p for p in cluster.live() if MOVED_FROM in p.metadata.annotations)
    return [p for p in moved if not podstate.is_ready(p)]


def label(cluster, name, **labels):
    labels = {HOST: name, **labels}
    cluster.edit(Node, name, lambda d: d["metadata"].update(labels=labels), "")


def reboot(cluster, *names):
    """The nodes are replaced and return. The result is their pods, which are starting again."""
    lost = cluster.on(*names)
    cluster.away(*names)
    cluster.advance(LOST_AFTER_S)
    cluster.serve()
    cluster.advance(60)
    cluster.back(*names)
    for pod in lost:
        cluster.run_pod(pod, ready=False)
    cluster.advance(BACK_S)
    cluster.everybody()
    cluster.advance(BACK_S)
    return lost


def running(*manifests):
    cluster = three_nodes()
    cluster.apply(*manifests)
    cluster.run_all()
    return cluster


def crowded(*manifests):
    """The pods were created while only n1 was there. The other nodes have just returned."""
    cluster = three_nodes()
    cluster.away("n2", "n3")
    cluster.apply(*manifests)
    cluster.serve()
    cluster.back("n2", "n3")
    cluster.everybody()
    return cluster


QUOTA = manifest("ResourceQuota", "q", spec={"hard": {"pods": "3"}})
SCRATCH = [{"name": "v", "emptyDir": {}}]


def policy(name="spread", selector=None, **spec):
    spec = {"targets": {"selector": selector or {}}, "rebalance": True, **spec}
    return manifest("WorkloadPolicy", name, "edgek.dev/v1", spec=spec)


def app(name, replicas=1, **spec):
    return workload_yaml(name, claims=(), replicas=replicas, **spec)


def prefers(host):
    term = {"matchExpressions": [{"key": HOST, "operator": "In", "values": [host]}]}
    wish = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 9, "preference": term}]}
    return {"affinity": {"nodeAffinity": wish}}


def finish(cluster):
    """Let every move happen. Return their targets."""
    targets = []
    cluster.advance(60)
    while new := newcomers(cluster):
        assert len(new) == 1
        targets.append(new[0].spec.node_name)
        assert len(targets) < 50
        cluster.run_pod(new[0])
        cluster.advance(60)
    return targets
