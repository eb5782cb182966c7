"""A restic repository and the nodes that send to it, in memory, for the loop of BackupSchedules."""

import json
import math

import trio

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.machinery import times
from edgek.errors import PeerUnavailable, RepositoryMissing, Unavailable
from edgek.storage.backup import projects
from edgek.storage.offsite import layout, restic

STALL_S = 180  # after which the worker gives up on restic
PART_BYTES = 100 << 20
ONLY_ONE = {"last": 1, "daily": 0, "weekly": 0, "monthly": 0}


def backup_schedule(**spec):
    spec = {"repository": "/mnt/backup", "secretRef": {"name": "backup"}, **spec}
    head = {"apiVersion": "edgek.dev/v1", "kind": "BackupSchedule"}
    return {**head, "metadata": {"name": "nightly"}, "spec": spec}


def writer(*paths, namespace="default", **spec):
    """A pod that writes to these folders of its host."""
    volumes = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)]
    mounts = [{"name": each["name"], "mountPath": f"/{each['name']}"} for each in volumes]
    containers = [{"name": "c", "image": "img:1", "volumeMounts": mounts}]
    head = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "app", "namespace": namespace}}
    return {**head, "spec": {"containers": containers, "volumes": volumes, **spec}}


def static_claim(path="/srv/app/data", *, project=False, read_only=False, marks=(), type_=""):
    """A static volume of the node "old", its claim "data", and a pod that mounts that."""
    meta = {"name": "data", "namespace": "default", "uid": "uid-data"}
    size = {"storage": "1Gi"}
    spec = {"accessModes": ["ReadWriteOnce"], "storageClassName": pvc.FOLDER_CLASS * project}
    folder = {pvc.FOLDER: path, pvc.FOLDER_NODE: "old"} if project else {}
    volume = {
        "metadata": {"name": "disk", "uid": "uid-disk", "annotations": {pv.NODE: "old"}},
        "spec": spec | {
            "capacity": size, "claimRef": meta, "hostPath": {"path": path, "type": type_},
            "persistentVolumeReclaimPolicy": "Retain",
        },
    }  # fmt: skip
    claim = {
        "metadata": meta | {"annotations": {pvc.BIND_COMPLETED: "yes", **folder, **dict(marks)}},
        "spec": spec | {"volumeName": "disk", "resources": {"requests": size}},
    }
    pod = writer("/")
    source = {"claimName": "data", "readOnly": read_only}
    pod["spec"]["volumes"] = [{"name": "v0", "persistentVolumeClaim": source}]
    pod["metadata"]["uid"] = "uid-app"
    return [
        {"apiVersion": "v1", "kind": "PersistentVolume", **volume},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", **claim},
        pod,
    ]


def web(image):
    template = {"spec": {"containers": [{"name": "c", "image": image}]}}
    meta = {"name": "web", "namespace": "default"}
    return {"kind": "Deployment", "metadata": meta, "spec": {"template": template}}


def bound(*claims, namespace="default"):
    """The objects of these claims of a Repository, which make them a project."""
    docs = []
    for name in claims:
        meta = {"name": name, "namespace": namespace, "uid": f"uid-{name}"}
        claim = {"metadata": meta, "spec": {"volumeName": f"pvc-{name}"}}
        docs.append({"apiVersion": "v1", "kind": "PersistentVolumeClaim", **claim})
        docs.append({"kind": "PersistentVolume", "metadata": {"name": f"pvc-{name}"}})
    return docs


class Repository:
    """`failing` has an error by command or by source. `volumes` has each claim's node."""

    def __init__(self, volumes):
        self.volumes, self.images, self.cluster, self.docs = volumes, [], "one", []
        self.exists, self.saved, self.files, self.failing = False, [], {}, {}
        self.project_jobs = []
        self.checks = {}  # by listed path: the tags about the places below it
        self.rehearsed, self.rehearsal_s = [], 0
        self.unrestorable = {}  # by claim: the reason for which its rehearsal fails
        self.missing = {}  # the facts of each image that is out of reach
        self.calls, self.jobs, self.delay_s = [], [], lambda: 1
        self.after_forget, self.empty, self.folders = lambda: None, set(), set()
        self.is_stalled = self.has_many_files = False
        self.silent = set()  # the nodes that never answer, although they are members
        self.takes_s = {}  # by source: for how much longer it has to be sent
        self.capacity = math.inf  # in snapshots of volumes and paths
        self.unpruned = 0  # such snapshots, which are forgotten but still take room
        self.lacks_room_for = set()  # the commands that fail while it is full

    def namespace_of(self, claim):
        claims = (doc["metadata"] for doc in self.docs if doc["kind"] == "PersistentVolumeClaim")
        return next((meta["namespace"] for meta in claims if meta["name"] == claim), "default")

    def parts(self, ids=None):
        saved = (each.id for each in self.saved if ids is None or each.id in ids)
        return sum(self.files[id_] == "consistent" for id_ in saved)

    def require_room(self, parts=1):
        if self.parts() + self.unpruned + parts > self.capacity:
            raise Unavailable("the repository is full").with_facts(repository="Full")

    def points(self):
        return layout.points(self.saved)


