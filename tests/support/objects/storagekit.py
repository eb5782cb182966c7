"""Manifests and node reports for tests of claims and volumes."""

from __future__ import annotations

import yaml

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Apply, Create, PutStatus, Replace
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.status.behaviours import registry
from tests.support.benches.clusterkit import Cluster

GI = 2**30


def manifest(kind, name, api="v1", meta=None, **fields):
    doc = {"apiVersion": api, "kind": kind, "metadata": {"name": name, **(meta or {})}, **fields}
    return yaml.safe_dump(doc)


def claim_spec(size="1Gi", mode="ReadWriteOnce", **spec):
    return {"accessModes": [mode], "resources": {"requests": {"storage": size}}, **spec}


def claim_yaml(name="data", meta=None, **spec):
    return manifest("PersistentVolumeClaim", name, meta=meta, spec=claim_spec(**spec))


def volume_yaml(name="disk", size="1Gi", mode="ReadWriteOnce", on=(), meta=None, **spec):
    """A hostPath volume unless `spec` has another source. `on` lists the nodes of its affinity."""
    if not spec.keys() & {"nfs", "local", "hostPath"}:
        spec["hostPath"] = {"path": f"/srv/{name}"}
    if on:
        hosts = {"key": "kubernetes.io/hostname", "operator": "In", "values": list(on)}
        spec["nodeAffinity"] = {"required": {"nodeSelectorTerms": [{"matchExpressions": [hosts]}]}}
    spec = {"accessModes": [mode], "capacity": {"storage": size}, **spec}
    return manifest("PersistentVolume", name, meta=meta, spec=spec)


def class_yaml(name="ssd", provisioner="edgek.dev/local", meta=None, **fields):
    api = "storage.k8s.io/v1"
    return manifest("StorageClass", name, api, meta, provisioner=provisioner, **fields)


def pod_spec(*claims, **spec):
    volumes = [{"name": c, "persistentVolumeClaim": {"claimName": c}} for c in claims]
    return {"containers": [{"name": "c", "image": "img:1"}], "volumes": volumes, **spec}


def pod_yaml(name="app", claims=("data",), **spec):
    return manifest("Pod", name, spec=pod_spec(*claims, **spec))


def workload_yaml(name="web", claims=("data",), replicas=1, **spec):
    template = {"metadata": {"labels": {"app": name}}, "spec": pod_spec(*claims, **spec)}
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template}
    return manifest("Deployment", name, "apps/v1", spec=spec)


def storage(name="local", free=100 * GI, file_system="a", **more):
    entry = {"storageClass": name, "path": f"/data/{name}", "fileSystem": file_system}
    return {**entry, "freeBytes": free, **more}


def report(bench, node="n1", **status):
    """Set fields of a node's status, such as `storage` and `volumes`. It may be a new node."""
    key = ObjectKey(Node.KIND, "", node)
    if bench.store.get(key) is None:
        meta = {"name": node, "labels": {"kubernetes.io/hostname": node}}
        first = bench.doc(Node, "n1", "")["status"]
        doc = {"apiVersion": "v1", "kind": "Node", "metadata": meta, "status": first}
        bench.commit(Create(key, doc))
    bench.commit(PutStatus(key, {**bench.doc(Node, node, "")["status"], **status}))
    bench.settle()


def claim(bench, name="data"):
    return bench.snapshot.get(PersistentVolumeClaim, "default", name)


def volume(bench, name="disk"):
    return bench.snapshot.get(PersistentVolume, "", name)


def volumes(bench):
    return bench.snapshot.list(PersistentVolume)


def pod(bench, name="app"):
    return bench.snapshot.get(Pod, "default", name)


def refusal(waiting):
    assert not waiting.spec.node_name
    return get_condition(waiting.status.conditions, "PodScheduled").message


def state(bench, obj):
    found = registry.settled(obj, bench.snapshot, bench.now)
    return f"{found.state}: {found.reason}"


def why(bench, obj):
    return "\n".join(registry.explain(obj, bench.snapshot, bench.now))


def submit(bench, text, *, apply=True):
    """Write a manifest, or with `apply=False` a whole object, through admission."""
    doc = yaml.safe_load(text) if isinstance(text, str) else text
    meta = doc["metadata"]
    if KINDS.by_name[doc["kind"]].namespaced:
        meta.setdefault("namespace", "default")
    key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
    request = AdmissionRequest(doc, bench.store.get(key), bench.snapshot, bench.config, apply=apply)
    request = chain.run(request, chain.STEPS)
    (written,) = bench.store.commit_now([(Apply if apply else Replace)(key, request.doc)])
    bench.pump()
    return written


def three_nodes(**free):
    """A cluster whose nodes have that many GiB free, or else 100."""
    cluster = Cluster()
    for name in ("n1", "n2", "n3"):
        report(cluster, name, storage=[storage(free=free.get(name, 100) * GI)])
        label = {"kubernetes.io/hostname": name}
        cluster.edit(Node, name, lambda d, at=label: d["metadata"].update(labels=at), "")
        level = {levels.ANNOTATION: str(levels.LEVEL)}
        cluster.edit(Member, name, lambda d, at=level: d["metadata"].update(annotations=at), "")
    return cluster


def on(node):
    return {"nodeSelector": {"kubernetes.io/hostname": node}}
