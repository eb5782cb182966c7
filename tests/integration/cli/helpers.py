"""Objects and steps that several tests of the command share."""

from __future__ import annotations

import re

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete, PutStatus
from edgek.errors import EdgekError
from tests.support.server.command import COMMAND


def names(edgek, kind="ConfigMap", namespace="default"):
    docs = edgek.world.store.list(kind, namespace).docs
    metas = (doc["metadata"] for doc in docs)
    return sorted(meta["name"] for meta in metas if not meta.get("deletionTimestamp"))


async def create(edgek, name, *options):
    file = edgek.home / f"{name}.kubeconfig"
    with file.open("w") as output:
        argv = [*COMMAND, "user", "create", name, *options]
        await trio.run_process(argv, stdout=output, env=edgek.environment)
    return file


async def forwarded(edgek, nursery, *words):
    """The process, and the port it listens on."""
    process = await nursery.start(edgek.run, "port-forward", *words)
    said = b""
    while not (found := re.search(rb"from 127.0.0.1:(\d+) -> 7\n", said)):
        data = await process.stdout.receive_some()
        assert data, said
        said += data
    return process, int(found[1])


@pytest.fixture
def folder(edgek, monkeypatch):
    (path := edgek.home / "blog").mkdir()
    monkeypatch.chdir(path)
    return path


def config_map(name):
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n"


POD = "{metadata: {labels: {app: %s}}, spec: {%s containers: [{name: c, image: 'img:1'}]}}"
APP = """
apiVersion: apps/v1
kind: %s
metadata: {name: %s, namespace: %s}
spec: {%s selector: {matchLabels: {app: %s}}, template: %s}
"""
HPA = """
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, maxReplicas: 5}
"""


def app(kind, name, spec="", namespace="default"):
    return APP % (kind, name, namespace, spec, name, POD % (name, ""))


RUNNING = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}


async def run_pods(store):
    """What the node's agent does."""
    with store.watch() as watcher:
        while True:
            for doc in store.list("Pod").docs:
                key, uid = (
                    ObjectKey("Pod", "default", doc["metadata"]["name"]),
                    doc["metadata"]["uid"],
                )
                try:
                    if doc["metadata"].get("deletionTimestamp"):
                        await store.commit([Delete(key, uid=uid)])
                    elif doc["spec"].get("nodeName") and doc["status"]["phase"] == "Pending":
                        await store.commit([PutStatus(key, RUNNING, uid=uid)])
                except EdgekError:
                    continue  # A controller was faster.
            await watcher.batch()


async def put_claim(world, name, volume=None):
    key = ObjectKey("PersistentVolumeClaim", "default", name)
    spec = {"resources": {"requests": {"storage": "1Gi"}}} | (
        {"volumeName": volume} if volume else {}
    )
    meta = {"name": name, "namespace": "default"}
    doc = {"apiVersion": "v1", "kind": key.kind, "metadata": meta, "spec": spec}
    (written,) = await world.store.commit([Create(key, doc)])
    return {**meta, "uid": written.doc["metadata"]["uid"]}
