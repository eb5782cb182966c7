"""Keeps a restore from overwriting a deleted claim's folder, whose data is usually newer."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document, key_in
from edgek.controllers.claims.known_copies import recover_command

BINDING = (pvc.BIND_COMPLETED, pvc.BOUND_BY_CONTROLLER, pvc.SELECTED_NODE, pvc.BOUND_CLASS)
_FREE = """-p '{"spec":{"claimRef":{"uid":null}}}'"""


async def reuse_folders(
    docs: list[Document],
    snapshot: Snapshot,
    has_files: Callable[[str], Awaitable[bool]],
    *,
    namespace: str,
    node: str,
    moves: Mapping[str, str],
) -> tuple[list[Document], list[str]]:
    """Change the backup's claims so that they reuse the folders that deleted claims left here.
    Return the objects, with each such claim unbound and without its volumes, and the warnings."""
    warnings = []
    for doc in [d for d in docs if key_in(d)[:2] == (pvc.PersistentVolumeClaim.KIND, namespace)]:
        key = key_in(doc)
        left = _left_by(doc, snapshot)
        if left is None or any(map(Path(left.path()).is_relative_to, moves)):
            continue
        path = left.data_path()
        name = f"{key.namespace}/{key.name}"
        if left.node() != node:
            warnings.append(
                f"the deleted claim {name} has left {path} on node {left.node()}, which may be "
                "newer than the backup; a restore on that node would go on with it"
            )
        elif await has_files(path):
            claim = _unbound(doc, left)
            kept = (d for d in docs if claim_uid(d) != doc["metadata"]["uid"])
            docs = [claim if each is doc else each for each in kept]
            free = ""
            if "volumeName" in claim["spec"]:
                free = f" once you run `edgek patch pv {left.key.name} {_FREE}`"
            warnings.append(
                f"{path} is not restored: it has the files of the deleted claim {name}, which may "
                f"be newer, and the claim goes on with them{free}"
                f". `{recover_command(key)}` offers the backups of a schedule instead; a restore "
                "from a file fills the folder only if it is empty and the claim is missing"
            )
    return docs, warnings


def _left_by(doc: Document, snapshot: Snapshot) -> PersistentVolume | None:
    """Return the volume of the intact folder that a deleted claim of this name has left."""
    key = key_in(doc)
    own = [v for v in snapshot.list(PersistentVolume) if v.claim_key() == key and v.claim_uid()]
    if not own or snapshot.find(key) is not None:
        return None
    uid = max(own, key=lambda v: str(v.metadata.creation_timestamp)).claim_uid()
    last = max((v for v in own if v.claim_uid() == uid), key=PersistentVolume.epoch)
    is_whole = pv.PLACING not in last.metadata.annotations and not last.metadata.deletion_timestamp
    return last if last.is_folder() and last.node() and is_whole else None


def _unbound(doc: Document, left: PersistentVolume) -> Document:
    """Return the claim without its old binding, and pointed at the folder of the volume `left`.

    A project's claim takes its folder by itself. Any other asks for the volume."""
    marks = {k: v for k, v in doc["metadata"].get("annotations", {}).items() if k not in BINDING}
    spec = {**doc["spec"], "volumeName": left.key.name}
    if pvc.FOLDER in marks and spec.get("storageClassName") == pvc.FOLDER_CLASS:
        marks |= {pvc.FOLDER: left.path(), pvc.FOLDER_NODE: left.node()}
        del spec["volumeName"]
    return {**doc, "metadata": {**doc["metadata"], "annotations": marks}, "spec": spec}


def claim_uid(doc: Document) -> str | None:
    """Return the uid of a PersistentVolume's claim, or None for any other document."""
    ref = doc["spec"].get("claimRef") if doc["kind"] == PersistentVolume.KIND else None
    return ref.get("uid") if ref else None
