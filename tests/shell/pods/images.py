"""Workloads whose images are pinned and kept, over a fake runtime."""

from __future__ import annotations

from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.meta import ObjectKey
from edgek.api.stored import update_record
from edgek.cluster.store.api import Create
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.runtime.model import Image
from tests.support.pods.podman_rig import pod_document

NAME, DIGEST = "reg.example/app:latest", f"reg.example/app@sha256:{'d' * 64}"
GOOD, BAD = Image("a" * 64), Image("b" * 64)
SPEC = pod_document("", container={"image": NAME, "imagePullPolicy": "Always"})["spec"]


def create(rig, api, kind, spec, owners=()):
    meta = {"name": "web", "namespace": "default", "ownerReferences": [*owners]}
    doc = {"apiVersion": api, "kind": kind, "metadata": meta, "spec": spec}
    (made,) = rig.store.commit_now([Create(ObjectKey(kind, "default", "web"), doc)])
    uid = made.doc["metadata"]["uid"]
    return {"apiVersion": api, "kind": kind, "name": "web", "uid": uid, "controller": True}


def web(rig):
    return rig.cache.snapshot.get(Deployment, "default", "web")


def record(rig, state, good):
    """Write what the controller would. Unless it has passed, the spec has another template."""
    update = update_record.Update(number=1, state=state, since=0.0, good=good)
    other = evolve(good, spec=evolve(good.spec, hostname="other"))
    spec = evolve(web(rig).spec, template=good if state == update_record.PASSED else other)
    new = with_annotations(evolve(web(rig), spec=spec), {f"{update_record.PREFIX}n": update.text()})
    rig.store.commit_now(edit(web(rig), new))


def start(rig, name, owner):
    doc = pod_document(name) | {"spec": SPEC}
    doc["metadata"]["ownerReferences"] = [owner]
    rig.create(doc)


async def image_of(rig, name, owner):
    start(rig, name, owner)
    await rig.until_phase(name, "Running")
    id = rig.status(name).container_statuses[0].container_id.removeprefix("podman://")
    return rig.runtime.containers[id].image_id


async def removed(rig, name):
    rig.delete(name)
    await rig.until(lambda: all(w.state.key.name != name for w in rig.pods.workers.values()))
