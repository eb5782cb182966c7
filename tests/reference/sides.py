"""The two systems that a scenario is played to. Both offer the same few operations on documents.

`changes(seconds)` lets at least that much time pass, and more until the controllers are idle. It
returns the watch events since its last call, as (type, document).
"""

from __future__ import annotations

import json
import queue
import threading
import time
from contextlib import suppress

import requests

from edgek.api.meta import ObjectKey
from edgek.api.stored.home import HOME
from edgek.cluster.store.api import Create, PutStatus, Replace
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.server.rest.write import DeleteOptions
from tests.support.benches.controllerkit import NODE, Bench
from tests.support.server.kubernetes import ControlPlane

LABEL = (
    "scenario"  # Scenarios share one Kubernetes. This label tells their nodes and volumes apart.
)
# Kubernetes counts as idle after this long without a change. Its Job controller collects changes
# for 1 s, and the shortest delay that a scenario waits for is 10 s.
QUIET_S = 3.0
PATHS = {
    "Node": "/api/v1/nodes",
    "PersistentVolume": "/api/v1/persistentvolumes",
    "StorageClass": "/apis/storage.k8s.io/v1/storageclasses",
    "Pod": "/api/v1/namespaces/{}/pods",
    "PersistentVolumeClaim": "/api/v1/namespaces/{}/persistentvolumeclaims",
    "ControllerRevision": "/apis/apps/v1/namespaces/{}/controllerrevisions",
    "DaemonSet": "/apis/apps/v1/namespaces/{}/daemonsets",
    "Deployment": "/apis/apps/v1/namespaces/{}/deployments",
    "StatefulSet": "/apis/apps/v1/namespaces/{}/statefulsets",
    "CronJob": "/apis/batch/v1/namespaces/{}/cronjobs",
    "Job": "/apis/batch/v1/namespaces/{}/jobs",
}


def is_namespaced(kind: str) -> bool:
    return "{}" in PATHS[kind]


class Kubernetes:
    def __init__(self, plane: ControlPlane, namespace: str) -> None:
        self.plane, self.namespace = plane, namespace
        self.events: queue.Queue[tuple[str, dict]] = queue.Queue()
        plane.call("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        for kind in PATHS:
            query = {"watch": "1"}
            if not is_namespaced(kind):
                query["labelSelector"] = f"{LABEL}={namespace}"
            stream = plane.request("GET", PATHS[kind].format(namespace), params=query, stream=True)
            stream.raise_for_status()
            threading.Thread(target=self._watch, args=(stream,), daemon=True).start()

    def _watch(self, stream: requests.Response) -> None:
        with stream, suppress(requests.RequestException):  # It ends with the control plane.
            for line in stream.iter_lines(chunk_size=None):
                event = json.loads(line)
                self.events.put((event["type"], event["object"]))

    def now(self) -> float:
        return time.time()

    def changes(self, seconds: float = 0) -> list[tuple[str, dict]]:
        time.sleep(seconds)
        found = []
        with suppress(queue.Empty):
            while True:
                found.append(self.events.get(timeout=QUIET_S))
        return found

    def create(self, doc: dict) -> None:
        self.plane.call("POST", PATHS[doc["kind"]].format(self.namespace), doc)

    def replace(self, doc: dict) -> None:
        self.plane.call("PUT", self._path(doc), doc)

    def put_status(self, doc: dict) -> None:
        self.plane.call("PUT", f"{self._path(doc)}/status", doc)

    def delete(self, doc: dict, grace_s: int | None = None, cascade: str = "Background") -> None:
        options = {"gracePeriodSeconds": grace_s, "propagationPolicy": cascade}
        self.plane.call("DELETE", self._path(doc), options)

    def _path(self, doc: dict) -> str:
        path = "/api/v1/namespaces" if doc["kind"] == "Namespace" else PATHS[doc["kind"]]
        return f"{path.format(self.namespace)}/{doc['metadata']['name']}"


class Edgek:
    def __init__(self, namespace: str) -> None:
        self.bench = Bench()
        self.watch = self.bench.store.watch(list(PATHS))
        self.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}})

    def now(self) -> float:
        return self.bench.now

    def changes(self, seconds: float = 0) -> list[tuple[str, dict]]:
        self.bench.advance(seconds + QUIET_S)
        events, self.watch._buffer = self.watch._buffer, []
        return [(event.type.name, json.loads(json.dumps(event.doc))) for event in events]

    def create(self, doc: dict) -> None:
        self.bench.commit(Create(_key(doc), self._admit(doc, None)))

    def replace(self, doc: dict) -> None:
        self.bench.commit(Replace(_key(doc), self._admit(doc, self.bench.store.get(_key(doc)))))

    def put_status(self, doc: dict) -> None:
        self.bench.commit(PutStatus(_key(doc), doc["status"]))

    def delete(self, doc: dict, grace_s: int | None = None, cascade: str = "Background") -> None:
        self.bench.commit(DeleteOptions(grace_s, cascade).write(_key(doc), doc))

    def _admit(self, doc: dict, old):
        request = AdmissionRequest(
            doc, old, self.bench.snapshot, self.bench.config, home=lambda: {HOME: NODE}
        )
        return chain.run(request, chain.STEPS).doc


def _key(doc: dict) -> ObjectKey:
    meta = doc["metadata"]
    return ObjectKey(doc["kind"], meta.get("namespace") or "", meta["name"])
