"""A server with real controllers, and workloads to drain from its nodes."""

from __future__ import annotations

import time

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.kinds.persistentvolume import NODE
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create, Delete, PutStatus, Replace
from edgek.controllers import disruption
from edgek.controllers.runtime import task as runtime
from tests.support.objects.memberkit import node
from tests.support.server.command import Edgek
from tests.support.server.serverkit import FakePodIO, serving

PDB = """
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: default}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
"""
RUNNING = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
OWNER = {
    "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "u", "controller": True,
}  # fmt: skip


class Cluster(Edgek):
    async def pod(self, name, *, where="n1", bare=False):
        key = await self.world.put_pod(name, node=where, status=RUNNING, labels={"app": "web"})
        if not bare:
            doc = self.world.store.get(key)
            meta = {**doc["metadata"], "ownerReferences": [OWNER]}
            await self.world.store.commit([Replace(key, {**doc, "metadata": meta})])
        return key

    def names(self, *, leaving=False):
        docs = self.world.store.list("Pod").docs
        return {d["metadata"]["name"] for d in docs
                if bool(d["metadata"].get("deletionTimestamp")) is leaving}  # fmt: skip

    async def until(self, condition):
        with self.world.store.watch() as watcher:
            while not condition():
                await watcher.batch()

    async def end(self):
        """The node's agent: what is being deleted ends."""
        while True:
            await self.until(lambda: self.names(leaving=True))
            for name in self.names(leaving=True):
                await self.world.store.commit([Delete(ObjectKey("Pod", "default", name))])


@pytest.fixture
async def edgek(tmp_path):
    async with serving(pod_io=FakePodIO()) as world:
        await world.store.commit([node("n1"), node("n2")])

        async def control(task_status):
            await runtime.run(
                [disruption.CONTROLLER], world.cache, world.store, time.time,
                task_status=task_status,
            )  # fmt: skip

        await world.nursery.start(control)
        yield Cluster(world, tmp_path)


async def budgeted(edgek):
    doc = admit(yaml.safe_load(PDB), create=True)
    key = ObjectKey("PodDisruptionBudget", "default", "web")
    await edgek.world.store.commit([Create(key, doc)])
    return key


async def with_volume(edgek, name):
    """A StatefulSet's pod whose claim has its volume on n1."""
    size = {"storage": "1Gi"}
    modes = {"accessModes": ["ReadWriteOnce"]}
    claim = {**modes, "resources": {"requests": size}, "volumeName": name}
    volume = {**modes, "capacity": size, "hostPath": {"path": f"/srv/{name}"}}
    pod = {
        "nodeName": "n1",
        "containers": [{"name": "c", "image": "img:1"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    }
    owned = {"labels": {"app": "web"}, "ownerReferences": [{**OWNER, "kind": "StatefulSet"}]}
    for kind, meta, spec in (
        ("PersistentVolume", {"annotations": {NODE: "n1"}}, volume),
        ("PersistentVolumeClaim", {"namespace": "default"}, claim),
        ("Pod", {"namespace": "default", **owned}, pod),
    ):
        doc = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, **meta}, "spec": spec}
        key = ObjectKey(kind, meta.get("namespace", ""), name)
        await edgek.world.store.commit([Create(key, doc)])
    await edgek.world.store.commit([PutStatus(key, RUNNING)])
