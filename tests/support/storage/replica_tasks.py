"""One node's volumes and replicas in real directories, with copies that are faked."""

from __future__ import annotations

import time
from contextlib import nullcontext
from functools import partial

import pytest
import trio
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate, Apply, Create, PutStatus
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Unavailable
from edgek.server.context import Context
from edgek.storage.copies.interface import Copy
from edgek.storage.layout import records
from edgek.storage.volumes.volumes import NodeVolumes
from tests.support.objects.memberkit import member
from tests.support.objects.memberkit import node as other_node
from tests.support.objects.storagekit import storage
from tests.support.pods.podman_rig import NODE
from tests.support.storage.pauses import last_pass

KEY = ObjectKey("VolumeReplica", "default", "spare")
CLAIM = ObjectKey("PersistentVolumeClaim", "default", "data")


class FakeCopies:
    """Keeps each copy as a directory, and counts the calls that would start a process."""

    def __init__(self):
        self.here, self.sent, self.listings, self.failure = {}, [], 0, ""
        self.trashed, self.freeze_s = [], 0.25
        self.unwatched = ""
        self.workers = self

    async def send(self, volume, node, name, *, pause, stage, progress):
        self.sent.append(trio.current_time())
        await last_pass(pause, partial(trio.sleep, self.freeze_s))
        await trio.sleep(1 - self.freeze_s)
        if self.failure:
            raise Unavailable(self.failure)
        copy = copy_of(volume, node, name, time.time() + len(self.sent))
        return evolve(copy, point=stage.point, unwatched=self.unwatched)

    async def switch(self, node, names, point, unchanged):
        pass

    def freeze_together(self, volumes, limit_s):
        return nullcontext()

    async def list(self):
        self.listings += 1
        return [copy for copy, _ in self.here.values()]

    async def path(self, name):
        return self.here[name][1]

    async def query(self, what, job):
        assert job.name in ("damage", "check_to_restore")
        return {"count": 0, "topmost": []}

    async def require_room(self, name, volume):
        pass

    async def activate(self, name, volume):
        self.here.pop(name)[1].rename(volume.spec.host_path.path)

    async def discard(self, name, former):
        if self.here.pop(name, None):
            self.trashed.append(records.claim_in(former).key)


def copy_of(volume, node, name, taken_at):
    return Copy(
        name=name, node=node, claim_uid=volume.claim_uid(), epoch=1, taken_at=taken_at,
        atomic=True, size_bytes=1, written_bytes=1000,
    )  # fmt: skip


@pytest.fixture
def copies(monkeypatch):
    fake = FakeCopies()
    shared = property(lambda _: fake, lambda *_: None)
    monkeypatch.setattr(NodeVolumes, "copies", shared, raising=False)
    return fake


async def replicated(rig, on=NODE):
    """Create a used claim on a node, the node `other`, and a replica on the second of the two."""
    rig.store.commit_now([member(NODE), member("other"), other_node("other")])
    rig.store.commit_now([PutStatus(ObjectKey("Node", "", "other"), {"storage": [storage()]})])
    rig.claim()
    await rig.use()
    if on != NODE:
        rig.store.commit_now(edit(rig.volume(), with_annotations(rig.volume(), {pv.NODE: on})))
    classed = evolve(rig.volume().spec, storage_class_name="local")
    rig.store.commit_now(edit(rig.volume(), evolve(rig.volume(), spec=classed)))
    spec = {"claimName": "data", "interval": "1m"}
    meta = {"name": KEY.name, "namespace": KEY.namespace}
    replica = {"apiVersion": "edgek.dev/v1", "kind": KEY.kind, "metadata": meta, "spec": spec}
    rig.store.commit_now([Create(KEY, replica)])


def status(rig):
    return structure_lenient(rig.store.get(KEY)).status


async def holding(rig, copies):
    """This node has a copy of which the status knows nothing, and starts again."""
    await replicated(rig, on="other")
    rig.store.commit_now([PutStatus(KEY, {"node": NODE})])
    await trio.sleep(5)
    name = replicas.copy_name(rig.cache.snapshot.find(KEY), rig.cache.snapshot)
    path = rig.directory / ".edgek" / "copies" / name
    path.mkdir(parents=True)
    (path / "rows").write_text("42")
    copies.here[name] = copy_of(rig.volume(), NODE, name, 1_700_000_000), path
    await rig.restart()
    await rig.until(lambda: status(rig).copy)


async def in_use(rig, **spec):
    """The pod `web` runs on the replicated volume, which is on this node."""
    await replicated(rig)
    await rig.until(lambda: status(rig).copy)
    set_spec(rig, **spec)
    rig.user()
    await rig.until_phase("web", "Running")


def set_spec(rig, **spec):
    document = rig.store.get(KEY)
    rig.store.commit_now([Apply(KEY, {**document, "spec": {**document["spec"], **spec}})])


def runs(rig):
    return any(rig.pods.processes().values())


def context(rig, **more):
    async def volumes():
        return rig.pods.storage.volumes.get()

    more["replicas"] = lambda: rig.pods.storage.replicas.built
    return Context(rig.config, rig.store, rig.cache, None, dict, volumes=volumes, **more)


async def supersede(rig, marks):
    """Bind the claim to a volume of epoch 2 on another node."""
    rig.bind("pvc-next", "data", node="other")
    old, new = rig.volume(), rig.volume("pvc-next")
    writes = edit(new, with_annotations(new, {pv.EPOCH: "2"}))
    named = Allocate(old.claim_key(), {"spec.volumeName": "pvc-next"})
    rig.store.commit_now([*writes, *edit(old, with_annotations(old, marks)), named])
    await trio.sleep(5)


async def filled(rig, name="data", **options):
    path = rig.claim(name, **options)
    volumes = rig.pods.storage.volumes.get()
    assert await volumes.ensure(rig.volume(f"pvc-{name}")) == path
    (path / "rows").write_text(name)
    await trio.sleep(5)
    return path


async def listed(rig, which):
    return await getattr(rig.pods.storage.volumes.get(), which)()
