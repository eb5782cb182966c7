"""The applications with volumes and identities that simulated people run."""

from __future__ import annotations

from typing import Any

from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from tests.simulation.storage.drive import FOLDERS, ROOT

Doc = dict[str, Any]

CLAIM_SPEC = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
COMPLETIONS = 3


def stateful_set(
    app: str, replicas: int, image: str = "img:1", *, claims: bool = False, **spec: Any
) -> Doc:
    spec |= {"replicas": replicas, "serviceName": app, **_selected(app, image)}
    if claims:
        spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": CLAIM_SPEC}]
    return _doc("apps/v1", "StatefulSet", app, app, spec)


def claim(name: str, app: str, **spec: Any) -> Doc:
    return _doc("v1", "PersistentVolumeClaim", name, app, CLAIM_SPEC | spec)


def folder_claim(name: str, app: str, node: str) -> Doc:
    doc = claim(name, app)
    doc["metadata"]["annotations"] = {FOLDER: f"{FOLDERS}/{name}", FOLDER_NODE: node}
    return doc


def deployment(name: str, app: str, image: str = "img:1") -> Doc:
    """It mounts the claim of its own name."""
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]
    spec = {"replicas": 1, "strategy": {"type": "Recreate"}}
    return _doc("apps/v1", "Deployment", name, app, spec | _selected(name, image, volumes=volumes))


def replica(name: str, app: str, **spec: Any) -> Doc:
    """It copies the claim of its own name."""
    spec = {"claimName": name, "interval": "1m", **spec}
    return _doc("edgek.dev/v1", "VolumeReplica", name, app, spec)


def policy(app: str, **spec: Any) -> Doc:
    spec["targets"] = {"selector": {"matchLabels": {"app": app}}}
    return _doc("edgek.dev/v1", "WorkloadPolicy", app, app, spec)


def fence(app: str) -> Doc:
    return policy(app, onPartition="witness")


def replicated(app: str, image: str = "img:1", *, automatic: bool = False) -> list[Doc]:
    rule = {"autoPromote": {"maxAge": "10m"}} if automatic else {}
    docs = [claim(app, app), deployment(app, app, image), replica(app, app, **rule)]
    return [fence(app), *docs] if automatic else docs


def static_volume(name: str, app: str) -> Doc:
    spec = {
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "storageClassName": "manual", "hostPath": {"path": f"{ROOT}/{name}"},
    }  # fmt: skip
    return _doc("v1", "PersistentVolume", name, app, spec)


def daemon_set(app: str, image: str = "img:1") -> Doc:
    return _doc("apps/v1", "DaemonSet", app, app, _selected(app, image))


def job(app: str, **spec: Any) -> Doc:
    spec = _job_spec(app, completions=COMPLETIONS, parallelism=2, **spec)
    return _doc("batch/v1", "Job", app, app, spec)


def cron_job(app: str, policy: str = "Allow", **job_spec: Any) -> Doc:
    spec = {
        "schedule": "* * * * *", "timeZone": "UTC", "concurrencyPolicy": policy,
        "successfulJobsHistoryLimit": 1,
        "jobTemplate": {"spec": _job_spec(app, completions=1, **job_spec)},
    }  # fmt: skip
    return _doc("batch/v1", "CronJob", app, app, spec)


def _job_spec(app: str, **spec: Any) -> Doc:
    return {"template": _template(app, "img:1", restartPolicy="Never"), "backoffLimit": 50, **spec}


def _selected(app: str, image: str, **pod: Any) -> Doc:
    return {"selector": {"matchLabels": {"app": app}}, "template": _template(app, image, **pod)}


def _template(app: str, image: str, **pod: Any) -> Doc:
    containers = [{"name": "c", "image": image}]
    return {"metadata": {"labels": {"app": app}}, "spec": {"containers": containers, **pod}}


def _doc(version: str, kind: str, name: str, app: str, spec: Doc) -> Doc:
    meta = {"name": name, "labels": {"app": app}}
    if kind != "PersistentVolume":
        meta["namespace"] = "default"
    return {"apiVersion": version, "kind": kind, "metadata": meta, "spec": spec}
