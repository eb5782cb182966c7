"""Carries a host's own objects into the cluster that it joins with `--import`.

Objects that edgek creates itself are left behind: Nodes, Members, Events, the built-in namespaces,
file drop records and owned objects. The others lose their uid, status and allocated addresses and
ports. A pod that was bound to this host stays bound to it under its new name, and so does a volume.
A claim keeps its volume, and is left behind only if a pod owns it. Its snapshots are tied to its
uid, so restore points are left behind, and a project's history comes without them.

The objects wait in the file `join.import` until the join is complete. An object is skipped if the
cluster has another of that name, or if admission refuses it. Skipped objects are written to
`join.import.skipped` without the values of Secrets, which remain encrypted in `store.before-join`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, cast

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.kinds.persistentvolume import NODE, REWINDING
from edgek.api.kinds.persistentvolumeclaim import SELECTED_NODE, PersistentVolumeClaim
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import ObjectKey
from edgek.api.records import records_in
from edgek.api.registry import KINDS, Kind
from edgek.api.stored import point_requests, project_record
from edgek.cluster.security.pending import AGREED_FILE, IMPORT_FILE
from edgek.cluster.store import layout
from edgek.cluster.store.api import Create, Document, Store, key_in
from edgek.cluster.store.disk import secretkeys
from edgek.cluster.store.disk.encryption import SEALED, Seal
from edgek.config import Config
from edgek.controllers.admission import chain
from edgek.controllers.admission.batch import Batch
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.admission.reserved import ENSURED, RECORDS_NAMESPACE, RECORDS_PREFIX
from edgek.errors import AlreadyExists, Conflict, EdgekError, Invalid
from edgek.util import files
from edgek.util.humanize import binary_size

log = logging.getLogger(__name__)

FORMAT = 1
HOSTNAME = "kubernetes.io/hostname"  # A nodeSelector names a node by this label.
SKIPPED_FILE = IMPORT_FILE + ".skipped"
_ROW = (layout.RECORDS, b"Secret\0\0" + IMPORT_FILE.encode())  # sealed as a Secret's record is
_OWN_KINDS = frozenset({"Node", "Member", "Event", "RestorePoint"})
# The user chose the order of the families, and the other two tie a claim to its data.
_KEPT_ALLOCATIONS = ("spec.ipFamilies", "spec.volumeName", "spec.claimRef")
_KEPT_META = ("name", "namespace", "labels", "annotations", "finalizers")


def user_objects(store: Store) -> list[Document]:
    """The objects that users created, Namespaces first."""
    found: list[Document] = []
    for kind in sorted(KINDS.kinds, key=lambda k: k.name != "Namespace"):
        if kind.name not in _OWN_KINDS:
            found += [doc for doc in store.list(kind.name).docs if _is_user_object(kind, doc)]
    return found


def refuse_during_restore(docs: Iterable[Document]) -> None:
    """Raise Conflict if a restore is under way, which could never end without its points."""
    for doc in docs:
        annotations = doc["metadata"].get("annotations") or {}
        is_busy = doc["kind"] == "PersistentVolume" and REWINDING in annotations
        if doc["kind"] == ProjectHistory.KIND:
            is_busy = point_requests.is_busy(cast("ProjectHistory", structure_lenient(doc)))
        if is_busy:
            hint = "try again when `edgek status` shows that it has ended"
            raise Conflict(f"join: {key_in(doc)} has a restore or a snapshot under way", hint=hint)


def _is_user_object(kind: Kind, doc: Document) -> bool:
    meta = doc["metadata"]
    owners = meta.get("ownerReferences") or ()
    if kind.name == "PersistentVolumeClaim":  # It has data, so it goes along with its StatefulSet.
        owners = [owner for owner in owners if owner["kind"] == "Pod"]
    if meta.get("deletionTimestamp") or owners:
        return False
    if kind.name == "Namespace":
        return meta["name"] not in ENSURED
    if project_record.is_record(ObjectKey(kind.name, meta.get("namespace", ""), meta["name"])):
        return False  # The project's next apply makes it again.
    record = kind.name == "ConfigMap" and meta.get("namespace") == RECORDS_NAMESPACE
    return not (record and meta["name"].startswith(RECORDS_PREFIX))


def save(state_dir: Path, docs: list[Document], names: tuple[str, str] = ("", "")) -> None:
    """Saves the objects durably. `names` are this host's names before and after the join. Raises
    Invalid or StoreUnavailable, and then nothing has changed."""
    portable = [_moved(_portable(doc), *names) for doc in docs]
    data = files.dump({"items": portable}, FORMAT)
    data = Seal(secretkeys.ensure(state_dir)).close(*_ROW, data)
    if len(data) > files.FILE_BYTES_MAX:
        raise Invalid(
            f"join --import: this host's objects take {binary_size(len(data))}, the limit is "
            f"{binary_size(files.FILE_BYTES_MAX)}",
            hint="save the largest objects with edgek get -o yaml and delete them here; apply them "
            "after the join",
        )
    files.write_private(state_dir / AGREED_FILE, data)


def saved(state_dir: Path) -> list[dict[str, Any]] | None:
    """The saved objects, or None if no import is waiting."""
    path = state_dir / IMPORT_FILE
    data = files.read_private(path)
    if data is None:
        return None
    if data.startswith(SEALED):  # Files written before 2026.12 are not encrypted.
        data = Seal(secretkeys.ensure(state_dir)).open(*_ROW, data)
    docs: list[dict[str, Any]] = files.load(data, FORMAT, str(path))["items"]
    return docs


def forget(state_dir: Path) -> None:
    files.remove(state_dir / IMPORT_FILE)
    files.remove(state_dir / AGREED_FILE)


def waiting(state_dir: Path) -> bool:
    return (state_dir / IMPORT_FILE).exists()


async def apply_saved(state_dir: Path, store: Store, config: Config) -> tuple[int, int]:
    """Creates the saved objects in one commit and returns how many were created and skipped. Call
    it once the cluster's objects have arrived. After an error it can be called again."""
    docs = saved(state_dir)
    if docs is None:
        return 0, 0
    applied, skipped = await _create_missing(docs, store, config)
    if skipped:
        left = files.dump({"items": [_redacted(doc) for doc in skipped]}, FORMAT)
        files.write_private(state_dir / SKIPPED_FILE, left)
    forget(state_dir)
    log.info("join.imported objects=%d skipped=%d", applied, len(skipped))
    return applied, len(skipped)


