"""Manifests of StatefulSets, and the state of their pods and claims on a bench."""

from __future__ import annotations

import yaml

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.pod import Pod
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import Bench
from tests.support.objects.storagekit import report, storage

CLAIM = {
    "metadata": {"name": "data"},
    "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}},
}
PARALLEL = {"podManagementPolicy": "Parallel"}


def document(image="img:1", name="db", **spec):
    template = {
        "metadata": {"labels": {"app": "db"}},
        "spec": {"containers": [{"name": "c", "image": image}]},
    }
    base = {"replicas": 3, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {**base, "template": template, **spec},
    }


def manifest(image="img:1", **spec):
    return yaml.safe_dump(document(image, **spec))


def policy(**spec):
    head = {"apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy"}
    meta = {"name": "db", "namespace": "default"}
    return {**head, "metadata": meta, "spec": {"targets": {"selector": {}}, **spec}}


def running(**spec):
    bench = Bench()
    report(bench, storage=[storage()])
    bench.apply(manifest(**spec))
    bench.run_all()
    bench.log.clear()
    return bench


def steps(bench):
    """Return the creations (+) and deletions (-) of pods since the last call, by ordinal."""
    bench.settle()
    words = [line.split() for line in bench.log if line.startswith("statefulset:")]
    bench.log.clear()
    signs = {"create": "+", "delete": "-"}
    found = (w for w in words if w[1] in signs and w[2] == "Pod")
    return " ".join(signs[w[1]] + w[3].rpartition("-")[2] for w in found)


def sts(bench):
    return bench.snapshot.get(StatefulSet, "default", "db")


def pod(bench, ordinal):
    return bench.snapshot.get(Pod, "default", f"db-{ordinal}")


def state(bench):
    return settled(sts(bench), bench.snapshot, bench.now)


def claimed(deleted="Retain", scaled="Retain", replicas=2):
    retention = {"whenDeleted": deleted, "whenScaled": scaled}
    return {
        "replicas": replicas,
        "volumeClaimTemplates": [CLAIM],
        "persistentVolumeClaimRetentionPolicy": retention,
        **PARALLEL,
    }


def claims(bench):
    found = bench.snapshot.list(PersistentVolumeClaim)
    return {c.metadata.name: c.metadata.uid for c in found if not c.metadata.deletion_timestamp}