class FakeHosts:
    """Implements `edgek.storage.backup.schedules.Hosts` for one node."""

    def __init__(self, repository, wall, reaches=lambda node: True):
        self.repository, self.wall, self.reaches = repository, wall, reaches

    async def contents(self):
        it = self.repository
        volumes = [
            {"name": f"pvc-{claim}", "namespace": it.namespace_of(claim), "claim": claim}
            | {"node": node}
            | ({"folder": f"/srv/{claim}"} if claim in it.folders else {})
            for claim, node in it.volumes.items()
        ]
        header = {"cluster": it.cluster, "created": times.epoch_to_wire(self.wall())}
        about = {"header": header, "volumes": volumes, "images": it.images}
        about |= {"missing": list(it.missing), "missingFacts": it.missing}
        return [
            about | {"warnings": [], "volumeWarnings": []},
            {},
            *it.docs,
        ]

    async def _call(self, what, node=""):
        it = self.repository
        it.calls.append(what)
        await trio.sleep(it.delay_s())
        while it.takes_s.get(what, 0) > 0 and not it.is_stalled:
            await trio.sleep(60)
            it.takes_s[what] -= 60
        if node in it.silent:
            await trio.sleep(STALL_S)
            raise PeerUnavailable(f"ask node {node}: it is silent")
        if it.is_stalled:
            await trio.sleep(STALL_S)
            raise Unavailable("the repository has not answered").with_facts(repository="Failed")
        if error := it.failing.get(what):
            raise Unavailable(error)

    def _add(self, tags, file, host=""):
        it = self.repository
        id_ = f"{len(it.files):08x}"
        it.files[id_] = file
        it.saved.append(layout.Saved(id_, self.wall(), host, tuple(tags.split(","))))
        return id_

    async def send(self, node, job, show):
        self.repository.jobs.append(job)
        self._add(job.tags, "a pass ahead")
        await self._call(job.volume or job.path or "image", node)
        self.repository.require_room()
        if not self.reaches(node):
            raise Unavailable("it is unreachable")
        empty = f",{layout.EMPTY}" * (job.path in self.repository.empty)
        checked = "".join(f",{tag}" for tag in self.repository.checks.get(job.path, ()))
        return self._add(job.tags + empty + checked, "consistent")

    async def send_project(self, node, job, show):
        it = self.repository
        it.project_jobs.append(job)
        for volume in job.parents:
            await show(volume, 1, 2)
            try:
                await self._call(volume, node)
                it.require_room(len(job.parents))
            except Unavailable as error:
                raise error.with_facts(volume=volume) from None
        if not self.reaches(node):
            raise Unavailable("it is unreachable")
        objects, _ = projects.decode_objects(it.docs)
        projects.check(job.project, job.versions, objects)
        ids = {}
        for volume in job.parents:
            claim = volume.removeprefix("pvc-")
            tags = f"{job.tags},volume={volume},claim={job.project}/{claim},origin=uid-{claim}:1"
            tags += f",{layout.EMPTY}" * (volume in it.empty)
            tags += f",{layout.MANY_FILES}" * it.has_many_files
            draft = self._add(tags, "a pass ahead", node)
            ids[volume] = self._add(f"{tags},draft={draft}", "consistent", node)
        return ids

    async def put(self, schedule, tags, docs):
        await self._call("point")
        return self._add(tags, docs)

    async def listing(self, schedule):
        await self._call("snapshots")
        if not self.repository.exists:
            raise RepositoryMissing(restic.MISSING)
        return sorted(self.repository.saved, key=lambda each: each.time)

    async def restic(self, schedule, command, *args):
        await self._call(command)
        it = self.repository
        it.exists |= command == "init"
        is_in_place = any(arg.startswith("--unsafe") for arg in args)
        if command in it.lacks_room_for and not ("--no-lock" in args or is_in_place):
            it.require_room()
        if command == "check":
            it.calls.append(args[0])
        elif command == "forget":
            await self.forget_without_lock(schedule, args)
        elif command == "stats":
            return json.dumps({"total_size": it.parts(args) * PART_BYTES}).encode()
        elif command == "cat":
            return b'{"id": "1"}'
        if is_in_place:
            await self._call("prune in place")
        if command == "prune" or "--prune" in args:
            it.unpruned = 0
        return b""

    async def rehearse(self, schedule, part, sample_bytes, show, *, tries_all):
        it = self.repository
        it.rehearsed.append((part.get("claim"), "all" if tries_all else sample_bytes))
        await trio.sleep(it.rehearsal_s)
        if reason := it.unrestorable.get(part.get("claim")):
            raise Unavailable("./a.jpg could not be restored").with_facts(restore=reason)
        return {"files": 7 if tries_all else 3, "total_files": 7, "skipped": ""}

    async def forget_without_lock(self, schedule, ids):
        it = self.repository
        it.unpruned += it.parts(ids)
        it.saved = [each for each in it.saved if each.id not in ids]
        it.after_forget()