async def _create_missing(
    docs: list[dict[str, Any]], store: Store, config: Config
) -> tuple[int, list[dict[str, Any]]]:
    """Returns how many objects were created, and the documents that were skipped."""
    while True:
        batch = Batch(store, config, None, (d for d in docs if store.get(key_in(d)) is None))
        writes: list[Create] = []
        skipped: list[dict[str, Any]] = []
        for doc in docs:
            try:
                stored = store.get(key_in(doc))
                if stored is None and doc["kind"] == ProjectHistory.KIND:
                    writes.append(_history_write(doc, batch, config))
                elif stored is None:
                    admitted = await batch.admit(doc, None, was_stored=True)
                    writes.append(Create(key_in(doc), _with_records(admitted, doc)))
                elif _portable(stored) != doc:  # If equal, an interrupted import created it.
                    raise AlreadyExists("the cluster has another object of this name")
            except EdgekError as error:
                log.warning("join.import_skipped key=%s: %s", key_in(doc), error)
                skipped.append(doc)
        try:
            if writes:
                await store.commit(writes)
        except AlreadyExists:
            continue  # One of the objects has just arrived from a peer.
        return len(writes), skipped


def _history_write(doc: Document, batch: Batch, config: Config) -> Create:
    """Return the write that creates a project's history, which admission lets no client create.

    Raises an error if the cluster has other data in that project, or lacks its namespace."""
    key = key_in(doc)
    if batch.list(PersistentVolumeClaim, key.namespace):
        raise AlreadyExists("the cluster has other claims in this namespace")
    chain.run(AdmissionRequest(doc, None, batch, config), (chain.namespace_lifecycle,))
    return Create(key, doc)


def _with_records(admitted: Document, saved: Document) -> Document:
    """Admission drops a new object's records, but without them a finished Job would run again."""
    meta, records = admitted["metadata"], records_in(saved["metadata"].get("annotations"))
    annotations = {**meta.get("annotations", {}), **records}
    return {**admitted, "metadata": {**meta, "annotations": annotations}} if records else admitted


def _portable(doc: Document) -> dict[str, Any]:
    """The manifest that would create this object. Raises Invalid."""
    kind = KINDS.by_name[doc["kind"]]
    if kind.cls is ProjectHistory:
        from edgek.projects.recovery import portable_history

        doc = portable_history.of(doc)
    meta = {k: doc["metadata"][k] for k in _KEPT_META if doc["metadata"].get(k)}
    out = {k: v for k, v in doc.items() if k not in ("metadata", "status")} | {"metadata": meta}
    for path in kind.allocation:
        if path not in _KEPT_ALLOCATIONS:
            out = _without(out, path.split("."))
    if kind.name == "PersistentVolume" and (doc.get("status") or {}).get("phase") != "Released":
        out = _without(out, ["spec", "claimRef", "uid"])  # Its claim gets a new uid.
    return admit(out, create=True)


def _redacted(doc: dict[str, Any]) -> dict[str, Any]:
    """Blanks the values and annotations of a Secret."""
    if doc["kind"] != "Secret":
        return doc
    meta = {k: v for k, v in doc["metadata"].items() if k != "annotations"}
    return {**doc, "metadata": meta, "data": dict.fromkeys(doc.get("data") or {}, "")}


def _moved(doc: dict[str, Any], old: str, new: str) -> dict[str, Any]:
    """Rebinds a pod, a pod template or a volume from node `old` to node `new`."""
    spec = doc.get("spec")
    if old == new or not isinstance(spec, dict):
        return doc
    if doc.get("kind") in ("PersistentVolume", "PersistentVolumeClaim"):
        marks = doc["metadata"].get("annotations") or {}
        moved = {name: new for name in (NODE, SELECTED_NODE) if marks.get(name) == old}
        return {**doc, "metadata": {**doc["metadata"], "annotations": {**marks, **moved}}}
    if isinstance(template := spec.get("template"), dict):
        return {**doc, "spec": {**spec, "template": _moved(template, old, new)}}
    if spec.get("nodeName") == old:
        spec = {**spec, "nodeName": new}
    selector = spec.get("nodeSelector") or {}
    if selector.get(HOSTNAME) == old:
        spec = {**spec, "nodeSelector": {**selector, HOSTNAME: new}}
    return {**doc, "spec": spec}


def _without(value: Any, path: list[str]) -> Any:
    """A copy without the field at `path`. The address "None" (headless) is kept."""
    head, rest = path[0], path[1:]
    if head == "*":
        return [_without(v, rest) for v in value] if isinstance(value, list | tuple) else value
    if not isinstance(value, Mapping) or head not in value:
        return value
    if rest:
        return {**value, head: _without(value[head], rest)}
    if value[head] in ("None", ["None"], ("None",)):
        return value
    return {k: v for k, v in value.items() if k != head}
