"""The requests that edgek and Kubernetes both get."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

from racekit.client import Address
from racekit.engine import Orchestrator
from racekit.images import COPY_PAGE, IMAGE, PAGE, PORT
from tests.support.polling import until

Document = dict[str, Any]
CORE = "/api/v1/namespaces/default"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
JOBS = "/apis/batch/v1/namespaces/default/jobs"
STORAGE = {"storage": "100Mi"}


def manifest(version: str, kind: str, name: str, **fields: object) -> Document:
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields}


def container(name: str, **fields: object) -> Document:
    return {"name": name, "image": IMAGE, "imagePullPolicy": "IfNotPresent", **fields}


def server(tag: str, root: str = "/www", **fields: object) -> Document:
    variables = [{"name": "TAG", "value": tag}, {"name": "ROOT", "value": root}]
    return container("web", env=variables, ports=[{"containerPort": PORT}], **fields)


def template(name: str, main: Document, **fields: object) -> Document:
    spec = {"automountServiceAccountToken": False, "enableServiceLinks": False, **fields}
    return {"metadata": {"labels": {"app": name}}, "spec": {"containers": [main], **spec}}


class Manifests(Orchestrator):
    def submit(self, name: str, replicas: int | None = None) -> Address:
        return self._deploy(name, replicas or 1, template(name, server(name)))

    def submit_typical(self, name: str) -> Address:
        page = manifest("v1", "ConfigMap", name, data={"index.html": PAGE})
        self.api.post(f"{CORE}/configmaps", page)
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": STORAGE}}
        claim = manifest("v1", "PersistentVolumeClaim", name, spec=spec)
        self.api.post(f"{CORE}/persistentvolumeclaims", claim)
        volumes = [
            {"name": "config", "configMap": {"name": name}},
            {"name": "data", "persistentVolumeClaim": {"claimName": name}},
        ]
        mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes]
        probe = {"httpGet": {"port": PORT}, "periodSeconds": 1}
        first = container("copy", command=["/bin/sh", "-c", COPY_PAGE], volumeMounts=mounts)
        main = server(name, "/data", volumeMounts=mounts, readinessProbe=probe)
        return self._deploy(name, 1, template(name, main, initContainers=[first], volumes=volumes))

    def _deploy(self, name: str, replicas: int, pod: Document) -> Address:
        labels = pod["metadata"]["labels"]
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
        self.api.post(DEPLOYMENTS, manifest("apps/v1", "Deployment", name, spec=spec))
        spec = {"selector": labels, "ports": [{"port": 80, "targetPort": PORT}]}
        made = self.api.post(f"{CORE}/services", manifest("v1", "Service", name, spec=spec))
        return made["spec"].get("clusterIP") or self._cluster_ip(name), 80

    def _cluster_ip(self, name: str) -> str:
        def allocated() -> str:
            return self.api.get(f"{CORE}/services/{name}")["spec"].get("clusterIP", "")

        return until(allocated, f"{name} has an address", every_s=0.01)

    def is_ready(self, name: str) -> bool:
        return True  # A Service leads only to ready pods.

    def scale(self, name: str, replicas: int) -> None:
        self._patch(name, replicas=replicas)

    def update(self, name: str, tag: str) -> None:
        self._patch(name, template=template(name, server(tag)))

    def _patch(self, name: str, **spec: object) -> None:
        kind = "application/merge-patch+json"
        self.api.send("PATCH", f"{DEPLOYMENTS}/{name}", {"spec": spec}, kind)

    def addresses(self, name: str) -> Iterator[list[Address]]:
        yield [(self._cluster_ip(name), 80)]

    def jobs(self, count: int, at_once: int) -> Iterator[None]:
        pod = template("jobs", container("job", command=["/bin/true"]), restartPolicy="Never")
        spec = {"completions": count, "parallelism": at_once, "template": pod}
        self.api.post(JOBS, manifest("batch/v1", "Job", "jobs", spec=spec))
        query = {"labelSelector": "app=jobs", "fieldSelector": "status.phase=Succeeded"}
        seen = set()
        for event in self.api.stream(f"{CORE}/pods?watch=true&{urlencode(query)}"):
            if event["type"] == "ADDED" and (uid := event["object"]["metadata"]["uid"]) not in seen:
                seen.add(uid)
                yield
