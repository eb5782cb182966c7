"""Adapts a backup's objects to a host that replaces the old ones. It is pure."""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.store.api import Document, key_in
from edgek.controllers.storage import places
from edgek.projects import stopping
from edgek.storage.backup import folders, old_folders
from edgek.storage.backup.plan import CLAIM, VOLUME
from edgek.util.classes import evolve

_TEMPLATES = {
    **dict.fromkeys(("Deployment", "ReplicaSet", "StatefulSet", "Job"), ("spec", "template")),
    "CronJob": ("spec", "jobTemplate", "spec", "template"),
    "ControllerRevision": ("data", "spec", "template"),
}


class Data(NamedTuple):
    """A volume whose files the backup has."""

    volume: str
    project: str
    claim: str
    node: str  # where it was
    size_bytes: int | None  # as its node had last measured it
    is_read_only: bool
    folder: str  # the directory on this host, or "" for an ordinary volume
    only: str  # its one file in that directory, or ""
    granted: str  # the folder to grant for it
    disk: str  # where its disk was mounted

    def path(self) -> str:
        return posixpath.normpath(posixpath.join(self.folder, self.only)) if self.folder else ""


def data_of(
    docs: Sequence[Document], volumes: Iterable[Document], moves: Mapping[str, str]
) -> list[Data]:
    """Describe the `volumes` of a backup, with their folders where `moves` puts them."""
    stored = {doc["metadata"]["name"]: doc for doc in docs if doc["kind"] == VOLUME}
    by_volume = {place.volume: place for place in places.of_documents(docs)}
    found = []
    for item in (item for item in volumes if item["name"] in stored):
        doc, place = stored[item["name"]], by_volume.get(item["name"])
        marks = doc["metadata"].get("annotations", {})
        old = folders.path_of(doc)
        target = folders.target(docs, marks[pv.NODE], old, moves) if old else None
        found.append(
            Data(
                volume=item["name"],
                project=item["namespace"],
                claim=item["claim"],
                node=item["node"],
                size_bytes=place.size_bytes if place else None,
                is_read_only=bool(place and place.read_only),
                folder=str(target.path) if target else "",
                only=marks.get(pv.ONLY, "") if target else "",
                granted=str(target.top) if target else "",
                disk=target.disk if target else "",
            )
        )
    return found


def record_in(doc: Document) -> ProjectRecord | None:
    """Return the record of a project's files, if the object is one."""
    is_record = project_record.is_record(key_in(doc))
    return project_record.read(structure_lenient(doc)) if is_record else None


def with_moved_record(doc: Document, moves: Mapping[str, str]) -> Document:
    """Return the object, with the project's new folder if it is the record of one that moves."""
    record = record_in(doc)
    if record is None or not record.folder:
        return doc
    record = evolve(record, folder=folders.moved(record.folder, moves))
    return {**doc, "data": project_record.encode(record)}


def pinned_here(doc: Document, former: Collection[str], node: str) -> Document:
    """Return the object, pinned to `node` if its pods were pinned to one of the `former` nodes.

    A preference for one of them follows too, or the next `compose up` would find a change."""
    if doc["kind"] not in _TEMPLATES:
        return doc
    changed = copy.deepcopy(dict(doc))
    spec = changed
    for step in (*_TEMPLATES[doc["kind"]], "spec"):
        spec = spec.get(step) or {}
    for holder, key in ((spec, "nodeName"), (spec.get("nodeSelector") or {}, folders.HOSTNAME)):
        if holder.get(key) in former:
            holder[key] = node
    affinity = (spec.get("affinity") or {}).get("nodeAffinity") or {}
    for term in affinity.get("preferredDuringSchedulingIgnoredDuringExecution") or ():
        for field in term["preference"].get("matchFields") or ():
            if field["operator"] == "In" and set(field["values"]) <= set(former):
                field["values"] = [node]
    return changed


def stopped(doc: Document) -> Document:
    """Return the object as `edgek stop` would leave it."""
    if doc["kind"] not in (*stopping.KINDS, "ReplicaSet") or stopping.is_stopped(doc):
        return doc
    note = None if stopping.has_owner(doc) else str(doc["spec"].get("replicas", 1))
    patch = stopping.scaling_patch(doc, 0, note)
    marks = {**doc["metadata"].get("annotations", {}), **({stopping.STOPPED: note} if note else {})}
    meta = {**doc["metadata"], "annotations": marks}
    return {**doc, "metadata": meta, "spec": {**doc["spec"], **patch["spec"]}}


def on_surviving_folder(docs: Sequence[Document], data: Data, node: str) -> list[Document]:
    """Return the objects with the claim unbound, so that it reuses its folder on `node`."""
    claim = next(doc for doc in docs if key_in(doc) == (CLAIM, data.project, data.claim))
    marks = claim["metadata"].get("annotations", {})
    marks = {key: value for key, value in marks.items() if key not in old_folders.BINDING}
    spec = dict(claim["spec"])
    added = []
    if pvc.FOLDER in marks:  # A project's claim makes its own volume.
        marks |= {pvc.FOLDER: data.folder, pvc.FOLDER_NODE: node}
        del spec["volumeName"]
    else:
        volume = next(doc for doc in docs if key_in(doc) == (VOLUME, "", data.volume))
        volume = folders.static_at(volume, node, data.folder)
        reference = {"namespace": data.project, "name": data.claim}
        added.append({**volume, "spec": {**volume["spec"], "claimRef": reference}})
    added.append({**claim, "metadata": {**claim["metadata"], "annotations": marks}, "spec": spec})
    uid = claim["metadata"]["uid"]
    return [doc for doc in docs if doc is not claim and old_folders.claim_uid(doc) != uid] + added
