"""A node's pods over a fake runtime, with the real volume helper working on temporary files."""

from __future__ import annotations

import importlib
import json
import os
import signal
import subprocess
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from edgek.api.codec import structure_lenient
from edgek.api.kinds.persistentvolume import EPOCH, NODE, PROVISIONED_BY
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate, Apply, Create, Delete
from edgek.storage.layout import on_disk
from edgek.storage.local import disks
from tests.support.pods import podman_rig
from tests.support.pods.podman_rig import Done, FakeRoot, Rig, pod_document

ROOT_MOUNT = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"


class LocalRoot(FakeRoot):
    """Runs `on_disk`, `du` and `rm` in place, so that no virtual time passes meanwhile."""

    def __init__(self):
        super().__init__()
        self.dead = ""  # calls for paths that start with this hang until their timeout
        self.hanging = 0
        self.helpers = 0  # how often `on_disk` was started
        self.free = 1 << 39  # of a disk of 1 TiB
        self.commands = []

    async def run_in_mntns(self, pid, argv, *, stdin, timeout_s, **limits):
        await trio.lowlevel.checkpoint()
        if argv[0] == "nice":
            self.commands.append(argv[3])
            done = subprocess.run(argv, capture_output=True)  # noqa: ASYNC221
            return Done(done.stdout, done.returncode)
        if argv[-1] != on_disk.__file__:
            return await super().run_in_mntns(pid, argv, stdin=stdin)
        requests = json.loads(stdin)
        self.asked += requests
        self.helpers += 1
        if self.dead and any(request["path"].startswith(self.dead) for request in requests):
            self.hanging += 1
            await trio.sleep(timeout_s)
            self.hanging -= 1
            return Done(b"", -signal.SIGKILL)
        return Done(json.dumps([self._answer(request) for request in requests]).encode())

    def _answer(self, request):
        umask = os.umask(0)
        try:
            answer = on_disk.answer(request)
        finally:
            os.umask(umask)
        if request["do"] == "inspect" and "ok" in answer:
            answer["ok"] |= {"size": 1 << 40, "free": self.free}
        return answer


async def _ignore_real_mounts(_):
    """This machine's own mounts, which other tests change, would start rounds of checks."""


class VolumeRig(Rig):
    def __init__(self, place: Path, monkeypatch):
        super().__init__(place, image_gc_high_percent=100)  # The real disk may be nearly full.
        monitor = importlib.import_module("edgek.storage.volumes.monitor")
        monkeypatch.setattr(monitor.Monitor, "_watch_mounts", _ignore_real_mounts)
        self.root = LocalRoot()
        self.nursery = None
        self.directory = self.config.state_dir / "volumes"
        self.mounts, self.fstab = place / "mountinfo", place / "fstab"
        self.mounts.write_text(ROOT_MOUNT)
        monkeypatch.setattr(disks, "HOST_MOUNTS", self.mounts)
        monkeypatch.setattr(disks, "FSTAB", self.fstab)

    async def restart(self):
        self.stop()
        await trio.sleep(0.1)
        await self.start(self.nursery)

    def mount(self, point, source="/dev/sdb1", type_="ext4"):
        with self.mounts.open("a") as file:
            file.write(f"2 1 8:17 / {point} rw - {type_} {source} rw\n")

    def storage_class(self, name, path, **parameters):
        document = {
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
            "provisioner": "edgek.dev/local", "parameters": {"path": str(path), **parameters},
        }  # fmt: skip
        self.store.commit_now([Create(ObjectKey("StorageClass", "", name), document)])

    def claim(self, name="data", *, mode="ReadWriteOnce", **options):
        """Create a claim that is bound to the volume pvc-NAME. Return the volume's path."""
        key = ObjectKey("PersistentVolumeClaim", "default", name)
        document = {
            "apiVersion": "v1", "kind": key.kind,
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}},
        }  # fmt: skip
        self.store.commit_now(
            [Create(key, document), Allocate(key, {"spec.volumeName": f"pvc-{name}"})]
        )
        return self.bind(f"pvc-{name}", name, **options)

    def bind(self, name, claim, *, directory=None, node=podman_rig.NODE, policy="Delete", **source):
        """Create or edit a volume of the claim. It is static if it has a `source`."""
        path = (directory or self.directory) / name
        annotations = {} if "nfs" in source else {NODE: node}
        if not source:
            annotations |= {PROVISIONED_BY: "edgek.dev/local", EPOCH: "1"}
        uid = self.store.get(ObjectKey("PersistentVolumeClaim", "default", claim))["metadata"][
            "uid"
        ]
        key = ObjectKey("PersistentVolume", "", name)
        document = {
            "apiVersion": "v1", "kind": key.kind,
            "metadata": {"name": name, "annotations": annotations},
            "spec": {
                "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
                "persistentVolumeReclaimPolicy": policy,
                **(source or {"hostPath": {"path": str(path)}}),
            },
        }  # fmt: skip
        ref = {"namespace": "default", "name": claim, "uid": uid}
        self.store.commit_now([Apply(key, document), Allocate(key, {"spec.claimRef": ref})])
        return path

    def volume(self, name="pvc-data"):
        return structure_lenient(self.store.get(ObjectKey("PersistentVolume", "", name)))

    def delete_volume(self, name="pvc-data"):
        self.store.commit_now([Delete(ObjectKey("PersistentVolume", "", name))])

    def user(self, name="web", claim="data", *, source=None, **spec):
        """Create a pod that mounts the claim at /data."""
        volumes = [{"name": "v", "persistentVolumeClaim": {"claimName": claim, **(source or {})}}]
        container = {"volumeMounts": [{"name": "v", "mountPath": "/data"}]}
        return self.create(pod_document(name, volumes=volumes, container=container, **spec))

    async def use(self, name="web", claim="data", **spec):
        """Run a pod on the claim once. Return its mount."""
        self.user(name, claim, **spec)
        await self.until_phase(name, "Running")
        mount = self.data_mount()
        await self.remove(name)
        return mount

    async def remove(self, name="web"):
        self.delete(name, 1)
        await self.until(lambda: self.pod(name) is None)

    def data_mount(self):
        mounts = [m for each in self.runtime.payloads.values() for m in each.get("mounts", ())]
        return [mount for mount in mounts if mount["destination"] == "/data"][-1]

    def waiting(self, name="web"):
        states = [each.state.waiting for each in self.status(name).container_statuses]
        return next((state.message or "" for state in states if state is not None), "")

    async def until_waiting(self, words, name="web"):
        await self.until(lambda: words in self.waiting(name))

    def report(self, name="pvc-data"):
        return next((each for each in self.board.volumes if each.name == name), None)

    def storage(self, name):
        return next((s for s in self.board.storage or () if s.storage_class == name), None)


@asynccontextmanager
async def volume_rig(place, monkeypatch):
    async with trio.open_nursery() as nursery:
        rig = VolumeRig(place, monkeypatch)
        rig.nursery = nursery
        await rig.start(nursery)
        yield rig
        nursery.cancel_scope.cancel()
