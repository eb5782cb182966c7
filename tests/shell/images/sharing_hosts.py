"""Hosts with fake runtimes that share one store and copy images from each other."""

from __future__ import annotations

import io
from functools import partial

import pytest
import trio

from edgek.api.codec import unstructure_part
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Create, Delete, PutStatus
from edgek.config import Config
from edgek.errors import PeerUnavailable
from edgek.host.facts.disk import Room
from edgek.host.facts.health import HealthRegistry
from edgek.images.architectures import OWN
from edgek.images.gc_task import ImageCollector
from edgek.images.imported import Imported
from edgek.images.manager import Images, ImageUnavailable, Peers
from edgek.images.sharing import Sharing
from edgek.images.store import ImageStore
from tests.fakes.podman import FakeRuntime
from tests.support.pods import archives
from tests.support.pods.podman_rig import Rig, pod_document

APP, PULLED = "docker.io/library/app:1", "reg.example/web:1"
MEMBER = {"nodeID": "id", "publicKey": "key"}


class SharingHost:
    def __init__(self, world, name):
        self.world, self.name, self.free, self.told = world, name, 90, []
        state = world.path / name
        state.mkdir()
        config = Config(node_name=name, state_dir=state, image_age_min_s=0.0, joined=world.joined)
        self.runtime, self.health = FakeRuntime(), HealthRegistry()
        self.images = Images(self.runtime, 2, Imported(state))
        self.collector = ImageCollector(
            config, self.runtime, self.health, list, self.tell,
            lambda _: Room(100 << 20, self.free << 20), self.images.imported,
        )  # fmt: skip
        self.sharing = self.collector.sharing = Sharing(
            config, world.store, world.cache, self.runtime, self.images, self.collector,
            self.health, Peers(self.fetch), lambda _: None, self.tell,
        )  # fmt: skip
        self.images.sharing = lambda: self.sharing
        self.verbs = ImageStore(
            self.runtime, self.images.imported, lambda: self.users, lambda _: None, name,
            self.images.sharing, self.images, self.sharing.snapshot,
        )  # fmt: skip
        self.users = []  # pairs of an image's id and a pod
        self.health.listen(self.put_status)

    def put_status(self):
        status = {
            "nodeInfo": {"architecture": OWN},
            "conditions": [{"type": "Ready", "status": "True"}],
        }
        if self.health.image_store is not None:
            status["imageStore"] = unstructure_part(self.health.image_store)
        self.world.store.commit_now([PutStatus(ObjectKey("Node", "", self.name), status)])

    def tell(self, _type, reason, message):
        self.told.append(f"{reason}: {message}")

    async def fetch(self, id, nodes, names, _progress):
        image = await self.world.hosts[nodes[0]].runtime.image(id)
        if image is None:
            raise PeerUnavailable("it is gone")
        self.runtime.nameless[id] = image
        await self.runtime.tag(id, names[0])

    async def load(self, name=APP, **more):
        source = io.BytesIO(archives.docker(name, layer=b"layer", **more))

        async def receive():
            return source.read()

        return (await self.verbs.load(receive, ""))[0]["id"].removeprefix("sha256:")

    async def gets(self, reference, policy="IfNotPresent", known=()):
        try:
            return (await self.images.ensure(reference, policy, self.tell, known)).id
        except ImageUnavailable as error:
            return error.message


class SharingCluster:
    def __init__(self, path, nursery):
        self.path, self.nursery, self.hosts = path, nursery, {}
        self.joined = False  # whether the next hosts have joined a cluster
        self.store, self.cache = Rig(path).store, Cache()
        self.store.commit_now(
            [
                Delete(ObjectKey("Node", "", d["metadata"]["name"]))
                for d in self.store.list("Node").docs
            ]
        )

    def create(self, kind, name, api="v1", namespace="", **fields):
        meta = {
            "name": name,
            **({"namespace": namespace} if namespace else {}),
            **fields.pop("metadata", {}),
        }
        doc = {**fields, "apiVersion": api, "kind": kind, "metadata": meta}
        return self.store.commit_now([Create(ObjectKey(kind, namespace, name), doc)])[0].doc

    async def add(self, *names):
        for name in names:
            self.create("Node", name, metadata={"labels": {"name": name}})
            host = self.hosts[name] = SharingHost(self, name)
            host.put_status()
            await self.nursery.start(host.images.run)
            self.nursery.start_soon(host.collector.run)
            self.nursery.start_soon(host.sharing.run)
        await rest()
        return [self.hosts[name] for name in names]

    def holders(self, name):
        return [host for host in self.hosts.values() if name in host.runtime.local]

    def run(self, image, node, **spec):
        owner = self.create(
            "ReplicaSet", "web", "apps/v1", "default", spec={"selector": {}, "template": {}}
        )
        ref = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "controller": True}
        spec = pod_document("web", container={"image": image})["spec"] | spec | {"nodeName": node}
        meta = {"ownerReferences": [{**ref, "uid": owner["metadata"]["uid"]}]}
        self.create("Pod", "web", namespace="default", spec=spec, metadata=meta)
        self.store.commit_now([PutStatus(ObjectKey("Pod", "default", "web"), {"phase": "Running"})])

    def away(self, *hosts):
        self.cache.present(NodeLiveness({host.name: Away(0.0) for host in hosts}))


async def rest():
    await trio.sleep(30)


@pytest.fixture
async def world(nursery, tmp_path, autojump_clock, monkeypatch):
    """The clock jumps whenever all tasks wait, so threads must not be waited for."""
    in_thread = trio.to_thread.run_sync

    async def run_sync(*args, **keywords):
        running.append(1)
        autojump_clock.autojump_threshold = float("inf")
        try:
            return await in_thread(*args, **keywords)
        finally:
            running.pop()
            autojump_clock.autojump_threshold = float("inf") if running else 0

    running = []
    monkeypatch.setattr(trio.to_thread, "run_sync", run_sync)
    made = SharingCluster(tmp_path, nursery)
    await nursery.start(partial(made.cache.run, made.store))
    return made
